"""Lays out the damaged files and new errors that follow the steps of a failure."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from harness.history.results import Verdict
from harness.history.schema.postmortem import Aftermath
from harness.printing import display_path, escape_unprintable

MAX_SUBJECT_WIDTH: Final = 24  # a longer file name does not widen the column


def story_text(check: Verdict | None, folder: Path) -> tuple[str, ...]:
    """Return a check's steps and its post-mortem, as lines that are not wrapped."""
    if check is None:
        return ()
    rows = postmortem_rows(check.postmortem, folder)
    return (*check.transcript, *(columns + text for columns, text in rows))


def postmortem_rows(aftermaths: Sequence[Aftermath], folder: Path) -> Iterator[tuple[str, str]]:
    """Yield each line as its leading columns, and the text that a terminal may wrap."""
    findings = [finding for each in aftermaths for finding in each.findings]
    nodes = max((len(each.node) for each in findings), default=0)
    subjects = min(max((len(each.subject) for each in findings), default=0), MAX_SUBJECT_WIDTH)
    for aftermath in aftermaths:
        yield "", escape_unprintable(aftermath.heading + (":" if aftermath.findings else "."))
        for each in aftermath.findings:
            lead, text = f"  {each.node:{nodes}}  ", f"{each.subject:{subjects}}  "
            if len(each.subject) <= subjects:
                lead, text = lead + text, ""
            yield escape_unprintable(lead), escape_unprintable(text + each.text)
        for copies in aftermath.copies:  # a path is never wrapped, so that it can be copied
            yield (
                escape_unprintable(f"  files  {display_path(folder / copies)}/{{before,after}}"),
                "",
            )
