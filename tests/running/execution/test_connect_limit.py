"""The limit on the number of clients that connect to a node at the same time."""

import asyncio
from pathlib import Path

import pytest

from harness.client import ConnectFailed
from harness.history import read_history
from harness.running.execution.worker import MAX_CONNECTING, ConnectLimit
from tests.conftest import require_server_binary
from tests.simulation.worlds import world
from tests.support.runs.real import run_and_check


class ConcurrentConnectCounter:
    """A fake node that records the peak number of concurrent connection attempts."""

    in_progress = peak = done = 0

    async def open(self) -> None:
        self.in_progress += 1
        self.peak = max(self.peak, self.in_progress)
        await asyncio.sleep(0.001)
        self.in_progress -= 1
        self.done += 1


def test_concurrent_connects_are_limited_per_node() -> None:
    nodes = {"n1": ConcurrentConnectCounter(), "n2": ConcurrentConnectCounter()}
    limit = ConnectLimit()

    async def scenario() -> None:
        opened = [limit.open(n, c.open, 10) for _ in range(100) for n, c in nodes.items()]
        await asyncio.gather(*opened)

    world().run(scenario())
    assert [(c.peak, c.done) for c in nodes.values()] == [(MAX_CONNECTING, 100)] * 2


def test_timed_out_waiter_does_not_connect_or_block_others() -> None:
    limit, free = ConnectLimit(), asyncio.Event()

    class Hanging:
        async def open(self) -> None:
            await free.wait()

    async def scenario() -> None:
        hanging = Hanging().open
        before = [asyncio.create_task(limit.open("n1", hanging, 10)) for _ in range(MAX_CONNECTING)]
        await asyncio.sleep(0)
        with pytest.raises(ConnectFailed, match="the harness was still connecting other clients"):
            await limit.open("n1", hanging, 0.01)
        free.set()
        await asyncio.gather(*before)
        await limit.open("n1", hanging, 0.01)

    world().run(scenario())


@pytest.mark.real
def test_clients_are_connected_before_the_workload_starts(nothing_left: Path) -> None:
    """Connecting 200 clients takes a second, which is longer than their timeout.

    If all clients connected at once when the workload starts, some would time out.
    """
    _, finished_run = run_and_check(
        nothing_left,
        target="tests.extensions.delayed_replies:SlowToConnect",
        nodes=1,
        concurrency=200,
        time_limit_s=1,
        timeout_s=0.5,
        rate=1000,
        binary=str(require_server_binary("redis-7.0")),
    )
    early = [op for op in read_history(finished_run.history)[0] if op.time < 10**9 and op.error]
    assert not [op.error for op in early if "connect" in str(op.error)]
