"""Summarizes the results that a workload exists for, in a few words each.

Every output leads with these records, and `harness matrix` compares targets by them. They restate
checks, and never affect a verdict.
"""

import contextlib
import math
from array import array
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from harness.account.attempts import deliberate_waits, wait_test
from harness.checkers.consistency.checker import implied_models
from harness.checkers.health.available_time import (
    describe_shares,
    fault_share_suffix,
    with_settled_shares,
)
from harness.checkers.health.longest_outage import longest_outage_results
from harness.checkers.health.performance import latency_quantiles
from harness.checkers.health.recovery_times import recovery_results
from harness.checkers.replication.sessions import AGGREGATE_SOURCES, LINEARIZABLE
from harness.checkers.replication.staleness import (
    backwards_clause,
    describe_missed_writes,
    lag_clause,
)
from harness.history.recorded import Recorded
from harness.history.results import PrincipalResult, Results, Verdict
from harness.history.schema.exemptions import exemption_clauses
from harness.history.schema.reasons import Reason
from harness.history.table import OperationTable
from harness.verdicts import UNKNOWN, Valid, worst
from harness.violations.titles import title
from harness.wording.sentences import format_count, format_ms, format_whole_percent
from harness.wording.simulation import MODELLED_MARK
from harness.workloads.base import Workload
from harness.workloads.register import READS_AND_WRITES

DEFAULT_COUNT: Final = 3
LOSS_WINDOW: Final = "Loss window"
READ_LATENCY: Final = "Read latency"
WRITE_LATENCY: Final = "Write latency"
IDLE_KEY_READS: Final = "Idle-key reads"
BUSY_KEY_READS: Final = "Busy-key reads"
# Beside the result of another check, these checks are mentioned only if they fail.
_IMPLIED_BY: Final = {"node-values": "staleness"}


def with_principal_results(
    results: Results, workload: Workload, own_checks: Collection[str], recorded: Recorded
) -> Results:
    """Add the principal results, and the other measurements by which targets are compared.

    `own_checks` are the ids of the workload's checks.
    """
    labels = dict(workload.principal)
    # A subclass may have replaced all the checks that it inherits labels for.
    is_complete = labels and labels.keys() <= results.claims.keys()
    if not is_complete and labels.keys().isdisjoint(own_checks):
        labels = {name: title(name, decided=False) for name in [*own_checks][:DEFAULT_COUNT]}
    # With a write concern, this check decides the verdict; `linearizable` only on request.
    if "linearizable" in own_checks:
        labels = {"acknowledged": "Confirmed writes", **labels}
    common = {"loss": "Lost writes", "availability": "Availability"}
    others = {name: label for name, label in common.items() if name not in labels}
    checks = results.gated_claims
    return replace(
        results,
        principal=[
            *summarize(labels, checks),
            *recovery_results(checks),
            *longest_outage_results(checks),
        ],
        measurements=[
            *summarize(others, checks),
            *_latencies(recorded, workload),
            *_read_latencies_by_contention(checks),
        ],
    )


def mark_modelled_figures(results: Results) -> Results:
    """Label the latency and throughput of a simulated run, which nothing has measured."""
    latencies = READ_LATENCY, WRITE_LATENCY, IDLE_KEY_READS, BUSY_KEY_READS
    measurements = [_marked(row) if row.label in latencies else row for row in results.measurements]
    checks = dict(results.claims)
    if (check := checks.get("performance")) is not None and check.evidence:
        checks["performance"] = replace(check, why=check.why + MODELLED_MARK)
    return replace(results, measurements=measurements, claims=checks)


def _marked(row: PrincipalResult) -> PrincipalResult:
    latency, separator, count = row.text.partition("; ")
    return replace(row, text=f"{latency}{MODELLED_MARK}{separator}{count}")


