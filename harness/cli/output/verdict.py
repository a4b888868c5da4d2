"""Prints the verdict of a run: last on a terminal, and in the first line when piped."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.cli.output import screen
from harness.cli.output.conclusion import conclusion_block, explain_outcome, piped_lead
from harness.cli.output.differences import difference_lines, differences_of
from harness.cli.output.postmortem import postmortem_rows, story_text
from harness.cli.output.screen import Line, copyable_line, paragraph
from harness.history.record import SET_BY_HARNESS, RunRecord
from harness.history.results import NOT_TESTED, Results, Verdict
from harness.inputs.fault_parameters import format_nemesis
from harness.judging.application_result import (
    TIME_TO_RECOVER,
    check_result,
    finding_of,
    further_possible_of,
    guide_of,
    possible_of,
    result_name,
    warning_text,
    with_guide,
)
from harness.judging.basis import shown_basis
from harness.judging.headline import accepted_losses
from harness.manual import with_installed_pages
from harness.printing import COLOUR, Styled, command_line, display_path, echo
from harness.report.pass_rule import describe_requirements
from harness.report.run_summary import Summary, summarize
from harness.report.scope import lines as scope_lines
from harness.results import Run
from harness.spec import APPLICATION
from harness.verdicts import FAILED, PASSED, VERDICT_NAMES, worst
from harness.violations.harm import format_harm_counts, harm_order
from harness.violations.titles import title
from harness.wording.conclusion import Conclusion
from harness.wording.details import label_faults
from harness.wording.sentences import format_count, join_with_and
from harness.wording.simulation import describe_servers

# Lost writes are listed for each term (a period with one primary), for at most this many terms.
MAX_TERMS: Final = 5
MAX_UNTESTED: Final = 3  # limits the checks that the closing block names
PROMPT_ROWS: Final = 1  # the shell's prompt follows the output
UNTESTED: Final = "untested"  # fits the column of labels
# The labels of checks on a terminal and their colours, the most important last.
STATUSES: Final = {
    "passed": "green",
    "stopped": None,
    "measured": None,
    UNTESTED: None,
    "possible": "yellow",
    "unknown": "yellow",
    "failed": "red",
}


def print_verdict(
    results: Results,
    folder: Run,
    record: RunRecord,
    *,
    known: Sequence[str] = (),
    remarks: Sequence[str] = (),
    interrupted: bool = False,
    gate: str = "",
    design: str = "",
) -> None:
    """Print a run's summary and checks, the report's path and the commands that repeat the run.

    Args:
        known: Notes about the known failures that the baseline file lists.
        remarks: Sentences to print with the final verdict on a terminal.
        interrupted: Whether Ctrl-C stopped the run. The final verdict then says so first.
        gate: The result of --gate.
        design: Whether the target's design allows the failure, as a sentence.
    """
    if interrupted:  # the exit code is 130, so no pass rule applies
        summary = summarize(record, replace(results, expect="valid", requirements=None))
    else:
        summary = summarize(record, results, folder.path)
    if screen.is_terminal():
        reasons = [
            _interruption_notice(results) if interrupted else "",
            *headline_sentences(results, summary),
            design,
            *map(str, summary.principal),
            *remarks,
            gate,
        ]
        _print_for_terminal(summary, results, folder, record, known, reasons)
        return
    has_lead = not summary.qualifier or piped_lead(summary) != summary.verdict
    is_about_application = results.valid is True and summary.code != PASSED and not results.gate
    subject = _describe_run(results, record, with_application=not is_about_application)
    if not has_lead:
        subject += f"; {summary.qualifier}"
    _print_first_line(summary, subject)
    checks = _checks_to_list(results, record)
    print_line = _line_printer(checks)
    print_line(f"  {summary.headline}")
    _print_piped_story(results.told_check(summary.check), folder)
    for label, texts in (
        ("design", [design] if design else []),
        ("result", [str(each) for each in summary.principal]),
        ("gate", [gate] if gate else []),
        ("required", _requirement_lines(results)),
        ("program", _application_lines(results, record)),
        ("replaced", _replacement_lines(record)),
        ("model", _model_lines(results)),
        ("drawn", _random_choices(record)),
        ("tested", _coverage_lines(results)),
        ("lost", _lost_write_lines(results)),
        ("known", known),
    ):
        for text in texts:
            print_line(f"  {label:8}  {text}")
    print_checks(checks, first=summary.check)
    for guarantee in results.guarantees:
        print_line(f"  guarantee {guarantee}")
    for note in _exit_code_notes(results):
        echo(f"  note      {note}")
    for warning in _other_warnings(results, checks):
        print_line(f"  warning   {warning}")
    if step := summary.next:
        print_line(f"  next      {with_installed_pages(step.text)}")
        if step.command:
            echo(f"{'':12}{step.command}")
    for label, text in links(folder, record).items():
        echo(f"{label:8}{text}")


def print_story(
    results: Results, folder: Run, record: RunRecord, *, check: str, headline: str, design: str
) -> None:
    """Print one failure of a minimized run and the run's paths, without statistics or other checks.

    Args:
        check: The check that failed.
        headline: Its violation in one sentence.
        design: Whether the target's design allows the violation, as a sentence.
    """
    summary = summarize(record, results, folder.path)
    subject, paths = _describe_run(results, record), links(folder, record)
    if screen.is_terminal():
        story = _story_lines(results.claims.get(check), folder)
        screen.show(
            [(), *story] if story else [],
            [()],
            *(copyable_line(label, text) for label, text in paths.items()),
            conclusion_block(summary, subject, headline, design),
        )
        return
    _print_first_line(summary, subject)
    echo(f"  {headline}")
    _print_piped_story(results.claims.get(check), folder)
    echo(f"  {'design':8}{design}")
    for label, text in paths.items():
        echo(f"{label:8}{text}")


def _line_printer(checks: Mapping[str, Verdict]) -> Callable[[str], None]:
    """Return the printer of piped lines. Only output that lists failed comparisons is wrapped."""
    if any(map(differences_of, checks.values())):
        return lambda text: screen.show(screen.piped_rows(text))
    return echo


def _print_for_terminal(
    summary: Summary,
    results: Results,
    folder: Run,
    record: RunRecord,
    known: Sequence[str],
    reasons: Sequence[str],
) -> None:
    """Print the failures in full and the verdict last.

    The optional sections (what was tested, anomalies, guarantees, the replay command) are included,
    in that order of priority, as long as the output fits on one screen.
    """
    checks, verbose = _checks_to_list(results, record), screen.is_verbose()
    paths = links(folder, record)
    replay = copyable_line("replay", paths.pop("replay")) if "replay" in paths else []
    tested = _labelled_paragraphs("tested", _coverage_lines(results)) + _labelled_paragraphs(
        "random", _random_choices(record)
    )
    anomalies = [] if verbose else _anomaly_lines(checks)
    warnings = _other_warnings(results, checks if verbose else {})
    notes = [
        *_labelled_paragraphs("required", _requirement_lines(results)),
        *_labelled_paragraphs("program", _application_lines(results, record)),
        *_labelled_paragraphs("replaced", _replacement_lines(record)),
        *_labelled_paragraphs("model", _model_lines(results)),
        *_labelled_paragraphs(Styled("warning", "yellow"), warnings),
        *_labelled_paragraphs("known", known),
        *_labelled_paragraphs("note", _exit_code_notes(results)),
    ]
    failures = check_lines(checks) + _labelled_paragraphs(
        Styled("lost", "red"), _lost_write_lines(results)
    )
    failures += _story_lines(results.told_check(summary.check), folder)
    link_lines = [line for label, text in paths.items() for line in copyable_line(label, text)]
    if step := summary.next:
        link_lines += paragraph("next", with_installed_pages(step.text))
        link_lines += copyable_line("", step.command) if step.command else []
    guarantees = _labelled_paragraphs("guarantee", results.guarantees)
    subject = _describe_run(results, record)
    counts = check_counts(results.gated_claims if results.application else checks)
    end = conclusion_block(summary, subject, *reasons, counts)
    spare_rows = (
        screen.terminal_size().lines
        - PROMPT_ROWS
        - screen.height([*notes, *failures, (), *link_lines, *end])
    )
    for optional in (tested, anomalies, guarantees, replay):
        # A valid verdict is always printed with the section that says what was tested, even if the
        # screen is too small for it.
        required = verbose or (optional is tested and results.valid is True)
        if required or screen.height(optional) <= spare_rows:
            spare_rows -= screen.height(optional)
        else:
            optional.clear()
    screen.show(tested, anomalies, notes, failures, guarantees, [()], link_lines, replay, end)


def _print_piped_story(check: Verdict | None, folder: Run) -> None:
    for line in story_text(check, folder.path):
        echo(f"    {line}")


def _story_lines(check: Verdict | None, folder: Run) -> list[Line]:
    """Return a check's steps and its post-mortem, wrapped for a terminal."""
    if check is None:
        return []
    lines = _step_lines(check.transcript)
    for columns, text in postmortem_rows(check.postmortem, folder.path):
        lead = " " * screen.INDENT + columns
        for row in screen.wrap_text(text, len(lead)) or [""]:
            lines.append((lead, row))
            lead = " " * len(lead)
    return lines


