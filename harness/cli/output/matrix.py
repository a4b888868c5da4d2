"""Reports a finished matrix: its verdicts, its failures and its pooled table."""

import textwrap
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

from harness.cli.output import screen
from harness.cli.output.pooled_table import print_pooled_table
from harness.cli.output.results import Outputs
from harness.cli.output.verdict import links
from harness.history.results import NOT_TESTED
from harness.history.schema.reasons import Reason
from harness.manual import with_installed_pages
from harness.printing import Styled, display_path, echo
from harness.report.overview import configuration_notes, group_failures, write_overview
from harness.report.pooled.layout import lay_out
from harness.report.pooled.sample import Sample
from harness.report.pooled.stored import write_comparison
from harness.report.pooled.table import Table, pool_matrix
from harness.report.run_labels import label_of, tone_of
from harness.report.run_summary import summarize
from harness.report.summary import append_pooled_table, append_tables
from harness.report.variant_grid import Answer, answer_of
from harness.results import Run
from harness.results.listing import VERDICTS, Entry
from harness.verdicts import PASSED, UNKNOWN
from harness.wording.advice import Advice
from harness.wording.sentences import format_count

# The findings about a configuration state these reasons for an unknown verdict.
NOTED_REASONS: Final = frozenset({Reason.EVICTION, Reason.REPAIRED_CONFIGURATION})
GRID_HEADING_WIDTH: Final = 11  # so that five scenarios fit into 80 columns


def report_matrix(
    found: Sequence[Entry],
    folder: Path,
    outputs: Outputs,
    order: Sequence[str],
    titles: Mapping[str, str] = {},
) -> None:
    """Write the overview page, comparison.json and the summary's tables, and print the results.

    `pool_matrix` describes `order` and `titles`.
    """
    table = pool_matrix(found, folder, order, titles)
    runs, page = format_count(len(found), "run"), folder / "index.html"
    write_overview(page, table, title=runs)
    write_comparison(folder, table)
    answer, findings = answer_of(table), configuration_notes(found)
    if outputs.summary is not None:
        outputs.end_summary_rows()
        if answer:
            paragraphs = [answer.legend, *answer.conclusion]
            append_tables(outputs.summary, _grids_as_text(answer), paragraphs)
        append_pooled_table(outputs.summary, lay_out(table))
        append_tables(outputs.summary, [], findings)
    if outputs.form == "json":
        return
    is_terminal = uses_terminal_layout(outputs)
    if answer and outputs.form != "line":
        _print_answer(answer)
    elif outputs.form == "brief":
        _print_totals(found)
    unexplained = _unexplained_runs(table)
    (_print_for_terminal if is_terminal else _print_plain)(unexplained, folder)
    print_pooled_table(table)
    _print_notes(findings)
    echo()
    if outputs.form == "brief":  # the other forms have printed the notes with each run
        for note in dict.fromkeys(note for each in outputs.finished for note in each.notes):
            screen.echo_table_note(f"known     {note}")
    if outputs.form != "line":
        step = _next_step(unexplained, folder)
        screen.show(
            screen.paragraph("next", step.text) if is_terminal else [(f"next      {step.text}",)],
            screen.copyable_line("", step.command) if step.command else [],
        )
    screen.show(screen.copyable_line("all runs", display_path(page)))
    if is_terminal:
        errors = sum(each.verdict == "error" for each in found)
        outputs.close(runs, errors=errors, cites_worst=False)


def _print_totals(found: Sequence[Entry]) -> None:
    """Print the worst outcome as the first word, and then the number of runs with each one."""
    worst_first = sorted(found, key=lambda each: VERDICTS.index(tone_of(each)))
    counts = Counter(map(label_of, worst_first))
    listed = ", ".join(f"{count} {label}" for label, count in counts.items())
    worst = next(iter(counts), UNKNOWN)
    echo(Styled(str(worst), bold=True), f"  {format_count(len(found), 'run')}: {listed}")


