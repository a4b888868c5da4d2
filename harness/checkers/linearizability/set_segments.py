"""Reorders a short segment of a set's history until every query has a legal position.

The search branches only on changes (additions and removals). It linearizes each query as soon as
its result matches the set, which is never too early because a query changes nothing. So the set of
linearized operations identifies a search node, and a change that makes a pending query impossible
is rejected immediately. This visits far fewer orders than the general search.

For example, `add 1`, `remove 1` and `size 1` all overlap, and the set starts empty. The only
possible first change is `add 1`. Then `size 1` matches and is linearized, and `remove 1` follows.
"""

from collections.abc import Hashable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.set_observations import (
    MEMBERS,
    SIZE,
    as_query,
    result_matches,
)
from harness.models.presence import split_element_and_result

MAX_CHANGES_TRIED: Final = 2_000  # additions and removals that one search may try


class _SetChange(NamedTuple):
    """An addition or a removal among the few operations that are being reordered.

    Sets of operations are bit masks.

    Attributes:
        bit: The bit of this operation.
        call: The position of the operation's invocation.
        element: The element that the operation adds or removes.
        adds: Whether the operation is an addition.
        spoils: The queries whose results are impossible after this change.
        unless: For an addition, the removal that would make these queries possible again.
        after: For a removal, the addition that must precede it.
    """

    bit: int
    call: int
    element: Hashable
    adds: bool
    spoils: int
    unless: int
    after: int


class _SearchNode(NamedTuple):
    """A node of the search for a legal order of a few operations on a set.

    Attributes:
        done: The bit mask of the linearized operations.
        members: The members of the set after these operations.
        operations: The number of linearized operations.
    """

    done: int
    members: frozenset[Any]
    operations: int


def linearize_segment(entries: Sequence[Entry], members: frozenset[Any]) -> list[Entry] | None:
    """Return a linearization that starts from the given members, or None if none was found.

    All the operations must have taken effect. Each element is added and removed at most once.
    """
    return _SegmentSearch(entries).run(members)


class _SegmentSearch:
    """A depth-first search for a legal order of a few operations on a set."""

    def __init__(self, entries: Sequence[Entry]) -> None:
        # Bit i stands for entry i. Sorting by completion makes the lowest pending bit the operation
        # that must be placed first.
        self._entries = sorted(entries, key=lambda e: e.ret)
        self._all_mask = (1 << len(entries)) - 1
        # By operation bit: what the query asked about (an element, the size or all members), and
        # its result.
        self._queries: dict[int, tuple[Hashable, Any]] = {}
        change_bits: dict[tuple[Hashable, bool], int] = {}  # by (element, is addition)
        for i, e in enumerate(self._entries):
            query = as_query(e)
            if query is None:
                change_bits[split_element_and_result(e.value)[0], e.f == "add"] = 1 << i
            else:
                self._queries[1 << i] = query
        self._query_mask = sum(self._queries)
        self._changes = [
            _SetChange(
                bit,
                self._entry_for_bit(bit).call,
                element,
                adds,
                self._queries_requiring(element, not adds),
                change_bits.get((element, False), 0) if adds else 0,
                0 if adds else change_bits.get((element, True), 0),
            )
            for (element, adds), bit in change_bits.items()
        ]
        self._order: list[int] = []

    def _entry_for_bit(self, bit: int) -> Entry:
        return self._entries[bit.bit_length() - 1]

    def _queries_requiring(self, element: Hashable, present: bool) -> int:
        """Return the queries that require an element to be present, or to be absent."""
        found = 0
        for bit, (subject, result) in self._queries.items():
            if subject is MEMBERS:
                needed = element in result
            elif subject == element:
                needed = bool(result)
            else:
                continue
            if needed == present:
                found |= bit
        return found

    def run(self, members: frozenset[Any]) -> list[Entry] | None:
        state = self._linearize_queries(0, members)
        path = [(state, self._next_changes(state))]
        seen = {state.done}
        tried = 0
        while path and state.done != self._all_mask and tried < MAX_CHANGES_TRIED:
            before, changes = path[-1]
            del self._order[before.operations :]
            change = next(changes, None)
            if change is None:
                path.pop()
                continue
            tried += 1
            self._order.append(change.bit)
            members = before.members ^ {change.element}
            state = self._linearize_queries(before.done | change.bit, members)
            if state.done not in seen:
                seen.add(state.done)
                path.append((state, self._next_changes(state)))
        return [*map(self._entry_for_bit, self._order)] if state.done == self._all_mask else None

    def _linearize_queries(self, done: int, members: frozenset[Any]) -> _SearchNode:
        """Linearize every query that real time allows next and whose result matches the members."""
        before = -1
        while before != done != self._all_mask:
            before, due = done, self._earliest_pending_completion(done)
            pending = self._query_mask & ~done
            while pending:
                bit = pending & -pending
                pending ^= bit
                if self._entry_for_bit(bit).call <= due and result_matches(
                    *self._queries[bit], members
                ):
                    done |= bit
                    self._order.append(bit)
        return _SearchNode(done, members, len(self._order))

    def _earliest_pending_completion(self, done: int) -> int:
        """Return the earliest completion among the operations that are not linearized yet."""
        pending = self._all_mask & ~done
        return self._entry_for_bit(pending & -pending).ret

    def _next_changes(self, state: _SearchNode) -> Iterator[_SetChange]:
        """Yield the additions and removals that may be linearized next.

        Those that help to satisfy the earliest pending query come first.
        """
        if state.done == self._all_mask:
            return
        due, pending = self._earliest_pending_completion(state.done), self._all_mask & ~state.done
        possible = [
            c
            for c in self._changes
            if c.bit & pending
            and c.call <= due
            and not c.after & pending
            and (not c.spoils & pending or c.unless & pending)
        ]
        pending_queries = pending & self._query_mask
        subject, result = self._queries.get(pending_queries & -pending_queries, (None, None))
        if subject is SIZE:
            more = result > len(state.members)
            possible.sort(key=lambda c: c.adds != more)
        elif subject is MEMBERS:
            possible.sort(key=lambda c: (c.element in result) != c.adds)
        else:
            possible.sort(key=lambda c: c.element != subject)
        yield from possible
