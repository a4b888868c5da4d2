"""The one summary of a run, which the terminal, the page, JUnit, Markdown and pytest all show."""

from __future__ import annotations

import msgspec

from harness.history.conclusion import Conclusion, conclude
from harness.history.record import Results, RunRecord
from harness.history.results import PrincipalResult, Scope
from harness.history.sentences import format_count
from harness.judging.limits import lack_of_failovers
from harness.report.advice import Advice, next_step


class Summary(Conclusion, frozen=True, kw_only=True):
    """What a user reads first about a run. `Conclusion` has the outcome and its reason.

    Attributes:
        principal: The results that the workload exists for.
        failovers: Whether failovers occurred, such as `no failover occurred`; empty if the database
            has no primary, or the history does not show it.
        untested: What the run did not test, the most important first.
        untested_checks: The checks whose occasion never arose.
        next: The step that would test more, or that an unknown result needs.
    """

    principal: list[PrincipalResult]
    failovers: str
    untested: list[str]
    untested_checks: list[str] = []
    next: Advice | None


def summarize(record: RunRecord, results: Results) -> Summary:
    """Return the summary of a run, under the options in `record.applied`."""
    from harness.judging.principal import under_gate  # too slow to import for `harness run --help`

    results = under_gate(results, record.applied.gate)
    return Summary(
        **msgspec.structs.asdict(conclude(results, record.applied)),
        principal=results.principal,
        failovers=_describe_failovers(results.tested, record),
        untested=results.untested,
        untested_checks=results.untested_checks,
        next=next_step(record, results),
    )


def _describe_failovers(tested: Scope | None, record: RunRecord) -> str:
    if tested is None or (tested.leaderless and not tested.unverified_failovers):
        return ""
    if tested.unverified_failovers > len(tested.failovers or ()):
        return f"a probe confirmed {format_count(tested.unverified_failovers, 'failover')}"
    if tested.failovers:
        return f"{format_count(len(tested.failovers), 'failover')} occurred"
    return "" if tested.failovers is None else lack_of_failovers(record).value
