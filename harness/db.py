"""The interface of a database, the system under test; the command line calls it the target.

A subclass of `Database` says how to start a node and which clients it has. Everything else has a
default. It is registered in the entry point group `harness.targets`, or named as `module:Class`.

`Features` holds the facts about a database, and `Probes` the ways to inspect it. The subclasses of
`Operations` are the optional operations that faults invoke. They are types, not methods that raise,
so that an unsupported fault is rejected before the run instead of wasting it.
"""

import asyncio
import contextlib
import itertools
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple, Protocol

from harness.client import Client, ClientOptions
from harness.environments.protocol import (
    CanRevive,
    CanStart,
    Environment,
    ProcessSpec,
    prepare_ports,
)
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.history.event_types.elections import (
    FailoverPolicy,
    FailoverStatus,
    FailoverTiming,
    Obstacle,
)
from harness.history.event_types.global_invariants import InvariantsObserved, ReplicationObserved
from harness.history.event_types.reloads import FileReloaded
from harness.history.event_types.replication_polls import ReplicationReply
from harness.history.events import (
    Digests,
    EventPayload,
    LogEntry,
    NodeRole,
    RoutesSeen,
    SlotsSeen,
    SnapshotRestored,
    StalePrimaryProbes,
)
from harness.history.record import Promise, TargetInfo
from harness.history.schema.deployment import ProcessState
from harness.history.server_logs.crash_reports import find_crashes
from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.inputs.description import Description
from harness.inputs.user_errors import describe_exception, locate_user_error
from harness.registry import Group
from harness.topology import Shard, Topology

START_TIMEOUT_S: Final = 20.0
QUERY_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.05
LEADERS_MAX_AGE_NS: Final = 250_000_000
QUOTED_LOG_LINES: Final = 5

# An aspect of the environment that a fault disturbs, and on which a database or a workload may
# depend. `clock-rate` is the rate of monotonic clocks, which affects leases. `wall-clock` is the
# time of day, which affects key expiry.
Disturbance = Literal["links", "processes", "disks", "roles", "clock-rate", "wall-clock"]


class ViolationAtStart(Unreachable):
    """Raised by `Database.start` if the database broke a guarantee before it was ready.

    A run records the event `evidence`, from which a checker derives the verdict.
    """

    def __init__(self, message: str, evidence: EventPayload) -> None:
        super().__init__(message)
        self.evidence = evidence


class AdminDriver(Protocol):
    """A process of the --driver program that receives requests outside the workload."""

    async def request(self, address: Address, options: ClientOptions, f: str, value: Any) -> Any:
        """Connect if necessary, and return a request's result. Raises `EnvironmentFailed`."""

    async def stop(self) -> None: ...


@dataclass(frozen=True, kw_only=True)
class TargetOptions:
    """The command-line options that concern the database.

    Attributes:
        binary: The server program (--binary).
        program: The command that starts a user's server (--command); see `Features.by_command`.
        options: Settings for the server (--option).
        credentials: How clients authenticate.
        timeout_s: The timeout of one operation.
        bug: The deliberate bug to enable; one of `Features.bugs`.
        given: The addresses in --nodes, before `Database.nodes_behind` expanded them.
        without: The commands that must not be sent, in upper case (--without).
        answers_as: The product and version that the server imitates (--answers-as).
        description: The table `[database]` of the test file, for the targets that it configures.
        new_driver: Creates a process of the --driver program for administrative requests.
        key_prefix: The text that precedes the unique prefix of the run (--key-prefix).
        probe_prefix: The prefix of the keys and channels that probes use. On existing servers, it
            is the run's own prefix.
        config: The path of the servers' configuration file; see `Features.config_flags`.
        sentinel_config: The path of the Sentinels' configuration file.
        acl_file: The path of the file with the servers' ACL users.
    """

    binary: str | None = None
    program: str | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    credentials: Credentials = field(default_factory=Credentials)
    timeout_s: float = 1.0
    bug: str | None = None
    given: Sequence[Address] = ()
    without: Sequence[str] = ()
    answers_as: str | None = None
    description: Description | None = None
    new_driver: Callable[[], AdminDriver] | None = None
    key_prefix: str | None = None
    probe_prefix: str = "harness:"
    max_recovery_s: float | None = None
    config: str | None = None
    sentinel_config: str | None = None
    acl_file: str | None = None


