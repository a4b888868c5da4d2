"""Prints a run: its verdict, story and principal results, the next step and the paths.

The order is the same on a terminal and in a pipe. `findings` selects what lies between the story
and the next step, and `results` adds the closing line.
"""

import shlex
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from harness.cli.output import screen
from harness.cli.output.check_results import has_differences
from harness.cli.output.conclusion import piped_lead
from harness.cli.output.findings import finding_rows
from harness.cli.output.rows import Row, labelled, print_rows, story_rows
from harness.history.record import RunRecord
from harness.history.results import Results
from harness.inputs.fault_parameters import format_nemesis
from harness.judging.headline import accepted_losses
from harness.manual import with_installed_pages
from harness.printing import COLOUR, Styled, command_line, display_path
from harness.report.run_summary import summarize
from harness.results import Run
from harness.verdicts import PASSED
from harness.wording.conclusion import Conclusion
from harness.wording.details import label_faults
from harness.wording.runs import wording_of
from harness.wording.simulation import describe_servers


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
    again: str = "",
) -> None:
    """Print a run's summary, the report's path and the command that repeats the run.

    Args:
        known: Notes about the known failures that the baseline file lists.
        remarks: Further sentences on the command as a whole.
        interrupted: Whether Ctrl-C stopped the run.
        gate: The result of --gate.
        design: Whether the target's design allows the failure, as a sentence.
        again: The command in the user's own words. The default is the command that the run stores.
    """
    if interrupted:  # the exit code is 130, so no pass rule applies
        summary = summarize(record, replace(results, expect="valid", requirements=None))
        remarks = [_interruption_notice(results), *remarks]
    else:
        summary = summarize(record, results, folder.path)
    is_about_side_result = results.valid is True and summary.code != PASSED and not results.gate
    subject = _describe_run(results, record, with_side_results=not is_about_side_result)
    if summary.qualifier and piped_lead(summary) == summary.verdict:
        subject += f"; {summary.qualifier}"
    rows = [
        _first_row(summary, subject),
        Row(("  ",), summary.headline),
        *story_rows(results.told_check(summary.check), folder.path),
        *labelled("design", [design]),
        *finding_rows(results, record, summary, gate=gate, known=known),
        *labelled("note", remarks),
    ]
    if step := summary.next:
        rows += labelled("next", [with_installed_pages(step.text)])
        if step.command:
            rows.append(Row((" " * screen.PIPED_INDENT,), step.command, is_copyable=True))
    paths = links(folder, record)
    if not screen.is_verbose():
        paths["again"] = again or paths["again"]
        paths.pop("replay", None)
    print_rows([*rows, *_path_rows(paths)], wraps_pipe=has_differences(results.gated_claims))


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
    print_rows(
        [
            _first_row(summary, _describe_run(results, record)),
            Row(("  ",), headline),
            *story_rows(results.claims.get(check), folder.path),
            Row((f"  {'design':8}",), design),
            *_path_rows(links(folder, record)),
        ]
    )


def _path_rows(paths: Mapping[str, str]) -> list[Row]:
    return [Row((f"{label:8}",), text, is_copyable=True) for label, text in paths.items()]


def _interruption_notice(results: Results) -> str:
    outcome = "A check failed" if results.valid is False else "No check failed"
    return f"Interrupted. {outcome} on the operations recorded so far."


def print_brief_verdict(results: Results, record: RunRecord, *, gate: str = "") -> None:
    """Print the verdict of a run and its reason in one line."""
    summary = summarize(record, results)
    is_clean = (
        results.is_all_valid
        and not summary.check
        and not summary.overrides_verdict
        and not accepted_losses(results)
        and not any(each.possible for each in results.side_results)
    )
    subject = _describe_run(results, record, with_side_results=is_clean)
    if not is_clean:
        subject += f": {summary.headline}"
    elif summary.untested:
        subject += f"; {summary.untested[0]}"
    if gate:
        subject += f"; {gate}"
    elif summary.qualifier and summary.tone == summary.verdict:
        subject += f"; {summary.qualifier}"
    print_rows([_first_row(summary, subject)._replace(is_copyable=True)])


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


def _first_row(summary: Conclusion, subject: str) -> Row:
    return Row((Styled(piped_lead(summary), COLOUR[summary.tone], bold=True), "  "), subject)


def _describe_run(results: Results, record: RunRecord, *, with_side_results: bool = True) -> str:
    spec = record.spec
    faults = _describe_faults(record, results)
    return (
        f"{spec.system} {wording_of(spec).workload()}, faults {faults}, seed {spec.seed}"
        + (f", variant {spec.variant}" if spec.variant else "")
        + (f", {servers}" if (servers := describe_servers(record)) else "")
        + (" (expected to be invalid)" if spec.expect == "invalid" else "")
        + "".join(f"; {each.description}" for each in results.side_results if with_side_results)
    )


def _describe_faults(record: RunRecord, results: Results) -> str:
    if record.spec.plan is None:
        return label_faults(
            format_nemesis(record.spec.nemesis, record.spec.fault_parameters), results.tested
        )
    faults = label_faults(",".join(record.faults), results.tested)
    return f"{faults} of {record.spec.plan}" if faults else "none"
