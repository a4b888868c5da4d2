"""Summarizes runs as a Markdown table, for the summary page of a CI job."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from harness.errors import UsageError
from harness.history.record import ApplicationResult
from harness.history.results import PrincipalResult
from harness.printing import escape_unprintable

if TYPE_CHECKING:
    from harness.report.advice import Advice

MAX_CELL_CHARS = 300


class Row(NamedTuple):
    """A run in the summary table.

    Attributes:
        seed: None if the run did not start.
        report: The path of the report; empty if there is none.
        again: The command that reproduces the run; empty if there is none.
        passes: Whether the job passes regardless of the verdict, as for a known failure.
        findings: The details of the application's result.
        next: What a valid run did not exercise.
        required: The run's requirements.
        gate: The result of --gate, if that option was passed.
    """

    name: str
    seed: int | None
    verdict: str
    why: str
    report: str
    again: str = ""
    passes: bool = False
    application: ApplicationResult | None = None
    findings: Sequence[str] = ()
    principal: Sequence[PrincipalResult] = ()
    next: Advice | None = None
    required: str = ""
    gate: str = ""


def append_summary(path: Path, row: Row, notes: Sequence[str] = (), *, header: bool = True) -> None:
    """Append a run's row to the summary file. Raises `UsageError`.

    Args:
        notes: Remarks to put before the reason for the verdict.
        header: Whether to write the table header first.
    """
    lines = ["", "| run | seed | verdict | reason | report |", "|---|---|---|---|---|"]
    lines = lines if header else []
    mark = f"{row.verdict} (allowed)" if row.passes else f"**{row.verdict}**"
    mark = row.verdict if row.verdict == "valid" else mark
    if (application := row.application) is not None:
        label = application.description
        if application.valid is not True:
            is_allowed = row.passes or not (application.required or row.gate)
            label = f"**{label}**{' (allowed)' if is_allowed else ''}"
        mark += f", {label}"
    if not row.passes and (row.gate or "**" not in mark or mark.endswith("(allowed)")):
        mark += ", **fails the job**"
    seed = "" if row.seed is None else str(row.seed)
    # The headline of a run with an application has two sentences.
    why = _format_cell(
        "; ".join(filter(None, [row.gate, *notes, row.why])), 1 if application is None else 2
    )
    why += "".join(f"<br>{_format_cell(str(each))}" for each in row.principal)
    why += "".join(f"<br>{_format_cell(finding, 2)}" for finding in row.findings)
    why += f"<br>Required: {_format_cell(row.required)}" if row.required else ""
    if row.next is not None:
        why += f"<br>Next: {_format_cell(row.next.text)}"
        why += f" <code>{_escape_markdown(row.next.command)}</code>" if row.next.command else ""
    if row.again:
        why += f"<br>Reproduce: <code>{_escape_markdown(row.again)}</code>"
    lines.append(
        f"| {_format_cell(row.name)} | {seed} | {mark} | {why} | {_format_cell(row.report)} |"
    )
    _append_lines(path, lines)


def append_tables(
    path: Path, tables: Iterable[tuple[str, Sequence[Sequence[str]]]], notes: Iterable[str]
) -> None:
    """Append (title, rows) tables, whose first row has the headings. Raises `UsageError`."""
    lines = []
    for title, rows in tables:
        head, *body = (f"| {' | '.join(map(_format_cell, row))} |" for row in rows)
        lines += ["", f"### {_format_cell(title)}", "", head, "|---" * len(rows[0]) + "|", *body]
    _append_lines(path, [*lines, *(f"\n{_escape_markdown(note)}" for note in notes)])


def _append_lines(path: Path, lines: Iterable[str]) -> None:
    try:
        with path.open("a", encoding="utf-8", errors="replace") as file:
            file.write("".join(f"{line}\n" for line in lines))
    except OSError as e:
        raise UsageError(f"--summary: cannot write {path}: {e.strerror}") from e


def _format_cell(text: str, sentences: int = 1) -> str:
    limit = sentences * MAX_CELL_CHARS
    return _escape_markdown(text if len(text) <= limit else f"{text[:limit]}…")


def _escape_markdown(text: str) -> str:
    """Escape text for a Markdown table cell."""
    return "".join(
        f"\\{each}" if each in "\\`*_[]<>|&~$" else each for each in escape_unprintable(text)
    )
