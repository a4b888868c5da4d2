"""Measures the share of the planned duration in which reads and writes succeeded."""

from bisect import bisect_right
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.account.doomed_writes import DoomedWrites
from harness.account.faults import Faults
from harness.account.outages import MIN_OUTAGE_NS, Downtime
from harness.account.primary_operations import PrimaryOperations
from harness.checkers.health.driver_errors import count_driver_errors
from harness.checkers.health.longest_outage import blocked_failover_of, outage_evidence
from harness.checkers.health.outage_figures import MAX_STORED_OUTAGES
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.spec import Spec
from harness.wording import remedies
from harness.wording.sentences import format_share, format_whole_percent

# A run that was available for a smaller share of its time gets a warning.
LOW_AVAILABILITY_SHARE: Final = 0.5
MAX_STORED_RECOVERIES: Final = 50
_UNCERTAIN: Final = "may_include_lost_writes"  # the field is absent unless it is true
_WRITES_UNKNOWN: Final = "writes_not_recognized"  # likewise
# `acknowledged` is linearizability of the writes that a write concern confirmed.
_EXCLUDE_LOSS: Final = ("linearizable", "acknowledged")


def measure_available_time(
    recorded: Recorded,
    operations: PrimaryOperations,
    lost: Sequence[Pair] | None,
    changed: Callable[[Op], bool],
) -> Verdict:
    """Return the measurement for built-in clients.

    Args:
        lost: None if the workload cannot list its lost writes. The account's doomed writes are
            then deducted instead.
        changed: Returns whether a successful write may have changed data.
    """
    attempts = operations.attempts(operations.with_final)
    if not attempts.successes.ended:
        why = "no operation on the primary succeeded, so availability could not be measured"
        outage = _outage(operations, (), changed) if operations.writes else {}
        return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=outage)
    downtime = operations.downtime(operations.with_final)
    windows = sorted((a, b) for spans in downtime for a, b in spans if b - a >= MIN_OUTAGE_NS)
    recoveries = _recoveries(recorded, attempts.successes.ended)
    evidence = {
        "windows": [{"from": a, "to": b} for a, b in windows[:MAX_STORED_OUTAGES]],
        "window_count": len(windows),
        "recoveries": recoveries[:MAX_STORED_RECOVERIES],
        "available": _rounded(operations.share_outside(downtime.failing)),
        **_shares(recorded, operations, lost, changed),
    }
    why = f"available {describe_shares(evidence)}"
    if periods := [(f.began, end) for f, end in Faults.of(recorded).injected().with_ends()]:
        evidence["fault_share"] = round(1 - operations.share_outside(periods), 4)
    if windows and count_driver_errors(recorded).may_explain_outages:
        why += ", with outages that the driver program may have caused"
    why += fault_share_suffix(evidence)
    if delays := [each["ms"] for each in recoveries if each["ms"] is not None]:
        why += (
            f"; after a fault was healed, it took at most {max(delays):,.0f} ms until an operation "
            "succeeded"
        )
    return Verdict(valid=True, judged=False, why=why, evidence=evidence)


def _outage(
    operations: PrimaryOperations,
    lost: Collection[int],
    changed: Callable[[Op], bool],
    *,
    lists_losses: bool = False,
) -> dict[str, Any]:
    gap = operations.longest_without_kept_write(lost, changed)
    return outage_evidence(gap, lists_losses=lists_losses)


def _rounded(share: float) -> float:
    """Round a share, so that even the shortest outage leaves less than 100%."""
    return share if share == 1 else min(round(share, 4), 0.9999)


def _shares(
    recorded: Recorded,
    operations: PrimaryOperations,
    lost: Sequence[Pair] | None,
    changed: Callable[[Op], bool],
) -> dict[str, Any]:
    shares: dict[str, Any] = {}

    def share(downtime: Downtime) -> float:
        return _rounded(operations.share_outside(downtime.failing))

    def add_share_without_waits(field: str, downtime: Downtime) -> None:
        if downtime.waiting:
            shares[field] = _rounded(operations.share_outside(downtime.failing + downtime.waiting))

    if operations.reads:
        downtime = operations.downtime(operations.reads)
        shares["read_available"] = share(downtime)
        add_share_without_waits("read_available_without_waits", downtime)
    if operations.refused_as_writes:
        shares["reads_refused_as_writes"] = operations.refused_as_writes
    if not operations.shows_writes:
        shares |= {_WRITES_UNKNOWN: True, **_outage(operations, (), changed)}
    elif operations.writes:
        downtime = operations.write_downtime(operations.writes)
        shares["write_available"] = share(downtime)
        if lost is None:
            doomed = DoomedWrites.of(recorded)
            calls = operations.discarded(doomed.periods)
            if not doomed.is_complete:
                shares[_UNCERTAIN] = True
        else:
            calls = {pair.invoke.index for pair in lost}
        if calls:
            failing = operations.retained_downtime(calls, changed).failing
            downtime = downtime._replace(failing=downtime.failing + failing)
        if calls or lost is not None:
            shares["kept_write_available"] = share(downtime)
        add_share_without_waits("write_available_without_waits", downtime)
        lists_losses = lost is not None and not operations.has_unread_writes()
        shares |= _outage(operations, calls, changed, lists_losses=lists_losses)
    shards = operations.by_shard(operations.all)
    if named := {
        name: share(operations.downtime(own, name)) for name, own in shards.items() if name
    }:
        shares["by_shard"] = named
    shards = operations.by_shard(operations.writes) if operations.shows_writes else {}
    if named := {n: share(operations.write_downtime(own, n)) for n, own in shards.items() if n}:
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


def describe_shares(evidence: Mapping[str, Any]) -> str:
    """Return a phrase such as `100% for reads and 20% for writes, as shares of time`."""
    shares = []
    if "read_available" in evidence:
        shares.append(f"{format_share(evidence['read_available'])} for reads")
    if "write_available" in evidence:
        share = evidence.get("kept_write_available", evidence["write_available"])
        bound = "at most " if _UNCERTAIN in evidence else ""
        shares.append(f"{bound}{format_share(share)} for writes")
    if shares:
        parts = [f"{' and '.join(shares)}, as {'shares' if shares[1:] else 'a share'} of time"]
    else:
        parts = [f"{format_share(evidence['available'])} of the time"]
    if _WRITES_UNKNOWN in evidence:
        parts.append("not measured for writes, because no operation is known to have written")
    if seconds := evidence.get("locked_out_s"):
        parts.append(f"not observed for {seconds:.1f} s, in which the login was refused")
    return "; ".join(parts)


def fault_share_suffix(evidence: Mapping[str, Any]) -> str:
    """Return a suffix such as `; faults filled 69%`, for shares of time; "" without faults."""
    if (share := evidence.get("fault_share")) is None:
        return ""
    return f"; faults filled {format_whole_percent(share)}"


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
        # Clients that wait test as little as clients that fail, unless the user asked for the wait.
        waits = evidence.get("kept_write_available", evidence["write_available"])
        waits -= evidence.get("write_available_without_waits", waits)
        if spec is not None and spec.write_concern.startswith("waitaof"):
            waits = 0
        shares = {
            "": evidence["write_available"] - waits,
            **evidence.get("write_available_by_shard", {}),
        }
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
    if (blocked := blocked_failover_of({"availability": verdict})) and blocked.remedy:
        return f"{warning}: apply the remedy for the longest outage"
    return f"{warning}: {remedies.fewer_faults(spec) if faults else 'see the server logs'}"
