"""Servers that were already running when the harness attached to them (`--nodes host:port`).

The harness did not choose their roles and is not their only operator, so it finds the primaries by
polling the nodes.
"""

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

import redis.exceptions as rx

from harness.environments.protocol import Environment, HasMonitors, peer_address
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.history.event_types.observations import REPLICAS, UNREACHABLE_REPLICAS, BlindSpot
from harness.inputs.addresses import format_server_address
from harness.inputs.credentials import Credentials
from harness.redis.client import ConnectFailed, diagnose_tls
from harness.redis.info import parse_info_fields
from harness.topology import Shard, Topology
from targets.control import ControlPath, PolledValue
from targets.replicated.address_book import AddressBook
from targets.replicated.discovery import (
    InfoFields,
    find_unchecked_replicas,
    followed_address,
    listed_replica_addresses,
    server_mode,
)
from targets.replicated.endpoints import Endpoints, Sighting
from targets.replicated.identity import ServerIdentity
from targets.replicated.replication_state import (
    KnownTopology,
    PrimaryClaim,
    PrimaryLineage,
    query_replication_info,
    query_replication_of_nodes,
)
from targets.replicated.restoration import OriginalRoles

READY_S = 1.0
RECONNECT_S = 10
MARKER_TIMEOUT_S = 1.0
POLL_INTERVAL_NS = 10**9
REPLICA_LIST_POLLS, REPLICA_LIST_POLL_S = 4, 0.5


