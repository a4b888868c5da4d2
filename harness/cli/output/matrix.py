"""Reports a finished matrix: its verdicts, its failures and its comparisons."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

from harness.cli.output import screen
from harness.cli.output.results import Outputs
from harness.cli.output.verdict import links
from harness.history.results import NOT_TESTED
from harness.printing import Styled, display_path, echo
from harness.report.comparison import Comparison, comparisons
from harness.report.overview import (
    configuration_notes,
    group_failures,
    simulation_note,
    table,
    write_overview,
)
from harness.report.summary import append_tables
from harness.report.variant_grid import Answer
from harness.report.variant_table import (
    VariantTables,
    is_noted_as_unknown,
    shows_failure,
    variant_tables,
)
from harness.results import Run
from harness.results.listing import Entry
from harness.wording.sentences import format_count

MIN_CELL_WIDTH: Final = len("linearizable")  # so that 80 columns need not split a table
GRID_HEADING_WIDTH: Final = 11  # so that five scenarios fit into 80 columns


def report_matrix(
    found: Sequence[Entry],
    folder: Path,
    outputs: Outputs,
    order: Sequence[str],
    titles: Mapping[str, str] = {},
) -> None:
    """Write the overview page and the summary's tables, and print the results.

    `comparisons` describes `order` and `titles`.
    """
    compared = comparisons(found, folder, order, titles)
    runs, page = format_count(len(found), "run"), folder / "index.html"
    write_overview(page, found, title=runs, compared=compared)
    variants = variant_tables(compared)
    side_by_side = [each for each in compared if not each.has_variant_rows]
    notes = [*filter(None, [simulation_note(found)]), *configuration_notes(found)]
    if outputs.summary is not None:
        if variants and variants.answer:
            paragraphs = [variants.answer.legend, *variants.conclusion]
            append_tables(outputs.summary, _grids_as_text(variants.answer), paragraphs)
        for each in side_by_side:
            append_tables(outputs.summary, [(each.title, _side_by_side_rows(each))], each.remarks)
        if variants:
            append_tables(outputs.summary, _as_text(variants), variants.notes)
        if notes:
            append_tables(outputs.summary, [], notes)
    if outputs.form == "json":
        return
    if outputs.form == "line":
        compared, side_by_side, variants = [], [], None
    if variants and variants.answer:
        _print_answer(variants.answer, variants.conclusion)
    # A variant's row replaces the other accounts of its runs, unless it omits why they failed.
    columns = [column for each in compared if each.has_variant_rows for column in each.columns]
    rows = {column.run.test for column in columns}
    noted = {c.run.test for c in columns if is_noted_as_unknown(c) and not c.frequency}
    listed = [run for run in found if run.test not in rows or run.application]
    unexplained = [
        run for run in found if run in listed or not (shows_failure(run) or run.test in noted)
    ]
    if uses_terminal_layout(outputs):
        _print_for_terminal(listed, unexplained, folder)
        _print_comparisons(side_by_side, folder)
        _print_variants(variants)
        _print_notes(notes)
        screen.show([()], screen.copyable_line("all runs", display_path(page)))
        errors = sum(each.verdict == "error" for each in found)
        outputs.close(runs, errors=errors, cites_worst=not variants)
    else:
        _print_comparisons(side_by_side, folder)
        _print_plain(listed, unexplained, folder)
        _print_variants(variants)
        _print_notes(notes)
        echo()
        echo(f"all runs  {display_path(page)}")


def uses_terminal_layout(outputs: Outputs) -> bool:
    return outputs.form in ("text", "brief") and screen.is_terminal()


def _report_and_rerun_links(entry: Entry, folder: Path) -> dict[str, str]:
    """Return a run's report path and the command that repeats the run, if it has a report."""
    run = Run(folder / entry.path)
    if not entry.path or not run.report.exists():
        return {}
    paths = links(run, run.read_record())
    return {name: paths[name] for name in ("report", "again")}


