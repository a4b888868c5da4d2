"""When nodes were down, and what is left of other times without that."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from harness.history.faults import has_tag
from harness.history.recorded import Recorded


def down(recorded: Recorded) -> dict[str, list[tuple[int, int]]]:
    """Return when the process of each node was down, in order of time."""
    found: dict[str, list[tuple[int, int]]] = {}
    for began, healed in recorded.events.faults():
        if began.happened and has_tag(began.what.fault, "down"):
            until = recorded.ended_at if healed is None else healed.ended or healed.time
            its = began.what.did
            for node in its.get("nodes") or [its.get("node")]:
                found.setdefault(node, []).append((began.time, until))
    return found


def without(others: Iterable[tuple[int, int]], since: int, until: int) -> Iterator[tuple[int, int]]:
    """Yield the parts of a time that are not in others, which are in order."""
    for begin, end in others:
        if begin < until and end > since:
            if begin > since:
                yield since, begin
            since = end
    if since < until:
        yield since, until