class AttachedServers:
    """Tracks the roles of servers that the harness did not start.

    Attributes:
        addresses: Translates the addresses in the servers' replies.
        claims: For each shard, the nodes that claim to be its primary.
        original_roles: The roles at the start of the run, if there was one primary with replicas.
        began_split: Whether a shard had several primaries at the start of the run.
        duplicates: Says which nodes were one server at the start of the run; "" if none were.
    """

    def __init__(
        self,
        env: Environment,
        control: ControlPath,
        credentials: Credentials,
        known: KnownTopology,
        topology: Callable[[], Topology],
        *,
        names_move: bool = False,
    ) -> None:
        """Create the tracker.

        Args:
            known: The topology, whose primaries this object updates.
            topology: Returns the current topology, and starts a refresh if it is out of date.
            names_move: The nodes are endpoints of one shard, which may lead to any of its servers.
        """
        self.addresses = AddressBook(env, control)
        self.claims = PolledValue(env, self._query_primary_claims, POLL_INTERVAL_NS)
        self.original_roles: OriginalRoles | None = None
        self.began_split = False
        self.duplicates = ""
        self._endpoints = Endpoints() if names_move else None
        self._proven_aliases: list[str] = []
        self._has_server_section = False
        self._env = env
        self._control = control
        self._credentials = credentials
        self._known = known
        self._topology = topology
        self._lineages: dict[str, PrimaryLineage] = defaultdict(PrimaryLineage)  # by shard
        self._responsive_nodes: dict[str, None] = {}  # nodes that have replied at least once
        self._problems: dict[str, None] = {}
        self._reports_roles = True

    async def identify_servers(self, note_version: Callable[[Mapping[str, str]], None]) -> None:
        """Identify the servers and find the primaries. Raises `UsageError` or `Unreachable`.

        Args:
            note_version: Receives the fields of each server's INFO SERVER.
        """
        servers: dict[str, str] = {}  # node by run id
        error: EnvironmentFailed | None = None
        for node in self._env.nodes:
            try:
                info = parse_info_fields(await self._control.ask(node, "INFO", "server"))
            except EnvironmentFailed as e:
                error = e
                if not await self._is_lone_server(node, e):
                    continue
                info = {}
            self._responsive_nodes.setdefault(node)
            _reject_cluster_or_sentinel(node, server_mode(info))
            note_version(info)
            self._has_server_section |= bool(info)
            run_id = info.get("run_id", "")
            if run_id and run_id in servers:
                self.duplicates = f"{servers[run_id]} and {node} are the same server"
                if self._endpoints is None:
                    raise UsageError(f"--nodes: {self.duplicates}; list each server only once")
            servers[run_id] = node
        if not self._responsive_nodes:
            address, credentials = self._env.control_address(self._env.nodes[0]), self._credentials
            if cause := await asyncio.to_thread(diagnose_tls, address, credentials):
                raise Unreachable(f"--nodes: {cause}")
            raise Unreachable(f"--nodes: {error}")
        if len(self._env.nodes) == 1:
            replication = await query_replication_info(self._control, self._env.nodes[0])
            self._reports_roles = "role" in replication
        claims = await self.claims.now()
        self._note_split_brain(claims, "at the start of the run")
        self.began_split = any(len(each) > 1 for each in claims)
        if not self._known.current.primaries:
            upstreams = map(followed_address, (await self._query_replication()).values())
            followed = dict.fromkeys(format_server_address(at) for at in upstreams if at)
            hint = (
                f"; they replicate from {', '.join(followed)}, so add that to --nodes"
                if followed
                else ""
            )
            raise UsageError(f"--nodes: none of these servers is a primary{hint}")
        if len(self._env.nodes) > 1 and not self.began_split:
            primary, links = self._known.current.primaries[0], await self._query_replication()
            self.original_roles = OriginalRoles(
                self._env, self._control, self.addresses, primary, links
            )

    async def _query_replication(self) -> dict[str, dict[str, str]]:
        return await query_replication_of_nodes(self._control, self._env.nodes)

    async def _is_lone_server(self, node: str, error: EnvironmentFailed) -> bool:
        """Return whether a node that failed to execute INFO can be tested without it."""
        if len(self._env.nodes) > 1 or not isinstance(error.__cause__, rx.ResponseError):
            return False
        await self._control.wait(node, self._control.replies_to_get, "is not ready", READY_S)
        return True

    async def relinks_ms(self) -> int:
        """Return how long a replica may need to notice a dead link and to reconnect."""
        if len(self._env.nodes) == 1:
            return 0
        timeouts = await asyncio.gather(*map(self._repl_timeout_s, self._env.nodes))
        return round(1000 * (max(timeouts) + RECONNECT_S))

    async def _repl_timeout_s(self, node: str) -> float:
        """Return how long a replica waits for a silent primary before it reconnects."""
        try:
            _, seconds = await self._control.ask(node, "CONFIG", "GET", "repl-timeout")
        except EnvironmentFailed, ValueError:
            # the default of Redis
            return 60.0
        return float(seconds)

    def record_promotion(self, shard: Shard, node: str) -> None:
        """Record that the harness has promoted a node, and discard the queries in flight."""
        self._lineages[shard.name].record_promotion(node)
        if self._endpoints is not None:
            self._known.update(self._endpoints.with_promoted(shard, node))
        self.claims.invalidate()

    def compare_polls(self, old: Mapping[str, InfoFields], new: Mapping[str, InfoFields]) -> None:
        """Identify the servers again at once if two polls of INFO REPLICATION show a change."""
        before, after = (
            [(info.get("role"), info.get("master_replid")) for info in poll.values()]
            for poll in (old, new)
        )
        if self._endpoints is not None and before != after:
            self.claims.refresh(has_changed=True)

    async def split_brains(self) -> list[str]:
        """Describe the split brains at the start and at the end of the run."""
        self._note_split_brain(await self.claims.now(), "at the end of the run")
        return list(self._problems)

    async def unchecked_nodes(self) -> list[BlindSpot]:
        """Return a blind spot for each unknown replica, and for each node that never replied."""
        problems = await self._unchecked_replicas()
        kind = REPLICAS if self._endpoints is None else UNREACHABLE_REPLICAS
        spots = [BlindSpot(observation=kind, what=w, where=at) for at, w in problems.items()]
        if self._endpoints is not None and self._endpoints.presumed_aliases:
            await self.claims.now()
            for node, is_current in self._endpoints.presumed_aliases.items():
                what = (
                    f"{node} was taken for a second name of the primary, but a split brain would "
                    "look the same: the servers report no ids, and CLIENT LIST did not show that "
                    "both names lead to one server"
                )
                # Two primaries are a violation only if they remain at the end of the run.
                kind = REPLICAS if is_current else UNREACHABLE_REPLICAS
                spots.append(BlindSpot(observation=kind, what=what, where=node))
        for node in self._env.nodes:
            if node not in self._responsive_nodes:
                what = f"the harness could never connect to {node}"
                spots.append(BlindSpot(observation=REPLICAS, what=what, where=node))
        return spots

    async def _unchecked_replicas(self) -> dict[str, str]:
        """Describe, by address, each replica that a server lists but that is not among the nodes.

        Polls a few times, because a primary lists a new replica before the replica reports the
        link.
        """
        for _ in range(REPLICA_LIST_POLLS):
            info = await self._query_replication()
            addresses = {node: peer_address(self._env, node) for node in info}
            listed = (at for each in info.values() for at in listed_replica_addresses(each))
            addresses |= {node: at for at in listed if (node := self.addresses.node_at(at))}
            unchecked = find_unchecked_replicas(info, addresses, self.addresses.is_stale)
            if not unchecked:
                break
            await asyncio.sleep(REPLICA_LIST_POLL_S)
        sources = {format_server_address(address): node for address, node in unchecked.items()}
        remedy = (
            "select it too"
            if isinstance(self._env, HasMonitors)
            else "if this machine can reach it under another address, add that to --nodes"
        )
        return {
            address: f"{address}, a replica of {node}, was not checked; {remedy}"
            for address, node in sources.items()
        }

    def _note_split_brain(self, claims: Sequence[Sequence[PrimaryClaim]], when: str) -> None:
        """Note shards in which several nodes claim to be the primary."""
        for shard_claims in claims:
            if len(shard_claims) > 1:
                claimants = " and ".join(claim.node for claim in shard_claims)
                self._problems.setdefault(
                    f"{claimants} each claimed to be the primary {when} (split brain)"
                )

    async def _query_primary_claims(self) -> Callable[[], Sequence[Sequence[PrimaryClaim]]]:
        """Query which nodes claim to be primaries.

        Returns a function that applies the result, as `PolledValue` expects.
        """
        self.addresses.observe()
        nodes, asked_at = tuple(self._env.nodes), self._env.now()
        replies: dict[str, Mapping[str, str]] = {}
        sightings: dict[str, Sighting] = {}

        async def query(node: str) -> None:
            info = replies[node] = await self._query_server(node)
            if "role" in info:
                identity = ServerIdentity.from_info(info, asked_at, self._env.now())
                sightings[node] = Sighting(identity, info["role"] == "master")

        await asyncio.gather(*map(query, nodes))
        in_order = {node: sightings[node] for node in nodes if node in sightings}
        if self._endpoints is not None:
            in_order |= await self._mark_aliases(in_order)
        return partial(self._adopt_newest_primaries, replies, in_order)

    async def _mark_aliases(self, sightings: Mapping[str, Sighting]) -> dict[str, Sighting]:
        """Return the sightings of the primaries without ids that are provably one server.

        A proof holds until those names change, because CLIENT LIST can be long.
        """
        names = [node for node, each in sightings.items() if each.is_primary_without_ids]
        if names != self._proven_aliases:
            is_proven = len(names) > 1 and await self._lead_to_one_server(names)
            self._proven_aliases = names if is_proven else []
        return {node: sightings[node]._replace(marker=names[0]) for node in self._proven_aliases}

    async def _lead_to_one_server(self, nodes: Sequence[str]) -> bool:
        """Return whether all nodes list a connection to the first node. This writes no key."""
        name = f"harness-{secrets.token_hex(8)}"
        connection = self._control.connection_to(nodes[0], MARKER_TIMEOUT_S)
        try:
            async with asyncio.timeout(MARKER_TIMEOUT_S):
                await connection.open()
                await connection.call("CLIENT", "SETNAME", name)
                lists = [await self._control.ask(node, "CLIENT", "LIST") for node in nodes[1:]]
        except ConnectFailed, EnvironmentFailed, rx.RedisError, OSError:
            return False
        finally:
            await connection.close()
        return all(f"name={name}" in str(each) for each in lists)

    def _adopt_newest_primaries(
        self, replies: Mapping[str, Mapping[str, str]], sightings: Mapping[str, Sighting]
    ) -> Sequence[Sequence[PrimaryClaim]]:
        """Record the newest self-declared primary of each shard as its primary.

        Return all self-declared primaries, by shard, with one name for each server.
        """
        claimants: Sequence[str] = [node for node, each in sightings.items() if each.is_primary]
        if self._endpoints is not None:
            claimants = self._endpoints.observe(sightings)
        by_shard = []
        for shard in self._known.current.shards:
            claims = [_claim(node, replies[node]) for node in shard.nodes if node in claimants]
            primary = self._lineages[shard.name].choose_primary(claims)
            if self._endpoints is None:
                self._known.set_primary(shard, primary)
            else:
                named = replace(shard, own_names=self._own_names(shard, replies))
                self._known.update(self._endpoints.with_primary(named, primary))
            by_shard.append(claims)
        return by_shard

    def _own_names(self, shard: Shard, replies: Mapping[str, InfoFields]) -> tuple[str, ...]:
        """Return the nodes that a server has listed as replicas under exactly their addresses."""
        listed = {at for info in replies.values() for at in listed_replica_addresses(info)}
        return tuple(
            node
            for node in shard.nodes
            if node in shard.own_names or (listed and self._env.control_address(node) in listed)
        )

    async def _query_server(self, node: str) -> Mapping[str, str]:
        """Return the fields of INFO with a node's role and identity; none if it does not reply."""
        info: dict[str, str] = {}
        is_silent = False
        if self._endpoints is not None and self._has_server_section:
            try:  # on one connection, because the next may lead to another server
                info = await self._control.info(node, "server", "replication")
            except EnvironmentFailed as e:
                is_silent = not isinstance(e.__cause__, rx.ResponseError)
        if "role" not in info and not is_silent:
            info |= await query_replication_info(self._control, node)
        if info:
            self._responsive_nodes.setdefault(node)
        if not self._reports_roles:
            info.setdefault("role", "master")  # clients have no other node to use
        return info


def _claim(node: str, info: Mapping[str, str]) -> PrimaryClaim:
    offset = info.get("master_repl_offset", "0")
    return PrimaryClaim(
        node,
        info.get("master_replid", ""),
        info.get("master_replid2", ""),
        int(offset) if offset.isdecimal() else 0,
    )


def _reject_cluster_or_sentinel(node: str, mode: str) -> None:
    """Raise `UsageError` for servers that need another target."""
    if mode in ("cluster", "sentinel"):
        what = "a cluster node" if mode == "cluster" else "a Sentinel"
        raise UsageError(f"--nodes: {node} is {what}; use --target {mode}")
