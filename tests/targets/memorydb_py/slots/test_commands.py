"""Compares CLUSTER MIGRATESLOTS with Valkey 9: the error replies and the fields of a job."""

import asyncio
import contextlib
import re
import time
from pathlib import Path

import pytest
import redis

from harness.environments.ports import PortReservations
from tests.support.live_redis import redis_server
from tests.targets.memorydb_py.clusters import Cluster

ME, OTHER = "ME", "OTHER"  # placeholders for the ids of the two nodes
INVALID_COMMANDS = """
    CLUSTER CANCELSLOTMIGRATIONS
    CLUSTER CANCELSLOTMIGRATIONS ARG
    CLUSTER MIGRATESLOTS
    CLUSTER MIGRATESLOTS SLOTSRANGE
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE ME
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE abc
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 TO OTHER
    CLUSTER MIGRATESLOTS SLOTS 0 9 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 16384 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 9 1 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9999 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 9000 9999 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE x 9 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 8 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 5 3 9 NODE OTHER
    CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE OTHER SLOTSRANGE 5 7 NODE OTHER
"""
MOVE = "CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE OTHER"


@pytest.mark.real
def test_migrateslots_replies_match_valkey(tmp_path: Path) -> None:
    lines = [line.strip() for line in INVALID_COMMANDS.strip().splitlines()]
    ours: list[str] = []
    fields: list[set[str]] = []

    async def scenario(cluster: Cluster) -> None:
        clients = [await cluster.connect(await cluster.primary_of(s)) for s in ("s1", "s2")]
        own_id, other = [(await client.ask("CLUSTER MYID")).decode() for client in clients]
        for line in lines:
            ours.append(str(await clients[0].ask(line.replace(ME, own_id).replace(OTHER, other))))
        assert await clients[0].ask(MOVE.replace(OTHER, other)) == b"OK"
        await asyncio.sleep(1)
        (job,) = await clients[0].ask("CLUSTER GETSLOTMIGRATIONS")
        fields.append({name.decode() for name in job[::2]})

    Cluster(1, nodes=2).run(scenario)

    folders = [tmp_path / "a", tmp_path / "b"]
    for folder in folders:
        folder.mkdir()
    ports = PortReservations()
    buses = [str(ports.take()) for _ in folders]
    options = [("--cluster-enabled", "yes", "--cluster-port", bus) for bus in buses]
    with (
        contextlib.closing(ports),
        redis_server(folders[0], *options[0], version="valkey-9.1") as a,
        redis_server(folders[1], *options[1], version="valkey-9.1") as b,
    ):
        nodes = [redis.Redis(port=port) for port in (a, b)]
        nodes[0].execute_command("CLUSTER", "MEET", "127.0.0.1", b, buses[1])
        for node, slots in zip(nodes, ((0, 8191), (8192, 16383)), strict=True):
            node.execute_command("CLUSTER", "ADDSLOTSRANGE", *slots)
        while nodes[0].execute_command("CLUSTER INFO")["cluster_state"] != "ok":
            time.sleep(0.05)
        own_id, other = [node.execute_command("CLUSTER MYID").decode() for node in nodes]
        from_valkey = []
        for line in lines:
            try:
                from_valkey.append(
                    nodes[0].execute_command(
                        *line.replace(ME, own_id).replace(OTHER, other).split()
                    )
                )
            except redis.ResponseError as e:
                from_valkey.append(str(e))
        nodes[0].execute_command(*MOVE.replace(OTHER, other).split())
        (job,) = nodes[0].execute_command("CLUSTER GETSLOTMIGRATIONS")
        for node in nodes:
            node.close()
    texts = [[re.sub("^ERR ", "", text) for text in replies] for replies in (ours, from_valkey)]
    assert dict(zip(lines, texts[0], strict=True)) == dict(zip(lines, texts[1], strict=True))
    assert fields == [{name.decode() for name in job}]
