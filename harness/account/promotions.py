"""Bounds the terms of primaries for the checks, from a history's roles, routing and faults.

Outputs take the promotions and their times from `harness.account.primary_changes`.
"""

from bisect import bisect_right
from collections.abc import Container, Iterator
from typing import Final, NamedTuple

from harness.account.primaries import Primaries, Role, Terms
from harness.history.recorded import Recorded

PROMOTION_DETECTION_DELAY_NS: Final = 1_000_000_000  # how late the harness may notice a new primary


class _TermStart(NamedTuple):
    """The start of a node's term as primary, which lies between `after` and `since`.

    Attributes:
        since: When the node was first seen as the primary, in ns.
        after: The earliest time at which it may have become the primary, in ns.
    """

    since: int
    node: str
    after: int


class TermStarts:
    """The times at which nodes began a term as primary.

    The restart of a primary begins a term, because the node may have lost its data. A
    missed poll does not count, nor does a node that returns as a second primary.
    """

    def __init__(self, recorded: Recorded) -> None:
        ignored = set(_returns_without_promotion(recorded))
        self._term_starts = sorted(_term_starts(recorded, ignored))
        found = None if recorded.record is None else recorded.record.found
        self._shards = [] if found is None else [set(shard.nodes) for shard in found.shards]

    @classmethod
    def of(cls, recorded: Recorded) -> TermStarts:
        return recorded.derived(cls)

    def term_count_at(self, node: str, time: int) -> int:
        """Return how many terms as primary a node had begun by `time`."""
        return bisect_right([each.since for each in self._term_starts if each.node == node], time)

    def after(self, node: str, begin: int, end: int) -> tuple[int, str] | None:
        """Return (time seen, new primary) for the first promotion in an interval, or None.

        Only promotions in the shard of `node` count.
        """
        return next(self.between(node, begin, end), None)

    def between(self, node: str, begin: int, end: int) -> Iterator[tuple[int, str]]:
        """Yield (time seen, new primary) for promotions in a node's shard between two times."""
        shard = next((nodes for nodes in self._shards if node in nodes), None)
        for each in self._term_starts:
            if begin < each.since and each.after < end and (shard is None or each.node in shard):
                yield each.since, each.node

    def other_primary(self, node: str, time: int) -> tuple[int, str] | None:
        """Return (time seen, primary) if another node was the primary of a node's shard.

        Returns None if `node` itself was, or may have been, the primary at `time`.
        """
        shard = next((nodes for nodes in self._shards if node in nodes), None)
        if any(each.node == node and each.after <= time < each.since for each in self._term_starts):
            return None
        begun = [each for each in self._term_starts if each.since <= time]
        last = next((e for e in reversed(begun) if shard is None or e.node in shard), None)
        return None if last is None or last.node == node else (last.since, last.node)


def terms_of_primaries(recorded: Recorded) -> list[tuple[int, str, str | None]]:
    """Return (start time, shard, primary) for all terms, in time order.

    A restart begins a new term, because the primary may have lost its data.
    """
    seen = [(each.since, each.shard, each.node) for each in Primaries.of(recorded).routes]
    restarts = []
    for since, node, _ in sorted(_observed_term_starts(recorded)):
        before = [change for change in seen if change[0] <= since]
        shard = next((node_shard for _, node_shard, name in reversed(before) if name == node), None)
        current = next((change for change in reversed(before) if change[1] == shard), None)
        # The node began a term although it had long been its shard's primary, so it restarted.
        if (
            current is not None
            and current[2] == node
            and since - current[0] > PROMOTION_DETECTION_DELAY_NS
        ):
            restarts.append((since, current[1], node))
    return sorted([*seen, *restarts], key=lambda change: change[0])