@dataclass(frozen=True, kw_only=True)
class Features:
    """Facts about a database that shape the fault plan, the checks and the report.

    Attributes:
        promises: Additional guarantees. `replica-prefixes`: reads from each replica are growing
            prefixes. `replica-convergence`: they eventually match the primary. `fenced`: a node
            that is not the primary rejects operations meant for the primary. `closes-when-down`: a
            node closes the connection after reporting that the cluster is down. `log`: the
            transaction log can be audited. The other names in
            `harness.inputs.description.PROMISES` select the model that a workload checks.
        depends_on: The parts of the environment on which correctness may depend.
        clock_error_ms: The largest error of a node's clock when no fault changes it.
        client_discovery: Clients find the primary by querying servers, so --clients does not apply.
        consistency: The consistency model that the database claims: `linearizable`, or an isolation
            level. If it is empty, linearizability is checked.
        any_node: Every node accepts every operation, although the database has a leader.
        min_lease_ms: The shortest TTL that the database grants for a lock. If it is set, leases may
            expire late, but never early.
        unsupported_workloads: The workloads to refuse, each with the feature that it needs and the
            database lacks.

        alarms: Log messages that indicate a crash. They make a run unknown.
        crash_patterns: Regular expressions for log lines that prove a crash, which is a violation.
        damage: Log messages that indicate corrupt data, which only a disk fault explains.
        broken_invariant: The prefix of the line that a process logs before it exits because one of
            its own invariants is violated. The rest of the line describes the violation.
        marks_points: Processes report which instrumented code paths they reach (coverage marks);
            see `harness.points`.
        takeover_point: The coverage mark that a node reaches just before it serves as the new
            primary. Set it only if two primaries never serve at the same time.
        ping_request: Bytes to which any running node replies; used to verify that a pause worked.

        hands_over: In a manual failover, the old primary transfers leadership itself.
        manual_failover: Completes "failover is …" in comparisons of targets. The default is
            "a planned handover" with `hands_over`, and otherwise "forced".
        failover_ms: About how long a primary must be unreachable before it is replaced
            automatically; 0 if it never is, or if the time is unknown.
        failover_timeout_ms: The configured time after which a failover begins, for comparisons of
            targets. The default is `takeover_ms`; 0 if the time is unknown.
        lease_ms: The duration of the primary's lease; None without leases.
        takeover_ms: The time from the last lease renewal until another node campaigns.
        relinks_ms: How long the servers' timeouts allow them to replace a dead replication link.
        lag_unit: The unit of `Probes.lag`.
        migrates_slot_by_slot: Each slot of a migration needs its own commands, even if it is empty.

        azs: The processes of a separate replicated transaction log; see `HasLog`.
        store: The process that stores snapshots.
        sentinels: Auxiliary processes, a majority of which must agree on a failover.
        upgradable: The processes that can be restarted with a newer version; see `Upgradable`.

        volatile: Why killed processes may lose acknowledged writes with the current settings, and
            what to set instead; None if they cannot.
        saves_at_shutdown: A graceful shutdown loses no writes, even if a kill can.
        sooner: Advice on the settings for faster failovers.
        found_settings: The durability settings that running servers reported, by node.

        bugs: The deliberate bugs that --bug can enable: a description of each, by name.
        usual_nodes: The default for --nodes.
        runs_binary: The servers are Redis or Valkey binaries, which `--env simulated` can run.
        by_command: The class to use instead when --command is passed.
        by_sentinels: The target to use instead when Sentinels monitor the running servers.
        creates_user: The servers that the harness starts get the user that --user names.
        config_flags: The supported flags among --config, --acl-file and --sentinel-config.
        configured_hold_s: Returns how long a fault must last to outlast the timeouts in those
            files, or 0. Raises `UsageError` for a bad file.

    The fields from `bugs` on are read from the database's class, before an instance exists.
    """

    promises: frozenset[str] = frozenset()
    depends_on: frozenset[Disturbance] = frozenset({"links", "processes", "disks", "roles"})
    clock_error_ms: int = 10
    client_discovery: bool = False
    consistency: str = ""
    any_node: bool = False
    min_lease_ms: int = 0
    unsupported_workloads: Mapping[str, str] = field(default_factory=dict)

    alarms: Sequence[str] = ()
    crash_patterns: Sequence[str] = ()
    damage: Sequence[str] = ()
    broken_invariant: str = ""
    marks_points: bool = False
    takeover_point: str = ""
    ping_request: bytes = b""

    hands_over: bool = False
    manual_failover: str = ""
    failover_ms: int = 0
    failover_timeout_ms: int = 0
    lease_ms: int | None = None
    takeover_ms: int = 0
    relinks_ms: int = 0
    lag_unit: str = "entries"
    migrates_slot_by_slot: bool = False

    azs: Sequence[str] = ()
    store: str | None = None
    sentinels: Sequence[str] = ()
    upgradable: Sequence[str] = ()

    volatile: str | None = None
    saves_at_shutdown: bool = False
    sooner: str = ""
    found_settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    bugs: Mapping[str, str] = field(default_factory=dict)
    usual_nodes: int | None = None
    runs_binary: bool = False
    by_command: type[Database] | None = None
    by_sentinels: str | None = None
    creates_user: bool = False
    config_flags: Sequence[str] = ()
    configured_hold_s: Callable[[TargetOptions], float] | None = None

    def __post_init__(self) -> None:
        # A string is a sequence too, but its single characters would match almost every log.
        for name in ("alarms", "crash_patterns", "damage"):
            if isinstance(pattern := getattr(self, name), str) and pattern:
                object.__setattr__(self, name, (pattern,))


