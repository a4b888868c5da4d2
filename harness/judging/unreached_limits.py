"""Marks --max-loss and --max-unavailable as not tested if the run's own schedule kept them.

An outage that ends when the harness heals its fault, or a loss that reaches back to the harness's
previous restart, measures the schedule and not the database. So does an outage that exceeds its
limit only because the harness kept the only server down.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.loss_exposures import Exposure, loss_exposures
from harness.account.loss_windows import LossWindows
from harness.account.lost_writes import known_lost_writes
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, Outage
from harness.account.primaries import Primaries, primary_at
from harness.account.service import POLL_DELAY_NS, reconnects_at_once
from harness.account.write_outages import WriteOutages
from harness.checkers.health.availability import Availability
from harness.checkers.health.outage_limit import imposed_downtime
from harness.checkers.verdict import Checker, Verdict
from harness.history.fault_timeline import FaultSpan
from harness.history.limit_durations import MARGIN, LimitDurations, longest_cycle_s
from harness.history.operations import Pair
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import UnreachedLimit
from harness.violations.checks import check_limited_by
from harness.wording.sentences import join_with_and
from harness.workloads.base import Workload

ADVISED_CYCLES: Final = 3  # a fault with a random victim may miss the primary
# What a schedule without options must change instead, by the option that a generated one has.
_WITHOUT_OPTION: Final = {
    "hold": "keep a fault in effect for {:g} s",
    "rest": "let the primary run for {:g} s before a fault",
    "interval": "wait {:g} s between the partition and the failover",
}
_OF_PARTITIONS: Final = frozenset({"hold", "interval"})  # either one exposes an isolated primary
_ADD_FAULT: Final = "add a fault that restarts or replaces the primary"
_SHORT_EXPOSURES: Final = {
    "hold": "no partition that caused a failover lasted longer than {:.1f} s",
    "rest": "no primary had run for longer than {:.1f} s when it was restarted or replaced",
    "interval": "each forced failover followed its partition within {:.1f} s",
}


def with_unreached_limits(
    checks: Mapping[str, Verdict],
    checkers: Mapping[str, Checker],
    workload: Workload,
    recorded: Recorded,
    record: RunRecord,
) -> dict[str, Verdict]:
    """Return the checks, of which those that passed a limit without testing it say so first."""
    spec, found = record.spec, dict(checks)
    unreached: dict[str, UnreachedLimit | None] = {}
    availability = checkers.get("availability")
    has_passed = "availability" in checks and checks["availability"].valid is True
    if spec.max_unavailable_s and has_passed and isinstance(availability, Availability):
        limit_s, writes = spec.max_unavailable_s, availability.write_outages(recorded)
        outages = [each for _, each in writes.of_database()]
        imposed = _of_imposed_downtime(limit_s, writes, recorded, record)
        unreached["availability"] = imposed or _of_downtime(limit_s, outages, recorded, record)
    name = check_limited_by("max_loss_s", spec)
    if spec.max_loss_s and name in checks and checks[name].valid is True:
        own = checks[name].unreached_limit
        unreached[name] = own or _of_loss(spec.max_loss_s, checks[name], workload, recorded, record)
    elif spec.must_keep and (kept := checks.get("kept-writes")) and kept.is_untested:
        unreached["kept-writes"] = kept.unreached_limit or UnreachedLimit(
            option="--must-keep", why=f"the run saw no {kept.occasion}", remedy=_ADD_FAULT
        )
    for name, limit in unreached.items():
        if limit is not None:
            found[name] = as_unreached(checks[name], limit)
    return found


def as_unreached(check: Verdict, limit: UnreachedLimit) -> Verdict:
    """Return a passed check whose reason begins with the limit that it did not test."""
    why = check.why.removeprefix(f"{check.untested_clause}; ")
    check = replace(check, unreached_limit=limit)
    return replace(check, why=f"{check.untested_clause}; {why}")


def ended_by_healing(recorded: Recorded) -> Faults:
    """Select the faults that stay in effect until the harness heals them."""

    def lasts(fault: FaultSpan) -> bool:
        is_brief = fault.facts.has("momentary", "replaced") or reconnects_at_once(fault)
        return fault.healing is not None and not is_brief and not fault.is_request

    return Faults.of(recorded).injected().where(lasts)


def needs_failover(fault: FaultSpan, record: RunRecord) -> bool:
    """Return whether a database may be expected to end a fault's outage before the healing."""
    facts = fault.facts
    disables = facts.has("down", "paused", "network-partition", "stops-or-blocks")
    stops_all = bool(record.nodes) and fault.victims >= set(record.nodes)
    return (disables or facts.is_opaque) and not facts.has("blocks-clients") and not stops_all


