"""The interface of a target, the system under test.

A target is a class that takes an `Environment` and `TargetOptions`, registered by an entry point in
the group `harness.targets`, or given as `module:Class`. Every target implements `Target`; optional
capabilities are protocols of their own.

So a database of the user's needs few methods, and a fault can tell before the run whether the
target is able to have it. With one big class whose methods may raise, that would come to light when
the fault is injected, in a run that then has tested nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol, runtime_checkable

import msgspec

from harness.history.events import (
    DifferentKey,
    Digests,
    Evicted,
    LogEntry,
    NodeRole,
    SlotsRepaired,
)
from harness.history.record import Promise, TargetInfo
from harness.host import Address
from harness.redis.client import Credentials, RedisConnection
from harness.registry import load
from harness.topology import Topology

__all__ = [
    "ChangesMembers",
    "DifferentKey",
    "Digests",
    "Disturbance",
    "Evicted",
    "Evicts",
    "Failover",
    "FailsOver",
    "HandsOver",
    "HasAudit",
    "HasBugs",
    "HasBus",
    "HasInvariants",
    "HasLease",
    "HasLog",
    "HasRepairs",
    "LogEntry",
    "MakesPromises",
    "MovesByHand",
    "MovesReplicas",
    "MovesSlots",
    "NodeRole",
    "Promise",
    "ReportsDoubts",
    "SlotsRepaired",
    "TakesCommands",
    "TakesOver",
    "Target",
    "TargetInfo",
    "TargetOptions",
    "TellsLag",
    "TellsRoles",
    "TellsSettings",
    "Volatile",
    "WatchedBySentinels",
    "bugs_of",
]

# What a fault disturbs, and a target or a workload depends on. `clock-rate`: the rate of monotonic
# clocks, which leases depend on; `wall-clock`: the time of day, which expiry depends on.
Disturbance = Literal["links", "processes", "disks", "roles", "clock-rate", "wall-clock"]


@dataclass(frozen=True, kw_only=True)
class TargetOptions:
    """`binary`: the server to run. `program`: the command that starts one of the user's, see
    `StartedByCommand`. `options`: passed to the server. `timeout_s`: per operation.
    `bug`: one of those of a `HasBugs` target. `given`: the addresses that the user gave, by which a
    target that `Discovers` has found its nodes."""

    binary: str | None = None
    program: str | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    credentials: Credentials = field(default_factory=Credentials)
    timeout_s: float = 1.0
    bug: str | None = None
    given: Sequence[Address] = ()


@runtime_checkable
class Discovers(Protocol):
    """A class of targets that finds servers which already run by asking some of them, or others."""

    def nodes_behind(self, given: Sequence[Address], credentials: Credentials) -> Sequence[Address]:
        """Return the addresses of all nodes. Raises `UsageError`, `Unreachable`."""
        ...


@runtime_checkable
class StartedByCommand(Protocol):
    """A class of targets whose servers may be others, which a command of the user's starts.
    `by_command`: the class for them."""

    by_command: type[Target]


@runtime_checkable
class LeavesToSentinels(Protocol):
    """A class of targets whose servers Sentinels may watch, who then decide which one is the
    primary. `by_sentinels`: the name of the target that leaves it to them."""

    by_sentinels: str


@runtime_checkable
class Target(Protocol):
    """The system under test, in an environment.

    `promises`: its guarantees: "replica-prefixes", reads of each replica are growing prefixes;
    "fenced", a node that is not the primary refuses operations meant for it; "closes-when-down", a
    node closes a connection on which it has said that the cluster is down; and "log", its log can
    be audited. `depends_on`: the parts of the environment on which its correctness may depend;
    faults in other parts can't affect it. `alarms`: texts that indicate a crash if they are in the
    log of a process; `damage`: those that indicate that it found its data damaged, which only
    faults of disks explain. `clock_error_ms`: by how much the times of its nodes may be wrong when
    no fault changes their clocks.
    """

    name: str
    promises: frozenset[str]
    depends_on: frozenset[Disturbance]
    alarms: Sequence[str]
    damage: Sequence[str]
    clock_error_ms: int

    async def start(self) -> None:
        """Start every node and wait until the target serves; raises `UsageError` when a node
        refuses its options, `EnvironmentFailed` when it does not come up."""
        ...

    async def restart(self, node: str) -> None:
        """Start a node that is dead, in the role that it should have now."""
        ...

    async def settle(self, timeout_s: float) -> None:
        """Wait until every node is up and linked; raises `EnvironmentFailed`."""
        ...

    def topology(self) -> Topology:
        """Return the shards as they are now, as far as it is known; before `start`, without
        primaries."""
        ...

    def tolerates(self, out: set[str], cut: set[tuple[str, str]]) -> bool:
        """Return whether it keeps its data, and can continue, while these processes are out of
        action and these directed links are cut."""
        ...

    def links(self, topology: Topology) -> set[tuple[str, str]]:
        """Return the directed links that are in use with such a topology."""
        ...

    def open_to(self, node: str, client_host: str, *, readonly: bool = False) -> RedisConnection:
        """Return a new connection to a node. `readonly`: for reads, whatever role it has."""
        ...

    async def close(self) -> None:
        """Close what the target itself has opened. The environment stops the processes."""
        ...

    def describe(self) -> TargetInfo:
        """Return the description of the target for the results."""
        ...


@runtime_checkable
class Failover(Target, Protocol):
    """A target with an operator's failover. `hands_over`: the primary itself performs it."""

    hands_over: bool

    async def promote(self, node: str) -> dict[str, Any]:
        """Make a replica the primary of its shard without asking the old one; clients follow.

        Return what was observed: `old` and `new` primary, `old_offset`, `new_offset`.
        """
        ...

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        """Make these nodes replicas of the present primary of their shard; return those that were
        reached."""
        ...


