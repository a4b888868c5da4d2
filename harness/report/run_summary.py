"""The one summary of a run, which the terminal, the page, JUnit, Markdown and pytest all show."""

from pathlib import Path

import msgspec

from harness.history.record import RunRecord
from harness.history.results import PrincipalResult, Results, Scope
from harness.judging.limits import lack_of_failovers
from harness.printing import command_line, display_path
from harness.report.advice import (
    failover_step,
    minimization_advice,
    next_step,
    zero_tail_advice,
)
from harness.verdicts import FAILED
from harness.wording.advice import Advice
from harness.wording.conclusion import Conclusion, conclude
from harness.wording.sentences import format_count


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


def summarize(record: RunRecord, results: Results, folder: Path | None = None) -> Summary:
    """Return the summary of a run, under the options in `record.applied`.

    With the run's `folder`, the next step after a failure is to minimize it, unless its cause is
    known.
    """
    results = results.with_gate(record.applied.gate)
    conclusion, step = conclude(results, record.applied), next_step(record, results)
    if folder is not None and conclusion.code == FAILED:
        for each in minimization_advice(record, results.gated_claims.get(conclusion.check)):
            command = each.command.replace("FOLDER", command_line([display_path(folder)]))
            step = Advice(text=each.text, command=command)
    if conclusion.code == FAILED:
        step = next(zero_tail_advice(record, results), step)
    return Summary(
        **msgspec.structs.asdict(conclusion),
        principal=results.principal,
        failovers=_describe_failovers(results.tested, record),
        untested=results.untested,
        untested_checks=results.untested_checks,
        next=failover_step(record, results) or step,
    )


def _describe_failovers(tested: Scope | None, record: RunRecord) -> str:
    if tested is None or (tested.leaderless and not tested.unverified_failovers):
        return ""
    if tested.unverified_failovers > len(tested.failovers or ()):
        return f"a probe confirmed {format_count(tested.unverified_failovers, 'failover')}"
    if tested.failovers:
        return f"{format_count(len(tested.failovers), 'failover')} occurred"
    return "" if tested.failovers is None else lack_of_failovers(record).value