def _duration(fault: FaultSpan) -> int:
    return (fault.healing or fault.injected) - fault.injected


def _of_imposed_downtime(
    limit_s: float, writes: WriteOutages, recorded: Recorded, record: RunRecord
) -> UnreachedLimit | None:
    """Return the limit as not tested if it passed only because `imposed_downtime` is excluded."""
    lengths = [(each, max(each.proven, each.possible or 0)) for _, each in writes.of_database()]
    lengths += [(each, each.proven) for _, each in writes.of_clients()]
    too_long = (each for each, length in lengths if length > round(limit_s * 1e9))
    if not (imposed_ns := max((imposed_downtime(e, recorded) for e in too_long), default=0)):
        return None
    recovery_s = record.spec.max_recovery_s or limit_s
    return UnreachedLimit(
        option="--max-unavailable",
        why=f"the harness itself kept the only server down for {imposed_ns / 1e9:.3f} s",
        remedy=f"choose that time with --hold, or pass --max-recovery {recovery_s:g}s instead",
        changes={"max_unavailable_s": None, "max_recovery_s": recovery_s},
    )


def _of_downtime(
    limit_s: float, outages: Sequence[Outage], recorded: Recorded, record: RunRecord
) -> UnreachedLimit | None:
    lasting, failovers = ended_by_healing(recorded), Primaries.of(recorded).failovers
    faults = lasting.where(lambda each: needs_failover(each, record))
    if not faults or not record.survives_node_loss:
        return None  # longer faults would only show that the harness kept the database down
    delays = []  # from each fault that ended an outage to the start of that outage
    for outage in outages:
        since, until = outage.window
        healed = [f for f in lasting.possibly_active(since, until) if (f.healing or 0) <= until]
        if healed and outage.observed >= RESOLUTION_NS:
            if all(needs_failover(each, record) for each in healed):
                delays.append(max(0, since - max(each.injected for each in healed)))
        elif not healed and (
            outage.observed >= MIN_OUTAGE_NS
            or any(since <= each.time <= until + POLL_DELAY_NS for each in failovers)
        ):
            return None  # the database ended this outage by itself
    on_primary = faults.where(lambda each: _hits_primary(each, recorded) or _is_aimed(each, record))
    long = on_primary.where(lambda each: _duration(each) > limit_s * 1e9)
    if not delays and long.names() == faults.names():
        return None  # the database kept working under each kind of fault
    hold_s = math.ceil(MARGIN * limit_s + math.floor(max(delays, default=0) / 1e9))
    why = "every outage ended when the harness healed a fault"
    if not delays:
        kinds = join_with_and(sorted(faults.names() - long.names()))
        why = f"{kinds} never affected a primary for longer than the limit"
        if not on_primary and max(map(_duration, faults)) > limit_s * 1e9:
            remedy = "aim the fault at a primary, as with --nemesis kill:victim=primary"
            return UnreachedLimit(option="--max-unavailable", why=why, remedy=remedy)
    return schedule_remedy("--max-unavailable", why, "hold", hold_s, record)


def _is_aimed(fault: FaultSpan, record: RunRecord) -> bool:
    """Return whether the user chose a fault's victim, and so asked only about that process."""
    spec = record.spec
    is_chosen = spec.plan is not None or spec.is_background
    return is_chosen or "victim" in spec.fault_parameters.get(fault.fault, {})


def _hits_primary(fault: FaultSpan, recorded: Recorded) -> bool:
    """Return False if a fault is known to have affected only other processes than primaries."""
    named, primaries = fault.victims.union(*fault.blocked_process_links), Primaries.of(recorded)
    known = {primary_at(terms, fault.began) for terms in primaries.terms.values()} - {None}
    return not (named and known and named.isdisjoint(known))


