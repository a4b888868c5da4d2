"""Summarizes runs as a Markdown table, for the summary page of a CI job."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from harness.errors import UsageError
from harness.history.results import ApplicationResult
from harness.inputs.known_secrets import conceal
from harness.printing import escape_unprintable
from harness.verdicts import PASSED

if TYPE_CHECKING:
    from harness.report.pooled.cells import Cell
    from harness.report.pooled.layout import Layout
    from harness.report.run_summary import Summary

MAX_CELL_CHARS = 300


@dataclass(frozen=True, kw_only=True)
class Row:
    """A run in the summary table. It has either a `summary` or an `error`.

    Attributes:
        seed: None if the run did not start.
        report: The path of the report; empty if there is none.
        again: The command that reproduces the run; empty if there is none.
        notes: Remarks on the faults and on the baseline.
        findings: The details of the application's result.
        required: The run's requirements.
        gate: The result of --gate, if that option was passed.
        simulation: The real servers that were simulated, and what was modelled.
    """

    name: str
    seed: int | None = None
    summary: Summary | None = None
    error: str = ""
    report: str = ""
    again: str = ""
    application: ApplicationResult | None = None
    notes: Sequence[str] = ()
    findings: Sequence[str] = ()
    required: str = ""
    gate: str = ""
    simulation: str = ""


def append_summary(path: Path, row: Row, *, header: bool = True) -> None:
    """Append a run's row to the summary file, after the table's header. Raises `UsageError`."""
    lines = ["", "| run | seed | verdict | reason | report |", "|---|---|---|---|---|"]
    lines = lines if header else []
    if row.summary is None:
        verdict, reason = "**error**", _format_cell(row.error)
    else:
        verdict, reason = _verdict_cell(row.summary, row), _reason_cell(row.summary, row)
    seed = "" if row.seed is None else str(row.seed)
    cells = _format_cell(row.name), seed, verdict, reason, _format_cell(row.report)
    _append_lines(path, [*lines, f"| {' | '.join(cells)} |"])


def _verdict_cell(summary: Summary, row: Row) -> str:
    """Return the outcome, in bold if it fails the job."""
    text = _format_cell(summary.short_outcome)
    if summary.overrides_verdict:
        text = f"{summary.label}: {text}"
    elif row.application is not None and not summary.qualifier:
        text += f", {row.application.description}"
    return text if summary.code == PASSED else f"**{text}**"


def _reason_cell(summary: Summary, row: Row) -> str:
    # The headline of a run with an application has two sentences.
    lines = [_format_cell(summary.headline, 1 if row.application is None else 2)]
    lines += [_format_cell(str(each)) for each in summary.principal]
    lines += [_format_cell(each) for each in (row.gate, *row.notes) if each]
    lines += [_format_cell(finding, 2) for finding in row.findings]
    if summary.untested:
        lines.append(f"Limits: {_format_cell('; '.join(summary.untested))}")
    if summary.untested_checks:
        lines.append(f"Not tested: {_format_cell(', '.join(summary.untested_checks))}")
    if row.simulation:
        lines.append(f"Simulation: {_format_cell(row.simulation)}")
    if row.required:
        lines.append(f"Required: {_format_cell(row.required)}")
    if (step := summary.next) is not None:
        command = f" <code>{escape_markdown(step.command)}</code>" if step.command else ""
        lines.append(f"Next: {_format_cell(step.text)}{command}")
    if row.again:
        lines.append(f"Reproduce: <code>{escape_markdown(row.again)}</code>")
    return "<br>".join(lines)


def append_tables(
    path: Path, tables: Iterable[tuple[str, Sequence[Sequence[str]]]], notes: Iterable[str]
) -> None:
    """Append (title, rows) tables, whose first row has the headings. Raises `UsageError`."""
    lines = []
    for title, rows in tables:
        head, *body = (f"| {' | '.join(map(_format_cell, row))} |" for row in rows)
        lines += ["", f"### {_format_cell(title)}", "", head, "|---" * len(rows[0]) + "|", *body]
    _append_lines(path, [*lines, *(f"\n{escape_markdown(note)}" for note in notes)])


def append_pooled_table(path: Path, layout: Layout) -> None:
    """Append a table for each section and scenario, and the conditions. Raises `UsageError`."""
    lines = []
    for section in layout.sections:
        lines += ["", f"## {section.title}"]
        for block in section.blocks:
            lines += ["", f"### {_format_cell(block.title)}"] if block.title else []
            headings = (_format_cell(each[:1].upper() + each[1:]) for each in section.headings)
            lines += ["", _table_row(["Variant", *headings])]
            lines += ["|---|" + "--:|" * len(section.headings)]
            for line in block.lines:
                lines.append(_table_row([_format_cell(line.name), *map(_figure_cell, line.cells)]))
            lines += [f"\n{escape_markdown(note)}" for note in block.notes]
    notes = [f"- {escape_markdown(each)}" for each in (*layout.legend, *layout.conditions)]
    _append_lines(path, [*lines, "", "## Conditions", "", *notes] if notes else lines)


def _table_row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _figure_cell(cell: Cell) -> str:
    text = _format_cell(cell.text)
    return f"**{text}**" if cell.tone in ("invalid", "error") else text


def append_fold(path: Path, label: str | None) -> None:
    """Begin a collapsed part of the summary, or end it with None. Raises `UsageError`."""
    start = f"<details><summary>{label}</summary>"
    _append_lines(path, ["", "</details>" if label is None else start])


def _append_lines(path: Path, lines: Iterable[str]) -> None:
    try:
        with path.open("a", encoding="utf-8", errors="replace") as file:
            file.write(conceal("".join(f"{line}\n" for line in lines)))
    except OSError as e:
        raise UsageError(f"--summary: cannot write {path}: {e.strerror}") from e


def _format_cell(text: str, sentences: int = 1) -> str:
    limit = sentences * MAX_CELL_CHARS
    return escape_markdown(text if len(text := conceal(text)) <= limit else f"{text[:limit]}…")


def escape_markdown(text: str) -> str:
    """Escape text for a Markdown table cell."""
    text = escape_unprintable(conceal(text))  # an escaped token is not recognized later
    return "".join(f"\\{each}" if each in "\\`*_[]<>|&~$" else each for each in text)