def features_of(kind: type[Database]) -> Features:
    """Return the features that a database class declares.

    Returns the defaults if `features` is a property, which only an instance can evaluate.
    """
    return kind.features if isinstance(kind.features, Features) else Features()


class Database:
    """A database in an environment. A subclass defines `name`, `clients` and `process`.

    Attributes:
        name: The name in results and messages.
        version: The version in results.
        executable: The server's program, if known. Hunts omit clock faults if it is a static or Go
            binary.
        calls_libc: The server is known to access files only through the C library, so disk faults
            use the LD_PRELOAD library, which is faster than the seccomp supervisor.
        ports: The names of the ports on which each node listens. Clients use `client`.
        announce: The nodes send their own addresses to their peers, so each node needs one address
            that is valid for all of them.
        clients: The `Client` class for each supported workload, by the workload's name.
        protocol: The plug-in that provides the clients instead, such as `redis`.
        features: Facts about the database; may be a property.
        data_files: The default pattern for the files that the fault `damage` corrupts.
        query_timeout_s: The time allowed for one call of `ready` or `leaders`.
        settings: A description of each setting that --option accepts, by name.
        elects: Whether the database may replace a failed primary without the harness.
        hunting: A `harness.Hunting` object, which describes the search space of a hunt.
        hunting_for: A static method that returns `hunting` for a server's version, or for the table
            `[database]` of a test file.
        bug_catalogue: The documented bugs of the servers; see `campaigns.clues.BugCatalogue`.
        missing_commands: The commands that --without excludes, and those that the server was found
            to lack or to deny. A run probes the server after `start`.
        leaders_error: Why the latest call of `leaders` failed, as a message suffix, or "".
        removed_members: The nodes that the fault `membership` has removed, and that are not ready
            again yet (see `Reconfigurable`), and damaged nodes that stay down. The harness sets it.
        before_replication: For `start` to await if future replicas hold keys, with their number if
            it is known. It may raise `DataAtRisk`. It is None if the servers start empty.
    """

    name: str = "database"
    version: str = "unknown version"
    executable: str = ""
    calls_libc: bool = False
    ports: Sequence[str] = ("client",)
    announce: bool = False
    clients: Mapping[str, type[Client]] = {}
    protocol: str = ""
    features: Features = Features()
    data_files: str = "*"
    query_timeout_s: float = QUERY_TIMEOUT_S
    settings: Mapping[str, str] = {}
    elects: bool = True
    hunting: Any = None  # the modules of these three types import this module
    hunting_for: Any = None
    bug_catalogue: Any = None
    missing_commands: frozenset[str] = frozenset()
    leaders_error: str = ""
    removed_members: frozenset[str] = frozenset()
    before_replication: Callable[[int | None], Awaitable[None]] | None = None

    _leaders: Sequence[str] = ()
    _polled_at: int | None = None  # None before the first poll and after `close`
    _has_settled = False
    _leaders_as_of: int | None = None  # when the poll that returned `_leaders` began
    _polling: asyncio.Task[str] | None = None

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        """Store the configuration without starting nodes. Raises `UsageError` for bad options."""
        self.env = env
        self.options = options
        prepare_ports(env, self.ports, announce=self.announce)

    # --- methods that a subclass usually defines

    def process(self, node: str) -> ProcessSpec:
        """Return how to start a node. Called for every start and restart."""
        raise UsageError(
            f"target {self.name} cannot start its nodes, because it does not define process(); "
            "pass the addresses of running servers with --nodes"
        )

    async def ready(self, node: str) -> bool:
        """Return whether a node can serve clients; by default, whether it accepts a connection.
        An exception or a timeout counts as False."""
        _, writer = await asyncio.open_connection(*self.env.control_address(node))
        writer.close()
        return True

    async def leaders(self) -> Sequence[str]:
        """Return the nodes that claim to be the leader, the most recently elected first.

        By default the database is leaderless, and clients use all nodes. An exception counts as no
        leader.
        """
        return ()

    def is_definite(self, message: str, /) -> bool:
        """Return whether an error message proves that the operation was not executed.

        It applies to the Redis client and to --driver. A `Client` classifies its own exceptions.
        """
        return False

    def why_unsupported(self, operations: type, /) -> str | None:
        """Return why this configuration cannot perform a subclass of `Operations` whose methods the
        class has, or None if it can. Faults that need the operations are refused before the run."""
        return None

    # --- life cycle

    @staticmethod
    def installed() -> Iterable[tuple[str, bool, str]]:
        """Return (name, whether it is installed, detail or advice) for each program and library
        that the database needs. `harness doctor` prints them."""
        return ()

    @classmethod
    def nodes_behind(cls, given: Sequence[Address], credentials: Credentials) -> Sequence[Address]:
        """Return the addresses of all running nodes, discovered from those in --nodes. Raises
        `UsageError`, `Unreachable`."""
        return given

    async def start(self) -> None:
        """Start every node, unless the servers already run, and wait until the database serves.
        Raises `UsageError` if a node rejects its options, otherwise `EnvironmentFailed`."""
        if isinstance(self.env, CanStart):
            for node in self.env.nodes:
                await self.env.start(self.process(node))
        await self.settle(START_TIMEOUT_S)

    async def restart(self, node: str, /) -> None:
        """Start a process that is dead, in the role that it should have now.

        It must not wait for a quorum, because the other nodes may still be down.
        """
        if await self.env.state(node) != "dead":
            return  # a second server would share the first one's files
        if isinstance(self.env, CanRevive) and not isinstance(self.env, CanStart):
            await self.env.revive(node)
        else:
            assert isinstance(self.env, CanStart), "an environment that kills can also restart"
            await self.env.start(self.process(node))

    async def restart_empty(self, node: str, /) -> None:
        """Start a node whose data directory was erased, and make it copy the other nodes' data.

        It is called again after an error, so the node may already be running. A `Reconfigurable`
        database removes and adds the member instead.
        """
        if await self.env.state(node) == "dead":
            await self.restart(node)

    async def settle(self, timeout_s: float) -> None:
        """Wait until every member is ready and a leader is known. Raises `EnvironmentFailed`."""
        deadline = self.env.now() + int(timeout_s * 1e9)
        while (problem := await self._not_ready_reason()) is not None:
            if self.env.now() > deadline:
                node, reason = problem
                # After faults, a healthy node may only be waiting for broken ones. The story then
                # quotes the new errors of all nodes.
                log = "" if self._has_settled else await self._quote_log(node)
                raise EnvironmentFailed(f"{reason} after {timeout_s:.0f} s{log}")
            await asyncio.sleep(POLL_S)
        self._has_settled = True

    async def _not_ready_reason(self) -> tuple[str, str] | None:
        """Return a node whose log may help and why the database is not ready, or None if it is.

        Raises:
            EnvironmentFailed: A node has exited.
        """
        members = self.current_members
        for node in members:
            if await self.env.state(node) == "dead":
                raise EnvironmentFailed(await self._describe_exit(node))
        for node in members:
            if reason := await self.why_not_ready(node):
                return node, reason
        if self.leaderless:
            return None
        cause = await self._poll_leaders()
        return None if self.topology().primaries else (members[0], f"no node is the leader{cause}")

    async def why_not_ready(self, node: str) -> str | None:
        """Call `ready` with a timeout. Return why the node cannot serve clients, or None."""
        if await self.env.state(node) == "dead":
            return await self._describe_exit(node)
        try:
            async with asyncio.timeout(self.query_timeout_s):
                return None if await self.ready(node) else f"{node} is not ready"
        except Exception as e:  # each driver has its own types for network errors
            return f"{node} is not ready{describe_error(e)}"

    async def _describe_exit(self, node: str) -> str:
        """Describe a node's last exit. The end of a crash report rarely names the cause."""
        log = ""
        with contextlib.suppress(EnvironmentFailed):
            log = (await self.env.logs()).get(node) or ""  # also waits until the exit is recorded
        exits = [each for each in self.env.exits if each.process == node]
        code = exits[-1].code if exits and exits[-1].code_known else None
        first = exits[-2].log_lines if len(exits) > 1 else 0  # of the lines since the last start
        lines = [] if first is None else log.split("\n")[first:]
        patterns = self.features.crash_patterns
        crashes = find_crashes(node, lines, code=code, exited=True, patterns=patterns)
        quote = next((f": {each.quote}" for each in reversed(crashes) if each.quote), "")
        with_code = "" if code is None else f" with code {code}"
        return f"{node} exited{with_code}{quote or await self._quote_log(node)}"

    async def _quote_log(self, node: str) -> str:
        """Return the end of a node's log as a message suffix, or "" if there is no log."""
        with contextlib.suppress(EnvironmentFailed):
            if isinstance(self.env, CanStart | CanRevive) and (
                lines := await self.env.log_tail(node, QUOTED_LOG_LINES)
            ):
                return f"; the log of {node} ends with: {lines}"
        return ""

    async def close(self) -> None:
        """Release this object's connections and tasks. The environment stops the processes."""
        self._polled_at = None
        if self._polling is not None:
            self._polling.cancel()
            await asyncio.gather(self._polling, return_exceptions=True)

    # --- topology

    @property
    def leaderless(self) -> bool:
        """Whether no node is ever reported as the leader."""
        kind = type(self)
        return kind.leaders is Database.leaders and kind.topology is Database.topology

    @property
    def current_members(self) -> tuple[str, ...]:
        """The nodes that are not in `removed_members`."""
        return tuple(node for node in self.env.nodes if node not in self.removed_members)

    def topology(self) -> Topology:
        """Return the last known shards without blocking; before `start`, they have no primaries.

        The default is one shard, and polls `leaders` in the background. It polls on demand, because
        a periodic task would keep a deadlocked simulation running forever.
        """
        stale = self._polled_at is not None and (
            self.env.now() - self._polled_at >= LEADERS_MAX_AGE_NS
        )
        if stale and (self._polling is None or self._polling.done()):
            self._polling = asyncio.create_task(self._poll_leaders())
        # A second node that claims to be the leader indicates a split brain.
        members = self.current_members
        primary, stale_primary, *_ = *(n for n in self._leaders if n in members), None, None
        return Topology((Shard(nodes=members, primary=primary, rival=stale_primary),))

    async def _poll_leaders(self) -> str:
        """Update the known leaders.

        Return "", or why the query failed, as text to append to an error message.
        """
        began = self._polled_at = self.env.now()
        leaders: Sequence[str] = ()
        try:
            async with asyncio.timeout(self.query_timeout_s):
                leaders, cause = list(await self.leaders()), ""
        except Exception as e:
            cause = describe_error(e)
        if any(node not in self.env.nodes for node in leaders):
            leaders, cause = (), f" (leaders() must return node names, not {leaders!r:.60})"
        self._leaders = list(dict.fromkeys(leaders))  # several nodes may report the same leader
        self.leaders_error, self._leaders_as_of = cause, began
        return cause

    def topology_age_ns(self) -> int:
        """Return how old `topology` may be. A poll waits for a paused node until its timeout."""
        return 0 if self._leaders_as_of is None else self.env.now() - self._leaders_as_of

    def failover_policy(self, shard: Shard) -> FailoverPolicy | None:
        """Return how a shard replaces its primary, or None if it does not do so automatically.

        By default, `Features.failover_ms` applies, and the nodes are their own monitors.
        """
        features = self.features
        if not features.failover_ms:
            return None
        timing = FailoverTiming(expected_ms=features.failover_ms, retry_ms=2 * features.failover_ms)
        return FailoverPolicy(timing=timing, monitors=tuple(features.sentinels or shard.nodes))

    async def failover_status(self, shard: Shard, monitors: Collection[str]) -> FailoverStatus:
        """Return the report of the connected `monitors` on a shard's primary. It is polled, so it
        should send no queries while the primary is healthy."""
        return FailoverStatus()

    def failover_obstacles(
        self, shard: Shard, running: Collection[str], *, is_down: bool
    ) -> Sequence[Obstacle]:
        """Return what keeps the monitors from replacing a shard's primary. This follows each poll
        of `failover_status`, and decides from its replies.

        Args:
            running: The monitors that no fault has stopped.
            is_down: Whether a fault has stopped the primary, or separates it from most monitors.
        """
        return ()

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        """Return the directed links that carry traffic, and that a partition should therefore
        block. The default: those between all nodes, and those between clients and leaders."""
        nodes = self.env.nodes
        used = {*itertools.product(self.env.client_hosts, topology.primaries or nodes)}
        return used | {(b, a) for a, b in used} | {*itertools.permutations(nodes, 2)}

    # --- guarantees and results

    def tolerates(self, out: set[str], cut: set[tuple[str, str]]) -> bool:
        """Return whether the database is expected to tolerate a combination of faults.

        By default it tolerates every combination.

        Args:
            out: The processes that would be down at the same time.
            cut: The directed links that would be blocked at that time.
        """
        return True

    def promise_under(self, fault: str, disturbs: Collection[Disturbance], /) -> Promise | None:
        """Return the guarantee that the database gives under a kind of fault, or None to apply the
        default checks.

        `disturbs` is empty if the fault's effect is unknown, as for --fault-command.
        """
        return None

    def remedies(self, faults: Collection[str], /) -> Sequence[str]:
        """Return advice on settings that lose less data under these kinds of fault."""
        return ()

    def describe(self) -> TargetInfo:
        """Return the description of the database for the results."""
        return TargetInfo(
            target=self.name,
            version=self.version,
            options=dict(self.options.options),
            clock_error_ms=self.features.clock_error_ms,
            consistency=self.features.consistency,
            min_lease_ms=self.features.min_lease_ms,
        )

    def probes(self, run: ProbeContext) -> Probes:
        """Return the `Probes` that inspect this database during a run, outside the workload."""
        return Probes(run)

    async def monotonic_clock(self, node: str) -> str:
        """Return the source of a node's monotonic clock, or "" if the node does not report it.
        Clock faults affect only `POSIX` sources. Raises `EnvironmentFailed`."""
        return ""