def _side_by_side_rows(compared: Comparison) -> list[list[str]]:
    rows = [
        ["", *(column.name for column in compared.columns)],
        ["Verdict", *(column.verdict for column in compared.columns)],
    ]
    for label in compared.labels:
        clauses = (column.text(label).split("; ") for column in compared.columns)
        rows += map(list, zip_longest([label], *clauses, fillvalue=""))
    return rows


def _as_text(variants: VariantTables) -> list[tuple[str, list[list[str]]]]:
    """Return the title and the rows of each table, beginning with the headings."""
    head = ["Variant", *variants.headings]
    return [
        (title, [head, *([row.name, *(cell.text for cell in row.cells)] for row in rows)])
        for title, rows in variants.tables
    ]


def _print_variants(variants: VariantTables | None) -> None:
    if variants is None:
        return
    tables = _as_text(variants)
    # Equal widths align the columns of all tables.
    columns = zip(*(row for _, rows in tables for row in rows), strict=True)
    widths = [max(map(len, column)) for column in columns]
    for title, (head, *rows) in tables:
        echo()
        echo(Styled(title, bold=True))
        padded = [[*map(str.ljust, head, widths, strict=False)], *rows]
        for line in screen.table_lines(padded, screen.MAX_WIDTH, MIN_CELL_WIDTH, wraps_names=False):
            echo(line)
    echo()
    for note in variants.notes:
        screen.echo_table_note(note)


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


def _print_answer(answer: Answer, conclusion: Sequence[str]) -> None:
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
    for paragraph in conclusion:
        screen.echo_table_note(paragraph)


def _grid_lines(rows: Sequence[Sequence[str]]) -> list[str]:
    """Lay out a grid. Its long headings are wrapped first, so that its rows stay on one line."""
    head, *body = rows
    wrapped = zip_longest(*(textwrap.wrap(each, GRID_HEADING_WIDTH) for each in head), fillvalue="")
    lines = [*wrapped, *body]
    return screen.table_lines(lines, screen.PIPED_WIDTH, len(NOT_TESTED), wraps_names=False)


def _print_comparisons(compared: Sequence[Comparison], folder: Path) -> None:
    """Print the targets side by side, with the caveats and the reports of the failures."""
    for each in compared:
        echo()
        echo(Styled(each.title, bold=True))
        for line in screen.table_lines(_side_by_side_rows(each), screen.PIPED_WIDTH):
            echo(line)
        for remark in each.remarks:
            screen.echo_prose(remark)
        for column in each.columns:
            if column.run.verdict == "invalid":
                report = display_path(Run(folder / column.run.path).report)
                echo(f"Counterexample for {column.name}: {report}")


def _print_for_terminal(listed: Sequence[Entry], failed: Sequence[Entry], folder: Path) -> None:
    """Print the table of the `listed` runs, and the first run of each kind of failure."""
    rows = table(listed)
    fits = max(map(len, rows)) <= screen.terminal_size().columns
    counts_column = rows[0].index("valid")
    if listed:
        echo()
    for row in rows if listed else ():  # a narrow terminal has the counts below the test's name
        for line in [row] if fits else [row[:counts_column].rstrip(), f"  {row[counts_column:]}"]:
            echo(line)
    for group in group_failures(failed):
        first = group.runs[0]
        colour = "yellow" if first.verdict == "unknown" else "red"
        label = Styled(first.verdict, colour)
        heading = Styled(f"{group.what} ({format_count(len(group.runs), 'run')})", bold=True)
        screen.show([()], screen.paragraph(label, heading, group.why))
        for name, text in _report_and_rerun_links(first, folder).items():
            screen.show(screen.copyable_line(name, text))


def _print_plain(listed: Sequence[Entry], failed: Sequence[Entry], folder: Path) -> None:
    """Print the table of the `listed` runs, and the failures by kind."""
    for line in ["", *table(listed)] if listed else ():
        echo(line)
    for group in group_failures(failed):
        first = group.runs[0]
        echo()
        echo(f"{len(group.runs)} x {group.what}: {group.why}")
        for name, text in _report_and_rerun_links(first, folder).items():
            echo(f"  {name:8}{text}")
