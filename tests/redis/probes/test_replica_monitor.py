"""Comparisons during a run find divergence, and never mistake replication lag for it."""

import asyncio
import random
from collections.abc import Sequence
from typing import Any

import pytest

from harness.checkers.replication.divergence import ReplicasMatchPrimary
from harness.history.events import Difference, ReplicasCompared
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.probes.replica_data import Scope
from harness.redis.probes.replica_monitor import ReplicaMonitor
from harness.topology import Shard, Topology
from tests.support.exploration import seeds
from tests.support.histories.summaries import with_events
from tests.support.redis_plugin.fake_nodes import KEYS, FakeNode

SHARD = Shard(nodes=["n1", "n2"], primary="n1")
# Few values, so that keys often return to an earlier state.
WRITES = ("SET s 1", "SET s 2", "DEL s", "HSET h new 1", "HDEL h new", "EXPIRE l 99", "PERSIST l")


class BusyNode(FakeNode):
    """A node that may apply writes from a shared log before it executes any command."""

    def __init__(self, role: str, log: list[str], rng: random.Random, activity: float) -> None:
        super().__init__([role])
        self.log, self.rng, self.activity = log, rng, activity
        self.offset, self.link, self.seconds = 0, "up", 0

    def _answer(self, command: Sequence[Any]) -> Any:
        while self.rng.random() < self.activity:
            if self.role == ["master"]:
                self.log.append(self.rng.choice(WRITES))
            if self.offset < len(self.log):
                self.do(self.log[self.offset])
                self.offset += 1
        self.version_line = (
            f"role:{self.role[0]}\nmaster_link_status:{self.link}\nrepl_backlog_active:1\n"
            f"{self.role[0]}_repl_offset:{self.offset}"
        )
        return super()._answer(command)


def busy_nodes(seed: int, activity: float) -> dict[str, Any]:
    rng, log = random.Random(seed), list[str]()
    return {"n1": BusyNode("master", log, rng, activity), "n2": BusyNode("slave", log, rng, 0.3)}


def monitor_of(nodes: dict[str, Any]) -> ReplicaMonitor:
    def now():
        return nodes["n1"].seconds * 10**9

    return ReplicaMonitor(lambda: Topology([SHARD]), KEYS, nodes.__getitem__, now, Scope())


def monitored(nodes: dict[str, Any], comparisons: int) -> ReplicasCompared:
    monitor = monitor_of(nodes)
    for _ in range(comparisons):
        asyncio.run(monitor.compare())
        nodes["n1"].seconds += 1
    return monitor.add_results(SHARD, ReplicasCompared())


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("activity", [0.05, 0.25])
def test_writes_in_flight_are_no_difference(seed: int, activity: float) -> None:
    found = monitored(busy_nodes(seed, activity), 60)
    assert found.early
    assert not found.differences


@pytest.mark.parametrize("seed", seeds(2))
def test_divergence_is_found_in_a_key_that_keeps_changing(seed: int) -> None:
    nodes = busy_nodes(seed, 0.03)
    nodes["n2"].do("HSET h f wrong")
    (found,) = monitored(nodes, 30).differences
    assert (found.key, found.type, found.aspect) == ("h", "hash", "value")


@pytest.mark.parametrize(("comparisons", "counts"), [(2, (0, 1)), (3, (1, 0))])
def test_a_difference_counts_once_it_has_persisted_for_two_seconds(comparisons, counts) -> None:
    nodes = busy_nodes(0, 0.0)
    nodes["n2"].do("SET s wrong")
    found = monitored(nodes, comparisons)
    assert (found.count, found.brief) == counts
    assert [each.time for each in found.differences] == [0] * found.count


def test_a_cache_that_lags_behind_a_changing_key_is_no_divergence() -> None:
    nodes = busy_nodes(0, 0.0)
    monitor = monitor_of(nodes)
    for second in range(9):
        nodes["n1"].seconds = second
        nodes["n1"].do(f"SET s {second + 1}")
        nodes["n2"].do(f"SET s {second}")
        asyncio.run(monitor.compare())
    found = monitor.add_results(SHARD, ReplicasCompared(held=1, replicas=["n2"]))
    verdict = ReplicasMatchPrimary().check(with_events(Recorded(History()), (9, found)))
    assert verdict.valid is True
    assert "1 difference at equal replication offsets did not persist" in verdict.why


@pytest.mark.parametrize(("name", "value"), [("history", "a0"), ("link", "down"), ("offset", 1)])
def test_replica_at_another_position_is_not_compared(name: str, value: Any) -> None:
    nodes = busy_nodes(0, 0.0)
    nodes["n2"].do("DEL s")
    setattr(nodes["n2"], name, value)
    assert monitored(nodes, 1) == ReplicasCompared()


def test_difference_is_found_before_a_fault_erases_it(monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in ("INTERVAL_S", "SHARD_TIMEOUT_S", "MAX_FAULT_DELAY_S"):
        monkeypatch.setattr(f"harness.redis.probes.replica_monitor.{limit}", 60.0)
    nodes = busy_nodes(0, 0.0)
    monitor = monitor_of(nodes)

    async def run() -> None:
        async with monitor.running():
            await monitor.before_fault()
            nodes["n2"].do("EXPIRE s 99")
            await monitor.before_fault()
            nodes["n1"].seconds += 2
            await monitor.before_fault()
            nodes["n2"].do("PERSIST s")

    asyncio.run(run())
    (found,) = monitor.add_results(SHARD, ReplicasCompared()).differences
    assert (found.key, found.aspect) == ("s", "expiry")


def test_cause_names_the_last_write_before_the_difference() -> None:
    commands = [("write", "INCR s"), ("read", "GET s"), ("write", "DEL l"), ("write", "SET s 1")]
    ops = [
        Op(2 * at + step, 2 * at + step, type, 0, f, [0, [line.split(), None]])
        for at, (f, line) in enumerate(commands)
        for step, type in enumerate(("invoke", "ok"))
    ]
    found = Difference(
        key="s",
        primary="n1",
        node="n2",
        at_primary="",
        at_node="",
        type="string",
        aspect="expiry",
        time=5,
    )
    compared = ReplicasCompared(differences=[found], count=1)
    verdict = ReplicasMatchPrimary().check(with_events(Recorded(History(ops)), (9, compared)))
    assert "string expiry after INCR" in str(verdict.evidence)
