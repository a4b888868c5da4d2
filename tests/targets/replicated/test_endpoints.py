"""Counts failovers behind names that move, against a scripted service."""

import asyncio
import itertools
import random
from dataclasses import dataclass, replace
from unittest.mock import AsyncMock

import pytest
from redis.exceptions import ResponseError

from harness.account.primaries import Primaries
from harness.account.promotions import TermStarts
from harness.db import TargetOptions
from harness.environments.external import ExternalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.errors import EnvironmentFailed, NotExecuted
from harness.generators import seconds
from harness.history import events
from harness.history.event_types.observations import REPLICAS, UNREACHABLE_REPLICAS
from harness.history.results import NodeCoverage, Scope
from harness.report.scope import _describe_failovers
from harness.running.execution.primaries import PrimaryTracker
from targets.replicated.vanilla import Redis
from tests.support.exploration import seeds
from tests.support.timelines import timeline

IDS = (f"id{number}" for number in itertools.count(1))
HISTORIES = ("master_replid", "master_replid2")


@dataclass
class Server:
    role: str | None
    started_s: int
    run_id: str
    history: str
    previous: str = "0" * 40

    def promote(self):
        self.role, self.previous, self.history = "master", self.history, next(IDS)


class Service:
    """A target whose queries reach the servers in `names`. Each poll takes two seconds."""

    def __init__(self, folder, nodes, hidden=()):
        addresses = ",".join(f"127.0.0.1:{port + 1}" for port in range(nodes))
        options = EnvironmentOptions(nodes=nodes, run_dir=folder, addresses=addresses)
        env, self.time_s, self.hidden = ExternalEnvironment(options), 0, hidden
        env.now = lambda: seconds(self.time_s)
        self.target = Redis(env, TargetOptions())
        self.target.control.ask_all = self.reply
        self.tracker = PrimaryTracker(env, self.target, None, env.now)
        self.primary = Server("master", -100, next(IDS), next(IDS))
        self.names = dict.fromkeys(("n1", "n2"), self.primary)

    async def reply(self, node, *commands, timeout_s):
        server = self.names[node]
        if server.role is None:
            raise EnvironmentFailed("refused")
        fields = {
            "role": server.role,
            "run_id": server.run_id,
            "uptime_in_seconds": self.time_s - server.started_s,
            "master_replid": server.history,
            "master_replid2": server.previous,
        }
        text = "".join(f"{k}:{v}\r\n" for k, v in fields.items() if k not in self.hidden)
        return [text] * len(commands)

    def new_replica(self):
        return Server("slave", self.time_s, next(IDS), self.primary.history)

    async def attach(self):
        await self.target._attached.identify_servers(lambda info: None)

    async def poll(self, **moved):
        self.names |= moved
        self.time_s += 2
        await self.target._attached.claims.now()
        self.tracker.update()
        return self.target.topology().shards[0]

    def failovers(self):
        return Primaries.of(timeline(*((999, each) for each in self.tracker.events()))).failovers


@pytest.mark.parametrize("hidden", [(), ("run_id",), HISTORIES])
@pytest.mark.parametrize("nodes", [1, 2])
@pytest.mark.parametrize("seed", seeds(3))
def test_failovers_count_once_and_restarts_never(tmp_path, seed, nodes, hidden):
    rng, service = random.Random(seed), Service(tmp_path, nodes, hidden)
    steps = rng.choices(["crash", "planned", "restart", "restart from a snapshot"], k=10)

    async def scenario():
        await service.attach()
        for step in steps:
            old, replicas = service.primary, [service.new_replica(), service.new_replica()]
            for reader in rng.choices([old, *replicas], k=2):
                assert (await service.poll(n2=reader)).primary == "n1"
            old.role = "slave" if step == "planned" else None
            if rng.getrandbits(1):
                await service.poll()
            new = service.new_replica() if "restart" in step else replicas[0]
            if step == "restart":
                new.history = "0" * 40
            new.promote()
            service.primary = new
            if "restart" not in step and rng.getrandbits(1):
                await service.poll(n2=new)  # the reader endpoint shows the promotion first
            shard = await service.poll(n1=new, n2=new)
            assert (shard.primary, shard.replicas, shard.anonymous) == ("n1", [], False)
            assert await service.target.doubts() == []
        assert len(service.failovers()) == sum("restart" not in step for step in steps)

    asyncio.run(scenario())


