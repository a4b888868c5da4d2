"""Primaries with asynchronous replicas, and an operator who promotes replicas.

The common part of the targets for vanilla servers and for the model of them. A target implements
how a node is started (`spec`); everything else uses commands that all of these servers support.

A primary with replicas has no failover of its own, so the harness does what an operator would. It
may promote a replica that lacks writes: their loss is what a run is to show. But a mistake of the
harness must not be taken for one of the database. REPLICAOF NO ONE may take effect although its
answer comes too late, and an operator who gave up then would leave two primaries for good. So nodes
that did not answer are remembered (`_unheard`), and told again before it is judged whether the
database recovers. If that fails, it is unknown.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from harness.db import Disturbance, NodeRole, TargetOptions
from harness.environments.protocol import CanRevive, CanStart, Environment, ProcessSpec
from harness.errors import EnvironmentFailed, Unfinished, Unreachable, UsageError
from harness.inputs.addresses import shown
from harness.inputs.suggestions import Suggestion
from harness.printing import echo
from harness.redis.client import RedisConnection, mismatch
from harness.topology import Shard, Topology
from targets.control import POLL_S, ControlPath, Refreshed, fields, suppress_unless_refused
from targets.replicated.discovery import mode_of
from targets.replicated.lineage import Claim, Lineage, behind
from targets.replicated.listed import unlooked

START_TIMEOUT_S = 20.0
ASK_EVERY_NS = 10**9
HAND_BACK_S = 8.0
LOOKS, LOOK_S = 4, 0.5
PROMOTED_NS = 5 * 10**9  # until a replica says that it is a primary

ASYNCHRONOUS = Suggestion(
    "Replication is asynchronous, so a promoted replica is missing any writes that had not "
    "reached it. WAIT reports how many replicas have received a write; a write that all replicas "
    "have received survives a failover."
)
SYNCED = Suggestion(
    "With {options}, a write is synced to disk before it is acknowledged. With the default, "
    "everysec, a node that loses power can lose the last one or two seconds of writes.",
    {"appendfsync": "always"},
)
BOUNDED = Suggestion(
    "With {options}, a primary that has lost all its replicas rejects writes after "
    "min-replicas-max-lag seconds (the harness sets 2), which limits data loss to that period.",
    {"min-replicas-to-write": 1},
)


class OperatorFailover:
    """A target whose primaries are those that the operator announced, or, in the environment
    `external`, the nodes that claim to be primaries."""

    name: str
    version = "unknown"
    promises: frozenset[str] = frozenset()
    depends_on: frozenset[Disturbance] = frozenset({"links", "processes", "disks", "roles"})
    alarms: Sequence[str] = ()
    damage: Sequence[str] = ()
    clock_error_ms = 10
    hands_over = False
    relinks_ms = 0
    lag_unit = "bytes"
    chained = False  # whether each replica but the first follows the one before it
    elects = False  # whether servers replace a primary by themselves

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        self.env = env
        self.options = options
        self.starter = env if isinstance(env, CanStart) else None  # None: the servers already run
        self.control = ControlPath(env, options.credentials)
        self._now = Topology(self.shards())
        self._claims = Refreshed(env, self._ask_all, ASK_EVERY_NS)  # of external nodes only
        self._lineages: dict[str, Lineage] = defaultdict(Lineage)  # by shard
        self._reached: dict[str, None] = {}  # external nodes that ever answered
        self._doubts: dict[str, None] = {}
        self._first: dict[str, str] = {}  # by shard: the primary that external servers had
        self._promoted: dict[str, str] = {}  # by node: which one was promoted last in its shard
        # Nodes that were told their role and did not answer: they may have taken it, or do so yet.
        self._unheard: dict[str, None] = {}
        self._said: Mapping[str, Mapping[str, str]] = {}  # by nodes, last of their replication

    def spec(self, node: str) -> ProcessSpec:
        """Return how to start a node now: as its shard's primary, or as a replica of that."""
        raise NotImplementedError

    def remedies(self, faults: Collection[str]) -> list[str]:
        """Return what loses less in a failover, which asynchronous replication makes unsafe."""
        if "failover" not in faults and not (self.elects and faults):
            return []
        bounds = self.starter is not None and "min-replicas-to-write" not in self.options.options
        return [ASYNCHRONOUS, BOUNDED] if bounds else [ASYNCHRONOUS]

    def shards(self) -> Sequence[Shard]:
        """Return the shards, without primaries; the first node of each begins as the primary."""
        return (Shard(nodes=self.env.nodes, primary=None),)

    def primary_of(self, node: str) -> str | None:
        """Return the primary of a node's shard."""
        shard = self._now.of_node(node)
        return None if shard is None else shard.primary

    def followed_by(self, node: str) -> str | None:
        """Return the node that a replica follows: the primary, or another replica."""
        shard = self._now.of_node(node)
        if shard is None or shard.primary is None or not self.chained or node == shard.primary:
            return None if shard is None else shard.primary
        before = shard.replicas[: shard.replicas.index(node)]
        return before[-1] if before else shard.primary

    # --- starting and restarting

    async def start(self) -> None:
        if self.starter is None:
            await self._begin_with_running()
            return
        for shard in self._now.shards:
            self._announce(shard, shard.nodes[0])
        for node in self.env.nodes:
            await self.starter.start(self.spec(node))
        try:
            await self.joined(self.env.nodes)
            await self.settle(START_TIMEOUT_S)
            info = fields(await self.control.ask(self.env.nodes[0], "INFO", "server"))
            self._note_version(info)
        except EnvironmentFailed as e:
            for node in self.env.nodes:
                if await self.env.state(node) == "dead":
                    raise UsageError(f"{self.version} did not start: {e}") from e
            raise

    async def restart(self, node: str) -> None:
        self._unheard.setdefault(node)
        if self.starter is not None:
            await self.starter.start(self.spec(node))
        else:
            assert isinstance(self.env, CanRevive), "what can be killed can be started again"
            await self.env.revive(node)
        await self.control.wait(node, self.control.answers, "is not ready", 10.0)
        if self.starter is None:
            await self._demote(node)
        else:
            await self.joined([node])
            self._unheard.pop(node, None)

    async def joined(self, nodes: Sequence[str]) -> None:
        """Have nodes that were just started follow their primary, if they were not told on their
        command line."""

    async def _demote(self, node: str) -> None:
        """Make a server that came back as the primary that it was a replica of the one that was
        promoted meanwhile, as its operator would."""
        promoted = self._promoted.get(node, node)
        claims = promoted != node and await self.control.is_primary(node)
        if claims:
            await self.repoint([node])
        elif claims is not None:  # else `settle` asks again
            self._unheard.pop(node, None)

    async def settle(self, timeout_s: float) -> None:
        try:
            await self._settle(timeout_s)
        except EnvironmentFailed as e:
            silent = [node for node in self.env.nodes if not await self.control.answers(node)]
            if silent or not self._unheard:
                raise
            left = ", ".join(self._unheard)
            raise Unfinished(f"{left} did not reply to a role change command: {e}") from e

    async def _settle(self, timeout_s: float) -> None:
        wait = self.control.wait
        for node in self.env.nodes:
            await wait(
                node, self._linked, "is not running in its expected replication role", timeout_s
            )
        if self.starter is None:
            await self._wait_for_primaries(timeout_s)
        for shard in self._now.shards:
            if self.starter is None:
                for node in shard.replicas:
                    own_s = await self._repl_timeout_s(node) + 10
                    self.relinks_ms = max(self.relinks_ms, round(own_s * 1000))
                    longest = max(timeout_s, own_s)
                    await self._wait_for_replica(node, longest)
            if shard.primary is not None and len(shard.nodes) > 1:
                await wait(
                    shard.primary,
                    self._followed,
                    "is still waiting for acknowledgements from its replicas",
                    timeout_s,
                )

    async def _wait_for_replica(self, node: str, timeout_s: float) -> None:
        """Wait until an external replica has what its primary has."""
        try:
            await self.control.wait(
                node, self._in_step, "has not caught up with its primary", timeout_s
            )
        except EnvironmentFailed as e:
            for claims in await self._claims.now():
                if len(claims) > 1:
                    both = " and ".join(claim.node for claim in claims)
                    raise EnvironmentFailed(
                        f"{both} each claim to be the primary (split brain), and {e}"
                    ) from e
            raise

    async def _wait_for_primaries(self, timeout_s: float) -> None:
        """Wait until an external server claims to be the primary of each shard."""
        deadline = self.env.now() + int(timeout_s * 1e9)
        while True:
            await self._claims.now()
            if all(shard.primary is not None for shard in self._now.shards):
                return
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"no node reports that it is the primary after {timeout_s:.0f} s"
                )
            await asyncio.sleep(POLL_S)

    async def _in_step(self, node: str) -> bool:
        """Return whether an external replica has what its primary has now. After a cut TCP may wait
        for many seconds before it tries again, and meanwhile a replica claims to be connected, to
        the history that its primary had before it was killed. A server that is nobody's replica
        has nothing to follow."""
        shard = self.topology().of_node(node)  # asked anew when it is old
        # The primary is asked each time, too: one that was restarted begins another history when
        # its first replica comes back.
        primary = shard.primary if shard is not None else None
        now = await self._replication(primary) if primary is not None else {}
        own = await self._replication(node)
        if own.get("role") == "master" or now.get("role") == "slave":
            return True
        return (
            own.get("master_link_status") == "up"
            and own.get("master_replid", "") == now.get("master_replid")
            and int(own.get("slave_repl_offset", 0)) >= int(now.get("master_repl_offset", 0))
        )

    async def _repl_timeout_s(self, node: str) -> float:
        """Return after what time without an answer a replica connects anew, also if its primary was
        killed behind a cut. The default is 60 s."""
        try:
            _, seconds = await self.control.ask(node, "CONFIG", "GET", "repl-timeout")
        except (EnvironmentFailed, ValueError):
            return 60.0
        return float(seconds)

    async def _replication(self, node: str) -> dict[str, str]:
        """Return what a node says of its replication; nothing if it does not answer."""
        try:
            return fields(await self.control.ask(node, "INFO", "replication", timeout_s=1.0))
        except EnvironmentFailed:
            return {}

    async def close(self) -> None:
        if self.starter is None and self._promoted:
            try:
                async with asyncio.timeout(HAND_BACK_S):
                    await self._hand_back()
            except (EnvironmentFailed, TimeoutError) as e:
                first = ", ".join(self._first.values())
                echo(f"could not restore {first} as the primary: {e}", err=True)
        await self._claims.close()
        await self.control.close()

    async def _hand_back(self) -> None:
        """Make servers that are not ours what they were before the operator promoted others. Nobody
        writes any more, so that nothing is lost."""
        for shard in self._now.shards:
            first = self._first.get(shard.name)
            if first is None or first == shard.primary or shard.primary is None:
                continue
            if await self.control.is_primary(first):
                raise EnvironmentFailed(f"{first} and {shard.primary} both claim to be the primary")
            await self.control.wait(
                first, self._in_step, "has not caught up with its primary", HAND_BACK_S
            )
            await self.promote(first)
            await self.repoint([node for node in shard.nodes if node != first])

    async def _begin_with_running(self) -> None:
        """Identify the servers that already run, and find the primaries among them."""
        servers: dict[str, str] = {}  # node by run id
        error: EnvironmentFailed | None = None
        for node in self.env.nodes:
            try:
                info = fields(await self.control.ask(node, "INFO", "server"))
            except EnvironmentFailed as e:
                error = e
                continue
            self._reached.setdefault(node)
            self._refuse_mode(node, mode_of(info))
            self._note_version(info)
            run_id = info.get("run_id", "")
            if run_id and run_id in servers:
                raise UsageError(
                    f"--nodes: {servers[run_id]} and {node} are the same server (run id {run_id}); "
                    "list each server only once"
                )
            servers[run_id] = node
        if not self._reached:
            address, given = self.env.control_address(self.env.nodes[0]), self.options.credentials
            if cause := await asyncio.to_thread(mismatch, address, given):
                raise Unreachable(f"--nodes: {cause}")
            raise Unreachable(f"--nodes: {error}")
        self._doubt(await self._claims.now(), "at the start of the run")
        self._first = {s.name: s.primary for s in self._now.shards if s.primary is not None}
        if not self._now.primaries:
            asked = await asyncio.gather(*map(self._replication, self.env.nodes))
            followed = dict.fromkeys(
                shown((said["master_host"], int(said["master_port"])))
                for said in asked
                if "master_host" in said
            )
            them = (
                f"; they replicate from {', '.join(followed)}, so add that to --nodes"
                if followed
                else ""
            )
            raise UsageError(f"--nodes: none of these servers is a primary{them}")

    def _refuse_mode(self, node: str, mode: str) -> None:
        """Raise `UsageError` for servers that need another target."""
        if mode in ("cluster", "sentinel"):
            what = "a cluster node" if mode == "cluster" else "a Sentinel"
            raise UsageError(f"--nodes: {node} is {what}; use --target {mode}")

    def _note_version(self, info: Mapping[str, str]) -> None:
        """Take the version from the reply to INFO, if it was not known before."""
        for name in ("valkey_version", "redis_version"):
            if name in info and self.version == "unknown":
                self.version = f"{name.removesuffix('_version').capitalize()} {info[name]}"

    async def roles(self) -> list[NodeRole]:
        nodes = tuple(self.env.nodes)  # some may join or leave meanwhile
        asked = await asyncio.gather(*map(self._replication, nodes))
        self._said = dict(zip(nodes, asked, strict=True))
        names = {"master": "primary", "slave": "replica"}
        return [
            NodeRole(
                since=0,
                node=node,
                role=names.get(said.get("role", "")),
                history=said.get("master_replid", "")[:8],
            )
            for node, said in zip(nodes, asked, strict=True)
        ]

    async def lag(self) -> dict[str, int]:
        found = {}
        for shard in self.topology().shards:
            primary = self._said.get(shard.primary or "", {})
            for node in shard.nodes:
                count = behind(primary, self._said.get(node, {}))
                if count is not None:
                    found[node] = count
        return found

    async def doubts(self) -> list[str]:
        """Return what external servers do that no valid run shows: two of them claim to be the
        primary of one shard, one never answered, or they have replicas at which nobody looked."""
        if self.starter is None:
            await self._doubt_unlooked()
            self._doubt(await self._claims.now(), "at the end of the run")
            for node in self.env.nodes:
                if node not in self._reached:
                    self._doubts.setdefault(f"the harness could never connect to {node}")
        return list(self._doubts)

    async def _finish(self, node: str) -> None:
        """End a step that a node was told of without an answer, as an operator would who looks what
        became of it: the node gets the role that clients know, or they follow the node to which the
        primary has handed over meanwhile."""
        if self.starter is None:
            await self._claims.now()
        shard = self._now.of_node(node)
        if shard is None or shard.primary is None:
            return
        primary = shard.primary
        claims = await self.control.is_primary(primary)
        if claims is False:
            new = [other for other in shard.replicas if await self.control.is_primary(other)]
            if len(new) != 1:
                return  # the settling goes on, and asks again
            primary = new[0]
        elif claims is None:
            return
        self._unheard.pop(primary, None)
        if primary != shard.primary or (self.starter is None and node == primary):
            self._follow_promoted(shard, primary)
            await self.repoint(shard.nodes)
        elif node != primary:
            await self.repoint([node])

    async def _doubt_unlooked(self) -> None:
        """Note replicas that servers list, and that are no nodes, if they still do after a while:
        one that has just connected is listed before it says so itself."""
        for _ in range(LOOKS):
            said = {node: await self._replication(node) for node in self.env.nodes}
            left = unlooked(said, {node: self.env.control_address(node) for node in said})
            if not left:
                return
            await asyncio.sleep(LOOK_S)
        for address, node in left.items():
            what = (
                f"{shown(address)}, a replica of {node}, was not checked; add an address for it "
                "to --nodes that is reachable from this machine"
            )
            self._doubts.setdefault(what)

    async def _linked(self, node: str) -> bool:
        if node in self._unheard:
            await self._finish(node)
        role = await self.control.role(node)
        if role is None:
            return False
        if self.starter is None:
            return True
        if node == self.primary_of(node):
            return bool(role[0] == "master")
        return bool(role[0] == "slave" and role[3] == "connected")

    async def _followed(self, primary: str) -> bool:
        """Return whether every replica has acknowledged an offset: after a diskless synchronization
        a "connected" replica does not get the stream before its first acknowledgement."""
        role = await self.control.role(primary)
        shard = self._now.of_node(primary)
        if role is None or role[0] != "master" or shard is None:
            return False
        acknowledged = [int(offset) for _, _, offset in role[2]]
        # Servers that are not ours may be replicas of replicas.
        least = 0
        if self.starter is not None:
            least = 1 if self.chained else len(shard.nodes) - 1
        return len(acknowledged) >= least and all(acknowledged)

    # --- the topology

    def topology(self) -> Topology:
        self._claims.refresh()
        return self._now

    def _announce(self, shard: Shard, primary: str | None) -> None:
        shards = self._now.shards
        self._now = Topology(
            tuple(replace(s, primary=primary) if s.name == shard.name else s for s in shards)
        )

    async def _ask_all(self) -> Callable[[], Sequence[Sequence[Claim]]]:
        """Ask external servers which of them are primaries."""
        asked = await asyncio.gather(*map(self._claim, self.env.nodes))
        return partial(self._follow, {each.node: each for each in asked if each is not None})

    def _follow(self, claims: Mapping[str, Claim]) -> Sequence[Sequence[Claim]]:
        """Follow the newest primary of each shard; return the claims by shard."""
        by_shard = []
        for shard in self._now.shards:
            of_shard = [claims[node] for node in shard.nodes if node in claims]
            self._announce(shard, self._lineages[shard.name].newest(of_shard))
            by_shard.append(of_shard)
        return by_shard

    def _doubt(self, claims: Sequence[Sequence[Claim]], when: str) -> None:
        """Note shards in which several nodes claim to be the primary."""
        for of_shard in claims:
            if len(of_shard) > 1:
                both = " and ".join(claim.node for claim in of_shard)
                self._doubts.setdefault(
                    f"{both} each claimed to be the primary {when} (split brain)"
                )

    async def _claim(self, node: str) -> Claim | None:
        """Return a node's claim to be a primary; None if it does not answer or is a replica."""
        info = await self._replication(node)
        if info:
            self._reached.setdefault(node)
        if info.get("role") != "master":
            return None
        offset = info.get("master_repl_offset", "0")
        return Claim(
            node,
            info.get("master_replid", ""),
            info.get("master_replid2", ""),
            int(offset) if offset.isdecimal() else 0,
        )

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        return RedisConnection(
            self.env.address(node, seen_from=client_host),
            self.options.credentials,
            self.options.timeout_s,
            certified_as=self.env.control_address(node)[0],
            **self._kind_of_connection(readonly=readonly),
        )

    def _kind_of_connection(self, *, readonly: bool) -> dict[str, bool]:
        """Return more arguments of a client's connection."""
        return {}

    def tolerates(self, out: set[str], cut: set[tuple[str, str]]) -> bool:
        return True  # it may lose writes by design

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        used: set[tuple[str, str]] = set()
        for shard in topology.shards:
            if shard.primary is not None:
                for other in (*shard.replicas, *self.env.client_hosts):
                    used |= {(shard.primary, other), (other, shard.primary)}
        if self.chained:
            streams = {(self.followed_by(node) or node, node) for node in self.env.nodes}
            used |= streams | {(b, a) for a, b in streams}
        return used

    # --- an operator's failover

    async def promote(self, node: str) -> dict[str, Any]:
        shard = self._now.of_node(node)
        assert shard is not None
        old = shard.primary
        before = await self.control.role(old, timeout_s=0.2) if old is not None else None
        try:
            offset = await self._make_primary(node)
        except EnvironmentFailed:
            if self.starter is not None:  # else clients may have found it already
                await self.repoint([node])
            raise
        self._follow_promoted(shard, node)
        return {
            "old": old,
            "new": node,
            "new_offset": offset,
            "old_offset": before[1] if before is not None and before[0] == "master" else None,
        }

    async def _make_primary(self, node: str) -> int:
        """Make a replica a primary, and return its offset. On a busy machine answers come late,
        after the command has taken effect: it is asked again."""
        deadline = self.env.now() + PROMOTED_NS
        self._unheard.setdefault(node)
        while True:
            with suppress_unless_refused():
                await self.control.ask(node, "REPLICAOF", "NO", "ONE")
            role = await self.control.role(node)
            if role is not None and role[0] == "master":
                self._unheard.pop(node, None)
                return int(role[1])
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"{node} did not become a primary; its reply to ROLE was {role}"
                )
            await asyncio.sleep(POLL_S)

    def _follow_promoted(self, shard: Shard, node: str) -> None:
        """Note that an operator has made a node the primary."""
        self._announce(shard, node)
        self._lineages[shard.name].promoted(node)
        self._claims.outdate()
        self._promoted |= dict.fromkeys(shard.nodes, node)

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        reached = []
        for node in nodes:
            followed = self.followed_by(node)
            if followed is None or node == followed:
                continue
            host, port = self.env.address(followed, seen_from=node)
            self._unheard.setdefault(node)
            try:
                await self.control.ask(node, "REPLICAOF", host, port)
            except EnvironmentFailed:
                continue
            self._unheard.pop(node, None)
            reached.append(node)
        return reached