@runtime_checkable
class HandsOver(Target, Protocol):
    """A target whose primaries hand over to a replica that has everything, when told to."""

    async def hand_over(self, node: str) -> dict[str, Any]:
        """Have the primary hand over to a replica of its shard; return what was observed. Raises
        `EnvironmentFailed`, also if it remains the primary."""
        ...


@runtime_checkable
class TakesOver(Target, Protocol):
    """A target whose replicas can make themselves the primary without a vote."""

    async def take_over(self, node: str) -> dict[str, Any]:
        """Have a replica do so; return what was observed. Raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class TakesCommands(Target, Protocol):
    """A target whose nodes take an operator's commands."""

    options: TargetOptions

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        """Return a node's reply, by the control path. Raises `EnvironmentFailed` if there is none
        in time, or if it is an error."""
        ...


@runtime_checkable
class ReconnectsSlowly(Target, Protocol):
    """A target whose servers, if they are not ours, may take long to notice that a link is dead.
    `relinks_ms`: how long, by their own settings; 0 for ours."""

    relinks_ms: int


@runtime_checkable
class TellsRoles(Target, Protocol):
    """A target whose nodes can be asked for their roles while clients use them."""

    async def roles(self) -> Sequence[NodeRole]:
        """Return what each node says now, on the control path."""
        ...


@runtime_checkable
class TellsLag(Target, Protocol):
    """A target whose replicas can be behind their primaries, by so many of `lag_unit`."""

    lag_unit: str

    async def lag(self) -> Mapping[str, int]:
        """Return by how much each replica is behind, as far as that is known. Where nodes tell it
        with their roles, for which they are asked just before, nobody is asked again."""
        ...


@runtime_checkable
class ReportsDoubts(Target, Protocol):
    """A target that may notice reasons why no run against it can be valid."""

    async def doubts(self) -> list[str]:
        """Return the reasons, in words; called at the end of a run."""
        ...


@runtime_checkable
class MakesPromises(Target, Protocol):
    """A target that says what it promises under faults. Of any other all claims are judged."""

    def promise_under(self, fault: str, disturbs: Collection[Disturbance], /) -> Promise | None:
        """Return the guarantee under a kind of fault, or None to be checked as usual. `disturbs`
        is empty if the effect of the fault is unknown, as for --fault-command."""
        ...


@runtime_checkable
class Evicts(Target, Protocol):
    """A target whose servers may have been told to drop keys when their memory is full."""

    async def evicted(self) -> Sequence[Evicted]:
        """Return what they have dropped since `start`; called at the end of a run."""
        ...


@runtime_checkable
class MarksPoints(Target, Protocol):
    """A target whose processes say when they do something rare, see `harness.points`."""

    marks_points: bool


@runtime_checkable
class MarksTakeovers(Target, Protocol):
    """A target whose primaries never serve at the same time, and whose nodes reach the point
    `takeover_point` just before they begin to."""

    takeover_point: str


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """Faults under which the bugs of a target are hunted. `nemesis`: as --nemesis. `nodes`,
    `options`: of the target, beside those of all runs. `broken`: the claims that the target breaks
    under them as it is, which prove nothing. `workloads`: those that suit them best; a hunt begins
    with each. `paced`: fields of the specification of a short run, see `Pace`. `bounds`: those
    that say what the target promises under just these faults and settings, such as
    `max_unavailable_s`; nothing more is drawn for such a trial. `storm`: as --storm."""

    nemesis: str
    nodes: int | None = None
    options: Mapping[str, str] = {}
    broken: frozenset[str] = frozenset()
    workloads: Sequence[str] = ()
    paced: Mapping[str, Any] = {}
    bounds: Mapping[str, Any] = {}
    storm: bool = False


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """How a simulated target gets through a cycle of faults in about a second. `options`: with
    which it recovers that soon. `interval_s`: between the steps of a cycle; long enough for another
    node to take over."""

    interval_s: float
    options: Mapping[str, str] = {}