def _next_step(unexplained: Sequence[Entry], folder: Path) -> Advice:
    """Return the next step of the worst run that did not pass, if it has one."""
    for group in group_failures(unexplained):
        run = Run(folder / group.runs[0].path)
        if not group.runs[0].path or not run.report.exists():
            continue
        summary = summarize(run.read_record(), run.read_results(), run.path)
        if summary.code != PASSED and (step := summary.next):
            text = f"For {group.what}: {with_installed_pages(step.text)}"
            return Advice(text=text, command=step.command)
    return Advice(text="Open the page of all runs, which links to the report of each run.")


def _unexplained_runs(table: Table) -> list[Entry]:
    """Return the runs, except those whose failure a configuration's rows and findings show."""
    return [
        sample.run
        for scenario in table.scenarios
        for row in scenario.rows
        for sample in row.samples
        if not (scenario.tests_configuration and _is_explained(sample))
    ]


def _is_explained(sample: Sample) -> bool:
    run = sample.run
    if not run.tests_only_database:
        return False
    if run.verdict == "invalid":
        return (bool(run.lost) or "linearizable" in run.failed) and "crashes" not in run.failed
    unknown = [each for each in sample.checks.values() if each.judged and each.valid == UNKNOWN]
    is_noted = all(NOTED_REASONS.intersection(each.reasons) for each in unknown)
    return run.verdict == "unknown" and bool(run.findings) and is_noted


def uses_terminal_layout(outputs: Outputs) -> bool:
    return outputs.form in ("text", "brief") and screen.is_terminal()


def _report_and_rerun_links(entry: Entry, folder: Path) -> dict[str, str]:
    """Return a run's report path and the command that repeats the run, if it has a report."""
    run = Run(folder / entry.path)
    if not entry.path or not run.report.exists():
        return {}
    paths = links(run, run.read_record())
    return {name: paths[name] for name in ("report", "again")}


def _print_notes(notes: Sequence[str]) -> None:
    if notes:
        echo()
    for note in notes:
        screen.echo_table_note(note)


def _grids_as_text(answer: Answer) -> list[tuple[str, list[list[str]]]]:
    """Return the title and the rows of each grid, beginning with the headings."""
    return [
        (
            grid.title,
            [
                ["Variant", *grid.scenarios],
                *([name, *(cell.text for cell in cells)] for name, cells in grid.rows),
            ],
        )
        for grid in answer.grids
    ]


def _print_answer(answer: Answer) -> None:
    screen.echo_table_note(f"{answer.headline}.")
    for title, rows in _grids_as_text(answer):
        echo()
        echo(Styled(title, bold=True))
        for line in _grid_lines(rows):
            echo(line)
    echo()
    screen.echo_table_note(answer.legend)
    echo()
    echo(Styled("Conclusion", bold=True))
    for paragraph in answer.conclusion:
        screen.echo_table_note(paragraph)


def _grid_lines(rows: Sequence[Sequence[str]]) -> list[str]:
    """Lay out a grid. Its long headings are wrapped first, so that its rows stay on one line."""
    head, *body = rows
    wrapped = zip_longest(*(textwrap.wrap(each, GRID_HEADING_WIDTH) for each in head), fillvalue="")
    lines = [*wrapped, *body]
    return screen.table_lines(lines, screen.PIPED_WIDTH, len(NOT_TESTED), wraps_names=False)


def _print_for_terminal(failed: Sequence[Entry], folder: Path) -> None:
    """Print the first run of each kind of failure."""
    for group in group_failures(failed):
        first = group.runs[0]
        colour = "yellow" if first.verdict == "unknown" else "red"
        label = Styled(first.verdict, colour)
        heading = Styled(f"{group.what} ({format_count(len(group.runs), 'run')})", bold=True)
        screen.show([()], screen.paragraph(label, heading, group.why))
        for name, text in _report_and_rerun_links(first, folder).items():
            screen.show(screen.copyable_line(name, text))


def _print_plain(failed: Sequence[Entry], folder: Path) -> None:
    """Print the failures by kind."""
    for group in group_failures(failed):
        first = group.runs[0]
        echo()
        echo(f"{len(group.runs)} x {group.what}: {group.why}")
        for name, text in _report_and_rerun_links(first, folder).items():
            echo(f"  {name:8}{text}")
