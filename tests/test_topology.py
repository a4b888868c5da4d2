"""Shards, slots and roles, and the routing of clients by keys."""

import asyncio
from typing import Any

import pytest

from harness.history import Op
from harness.redis.client.worker import RedisWorker
from harness.topology import SLOTS, Shard, Topology, slot_of
from tests.support.redis_plugin.fake_connections import RouterDefaults
from tests.support.workers import redis_worker

HALF = SLOTS // 2
ONE_SHARD = Topology((Shard(nodes=("n1", "n2"), primary="n1"),))
TWO_SHARDS = Topology(
    (
        Shard(name="s1", slots=((0, HALF - 1),), nodes=("n1", "n2"), primary="n1"),
        Shard(name="s2", slots=((HALF, SLOTS - 1),), nodes=("n3", "n4"), primary=None),
    )
)


def key_in_shard(shard: str, number: int = 0) -> str:
    """Return a key whose slot belongs to the named shard of `TWO_SHARDS`."""
    found = TWO_SHARDS.shard_named(shard)
    assert found is not None
    keys = (f"k{number}.{i}" for i in range(1000))
    return next(key for key in keys if found.serves(slot_of(key)))


def test_key_slots_match_redis_cluster() -> None:
    assert slot_of("123456789") == 0x31C3
    assert slot_of("{user1000}.following") == slot_of("{user1000}.followers")
    assert slot_of("foo{}{bar}") != slot_of("bar")


def test_a_target_of_one_shard_has_every_key() -> None:
    assert ONE_SHARD.of_keys(["a", "b", "c"]) is ONE_SHARD.shards[0]
    assert ONE_SHARD.of_keys([]) is ONE_SHARD.shards[0]
    assert ONE_SHARD.is_primary("n1")
    assert not ONE_SHARD.is_primary("n2")


def test_keys_of_several_shards_have_no_common_shard() -> None:
    assert TWO_SHARDS.of_keys([key_in_shard("s1"), key_in_shard("s1", 1)]) is TWO_SHARDS.shards[0]
    assert TWO_SHARDS.of_keys([key_in_shard("s2")]) is TWO_SHARDS.shards[1]
    assert TWO_SHARDS.of_keys([key_in_shard("s1"), key_in_shard("s2")]) is None
    assert TWO_SHARDS.of_keys([]) is None


def test_with_primary_promotes_the_node_in_its_own_shard() -> None:
    assert TWO_SHARDS.primaries == ["n1"]
    assert TWO_SHARDS.with_primary("n4").primaries == ["n1", "n4"]
    assert TWO_SHARDS.with_primary("n2").primaries == ["n2", "n3"]
    assert TWO_SHARDS.with_primary("n2").shards[0].replicas == ["n1"]


class FakeConnection:
    is_open = True

    async def open(self) -> None: ...

    async def close(self) -> None:
        self.is_open = False


class FakeRouter(RouterDefaults):
    def __init__(self, topology: Topology) -> None:
        self.current_topology = topology
        self.opened: list[tuple[str, bool]] = []

    def topology(self) -> Topology:
        return self.current_topology

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> Any:
        self.opened.append((node, readonly))
        return FakeConnection()


def invoke(client: RedisWorker, key: str, node: str | None = None) -> Op:
    return asyncio.run(client.invoke(Op(0, 0, "invoke", 0, "write", [key, 1], node=node)))


def make_client(router: FakeRouter) -> RedisWorker:
    async def accept(connection: Any, op: Op) -> Op:
        return op.completed("ok")

    return redis_worker(router, accept, keys_of=lambda op: [op.value[0]], timeout_s=1.0)


def test_an_operation_goes_to_the_primary_of_its_shard() -> None:
    router = FakeRouter(TWO_SHARDS.with_primary("n4"))
    client = make_client(router)
    assert invoke(client, key_in_shard("s1")).node == "n1"
    assert invoke(client, key_in_shard("s2")).node == "n4"
    assert invoke(client, key_in_shard("s1", 1)).node == "n1"
    assert router.opened == [("n1", False), ("n4", False)], "one connection per primary"


def test_without_a_primary_a_client_uses_the_last_one_that_it_knew() -> None:
    router = FakeRouter(TWO_SHARDS)
    client = make_client(router)
    done = invoke(client, key_in_shard("s2"))
    assert (done.type, done.error) == ("fail", "connect: no node claims to be the primary")
    router.current_topology = TWO_SHARDS.with_primary("n3")
    assert invoke(client, key_in_shard("s2")).node == "n3"
    router.current_topology = TWO_SHARDS
    assert invoke(client, key_in_shard("s2")).node == "n3"


@pytest.mark.parametrize(("node", "asked"), [("n4", "n4"), ("n1", "n3"), ("n2", "n4")])
def test_node_of_another_shard_is_mapped_to_the_shard_of_the_key(node: str, asked: str) -> None:
    done = invoke(make_client(FakeRouter(TWO_SHARDS)), key_in_shard("s2"), node)
    assert (done.type, done.node) == ("ok", asked)