def _other_warnings(results: Results, printed: Mapping[str, Verdict]) -> list[str]:
    """Return the warnings, without the possible findings that a printed check already states."""
    stated = {
        warning_text(name, text, check)
        for name, check in printed.items()
        for text in possible_of(check)
        if text not in further_possible_of(check)
    }
    return [with_installed_pages(warning) for warning in results.warnings if warning not in stated]


def headline_sentences(results: Results, summary: Conclusion) -> list[str]:
    """Return the headline, with the application's result apart so that it is never cut off."""
    application, of_database = results.application, results.database_headline
    if application is None or of_database is None or summary.headline != results.headline:
        return [summary.headline]
    if worst([results.valid, application.valid]) == results.valid:
        return [of_database, application.headline]
    return [application.headline, f"The database is {summary.verdict}: {of_database}"]


def _exit_code_notes(results: Results) -> list[str]:
    """Return a note if the application failed without an effect on the exit code."""
    application = results.application
    failed = any(each.of_application and each.valid is False for each in results.claims.values())
    if application is None or not failed or results.gate or results.application_exit_code == FAILED:
        return []
    return [
        f"the {application.subject}'s failure rests on a deadline or an inference, so it affects "
        "the exit code only with --application-must-pass"
    ]


def _interruption_notice(results: Results) -> str:
    outcome = "A check failed" if results.valid is False else "No check failed"
    return f"Interrupted. {outcome} on the operations recorded so far."


