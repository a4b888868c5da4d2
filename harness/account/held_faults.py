"""The part of an outage that the harness itself prolonged, by keeping a fault in effect."""

from __future__ import annotations

from collections.abc import Sequence

from harness.account.faults import Faults
from harness.account.intervals import Window, merged
from harness.account.outages import Outage
from harness.account.service import reconnects_at_once
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded
from harness.spec import NONE


def ended_by_healing(recorded: Recorded) -> Faults:
    """Select the faults that stay in effect until the harness heals them."""

    def lasts(fault: FaultSpan) -> bool:
        is_brief = fault.facts.has("momentary", "replaced") or reconnects_at_once(fault)
        return fault.healing is not None and not is_brief and not fault.is_request

    return Faults.of(recorded).injected().where(lasts)


def held_windows(recorded: Recorded) -> list[Window]:
    """Return the periods that --max-unavailable does not count, in time order.

    A database that cannot fail over has to wait until the harness brings its primary back or
    promotes a replica. That wait counts only if the user chose its length.
    """
    record = recorded.record
    if record is None or record.survives_node_loss:
        return []
    spec = record.spec
    if spec.nemesis == NONE or spec.plan or spec.hold_s or spec.interval_s:
        return []
    promotions = [each.began for each in Faults.of(recorded).injected() if each.facts.moves_primary]
    held = []
    for fault in ended_by_healing(recorded):
        healing = fault.healing or fault.began
        promoted = min((at for at in promotions if fault.began < at < healing), default=None)
        is_replica = fault.details.get("was_primary") is False and len(record.nodes) != 1
        if promoted is not None:
            held.append((fault.began, promoted))
        elif fault.facts.has("down", "paused") and not is_replica:
            held.append((fault.began, healing))
    return merged(held)


def after_healing(outage: Outage, held: Sequence[Window]) -> Outage:
    """Return an outage whose bounds cover only its longest part outside the `held` periods."""
    since, until = outage.window
    if not any(start < until and since < end for start, end in held):
        return outage
    proven = _longest_part(since, since + outage.proven, held)
    possible = outage.possible
    if possible is not None and outage.at_most is not None:
        recovered = outage.recovered or until
        possible = min(possible, _longest_part(recovered - outage.at_most, recovered, held))
    return outage._replace(proven=proven, possible=possible, at_most=possible)


def _longest_part(since: int, until: int, held: Sequence[Window]) -> int:
    longest = 0
    for start, end in held:
        longest, since = max(longest, min(start, until) - since), max(since, end)
    return max(longest, until - since)