def describe_error(error: Exception) -> str:
    """Format an exception from a database's method as a message suffix in parentheses.

    Unless the exception is a network error, the suffix includes the line of the user's code that
    raised it, if there is one.
    """
    if isinstance(error, OSError | EnvironmentFailed):
        return f" ({str(error) or 'no reply'})"
    return f" ({locate_user_error(error) or describe_exception(error)})"


# --- probes


class ProbeContext(Protocol):
    """The view of the running test that `Probes` use to read its clock and record events.

    It is a subset of `harness.running.context.RunContext`.
    """

    env: Environment
    target: Database
    keys: dict[str, None]
    undo: contextlib.AsyncExitStack

    def now(self) -> int: ...
    def since_begin(self, time: int) -> int: ...
    def note(self, what: EventPayload) -> None:
        """Record an event in the history."""
        ...

    def note_log(self, log: list[LogEntry], digests: list[Digests]) -> None: ...
    def tell(self, text: str) -> None:
        """Show a progress message to the user."""
        ...


class MemoryLimit(NamedTuple):
    """The state of a node whose memory is limited.

    Attributes:
        free_bytes: How much more the node can store; None if that is unknown.
        evicts: Whether the node deletes data at the limit, instead of rejecting writes.
        keys: How many keys the node reports, if any.
    """

    free_bytes: int | None
    evicts: bool = True
    keys: int = 0

    @property
    def is_nearly_reached(self) -> bool:
        """Whether even a few connections and queries could fill the node.

        Redis allocates about 25 kB of statistics for each kind of command when it first gets one.
        """
        return self.free_bytes is not None and self.free_bytes < 1_000_000


