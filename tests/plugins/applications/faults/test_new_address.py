"""After `new-address`, applications and nodes find the node, and its old address stays dead."""

import asyncio
import random
import socket
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

from harness.nemesis import catalogue
from harness.nemesis.protocol import Skipped
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.proxy.ports import ApplicationPorts
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.topology import Shard, Topology
from tests.support.conditions import wait_until
from tests.support.exploration import soak

DURABLE = {"appendonly": "yes", "appendfsync": "always"}


@pytest.mark.parametrize(("victim", "is_skipped"), [("primary", True), ("n1", False)])
def test_the_last_address_that_an_application_knows_moves_only_by_name(
    victim: str, is_skipped: bool, tmp_path: Path
) -> None:
    spec = Spec(target="memorydb", workload="application", application="true")
    system: Any = assemble(spec, tmp_path).system
    system.env.kill, system.env.client_address = AsyncMock(), lambda node: ("host", 1)
    system.target.topology = lambda: Topology((Shard(nodes=system.env.nodes, primary="n1"),))
    system.moved |= {"n2", "n3"}
    with pytest.raises(Skipped, match="last working") if is_skipped else nullcontext():
        asyncio.run(catalogue.fault("new-address").inject(system, {"victim": victim}))
    assert system.env.kill.called != is_skipped


@pytest.mark.parametrize("seed", range(5))
def test_replies_name_the_current_port_for_every_former_address(seed: int) -> None:
    rng, traffic, nodes = random.Random(seed), Mock(), ("n1", "n2", "n3")
    links: Any = {("c1", node): Mock(to=(f"10.0.0.{node[1]}", 6379)) for node in nodes}
    ports = ApplicationPorts(traffic, links, AsyncMock(side_effect=[7001, 7002, 7003]))
    current: dict[str, int] = {}
    names = {node: [f"10.0.0.{node[1]}:6379"] for node in nodes}

    async def main() -> None:
        for node in nodes:
            current[node] = await ports.do_public("c1", node, [f"10.0.0.{node[1]}"])
        for new in range(8000, 8010):
            node = rng.choice(nodes)
            await ports.do_rename(node, [(new + 1000, new + 2000), (current[node], new)])
            names[node].append(f"127.0.0.1:{current[node]}")
            current[node] = new

    asyncio.run(main())
    (rewrite,) = traffic.rename.call_args.args
    for node in nodes:
        for name in names[node]:
            expected = f"-MOVED 1 127.0.0.1:{current[node]}\r\n"
            assert rewrite("n1", f"-MOVED 1 {name}\r\n".encode()) == expected.encode()


def move_primary(database: Database) -> tuple[str, tuple[str, int]]:
    """Move the primary to a new address, and return its name and that address."""
    node = database.primary()
    assert node is not None
    old = database.address(node)
    with database.fault("new-address", victim=node) as fault:
        assert fault["old_address"] == "{}:{}".format(*old)
    new = database.address(node)
    assert fault["effect"]["new_address"] == "{}:{}".format(*new) != fault["old_address"]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(old).close()
    return node, new


@pytest.mark.real
def test_the_endpoint_and_the_replicas_find_the_primary(tmp_path: Path) -> None:
    with Database(Spec(target="redis", options=DURABLE), tmp_path) as database:
        url = database.url
        for count in (1, 2):
            _, address = move_primary(database)
            with redis.Redis.from_url(url) as client, redis.Redis(*address) as direct:
                assert client.incr("orders") == count
                wait_until(lambda client=client: client.wait(2, 100) == 2)  # type: ignore[misc]
                assert direct.get("orders") == b"%d" % count


@pytest.mark.real
@pytest.mark.parametrize(
    "fields", [{"target": "cluster", "nodes": 3}, soak({"target": "memorydb"})]
)
def test_every_node_names_the_new_address(fields: dict[str, Any], tmp_path: Path) -> None:
    with Database(Spec(**fields), tmp_path) as database:
        url = database.url
        _, (host, port) = move_primary(database)
        for node in database.nodes:
            with redis.Redis(*database.address(node)) as client:
                client.response_callbacks.clear()
                wait_until(
                    lambda client=client: (
                        f"{host}:{port}@".encode() in client.execute_command("CLUSTER", "NODES")
                    )
                )  # type: ignore[misc]
        with RedisCluster.from_url(url) as cluster:
            assert all(cluster.set(f"order:{number}", "paid") for number in range(20))


@pytest.mark.soak
@pytest.mark.real
def test_sentinels_can_promote_nodes_that_have_moved(tmp_path: Path) -> None:
    with Database(Spec(target="sentinel", nodes=2), tmp_path) as database:
        sentinels = Sentinel([database.address(f"sentinel{i}") for i in (1, 2, 3)])
        for _ in database.nodes:  # in the end, only a node that has moved can be the primary
            _, address = move_primary(database)
            wait_until(lambda address=address: address in sentinels.discover_slaves("s1"))
            assert sentinels.discover_master("s1") == database.address(str(database.primary()))
        for each in sentinels.sentinels:
            each.close()
