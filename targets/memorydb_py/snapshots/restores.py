"""The log line with which a node reports a completed recovery, and its parser."""

import re
from typing import Final

_LINE: Final = re.compile(
    r"recovery: restored snapshot (\d+), entries replayed: (\d+)$", re.MULTILINE
)


def restore_line(snapshot: int, replayed: int) -> str:
    return f"recovery: restored snapshot {snapshot}, entries replayed: {replayed}"


def logged_restores(log: str) -> list[tuple[int, int]]:
    """Return the snapshot's position and the number of replayed entries for each recovery."""
    return [(int(snapshot), int(replayed)) for snapshot, replayed in _LINE.findall(log)]
