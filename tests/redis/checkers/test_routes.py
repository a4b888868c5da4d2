"""The topology that nodes report: a correct target is valid, and a faulty one is not."""

import asyncio
import itertools
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis.exceptions as rx

from harness import pipeline
from harness.checkers.replication.topology import CorrectTopology
from harness.history import History
from harness.history.events import RoutesSeen, operations
from harness.history.recorded import Recorded
from harness.history.results import Verdict
from harness.redis.client import ConnectFailed
from harness.redis.probes.cluster_topology import check_reported_topology
from harness.redis.resp import Error
from harness.results import plan_run
from harness.spec import Spec
from targets.memorydb_py.node.admission import AdmissionControl
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.commands import cluster as commands


def run_and_check_routes(folder: Path, shards: int = 2) -> Verdict:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload="register",
        seed=1,
        rate=20,
        time_limit_s=1,
        nodes=2 * shards,
        options={"shards": str(shards)},
    )
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run)
    return pipeline.judge(run).results.claims["routes"]


@pytest.mark.system
@pytest.mark.parametrize("shards", [1, 3])
def test_the_reference_is_valid(tmp_path: Path, shards: int) -> None:
    verdict = run_and_check_routes(tmp_path, shards)
    assert verdict.valid is True
    assert len(verdict.evidence["nodes"]) == 2 * shards


def list_replica_first(original: Callable[..., list[str]], node: Any, shard: str) -> list[str]:
    return original(node, shard)[::-1]


def redirect_to_replica(original: Callable[..., Error], self: ClusterView, slot: int) -> Error:
    owner = self.owner_of(slot)
    assert owner is not None
    other = next(name for name in self.nodes_of(owner.shard) if name != owner.leader)
    host, port = self.addresses[other]
    return Error(f"MOVED {slot} {host}:{port}")


def report_self_as_leader(original: Callable[..., str | None], node: Any, shard: str) -> str | None:
    return node.host.name if shard == node.context.shard else original(node, shard)


def skip_redirect_if_readonly(
    original: Callable[..., Any], self: AdmissionControl, session: Any, *arguments: Any
) -> Any:
    """Serve READONLY clients locally, even for slots that belong to other shards."""
    return None if session.readonly else original(self, session, *arguments)


@pytest.mark.system
@pytest.mark.parametrize(
    ("owner", "name", "faulty_method", "why"),
    [
        (AdmissionControl, "routing_error", skip_redirect_if_readonly, "serves reads for slot"),
        (commands, "_shard_node_names", list_replica_first, "CLUSTER SLOTS on n1 lists"),
        (commands, "leader_of", report_self_as_leader, "as the primary for slots"),
        (ClusterView, "moved_error", redirect_to_replica, "redirects slot"),
    ],
)
def test_incorrect_topologies_are_found(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    owner: Any,
    name: str,
    faulty_method: Any,
    why: str,
) -> None:
    monkeypatch.setattr("harness.redis.probes.cluster_topology.SLOT_AGREEMENT_TIMEOUT_S", 1)
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: faulty_method(original, *given))
    verdict = run_and_check_routes(tmp_path)
    assert verdict.valid is False
    assert any(why in each for each in verdict.evidence["wrong"]), verdict.why


@pytest.mark.system
def test_servers_outside_a_cluster_are_not_checked(tmp_path: Path) -> None:
    spec = Spec(target="redis-model", environment="simulated", seed=1, rate=100, time_limit_s=1)
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.execute(spec, run)
    assert "routes" not in pipeline.judge(run).results.claims


@pytest.mark.parametrize("responding", [[], ["n2"]])
def test_the_verdict_is_unknown_if_a_node_does_not_reply(responding: list[str]) -> None:
    seen = RoutesSeen(nodes=responding, silent=["n1"])
    verdict = CorrectTopology().check(Recorded(History(operations(seen, None, 0, 0))))
    assert verdict.valid == "unknown"


class FakeNodeConnection:
    """A fake connection to a node of a correct cluster with primary n1 and replica n2.

    Args:
        overrides: Replacements for correct replies, by command. The entry `silent` names a node to
            which connecting fails.
    """

    def __init__(self, name: str, overrides: dict[str, Any]) -> None:
        self._name, self._overrides, self._readonly = name, overrides, True

    async def open(self) -> None:
        if self._overrides.get("silent") == self._name:
            raise ConnectFailed("no answer")

    async def close(self) -> None:
        """Do nothing."""

    async def calls(self, *commands: tuple[str, ...]) -> list[Any]:
        return [self._reply_to(command[command[0] == "CLUSTER"]) for command in commands]

    def _reply_to(self, command: str) -> Any:
        if command in self._overrides and (command != "EXISTS" or self._name == "n1"):
            return self._overrides[command]
        self._readonly = {"READONLY": True, "READWRITE": False}.get(command, self._readonly)
        role = ["master", 0, []] if self._name == "n1" else ["slave", "a", 1, "connected", 0]
        serves = self._name == "n1" or self._readonly
        return {
            "MYID": self._name,
            "SLOTS": [[0, 16383, ["a", 1, "n1"], ["a", 2, "n2"]]],
            "SHARDS": rx.ResponseError("unknown subcommand"),
            "NODES": "n1 a:1 master - 0 0 1 connected 0-16383\nn2 a:2 slave n1 0 0 1 connected\n",
            "ROLE": role,
            "INFO": f"role:{role[0]}\r\n",
            "EXISTS": 0 if serves else rx.MovedError("1 a:1"),
        }.get(command, "OK")


