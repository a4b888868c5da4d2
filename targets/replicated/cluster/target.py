"""Redis Cluster and Valkey Cluster: shards that own slots and fail over automatically.

The harness creates the cluster, and acts as its operator where one is needed.

- Nodes announce the addresses of the fault proxy, if there is one. With their real addresses they
  would bypass every partition.
- Replica migration is disabled, so that nodes stay in their shard. See
  `ClusterMembership.demote_empty_primaries` for the consequence.
"""

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from msgspec import structs

from harness.db import TargetOptions
from harness.environments.nodes import link_end_names
from harness.environments.protocol import (
    CanAnnounce,
    CanRevive,
    CanStart,
    CanWipe,
    Environment,
    EnvironmentOptions,
    HasMonitors,
    HasNamedPorts,
)
from harness.environments.zones import spread_shards
from harness.errors import EnvironmentFailed, UsageError
from harness.history.event_types.elections import (
    FailoverPolicy,
    FailoverStatus,
    FailoverTiming,
    Obstacle,
)
from harness.history.event_types.observations import BlindSpot
from harness.history.events import NodeRole, SlotsRepaired
from harness.history.record import RunRecord
from harness.host import Address
from harness.inputs.suggestions import Suggestion
from harness.redis.client import Credentials, RedisConnection
from harness.redis.cluster_nodes import ClusterMember, own_member, parse_cluster_nodes
from harness.redis.info import parse_info_fields
from harness.topology import Shard, Topology, split_slots
from targets.control import MAX_POLL_S, POLL_BACKOFF, suppress_unless_refused
from targets.replicated import search_space
from targets.replicated.client_discovery import ClusterDiscovery, QueryCoalescer, ServerRotation
from targets.replicated.cluster.elections import VoteRequests
from targets.replicated.cluster.membership import READY_TIMEOUT_S, ClusterMembership
from targets.replicated.cluster.repair import SlotRepairer
from targets.replicated.cluster.slot_migration import MIGRATION_METHODS, SlotMigrator
from targets.replicated.cluster.view import ClusterView, initial_topology, topology_from_reports
from targets.replicated.config.server import REQUIRED_SETTINGS, ServerConfig
from targets.replicated.discovery import discover_cluster_nodes, make_query_function
from targets.replicated.failover_obstacles import ReplicaView, of_cluster
from targets.replicated.guarantees import CLUSTER_HUNTING
from targets.replicated.observer import directives_that_log_votes
from targets.replicated.plain_servers import PlainCluster, PlainReplication
from targets.replicated.vanilla import SHORT_RUN_SETTINGS, Vanilla

FAILOVER_TIMEOUT_S, FAILOVER_POLL_S = 15.0, 0.05
# A replica abandons a manual failover after 5 s, for example if the primaries have just voted.
FAILOVER_REPEAT_NS = 6 * 10**9
CLUSTER_TARGET_OPTIONS: Mapping[str, str] = {
    "shards": "number of shards; nodes are assigned to them round-robin [3]",
    "moves": "slot migration method: classic (SETSLOT and MIGRATE), atomic (Valkey 9.0, Redis "
    "8.4), or abandoned (a classic migration that stops halfway) [classic]",
}
BUS_PORT_NAME = "bus"  # the named port of the cluster bus
NODE_TIMEOUT_OPTION = "cluster-node-timeout"
REDIS_NODE_TIMEOUT_MS = 15_000  # the server's default; assumed if CONFIG GET is refused
CLUSTER_REQUIRED_SETTINGS = {
    "cluster-enabled": "yes",
    "cluster-allow-replica-migration": "no",  # nodes stay with their shard, also without slots
}
CLUSTER_DEFAULT_SETTINGS = {NODE_TIMEOUT_OPTION: "1500", **CLUSTER_REQUIRED_SETTINGS}


