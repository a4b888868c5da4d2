"""Explains whether a run's data loss is expected by design, and how to accept it in CI."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from harness.account.attempts import DescribesWrites
from harness.account.primary_changes import Change
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import CauseRecord, Design, Results, ViolationRecord
from harness.judging.attribution import attribute
from harness.judging.violations import violations
from harness.violations import type_of
from harness.wording.remedies import LOSS_LIMIT, Purpose
from harness.wording.runs import wording_of

_STALE_READS: Final = frozenset({"stale-read", "element-stale-read", "counter-stale-read"})


def with_cause(
    results: Results, record: RunRecord, recorded: Recorded, workload: DescribesWrites
) -> Results:
    """Return the results with the cause of their lost writes, and a warning if that is a bug."""
    found = violations(results, recorded) if results.valid is False else []
    if not found or (found[0].rank != "lost" and found[0].id not in _STALE_READS):
        return results
    spec = replace(record.spec, max_loss_s=None, must_keep=())
    worst, chosen = found[0], attribute(found[0], results, recorded, workload, spec=spec)
    # Advice to tolerate an allowed loss would also hide another loss that is a bug.
    for each in (each for each in found[1:] if each.rank == "lost"):
        if chosen.design is Design.BUG:
            break
        other = attribute(each, results, recorded, spec=spec)
        if other.found.write is not None and other.design not in (Design.ALLOWED, chosen.design):
            worst, chosen = each, other
    cause = chosen.cause
    migrations = (f"the migration at {each.began / 1e9:.3f} s" for each in cause.migrations)
    is_failover = [isinstance(each, Change) or cause.has_second_primary for each in cause.events]
    record_of_cause = CauseRecord(
        design=chosen.design,
        events=[*map(str, cause.events), *migrations],
        is_measured=cause.event is not None,
        by_failover=bool(is_failover) and all(is_failover),
    )
    warnings = list(results.warnings)
    is_bug = chosen.design is Design.BUG and worst.rank == "lost"
    if is_bug and not recorded.fenced and record.spec.bug is None:
        subject = "this data loss" if worst is found[0] else "another data loss of this run"
        if len(chosen.broken_promises) == len(record_of_cause.events) == 1:
            promise = f"{chosen.broken_promises[0]} must lose no acknowledged write"
            warnings.append(f"{subject} is not expected: {promise}")
        elif cause.is_measured and not cause.events:
            warnings.append(f"{subject} is not expected: no failover or restart explains it")
    return replace(results, cause=record_of_cause, warnings=warnings)


def expected_loss_warnings(results: Results, record: RunRecord, *, fenced: bool) -> Iterator[str]:
    """Yield a warning if the design allows the failure of a run, or a guarantee forbids it.

    `fenced` means that the target guarantees that only its current primary serves operations.
    """
    spec = record.spec
    if results.valid is not False or not results.violations:
        return
    if spec.expect == "invalid" or spec.bug is not None or spec.beyond_tolerance:
        return  # the user asked for this failure
    worst = results.violations[0]
    rank = type_of(worst.kind, worst.id).rank
    if fenced:
        guarantees = record.asked.under.values() if record.asked else ()
        if rank == "lost" and guarantees and all(guarantee.binds for guarantee in guarantees):
            yield "this data loss is not expected: it violates the target's guarantee"
        return
    if results.cause is None or not results.is_expected:
        return
    # The advice about failovers is wrong for a database that claims a consistency model.
    claims_model = spec.consistency or record.target.consistency
    # With a write concern (WAIT or WAITAOF after each write) or --max-loss, the user has already
    # specified the acceptable loss.
    if spec.write_concern != "none" or spec.max_loss_s is not None:
        if not claims_model and _is_read_at_old_primary(worst, results):
            yield _stale_read_warning(worst, record, has_gate=bool(results.gate))
        return
    if rank != "lost":
        return
    if "waited" in results.claims and results.claims["waited"].valid is False:
        return
    lossy_failover = results.cause.by_failover and not results.by_settings and not claims_model
    if lossy_failover and (remedy := wording_of(spec).accept_loss()):
        yield (
            "data loss in a failover is expected if replication is asynchronous, as in Redis and "
            f"Valkey: {remedy}"
        )
    elif lossy_failover:
        yield (
            "data loss in a failover is expected if replication is asynchronous, as in Redis and "
            f"Valkey: pass {_loss_limit_advice(results, record)}--expect invalid to require a "
            "violation"
        )
    elif results.by_settings:
        yield (
            "data loss in a restart is expected with these persistence settings: pass --expect "
            "invalid to require a violation"
        )


def _is_read_at_old_primary(violation: ViolationRecord, results: Results) -> bool:
    """Return whether a replaced primary served a read that lacks a write of its successor."""
    failovers = results.tested.failovers if results.tested else None
    return violation.id in _STALE_READS and any(
        violation.nodes == [each.new, each.old] for each in failovers or ()
    )


def _stale_read_warning(violation: ViolationRecord, record: RunRecord, *, has_gate: bool) -> str:
    new, old = violation.nodes
    has_limit = record.spec.max_loss_s is not None
    why = (
        f"{old} served reads after {new} had replaced it, which is expected if a primary has no "
        f"lease, as in Redis and Valkey; {'--max-loss' if has_limit else '--write-concern'} "
        "concerns only writes"
    )
    if record.spec.workload != "set" or has_gate:
        return why
    return f"{why}: pass {'' if has_limit else '--max-loss 0s '}--gate loss to fail only on loss"


def _loss_limit_advice(results: Results, record: RunRecord) -> str:
    """Return the options that make the run tolerate a loss, followed by "or"; "" without any.

    They name no limit, because the length of a fault may have set the measured window.
    """
    spec = record.spec
    tolerant = spec.changed(**record.follow_ups.get(Purpose.LOSS_LIMIT, LOSS_LIMIT))
    if tolerant is None or tolerant.max_loss_s is None:
        return ""
    workload = "" if tolerant.workload == spec.workload else f"--workload {tolerant.workload} "
    losses = results.claims["loss"].evidence.get("losses") if "loss" in results.claims else None
    if not all(each["successor"] for each in losses or ()):
        return ""  # the window may have no known end, and then passes no limit
    found = results.claims["set"].evidence if "set" in results.claims else {}
    if _STALE_READS.intersection(found.get("violations_by_id", ())):
        return "--max-loss TIME --gate loss to tolerate a limited loss and stale reads, or "
    return f"{workload}--max-loss TIME to tolerate a limited loss, or "
