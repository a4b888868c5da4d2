"""Finds the write that a violation lacks, and the event after which it was missing."""

from typing import NamedTuple

from harness.account.loss_causes import Cause, MissingWrite, Visit, cause_of_loss, earlier_events
from harness.account.migrations import slots_of
from harness.account.primary_changes import Change
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.judging.violation_time import (
    COUNTER_TYPES,
    LossWindow,
    endpoints,
    increment_behind,
    loss_window,
    loss_window_of,
    overwrites,
    value_presence,
    write_of,
)
from harness.judging.violations import Violation
from harness.violations.wording import node_of


class ViolationCause(NamedTuple):
    """The cause of a violation.

    Attributes:
        write: None for a violation that is about no single write, such as a wrong total.
        is_confirmed: Whether the run's write concern confirmed the write; None if that is unknown.
    """

    cause: Cause
    write: MissingWrite | None = None
    is_confirmed: bool | None = None

    @property
    def slots(self) -> frozenset[int]:
        """The hash slots of the missing write; empty if they are not known."""
        return self.write.slots if self.write else frozenset()

    @property
    def replacement(self) -> Change | None:
        """The failover that had replaced a primary before it accepted the lost write, if any."""
        write, events = self.write, self.cause.events
        if write is None or not write.is_lost or len(events) != 1:
            return None
        (event,) = events
        if not isinstance(event, Change) or event.old != write.written.node or not event.new:
            return None
        return event if event.time < write.written.sent else None


def cause_of(violation: Violation, recorded: Recorded) -> ViolationCause:
    ends = endpoints(violation, recorded)
    window = ends and loss_window_of(violation, *ends, recorded)
    if ends and window:
        first, exposing = ends
        pair = _write_shown_by(first, violation, recorded)
        if pair is not None and (holder := window.node or node_of(pair)):
            # An unacknowledged write took effect before the first read that shows it.
            executed_by = pair.outcome.time if pair.type == "ok" else first.outcome.time
            written = Visit(node_of(pair) or holder, pair.invoke.time, executed_by)
            read = None if exposing == first else exposing
            write = _missing_write(written, window, read, is_lost=violation.rank == "lost")
            is_scalar = violation.id in COUNTER_TYPES or overwrites(pair)
            write = write._replace(slots=slots_of(pair, recorded), may_be_overwritten=is_scalar)
            # An application sends its own WAITs, whose broken promises the check `waited` reports.
            is_confirmed = pair.type == "ok" and not recorded.is_traffic
            return ViolationCause(cause_of_loss(write, recorded), write, is_confirmed)
    if violation.id == "loss-window":
        write = _lost_write(recorded.by_index[violation.operations[0].index], recorded)
        return ViolationCause(cause_of_loss(write, recorded), write, is_confirmed=True)
    end = recorded.ended_at if violation.end_ns is None else violation.end_ns
    return ViolationCause(earlier_events(end, recorded))


def _write_shown_by(first: Pair, violation: Violation, recorded: Recorded) -> Pair | None:
    """Return the missing write, which the first operation of a violation made or observed."""
    if violation.id in COUNTER_TYPES:
        return increment_behind(first, recorded)
    # If a delivery was undone, the missing write is the delivery, and not the element's push.
    # An application's counterexample begins with the lost write, whatever its command.
    is_write = first.invoke.f == "pop" or (recorded.is_traffic and violation.rank == "lost")
    if is_write or violation.id == "lost-update":
        return first
    return write_of(violation.value, first, recorded)


def cause_of_write(lost: Pair, recorded: Recorded) -> Cause:
    """Return the cause of an acknowledged write that the final reads lack."""
    return cause_of_loss(_lost_write(lost, recorded), recorded)


def _lost_write(lost: Pair, recorded: Recorded) -> MissingWrite:
    window = loss_window(value_presence(None, lost), lost, None, recorded)
    written = Visit(node_of(lost) or "", lost.invoke.time, lost.outcome.time)
    return _missing_write(written, window, None, is_lost=True)._replace(
        slots=slots_of(lost, recorded)
    )


def _missing_write(
    written: Visit, window: LossWindow, exposing: Pair | None, *, is_lost: bool
) -> MissingWrite:
    missed = None
    if exposing is not None and (reader := node_of(exposing)):
        missed = Visit(reader, exposing.invoke.time, exposing.outcome.time)
    # The window begins when the holder's operation was sent. An earlier term of the holder is the
    # safe choice, because it rules out fewer events.
    held = Visit(window.node or written.node, window.since, max(window.since, written.answered))
    return MissingWrite(written, held, window.until, missed, is_lost)