class Weakness(msgspec.Struct, frozen=True, kw_only=True):
    """What a target breaks by design under any of some `faults`, if it has not all options in
    `unless`. `keeps`: the claims that it keeps even so; each other one proves nothing then."""

    faults: frozenset[str]
    keeps: frozenset[str]
    unless: Mapping[str, str] = {}


class Hunting(msgspec.Struct, frozen=True, kw_only=True):
    """How bugs of a target are hunted.

    `workloads`: those that come first. `trials`: the faults that are drawn most often; each
    workload begins with the `first` so many. `pace`: if simulated runs may be short. `options`:
    of the target; those with which it recovers soon let a run have more faults. `domains`: by
    option, other values with which a run may go where it has not been. `settings`: the same for
    fields of a specification, in place of the usual values. `lacks`: the workloads for which it
    lacks commands. `weaknesses`: what it does not promise, by faults."""

    workloads: Sequence[str] = ()
    trials: Sequence[Trial] = ()
    first: int = 1
    pace: Pace | None = None
    options: Mapping[str, str] = {}
    domains: Mapping[str, Sequence[str]] = {}
    settings: Mapping[str, Sequence[Any]] = {}
    lacks: frozenset[str] = frozenset()
    weaknesses: Sequence[Weakness] = ()

    def breaks(self, claim: str, faults: Collection[str], options: Mapping[str, str]) -> bool:
        """Return whether the target breaks a claim by design. `faults`: the kinds of a run's
        plan, and `failover` if servers have replaced a primary by themselves; `options`: those that
        it was given. No weakness covers a crash."""
        return claim != "crashes" and any(
            claim not in weak.keeps
            and not weak.faults.isdisjoint(faults)
            and not (weak.unless and weak.unless.items() <= options.items())
            for weak in self.weaknesses
        )


@runtime_checkable
class HasBugs(Target, Protocol):
    """A target into which deliberate bugs can be put, to see whether a run finds them. `bugs`: what
    each does wrong, by name. `hunting`: how they are hunted, all in the same way."""

    bugs: Mapping[str, str]
    hunting: Hunting

    def bug_hits(self, logs: Mapping[str, str | None]) -> int:
        """Return how often the bug of the run had an effect in the code, at least; called at the
        end. `logs`: of the processes."""
        ...


def bugs_of(target: str) -> Mapping[str, str]:
    """Return what the deliberate bugs of a registered target do wrong, by name; none if it is not
    `HasBugs`. Raises `UsageError` for an unknown target."""
    found: Mapping[str, str] = getattr(load("harness.targets", target), "bugs", {})
    return found


def hunting_of(target: str, program: str | None = None) -> Hunting:
    """Return the `hunting` attribute of a target's class, or the default. `program`: the value of
    --command, whose server has its own options and weaknesses. Raises `UsageError`."""
    kind = load("harness.targets", target)
    if program is not None:
        kind = getattr(kind, "by_command", kind)
    found: Hunting = getattr(kind, "hunting", Hunting())
    return found


@runtime_checkable
class HasInvariants(Target, Protocol):
    """A target whose processes check rules about themselves, and end when one is broken.
    `broken_invariant`: how the last line of the log of such a process begins; the rest of the line
    says in a sentence what is wrong."""

    broken_invariant: str


@runtime_checkable
class Volatile(Target, Protocol):
    """A target that may be set up to lose data when its processes are killed. `volatile`: that it
    is, and what to give instead, in words; None if it keeps all that it acknowledged. Known when it
    has started."""

    @property
    def volatile(self) -> str | None: ...


@runtime_checkable
class TellsSettings(Target, Protocol):
    """A target whose servers, if they run already, are asked for settings. `found_settings`: by
    node; known when it has started."""

    found_settings: Mapping[str, Mapping[str, str]]


@runtime_checkable
class SuggestsOptions(Target, Protocol):
    """A target that can be set up to lose less. `remedies`: sentences that say how, given the kinds
    of fault of a run."""

    def remedies(self, faults: Collection[str], /) -> Sequence[str]: ...