def _of_loss(
    limit_s: float, check: Verdict, workload: Workload, recorded: Recorded, record: RunRecord
) -> UnreachedLimit | None:
    needed = LimitDurations.of(limit_s, None)
    if check.is_untested:  # the run saw no failover or restart
        failover_s = record.asked.failover_timeout_ms / 1000 if record.asked else 0
        partitions = ended_by_healing(recorded).tagged("network-partition")
        hold_s = math.ceil(max(needed.hold_s, 3 * failover_s))
        is_short = partitions and max(map(_duration, partitions)) < hold_s * 1e9
        why = f"the run saw no {check.occasion}"
        if failover_s and is_short:
            return schedule_remedy("--max-loss", why, "hold", hold_s, record)
        return UnreachedLimit(option="--max-loss", why=why, remedy=_ADD_FAULT)
    exposures = loss_exposures(recorded)
    reached: set[str] = {
        each.set_by for each in exposures if each.until - each.since > limit_s * 1e9
    }
    if reached & _OF_PARTITIONS:
        reached |= _OF_PARTITIONS
    short = [each for each in exposures if each.set_by not in reached]
    lost = known_lost_writes(recorded, workload) if short else None
    unlimited = [
        each
        for each in short
        if lost is None or not _database_limited(each, lost, workload, recorded)
    ]
    # A loss that the schedule cut short outweighs the harmless events of the same run.
    cut_short = [each for each in unlimited if _lost_in(each, lost or (), recorded)]
    if not cut_short and (not exposures or len(unlimited) < len(exposures)):
        return None
    option = max(cut_short or unlimited, key=lambda each: each.until - each.since).set_by
    length_s = max(each.until - each.since for each in short if each.set_by == option) / 1e9
    seconds = needed.hold_s if option == "hold" else needed.rest_s
    why = _SHORT_EXPOSURES[option].format(length_s)
    return schedule_remedy("--max-loss", why, option, math.ceil(seconds), record)


def _lost_in(exposure: Exposure, lost: Sequence[Pair], recorded: Recorded) -> list[Pair]:
    """Return the exposed writes that were lost. After a partition, that goes on until demotion."""
    until = exposure.until
    if exposure.set_by != "rest":
        demotions = Primaries.of(recorded).reported(exposure.node, "replica")
        until = next((since for since, _ in demotions if since > until), recorded.ended_at)
    own = (each for each in lost if each.outcome.node == exposure.node)
    return [each for each in own if exposure.since <= each.outcome.time <= until]


def _database_limited(
    exposure: Exposure, lost: Sequence[Pair], workload: Workload, recorded: Recorded
) -> bool:
    """Return whether the database retained, or stopped accepting, some of the exposed writes."""
    node, since, until = exposure.node, exposure.since, exposure.until
    # A request that was in flight at either end proves nothing.
    during = recorded.table.between("began", since + RESOLUTION_NS).between("ended", high=until)
    writes = during.where(lambda p: p.invoke.f not in workload.reads)
    if not (own := _lost_in(exposure, lost, recorded)):
        return bool(writes)  # an idle client shows nothing
    if exposure.set_by == "rest":
        acknowledged = writes.where(lambda p: p.type == "ok" and p.outcome.node == node)
        return not set(acknowledged.column("call")) <= {each.invoke.index for each in own}
    window = LossWindows.of(recorded).measure(own, None)
    end = min(each.outcome.time for each in own) + window.seconds * 1e9
    return window.is_complete and end < until - POLL_DELAY_NS


def schedule_remedy(
    limit: str,
    why: str,
    option: str,
    seconds: float,
    record: RunRecord,
    cycles: int = ADVISED_CYCLES,
) -> UnreachedLimit:
    """Return an unreached limit that the `option` hold, rest or interval would reach."""
    spec = record.spec
    rest_s, hold_s = spec.rest_s or 0, spec.hold_s or 0
    if option == "hold":
        hold_s = seconds
    elif option == "rest":
        rest_s = seconds
    else:  # the partition and the failover each follow one interval
        rest_s = (seconds if spec.rest_s is None else rest_s) + seconds
    length_s = cycles * math.ceil(longest_cycle_s(rest_s=rest_s, hold_s=hold_s))
    remedy = f"pass --{option} {seconds:g}s"
    changes: dict[str, Any] = {f"{option}_s": float(seconds)}
    if spec.runs_once or length_s > spec.time_limit_s:
        remedy += f" --{'time-limit' if spec.application is None else 'for'} {length_s}s"
        changes |= spec.lasting(float(length_s))
    if spec.plan is not None or spec.is_background or spec.storm:
        remedy = _WITHOUT_OPTION[option].format(seconds)
        changes |= {"storm": False, "plan": None, "nemesis": ",".join(record.faults)}
    changes = {} if spec.is_background else changes
    return UnreachedLimit(option=limit, why=why, remedy=remedy, changes=changes)