class Probes:
    """Queries that inspect a database outside the workload, listed in the order of their use.

    A probe records events with `run.note`, and the events are checked later. The default probes do
    nothing. The run then compares the nodes and tests writes with the workload's own operations,
    and the verdict lists the checks that were still skipped.
    """

    absent: Sequence[str] = ()  # set after healing: the nodes that a provider is still replacing
    compatibility: Any = None  # a `ServerCompatibility`, if the protocol has optional commands

    def __init__(self, run: ProbeContext) -> None:
        self.run = run

    def unchecked(self) -> list[str]:
        """Return the names of the methods that checks need, but this class does not override."""
        needed = ("compare_replicas", "await_writes", "check_routes", "watch_clocks")
        missing = [name for name in needed if getattr(type(self), name) is getattr(Probes, name)]
        if "check_routes" in missing and len(self.run.target.topology().shards) == 1:
            missing.remove("check_routes")
        if "watch_clocks" in missing and isinstance(self.run.env, CanStart):
            missing.remove("watch_clocks")
        return missing

    def possible_events(self) -> set[type]:
        """Return the optional kinds of event that these probes may record; nothing has started.

        A gate is refused if its check needs another kind. By default, each method that a subclass
        overrides may record its events.
        """
        by_method: dict[str, set[type]] = {
            "check_routes": {SlotsSeen, RoutesSeen},
            "record_takeovers": {StalePrimaryProbes},
            "audit": {ReplicationObserved},
            "observed_invariants": {InvariantsObserved},
            "reload_files": {FileReloaded} if self.run.env.simulated else set(),
        }
        own = (name for name in by_method if getattr(type(self), name) is not getattr(Probes, name))
        return {kind for name in own for kind in by_method[name]}

    async def memory_limit(self, node: str) -> MemoryLimit | None:
        """Return the memory that an existing server has left; None if it reports no limit. Called
        before `Database.start`, and polled if there is a limit. Raises `EnvironmentFailed`."""
        return None

    async def count_foreign_keys(self) -> int | None:
        """Return about how many keys existing servers hold, without changing them. Return 0 only if
        every node is known to hold no data, and None if in doubt. Raises `EnvironmentFailed`."""
        return await self.count_existing_keys(self.run.target.topology().primaries)

    async def may_have_keys_with(self, prefix: str) -> bool:
        """Return whether the existing data of started servers may have keys with a prefix."""
        return True

    async def why_unreplicated(self, shard: Shard) -> str | None:
        """Return why a failover could lose the data that an existing shard holds now, or None."""
        return "the harness cannot tell whether the replicas of this database have the data"

    async def persist(self, node: str) -> None:
        """Save an existing server's data, as a precaution after the user has allowed faults to stop
        it. Raises `EnvironmentFailed`."""

    async def ask_primary(
        self, shard: Shard, ask: Callable[[Any], Awaitable[None]], timeout_s: float = 5.0
    ) -> None:
        """Call `ask` with an open connection to a shard's primary.

        Only workloads that use the database's own `protocol` call this. Raises `EnvironmentFailed`.
        """
        raise NotImplementedError

    async def process_states(self) -> Mapping[str, ProcessState]:
        """Return the roles and replica counts of existing servers; by default, the last known
        roles. Called before the first fault, and again after `Database.close`."""
        return {
            node: ProcessState(role="primary" if node in (s.primary, s.rival) else "replica")
            for s in self.run.target.topology().shards
            for node in s.nodes
            if s.primary is not None
        }

    async def count_existing_keys(self, primaries: Sequence[str]) -> int | None:
        """Return how many keys from before the run exist, or None if that is unknown. Called after
        `process_states`. Raises `EnvironmentFailed`."""
        return None

    async def watch_clocks(self) -> None:
        """Start measuring the clocks of servers that the harness did not start."""

    def watch_takeovers(self) -> None:
        """Start testing whether each replaced primary still serves."""

    def watch_replicas(self, workload: object) -> contextlib.AbstractAsyncContextManager[None]:
        """Return a context that compares replicas while the workload's clients run."""
        return contextlib.nullcontext()

    async def before_fault(self) -> None:
        """Briefly inspect the state that the next fault may erase."""

    async def roles(self) -> Sequence[NodeRole]:
        """Return the role that each node reports. Polled during the workload, except in
        simulations. By default, only the leaders in the topology have a known role.
        """
        if self.run.target.leaderless:
            return ()
        shards = self.run.target.topology().shards
        leaders = {node for shard in shards for node in (shard.primary, shard.rival)}
        return [
            NodeRole(since=0, node=node, role="primary" if node in leaders else None)
            for node in self.run.env.nodes
        ]

    def replication_replies(self) -> Sequence[ReplicationReply]:
        """Return the ids and offsets that `roles` last saw, on the environment's clock.

        They show which promotion or restart lost a write. Without them, only candidates are named.
        """
        return ()

    async def lag(self) -> Mapping[str, int]:
        """Return how far each replica is behind its primary. Polled right after `roles`."""
        return {}

    async def await_writes(self, deadline: int, sent: Counter[str]) -> None:
        """Wait until every shard accepts a write, and count the attempts by node in `sent`. Raises
        `EnvironmentFailed` when `env.now()` passes the deadline."""

    async def check_routes(self, primaries: Sequence[str | None]) -> None:
        """Record which shard each node reports for the run's keys. `primaries` lists every primary
        that the run has had.
        """

    async def compare_replicas(self) -> None:
        """Record a `ReplicasCompared` event for each shard that has replicas."""

    async def record_takeovers(self) -> None:
        """Stop testing whether replaced primaries still serve, and record the result.

        `watch_takeovers` starts that test.
        """

    async def record_doubts(self) -> None:
        """Record evictions, and a `BlindSpot` for each part that could not be observed."""

    async def audit(self) -> None:
        """Collect evidence that is complete only after the last write, such as a transaction
        log.
        """

    def restores(self, logs: Mapping[str, str | None]) -> Sequence[SnapshotRestored]:
        """Return the recoveries from a snapshot and a transaction log that the logs report."""
        return ()

    def bug_hits(self, logs: Mapping[str, str | None]) -> int | None:
        """Return a lower bound on how often the deliberate bug was triggered, given the logs of
        all processes; None if that is unknown."""
        return None

    def observed_invariants(self) -> InvariantsObserved | None:
        """Return what a simulated target's observer of global invariants has found, with times by
        `env.now()`; None without an observer. Also called if the run was aborted."""
        return None

    async def reload_files(self, nodes: Sequence[str]) -> Sequence[FileReloaded]:
        """Make simulated real servers load their files, and compare the result with their data.
        The run's last observation, because it replaces the data and may stop a server."""
        return ()

    async def delete_keys(self, keys: Sequence[str], prefix: str) -> None:
        """Delete the run's keys from servers that the harness did not start."""
        if keys:
            self.run.tell(f"the test keys were not deleted; their prefix is {prefix}")


