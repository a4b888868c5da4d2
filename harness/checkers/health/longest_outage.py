"""States a run's outage, and explains it with what the clients and the monitors observed.

A cause that nobody observed is left out, because a plausible default would read as a finding.
"""

from collections import Counter
from collections.abc import Container, Iterator, Mapping
from typing import Any, Final

import msgspec

from harness.account.blocked_failovers import BlockedFailover, blocked_failover
from harness.account.kept_writes import KeptWriteGap
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, Outage
from harness.account.primaries import Primaries
from harness.account.primary_operations import PrimaryOperations
from harness.account.primary_outages import monitors_reason
from harness.account.write_outages import WriteOutages
from harness.checkers.coverage import error_pattern
from harness.history.event_types.elections import FailoverAwaited, FailoverBlocked
from harness.history.recorded import Recorded
from harness.history.results import PrincipalResult, Verdict
from harness.history.table import OperationTable
from harness.history.values.routine_failures import is_routine_failure

LONGEST_OUTAGE: Final = "Longest outage"
SECONDS: Final = "without_kept_write_s"
IS_OPEN: Final = "without_kept_write_is_open"
IS_EXACT: Final = "without_kept_write_is_exact"
DETAILS: Final = "without_kept_write_details"
FIELD: Final = "longest_outage_details"
BLOCKED: Final = "blocked_failover"
CLUSTER_DOWN: Final = "CLUSTERDOWN"  # with this error, one shard's failure stops the others


def outage_evidence(gap: KeptWriteGap | None, *, lists_losses: bool) -> dict[str, Any]:
    """Return the evidence on a run's outage, which is exact only if every lost write is known."""
    if gap is None:
        return {SECONDS: 0.0, IS_OPEN: False, IS_EXACT: lists_losses}
    return {
        SECONDS: round(gap.length / 1e9, 3),
        IS_OPEN: gap.is_open,
        IS_EXACT: lists_losses and not gap.is_abandoned,
        DETAILS: {"at_s": round(gap.since / 1e9, 3), "shard": gap.shard or None, "lost": gap.lost},
    }


def is_lower_bound(evidence: Mapping[str, Any]) -> bool:
    return bool(evidence.get(IS_OPEN) or not evidence.get(IS_EXACT, True))


def format_outage(evidence: Mapping[str, Any]) -> str:
    """Return the outage as in `at least 7.7 s`; "" if it rounds to zero or was not measured."""
    if not round(evidence.get(SECONDS, 0), 1):
        return ""
    return f"{'at least ' if is_lower_bound(evidence) else ''}{evidence[SECONDS]:.1f} s"


def describe_outage(evidence: Mapping[str, Any]) -> str:
    """Return a clause such as `the longest outage lasted 7.7 s`; "" without an outage."""
    length = format_outage(evidence)
    return length and f"the longest outage lasted {length}"


def explain_longest(
    writes: WriteOutages,
    recorded: Recorded,
    reads: Container[str],
    operations: PrimaryOperations | None,
) -> dict[str, Any]:
    """Return the evidence on the longest write outage; nothing if the run had no outage.

    Args:
        operations: None for an application or a library.
    """
    found = [each for each in writes.of_database() if _is_worth_explaining(each[1])]
    if not found:
        return {}
    shard, outage = max(found, key=lambda each: max(each[1].observed, each[1].proven))
    if operations is None:
        attempts = recorded.table.where(
            lambda p: p.invoke.f not in reads and not is_routine_failure(p.done or p.invoke)
        )
    else:
        by_shard = operations.by_shard(operations.writes) if shard else {}
        attempts = by_shard.get(shard, operations.writes)
    terms = Primaries.of(recorded).terms
    nodes = {node for name, own in terms.items() if shard in ("", name) for _, node in own}
    waits = [e.what for e in recorded.events.of(FailoverAwaited) if e.what.primary in nodes]
    error = _commonest_error(attempts, outage)
    details: dict[str, Any] = {
        "at_s": round(outage.since / 1e9, 3),
        "seconds": round(outage.observed / 1e9, 3),
        "is_open": outage.at_most is None,
        "is_wait": outage.is_wait,
        "shard": shard if len(writes.by_shard) > 1 else None,
        "error": error,
        "monitors_reason": monitors_reason(waits, *outage.window),
        "proven_s": round(outage.proven / 1e9, 3),
    }
    if recorded.events.of(FailoverBlocked):  # the target reports its conditions
        # A proven outage may have begun before the first failed write.
        window = min(outage.since, outage.until - outage.proven), outage.until
        blocked = blocked_failover(recorded, *window, nodes)
        if blocked is None and (error or "").startswith(CLUSTER_DOWN):
            every_node = {node for own in terms.values() for _, node in own}
            blocked = blocked_failover(recorded, *window, every_node)
        details[BLOCKED] = msgspec.to_builtins(blocked)
    return {FIELD: details}


def blocked_failover_of(checks: Mapping[str, Verdict]) -> BlockedFailover | None:
    """Return what delayed the failover of a failed `fails-over`, or else in the longest outage."""
    found = checks["fails-over"].evidence.get(BLOCKED) if "fails-over" in checks else None
    if found is None and "availability" in checks:
        found = checks["availability"].evidence.get(FIELD, {}).get(BLOCKED)
    return found and msgspec.convert(found, BlockedFailover)


def _is_worth_explaining(outage: Outage) -> bool:
    """A slow success is no outage, unless it is slower than ordinary latency."""
    return outage.observed >= (MIN_OUTAGE_NS if outage.is_wait else RESOLUTION_NS)


def _commonest_error(attempts: OperationTable, outage: Outage) -> str | None:
    during = attempts.between("ended", outage.since).between("began", high=outage.until)
    errors = Counter(during.errors(bool))
    patterns = Counter[str]()
    for error, count in errors.items():
        patterns[error_pattern(error)] += count
    # The commonest pattern wins, and the commonest of its errors represents it.
    return max(errors, key=lambda e: (patterns[error_pattern(e)], errors[e]), default=None)


def longest_outage_results(checks: Mapping[str, Verdict]) -> list[PrincipalResult]:
    """Return the principal result on the longest outage, if the run had an outage."""
    evidence = checks["availability"].evidence if "availability" in checks else {}
    if not (length := format_outage(evidence)):
        return []
    shard = evidence.get(DETAILS, {}).get("shard")
    clauses = [f"{length} in {shard}" if shard else length, *_explanations(evidence)]
    return [PrincipalResult(label=LONGEST_OUTAGE, text="; ".join(clauses), brief=length)]


def _explanations(evidence: Mapping[str, Any]) -> Iterator[str]:
    """Yield what was observed while writes failed, if those failures are part of the outage."""
    if not (failures := evidence.get(FIELD)):
        return
    start_s = failures["at_s"] - evidence[DETAILS]["at_s"]
    end_s = start_s + failures["seconds"]
    if end_s <= 0 or start_s >= evidence[SECONDS]:
        return
    # An error would mislead if most of the outage consists of lost writes.
    failing_s = min(end_s, evidence[SECONDS]) - max(start_s, 0)
    if (error := failures["error"]) and failing_s >= evidence[SECONDS] / 2:
        # The first sentence of a server's message names the error, and the rest is advice.
        yield f'most common error: "{error.partition(". ")[0]}"'
    if failures.get(BLOCKED):
        yield str(msgspec.convert(failures[BLOCKED], BlockedFailover))
    elif BLOCKED not in failures and (reason := failures["monitors_reason"]):
        yield reason
