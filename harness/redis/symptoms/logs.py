"""Searches the servers' logs for the evidence of a bug."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts, LogLine

STARTING: Final = "is starting oO0"
READY: Final = "Ready to accept connections"


class Episode(NamedTuple):
    """Consecutive lines of a node's log, and the times of the first and the last in ns."""

    node: str
    since: int
    until: int


def without(*patterns: str) -> str:
    """Return a regular expression for as little text as possible that lacks the patterns."""
    return f"(?:(?!{'|'.join(patterns)}).)*?"


def episodes(
    failure: FailureFacts, pattern: str, nodes: Iterable[str] | None = None
) -> Iterator[Episode]:
    """Yield the matches of a pattern, which may span lines, in the logs of the failure's nodes."""
    for node in failure.nodes if nodes is None else nodes:
        lines = failure.logs.get(node, ())
        ends = [*accumulate(len(line.text) + 1 for line in lines)]
        for match in re.finditer(pattern, text_of(lines), re.DOTALL):
            first, last = (lines[bisect_right(ends, at)] for at in (match.start(), match.end() - 1))
            yield Episode(node, first.time, last.time)


def logged(failure: FailureFacts, pattern: str, nodes: Iterable[str] | None = None) -> bool:
    return any(episodes(failure, pattern, nodes))


def text_of(lines: Sequence[LogLine]) -> str:
    return "".join(f"{line.text}\n" for line in lines)


def power_failures(failure: FailureFacts, node: str | None) -> list[int]:
    """Return the times of a node's power failures, or of all if the node is unknown."""
    return [each.time for each in failure.power_failures if node is None or node in each.nodes]


def follows(failure: FailureFacts, episode: Episode) -> bool:
    """Return whether a failure was observed after an episode had begun."""
    return failure.end_ns is None or failure.end_ns >= episode.since


def stopped_with(failure: FailureFacts, text: str) -> bool:
    """Return whether a failure is a crash or a failed load with this message, or its consequence.

    The consequence is a database that does not recover, because that node's last start has ended.
    """
    if failure.rank == "crash":
        return text in failure.error or text in failure.quote
    if failure.check == "recovers" and failure.cause.endswith(" exited"):
        last_starts = (
            text_of(failure.logs.get(node, ())).rpartition(STARTING)[2] for node in failure.nodes
        )
        return any(text in log for log in last_starts)
    return failure.check == "damage" and text in failure.cause


def rejected_snapshots(failure: FailureFacts, reason: str) -> bool:
    """Return whether a failure is `stopped_with` a reason for rejecting a snapshot.

    The check `damage` reports all the snapshots that a node rejected as one violation, so each of
    them must have this reason.
    """
    if failure.check != "damage" or "Checking RDB file" not in failure.cause:
        return stopped_with(failure, reason)
    lines = (line.text for node in failure.nodes for line in failure.logs.get(node, ()))
    errors = [line for line in lines if "# Internal error in RDB reading" in line]
    return bool(errors) and all(reason in line for line in errors)
