"""Explains whether a run's data loss is expected by design, and how to accept it in CI."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from harness.account.primary_changes import Change, MissingWrite
from harness.checkers.replication.failover_promises import PAUSING_COMMANDS
from harness.history.record import Results, RunRecord
from harness.history.recorded import Recorded
from harness.history.remedies import LOSS_LIMIT, Purpose
from harness.history.results import ViolationRecord
from harness.judging.attribution import causes_of, is_ruled_out
from harness.judging.violations import violations
from harness.violations import type_of

_STALE_READS: Final = frozenset({"stale-read", "element-stale-read", "counter-stale-read"})


def expected_loss_warnings(
    results: Results, record: RunRecord, *, fenced: bool, recorded: Recorded | None = None
) -> Iterator[str]:
    """Yield a warning that says whether the failure of an invalid run is expected, if known.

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
    # The advice about failovers is wrong for a database that claims a consistency model.
    claims_model = spec.consistency or record.target.consistency
    # With a write concern (WAIT or WAITAOF after each write) or --max-loss, the user has already
    # specified the acceptable loss.
    if spec.write_concern != "none" or spec.max_loss_s is not None:
        if not claims_model and _is_read_at_old_primary(worst, results):
            yield _stale_read_warning(worst, record)
        return
    if rank != "lost":
        return
    if "waited" in results.claims and results.claims["waited"].valid is False:
        return
    lossy_failover = (
        not results.by_settings
        and results.tested is not None
        and results.tested.failovers
        and not claims_model
    )
    if lossy_failover and recorded is not None:
        violation = violations(results, recorded)[0]
        causes = causes_of(violation, recorded)
        changes = [each for each in causes.events if isinstance(each, Change)]
        lossy = [each for each in changes if not is_ruled_out(violation, each, recorded)]
        if changes and not lossy and changes == causes.events:
            yield f"this data loss is not expected: {changes[0]} must lose no acknowledged write"
            return
        if lossy and causes.write is not None:
            yield _describe_loss(lossy[0], causes.write)
    if lossy_failover and spec.is_recorded:
        confirm = "" if spec.driver else "send WAIT after each write and pass --write-concern, or "
        yield (
            "data loss in a failover is expected if replication is asynchronous, as in Redis and "
            f"Valkey: {confirm}pass --may-lose or --max-loss to tolerate a limited loss; see "
            "docs/guides/red-to-green.md"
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


def _describe_loss(change: Change, write: MissingWrite) -> str:
    """Return which failover discarded a write, and why asynchronous replication allows that."""
    if write.sent > change.latest:
        reason = f"{write.holder} accepted it before learning that another node was the primary"
    elif change.command in PAUSING_COMMANDS:
        reason = "a fault or a setting interfered with the pause of writes"
    else:
        reason = "it did not wait for the replica to receive that write"
    return f"{change} discarded the lost write, because {reason}"


def _is_read_at_old_primary(violation: ViolationRecord, results: Results) -> bool:
    """Return whether a replaced primary served a read that lacks a write of its successor."""
    failovers = results.tested.failovers if results.tested else None
    return violation.id in _STALE_READS and any(
        violation.nodes == [each.new, each.old] for each in failovers or ()
    )


def _stale_read_warning(violation: ViolationRecord, record: RunRecord) -> str:
    new, old = violation.nodes
    has_limit = record.spec.max_loss_s is not None
    why = (
        f"{old} served reads after {new} had replaced it, which is expected if a primary has no "
        f"lease, as in Redis and Valkey; {'--max-loss' if has_limit else '--write-concern'} "
        "concerns only writes"
    )
    if record.spec.workload != "set" or record.spec.gate:
        return why
    return f"{why}: pass {'' if has_limit else '--max-loss 0s '}--gate loss to fail only on loss"


def _loss_limit_advice(results: Results, record: RunRecord) -> str:
    """Return the options that make the run tolerate a loss, followed by "or"; "" without any."""
    spec = record.spec
    tolerant = spec.changed(**record.follow_ups.get(Purpose.LOSS_LIMIT, LOSS_LIMIT))
    if tolerant is None or tolerant.max_loss_s is None:
        return ""
    workload = "" if tolerant.workload == spec.workload else f"--workload {tolerant.workload} "
    losses = results.claims["loss"].evidence.get("losses") if "loss" in results.claims else None
    limit = ""  # only a measured window can justify a number
    if losses:
        if not all(each["successor"] for each in losses):
            return ""  # the window may have no known end, and then passes no limit
        limit = f" {math.floor(max(each['seconds'] for each in losses)) + 1}s"
    found = results.claims["set"].evidence if "set" in results.claims else {}
    if _STALE_READS.intersection(found.get("violations_by_id", ())):
        return f"--max-loss{limit} --gate loss to tolerate a limited loss and stale reads, or "
    return f"{workload}--max-loss{limit} to tolerate a limited loss, or "