def _labelled_paragraphs(label: str | Styled, texts: Iterable[str]) -> list[Line]:
    return [line for text in texts for line in paragraph(label, text)]


def _step_lines(transcript: Iterable[str]) -> list[Line]:
    """Wrap the steps of a transcript, so that only times are in the first column."""
    lines: list[Line] = []
    for step in transcript:
        time, unit, text = step.partition(" s  ")
        lead = " " * screen.INDENT + (time + unit if text else "")
        for row in screen.wrap_text(text or step, len(lead)):
            lines.append((lead, row))
            lead = " " * len(lead)
    return lines


def _check_status(name: str, check: Verdict) -> str:
    return UNTESTED if check.is_untested else _check_result(name, check)


def _check_result(name: str, check: Verdict) -> str:
    if check.of_application:
        return check_result(name, check)
    return result_name(check.valid) if check.judged else "measured"


def _check_title(check_id: str, check: Verdict) -> str:
    return title(check_id, decided=_check_status(check_id, check) in ("passed", "failed"))


def _basis_note(check: Verdict) -> str:
    basis = shown_basis(check)
    return basis and f" (basis: {basis})"


def _check_paragraph(check_id: str, check: Verdict) -> list[Line]:
    status = _check_status(check_id, check)
    heading = Styled(f"{_check_title(check_id, check)} [{check_id}]{_basis_note(check)}", bold=True)
    text = _difference_counts(check) or with_installed_pages(finding_of(check))
    lines = paragraph(Styled(status, STATUSES[status]), heading, text) + difference_lines(check)
    guide = guide_of(check)
    return lines + (copyable_line("", with_installed_pages(f"see {guide}")) if guide else [])


