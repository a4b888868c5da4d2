"""The rows of a run's output, which a terminal wraps and a pipe gets as single lines."""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from harness.cli.output import screen
from harness.cli.output.postmortem import postmortem_rows
from harness.cli.output.screen import Line
from harness.history.results import Verdict
from harness.printing import Styled


class Row(NamedTuple):
    """One line of piped output.

    Attributes:
        lead: The label and its padding. Further rows of wrapped text are indented by its width.
        is_copyable: The text is a path or a command, which is never wrapped.
    """

    lead: Line
    text: str
    is_copyable: bool = False


def labelled(label: str, texts: Iterable[str], colour: str | None = None) -> list[Row]:
    """Return a row with this label for each text that is not empty."""
    padding = " " * max(1, screen.PIPED_INDENT - 2 - len(label))
    lead = ("  ", Styled(label, colour) if colour else label, padding)
    return [Row(lead, text) for text in texts if text]


def unwrapped(lines: Iterable[Line]) -> list[Row]:
    """Return rows for lines that are already laid out."""
    return [Row(line, "", is_copyable=True) for line in lines]


def story_rows(check: Verdict | None, folder: Path) -> list[Row]:
    """Return a check's steps and its post-mortem. Only times and names are in the first columns."""
    if check is None:
        return []
    rows = []
    for step in check.transcript:
        time, unit, text = step.partition(" s  ")
        rows.append(Row(("    " + (time + unit if text else ""),), text or step))
    postmortem = postmortem_rows(check.postmortem, folder)
    return rows + [Row(("    " + columns,), text) for columns, text in postmortem]


def print_rows(rows: Iterable[Row], *, wraps_pipe: bool = False) -> None:
    """Print rows. With `wraps_pipe`, long rows are wrapped in a pipe too."""
    for lead, text, is_copyable in rows:
        plain = "".join(each if isinstance(each, str) else each.text for each in lead)
        if is_copyable or not (screen.is_terminal() or wraps_pipe):
            screen.show([(*lead, text)])
        elif screen.is_terminal():
            first, *others = screen.wrap_text(text, len(plain)) or [""]
            screen.show([(*lead, first)], ((" " * len(plain), each) for each in others))
        else:
            screen.show(screen.piped_rows(plain + text))
