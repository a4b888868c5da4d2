"""The longest loss windows that a run's schedule allowed. Times are in ns.

A restart or a failover can lose only the writes since the primary last started, and a partition
only those that the primary accepted while it was cut off.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Failover, Primaries, primary_at
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded


class Exposure(NamedTuple):
    """The period whose writes on one node an event could have lost.

    Attributes:
        set_by: The option that determines the length of the period.
    """

    node: str
    since: int
    until: int
    set_by: Literal["rest", "hold", "interval"]


def loss_exposures(recorded: Recorded) -> list[Exposure]:
    """Return an exposure for each restart of a primary, and for each failover."""
    failovers = (_of_failover(each, recorded) for each in Primaries.of(recorded).failovers)
    return [*_of_restarts(recorded), *filter(None, failovers)]


def _restarts(recorded: Recorded) -> Faults:
    return Faults.of(recorded).effective().where(lambda each: not each.facts.keeps_memory)


def _of_restarts(recorded: Recorded) -> Iterator[Exposure]:
    primaries = Primaries.of(recorded)
    has_primaries = any(primaries.terms.values())
    for fault in _restarts(recorded):
        for node in sorted(fault.victims):
            terms = primaries.terms.values()
            is_primary = any(primary_at(each, fault.began) == node for each in terms)
            if is_primary or not has_primaries:
                since = _accepting_since(node, fault.began, recorded)
                yield Exposure(node, since, fault.injected, "rest")


def _accepting_since(node: str, time: int, recorded: Recorded) -> int:
    """Return when a node last started or was promoted, before a time."""
    starts = [_restarted_at(each) for each in _restarts(recorded).on(node) if each.began < time]
    promotions = [each.time for each in Primaries.of(recorded).failovers if each.new == node]
    return max((each for each in (*starts, *promotions) if each <= time), default=0)


def _restarted_at(fault: FaultSpan) -> int:
    return fault.healing if fault.facts.has("down") and fault.healing else fault.injected


def _of_failover(failover: Failover, recorded: Recorded) -> Exposure | None:
    """Return None for the replacement of a stopped primary, whose restart has the exposure."""
    old, time = failover.old, failover.time
    faults, since = Faults.of(recorded).effective(), _accepting_since(old, time - 1, recorded)
    active = faults.possibly_active(time - PROMOTION_DETECTION_DELAY_NS, time)
    is_forced = bool(active.where(lambda each: each.facts.moves_primary))
    is_killed = bool(active.on(old).tagged("kills"))
    # An election that a partition began can end after the partition.
    suspects = active if is_forced or is_killed else faults.possibly_active(since, time)
    if cuts := [each for each in suspects if (old, failover.new) in each.blocked_links]:
        if is_forced:
            return Exposure(old, cuts[-1].injected, time, "interval")
        return Exposure(old, cuts[-1].injected, cuts[-1].healing or recorded.ended_at, "hold")
    return None if is_killed else Exposure(old, since, time, "rest")
