"""Records the intervals in which a primary was down, and whether it could have been replaced."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Set
from dataclasses import dataclass
from itertools import permutations, product
from typing import Any, Final

from msgspec.structs import replace

from harness.db import Database, describe_error
from harness.environments.pods import ManagesPods
from harness.errors import EnvironmentFailed
from harness.history.event_types.elections import (
    Excuse,
    FailoverAwaited,
    FailoverBlocked,
    FailoverPolicy,
    FailoverStatus,
)
from harness.history.event_types.observations import MONITORS, BlindSpot
from harness.history.fault_timeline import process_at
from harness.nemesis.grudges import blocked_links
from harness.nemesis.system import System
from harness.topology import Shard

POLL_S: Final = 0.2


@dataclass(frozen=True)
class Connectivity:
    """The processes that are out of service, and the directed links that are blocked.

    Attributes:
        passive: The monitors that are in `out` only because they were paused a short time ago.
    """

    out: Set[str]
    blocked: Set[tuple[str, str]]
    passive: Set[str] = frozenset()

    def connects(self, processes: Collection[str]) -> bool:
        return self.out.isdisjoint(processes) and self.blocked.isdisjoint(
            permutations(processes, 2)
        )

    def separates(self, a: str, b: str) -> bool:
        return a in self.out or b in self.out or {(a, b), (b, a)} <= self.blocked

    def voters(self, primary: str, replica: str, monitors: Collection[str]) -> set[str]:
        """Return the majority of monitors that must be able to promote a replica, or an empty set.

        A partial partition has no such majority, because a process that reaches only some of the
        voters can disrupt the elections of a correct database.
        """
        voters = {each for each in monitors if not self.separates(replica, each)} - {primary}
        others = {primary, *monitors} - voters
        is_separate = all(self.separates(a, b) for a, b in product(voters, others))
        is_majority = 2 * len(voters) > len(monitors)
        return (
            voters if is_majority and is_separate and self.connects({replica, *voters}) else set()
        )


@dataclass
class _Term:
    """The state of a shard since its primary last changed.

    Attributes:
        in_sync: The replicas that were connected to the primary when a monitor last reached it.
        was_cut_off: Whether the link to a replica was blocked when the primary last ran.
        wait: The index of the current wait in `FailoverWatch.waits`.
        voters: The monitors that have been connected throughout that wait.
        excused: The index of the current interval in `FailoverWatch.excused`.
        blocked: The index of the current interval in `FailoverWatch.blocked`.
    """

    primary: str
    in_sync: Collection[str] = ()
    was_cut_off: bool = False
    wait: int | None = None
    voters: Set[str] = frozenset()
    excused: int | None = None
    blocked: int | None = None


def _candidates(shard: Shard, term: _Term, policy: FailoverPolicy) -> list[str]:
    """Return the replicas that the database may promote."""
    if policy.candidates is None:
        return [node for node in shard.nodes if node != term.primary]
    return [*(node for node in policy.candidates if node in term.in_sync), *policy.standing]


def _excuse(shard: Shard, term: _Term, policy: FailoverPolicy, state: Connectivity) -> Excuse:
    """Return why no monitors have to replace a primary that is down."""
    running = set(shard.nodes) - {term.primary} - state.out
    if not running:
        return "no-replica"
    candidates = running.intersection(_candidates(shard, term, policy))
    if not candidates:
        return "no-candidate"

    def has_voters(links: Connectivity) -> bool:
        return any(links.voters(term.primary, each, policy.monitors) for each in candidates)

    if has_voters(state):
        return "no-process"
    with_passive = Connectivity(state.out - state.passive, state.blocked)
    return "cooldown" if has_voters(with_passive) else "no-majority"


class FailoverWatch:
    """Samples the stopped processes and the partitions. The check allows for all other faults."""

    def __init__(self, system: System[Any, Database], now: Callable[[], int]) -> None:
        self._system, self._target, self._now = system, system.target, now
        self.waits: list[FailoverAwaited] = []
        self.excused: list[FailoverAwaited] = []
        self.blocked: list[FailoverBlocked] = []
        self._terms: dict[str, _Term] = {}  # by shard
        self._paused_at: dict[str, int] = {}
        self._has_pods = isinstance(system.env, ManagesPods)
        self._failure: BlindSpot | None = None

    def events(self) -> list[FailoverAwaited | FailoverBlocked | BlindSpot]:
        return [*self.waits, *self.excused, *self.blocked, *filter(None, [self._failure])]

    @property
    def saw_primary_down(self) -> bool:
        return bool(self.waits) or any(each.excused != "unconfirmed" for each in self.excused)

    async def run(self) -> None:
        while self._failure is None:
            try:
                await self.sample()
            except Exception as e:  # a user's database may raise anything
                what = f"failovers could not be observed{describe_error(e)}"
                self._failure = BlindSpot(observation=MONITORS, what=what, since=self._now())
            await asyncio.sleep(POLL_S)

    async def sample(self) -> None:
        self._paused_at |= dict.fromkeys(self._system.paused, self._now())
        await asyncio.gather(*map(self._sample_shard, self._target.topology().shards))

    async def _sample_shard(self, shard: Shard) -> None:
        term, policy = self._terms.get(shard.name), self._target.failover_policy(shard)
        if shard.primary is not None and (term is None or term.primary != shard.primary):
            term = self._terms[shard.name] = _Term(shard.primary)
        if term is None:
            return
        wait, term.wait = term.wait, None
        excused, term.excused = term.excused, None
        if policy is None or shard.rival:
            term.blocked = None
            return
        now, age_ns = self._now(), self._target.topology_age_ns()
        state = self._connectivity(policy)
        voters = await self._voters(shard, term, policy, state)
        is_down = await self._is_down(term.primary, policy, state)
        stopped = self._system.down | self._system.paused
        if term.primary not in stopped:
            term.was_cut_off = any((term.primary, each) in state.blocked for each in shard.replicas)
        running = set(policy.monitors) - stopped
        asked = voters or (running - {term.primary} if is_down else running)
        status = await self._target.failover_status(shard, asked) if asked else FailoverStatus()
        self._record_obstacles(shard, term, policy, stopped, is_down=is_down)
        if voters:
            is_required = status.is_due or not await self._may_have_returned(term.primary)
        else:  # only the monitors can report the effect of a user's fault
            is_required = status.is_due and not (state.out or state.blocked)
        if not is_required:
            if is_down or status.reason:
                sample = FailoverAwaited(
                    primary=term.primary,
                    since=now,
                    until=now,
                    timing=policy.timing,
                    status=status,
                    excused=_excuse(shard, term, policy, state) if is_down else "unconfirmed",
                )
                term.excused = self._add_excused(excused, sample)
            return
        voters = voters or set(policy.monitors)
        term.voters &= voters
        if wait is None or 2 * len(term.voters) <= len(policy.monitors):
            wait, term.voters = len(self.waits), voters
            self.waits.append(
                FailoverAwaited(primary=term.primary, since=now, until=now, timing=policy.timing)
            )
        term.wait = wait
        self._extend(wait, now - age_ns, status)

    def _record_obstacles(
        self, shard: Shard, term: _Term, policy: FailoverPolicy, stopped: Set[str], *, is_down: bool
    ) -> None:
        """Extend the current interval until now, and begin another if the obstacles changed."""
        running = set(policy.monitors) - stopped
        obstacles = tuple(self._target.failover_obstacles(shard, running, is_down=is_down))
        now, index, term.blocked = self._now(), term.blocked, None
        if index is not None:
            self.blocked[index] = replace(self.blocked[index], until=now)
        # No remedy brings about a failover while every node and monitor is stopped.
        is_switched_off = bool(shard.replicas) and stopped >= {*shard.nodes, *policy.monitors}
        if not obstacles or is_switched_off:
            return
        # A primary that is only partitioned keeps acknowledging writes.
        is_partitioned = is_down and term.primary not in stopped
        in_sync = set(term.in_sync).intersection(policy.candidates or ())
        is_stale = (
            is_partitioned or term.was_cut_off or bool(set(shard.replicas) - stopped - in_sync)
        )
        if index is None or self.blocked[index].obstacles != obstacles:
            index = len(self.blocked)
            self.blocked.append(
                FailoverBlocked(
                    primary=term.primary,
                    since=now,
                    until=now,
                    obstacles=obstacles,
                    has_stale_replica=is_stale,
                )
            )
        elif is_stale and is_down:  # once the primary has returned, all replicas must catch up
            self.blocked[index] = replace(self.blocked[index], has_stale_replica=True)
        term.blocked = index

    async def _is_down(self, primary: str, policy: FailoverPolicy, state: Connectivity) -> bool:
        """Return whether a fault has stopped a primary, or separates it from most monitors."""
        if primary in self._system.down | self._system.paused:
            return not await self._may_have_returned(primary)
        cut = sum(bool({(primary, m), (m, primary)} & state.blocked) for m in policy.monitors)
        return 2 * cut > len(policy.monitors)

    def _add_excused(self, index: int | None, sample: FailoverAwaited) -> int:
        """Extend the interval at `index` or, for a new excuse or reason, add an interval."""
        if index is not None:
            last = self.excused[index]
            if last.excused == sample.excused:
                self.excused[index] = replace(last, until=sample.until)
                if sample.status.reason in ("", last.status.reason):
                    return index
        self.excused.append(sample)
        return len(self.excused) - 1

    async def _may_have_returned(self, primary: str) -> bool:
        """Return whether a removed pod's replacement runs, although the fault is still active."""
        is_removed = self._has_pods and primary in self._system.down
        return is_removed and await self._system.env.state(primary) != "dead"

    def _extend(self, index: int, until: int, status: FailoverStatus) -> None:
        wait = self.waits[index]
        if wait.status.is_permanent and not status.is_permanent:
            self.waits.append(wait)  # a later report, such as during healing, must not erase this
        if status == FailoverStatus():  # a blocked monitor replies only now and then
            status = replace(wait.status, is_permanent=False)
        self.waits[index] = replace(wait, until=max(wait.until, until), status=status)

    def _connectivity(self, policy: FailoverPolicy) -> Connectivity:
        system, recently = self._system, self._now() - policy.timing.cooldown_ms * 10**6
        passive = {m for m in policy.monitors if self._paused_at.get(m, recently) > recently}
        blocked = {
            (process_at(a), process_at(b))
            for a, b in blocked_links(system.grudge() if system.cuts_nodes else {})
        }
        stopped = system.down | system.paused | system.wiped
        return Connectivity(stopped | passive, blocked, passive - stopped)

    async def _voters(
        self, shard: Shard, term: _Term, policy: FailoverPolicy, state: Connectivity
    ) -> set[str]:
        """Return the monitors that must replace the primary under the current faults, if any."""
        primary = term.primary
        replicas = [node for node in shard.nodes if node != primary]
        if policy.candidates is not None:
            reached = sum(not state.separates(primary, each) for each in policy.monitors)
            if 2 * reached > len(policy.monitors):
                term.in_sync = [node for node in replicas if state.connects((primary, node))]
        # A failover may need any other auxiliary process, such as a coordinator.
        helpers = set(self._system.helpers) - set(policy.monitors)
        for replica in _candidates(shard, term, policy):
            voters = state.voters(primary, replica, policy.monitors)
            needed = {replica, *voters, *helpers}
            if voters and state.connects(needed) and await self._are_running(needed):
                return voters
        return set()

    async def _are_running(self, processes: Collection[str]) -> bool:
        """Return False if one of the processes has crashed, or if that is unknown."""
        env = self._system.env
        exited = {each.process for each in env.exits if not each.expected}
        if self._has_pods:  # their exits are collected only after the run
            exited = set(processes)
        with contextlib.suppress(EnvironmentFailed):
            return all([await env.state(each) != "dead" for each in processes if each in exited])
        return False