class Cluster(Vanilla):
    """Redis Cluster or Valkey Cluster, with automatic failover. The harness creates the cluster
    from `redis-server` or `valkey-server` (`--binary`), or attaches to a running cluster
    (`--nodes`; one address is enough). Clients route by slot, and follow MOVED and ASK."""

    name = "cluster"
    kind = "redis-7.0"
    ports = ("client", BUS_PORT_NAME)
    announce = True
    elects = True
    hunting = CLUSTER_HUNTING
    hunting_for = staticmethod(search_space.cluster)
    usual_nodes = 6
    fault_commands = {**Vanilla.fault_commands, "server-failover": "INFO ROLE CLUSTER|FAILOVER"}
    _never_promoted = {"cluster-replica-no-failover": "yes"}
    settings = {**CLUSTER_TARGET_OPTIONS, **Vanilla.settings}

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        directives = dict(options.options)
        shards, migration_method = directives.pop("shards", "3"), directives.pop("moves", "classic")
        starts_nodes = isinstance(env, CanStart)
        if starts_nodes and (not shards.isdecimal() or not 1 <= int(shards) <= len(env.nodes)):
            raise UsageError(
                f"--option shards={shards}: expected a number from 1 to {len(env.nodes)} (the "
                "number of nodes)"
            )
        if migration_method not in MIGRATION_METHODS:
            raise UsageError(
                f"--option moves={migration_method}: choose from: {', '.join(MIGRATION_METHODS)}"
            )
        if not directives.get(NODE_TIMEOUT_OPTION, "1").isdecimal():
            raise UsageError(
                f"--option {NODE_TIMEOUT_OPTION}={directives[NODE_TIMEOUT_OPTION]}: expected a "
                "whole number of milliseconds"
            )
        if starts_nodes:
            self._named_ports = _require_cluster_bus_support(self.name, env)
        self._shard_count = int(shards) if starts_nodes else 1
        super().__init__(env, replace(options, options=directives))
        spread_shards(env, (shard.nodes for shard in self.shards()))
        timing = _failover_timing(self._node_timeout_ms)
        self.relinks_ms = max(self.relinks_ms, timing.expected_ms + timing.retry_ms)
        # Clients' discovery queries, by host.
        self._query_coalescers: dict[str, QueryCoalescer] = {}
        self._rotation = ServerRotation(env.client_hosts)
        self._vote_requests = VoteRequests()
        self._polled_members: dict[str, list[ClusterMember]] = {}  # by the replica that listed them
        self._view = ClusterView(
            env, self.options.credentials, self._known, options.timeout_s, self._observer
        )
        self._membership = ClusterMembership(
            env, self.control, self._known, self._view, self._gossip_address
        )
        self.migrates_slot_by_slot = migration_method == "classic"
        self._migrator = SlotMigrator(
            self.control,
            self._view.primary_of_shard,
            self._announced_address,
            self.options.credentials,
            migration_method,
        )
        self._repairer = SlotRepairer(
            env,
            self.control,
            self._migrator,
            self._view.members_by_node,
            lambda: self._known.current,
            self._view.reports,
        )
        self._repair_task: asyncio.Task[None] | None = None
        self._found_timeout_ms = REDIS_NODE_TIMEOUT_MS  # of running nodes
        given: EnvironmentOptions | None = getattr(env, "given", None)
        if isinstance(env, HasMonitors) and given is not None and not given.only_listed:
            self._known.current = self._query_shards()

    def _query_shards(self) -> Topology:
        """Return the shards of running members, which the fault plan needs before `start`."""
        reports = {}
        for node in self.env.nodes:
            query = make_query_function(self.env.control_address(node), self.options.credentials)
            reports[node] = own_member(parse_cluster_nodes(query("CLUSTER", "NODES")))
        return topology_from_reports(initial_topology(reports), reports)

    @classmethod
    def plain_servers(cls, record: RunRecord) -> PlainReplication | None:
        return cls._plain_servers(PlainCluster, record)

    @classmethod
    def nodes_behind(cls, given: Sequence[Address], credentials: Credentials) -> list[Address]:
        return discover_cluster_nodes(given, credentials)

    def shards(self) -> Sequence[Shard]:
        return tuple(
            Shard(
                name=f"s{i + 1}",
                slots=(slots,),
                nodes=self.env.nodes[i :: self._shard_count],
                primary=None,
            )
            for i, slots in enumerate(split_slots(self._shard_count))
        )

    @property
    def manual_failover(self) -> str:
        return "a planned handover (forced if the primary is down)"

    @property
    def failover_timeout_ms(self) -> int:
        return 0 if self.starter is None else self._node_timeout_ms

    @property
    def failover_ms(self) -> int:
        """The failover time for the fault plan, which is made before running nodes are queried."""
        return 0 if self.starter is None else _failover_timing(self._node_timeout_ms).expected_ms

    @property
    def sooner(self) -> str:
        """Advice on how to make failovers faster, or "" if there is none."""
        if self.starter is None:
            return ""
        return Suggestion(
            "A failover starts only after the primary has been unresponsive for "
            f"{self._node_timeout_ms} ms. For faster failovers, halve this timeout: {{options}}",
            {NODE_TIMEOUT_OPTION: self._node_timeout_ms // 2},
        )

    @property
    def _node_timeout_ms(self) -> int:
        return self.config.number(NODE_TIMEOUT_OPTION, REDIS_NODE_TIMEOUT_MS)

    @property
    def _timeout_in_force_ms(self) -> int:
        return self._found_timeout_ms if self.starter is None else self._node_timeout_ms

    @classmethod
    def read_config(cls, options: TargetOptions) -> ServerConfig:
        defaults = SHORT_RUN_SETTINGS | CLUSTER_DEFAULT_SETTINGS
        return ServerConfig(options, defaults, REQUIRED_SETTINGS | CLUSTER_REQUIRED_SETTINGS)

    @classmethod
    def _configured_failover_ms(cls, options: TargetOptions) -> int:
        timeout_ms = cls.read_config(options).number(NODE_TIMEOUT_OPTION, REDIS_NODE_TIMEOUT_MS)
        return _failover_timing(timeout_ms).expected_ms

    # --- starting and restarting

    def _config_directives(self, node: str) -> dict[str, list[str]]:
        host, port = self._announced_address(node)
        _, bus = self._named_ports.control_address(node, BUS_PORT_NAME)
        _, announced_bus = self._named_ports.address(node, seen_from=node, port=BUS_PORT_NAME)
        settings = {
            **super()._config_directives(node),
            "cluster-enabled": ["yes"],
            "cluster-config-file": ["nodes.conf"],
            "cluster-announce-ip": [host],
            "cluster-announce-port": [str(port)],
            "cluster-announce-bus-port": [str(announced_bus)],
        }
        if self._observer is not None:
            settings |= directives_that_log_votes(self.config.value("loglevel"))
        # By default the bus listens on the client port plus 10000.
        if bus != self.env.control_address(node)[1] + 10_000:
            settings["cluster-port"] = [str(bus)]
        settings.pop("replicaof", None)  # a cluster node reads its role from nodes.conf
        return settings

    async def start(self) -> None:
        if self._attached is not None:
            await self._attach_to_cluster()
            self.relinks_ms = await self._attached.relinks_ms()
        else:
            assert self.starter is not None
            for node in self.env.nodes:
                await self.starter.start(self.spec(node))
            for node in self.env.nodes:
                with self.config.locating_refusals():
                    await self.control.wait(
                        node, self.control.is_responsive, "is not ready", READY_TIMEOUT_S
                    )
            await self._membership.create_cluster()
        # An idle node may gossip with a peer only once in half of the node timeout.
        gossip_s = 0 if self.config.path is None else self._node_timeout_ms / 1000
        await self.settle(READY_TIMEOUT_S + self._sync_delay_s + gossip_s)
        if self.starter is not None:
            self._repair_task = asyncio.get_running_loop().create_task(
                self._repairer.run_repair_loop()
            )
        info = parse_info_fields(await self.control.ask(self.env.nodes[0], "INFO", "server"))
        self._record_version(info)
        await self._record_initial_state()

    async def _attach_to_cluster(self) -> None:
        """Discover the shards of a cluster that is already running."""
        await self._detect_basic_commands(required="INFO")
        members_by_node: dict[str, ClusterMember] = {}
        for node in self.env.nodes:
            # Each node identifies itself, because the addresses in gossip may be stale or aliases.
            await self.control.wait(
                node, self.control.is_responsive, "is not ready", READY_TIMEOUT_S
            )
            reply = await self.control.ask(node, "CLUSTER", "NODES")
            members_by_node[node] = own_member(parse_cluster_nodes(str(reply)))
        self._known.current = initial_topology(members_by_node)
        self._view.update(members_by_node)
        with contextlib.suppress(EnvironmentFailed, ValueError):
            _, value = await self.ask(self.env.nodes[0], "CONFIG", "GET", NODE_TIMEOUT_OPTION)
            self._found_timeout_ms = int(value)

    async def restart(self, node: str) -> None:
        if self.starter is not None:
            await self.starter.start(self.spec(node))
        else:
            assert isinstance(self.env, CanRevive), "an environment that kills can also restart"
            await self.env.revive(node)
        await self.control.wait(node, self.control.is_responsive, "is not ready", 10.0)

    # --- membership

    async def leave(self, node: str) -> None:
        await self._membership.leave(node)

    async def join(self, node: str, shard: str | None) -> str:
        """Start a node with an empty data directory, and add it to the cluster."""
        assert isinstance(self.env, CanWipe), "all that start clusters do"
        # if it is running, an earlier attempt has started it
        if await self.env.state(node) == "dead":
            await self.env.wipe(node)
            await self.restart(node)
        return await self._membership.join(node, shard)

    async def restart_empty(self, node: str, /) -> None:
        """Make the cluster forget the node's lost id, and add the node as a new replica."""
        shard = self._known.current.of_node(node)
        await self.leave(node)
        await self.join(node, shard.name if shard else self._membership.former_shards[node])

    async def move_replica(self, node: str, shard: str) -> None:
        await self._membership.move_replica(node, shard)

    def _gossip_address(self, node: str) -> tuple[str, int, int]:
        host, bus = self._named_ports.address(node, seen_from=node, port=BUS_PORT_NAME)
        return host, self._announced_address(node)[1], bus

    # --- recovery

    async def settle(self, timeout_s: float) -> None:
        """Wait until every node sees the complete cluster and all replicas are connected."""
        deadline = self.env.now() + int(timeout_s * 1e9)
        await self._membership.forget_removed()
        for node, home in self._membership.former_shards.items():
            if self._known.current.of_node(node) is None:
                # Faults prevented the node from rejoining.
                await self.join(node, home)
        for node in self.env.nodes:
            await self.control.wait(
                node,
                self._membership.sees_whole_cluster,
                "still reports that the cluster is down or incomplete",
                timeout_s,
                deadline,
            )
        if self._attached is None:
            await self._membership.demote_empty_primaries()
        await super().settle(max(0, deadline - self.env.now()) / 1e9)

    async def _refresh_primaries(self) -> None:
        await self._view.polling.now()

    async def _has_expected_role(self, node: str) -> bool:
        await self._view.polling.now()
        return await super()._has_expected_role(node)

    async def roles(self) -> list[NodeRole]:
        node_roles = await super().roles()
        reports = await asyncio.gather(
            *(self._view.query_self_report(each.node) for each in node_roles)
        )
        return list(map(self._with_report, node_roles, reports, strict=False))

    def _with_report(self, seen: NodeRole, report: ClusterMember | None) -> NodeRole:
        """Complete the role from INFO with the node's own line of CLUSTER NODES."""
        if report is None:
            return seen
        role, shard = seen.role, self._known.current.of_node(seen.node)
        if self._reported.lacks_role:
            role = "primary" if report.is_primary else "replica"
        if self._attached is not None and shard and shard.slots:
            is_joining = report.is_primary and not report.slots  # an empty replacement
            role = None if is_joining or seen.node in shard.aliases else role
        return structs.replace(seen, role=role, epoch=report.epoch)

    async def _permits_failover(self) -> bool:
        return await self._permits("CLUSTER FAILOVER")

    async def doubts(self) -> list[str]:
        return []  # the checks `slots` and `routes` find a second primary

    async def blind_spots(self) -> list[BlindSpot]:
        return await self._view.blind_spots() if self.starter is None else []

    async def close(self) -> None:
        if self._repair_task is not None:
            self._repair_task.cancel()
            with contextlib.suppress(asyncio.CancelledError):  # any other error is a bug
                await self._repair_task
        await self._migrator.close()
        await self._view.close()
        await super().close()

    # --- the topology reported by the nodes

    def topology(self) -> Topology:
        return self._view.topology()

    @property
    def repairs(self) -> Sequence[SlotsRepaired]:
        return self._repairer.repairs

    def guide(self, client_host: str) -> ClusterDiscovery:
        """Return a new slot map for a client, which it loads from the cluster's nodes."""

        def open_to(node: str) -> RedisConnection:
            return self.open_to(node, client_host)

        queries = self._query_coalescers.setdefault(client_host, QueryCoalescer())
        seeds = self._rotation.next_order(client_host, self.env.nodes)
        # TLS and a login take several round trips, possibly to a distant service.
        timeout_s = self.options.timeout_s if self.options.credentials.tls else 0
        return ClusterDiscovery(seeds, open_to, self._view.ids, self._node_at, queries, timeout_s)

    def _connection_options(self, *, readonly: bool) -> dict[str, bool]:
        return {"readonly": readonly}

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        """Return the links in use: those of clients, and the cluster bus between all nodes."""
        nodes = self.env.nodes
        return super().links(topology) | {(a, b) for a in nodes for b in nodes if a != b}

    def bus_links(self) -> set[tuple[str, str]]:
        return {
            link_end_names((a, b), BUS_PORT_NAME)
            for a in self.env.nodes
            for b in self.env.nodes
            if a != b
        }

    # --- failovers and slot migration

    def failover_policy(self, shard: Shard) -> FailoverPolicy | None:
        """Only the primaries that own slots vote, and only they are replaced."""
        if not shard.slots:
            return None
        timing = _failover_timing(self._timeout_in_force_ms)
        return FailoverPolicy(
            timing=timing,
            monitors=tuple(s.primary for s in self._known.current.shards if s.primary and s.slots),
            candidates=self._failover_candidates(shard),
            standing=self._vote_requests.standing(shard.replicas, timing.retry_ms, self.env.now()),
        )

    async def failover_status(self, shard: Shard, monitors: Collection[str]) -> FailoverStatus:
        is_due, reason, reports = False, "", self._view.reports
        is_silent, policy = self._is_silent(shard.primary), self.failover_policy(shard)
        eligible = (*self._failover_candidates(shard), *(policy.standing if policy else ()))
        replicas = [node for node in shard.replicas if not self._is_silent(node)]
        for replica in replicas if is_silent or shard.primary not in monitors else ():
            with contextlib.suppress(EnvironmentFailed):
                info = await self.control.ask(replica, "CLUSTER", "INFO", timeout_s=0.5)
                self._vote_requests.observe(replica, parse_info_fields(info), self.env.now())
            members = self._polled_members[replica] = await self._view.members_seen_by(replica)
            owners = [each for each in members if each.slots]
            flags = next((e.flags for e in owners if self._view.ids.get(e.id) == shard.primary), ())
            has_majority = 2 * sum(each.is_reachable_primary for each in owners) > len(owners)
            is_due |= is_silent and replica in eligible and "fail" in flags and has_majority
            if "fail" in flags:  # a voter's denial explains more than the replica's wait for votes
                reason = await self._failover_logs.quote(*sorted(monitors), replica) or reason
            if not reason and ("fail" in flags or "fail?" in flags):
                reason = f'{replica} reports the flags "{",".join(sorted(flags))}" for the primary'
        refusing = [n in reports and "nofailover" in reports[n].flags for n in shard.replicas]
        if not (refusing and all(refusing)):
            return FailoverStatus(is_due=is_due, reason=reason)
        reason = 'every replica reports the flag "nofailover" (cluster-replica-no-failover)'
        return FailoverStatus(is_due=is_due, reason=reason, is_permanent=True)

    def failover_obstacles(
        self, shard: Shard, running: Collection[str], *, is_down: bool
    ) -> Sequence[Obstacle]:
        polled = {node: self._polled_members.pop(node, []) for node in shard.replicas}
        if (down_ms := self._downtime_ms(shard, is_down=is_down)) is None:
            return ()
        views = [
            ReplicaView(
                members,
                member,
                self._replication.get(node, {}),
                self.found_settings.get(node, {}),
            )
            for node, members in polled.items()
            for member in members
            if member.slots and self._view.ids.get(member.id) == shard.primary
        ]
        if not views and any(polled.values()):
            return ()  # the replicas already know a successor
        found = of_cluster(
            views,
            has_replica=not all(map(self._is_silent, shard.replicas)),
            voters=sum(each != shard.primary and not self._is_silent(each) for each in running),
            primaries=sum(bool(each.slots) for each in self._known.current.shards),
            timeout_ms=self._timeout_in_force_ms,
            down_ms=down_ms,
        )
        return self._with_usable_options(found)

    async def promote(self, node: str) -> dict[str, Any]:
        """Run CLUSTER FAILOVER on a replica, with FORCE if its primary does not reply."""
        old = self.primary_of(node)
        alive = old is not None and await self.control.is_primary(old, timeout_s=0.3) is not None
        return await self._run_cluster_failover(node, *([] if alive else ["FORCE"]))

    async def hand_over(self, node: str) -> dict[str, Any]:
        return await self._run_cluster_failover(node)

    async def take_over(self, node: str) -> dict[str, Any]:
        """Promote a replica with CLUSTER FAILOVER TAKEOVER, which skips the election."""
        return await self._run_cluster_failover(node, "TAKEOVER")

    async def _run_cluster_failover(self, node: str, *options: str) -> dict[str, Any]:
        old = self.primary_of(node)
        with suppress_unless_refused():
            await self.control.ask(node, "CLUSTER", "FAILOVER", *options)
        deadline = self.env.now() + int(FAILOVER_TIMEOUT_S * 1e9)
        repeat_at, pause_s = self.env.now() + FAILOVER_REPEAT_NS, FAILOVER_POLL_S
        while self.primary_of(node) != node:
            if repeat_at < self.env.now():
                repeat_at = deadline + FAILOVER_REPEAT_NS  # only once
                with contextlib.suppress(EnvironmentFailed):  # it may just have been promoted
                    await self.control.ask(node, "CLUSTER", "FAILOVER", *options)
            if self.env.now() > deadline:
                raise EnvironmentFailed(
                    f"{node} did not become the primary within {FAILOVER_TIMEOUT_S:.0f} s"
                )
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * POLL_BACKOFF, MAX_POLL_S)  # each poll queries every node
            await self._view.polling.now()
        return {"old": old, "new": node, "how": " ".join(("CLUSTER FAILOVER", *options))}

    async def repoint(self, nodes: Collection[str]) -> list[str]:
        """Do nothing: the nodes learn the new primary by gossip."""
        return []

    async def move_slots(self, first: int, last: int, shard: str) -> None:
        if self.starter is None:
            raise EnvironmentFailed(
                "the harness migrates slots only in clusters that it has started"
            )
        owner = next((s.name for s in self._known.current.shards if s.serves(first)), shard)
        if owner == shard:
            raise EnvironmentFailed(f"slot {first} already belongs to shard {shard}")
        await self._migrator.start_migration(first, last, owner, shard)

    async def moves_under_way(self) -> list[str]:
        return await self._migrator.describe_in_progress(self._known.current.primaries)

    def unfinished_moves(self) -> list[str]:
        return self._migrator.describe_unfinished()

    def slots_unchanged_ms(self) -> int:
        return self._view.slots_unchanged_ms()

    async def owners(self, node: str) -> list[tuple[int, int, str]]:
        reply = await self.control.ask(node, "CLUSTER", "SLOTS")
        ranges: list[tuple[int, int, str]] = []
        for first, last, primary, *_ in sorted(reply):
            shard = self._known.current.of_node(self._view.ids.get(str(primary[2]), ""))
            name = "?" if shard is None else shard.name
            if ranges and ranges[-1][2] == name and ranges[-1][1] == int(first) - 1:
                ranges[-1] = (ranges[-1][0], int(last), name)
            else:
                ranges.append((int(first), int(last), name))
        return ranges

    async def keys_in(self, node: str, slots: Sequence[int]) -> int:
        counts = [await self.control.ask(node, "CLUSTER", "COUNTKEYSINSLOT", n) for n in slots]
        return sum(map(int, counts))


def _failover_timing(node_timeout_ms: int) -> FailoverTiming:
    """Return the times of a failover: failure detection, then the replica's election.

    A majority of primaries detects the failure within 1.5 node timeouts, and a replica requests
    votes up to a second later. It repeats a failed election after four node timeouts.
    """
    return FailoverTiming(
        expected_ms=node_timeout_ms * 3 // 2 + 1500, retry_ms=max(4 * node_timeout_ms, 4000)
    )


def _require_cluster_bus_support(target: str, env: Environment) -> HasNamedPorts:
    """Return the environment if it can start a cluster. Raises `UsageError`."""
    if not (isinstance(env, CanAnnounce) and isinstance(env, HasNamedPorts)):
        raise UsageError(f"target {target}: --env {env.name} cannot start a cluster")
    if env.name == "ssh":
        raise UsageError(
            "--env ssh cannot partition the Redis Cluster bus; run the harness on Linux with "
            "--env docker or --env netns"
        )
    return env
