"""Which node became the primary after another one, as far as the nodes said so."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final, NamedTuple

from harness.history.events import NodeRole, Primaries, RolesSeen
from harness.history.recorded import Recorded

SEEN_LATE_NS: Final = 1_000_000_000  # until the harness knows of a new primary


def promoted(node: str, new: str, at_s: float) -> str:
    """Return a clause that says who was the primary after a node."""
    return f"; {new} was {'primary again' if new == node else 'promoted'} at {at_s:.3f} s"


class _Began(NamedTuple):
    """A node that was seen as a new primary `since` then, and may have been one `after` a time."""

    since: int
    node: str
    after: int


class Promotions:
    """The moments at which a node was a primary that had not been one. One that was restarted is
    such a node, too, as it may have come back without its data."""

    def __init__(self, recorded: Recorded) -> None:
        self._began = sorted(_began(recorded))
        found = None if recorded.record is None else recorded.record.found
        self._shards = [] if found is None else [set(shard.nodes) for shard in found.shards]

    def term(self, node: str, time: int) -> int:
        """Return in which of its terms as the primary a node was at a time."""
        return bisect_right([each.since for each in self._began if each.node == node], time)

    def after(self, node: str, begin: int, end: int) -> tuple[int, str] | None:
        """Return when the next primary of a node's shard was seen that began between two times, and
        which node it was; None if there was none."""
        return next(self.between(node, begin, end), None)

    def between(self, node: str, begin: int, end: int) -> Iterator[tuple[int, str]]:
        """Yield when new primaries of a node's shard were seen that began between two times, and
        which nodes they were."""
        shard = next((nodes for nodes in self._shards if node in nodes), None)
        for each in self._began:
            if begin < each.since and each.after < end and (shard is None or each.node in shard):
                yield each.since, each.node

    def instead(self, node: str, time: int) -> tuple[int, str] | None:
        """Return which other node was the last one at a time to have become the primary of a node's
        shard, and when; None if it was the node itself, or may have been."""
        shard = next((nodes for nodes in self._shards if node in nodes), None)
        if any(each.node == node and each.after <= time < each.since for each in self._began):
            return None
        begun = [each for each in self._began if each.since <= time]
        last = next((e for e in reversed(begun) if shard is None or e.node in shard), None)
        return None if last is None or last.node == node else (last.since, last.node)


def terms_of_primaries(recorded: Recorded) -> list[tuple[int, str, str | None]]:
    """Return since when a shard has had which primary, in order of time. One that was restarted
    begins anew, as it may have come back without its data."""
    seen = [change for event in recorded.events.of(Primaries) for change in event.what.changes]
    again = []
    for since, node, _ in sorted(_began(recorded)):
        before = [change for change in seen if change[0] <= since]
        shard = next((its for _, its, name in reversed(before) if name == node), None)
        now = next((change for change in reversed(before) if change[1] == shard), None)
        if now is not None and now[2] == node and since - now[0] > SEEN_LATE_NS:
            again.append((since, now[1], node))
    return sorted([*seen, *again], key=lambda change: change[0])


def _began(recorded: Recorded) -> Iterator[_Began]:
    told = list(_told(recorded))
    asked = {each.node for each in told}
    yield from told
    routed = [change for event in recorded.events.of(Primaries) for change in event.what.changes]
    for since, shard, node in routed:
        if node is None:
            continue
        others = (at for at, its, other in routed if its == shard and other not in (None, node))
        replaced = max((at for at in others if at < since), default=-1)
        if not any(
            each.node == node and replaced < each.since <= since + SEEN_LATE_NS for each in told
        ):  # it was not asked, or had not noticed that it was replaced
            began = _Began(since, node, since - SEEN_LATE_NS)
            yield began
            if node in asked:  # else it may have been restarted when clients lost it
                told.append(began)


def _told(recorded: Recorded) -> Iterator[_Began]:
    """Yield what nodes said of themselves."""
    changes = [change for event in recorded.events.of(RolesSeen) for change in event.what.changes]
    last: dict[str, NodeRole] = {}
    for change in sorted(changes, key=lambda change: change.since):
        before = last.get(change.node)
        if change.role == "primary" and (before is None or before.role != "primary"):
            known = 0 if before is None else before.since
            yield _Began(change.since, change.node, max(known, change.since - SEEN_LATE_NS))
        last[change.node] = change
