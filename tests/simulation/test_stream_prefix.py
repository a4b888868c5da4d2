"""Each end of a simulated connection receives a prefix of what its peer wrote."""

import asyncio
import random
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness.campaigns.outcome import run_one
from harness.checkers.verdict import UNKNOWN
from harness.environments.simulated_server_links import ServerLinks
from harness.native._core import SEND_BUFFER_BYTES, Callback
from harness.simulation.network import CorruptStream
from harness.simulation.process import Process
from harness.simulation.transport import Endpoint
from harness.spec import Spec
from tests.simulation.worlds import Sink, server, start, world
from tests.support.exploration import seeds

STEP_NS = 10_000_000
ACTION_WEIGHTS = {
    "write": 16,
    "compute": 6,
    "partition": 5,
    "heal": 3,
    "shape": 2,
    "pause": 2,
    "resume": 4,
    "toggle_reading": 1,
    "silence": 1,
    "close_after": 2,
    "end_connection": 2,
    "kill": 1,
}


class Connection:
    """A connection from process b to process a. Its methods are the actions of a scenario."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.world = world(seed=seed)
        self.world.network.backs_off = self.rng.random() < 0.3
        self.links = ServerLinks(self.world, 0, seed)
        self.processes: dict[str, Process] = {}
        self.sinks: dict[str, Any] = {}
        self.written = {"a": bytearray(), "b": bytearray()}

    async def open(self) -> None:
        accepted: list[Any] = []

        async def client(host: object) -> None:
            await asyncio.sleep(0.01)
            _, self.sinks["b"] = await self.world.loop.create_connection(Sink, "a", 6379)
            await asyncio.Event().wait()

        self.processes["a"] = start(self.world, "a", server(Sink, accepted))
        self.processes["b"] = start(self.world, "b", client)
        await asyncio.sleep(0.1)
        (self.sinks["a"],) = accepted

    def has_prefixes(self) -> bool:
        return all(self.written[a].startswith(self.sinks[b].data) for a, b in ("ab", "ba"))

    def call_in(self, name: str, function: Callable[[], None]) -> None:
        process = self.processes[name]
        self.world.loop.events.deliver(process, Callback(function, (), process.context))

    async def write(self, name: str, peer: str) -> None:
        """Write in a callback that may first compute, and may close the connection afterwards."""
        size = self.rng.choices([10, 3000, SEND_BUFFER_BYTES + 1], [60, 20, 1])[0]
        data = (self.rng.randbytes(7) * size)[:size] if size < 10**4 else b"x" * size
        busy_steps, transport = self.rng.choice([0, 1, 3]), self.sinks[name].transport
        aborts = self.rng.random() < 0.03

        def write() -> None:
            self.world.loop.events.charge(self.processes[name], STEP_NS, busy_steps)
            self.written[name] += data
            self.links.send(transport, data)
            if aborts:
                transport.abort()

        self.call_in(name, write)

    async def compute(self, name: str, peer: str) -> None:
        self.world.loop.events.charge(self.processes[name], STEP_NS, self.rng.randint(1, 3))

    async def partition(self, name: str, peer: str) -> None:
        self.world.network.extend_cut([(name, peer)])

    async def heal(self, name: str, peer: str) -> None:
        self.world.cut(self.world.network.cuts - {(name, peer)})

    async def shape(self, name: str, peer: str) -> None:
        delay_s, bytes_per_s = self.rng.choice([0, 0.02]), self.rng.choice([0, 10**6])
        self.world.network.link(name, peer).shape(delay_s, delay_s, bytes_per_s)

    async def pause(self, name: str, peer: str) -> None:
        self.world.pause(self.processes[name])

    async def resume(self, name: str, peer: str) -> None:
        self.world.resume(self.processes[name])

    async def toggle_reading(self, name: str, peer: str) -> None:
        transport = self.sinks[name].transport
        is_reading = transport.is_reading()
        self.call_in(name, transport.pause_reading if is_reading else transport.resume_reading)

    async def silence(self, name: str, peer: str) -> None:
        self.world.network.silence("b", "a", silent=name == "a")

    async def close_after(self, name: str, peer: str) -> None:
        await self.links.close_after([("a", "b", self.rng.randint(1, 30))])

    async def end_connection(self, name: str, peer: str) -> None:
        transport = self.sinks[name].transport
        reset = partial(self.world.network.reset, "b", "a")
        self.call_in(name, self.rng.choice([transport.close, transport.abort, reset]))

    async def kill(self, name: str, peer: str) -> None:
        if self.rng.random() < 0.3:
            self.world.power_off(self.world.machines[name])
            return
        self.world.kill(self.processes[name])
        if self.rng.random() < 0.5:
            self.world.network.drop_held(name)


def run_random_scenario(seed: int) -> Connection:
    connection = Connection(seed)
    rng = connection.rng

    async def main() -> None:
        await connection.open()
        for action in rng.choices(list(ACTION_WEIGHTS), list(ACTION_WEIGHTS.values()), k=25):
            await getattr(connection, action)(*rng.sample("ab", 2))
            await asyncio.sleep(rng.choice([0, 1, 2]) * STEP_NS / 1e9)
        connection.world.cut([])
        connection.world.network.silence("b", "a", silent=False)
        for process in connection.processes.values():
            connection.world.resume(process)
        await asyncio.sleep(3)

    connection.world.run(main())
    return connection


def test_each_end_receives_a_prefix_under_all_faults() -> None:
    complete = truncated = 0
    for seed in seeds(300):
        connection = run_random_scenario(seed)
        assert connection.has_prefixes(), seed
        received, written = connection.sinks["b"].data, connection.written["a"]
        complete += 0 < len(received) == len(written)
        truncated += 0 < len(received) < len(written)
    assert complete
    assert truncated


def drop_data_before_a_pending_write(ending: str) -> bytes:
    """End a connection while its last write waits for the CPU. Return what the peer receives."""
    connection = Connection(1)
    w = connection.world

    async def main() -> None:
        await connection.open()
        transport = connection.sinks["a"].transport
        transport.write(b"first")
        w.cut([("a", "b")])
        transport.write(b"x" * (SEND_BUFFER_BYTES + 1 if ending == "abort" else 1))
        w.loop.events.charge(connection.processes["a"], STEP_NS, 1)
        await connection.links.close_after([("a", "b", 4 if ending == "cut-replication" else 0)])
        connection.links.send(transport, b"last")
        if ending == "abort":
            transport.abort()
        elif ending == "data-after-close":
            transport.close()
            connection.sinks["b"].transport.write(b"causes a reset")
        await asyncio.sleep(0.1)
        w.cut([])
        await asyncio.sleep(1)

    w.run(main())
    return bytes(connection.sinks["b"].data)


@pytest.mark.parametrize("ending", ["cut-replication", "abort", "data-after-close"])
def test_no_data_follows_a_gap(ending: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert drop_data_before_a_pending_write(ending).rstrip(b"x") == b"first"
    monkeypatch.setattr(Endpoint, "note_discarded", lambda self, size: None)
    with pytest.raises(CorruptStream, match=r"#1 from a to b after \d+ bytes"):
        drop_data_before_a_pending_write(ending)


def test_a_short_pause_of_a_busy_process_keeps_the_order() -> None:
    connection = Connection(1)
    w = connection.world

    async def main() -> None:
        await connection.open()
        process, transport = connection.processes["a"], connection.sinks["b"].transport
        w.pause(process)
        transport.write(b"first")
        await asyncio.sleep(0.01)
        w.loop.events.charge(process, STEP_NS, 2)
        transport.write(b"second")
        await asyncio.sleep(0.01)
        w.resume(process)
        await asyncio.sleep(0.1)

    w.run(main())
    assert connection.sinks["a"].data == b"firstsecond"


@pytest.mark.system
def test_a_hunt_reports_a_corrupt_stream_as_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def transmit_reversed(network: object, end: Endpoint, segment: bytes, later: int) -> None:
        end.transmit(segment[::-1], later)

    # Every segment is then too large for its link, and so passes through `split_and_queue`.
    monkeypatch.setattr("harness.simulation.link._max_segment_bytes", lambda bytes_per_s: 1)
    monkeypatch.setattr(
        "harness.simulation.network.SimulatedNetwork.split_and_queue", transmit_reversed
    )
    spec = Spec(target="memorydb", workload="set", env="simulated", time_limit_s=1, seed=1)
    summary = run_one(spec, tmp_path / "run")
    assert summary.verdict == UNKNOWN
    assert "a bug in the harness" in str(summary.error)
