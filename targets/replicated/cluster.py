"""Redis Cluster and Valkey Cluster: shards that own slots, and fail over by themselves.

Who owns which slots is what the nodes say (CLUSTER NODES), and of several that claim a slot the one
of the newest epoch. No node is believed about the others: one behind a cut tells what was true
before. The harness makes the cluster, and is its operator where one is needed: `moves` moves slots,
`repair` gives those without an owner to a node.

- Nodes announce addresses that lead through the fault proxy, where there is one. By their own ones
  they would find each other past every cut.
- Nodes are told to stay with their shard (cluster-allow-replica-migration no). But then one that
  comes back as a primary without slots follows nobody by itself, see `_attach_the_empty`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from msgspec import structs

from harness.db import NodeRole, SlotsRepaired, TargetOptions
from harness.environments.nodes import of_bus
from harness.environments.protocol import CanAnnounce, CanStart, CanWipe, Environment
from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address
from harness.inputs.addresses import shown
from harness.inputs.suggestions import Suggestion
from harness.redis.client import Credentials, RedisConnection
from harness.topology import Shard, Topology, parted
from targets.control import POLL_S, ControlPath, Refreshed, fields, suppress_unless_refused
from targets.replicated.discovery import AWAY, Member, cluster_nodes, members
from targets.replicated.guides import ClusterGuide, Questions
from targets.replicated.moves import KINDS, Moves
from targets.replicated.owners import as_told, with_moved
from targets.replicated.promises import OF_CLUSTER
from targets.replicated.repair import SlotRepairs
from targets.replicated.vanilla import Vanilla

ASK_EVERY_NS = 200_000_000
READY_S = 30.0
FAILOVER_S = 15.0
JOIN_S = 5.0
MEET_S = 0.3  # until a node is asked again whom it has met
OWN: Mapping[str, str] = {
    "shards": "number of shards; nodes are assigned to them round-robin [3]",
    "moves": "slot migration method: classic (SETSLOT and MIGRATE), atomic (Valkey 9.0, Redis "
    "8.4), or abandoned (a classic migration that stops halfway) [classic]",
}
TIMEOUT = "cluster-node-timeout"
SHORT_TIMEOUTS = {
    TIMEOUT: "1500",
    "cluster-allow-replica-migration": "no",  # nodes stay with their shard, also without slots
}


class Cluster(Vanilla):
    """Redis Cluster or Valkey Cluster, with automatic failover. The harness creates the cluster
    from `redis-server` or `valkey-server` (`--binary`), or attaches to a running cluster
    (`--nodes`; one address is enough). Clients route by slot, and follow MOVED and ASK."""

    name = "cluster"
    elects = True
    hunting = OF_CLUSTER
    usual_nodes = 6
    settings = {**OWN, **Vanilla.settings}

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        given = dict(options.options)
        shards, kind = given.pop("shards", "3"), given.pop("moves", "classic")
        starts = isinstance(env, CanStart)
        if starts and (not shards.isdecimal() or not 1 <= int(shards) <= len(env.nodes)):
            raise UsageError(
                f"--option shards={shards}: expected a number from 1 to {len(env.nodes)} (the "
                "number of nodes)"
            )
        if kind not in KINDS:
            raise UsageError(f"--option moves={kind}: choose from: {', '.join(KINDS)}")
        if not given.get(TIMEOUT, "1").isdecimal():
            raise UsageError(
                f"--option {TIMEOUT}={given[TIMEOUT]}: expected a whole number of milliseconds"
            )
        self._count = int(shards) if starts else 1
        super().__init__(env, replace(options, options=given))
        self._ids: dict[str, str] = {}  # nodes by their ids in the cluster
        self._former: dict[str, None] = {}  # ids of nodes that have left
        self._homes: dict[str, str] = {}  # by node that has left: the shard that it was in first
        self._told: dict[str, Member] = {}  # what each node said of itself last
        self._named = self._count  # how many shards there have been
        self._questions: dict[str, Questions] = {}  # of clients, by host
        self._queries = ControlPath(env, self.options.credentials, keep=True)
        self._asked = Refreshed(env, self._ask_members, ASK_EVERY_NS)
        self._moves = Moves(
            self.control, self._primary_of, self._announced, self.options.credentials, kind
        )
        self._repairs = SlotRepairs(
            env, self.control, self._moves, self._ask_views, lambda: self._now, self._told
        )
        self._watching: asyncio.Task[None] | None = None
        if not starts:
            return
        if not isinstance(env, CanAnnounce):
            raise UsageError(f"target {self.name}: --env {env.name} cannot start a cluster")
        env.announce(bus=True)
        self._announcing = env
        if self.version.startswith(("Redis 5", "Redis 6")):
            raise UsageError(
                f"target {self.name} requires Redis 7.0 or later, but found {self.version}"
            )

    @classmethod
    def nodes_behind(cls, given: Sequence[Address], credentials: Credentials) -> list[Address]:
        return cluster_nodes(given, credentials)

    def shards(self) -> Sequence[Shard]:
        return tuple(
            Shard(
                name=f"s{i + 1}",
                slots=(slots,),
                nodes=self.env.nodes[i :: self._count],
                primary=None,
            )
            for i, slots in enumerate(parted(self._count))
        )

    @property
    def failover_ms(self) -> int:
        """A replica asks for votes up to a second after most primaries have missed the old one for
        the node timeout, of which they learn up to half as much later."""
        if self.starter is None:
            return 0
        return self._timeout_ms * 3 // 2 + 1500

    @property
    def sooner(self) -> str:
        if self.starter is None:
            return ""
        return Suggestion(
            "A failover starts only after the primary has been unresponsive for "
            f"{self._timeout_ms} ms. For faster failovers, halve this timeout, at the risk of "
            f"replacing a primary that is only slow: {{options}}",
            {TIMEOUT: self._timeout_ms // 2},
        )

    @property
    def _timeout_ms(self) -> int:
        return int(self._given.get(TIMEOUT, [SHORT_TIMEOUTS[TIMEOUT]])[0])

    # --- starting and restarting

    def _settings(self, node: str) -> dict[str, list[str]]:
        (host, port), (bus, (_, announced_bus)) = (
            self._announced(node), self._announcing.bus_address(node)
        )  # fmt: skip
        settings = {
            **{name: [value] for name, value in SHORT_TIMEOUTS.items()},
            **super()._settings(node),
            "cluster-enabled": ["yes"],
            "cluster-config-file": ["nodes.conf"],
            "cluster-announce-ip": [host],
            "cluster-announce-port": [str(port)],
            "cluster-announce-bus-port": [str(announced_bus)],
        }
        if bus != self.env.control_address(node)[1] + 10_000:
            settings["cluster-port"] = [str(bus)]
        settings.pop("replicaof", None)  # the node knows its role by itself
        return settings

    async def start(self) -> None:
        if self.starter is None:
            await self._attach()
        else:
            for node in self.env.nodes:
                await self.starter.start(self.spec(node))
            for node in self.env.nodes:
                await self.control.wait(node, self.control.answers, "is not ready", READY_S)
            await self._make()
        await self.settle(READY_S)
        if self.starter is not None:
            self._watching = asyncio.get_running_loop().create_task(self._repairs.watch())
        info = fields(await self.control.ask(self.env.nodes[0], "INFO", "server"))
        self._note_version(info)
        await self._note_settings()

    async def _attach(self) -> None:
        """Find the shards of a cluster that runs already."""
        said = str(await self.control.ask(self.env.nodes[0], "CLUSTER", "NODES"))
        shards: dict[str, list[str]] = {}  # nodes by the id of their primary, which comes first
        own, _ = self.env.control_address(self.env.nodes[0])  # which may not know its own address
        by_name = self.options.credentials.tls
        for member in sorted(
            members(said, by_name=by_name), key=lambda each: (each.id != each.primary, each.slots)
        ):
            node = self._node_at((member.address[0] or own, member.address[1]))
            if node is not None:
                self._ids[member.id] = node
                shards.setdefault(member.primary, []).append(node)
        self._now = Topology(
            tuple(
                Shard(name=f"s{i}", slots=(), nodes=tuple(nodes), primary=nodes[0])
                for i, nodes in enumerate(shards.values(), 1)
            )
        )

    async def _make(self) -> None:
        """Make a cluster of the nodes."""
        ask, first = self.control.ask, self.env.nodes[0]
        for epoch, node in enumerate(self.env.nodes, 1):
            self._ids[str(await ask(node, "CLUSTER", "MYID"))] = node
            await ask(node, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for shard in self._now.shards:
            slots = [slot for low, high in shard.slots for slot in range(low, high + 1)]
            await ask(shard.nodes[0], "CLUSTER", "ADDSLOTS", *slots)
        await self.control.wait(
            first, self._has_met_all, "has not discovered all other cluster nodes", READY_S
        )
        ids = {node: id for id, node in self._ids.items()}
        for shard in self._now.shards:
            for node in shard.nodes[1:]:
                await self._replicate(node, ids[shard.nodes[0]])

    async def _has_met_all(self, first: str) -> bool:
        """Return whether a node knows all others; have it meet those that it does not know. One
        that does not answer within the node timeout is forgotten, and must be met again."""
        said = str(await self.control.ask(first, "CLUSTER", "NODES"))
        known = {member.id for member in members(said) if "handshake" not in member.flags}
        missing = [node for id, node in self._ids.items() if id not in known]
        for node in missing:
            await self._meet(first, node)
        if missing:
            await asyncio.sleep(MEET_S)
        return not missing

    async def _replicate(self, node: str, primary_id: str) -> None:
        """Make a node a replica, as soon as it has heard of its primary."""
        follows = partial(self._follows, primary_id)
        await self.control.wait(node, follows, "has not discovered its primary", READY_S)

    async def _follows(self, primary_id: str, node: str) -> bool:
        try:
            await self.control.ask(node, "CLUSTER", "REPLICATE", primary_id)
        except EnvironmentFailed:
            return False
        return True

    async def restart(self, node: str) -> None:
        assert self.starter is not None
        await self.starter.start(self.spec(node))
        await self.control.wait(node, self.control.answers, "is not ready", 10.0)

    async def leave(self, node: str) -> None:
        """Raises `EnvironmentFailed` if the node has become a primary meanwhile: its slots would
        belong to nobody."""
        shard = self._now.of_node(node)
        for other in () if shard is None else self._now.primaries:
            if other != node and await self.control.answers(other):
                said = str(await self.control.ask(other, "CLUSTER", "NODES"))
                if any(m.slots and self._ids.get(m.id) == node for m in members(said)):
                    raise EnvironmentFailed(
                        f"cannot remove {node} from the cluster: it has become a primary and owns "
                        "slots"
                    )
        if shard is not None:
            self._homes.setdefault(node, shard.name)
            left = (replace(s, nodes=[n for n in s.nodes if n != node]) for s in self._now.shards)
            self._now = Topology(tuple(each for each in left if each.nodes))
        for id in [id for id, known in self._ids.items() if known == node]:
            del self._ids[id]
            self._former[id] = None
        self._told.pop(node, None)
        self._asked.outdate()
        await self._forget_former()

    async def _forget_former(self) -> None:
        """Have all nodes that answer forget those that have left."""

        async def forget(node: str) -> None:
            with contextlib.suppress(EnvironmentFailed):
                said = str(await self.control.ask(node, "CLUSTER", "NODES"))
                for member in members(said):
                    if member.id in self._former:
                        await self.control.ask(node, "CLUSTER", "FORGET", member.id)

        if self._former:
            await asyncio.gather(*map(forget, self._ids.values()))

    async def join(self, node: str, shard: str | None) -> str:
        """Start a node without its data, and have it meet the others."""
        assert isinstance(self.env, CanWipe), "all that start clusters do"
        if await self.env.state(node) == "dead":  # else an earlier attempt has started it
            await self.env.wipe(node)
            await self.restart(node)
        if shard is None:
            # A slot that it imports before it has heard who owns it has no owner there for good.
            ready = self._finds_it_whole
        else:
            primary = self._primary_of(shard)
            ready = partial(self._follows, str(await self.control.ask(primary, "CLUSTER", "MYID")))

        async def has_joined(node: str) -> bool:
            if await ready(node):
                return True
            await self._introduce(node)
            return False

        await self.control.wait(node, has_joined, "has not joined the cluster", JOIN_S)
        self._ids[str(await self.control.ask(node, "CLUSTER", "MYID"))] = node
        shards = list(self._now.shards)
        if shard is None:
            self._named += 1
            shard = f"s{self._named}"
            shards.append(Shard(name=shard, slots=(), nodes=(node,), primary=node))
        else:
            shards = [replace(s, nodes=(*s.nodes, node)) if s.name == shard else s for s in shards]
        self._now = Topology(tuple(shards))
        self._told.pop(node, None)  # what it said before it left
        self._asked.outdate()
        return shard

    async def _introduce(self, node: str) -> None:
        """Have all primaries meet a node: some may be cut off."""
        for primary in self._now.primaries:
            with contextlib.suppress(EnvironmentFailed):
                await self._meet(primary, node)
        await asyncio.sleep(MEET_S)

    async def _meet(self, one: str, other: str) -> None:
        _, (host, bus) = self._announcing.bus_address(other)
        await self.control.ask(one, "CLUSTER", "MEET", host, self._announced(other)[1], bus)

    async def settle(self, timeout_s: float) -> None:
        """Wait until every node finds the cluster whole, and replicas follow their primaries."""
        await self._forget_former()
        for node, home in self._homes.items():
            if self._now.of_node(node) is None:  # it could not come back while there were faults
                await self.join(node, home)
        for node in self.env.nodes:
            await self.control.wait(
                node,
                self._finds_it_whole,
                "still reports that the cluster is down or incomplete",
                timeout_s,
            )
        if self.starter is not None:
            await self._attach_the_empty()
            await super().settle(timeout_s)
            return
        await self._asked.now()
        for shard in self._now.shards:
            for node in shard.replicas:
                await self.control.wait(
                    node, self._in_step, "has not caught up with its primary", timeout_s
                )

    async def _attach_the_empty(self) -> None:
        """Make the replicas of their shards of nodes that came back as primaries without slots: the
        setting by which nodes stay with their shard keeps them from following by themselves. All
        slots have an owner by now, so what such a node holds is nobody's."""
        await self._asked.now()
        for shard in self._now.shards:
            primary = self._told.get(shard.primary or "")
            for node in shard.replicas:
                its = self._told.get(node)
                if primary is None or its is None or its.slots or its.id != its.primary:
                    continue
                await self.control.ask(node, "FLUSHALL")
                await self._replicate(node, primary.id)

    async def _finds_it_whole(self, node: str) -> bool:
        try:
            info = fields(await self.control.ask(node, "CLUSTER", "INFO"))
        except EnvironmentFailed:
            return False
        known = int(info.get("cluster_known_nodes", 0))
        return info.get("cluster_state") == "ok" and known >= len(self.env.nodes)

    async def _linked(self, node: str) -> bool:
        await self._asked.now()
        return await super()._linked(node)

    async def roles(self) -> list[NodeRole]:
        told = await super().roles()
        asked = await asyncio.gather(*(self._member(each.node) for each in told))
        return [
            each if member is None else structs.replace(each, epoch=member.epoch)
            for each, member in zip(told, asked, strict=True)
        ]

    async def doubts(self) -> list[str]:
        """Return the nodes of a cluster that runs already at which nobody looked: those that came
        later."""
        found: dict[str, None] = {}
        for node in self.env.nodes if self.starter is None else ():
            for member in await self._view(node):
                if member.id not in self._ids and not AWAY & set(member.flags):
                    found.setdefault(
                        f"node {shown(member.address)} joined the cluster after the run started, "
                        "and was not checked"
                    )
        return list(found)

    async def close(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            with contextlib.suppress(asyncio.CancelledError):  # any other error is a bug
                await self._watching
        await self._moves.close()
        await self._asked.close()
        await self._queries.close()
        await super().close()

    # --- the topology, as the nodes say

    def topology(self) -> Topology:
        self._asked.refresh()
        return self._now

    async def _view(self, node: str) -> list[Member]:
        """Return what a node says of all; nothing if it does not answer."""
        try:
            said = await self._queries.ask(node, "CLUSTER", "NODES", timeout_s=0.5)
        except EnvironmentFailed:
            return []
        return list(members(str(said)))

    async def _member(self, node: str) -> Member | None:
        """Return what a node says of itself; None if it does not answer."""
        return next((m for m in await self._view(node) if "myself" in m.flags), None)

    async def _ask_views(self) -> dict[str, list[Member]]:
        nodes = [node for shard in self._now.shards for node in shard.nodes]
        views = await asyncio.gather(*map(self._view, nodes))
        return dict(zip(nodes, views, strict=True))

    @property
    def repairs(self) -> Sequence[SlotsRepaired]:
        return self._repairs.repairs

    async def _ask_members(self) -> Callable[[], None]:
        nodes = tuple(self.env.nodes)  # some may join or leave meanwhile
        asked = await asyncio.gather(*map(self._member, nodes))
        members = dict(zip(nodes, asked, strict=True))

        def keep() -> None:
            self._told |= {node: m for node, m in members.items() if m is not None}
            self._now = as_told(self._now, self._told)

        return keep

    def guide(self, client_host: str) -> ClusterGuide:
        def open_to(node: str) -> RedisConnection:
            return self.open_to(node, client_host)

        asked = self._questions.setdefault(client_host, Questions())
        return ClusterGuide(self.env.nodes, open_to, self._ids, self._node_at, asked)

    def _kind_of_connection(self, *, readonly: bool) -> dict[str, bool]:
        return {"readonly": readonly}

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        """Return those of the bus, by which all nodes find out who is down, and of clients."""
        nodes = self.env.nodes
        return super().links(topology) | {(a, b) for a in nodes for b in nodes if a != b}

    def bus_links(self) -> set[tuple[str, str]]:
        return {of_bus((a, b)) for a in self.env.nodes for b in self.env.nodes if a != b}

    # --- failovers and moves of slots

    async def promote(self, node: str) -> dict[str, Any]:
        """Have a replica ask its primary to hand over, or, if that does not answer, the other
        primaries for their votes."""
        old = self.primary_of(node)
        alive = old is not None and await self.control.is_primary(old, timeout_s=0.3) is not None
        return await self._fail_over(node, *([] if alive else ["FORCE"]))

    async def hand_over(self, node: str) -> dict[str, Any]:
        return await self._fail_over(node)

    async def take_over(self, node: str) -> dict[str, Any]:
        """Have a replica make itself the primary, without a vote."""
        return await self._fail_over(node, "TAKEOVER")

    async def _fail_over(self, node: str, *how: str) -> dict[str, Any]:
        old = self.primary_of(node)
        with suppress_unless_refused():
            await self.control.ask(node, "CLUSTER", "FAILOVER", *how)
        deadline = self.env.now() + int(FAILOVER_S * 1e9)
        while self.primary_of(node) != node:
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"{node} did not become the primary within {FAILOVER_S:.0f} s"
                )
            await asyncio.sleep(POLL_S)
            await self._asked.now()
        return {"old": old, "new": node, "how": " ".join(("CLUSTER FAILOVER", *how))}

    async def repoint(self, nodes: Collection[str]) -> list[str]:
        """Do nothing: the nodes hear of it from each other."""
        return []

    async def move_replica(self, node: str, shard: str) -> None:
        primary = self._primary_of(shard)
        its = next(id for id, known in self._ids.items() if known == primary)
        await self.control.ask(node, "CLUSTER", "REPLICATE", its)
        # If it is made primary there before it is asked, its old shard would seem to get the slots.
        self._now = with_moved(self._now, {node: shard})
        self._told.pop(node, None)
        self._asked.outdate()
        await self._asked.now()

    async def move_slots(self, first: int, last: int, shard: str) -> None:
        if self.starter is None:
            raise EnvironmentFailed(
                "the harness migrates slots only in clusters that it has started"
            )
        owner = next((s.name for s in self._now.shards if s.serves(first)), shard)
        if owner == shard:
            raise EnvironmentFailed(f"slot {first} already belongs to shard {shard}")
        await self._moves.begin(first, last, owner, shard)

    def _primary_of(self, shard: str) -> str:
        """Return the primary of a shard now. Raises `EnvironmentFailed` if it is not known."""
        found = self.topology().shard_named(shard)
        if found is None or found.primary is None:
            raise EnvironmentFailed(f"the primary of shard {shard} is unknown")
        return found.primary

    async def moves_under_way(self) -> list[str]:
        return await self._moves.under_way(self._now.primaries)

    def unfinished_moves(self) -> list[str]:
        return self._moves.unfinished()

    async def owners(self, node: str) -> list[tuple[int, int, str]]:
        said = await self.control.ask(node, "CLUSTER", "SLOTS")
        found: list[tuple[int, int, str]] = []
        for first, last, primary, *_ in sorted(said):
            shard = self._now.of_node(self._ids.get(str(primary[2]), ""))
            name = "?" if shard is None else shard.name
            if found and found[-1][2] == name and found[-1][1] == int(first) - 1:
                found[-1] = (found[-1][0], int(last), name)
            else:
                found.append((int(first), int(last), name))
        return found

    async def keys_in(self, node: str, slots: Sequence[int]) -> int:
        asked = [await self.control.ask(node, "CLUSTER", "COUNTKEYSINSLOT", n) for n in slots]
        return sum(map(int, asked))
