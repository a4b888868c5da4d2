"""Tests the view of a running cluster whose provider replaces and hides nodes."""

import asyncio
from itertools import permutations
from types import SimpleNamespace

import pytest

from harness.checkers.coverage import Coverage
from harness.errors import EnvironmentFailed
from harness.history.event_types.observations import ACCESS, REPLICAS, UNREACHABLE_REPLICAS
from harness.history.events import FaultBegan, Primaries
from harness.inputs.credentials import Credentials
from harness.topology import Shard, Topology
from targets.control import ControlPath
from targets.replicated.cluster.view import ClusterView
from targets.replicated.replication_state import KnownTopology
from tests.support.timelines import timeline


def primary(id: str, epoch: int = 0, slots: str = "0-16383", flags: str = "myself,master") -> str:
    return f"{id} {id}:6379@1122 {flags} - 0 0 {epoch} connected {slots}\n"


def replica(id: str, of: str, flags: str = "myself,slave") -> str:
    return f"{id} {id}:6379@1122 {flags} {of} 0 0 0 connected\n"


class ScriptedCluster:
    """One shard, whose nodes return the given replies to CLUSTER NODES or are silent."""

    def __init__(self) -> None:
        self._known = KnownTopology(Topology((Shard(nodes=("n1", "n2"), primary=None),)))
        env = SimpleNamespace(nodes=("n1", "n2"), now=lambda: 0, simulated=False)
        self.view = ClusterView(env, Credentials(), self._known)
        self._replies: dict[str, str] = {}

    async def ask(self, node: str, *_: str, timeout_s: float) -> str:
        if node not in self._replies:
            raise EnvironmentFailed("no reply")
        return self._replies[node]

    def poll(self, replies: dict[str, str]) -> Shard:
        self._replies = replies
        asyncio.run(self.view.polling.now())
        return self._known.current.shards[0]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> ScriptedCluster:
    scripted = ScriptedCluster()
    monkeypatch.setattr(ControlPath, "ask", scripted.ask)
    return scripted


@pytest.mark.parametrize("epoch", [0, 1])
@pytest.mark.parametrize(("old", "new"), list(permutations(["n1", "n2"])))
def test_failover_with_a_replacement_changes_the_primary_once(cluster, old, new, epoch) -> None:
    polls = [
        {old: primary("a"), new: replica("b", "a")},
        {new: replica("b", "-")},
        {new: primary("b", epoch)},
        {old: primary("c", 9, slots=""), new: primary("b", epoch)},
        {old: replica("c", "b"), new: primary("b", epoch)},
    ]
    seen = [(shard.primary, shard.server) for shard in map(cluster.poll, polls)]
    assert seen == [(old, "a")] * 2 + [(new, "b")] * 3
    assert cluster.view.ids["c"] == old


def test_empty_replacement_of_the_primary_is_no_failover(cluster) -> None:
    cluster.poll({"n1": primary("a"), "n2": replica("b", "a")})
    assert cluster.poll({"n1": primary("c", slots=""), "n2": replica("b", "a")}).server == "a"


def test_name_that_follows_the_primary(cluster) -> None:
    cluster.poll({"n1": primary("a"), "n2": replica("b", "a")})
    shard = cluster.poll({"n1": primary("b"), "n2": primary("b")})
    assert (shard.server, shard.replicas) == ("b", [])
    shard = cluster.poll({"n1": primary("b"), "n2": replica("c", "b")})
    assert (shard.server, shard.replicas, cluster.view.ids["b"]) == ("b", ["n2"], "n1")


HIDDEN = {"n1": primary("a") + replica("x", "a", "slave")}


@pytest.mark.parametrize(
    ("at_the_end", "kinds"),
    [
        (HIDDEN, [UNREACHABLE_REPLICAS]),
        ({"n1": primary("a")}, []),
        ({}, [REPLICAS, ACCESS]),
        ({"n1": replica("a", "x") + primary("x", flags="master")}, [REPLICAS, ACCESS]),
    ],
)
def test_hidden_replica_excuses_outages_only_if_it_may_lead(cluster, at_the_end, kinds) -> None:
    cluster.poll(HIDDEN)
    cluster.poll(at_the_end)
    spots = asyncio.run(cluster.view.blind_spots())
    assert [(s.observation, s.where) for s in spots] == [(kind, "x:6379") for kind in kinds]


@pytest.mark.parametrize(("serving", "is_idle"), [("n1", False), ("n3", True)])
def test_requested_failover_must_hit_a_shard_in_use(serving: str, is_idle: bool) -> None:
    recorded = timeline(
        (1, FaultBegan(fault="fo", did={"requested": True, "command": "true"})),
        (3, Primaries(changes=[(0, "s1", "n1"), (0, "s2", "n3"), (2 * 10**9, "s1", "n2")])),
        requests=[(0.1, 0.2, serving, None)],
    )
    why = Coverage(minimum={}, faults=[], final=False).check(recorded).why
    assert ("shard s1 had served no client" in why) == is_idle