# --- optional operations


class Operations(Database, ABC):
    """A group of operations that some faults require. A database supports the group if it has the
    methods; as in `collections.abc`, it need not inherit them. All raise `EnvironmentFailed`."""

    @classmethod
    def __subclasshook__(cls, other: type) -> bool:
        # Only the subclasses of `Operations` that the harness defines are matched by their methods.
        # A user's own subclass gets the ordinary `issubclass` test.
        methods = cls.__abstractmethods__
        if methods and cls.__module__.startswith("harness."):
            return all(hasattr(other, method) for method in methods)
        return NotImplemented  # type: ignore[no-any-return]


class Failover(Operations):
    """A database that supports manual failover."""

    @abstractmethod
    async def promote(self, node: str) -> dict[str, Any]:
        """Make a replica the primary of its shard.

        The old primary is contacted only if `Features.hands_over` is set.

        Returns:
            A dict with the `old` and `new` primary, and their `old_offset` and `new_offset`.
        """

    @abstractmethod
    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        """Make nodes replicas of their shard's primary; return the nodes that were reached."""


class HandsOver(Operations):
    """A database that supports planned failover to a replica that has caught up."""

    @abstractmethod
    async def hand_over(self, node: str) -> dict[str, Any]:
        """Transfer leadership to a replica. Return a dict in the format of `Failover.promote`."""


