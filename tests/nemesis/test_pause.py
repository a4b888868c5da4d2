"""Tests that a pause counts as ineffective if the node replies during it."""

import asyncio
import random
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from harness.db import Features
from harness.history import History, Op
from harness.history.events import FaultBegan, FaultEnded, operations
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.nemesis.compound import PauseAndKill
from harness.nemesis.process import Pause, PauseAtLease
from harness.nemesis.system import System
from harness.topology import Shard, Topology
from tests.support.check_history import judge
from tests.support.conditions import wait_until_async
from tests.support.history_builders import make_run_record

BEGIN, STOPPED, HEAL = 100, 110, 200  # the injection takes from BEGIN until STOPPED


def history_with_pause(*requests: tuple[int, int, str, str], group: bool = False) -> Recorded:
    """Return a history with a pause of n1, and requests given as (sent, replied, node, type)."""
    did = {"nodes": ["n3", "n1"]} if group else {"node": "n1"}
    began = operations(FaultBegan(fault="pause", did=did), None, 0, BEGIN)
    began[1].time = STOPPED
    ops = [*began, *operations(FaultEnded(fault="pause", effective=True), None, 0, HEAL)]
    for process, (sent, replied, node, type) in enumerate(requests):
        invoke = Op(0, sent, "invoke", process, "read", [0, None])
        ops += [invoke, invoke.completed(type, time=replied, node=node)]  # type: ignore[arg-type]
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    return Recorded(History(ops))


def test_a_pause_is_ineffective_only_if_the_node_replies_during_it() -> None:
    rng, seen = random.Random(1), set()
    for _ in range(300):
        requests = [
            (sent, sent + rng.randint(1, 60), rng.choice(["n1", "n2"]), rng.choice(["ok", "info"]))
            for sent in rng.choices(range(80, 220), k=3)
        ]
        replied = any(
            (node, type) == ("n1", "ok") and sent > STOPPED and done < HEAL
            for sent, done, node, type in requests
        )
        ((_, ended),) = history_with_pause(*requests, group=rng.random() < 0.5).events.faults()
        assert ended is not None
        assert ended.what.effective is not replied, requests
        seen.add(replied)
    assert seen == {True, False}


def test_the_verdict_names_the_node_that_replied() -> None:
    run = replace(make_run_record(workload="register", nemesis="pause"), faults=["pause"])
    results = judge(history_with_pause((120, 121, "n1", "ok")), run)
    assert results.valid == "unknown"
    assert Reason.INEFFECTIVE_FAULTS in results.claims["coverage"].reasons
    assert "pause had no effect (1 injected): n1 replied during the pause" in results.why
    assert "the pause fault at 0.0 s had no effect: n1 replied during the pause" in results.warnings


class LauncherEnvironment:
    """An environment whose servers may keep replying while they are paused.

    If `stops` is false, it behaves as if the signal had stopped only a server's launcher process.
    """

    simulated = False
    nodes = ("n1", "n2")

    def __init__(self, *, stops: bool) -> None:
        self.exits: list[Any] = []
        self.port = self.opened = self.closed = 0
        self._stops = stops
        self._states = dict.fromkeys(self.nodes, "running")

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.opened += 1
        while await reader.read(100):
            if not self._stops:
                writer.write(b"-NOAUTH\r\n")
        writer.close()
        self.closed += 1

    def control_address(self, node: str) -> tuple[str, int]:
        return "127.0.0.1", self.port

    async def state(self, node: str) -> str:
        return self._states[node]

    async def pause(self, node: str) -> None:
        self._states[node] = "paused"

    async def resume(self, node: str) -> None:
        self._states[node] = "running"

    async def kill(self, node: str) -> None:
        self._states[node] = "dead"


@pytest.mark.parametrize("stops", [True, False])
@pytest.mark.parametrize(
    ("fault", "arguments", "node"),
    [
        (Pause(), {"victim": "n2"}, "n2"),
        (PauseAtLease(), {"pauses_ms": [200]}, "n1"),
        (PauseAndKill(), {"victim": "primary", "behind_ms": 100, "silent_ms": 100}, "n2"),
    ],
)
def test_paused_nodes_are_probed(fault: Any, arguments: Any, node: str, stops: bool) -> None:
    async def main() -> None:
        env = LauncherEnvironment(stops=stops)
        topology = Topology((Shard(nodes=env.nodes, primary="n1"),))
        target = SimpleNamespace(
            topology=lambda: topology,
            features=Features(lease_ms=2, ping_request=b"ping"),
            restart=env.resume,
            tolerates=lambda *_: True,
        )
        env.processes = {name: name for name in env.nodes}  # type: ignore[attr-defined]
        async with await asyncio.start_server(env.serve, "127.0.0.1", 0) as server:
            env.port = server.sockets[0].getsockname()[1]
            injected = await fault.inject(System(env, target), arguments)  # type: ignore[type-var]
            if stops:
                await asyncio.sleep(0.2)  # no reply may arrive
            else:
                await wait_until_async(lambda: env.closed)  # the probe has read its reply
            effect = await injected.heal()
            await wait_until_async(lambda: env.closed == env.opened)
        assert effect.effective is stops
        assert effect.measured.get("replied") == (None if stops else [node])

    asyncio.run(main())
