"""Selects the results, checks and warnings that a run's output shows below its story.

Without `--verbose`, each fact appears once. Whatever decides the exit code is always shown: every
failed or unknown required check, the gate, the baseline, untested limits, and what a pass excused.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.cli.output import screen
from harness.cli.output.check_results import (
    MAX_UNTESTED,
    SHOWN_ABOVE,
    check_rows,
    check_status,
)
from harness.cli.output.differences import differences_of
from harness.cli.output.rows import Row, labelled
from harness.history.record import SET_BY_HARNESS, RunRecord
from harness.history.results import (
    NOT_TESTED,
    PrincipalResult,
    Results,
    Verdict,
    ViolationRecord,
)
from harness.history.schema.exemptions import Excuse, exemption_clauses
from harness.judging.impact import lost_of_acknowledged
from harness.manual import with_installed_pages
from harness.report import scope
from harness.report.pass_rule import describe_requirements
from harness.report.run_summary import Summary
from harness.verdicts import FAILED, UNKNOWN
from harness.violations import type_of
from harness.wording.runs import wording_of
from harness.wording.sentences import format_count, join_with_and

OUTAGE: Final = "availability"  # the type of violation that exceeds --max-unavailable
# Another check reports this evidence, or there was nothing to check.
_NOT_EXCUSES: Final = (Excuse.OTHER_CHECK, Excuse.NO_FAILOVER_REQUIRED)


def finding_rows(
    results: Results, record: RunRecord, summary: Summary, *, gate: str, known: Sequence[str]
) -> list[Row]:
    """Return the rows between a run's story and its next step.

    Args:
        gate: The result of --gate.
        known: Notes about the known failures that the baseline file lists.
    """
    own = wording_of(record.spec).terminal_lines(results)
    checks = {n: c for n, c in results.gated_claims.items() if n not in own.replaced_checks}
    if screen.is_verbose():
        listed, unrelated = checks, None
        rows = labelled("result", map(str, summary.principal))
        rows += check_rows(checks, first=summary.check)
        context = _full_context(results)
    else:
        listed = {
            n: c
            for n, c in checks.items()
            if n in own.notable_checks or _needs_row(n, c, results, summary)
        }
        principal = [r for r in summary.principal if not _is_restated(r, listed, results, summary)]
        told = _checks_told_by_story(results, summary)
        rows = labelled("result", map(str, principal))
        rows += labelled("invalid", (_reference_to_story(name, results) for name in told), "red")
        others = {name: check for name, check in listed.items() if name not in told}
        rows += check_rows(others, first=summary.check, above=summary.headline)
        context = _brief_context(results, summary, listed, principal, own.gaps)
        # The warning that restarts lose data concerns durability, and explains no outage.
        unrelated = record.volatile if _is_about_outage(results) else None
    return [
        *rows,
        *(row for each in own.rows for row in labelled(*each)),
        *labelled("gate", [gate]),
        *labelled("known", known),
        *context,
        *labelled("replaced", _replacement_lines(record)),
        *labelled("random", _random_choices(record)),
        *labelled("note", own.notes),
        *labelled("warning", _other_warnings(results, listed, unrelated), "yellow"),
    ]


def _is_failure(results: Results, summary: Summary) -> bool:
    """Return whether a violation has failed the run, so that passed checks are of no interest."""
    return results.valid is False and summary.code == FAILED


def _needs_row(name: str, check: Verdict, results: Results, summary: Summary) -> bool:
    """Return whether a check has a finding that neither the counts nor a principal result state."""
    status = check_status(name, check)
    if status in ("failed", "unknown", "possible"):
        return True
    if check.valid is not True and (name in results.deciding_checks or differences_of(check)):
        return True
    is_principal = any(name in each.checks for each in summary.principal)
    return check.valid is False and not is_principal and not _is_failure(results, summary)


def _checks_told_by_story(results: Results, summary: Summary) -> list[str]:
    """Return the failed checks whose reason the headline and the story give in full.

    These are the leading check, and the checks that have found the same violation.
    """
    if not results.violations or summary.headline != results.headline:
        return []
    worst = results.violations[0]
    if worst.claim != summary.check or not results.claims[worst.claim].transcript:
        return []
    if worst.id == OUTAGE:
        return [worst.claim]
    if not _is_told_by(worst, worst.claim, results):
        return []
    failed = dict.fromkeys(each.claim for each in results.violations)
    return [name for name in failed if _is_told_by(worst, name, results)]


def _is_told_by(worst: ViolationRecord, name: str, results: Results) -> bool:
    """Return whether the operations of a violation prove everything that a check's reason says.

    A reason says more if it has several types of violation, a limit, a log line, an application's
    commands or a user's own words.
    """
    check = results.claims[name]
    own = [each for each in results.violations if each.claim == name]
    found, shown = type_of(own[0].kind, own[0].id), type_of(worst.kind, worst.id)
    is_same = found.rank == shown.rank and not {*own[0].operations}.isdisjoint(worst.operations)
    is_plain = not results.side_results and name not in _requested(results) and bool(found.one)
    is_proven = check.basis == "proof" and not differences_of(check)
    return is_same and is_plain and is_proven and len({each.id for each in own}) == 1


def _reference_to_story(name: str, results: Results) -> str:
    option = _requested(results).get(name)
    notes = "; ".join(filter(None, [option, f"basis: {results.claims[name].basis}"]))
    return f"{name}: {SHOWN_ABOVE} ({notes})"


def _requested(results: Results) -> Mapping[str, str]:
    return results.requirements.requested if results.requirements else {}


def _is_about_outage(results: Results) -> bool:
    return {each.id for each in results.violations} == {OUTAGE} and results.cause is None


def _is_restated(
    result: PrincipalResult, listed: Mapping[str, Verdict], results: Results, summary: Summary
) -> bool:
    """Return whether a principal result only repeats the headline or the row of a check."""
    checks = results.gated_claims
    if not result.checks or not checks.keys() >= {*result.checks}:
        return False
    if all(name in listed and checks[name].valid is not True for name in result.checks):
        return True
    if not _is_failure(results, summary):
        return False
    if result.valid is True:
        return all(checks[name].judged for name in result.checks)
    if summary.headline != results.headline or not results.violations:
        return False
    if result.checks == ["loss"]:  # the headline of a lost write ends with the size of the loss
        worst = results.violations[0]
        return type_of(worst.kind, worst.id).rank == "lost" and bool(lost_of_acknowledged(results))
    # A history with a lost or missed write is never linearizable.
    return result.checks == ["linearizable"] and results.cause is not None


def _full_context(results: Results) -> list[Row]:
    return [
        *labelled("required", [describe_requirements(results)]),
        *labelled("model", [results.simulation or ""]),
        *labelled("tested", scope.lines(results.tested, results) if results.tested else []),
        *labelled("guarantee", results.guarantees),
    ]


def _brief_context(
    results: Results,
    summary: Summary,
    listed: Mapping[str, Verdict],
    principal: Sequence[PrincipalResult],
    gaps: Mapping[str, str],
) -> list[Row]:
    """Return what the run tested and, unless it has failed, what it required and excused."""
    checks, tested = results.gated_claims, results.tested
    is_failure = _is_failure(results, summary)
    extent = [] if tested is None else [scope.brief_line(tested, results)]
    rows = labelled("tested", ["; ".join(filter(None, [*_count_passed(checks), *extent]))])
    if tested is not None:
        if is_failure and results.cause is not None:  # the story shows the stale primary
            tested = replace(tested, two_primaries_s=None)
        rows += labelled("tested", scope.further_lines(tested, results))
    shown = {*listed, *(name for each in principal for name in each.checks)}
    others = {name: check for name, check in checks.items() if name not in shown}
    limits = (f"{n}: {c.untested_clause}" for n, c in others.items() if c.unreached_limit)
    rows += labelled("untested", limits)
    if is_failure:
        return rows
    rows += labelled("tested", (gap for name, gap in gaps.items() if name in others))
    rows += labelled("excused", (_describe_excuses(*each) for each in others.items()))
    required = results.requirements
    if required is not None and required.has_options:
        rows += labelled("required", [describe_requirements(results)])
    return rows + labelled("guarantee", results.guarantees if results.valid == UNKNOWN else [])


def _count_passed(checks: Mapping[str, Verdict]) -> list[str]:
    """Return the number of passed checks, and the required checks that were not tested."""
    passed = sum(check_status(name, check) == "passed" for name, check in checks.items())
    untested = [n for n, c in checks.items() if c.is_untested and not c.is_measurement]
    return [
        f"{format_count(passed, 'check')} passed (-v shows all)" if passed else "",
        f"{NOT_TESTED}: {join_with_and(untested, MAX_UNTESTED)}" if untested else "",
    ]


def _describe_excuses(name: str, check: Verdict) -> str:
    """Describe the violations that a check tolerated, and the evidence that it could not check."""
    clauses = exemption_clauses(
        each
        for each in check.exemptions
        if each.reason not in _NOT_EXCUSES
        and (each.is_violation or (check.judged and each.outcome == "unchecked"))
    )
    return f"{name}: {'; '.join(clauses)}" if clauses else ""


def _other_warnings(
    results: Results, printed: Mapping[str, Verdict], unrelated: str | None
) -> list[str]:
    """Return the warnings, without the possible findings that a printed check already states."""
    stated = {
        check.warning_text(name, text)
        for name, check in printed.items()
        for text in check.possible
        if text not in check.further_possible
    }
    others = (each for each in results.warnings if each not in stated and each != unrelated)
    return [with_installed_pages(each) for each in dict.fromkeys(others)]


def _replacement_lines(record: RunRecord) -> list[str]:
    """Name the directives of the user's configuration files that did not apply."""
    in_files = (each.name for each in record.target.replaced if each.origin != SET_BY_HARNESS)
    names = ", ".join(dict.fromkeys(in_files))
    return [f"{names} (the report has the lines and reasons)"] if names else []


def _random_choices(record: RunRecord) -> list[str]:
    """Describe the node count and faults that were chosen for a simulated run."""
    spec = record.spec
    if spec.world is None:
        return []
    return [f"{format_count(spec.node_count, 'node')}, faults {','.join(record.faults)}"]