class TakesOver(Operations):
    """A database that supports failover without an election."""

    @abstractmethod
    async def take_over(self, node: str) -> dict[str, Any]:
        """Make a replica declare itself the primary. Return the details of the failover."""


class Upgradable(Operations):
    """A database that supports rolling upgrades of the processes in `Features.upgradable`."""

    @abstractmethod
    def upgrade(self) -> str:
        """Use the next version for every later restart, and return that version."""


class ChangesAddresses(Operations):
    """A database whose nodes can learn that a node has a new address."""

    @abstractmethod
    def why_addresses_are_fixed(self) -> str | None:
        """Return why this configuration does not support new addresses, or None if it does."""

    @abstractmethod
    async def restart_at_new_address(self, node: str) -> None:
        """Start a node whose address has changed, and make the other processes use that address.

        It is called again after an error, so the node may already be running.
        """


class MovesSlots(Operations):
    """A database that supports slot migration between shards."""

    @abstractmethod
    async def move_slots(self, first: int, last: int, shard: str) -> None:
        """Start migrating a range of slots from one shard to `shard`."""

    @abstractmethod
    async def moves_under_way(self) -> list[str]:
        """Describe the migrations that have neither finished nor been rolled back."""

    @abstractmethod
    async def owners(self, node: str) -> Sequence[tuple[int, int, str]]:
        """Return a node's slot map as sorted (first slot, last slot, shard)."""

    @abstractmethod
    async def keys_in(self, node: str, slots: Sequence[int]) -> int:
        """Return how many keys a primary has in some slots, whether or not it owns them."""


