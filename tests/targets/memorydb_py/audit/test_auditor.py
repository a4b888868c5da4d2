"""Tests that the final audit reports nodes and snapshots that differ from a log replay."""

import asyncio
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.errors import EnvironmentFailed
from harness.history.events import Digests
from harness.history.files import LINE_BYTES_MAX
from targets.engine.python import PythonEngine
from targets.memorydb_py import entries
from targets.memorydb_py.audit import auditor
from targets.memorydb_py.audit.auditor import AuditedLog
from targets.memorydb_py.audit.differences import (
    KeyContents,
    KeyDiffer,
    NodeDataReader,
    engine_contents,
)
from targets.memorydb_py.audit.reconstruction import replay
from targets.memorydb_py.entries import check_applied
from targets.memorydb_py.log.interface import Batch, Id
from targets.memorydb_py.snapshots.snapshot import build_snapshot, snapshot_name
from targets.memorydb_py.target import MemoryDB
from tests.extensions.memory_log import LogStorage
from tests.extensions.own_command import TripleDB
from tests.targets.memorydb_py.memory_store import MemoryStore


class FakeShard:
    """An in-memory log, snapshot store and two nodes, with the interface that an audit uses."""

    def __init__(self, *commands: str) -> None:
        self.log = LogStorage()
        self.nodes = {"n1": PythonEngine(), "n2": PythonEngine()}
        self.store = MemoryStore()
        self.listed_nodes: list[str] = []  # nodes whose keys were read
        for command in commands:
            self.write(command)

    def write(self, command: str, *nodes: str) -> None:
        """Append a command to the log, and apply it on the named nodes (by default on all)."""
        n, effect = self.log.tail.n + 1, command.encode().split()
        self.log.batches.append(Batch(1, n, n, entries.encode([[effect]])))
        for name in nodes or self.nodes:
            self.apply_without_logging(name, command)

    def apply_without_logging(self, name: str, command: str) -> None:
        """Apply a command on one node only, without appending it to the log."""
        check_applied(self.nodes[name].apply([command.encode().split()]))

    def snapshot(self, n: int, data: PythonEngine) -> str:
        """Store `data` as the snapshot at log position n, and return the snapshot's name."""
        snapshot = build_snapshot(data.rdb(), Id(1, n), 0, None, 1, b"")
        self.store.objects[f"s1-{snapshot_name(snapshot.id)}"] = snapshot.file
        return f"s1-{snapshot_name(snapshot.id)}"

    async def digests(self, shard: str) -> Mapping[str, str]:
        return {name: engine.digest().decode() for name, engine in self.nodes.items()}

    async def keys(self, node: str, among: Collection[bytes] | None = None) -> KeyContents:
        self.listed_nodes.append(node)
        held = engine_contents(self.nodes[node])
        return {key: value for key, value in held.items() if among is None or key in among}

    def audit(self) -> Digests:
        log = AuditedLog("s1", self.log, PythonEngine)
        _, found = asyncio.run(log.audit(self.store, self))
        assert found.error is None
        assert len(msgspec.json.encode(found)) < LINE_BYTES_MAX - 300
        return found


@pytest.fixture
def two_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the wait for nodes to agree, which takes real time outside a simulation."""
    monkeypatch.setattr(auditor, "MAX_CONVERGENCE_POLLS", 2)


def reported_differences(found: Digests) -> list[tuple[str, ...]]:
    return [(each.holder, each.key, each.held, each.logged) for each in found.keys]


def test_keys_are_not_listed_if_the_digests_match() -> None:
    shard = FakeShard("SET a 1", "SET b 2")
    shard.snapshot(1, replay_up_to(shard, 1))
    found = shard.audit()
    assert {*found.nodes.values()} == {found.replay}
    assert (found.unlike, found.keys, shard.listed_nodes) == ({}, [], [])


def replay_up_to(shard: FakeShard, upto: int) -> PythonEngine:
    engine = PythonEngine()
    replay([each for each in shard.log.batches if each.last <= upto], engine)
    return engine


@pytest.mark.usefixtures("two_polls")
def test_the_keys_of_a_node_that_differ_are_named_and_counted() -> None:
    shard = FakeShard(*(f"SET k{i} {i}" for i in range(9)))
    shard.apply_without_logging("n2", "SET k3 x")
    shard.apply_without_logging("n2", "DEL k4")
    found = shard.audit()
    assert found.unlike == {"n2": 2}
    assert reported_differences(found) == [
        ("n2", "k3", "string x", "string 3"),
        ("n2", "k4", "nothing", "string 4"),
    ]
    assert {*shard.listed_nodes} == {"n2"}


def test_the_keys_of_a_snapshot_are_compared_with_the_log_up_to_its_position() -> None:
    shard = FakeShard("SET a 1", "SET b 1", "SET a 2")
    name = shard.snapshot(2, replay_up_to(shard, 3))
    found = shard.audit()
    assert found.unlike == {name: 1}
    assert reported_differences(found) == [(name, "a", "string 2", "string 1")]


@pytest.mark.usefixtures("two_polls")
def test_difference_report_fits_on_one_line() -> None:
    shard = FakeShard(*(f"SET {'k' * 99}{i} {'v' * 500}{i}" for i in range(40)))
    for i in range(40):
        shard.apply_without_logging("n1", f"SET {'k' * 99}{i} {'v' * 500}x")
        shard.snapshot(i + 1, replay_up_to(shard, i))
    found = shard.audit()
    assert found.unlike["n1"] == 40
    assert {each.holder for each in found.keys} >= {"n1"}


@pytest.mark.usefixtures("two_polls")
def test_node_that_converges_late_is_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node applies a logged deletion only after the audit has compared the digests."""
    shard = FakeShard("SET a 1", "SET b 1")
    shard.write("DEL a", "n1")
    keys = shard.keys

    async def catch_up_and_list_keys(
        node: str, among: Collection[bytes] | None = None
    ) -> KeyContents:
        shard.apply_without_logging(node, "DEL a")
        return await keys(node, among)

    monkeypatch.setattr(shard, "keys", catch_up_and_list_keys)
    found = shard.audit()
    assert {*found.nodes.values()} == {found.replay}
    assert found.keys == []


