"""Measures the share of the planned duration in which reads and writes succeeded."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.account.attempts import Attempts
from harness.account.doomed_writes import DoomedWrites
from harness.account.faults import Faults
from harness.account.outages import MIN_OUTAGE_NS, Outage
from harness.account.primary_operations import PrimaryOperations
from harness.account.write_outages import WriteOutages
from harness.checkers.health.driver_errors import count_driver_errors
from harness.checkers.health.outage_figures import MAX_STORED_OUTAGES
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import remedies
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_share
from harness.spec import Spec

# A run that was available for a smaller share of its time gets a warning.
LOW_AVAILABILITY_SHARE: Final = 0.5
MAX_STORED_RECOVERIES: Final = 50
_UNCERTAIN: Final = "may_include_lost_writes"  # the field is absent unless it is true
# `acknowledged` is linearizability of the writes that a write concern confirmed.
_EXCLUDE_LOSS: Final = ("linearizable", "acknowledged")


def measure_available_time(
    recorded: Recorded,
    operations: PrimaryOperations,
    writes: WriteOutages,
    lost: Sequence[Pair] | None,
) -> Verdict:
    """Return the measurement for built-in clients.

    `lost` is None if the workload cannot list its lost writes. The account's doomed writes are
    deducted either way.
    """
    attempts = operations.attempts(operations.with_final)
    if not attempts.successes.ended:
        why = "no operation on the primary succeeded, so availability could not be measured"
        return Verdict(valid=UNKNOWN, judged=False, why=why)
    windows = operations.windows(attempts)
    recoveries = _recoveries(recorded, attempts.successes.ended)
    evidence = {
        "windows": [{"from": a, "to": b} for a, b in windows[:MAX_STORED_OUTAGES]],
        "window_count": len(windows),
        "recoveries": recoveries[:MAX_STORED_RECOVERIES],
        "available": round(operations.share_outside(windows), 4),
        **_shares(recorded, operations, writes, lost),
    }
    why = f"available {describe_shares(evidence)}"
    if windows and count_driver_errors(recorded).may_explain_outages:
        why += ", with outages that the driver program may have caused"
    if delays := [each["ms"] for each in recoveries if each["ms"] is not None]:
        why += (
            f"; after a fault was healed, it took at most {max(delays):,.0f} ms until an operation "
            "succeeded"
        )
    return Verdict(valid=True, judged=False, why=why, evidence=evidence)


def _shares(
    recorded: Recorded,
    operations: PrimaryOperations,
    writes: WriteOutages,
    lost: Sequence[Pair] | None,
) -> dict[str, Any]:
    def share(attempts: Attempts) -> float:
        return round(operations.share_outside(operations.windows(attempts)), 4)

    def write_share(outages: Iterable[Outage]) -> float:
        windows = [each.window for each in outages if each.observed >= MIN_OUTAGE_NS]
        return round(operations.share_outside(windows), 4)

    shares: dict[str, Any] = {}
    if operations.reads:
        shares["read_available"] = share(operations.attempts(operations.reads))
    if operations.writes:
        shares["write_available"] = written = write_share(writes.overall)
        doomed = DoomedWrites.of(recorded)
        calls = operations.discarded(doomed.periods, lost)
        if lost is None and not doomed.is_complete:
            shares[_UNCERTAIN] = True
        if calls or lost is not None:
            retained = share(operations.retained_writes(calls)) if calls else written
            shares["kept_write_available"] = min(written, retained)
    shards = operations.by_shard(operations.all)
    if named := {name: share(operations.attempts(own)) for name, own in shards.items() if name}:
        shares["by_shard"] = named
    if named := {shard: write_share(found) for shard, found in writes.by_shard.items() if shard}:
        shares["write_available_by_shard"] = named
    return shares


def _recoveries(recorded: Recorded, successes: Sequence[int]) -> list[dict[str, Any]]:
    """Return the time from the healing of each fault to the next success."""
    healed = [(f.healing, f.fault) for f in Faults.of(recorded) if f.healing is not None]
    recoveries = []
    for time, fault in sorted(healed):
        at = bisect_right(successes, time)
        ms = round((successes[at] - time) / 1e6, 1) if at < len(successes) else None
        recoveries.append({"after": fault, "time": time, "ms": ms})
    return recoveries


def may_include_lost_writes(checks: Mapping[str, Verdict]) -> bool:
    """Return whether a run's share for writes is only an upper bound, given all its checks.

    In a linearizable history, no client can have missed an acknowledged write.
    """
    if any(name in checks and checks[name].valid is True for name in _EXCLUDE_LOSS):
        return False
    return "availability" in checks and _UNCERTAIN in checks["availability"].evidence


def with_settled_shares(checks: Mapping[str, Verdict]) -> Mapping[str, Verdict]:
    """Return the checks to summarize, without a doubt about lost writes that another check ends."""
    if "availability" not in checks or may_include_lost_writes(checks):
        return checks
    check = checks["availability"]
    evidence = {name: value for name, value in check.evidence.items() if name != _UNCERTAIN}
    return {**checks, "availability": replace(check, evidence=evidence)}


def describe_shares(evidence: Mapping[str, Any], separator: str = ", ") -> str:
    """Return a phrase such as `100% for reads, 20% for writes`."""
    parts, notes = [], []
    if "read_available" in evidence:
        parts.append(f"{format_share(evidence['read_available'])} for reads")
    if (written := evidence.get("write_available")) is not None:
        retained = evidence.get("kept_write_available", written)
        if _UNCERTAIN in evidence:
            notes.append("may include lost writes")
        if format_share(retained) != format_share(written):
            which = "all" if _UNCERTAIN in evidence else "lost"
            notes.append(f"{format_share(written)} with {which} writes")
        shards = evidence.get("write_available_by_shard", {})
        if shards and shards[worst := min(shards, key=shards.get)] < retained:
            notes.append(f"{format_share(shards[worst])} in {worst}")
        note = f" ({', '.join(notes)})" if notes else ""
        parts.append(f"{format_share(retained)} for writes{note}")
    return separator.join(parts) or f"{format_share(evidence['available'])} of the time"


def low_availability_warning(
    verdict: Verdict, *, faults: bool = False, by_driver: bool = False, spec: Spec | None = None
) -> str | None:
    """Return a warning if no primary accepted writes for most of the run, else None.

    Such a run tested little, however long it took.

    Args:
        verdict: The result of the `Availability` check.
        faults: Whether the run injected any faults.
        by_driver: Whether the driver program may have caused the outages.
    """
    evidence = verdict.evidence
    if of_writes := "write_available" in evidence:
        shares = {"": evidence["write_available"], **evidence.get("write_available_by_shard", {})}
    else:
        shares = {"": evidence.get("available", 1.0), **evidence.get("by_shard", {})}
    worst = min(shares, key=shares.__getitem__)
    if shares[worst] >= LOW_AVAILABILITY_SHARE:
        return None
    warning = (
        f"{'writes' if of_writes else 'operations'} succeeded{f' in {worst}' if worst else ''} for "
        f"only {format_share(shares[worst])} of the time, so this run tested little"
    )
    if by_driver:
        return f"{warning}; the driver program may be the cause: see logs/driver.log"
    return f"{warning}: {remedies.fewer_faults(spec) if faults else 'see the server logs'}"