def probe_once(overrides: dict[str, Any]) -> RoutesSeen | None:
    """Poll the topology of a fake cluster once, and return the result.

    The fake clock then passes the time limit, which prevents a second poll.
    """
    clock = itertools.count(0, 10**12)
    open_to: Any = partial(FakeNodeConnection, overrides=overrides)
    return asyncio.run(check_reported_topology(["n1", "n2"], ["k"], open_to, clock.__next__))


BOTH_PRIMARY = {"ROLE": ["master", 0, []]}
NO_PRIMARY = {"ROLE": ["slave", "a", 1, "connected", 0]}


@pytest.mark.parametrize(
    ("overrides_at", "valid"),
    [
        (lambda poll: BOTH_PRIMARY if poll % 2 else NO_PRIMARY, "unknown"),
        (lambda poll: (BOTH_PRIMARY if poll % 2 else NO_PRIMARY) | {"SLOTS": []}, False),
        (lambda poll: BOTH_PRIMARY if poll > 20 else NO_PRIMARY, False),
    ],
    ids=["roles keep changing", "roles change and a reply stays wrong", "roles change once"],
)
def test_wrong_replies_are_inconclusive_only_while_the_primaries_change(
    overrides_at, valid, monkeypatch
):
    monkeypatch.setattr("harness.redis.probes.cluster_topology.POLL_INTERVAL_S", 0)
    opened = itertools.count()

    def open_to(name):
        return FakeNodeConnection(name, overrides_at(next(opened) // 2))

    seen = asyncio.run(
        check_reported_topology(["n1", "n2"], ["k"], open_to, itertools.count(0, 10**9).__next__)
    )
    assert CorrectTopology().check(Recorded(History(operations(seen, None, 0, 0)))).valid == valid


REFUSED = rx.NoPermissionError("this user has no permissions")
FAILED = ["id", "gone", "role", "master", "health", "fail"]
ONLINE = ["id", "n1", "role", "master", "health", "online"]


@pytest.mark.parametrize(
    "overrides",
    [
        {},
        *({command: REFUSED} for command in ("INFO", "READWRITE", "SLOTS", "NODES", "EXISTS")),
        {"EXISTS": rx.AskError("1 a:3")},
        {"SHARDS": [["slots", [0, 16383], "nodes", [FAILED, ONLINE]]]},
    ],
    ids=lambda overrides: "-".join(overrides) or "all",
)
def test_a_correct_cluster_causes_no_false_positive(overrides: dict[str, Any]) -> None:
    """The cases cover commands denied by ACLs, a migrating slot and a failed primary."""
    seen = probe_once(overrides)
    assert seen is not None
    assert (seen.wrong, seen.silent) == ([], [])


@pytest.mark.parametrize("overrides", [{"silent": "n1"}, {"SLOTS": [[0, 16383]]}])
def test_an_unreachable_node_or_a_malformed_reply_counts_as_no_reply(
    overrides: dict[str, Any],
) -> None:
    seen = probe_once(overrides)
    assert seen is not None
    assert (seen.wrong, seen.silent[0]) == ([], "n1")


def test_a_slot_that_all_nodes_refuse_is_served_by_none() -> None:
    seen = probe_once({"EXISTS": rx.MovedError("1 a:2")})
    assert seen is not None
    assert seen.wrong == ["slot 7629 is served by no node"]


def test_nothing_is_checked_if_the_user_may_not_query_roles() -> None:
    assert probe_once({"ROLE": REFUSED}) is None


@pytest.mark.parametrize(
    ("count", "listed", "why"), [(2, ["a", "a"], "counts 2 keys"), (0, [], "does not list it")]
)
def test_inconsistent_index_of_a_slot_is_found(count: int, listed: list[str], why: str) -> None:
    seen = probe_once({"COUNTKEYSINSLOT": count, "GETKEYSINSLOT": listed, "EXISTS": 1})
    assert seen is not None
    assert why in seen.wrong[0]


@pytest.mark.parametrize(
    ("correct", "stale", "why"),
    [
        ("1 connected 0-", "2 connected 0-", "lists n1 with the epoch 1, but n1 has the epoch 2"),
        ("slave n1", "master -", "lists n2 with no primary or slots, but n2 has the primary n1"),
    ],
)
def test_nodes_must_agree_on_epochs_and_replicas(
    monkeypatch: pytest.MonkeyPatch, correct: str, stale: str, why: str
) -> None:
    reply_to = FakeNodeConnection._reply_to

    def stale_on_n1(self: FakeNodeConnection, command: str) -> Any:
        reply = reply_to(self, command)
        return reply.replace(correct, stale) if (command, self._name) == ("NODES", "n1") else reply

    monkeypatch.setattr(FakeNodeConnection, "_reply_to", stale_on_n1)
    seen = probe_once({})
    assert seen is not None
    assert why in seen.wrong[0]


@pytest.mark.parametrize(("dead", "waits"), [(["n3"], False), ([], True)])
def test_only_a_silent_node_that_still_runs_is_waited_for(dead, waits, monkeypatch):
    monkeypatch.setattr("harness.redis.probes.cluster_topology.POLL_INTERVAL_S", 0)

    async def refuse():
        raise OSError

    def open_to(name):
        connection = FakeNodeConnection(name, {})
        if name == "n3":
            connection.open = refuse
        return connection

    clock = itertools.count(0, 10**10).__next__
    seen = asyncio.run(
        check_reported_topology(["n1", "n2", "n3"], ["k"], open_to, clock, dead=dead)
    )
    assert (seen.silent, seen.after_ms > 30_000) == (["n3"], waits)