def summarize(labels: Mapping[str, str], checks: Mapping[str, Verdict]) -> list[PrincipalResult]:
    """Return one result for each label. Checks that the run lacks are left out."""
    checks = with_settled_shares(checks)
    groups: dict[str, list[str]] = {}
    for name, label in labels.items():
        is_implied = name in _IMPLIED_BY and _IMPLIED_BY[name] in labels
        if name in checks and (not is_implied or checks[name].valid is False):
            groups.setdefault(label, []).append(name)
    # Beside a result on replica reads, a label that names no node could seem to include them.
    scopes = {READS_AND_WRITES: " on the primary"} if "staleness" in checks else {}
    return [
        PrincipalResult(
            label=label,
            text="; ".join(
                _describe(name, checks[name], alone=len(names) == 1, scope=scopes.get(label, ""))
                for name in names
            ),
            valid=worst(_observed_result(checks[name]) for name in names),
            checks=names,
        )
        for label, names in groups.items()
    ]


def _observed_result(check: Verdict) -> Valid:
    return False if check.has_unguaranteed_violation else check.valid


def _describe(name: str, check: Verdict, *, alone: bool, scope: str) -> str:
    """Describe a check's result and the evidence that it set aside. Violations come first."""
    topic = "" if alone else f"{title(name, decided=False).lower()}: "
    clauses = exemption_clauses(check.exemptions)
    has_violation = any(each.is_violation for each in check.exemptions)
    if has_violation and name not in _PHRASES and not check.judged:
        return topic + "; ".join(clauses)  # the shortened reason would omit or repeat them
    if not has_violation or check.valid is not True:
        result = _describe_result(name, check, topic) + (scope if check.valid is True else "")
        return "; ".join([result, *clauses])
    if name in _PHRASES:
        return "; ".join([*clauses, f"otherwise {_describe_result(name, check, topic)}"])
    return topic + "; ".join([*clauses, "no other violations"])


def _describe_result(name: str, check: Verdict, topic: str) -> str:
    if Reason.NOT_TESTED in check.reasons and (check.occasions == 0 or check.unreached_limit):
        check = replace(check, valid=True)  # its figures still hold
    if check.valid == UNKNOWN:
        return f"{topic}unknown"
    if name in _PHRASES:
        # A user's check may have the id of a built-in check, but other evidence.
        with contextlib.suppress(LookupError, TypeError, ValueError, ZeroDivisionError):
            phrase = _PHRASES[name](check)
            return f"{phrase}; {check.untested_clause}" if check.is_untested else phrase
    if check.is_untested:
        return topic + check.untested_clause
    if check.judged:
        return topic + ("no violations" if check.valid is True else "violated")
    return check.why


def _model(model: str, check: Verdict) -> str:
    if check.valid is True:
        return model
    return f"not {model}" if check.judged else f"not {model} (not required in this run)"


def _claimed_model(check: Verdict) -> str:
    return _model(check.evidence.get("level") or check.evidence["model"], check)


def _staleness(check: Verdict) -> str:
    nodes = check.evidence.values()
    stale, reads = (sum(node[count] for node in nodes) for count in ("missed", "reads"))
    share = format_whole_percent(stale / reads)
    lag = lag_clause(max(node["lag_ms"]["max"] for node in nodes))
    text = f"{share} stale; {lag}" if stale else f"none of {reads:,} stale"
    clauses = [text, backwards_clause(check.evidence), *describe_missed_writes(check.evidence)]
    return "; ".join(filter(None, clauses))


def _convergence(check: Verdict) -> str:
    if check.valid is False:
        return "did not converge"
    # The nodes may have agreed before they were read, so the time is an upper bound.
    moment = "healing" if check.evidence.get("after_faults", True) else "the workload's end"
    within = format_ms(1000 * check.evidence["within_s"], math.ceil)
    keys = format_count(check.evidence["keys"], "key")  # only the newest keys are compared
    return f"{keys} converged within {within} of {moment}"


def _loss(check: Verdict) -> str:
    lost, total = check.evidence["lost"], check.evidence["acknowledged"]
    text = f"{f'{lost:,}' if lost else 'none'} of {total:,} acknowledged"
    if unread := check.evidence.get("without_final_read"):
        text += f"; {unread:,} more had no final read"
    return text


