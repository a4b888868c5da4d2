"""Finds the promotions and restarts that may have caused a violation.

An excuse covers one event, so a hunt asks about these events, and not about the whole run.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from harness.account.primary_changes import Change, MissingWrite, PrimaryChanges, Restart
from harness.checkers.replication.failover_promises import REPLICATION_FAILOVER, loses_no_write
from harness.history.recorded import Recorded
from harness.judging.restarts import restart_explains
from harness.judging.violation_time import endpoints, loss_window_of, write_of
from harness.judging.violations import Violation
from harness.violations.wording import node_of

STICKY_CLIENTS: Final = "stubborn"


class Causes(NamedTuple):
    """The events that may have caused a violation, in time order.

    Attributes:
        write: The write that is missing; None for a violation that is about no single write. Any
            earlier event may then be its cause, because a wrong total can appear much later.
        is_confirmed: Whether the client got the acknowledgement of `write`.
    """

    events: list[Change | Restart]
    write: MissingWrite | None = None
    is_confirmed: bool = False


def causes_of(violation: Violation, recorded: Recorded) -> Causes:
    changes = PrimaryChanges.of(recorded)
    end = recorded.ended_at if violation.end_ns is None else violation.end_ns
    found = _missing_write(violation, recorded)
    if found.write is None:
        earlier: list[Change | Restart] = [c for c in changes.changes if c.earliest <= end]
        earlier += changes.restarts(end)
        found = Causes(sorted(earlier, key=lambda each: each.earliest))
    if violation.rank == "lost" and not restart_explains(violation, recorded):
        return found._replace(events=[e for e in found.events if isinstance(e, Change)])
    return found


def _missing_write(violation: Violation, recorded: Recorded) -> Causes:
    if (ends := endpoints(violation, recorded)) is None:
        return Causes([])
    first, exposing = ends
    window = loss_window_of(violation, first, exposing, recorded)
    # If a delivery was undone, the missing write is the delivery, and not the element's push.
    is_delivery = first.invoke.f == "pop"
    pair = first if is_delivery else window and write_of(violation.value, first, recorded)
    if window is None or pair is None or not (holder := window.node or node_of(pair)):
        return Causes([])
    acknowledged = pair.outcome.time if pair.type == "ok" else first.outcome.time
    write = MissingWrite(pair.invoke.time, acknowledged, holder, window.since, window.until)
    changes = PrimaryChanges.of(recorded)
    events = changes.may_have_discarded(write)
    if (reader := node_of(exposing)) is not None and violation.rank != "lost":
        time = exposing.outcome.time
        stale = (each for each in changes.changes if changes.made_stale(each, reader, time))
        events += [each for each in stale if each not in events]
    return Causes(events, write, is_confirmed=pair.type == "ok")


def is_ruled_out(violation: Violation, change: Change, recorded: Recorded) -> bool:
    """Return whether a promotion was a planned failover that must not cause such a violation."""
    if not loses_no_write(change, recorded):
        return False
    # Only FAILOVER demotes the old primary before clients are sent to the new primary.
    is_sticky = recorded.record is not None and recorded.record.spec.clients == STICKY_CLIENTS
    if violation.rank == "lost" or (change.command == REPLICATION_FAILOVER and not is_sticky):
        return True
    # An application may write what it has read at the old primary.
    if violation.wrong is None or recorded.is_traffic:
        return False
    shown = [violation.wrong] if violation.type.missing else [o.index for o in violation.operations]
    pairs = (recorded.by_index[index] for index in shown)
    return not any(
        node_of(each) in (change.old, None) and each.outcome.time >= change.earliest
        for each in pairs
    )