def _returns_without_promotion(recorded: Recorded) -> Iterator[tuple[int, str]]:
    """Yield (time, node) for the reports of the role primary after a silence that begin no term."""
    changes = Primaries.of(recorded).roles
    shards = recorded.record.found.shards if recorded.record and recorded.record.found else []
    shard_of = {node: shard.name for shard in shards for node in shard.nodes}
    routed = Primaries.of(recorded).terms
    replies: dict[str, Role] = {}  # the last reply of each node
    silences: dict[str, int] = {}  # when each silent node stopped replying
    for i, change in enumerate(changes):
        node, since = change.node, change.since
        if change.role is None:
            silences.setdefault(node, since)
            continue
        before, replies[node] = replies.get(node), change
        silent_since = silences.pop(node, None)
        if (
            change.role != "primary"
            or silent_since is None
            or Primaries.of(recorded).is_alias(change)
        ):
            continue
        ends = (c.since for c in changes[i:] if c.node == node and c.role == "replica")
        until = next(ends, recorded.ended_at)
        terms = routed.get(shard_of.get(node, ""), [])
        named_at, named = max((term for term in terms if term[0] <= since), default=(0, ""))
        has_rival = named != node and named in replies and replies[named].role == "primary"
        if has_rival and not _is_routed_to(node, terms, since, until):
            yield since, node  # a second primary
            continue
        # Redis changes its replication id when it restarts or is promoted.
        is_unchanged = before and before.role == "primary" and before.history == change.history
        is_late = named == node and silent_since <= named_at < since - PROMOTION_DETECTION_DELAY_NS
        known_at = named_at if is_late else silent_since - PROMOTION_DETECTION_DELAY_NS
        is_same_term = is_late or (is_unchanged and change.history)
        if is_same_term and not _may_have_been_killed(recorded, node, known_at, since):
            yield since, node


def _is_routed_to(node: str, terms: Terms, begin: int, end: int) -> bool:
    return any(name == node and begin <= since <= end for since, name in terms)


def _may_have_been_killed(recorded: Recorded, node: str, begin: int, end: int) -> bool:
    return any(
        each.facts.has("kills") and (node in each.victims or not each.victims)
        for each in recorded.faults
        if begin <= each.injected
        # A pod returns only after its removal is complete.
        if (each.injected if each.facts.has("replaced") else each.began) <= end
    )


def _term_starts(recorded: Recorded, ignored: Container[tuple[int, str]]) -> Iterator[_TermStart]:
    """Yield the term starts that the harness observed, then promotions that it only injected."""
    observed = list(_observed_term_starts(recorded, ignored))
    yield from observed
    for fault in recorded.faults:
        earliest = fault.began - PROMOTION_DETECTION_DELAY_NS
        if fault.promoted and not any(
            each.node == fault.promoted and each.since >= earliest for each in observed
        ):
            yield _TermStart(fault.injected, fault.promoted, fault.began)


def _observed_term_starts(
    recorded: Recorded, ignored: Container[tuple[int, str]] = ()
) -> Iterator[_TermStart]:
    """Yield the term starts that nodes reported, then those known only from routing tables.

    `ignored` lists reports as (time, node).
    """
    reported = list(_reported_term_starts(recorded))
    polled = {each.node for each in reported}
    reported = [each for each in reported if (each.since, each.node) not in ignored]
    yield from reported
    routed = [(each.since, each.shard, each.node) for each in Primaries.of(recorded).routes]
    moves = {(f.time, f.new) for f in Primaries.of(recorded).failovers if f.old == f.new}
    for since, shard, node in routed:
        if node is None:
            continue
        others = (
            at
            for at, other_shard, other in routed
            if other_shard == shard and other not in (None, node)
        )
        replaced = max((at for at in others if at < since), default=-1)
        if (since, node) in moves:  # earlier reports under this name came from the old primary
            replaced = max(replaced, since - PROMOTION_DETECTION_DELAY_NS)
        # The node did not report this term: either its role was not polled, or it had not noticed
        # that it was replaced.
        if not any(
            each.node == node and replaced < each.since <= since + PROMOTION_DETECTION_DELAY_NS
            for each in reported
        ):
            began = _TermStart(since, node, since - PROMOTION_DETECTION_DELAY_NS)
            yield began
            # A node that is never polled may have restarted whenever clients lost contact with it,
            # so its later routing entries count as new terms, too.
            if node in polled:
                reported.append(began)


def _reported_term_starts(recorded: Recorded) -> Iterator[_TermStart]:
    """Yield the terms that nodes reported when their role was polled."""
    last: dict[str, Role] = {}
    for change in Primaries.of(recorded).roles:
        before = last.get(change.node)
        is_new = change.role == "primary" and (before is None or before.role != "primary")
        if is_new and not Primaries.of(recorded).is_alias(change):
            known = 0 if before is None else before.since
            yield _TermStart(
                change.since, change.node, max(known, change.since - PROMOTION_DETECTION_DELAY_NS)
            )
        last[change.node] = change
