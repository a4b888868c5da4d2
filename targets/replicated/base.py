"""The life cycle of primaries with asynchronous replicas.

A subclass defines how to start a node (`spec`). Everything else uses only INFO and ROLE, and a
single node needs neither.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from msgspec import structs

from harness.db import Disturbance, TargetOptions
from harness.environments.protocol import (
    CanPause,
    CanRevive,
    CanStart,
    Environment,
    HasMonitors,
    ProcessSpec,
    runs_models,
)
from harness.errors import EnvironmentFailed, UsageError
from harness.history.event_types.elections import Obstacle
from harness.history.event_types.global_invariants import ReplicationObserved
from harness.history.event_types.observations import MONITORS, BlindSpot
from harness.history.event_types.redundancy import ReplicaCensus
from harness.history.event_types.replication_polls import ReplicationReply
from harness.history.events import NodeRole
from harness.inputs.credentials import SENTINEL_LOGIN_ADVICE
from harness.redis.client import RedisConnection
from harness.redis.database import RedisDatabase
from harness.redis.info import parse_info_fields
from harness.redis.probes.existing_data import ExistingData
from harness.redis.version import version_in_info
from harness.topology import Shard, Topology
from harness.wording.sentences import format_count
from targets.control import MAX_POLL_S, POLL_BACKOFF, POLL_S, ControlPath
from targets.replicated.attached import AttachedServers
from targets.replicated.failover_logs import FailoverLogs
from targets.replicated.observer import ID_CHARS, ReplicationObserver
from targets.replicated.recovery import RecoveryCheck, take_census
from targets.replicated.replication_state import (
    KnownTopology,
    lag_bytes,
    query_replication_info,
    replication_reply,
)
from targets.replicated.reported_fields import ReportedFields, query_reported_fields

INSPECTION_WAIT_S = 5.0  # how long the primary stays paused for a replica that does not reply
START_TIMEOUT_S = 20.0
FIRST_ACK_NS = 2 * 10**9  # Redis replicas acknowledge once a second


def _has_never_synced(info: Mapping[str, str]) -> bool:
    """Return whether a replica has not reached its primary since it started."""
    return info.get("master_link_down_since_seconds") == "-1"


class ReplicatedDatabase(RedisDatabase):
    """Starts and observes shards of one primary and its replicas, or attaches to running ones."""

    version = "unknown version"
    promises: frozenset[str] = frozenset()
    depends_on: frozenset[Disturbance] = frozenset({"links", "processes", "disks", "roles"})
    alarms: Sequence[str] = ()
    damage: Sequence[str] = ()
    clock_error_ms = 10
    hands_over = False
    relinks_ms = 0
    _sync_delay_s = 0  # how long the configuration delays the first sync of all replicas
    lag_unit = "bytes"
    chained = False  # whether each replica but the first replicates from the previous replica
    elects = False  # whether failover is automatic
    _has_redis_info = False  # whether started servers report replication ids as Redis does

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        # None if attached to running servers
        self.starter = env if isinstance(env, CanStart) else None
        self.control: ControlPath = ControlPath(
            env,
            options.credentials,
            probe_prefix=options.probe_prefix,
            tls_timeout_s=options.timeout_s,
        )
        self._known = KnownTopology(Topology(self.shards()))
        self._attached: AttachedServers | None = None
        if self.starter is None:
            if "INFO" in options.without and self.elects:
                raise UsageError(
                    f"--target {self.name} needs INFO to find running servers; remove INFO from "
                    "--without"
                )
            self._attached = AttachedServers(
                env,
                self.control,
                options.credentials,
                self._known,
                self.topology,
                names_move=env.name == "external" and not self.elects,
            )
        observes = env.simulated and not runs_models(env)
        self._observer = ReplicationObserver(env.now) if observes else None
        self._replication: Mapping[str, Mapping[str, str]] = {}  # each node's last INFO REPLICATION
        self._unobserved_at_start = 0  # Sentinels, which a fault may disconnect from the nodes
        self._reported = ReportedFields()
        self._failover_logs = FailoverLogs(env)
        self._in_sync: dict[str, bool] = {}  # by replica, when its primary last replied
        self._down_since: dict[str, tuple[str, int]] = {}  # by shard: (primary, time in ns)
        self._empty_since: dict[str, int] = {}  # when a primary first listed replicas at offset 0

    def spec(self, node: str) -> ProcessSpec:
        """Return how to start a node in its current role, as primary or as replica."""
        return self.process(node)

    def shards(self) -> Sequence[Shard]:
        """Return the shards, without primaries; the first node of each begins as the primary."""
        return (Shard(nodes=self.env.nodes, primary=None),)

    def primary_of(self, node: str) -> str | None:
        """Return the primary of a node's shard."""
        shard = self._known.current.of_node(node)
        return None if shard is None else shard.primary

    def followed_by(self, node: str) -> str | None:
        """Return the node from which `node` replicates. In a chain, this may be a replica."""
        shard = self._known.current.of_node(node)
        if shard is None or shard.primary is None or not self.chained or node == shard.primary:
            return None if shard is None else shard.primary
        before = shard.replicas[: shard.replicas.index(node)]
        return before[-1] if before else shard.primary

    # --- starting and restarting

    async def start(self) -> None:
        if self._attached is not None:
            await self._detect_basic_commands(required="INFO")
            await self._attached.identify_servers(self._record_version)
            self.relinks_ms = await self._attached.relinks_ms()
            self._unobserved_at_start = await self._count_unobserved_sentinels()
            return
        assert self.starter is not None
        for shard in self._known.current.shards:
            self._known.set_primary(shard, shard.nodes[0])
        # A server that the user's command starts may load data, which it discards as a replica.
        started = self.env.nodes if self.before_replication is None else self.env.nodes[:1]
        for node in started:
            await self.starter.start(self.spec(node))
        try:
            if not runs_models(self.env):
                listens = partial(self.control.replies_to_get, or_error=True)
                await self.control.wait(self.env.nodes[0], listens, "is not ready", START_TIMEOUT_S)
            await self._detect_basic_commands(required="ROLE")
            if replicas := self.env.nodes[len(started) :]:
                started = self.env.nodes
                await self._start_and_inspect(replicas)
            await self.joined(self.env.nodes)
            await self.settle(START_TIMEOUT_S + self._sync_delay_s)
            if "INFO" not in self.missing_commands:
                info = await self.control.ask(self.env.nodes[0], "INFO", "server")
                self._record_version(parse_info_fields(info))
        except EnvironmentFailed as e:
            for node in started:
                if await self.env.state(node) == "dead":
                    raise UsageError(f"{self.version} did not start: {e}") from e
            raise

    async def _start_and_inspect(self, replicas: Sequence[str]) -> None:
        """Start nodes, and report their keys before they can synchronize. Raises `DataAtRisk`."""
        env, primary = self.env, self.env.nodes[0]
        assert isinstance(env, CanPause)
        assert self.starter is not None
        assert self.before_replication is not None
        await env.pause(primary)
        responsive = []
        for node in replicas:
            await self.starter.start(self.spec(node))
        deadline = env.now() + int(INSPECTION_WAIT_S * 1e9)
        for node in replicas:
            with contextlib.suppress(EnvironmentFailed):  # it may be waiting for its primary
                await self.control.wait(node, self.control.is_responsive, "", 0, deadline)
                responsive.append([node])
        try:
            keys = await ExistingData(self.control.connection_to).count_foreign_keys(responsive)
        except EnvironmentFailed:
            await self.before_replication(None)
        else:
            if keys:
                await self.before_replication(keys)
        await env.resume(primary)

    async def _detect_basic_commands(self, required: str) -> None:
        """Probe the commands that observe nodes. Several nodes need the command `required`."""
        if not runs_models(self.env):
            connect = partial(self.control.connection_to, self.env.nodes[0])
            await self.detect_commands(connect, ("INFO", "ROLE", "CONFIG"), node=self.env.nodes[0])
        self.control.missing = self.missing_commands
        verifies_role = self._connection_options(readonly=False).get("of_primary")
        if verifies_role and "ROLE" in self.denials.rules:
            raise UsageError("clients verify the primary with ROLE: grant the ACL user +role")
        if required in self.missing_commands and len(self.env.nodes) > 1:
            excluded = required in self.options.without
            why = "--without excludes" if excluded else "the server does not support"
            if rule := self.denials.rules.get(required):
                why = f"the ACL user may not send (grant {rule})"
            raise UsageError(
                f"finding the primary among several nodes needs {required}, which {why}; pass a "
                "single node with --nodes, or describe the cluster in the table [database] of a "
                "test file"
            )
        if self._attached is not None and "INFO" not in self.missing_commands:
            self._reported = await query_reported_fields(self.control, self.env.nodes[0])
            if "role" in self._reported.missing:
                self.control.role_query = self._reported.role_query
            if "ROLE" in self.missing_commands:
                self.role_query = self._reported.role_query

    async def restart(self, node: str) -> None:
        if self.starter is not None:
            await self.starter.start(self.spec(node))
        else:
            assert isinstance(self.env, CanRevive), "what can be killed can be started again"
            await self.env.revive(node)
        await self.control.wait(node, self.control.is_responsive, "is not ready", 10.0)
        if self.starter is not None:
            await self.joined([node])

    async def joined(self, nodes: Sequence[str]) -> None:
        """Make newly started nodes replicate from their primary, unless their command line does."""

    async def settle(self, timeout_s: float) -> None:
        """Wait until each shard has exactly one primary, to which all replicas and monitors lead.

        All steps share one deadline.
        """
        deadline = self.env.now() + int(timeout_s * 1e9)
        wait = partial(self.control.wait, timeout_s=timeout_s, deadline=deadline)
        for node in () if self._compares_histories() else self.env.nodes:
            await wait(
                node, self._has_expected_role, "is not running in its expected replication role"
            )
        if not runs_models(self.env):  # further queries would change what a seed produces
            await self._await_recovery(deadline)
        for shard in self._known.current.shards:
            if shard.primary and shard.replicas and "ROLE" not in self.missing_commands:
                self._empty_since.clear()
                await wait(
                    shard.primary,
                    self._has_replica_acks,
                    "is still waiting for acknowledgements from its replicas",
                )

    def _compares_histories(self) -> bool:
        """Return whether INFO shows where replication leads. Otherwise ROLE must suffice."""
        has_info = self._has_redis_info or self._attached is not None
        has_info &= not self._reported.lacks_role
        return has_info and len(self.env.nodes) > 1 and "INFO" not in self.missing_commands

    async def _await_recovery(self, deadline: int) -> None:
        check, pause_s = RecoveryCheck(), POLL_S
        # Servers that never had a single primary may be unrelated, so waiting proves nothing.
        is_futile = self._attached is not None and self._attached.began_split and not self.elects
        while problem := await self._recovery_problem(check):
            for node in self.env.nodes:
                await self.control.require_running(node)
            if self.env.now() > deadline or is_futile:
                raise EnvironmentFailed(problem)
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * POLL_BACKOFF, MAX_POLL_S)

    async def _recovery_problem(self, check: RecoveryCheck) -> str | None:
        """Poll once, and return why the database has not recovered, or None if it has."""
        await self._refresh_primaries()
        shards = self._known.current.shards
        if not self._compares_histories():
            has_primaries = all(shard.primary for shard in shards)
            return None if has_primaries else "no node reports that it is the primary"
        nodes = [node for shard in shards for node in shard.nodes]
        replies = await asyncio.gather(*(query_replication_info(self.control, n) for n in nodes))
        info = dict(zip(nodes, replies, strict=True))
        for shard in shards:
            if problem := check.problem(shard, info):
                return problem + next(filter(None, map(self.control.last_error, shard.nodes)), "")
        return None

    async def replica_census(self) -> ReplicaCensus:
        nodes = tuple(self.env.nodes)
        replies = await asyncio.gather(*(query_replication_info(self.control, n) for n in nodes))
        return take_census(self.topology().shards, dict(zip(nodes, replies, strict=True)))

    async def _refresh_primaries(self) -> None:
        """Bring the primaries to which clients are sent up to date."""
        if self._attached is not None:
            await self._attached.claims.now()

    async def _has_expected_role(self, node: str) -> bool:
        if "ROLE" in self.missing_commands:
            return await self.control.is_responsive(node)
        role = await self.control.role(node)
        if role is None:
            return False
        self.control.explain(node, f"ROLE returned {role}")
        if self.starter is None:
            return True
        if node == self.primary_of(node):
            return bool(role[0] == "master")
        return bool(role[0] == "slave" and role[3:4] == ["connected"])

    async def _has_replica_acks(self, primary: str) -> bool:
        """Return whether every replica has acknowledged an offset.

        After a diskless sync, a "connected" replica receives no writes until it first acknowledges.
        An acknowledgement of offset 0 is invisible, so an empty primary only waits long enough.
        """
        role = await self.control.role(primary)
        shard = self._known.current.of_node(primary)
        if role is None or role[0] != "master" or shard is None:
            return False
        acknowledged = [int(offset) for _, _, offset in role[2]]
        # Attached servers may use chained replication.
        min_acks = 0
        if self.starter is not None:
            min_acks = 1 if self.chained else len(shard.nodes) - 1
        self.control.explain(primary, f"ROLE returned {role}")
        if len(acknowledged) < min_acks:
            return False
        if acknowledged and str(role[1]) == "0" and not runs_models(self.env):
            now = self.env.now()
            return now - self._empty_since.setdefault(primary, now) > FIRST_ACK_NS
        return all(acknowledged)

    def _record_version(self, info: Mapping[str, str]) -> None:
        """Take the version from the reply to INFO, if it was not known before."""
        if self.version == "unknown version":
            self.version = version_in_info(info, imitated=True).capitalize() or self.version

    async def close(self) -> None:
        if self._attached is not None:
            await self._attached.claims.close()
        await self.control.close()

    # --- observing the nodes

    def topology(self) -> Topology:
        if self._attached is not None:
            self._attached.claims.refresh()
        return self._known.current

    async def roles(self) -> list[NodeRole]:
        if "INFO" in self.missing_commands:
            return []
        nodes = tuple(self.env.nodes)  # some may join or leave meanwhile
        asked_at = self.env.now()
        answered_at = {}

        async def query(node: str) -> dict[str, str]:
            info = await query_replication_info(self.control, node)
            answered_at[node] = self.env.now()  # a silent node delays the end of the whole poll
            return info

        replies = await asyncio.gather(*map(query, nodes))
        self._replication_replies = [
            replication_reply(node, info, asked=asked_at, answered=answered_at[node])
            for node, info in zip(nodes, replies, strict=True)
            if info
        ]
        before, self._replication = self._replication, dict(zip(nodes, replies, strict=True))
        if self._observer is not None:
            self._observer.saw_replication(self._replication, asked_at)
        if self._attached is not None:
            self._attached.compare_polls(before, self._replication)
        for node, info in self._replication.items():
            if info.get("master_link_status") == "up":
                self._in_sync[node] = True
            elif _has_never_synced(info) or not self._is_silent(self.primary_of(node)):
                self._in_sync[node] = False
        names = {"master": "primary", "slave": "replica"}
        return [
            NodeRole(
                since=0,
                node=node,
                role=names.get(info.get("role", "")),
                history=info.get("master_replid", "")[:ID_CHARS],
            )
            for node, info in zip(nodes, replies, strict=True)
        ]

    def replication_replies(self) -> list[ReplicationReply]:
        return self._replication_replies

    @property
    def may_be_cluster(self) -> bool:
        return False

    def observed_events(self) -> set[type]:
        return set() if self._observer is None else {ReplicationObserved}

    async def observed_replication(
        self, since_begin: Callable[[int], int]
    ) -> Sequence[ReplicationObserved]:
        if self._observer is None:
            return ()
        return list(self._observer.events(await self.env.logs(), since_begin))

    def _is_silent(self, node: str | None) -> bool:
        """Return whether a node did not reply to the last poll of the roles."""
        return self._replication.get(node or "") == {}

    def _downtime_ms(self, shard: Shard, *, is_down: bool) -> int | None:
        """Return for how long a shard's primary has been down or silent; None if it is neither."""
        primary, now = shard.primary or "", self.env.now()
        if not (is_down or self._is_silent(primary)):
            self._down_since.pop(shard.name, None)
            return None
        node, since = self._down_since.get(shard.name, (primary, now))
        self._down_since[shard.name] = primary, since if node == primary else now
        return (now - self._down_since[shard.name][1]) // 10**6

    def _with_usable_options(self, obstacles: Iterable[Obstacle]) -> list[Obstacle]:
        """Remove the options from obstacles if the harness does not configure the servers."""
        if self.starter is not None:
            return list(obstacles)
        return [structs.replace(each, options={}) for each in obstacles]

    def _failover_candidates(self, shard: Shard) -> tuple[str, ...]:
        """Return the replicas that were in sync. By design, Redis promotes no other replica."""
        return tuple(node for node in shard.replicas if self._in_sync.get(node))

    async def lag(self) -> dict[str, int]:
        lag_by_node = {}
        for shard in self.topology().shards:
            primary = self._replication.get(shard.primary or "", {})
            for node in shard.nodes:
                count = lag_bytes(primary, self._replication.get(node, {}))
                if count is not None:
                    lag_by_node[node] = count
        return lag_by_node

    async def doubts(self) -> list[str]:
        """Return the reasons, such as split brain, why the verdict cannot be `valid`."""
        return [] if self._attached is None else await self._attached.split_brains()

    async def blind_spots(self) -> list[BlindSpot]:
        if self._attached is None:
            return []
        spots = await self._attached.unchecked_nodes()
        if count := max(self._unobserved_at_start, await self._count_unobserved_sentinels()):
            what = (
                f"the run could not observe or disturb {format_count(count, 'Sentinel')} of these "
                f"servers; select or list every Sentinel, or {SENTINEL_LOGIN_ADVICE}"
            )
            spots.append(BlindSpot(observation=MONITORS, what=what))
        return spots

    async def _count_unobserved_sentinels(self) -> int:
        """Count the Sentinels that the discovery of containers missed, and partitions spare.

        Every Sentinel subscribes to the same channel on each node.
        """
        count = 0
        for node in self.env.nodes if isinstance(self.env, HasMonitors) else ():
            with contextlib.suppress(EnvironmentFailed, ValueError):
                _, number = await self.control.ask(node, "PUBSUB", "NUMSUB", "__sentinel__:hello")
                count = max(count, int(number))
        return count

    # --- clients and links

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        return RedisConnection(
            self.env.address(node, seen_from=client_host),
            self.options.credentials,
            self.options.timeout_s,
            certified_as=self.env.control_address(node)[0],
            **self._connection_options(readonly=readonly),
        )

    def _connection_options(self, *, readonly: bool) -> dict[str, bool]:
        """Return extra keyword arguments for a client's `RedisConnection`."""
        return {}

    def tolerates(self, out: set[str], cut: set[tuple[str, str]]) -> bool:
        return True  # asynchronous replication may lose writes by design, under any fault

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