@pytest.mark.usefixtures("two_polls")
def test_node_that_refuses_key_listing_is_reported_by_digest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def refuse(node: str, among: Collection[bytes] | None = None) -> KeyContents:
        raise EnvironmentFailed("does not show its keys: LOADING")

    shard = FakeShard("SET a 1")
    shard.apply_without_logging("n2", "SET a 2")
    monkeypatch.setattr(shard, "keys", refuse)
    found = shard.audit()
    assert found.nodes["n1"] == found.replay != found.nodes["n2"]
    assert (found.unlike, found.keys) == ({}, [])
    assert found.hidden == {"n2": "does not show its keys: LOADING"}


@pytest.mark.system
def test_audit_can_list_all_keys_of_primary_and_replicas(tmp_path: Path) -> None:
    """The keys cover every type, TTLs and binary names."""
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    target = MemoryDB(env, TargetOptions(timeout_s=5.0))

    async def scenario() -> None:
        await env.open()
        await target.start()
        (shard,) = target.topology().shards
        assert shard.primary is not None
        ask = target.control.ask
        for i in range(500):
            await ask(shard.primary, "SET", b"\xff %d" % i, i, "PX", 10**9 + i)
        for command in ("RPUSH l a b", "SADD s b a", "HSET h f 1", "ZADD z 1 a", "XADD x * a b"):
            await ask(shard.primary, *command.split())
        await target.settle(20)
        _, (found,) = await target.audit()
        assert {*found.nodes.values()} == {found.replay}
        logged = PythonEngine()
        replay(target.auditor.logs["s1"].collector.copies.log, logged)
        data = NodeDataReader(env, target.control, target.options.credentials, target.shards)
        for node in shard.nodes:
            held = await data.keys(node)
            assert len(held) == 505
            assert KeyDiffer(logged, PythonEngine).differing_keys(held) == []
            assert await data.keys(node, [b"l", b"nothing"]) == {b"l": held[b"l"]}
        await target.close()
        await env.close()

    env.run(scenario())


@pytest.mark.soak
@pytest.mark.system
@pytest.mark.parametrize(
    "place", [SimulatedEnvironment, pytest.param(LocalEnvironment, marks=pytest.mark.real)]
)
def test_nodes_snapshotter_and_audit_have_the_same_engine(
    nothing_left: Path, place: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log contains the command TRIPLE, which only the target's custom engine implements."""
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).resolve().parents[3]))
    env = place(EnvironmentOptions(nodes=2, run_dir=nothing_left))
    target = TripleDB(env, TargetOptions(options={"snapshots": "20"}, timeout_s=5.0))

    async def scenario() -> None:
        try:
            await env.open()
            await target.start()
            (shard,) = target.topology().shards
            for _ in range(40):
                await target.control.ask(shard.primary, "TRIPLE", "k")
            async with asyncio.timeout(20):
                while not await target.deployment.objects().names():
                    await asyncio.sleep(0.1)
            await target.settle(20)
            effects, (found,) = await target.audit()
        finally:
            await target.close()
            await env.close()
        assert effects[-1][1] == [["TRIPLE", "k"]]
        assert found.error is None
        assert {*found.nodes.values()} == {found.replay}
        assert found.snapshots
        assert all(own == logged for own, logged in found.snapshots.values())

    env.run(scenario())