@runtime_checkable
class WaitsToFailOver(Target, Protocol):
    """A target that can be set up to replace a primary sooner. `sooner`: a sentence that says how;
    empty if it can't."""

    @property
    def sooner(self) -> str: ...


@runtime_checkable
class Upgradable(Target, Protocol):
    """A target of which nodes of two versions may run beside each other. `upgradable`: the
    processes that have a version."""

    @property
    def upgradable(self) -> Sequence[str]: ...

    def upgrade(self) -> str:
        """Have every process that is started from now on run the next version; return that."""
        ...


@runtime_checkable
class MovesSlots(Target, Protocol):
    """A target with several shards, between which slots can move."""

    async def move_slots(self, first: int, last: int, shard: str) -> None:
        """Begin to move slots, which belong to one shard, to another one. Raises
        `EnvironmentFailed`."""
        ...

    async def moves_under_way(self) -> list[str]:
        """Return, in words, the moves that have neither ended nor been taken back."""
        ...

    async def owners(self, node: str) -> Sequence[tuple[int, int, str]]:
        """Return (first slot, last slot, shard), in order, as a node says. Raises
        `EnvironmentFailed`."""
        ...

    async def keys_in(self, node: str, slots: Sequence[int]) -> int:
        """Return how many keys of some slots a primary has, whether or not its shard owns them.
        Raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class MovesByHand(MovesSlots, Protocol):
    """A target whose slots the harness moves itself, command by command."""

    def unfinished_moves(self) -> list[str]:
        """Return, in words, the moves that it still makes, without those that nodes refuse."""
        ...


@runtime_checkable
class HasRepairs(Target, Protocol):
    """A cluster with an operator who gives slots that lost their owner to a shard again. `repairs`:
    what he did so far, with times as `Environment.now` returns them."""

    @property
    def repairs(self) -> Sequence[SlotsRepaired]: ...


@runtime_checkable
class ChangesMembers(MovesSlots, Protocol):
    """A target whose shards get and lose nodes while it runs, and which gets and loses shards."""

    async def leave(self, node: str) -> None:
        """Take a node, which has been stopped, out of its shard. The shard ends with its last node,
        and must not own slots then. Raises `EnvironmentFailed`."""
        ...

    async def join(self, node: str, shard: str | None) -> str:
        """Start a node that has left: as a replica of a shard, or for None as the primary of a new
        one, which owns no slots yet. Return the shard. Raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class MovesReplicas(Target, Protocol):
    """A target whose replicas can go to another shard as they are, with their data."""

    async def move_replica(self, node: str, shard: str) -> None:
        """Have a replica follow the primary of a shard. Raises `EnvironmentFailed`."""
        ...


@runtime_checkable
class HasBus(Target, Protocol):
    """A cluster whose nodes tell each other, and vote, on links of their own: the cluster bus."""

    def bus_links(self) -> set[tuple[str, str]]:
        """Return the directed pairs of nodes that it joins, as `link_on` names its ends."""
        ...


@runtime_checkable
class FailsOver(Target, Protocol):
    """A target that replaces a primary by itself. `failover_ms`: how long the old one must be away
    for that, about; 0 if it is not known."""

    @property
    def failover_ms(self) -> int: ...


@runtime_checkable
class WatchedBySentinels(Target, Protocol):
    """A target whose clients ask Sentinels for the primary. `sentinels`: their processes.
    `watched_as`: the name by which they know the primary."""

    sentinels: Sequence[str]

    @property
    def watched_as(self) -> str: ...


@runtime_checkable
class HasLease(Target, Protocol):
    """A target whose primary serves while it has a lease. `lease_ms`: how long one lasts.
    `takeover_ms`: how long after the last renewal another node campaigns."""

    lease_ms: int
    takeover_ms: int


@runtime_checkable
class HasLog(Target, Protocol):
    """A target with a replicated log of its own. `azs`: its processes."""

    azs: Sequence[str]

    async def readmitted(self, process: str) -> bool:
        """Return whether a process of the log that was wiped is a voting member again."""
        ...


@runtime_checkable
class HasSnapshots(Target, Protocol):
    """A target that stores snapshots. `store`: the process that keeps them; None if none does."""

    store: str | None


@runtime_checkable
class HasAudit(Target, Protocol):
    """A target whose logs can be read from outside."""

    async def audit(self) -> tuple[list[LogEntry], list[Digests]]:
        """Return the entries of all logs, and for each log digests of nodes, copies and snapshots,
        after the last write; `Digests.error` is set if a log could not be read."""
        ...
