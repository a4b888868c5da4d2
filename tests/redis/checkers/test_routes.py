"""The topology that nodes report: a correct target is valid, and a faulty one is not."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis.exceptions as rx

from harness import pipeline
from harness.checkers.replication.routes import CorrectTopology
from harness.history import History
from harness.history.events import RoutesSeen, operations
from harness.history.record import Verdict
from harness.history.recorded import Recorded
from harness.redis.client import ConnectFailed
from harness.redis.probes.cluster_topology import check_reported_topology
from harness.redis.resp import Error
from harness.results import plan_run
from harness.spec import Spec
from targets.memorydb_py.node.admission import Admission
from targets.memorydb_py.node.cluster import Cluster
from targets.memorydb_py.node.commands import cluster as commands


def judged(folder: Path, shards: int = 2) -> Verdict:
    spec = Spec(target="memorydb", environment="simulated", workload="register", seed=1, rate=20,
                time_limit_s=1, nodes=2 * shards, options={"shards": str(shards)})  # fmt: skip
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run)
    return pipeline.judge(run).results.claims["routes"]


@pytest.mark.parametrize("shards", [1, 3])
def test_the_reference_is_valid(tmp_path: Path, shards: int) -> None:
    verdict = judged(tmp_path, shards)
    assert verdict.valid is True
    assert len(verdict.evidence["nodes"]) == 2 * shards


def replica_first(right: Callable[..., list[str]], node: Any, shard: str) -> list[str]:
    return right(node, shard)[::-1]


def to_a_replica(right: Callable[..., Error], self: Cluster, slot: int) -> Error:
    owner = self.owner_of(slot)
    assert owner is not None
    other = next(name for name in self.nodes_of(owner.shard) if name != owner.leader)
    host, port = self.addresses[other]
    return Error(f"MOVED {slot} {host}:{port}")


def of_itself(right: Callable[..., str | None], node: Any, shard: str) -> str | None:
    return node.host.name if shard == node.context.shard else right(node, shard)


def nothing_elsewhere(right: Callable[..., Any], self: Admission, session: Any, *of: Any) -> Any:
    """Serve READONLY clients locally, even for slots that belong to other shards."""
    return None if session.readonly else right(self, session, *of)


@pytest.mark.parametrize(
    ("owner", "name", "lie", "why"),
    [
        (Admission, "redirect", nothing_elsewhere, "serves reads for slot"),
        (commands, "_members", replica_first, "CLUSTER SLOTS on n1 lists"),
        (commands, "leader_of", of_itself, "as the primary for slots"),
        (Cluster, "moved", to_a_replica, "redirects slot"),
    ],
)
def test_incorrect_topologies_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, lie: Any, why: str
) -> None:
    monkeypatch.setattr("harness.redis.probes.cluster_topology.AGREE_S", 1)
    right = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: lie(right, *given))
    verdict = judged(tmp_path)
    assert verdict.valid is False
    assert any(why in each for each in verdict.evidence["wrong"]), verdict.why


def test_servers_outside_a_cluster_are_not_checked(tmp_path: Path) -> None:
    spec = Spec(target="redis-model", environment="simulated", seed=1, rate=100, time_limit_s=1)
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.execute(spec, run)
    assert "routes" not in pipeline.judge(run).results.claims


@pytest.mark.parametrize("answered", [[], ["n2"]])
def test_without_an_answer_nothing_is_known(answered: list[str]) -> None:
    seen = RoutesSeen(nodes=answered, silent=["n1"])
    verdict = CorrectTopology().check(Recorded(History(operations(seen, None, 0, 0))))
    assert verdict.valid == "unknown"


class Node:
    """A fake connection to a node of a correct cluster with primary n1 and replica n2.

    Args:
        said: Replies that override the correct ones, by command. The entry `silent` names a node to
            which connecting fails.
    """

    def __init__(self, name: str, said: dict[str, Any]) -> None:
        self._name, self._said, self._readonly = name, said, True

    async def open(self) -> None:
        if self._said.get("silent") == self._name:
            raise ConnectFailed("no answer")

    async def close(self) -> None:
        """Do nothing."""

    async def calls(self, *commands: tuple[str, ...]) -> list[Any]:
        return [self._answer(its[its[0] == "CLUSTER"]) for its in commands]

    def _answer(self, command: str) -> Any:
        if command in self._said and (command != "EXISTS" or self._name == "n1"):
            return self._said[command]
        self._readonly = {"READONLY": True, "READWRITE": False}.get(command, self._readonly)
        role = ["master", 0, []] if self._name == "n1" else ["slave", "a", 1, "connected", 0]
        serves = self._name == "n1" or self._readonly
        return {
            "MYID": self._name, "SLOTS": [[0, 16383, ["a", 1, "n1"], ["a", 2, "n2"]]],
            "SHARDS": rx.ResponseError("unknown subcommand"),
            "NODES": "n1 a:1 master - 0 0 1 connected 0-16383\nn2 a:2 slave n1 0 0 1 connected\n",
            "ROLE": role, "INFO": f"role:{role[0]}\r\n",
            "EXISTS": 0 if serves else rx.MovedError("1 a:1"),
        }.get(command, "OK")  # fmt: skip


def asked(said: dict[str, Any]) -> RoutesSeen | None:
    """Return the result of one topology poll. The fake clock then passes the time limit."""
    clock = itertools.count(0, 10**12)
    open_to: Any = partial(Node, said=said)
    return asyncio.run(check_reported_topology(["n1", "n2"], ["k"], open_to, clock.__next__))


BOTH = {"ROLE": ["master", 0, []]}
NEITHER = {"ROLE": ["slave", "a", 1, "connected", 0]}


@pytest.mark.parametrize(
    ("said_at", "valid"),
    [
        (lambda look: BOTH if look % 2 else NEITHER, "unknown"),
        (lambda look: (BOTH if look % 2 else NEITHER) | {"SLOTS": []}, False),
        (lambda look: BOTH if look > 20 else NEITHER, False),
    ],
    ids=["they go on changing", "and one answer stays wrong", "they change once"],
)
def test_wrong_answers_prove_nothing_only_while_the_primaries_change(said_at, valid, monkeypatch):
    monkeypatch.setattr("harness.redis.probes.cluster_topology.POLL_INTERVAL_S", 0)
    opened = itertools.count()

    def open_to(name):
        return Node(name, said_at(next(opened) // 2))

    seen = asyncio.run(
        check_reported_topology(["n1", "n2"], ["k"], open_to, itertools.count(0, 10**9).__next__)
    )
    assert CorrectTopology().check(Recorded(History(operations(seen, None, 0, 0)))).valid == valid


REFUSED = rx.NoPermissionError("this user has no permissions")
FAILED = ["id", "gone", "role", "master", "health", "fail"]
ONLINE = ["id", "n1", "role", "master", "health", "online"]


@pytest.mark.parametrize(
    "said",
    [
        {},
        *({command: REFUSED} for command in ("INFO", "READWRITE", "SLOTS", "NODES", "EXISTS")),
        {"EXISTS": rx.AskError("1 a:3")},
        {"SHARDS": [["slots", [0, 16383], "nodes", [FAILED, ONLINE]]]},
    ],
    ids=lambda said: "-".join(said) or "all",
)
def test_a_correct_cluster_causes_no_false_positive(said: dict[str, Any]) -> None:
    """The cases cover commands denied by ACLs, a migrating slot and a failed primary."""
    seen = asked(said)
    assert seen is not None
    assert (seen.wrong, seen.silent) == ([], [])


@pytest.mark.parametrize("said", [{"silent": "n1"}, {"SLOTS": [[0, 16383]]}])
def test_a_node_without_an_answer_that_can_be_read_is_silent(said: dict[str, Any]) -> None:
    seen = asked(said)
    assert seen is not None
    assert (seen.wrong, seen.silent[0]) == ([], "n1")


def test_a_slot_that_all_nodes_refuse_is_served_by_none() -> None:
    seen = asked({"EXISTS": rx.MovedError("1 a:2")})
    assert seen is not None
    assert seen.wrong == ["slot 7629 is served by no node"]


def test_nothing_is_checked_if_the_user_may_not_query_roles() -> None:
    assert asked({"ROLE": REFUSED}) is None
