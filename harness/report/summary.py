"""A summary of runs as a Markdown table, for the page that CI shows of a job."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from harness.errors import UsageError
from harness.printing import as_shown

LONGEST = 300  # characters of a reason


class Row(NamedTuple):
    """A run. `seed`: None if it did not begin. `report`: the path of its page; `again`: the command
    that repeats the run; both are empty if there is none. `passes`: the job does, whatever the
    verdict, as where the failure is known."""

    name: str
    seed: int | None
    verdict: str
    why: str
    report: str
    again: str = ""
    passes: bool = False


def append_summary(path: Path, row: Row, notes: Sequence[str] = (), *, header: bool = True) -> None:
    """Append a row of a table to a file; `header`: after the head of the table. `notes` are put
    before the reason. Raises `UsageError`."""
    lines = ["", "| run | seed | verdict | reason | report |", "|---|---|---|---|---|"]
    lines = lines if header else []
    mark = f"{row.verdict} (allowed)" if row.passes else f"**{row.verdict}**"
    mark = row.verdict if row.verdict == "valid" else mark
    seed = "" if row.seed is None else str(row.seed)
    why = _cell("; ".join([*notes, row.why]))
    if row.again:
        why += f"<br>Reproduce: <code>{_escaped(row.again)}</code>"
    lines.append(f"| {_cell(row.name)} | {seed} | {mark} | {why} | {_cell(row.report)} |")
    try:
        with path.open("a", encoding="utf-8", errors="replace") as file:
            file.write("".join(f"{line}\n" for line in lines))
    except OSError as e:
        raise UsageError(f"--summary: cannot write {path}: {e.strerror}") from e


def _cell(text: str) -> str:
    return _escaped(text if len(text) <= LONGEST else f"{text[:LONGEST]}…")


def _escaped(text: str) -> str:
    """Return text such that Markdown shows it as it is, in a cell of a table."""
    return "".join(f"\\{each}" if each in "\\`*_[]<>|&~$" else each for each in as_shown(text))