def _difference_counts(check: Verdict) -> str:
    """Summarize a check whose findings are all listed below it; empty for any other check."""
    harms = [difference.harm for difference, _ in differences_of(check)]
    if not harms or "notes" not in check.evidence:
        return ""
    counts = f"{format_count(len(harms), 'finding')}: {format_harm_counts(harms)}"
    return "; ".join(filter(None, [counts, check.evidence["notes"]]))


def _anomaly_lines(checks: Mapping[str, Verdict]) -> list[Line]:
    """Return the lines for informational checks that found an anomaly.

    These checks are labelled `measured`, and do not affect the verdict. An interruption of the
    application counts as an anomaly.
    """
    return [
        line
        for name, check in checks.items()
        if _check_status(name, check) == "measured"
        and (check.valid is False or (name == TIME_TO_RECOVER and check.evidence.get("longest_s")))
        for line in _check_paragraph(name, check)
    ]


def _by_harm(checks: Mapping[str, Verdict]) -> list[tuple[str, Verdict]]:
    """Sort checks by their failed comparisons. Checks without any stay first, in their order."""
    return sorted(
        checks.items(), key=lambda each: [harm_order(d.harm) for d, _ in differences_of(each[1])]
    )


def check_lines(checks: Mapping[str, Verdict]) -> list[Line]:
    """Return the failed and unknown checks for a terminal, or all checks with `--verbose`."""
    wanted = STATUSES if screen.is_verbose() else ("unknown", "failed")
    return [
        line
        for status in wanted
        for name, check in _by_harm(checks)
        if _check_status(name, check) == status
        for line in _check_paragraph(name, check)
    ]


def check_counts(checks: Mapping[str, Verdict]) -> str:
    """Return a line such as `Checks: 2 failed, 6 passed, 4 measured (-v shows all)`."""
    counts = Counter(_check_status(name, check) for name, check in checks.items())
    order = ("failed", "unknown", "possible", "passed", "stopped", "measured")
    hidden = not screen.is_verbose() and (counts["passed"] or counts["measured"])
    listed = ", ".join(f"{counts[status]} {status}" for status in order if counts[status])
    if untested := [name for name, check in checks.items() if check.is_untested]:
        listed += f"{'; ' if listed else ''}{NOT_TESTED}: {join_with_and(untested, MAX_UNTESTED)}"
    return f"Checks: {listed}{' (-v shows all)' if hidden else ''}"


def print_checks(checks: Mapping[str, Verdict], first: str = "") -> None:
    """Print a line for each check, failures first, for piped output.

    A passed check gets its brief statement, unless `--verbose` asks for the details and the titles.
    """
    rank, print_line = {"failed": 0, "unknown": 1}, _line_printer(checks)
    for name, check in sorted(
        _by_harm(checks), key=lambda each: (rank.get(_check_status(*each), 2), each[0] != first)
    ):
        mark = VERDICT_NAMES[check.valid] if check.judged else _check_result(name, check)
        start = f"  {mark:8}  {name}: "
        reason = (_difference_counts(check) or _reason(check)) + _basis_note(check)
        if screen.is_verbose():
            reason += f" [{_check_title(name, check)}]"
        elif check.valid is True and check.brief and not possible_of(check):
            reason = check.brief
        print_line(start + reason)
        screen.show(difference_lines(check))


def _reason(check: Verdict) -> str:
    """Return why a check has its result, and the section of the manual if that is a finding."""
    is_finding = check.valid is not True or further_possible_of(check) != possible_of(check)
    return with_installed_pages(with_guide(finding_of(check), check) if is_finding else check.why)


def print_brief_verdict(
    results: Results, record: RunRecord, *, wrap: bool = False, gate: str = ""
) -> None:
    """Print the verdict of a run and its reason in one line, or with `wrap` in one paragraph."""
    summary, application = summarize(record, results), results.application
    is_clean = (
        results.valid is True
        and not summary.check
        and not summary.overrides_verdict
        and not accepted_losses(results)
        and (application is None or (application.valid is True and not application.possible))
    )
    subject = _describe_run(results, record, with_application=is_clean)
    if not is_clean:
        subject += f": {summary.headline}"
    elif summary.untested:
        subject += f"; {summary.untested[0]}"
    if gate:
        subject += f"; {gate}"
    elif summary.qualifier and summary.tone == summary.verdict and not wrap:
        subject += f"; {summary.qualifier}"
    if wrap:
        label = Styled(summary.label, COLOUR[summary.tone], bold=True)
        texts = [*explain_outcome(summary), subject, *map(str, summary.principal)]
        texts += [f"Required: {each}" for each in _requirement_lines(results)]
        screen.show(paragraph(label, *texts))
    else:
        _print_first_line(summary, subject)