def loss_window(check: Verdict) -> PrincipalResult | None:
    """Return the longest window that the check `loss` measured; None if it found no loss."""
    try:
        ms = 1000 * max(each["seconds"] for each in check.evidence["losses"])
    except LookupError, TypeError, ValueError:
        return None
    if check.evidence.get("window_may_be_longer"):
        length = format_ms(ms, math.floor)
        return PrincipalResult(label=LOSS_WINDOW, text=f"at least {length}", brief=f">={length}")
    length = format_ms(ms, math.ceil)
    return PrincipalResult(label=LOSS_WINDOW, text=f"up to {length}", brief=length)


def _lost_updates(check: Verdict) -> str:
    lost, total = check.evidence["lost_updates"], check.evidence["updates"]
    return f"{f'{lost:,}' if lost else 'none'} of {total:,} made under a lock"


def _availability(check: Verdict) -> str:
    share = describe_shares(check.evidence)
    limit = "" if check.valid is True else ", with an outage above the limit"
    return share + limit + fault_share_suffix(check.evidence)


def _sessions(check: Verdict) -> str:
    nodes = [each for each in check.evidence["ladder"] if each["where"] not in AGGREGATE_SOURCES]
    if check.valid is False:
        return "violated"
    broken = {model for node in nodes for model in node["broke"]}
    # A model that implies a violated model is violated too, so only the weakest are named.
    weakest = [m for m in sorted(broken - {LINEARIZABLE}) if broken.isdisjoint(implied_models(m))]
    if not broken and check.strict is not None and check.strict.valid is False:
        return "went back in time (not required in this run)"
    if not broken:
        return "unknown" if any(node["unknown"] for node in nodes) else "no violations"
    return f"do not satisfy {', '.join(weakest) or 'linearizability'} (not required in this run)"


def _isolation(check: Verdict) -> str:
    return ", ".join(check.evidence["holds"]) or "none proven"


_PHRASES: Final[Mapping[str, Callable[[Verdict], str]]] = {
    "linearizable": lambda check: _model("linearizable", check),
    "acknowledged": lambda check: _model("linearizable", check),
    "consistency": _claimed_model,
    "staleness": _staleness,
    "converged": _convergence,
    "loss": _loss,
    "resource": _lost_updates,
    "sessions": _sessions,
    "availability": _availability,
    "isolation": _isolation,
}


def _latencies(recorded: Recorded, workload: Workload) -> Iterator[PrincipalResult]:
    """Yield the latency of the primary's successful reads, and of its other operations.

    Each row counts the operations that it omits: a timeout is the worst latency, and a deliberate
    wait is none.
    """
    by_is_read = recorded.primary_table.groups(lambda p: p.invoke.f in workload.reads)
    for label, is_read in ((READ_LATENCY, True), (WRITE_LATENCY, False)):
        if is_read not in by_is_read:
            continue
        prompt = succeeded = by_is_read[is_read].succeeded()
        if waits := deliberate_waits(succeeded, wait_test(workload)):
            rows = array("q", (row for at, row in enumerate(succeeded.rows) if at not in waits))
            prompt = OperationTable(succeeded.source, memoryview(rows))
        if prompt:
            row = _latency_row(label, latency_quantiles(prompt))
            if omitted := len(by_is_read[is_read]) - len(succeeded):
                row = replace(row, text=f"{row.text}; without {omitted:,} that did not succeed")
            if waits:
                row = replace(
                    row, text=f"{row.text}; without {len(waits):,} that waited on purpose"
                )
            yield row


def _read_latencies_by_contention(checks: Mapping[str, Verdict]) -> Iterator[PrincipalResult]:
    evidence = checks["performance"].evidence if "performance" in checks else {}
    found = evidence.get("primary_read_latency_ms", {})
    for name, label, state in (
        ("no_write_in_flight", IDLE_KEY_READS, "no write in flight"),
        ("write_in_flight", BUSY_KEY_READS, "a write in flight"),
    ):
        if name in found:
            row = _latency_row(label, found[name])
            yield replace(row, text=f"{row.text}; {evidence['primary_reads'][name]:,} with {state}")


def _latency_row(label: str, ms: Mapping[str, float]) -> PrincipalResult:
    p50, p99 = format_ms(ms["p50"]), format_ms(ms["p99"])
    return PrincipalResult(label=label, text=f"p50 {p50}, p99 {p99}", brief=f"{p50}, {p99}")