class ChangesMembers(MovesSlots):
    """A database that supports adding and removing nodes and shards."""

    @abstractmethod
    async def leave(self, node: str) -> None:
        """Remove a stopped node from its shard. Removing the last node removes the shard, which
        must not own slots then."""

    @abstractmethod
    async def join(self, node: str, shard: str | None) -> str:
        """Start a removed node as a replica of `shard`, or with None as the primary of a new shard
        without slots. Return the shard."""


class Reconfigurable(Operations):
    """A consensus group whose members can be removed and added while it runs.

    A change that raises, or that the harness cancels, may still take effect. The harness then
    repeats the call, so both methods must be idempotent. It changes one member at a time.
    """

    @abstractmethod
    async def remove_member(self, node: str) -> None:
        """Remove a node, which may be running and may be the leader. Return only when the removal
        is committed, because the harness then kills the node and erases its data."""

    @abstractmethod
    async def add_member(self, node: str) -> None:
        """Add a node that was removed, killed and erased as a new member, and start it unless it
        is running. The harness then waits for `ready`, and repeats the call if the node exits."""


class ProposesRemovals(Operations):
    """A `Reconfigurable` database in which a chosen node can be asked to remove a member."""

    @abstractmethod
    async def removal_request(self, node: str, via: str) -> Callable[[], Awaitable[object]] | None:
        """Return a function that asks `via` once to remove `node`, or None if it is not a member.

        The function is called while `via` has no quorum, so look up the member's ID beforehand.
        """


class MovesReplicas(Operations):
    """A database that supports moving a replica, with its data, to another shard."""

    @abstractmethod
    async def move_replica(self, node: str, shard: str) -> None:
        """Make a replica follow the primary of a shard."""


class HasBus(Operations):
    """A database with separate links for gossip and elections, which can be partitioned alone."""

    @abstractmethod
    def bus_links(self) -> set[tuple[str, str]]:
        """Return the cluster bus links as directed pairs, with ends named by `link_end_names`."""


class HasLog(Operations):
    """A database with a replicated transaction log in separate processes (`Features.azs`)."""

    @abstractmethod
    async def readmitted(self, process: str) -> bool:
        """Return whether a log replica that was wiped is a voting member again."""


class HasLogLeader(Operations):
    """A database that reports which replica of its transaction log (`HasLog`) is the leader."""

    @abstractmethod
    async def log_leader(self, shard: str) -> str | None:
        """Return the leader of a shard's log, or None during an election."""


class LegalAction(NamedTuple):
    """Something that a simulated process may do now without breaking any guarantee.

    Attributes:
        name: The kind of action, such as `step-down`.
        outcome: Follows the process's name in reports, such as `stepped down`.
        take: Takes or begins the action. It is called as a step of the process.
        exits: The process then exits with code 0, and the harness restarts it.
    """

    process: str
    name: str
    outcome: str
    take: Callable[[], object]
    exits: bool = False


class HasLegalActions(Operations):
    """A simulated database whose processes can be made to act early, by the fault `buggify`."""

    @abstractmethod
    def legal_actions(self) -> Sequence[LegalAction]:
        """Return the actions that the processes can take in their present states."""


TARGETS = Group[type[Database]]("harness.targets")