def links(folder: Run, record: RunRecord) -> dict[str, str]:
    """Return the report's path and the commands that repeat a run, by their labels."""
    found = {
        "report": display_path(folder.report),
        "again": command_line(shlex.split(folder.command_to_repeat(record))),
    }
    if record.minimized:
        found["share"] = display_path(folder.reproduction)
        if test := next(folder.path.glob("test_*.py"), None):
            found["test"] = display_path(test)
    if folder.hashes.exists():
        found["replay"] = command_line(["harness", "replay", display_path(folder.path)])
    return found


def _print_first_line(summary: Conclusion, subject: str) -> None:
    lead = Styled(piped_lead(summary), COLOUR[summary.tone], bold=True)
    echo(lead, f"  {subject}")


def _describe_run(results: Results, record: RunRecord, *, with_application: bool = True) -> str:
    spec, application = record.spec, results.application if with_application else None
    driver = "" if spec.driver is None else f" through {spec.driver}"
    faults = _describe_faults(record, results)
    return (
        f"{spec.system} {spec.workload}{driver}, faults {faults}, seed {spec.seed}"
        + (f", variant {spec.variant}" if spec.variant else "")
        + (f", {servers}" if (servers := describe_servers(record)) else "")
        + (" (expected to be invalid)" if spec.expect == "invalid" else "")
        + (f"; {application.description}" if application else "")
    )


def _describe_faults(record: RunRecord, results: Results) -> str:
    if record.spec.plan is None:
        return label_faults(
            format_nemesis(record.spec.nemesis, record.spec.fault_parameters), results.tested
        )
    faults = label_faults(",".join(record.faults), results.tested)
    return f"{faults} of {record.spec.plan}" if faults else "none"


def _checks_to_list(results: Results, record: RunRecord) -> dict[str, Verdict]:
    """Return the checks without the application's exit code, which has its own line."""
    own_line = APPLICATION if record.spec.application is not None else None
    return {name: check for name, check in results.gated_claims.items() if name != own_line}


def _application_lines(results: Results, record: RunRecord) -> list[str]:
    if record.spec.application is None or APPLICATION not in results.claims:
        return []
    return [f"{record.spec.application}: {_reason(results.claims[APPLICATION])}"]


def _replacement_lines(record: RunRecord) -> list[str]:
    """Name the directives of the user's configuration files that did not apply."""
    in_files = (each.name for each in record.target.replaced if each.origin != SET_BY_HARNESS)
    names = ", ".join(dict.fromkeys(in_files))
    return [f"{names} (the report has the lines and reasons)"] if names else []


def _model_lines(results: Results) -> list[str]:
    return [results.simulation] if results.simulation else []


def _random_choices(record: RunRecord) -> list[str]:
    """Describe the node count and faults that were chosen for a simulated run."""
    spec = record.spec
    if spec.world is None:
        return []
    return [f"{format_count(spec.node_count, 'node')}, faults {','.join(record.faults)}"]


def _requirement_lines(results: Results) -> list[str]:
    return [text] if (text := describe_requirements(results)) else []


def _coverage_lines(results: Results) -> list[str]:
    return [] if results.tested is None else scope_lines(results.tested, results)


def _lost_write_lines(results: Results) -> list[str]:
    """Return a line for each term (a period with one primary) in which writes were lost.

    At most `MAX_TERMS` terms are listed.
    """
    from harness.report.data import lost_writes

    terms = [str(term) for term in lost_writes(results)]
    if len(terms) <= MAX_TERMS:
        return terms
    others = format_count(len(terms) - MAX_TERMS, "other primary term")
    return [*terms[:MAX_TERMS], f"more writes in {others}; the report lists them all"]
