"""Which acknowledged writes a failover or a restart discarded, whatever the workload.

A write is doomed if a primary accepted it when it could no longer reach its successor: during a
partition between the two that lasted until the promotion, or after the promotion. It is also doomed
if that primary saves nothing, restarted, and remained the primary. Times are in ns.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.intervals import Window, merged
from harness.account.primaries import POLL_SKEW_NS, Failover, Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.account.stops import Stop, stops_of
from harness.history.columns import OPEN
from harness.history.events import LagSeen
from harness.history.faults import Tag
from harness.history.recorded import Recorded

# Any other fault may make a server save a snapshot, or move its data to another shard.
_SAVE_NOTHING: Final[tuple[Tag, ...]] = (
    "down",
    "restarts",
    "paused",
    "network-partition",
    "stops-or-blocks",
    "cuts-power",
    "clock",
)


class DoomedPeriod(NamedTuple):
    """An interval in which every write that a node accepted was later discarded."""

    node: str
    since: int
    until: int


class DoomedWrites:
    """What the faults, the promotions and the replication lag show about acknowledged writes.

    A target that guarantees fencing has no doomed writes.

    Attributes:
        periods: The periods whose writes are known to be lost.
        is_complete: False if a failover or a restart may have lost writes outside these periods.
    """

    def __init__(self, recorded: Recorded) -> None:
        self.periods: list[DoomedPeriod] = []
        self.is_complete = True
        if recorded.fenced:
            return
        for failover, promotion in PrimaryChanges.of(recorded).followed.items():
            until = None if _may_survive(recorded, failover) else _next_term(recorded, failover)
            if until is None or not (lags := _lags_of(recorded, failover.new)):
                # Without replication offsets, the nodes may share storage or merge their writes.
                self.is_complete = False
                continue
            since = _partitioned_since(recorded, failover, promotion.time)
            if since is None or not any(lag for at, lag in lags if since <= at <= promotion.time):
                since, self.is_complete = promotion.time, False
            self.periods.append(DoomedPeriod(failover.old, since, until))
        for restart in _restarts_of_primaries(recorded):
            self.is_complete = False
            if _has_erased_term(recorded, restart):
                self.periods.append(DoomedPeriod(restart.node, restart.term[0], restart.stop.since))

    @classmethod
    def of(cls, recorded: Recorded) -> DoomedWrites:
        return recorded.derived(cls)


def _may_survive(recorded: Recorded, failover: Failover) -> bool:
    """Return whether a later primary may have inherited the data of a replaced primary.

    Sentinels can leave a replaced primary its replicas, and then promote one of those. The writes
    of the successor are then lost instead.
    """
    primaries = Primaries.of(recorded)

    def history_of(node: str, role: str, time: int) -> str:
        reports = [
            r for r in primaries.roles if (r.node, r.role) == (node, role) and r.since <= time
        ]
        return reports[-1].history if reports else ""

    old_history = history_of(failover.old, "primary", failover.time)
    demotions = [since for since, _ in primaries.reported(failover.old, "replica")]
    for later in primaries.failovers:
        if (
            later.shard != failover.shard
            or later.time <= failover.time
            or later.new == failover.old
        ):
            continue
        inherited = history_of(later.new, "replica", later.time)
        if old_history and inherited:
            if inherited == old_history:
                return True
        elif not any(failover.time - POLL_SKEW_NS <= at <= later.time for at in demotions):
            return True
    return False


def _next_term(recorded: Recorded, failover: Failover) -> int | None:
    """Return the earliest time at which a replaced primary may have been promoted again, or OPEN.

    Returns None if the node may have retained its own data, or if its name is also its successor's.
    """
    if failover.old == failover.new:
        return None
    primaries = Primaries.of(recorded)
    for later, promotion in PrimaryChanges.of(recorded).followed.items():
        if later.new == failover.old and later.time > failover.time:
            demotions = (since for since, _ in primaries.reported(failover.old, "replica"))
            was_demoted = any(failover.time - POLL_SKEW_NS <= at <= later.time for at in demotions)
            return promotion.probably_after if was_demoted or not primaries.roles else None
    return OPEN


def _lags_of(recorded: Recorded, node: str) -> list[tuple[int, int]]:
    """Return (time, lag) for the samples in which a replica's lag was known."""
    return [
        (time, lag)
        for event in recorded.events.of(LagSeen)
        for time, lag in zip(event.what.times, event.what.behind.get(node, ()), strict=False)
        if lag is not None
    ]


def _partitioned_since(recorded: Recorded, failover: Failover, promoted_at: int) -> int | None:
    """Return since when a successor had received nothing from the old primary; None if unknown."""
    partitions = merged(
        fault.certain
        for fault in Faults.of(recorded)
        if fault.certain and (failover.old, failover.new) in fault.blocked_links
    )
    return next((since for since, until in partitions if since <= promoted_at <= until), None)


class _Restart(NamedTuple):
    """A stop of a node during its term as primary, after which it may lack writes."""

    node: str
    term: Window
    successor: str | None
    stop: Stop


def _restarts_of_primaries(recorded: Recorded) -> Iterator[_Restart]:
    for terms in Primaries.of(recorded).terms.values():
        bounds: list[tuple[int, str | None]] = [*terms, (OPEN, None)]
        for (since, node), (until, successor) in zip(terms, bounds[1:], strict=True):
            for stop in stops_of(recorded, node):
                if since <= stop.since < until and not stop.is_pause:
                    yield _Restart(node, (since, until), successor, stop)


def _has_erased_term(recorded: Recorded, restart: _Restart) -> bool:
    """Return whether no node has retained the writes that a primary accepted before its restart."""
    record, (node, (_, term_end), successor, stop) = recorded.record, restart
    if record is None or not record.target.saves_nothing:
        return False
    earlier = Faults.of(recorded).where(lambda each: each.began <= stop.since)
    if not all(each.facts.moves_primary or each.facts.has(*_SAVE_NOTHING) for each in earlier):
        return False
    served = recorded.primary_table.between("began", stop.since).between("ended", high=term_end)
    returned = served.succeeded().where(lambda p: p.outcome.node == node)
    if not returned:
        return False
    # A successor retains the writes, unless it has copied the restarted node.
    returned_at = returned[0].outcome.time
    return successor is None or any(
        returned_at < at < term_end and lag == 0 for at, lag in _lags_of(recorded, successor)
    )