def test_a_new_run_id_alone_is_no_failover(tmp_path):
    async def scenario():
        service = Service(tmp_path, 1, (*HISTORIES, "uptime_in_seconds"))
        await service.attach()
        await service.poll()
        service.primary.run_id = next(IDS)
        assert (await service.poll()).anonymous
        assert service.failovers() == []

    asyncio.run(scenario())


def test_a_failover_that_only_a_probe_confirmed_is_stated_as_unverified():
    scope = Scope(operations={}, nodes=NodeCoverage(), faults={}, unverified_failovers=1)
    (text,) = _describe_failovers(scope, None)
    assert "confirmed 1 failover; the count is unverified" in text


def test_two_servers_are_a_split_brain_even_with_one_replication_id(tmp_path):
    async def scenario():
        service = Service(tmp_path, 2)
        await service.attach()
        await service.poll(n2=(rival := service.new_replica()))
        rival.role = "master"
        assert "split brain" in "".join(await service.target.doubts())

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        ("the name moved", []),
        ("split brain", [REPLICAS]),
        ("CLIENT is denied", [REPLICAS]),
        ("the split brain ended", [UNREACHABLE_REPLICAS]),
    ],
)
def test_two_primaries_without_ids_must_be_shown_to_be_one_server(tmp_path, story, expected):
    service, clients = Service(tmp_path, 2, ("run_id", *HISTORIES)), []

    def connection_to(node, timeout_s):
        async def call(*command):
            if story == "CLIENT is denied":
                raise ResponseError("NOPERM")
            clients.append((service.names[node], command[-1]))

        return AsyncMock(call=call)

    async def reply(node, *commands, timeout_s):
        if commands != (("CLIENT", "LIST"),):
            return await service.reply(node, *commands, timeout_s=timeout_s)
        return ["".join(f"name={name}\n" for at, name in clients if at is service.names[node])]

    async def scenario():
        service.target.control.connection_to, service.target.control.ask_all = connection_to, reply
        rival = service.names["n2"] = service.new_replica()
        await service.attach()
        await service.poll()
        rival.role = "master"
        await service.poll(n2=rival if "split brain" in story else service.primary)
        if "ended" in story:
            rival.role = "slave"
        return await service.target._attached.unchecked_nodes()

    assert [spot.observation for spot in asyncio.run(scenario())] == expected


def test_a_listed_replica_that_never_replies_makes_the_run_unknown(tmp_path):
    async def scenario(role):
        service = Service(tmp_path, 2)
        service.names["n2"] = replace(service.new_replica(), role=role)
        await service.attach()
        return [spot.observation for spot in await service.target._attached.unchecked_nodes()]

    assert [asyncio.run(scenario(role)) for role in (None, "slave")] == [[REPLICAS], []]


def test_the_harness_changes_no_roles_through_two_names_of_one_server(tmp_path):
    async def scenario():
        service = Service(tmp_path, 2)
        await service.attach()
        with pytest.raises(NotExecuted, match="n1 and n2 are the same server"):
            await service.target.promote("n2")

    asyncio.run(scenario())


def test_a_moved_name_is_a_promotion_and_an_alias_is_not():
    reports = [(0, "n1", "a"), (5, "n2", "a"), (10, "n1", "b")]
    roles = [
        events.NodeRole(since=seconds(time), node=node, role="primary", history=history)
        for time, node, history in reports
    ]
    changes = [(0, "s1", "n1"), (seconds(10), "s1", "n1")]
    recorded = timeline(
        (20, events.Primaries(changes=changes, servers=["1", "2"])),
        (20, events.RolesSeen(changes=roles)),
    )
    assert [*TermStarts.of(recorded).between("n1", 0, seconds(20))] == [(seconds(10), "n1")]
    assert not [*Primaries.of(recorded).new_histories()]
