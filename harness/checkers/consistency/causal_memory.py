"""Checks causal memory (Ahamad et al. 1995).

For each process, there must be one order of all writes and its own reads that respects causality.
Two processes may use different orders. This is stronger than `causal`, where even two reads of one
process may use different orders.

If each value is written once, a write that must precede a read of its key must also precede the
write that was read. A history satisfies causal memory unless this rule leads to a cycle; these are
the bad patterns of Bouajjani, Enea, Guerraoui and Hamza 2017. The order of a process then has each
write as late as possible. A read of a list must contain all preceding appends, in that order.

Causal memory and causal convergence do not imply each other:

- Only causal memory holds if two processes write x, and each then reads the other's value. The
  processes disagree on the order of the writes.
- Only causal convergence holds in this history: process 2 writes z, x = 2 and y. Process 1 writes
  x = 1, reads the initial z, reads process 2's y, and reads x = 1. All processes can agree that
  x = 1 is the last write of x. But in the order of process 1, x = 1 precedes the write of z, and
  therefore precedes x = 2.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from harness.checkers.consistency.causal import (
    CAUSAL_EDGE_KINDS,
    build_causal_graph,
    causal_order,
    explain_cycle,
    is_sequential,
)
from harness.checkers.consistency.sessions import ListRead, Operations, SessionViolation
from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read
from harness.checkers.isolation.graph import IMPLIED


def contradiction(observed: AnalyzedHistory, operations: Operations) -> SessionViolation | None:
    """Return a violation of causal memory, or None if it holds."""
    if is_sequential(observed):
        return None
    graph = build_causal_graph(observed, operations)
    if (cycle := graph.cycle(CAUSAL_EDGE_KINDS)) is not None:
        return explain_cycle(observed, operations, cycle, {})
    predecessors: list[list[int]] = [[] for _ in graph.successors]
    for node, successors in enumerate(graph.successors):
        for after in successors:
            predecessors[after].append(node)
    rank = {node: i for i, node in enumerate(causal_order(observed, graph))}
    reads: dict[Hashable, list[int]] = defaultdict(list)
    for i, t in enumerate(observed.transactions):
        if t.ended is not None and (i in operations.registers or i in operations.lists):
            reads[t.process].append(i)
    for process_reads in reads.values():
        view = _ProcessView(operations, predecessors, rank, process_reads)
        if not view.is_possible():
            for earlier, later in view.why:
                graph.add(earlier, later, IMPLIED)
            cycle = graph.cycle(CAUSAL_EDGE_KINDS)
            assert cycle is not None
            return explain_cycle(observed, operations, cycle, view.why)
    return None


class _ProcessView:
    """The constraints that the reads of one process put on its order of all writes.

    Attributes:
        why: The read that implies each (earlier, later) edge.
    """

    def __init__(
        self,
        operations: Operations,
        before: Sequence[Sequence[int]],
        rank: Mapping[int, int],
        reads: Sequence[int],
    ) -> None:
        """Prepare the view of the process whose reading operations are `reads`, in order.

        `before` has the direct causal predecessors of each operation, and `rank` its position in
        one topological order of all operations.
        """
        self.why: dict[tuple[int, int], Read | ListRead] = {}
        self._operations = operations
        self._causal_predecessors = before
        self._rank = rank
        # The predecessors of each operation that the process's reads imply.
        self._implied: dict[int, list[int]] = defaultdict(list)
        self._position = {reader: position for position, reader in enumerate(reads)}
        self._reads_by_key: dict[Hashable, list[Read | ListRead]] = defaultdict(list)
        for reader in reads:
            for read in operations.registers.get(reader, ()):
                self._reads_by_key[read.key].append(read)
            if reader in operations.lists:
                seen = operations.lists[reader]
                self._reads_by_key[seen.key].append(seen)
        # By operation: the position of the earliest read of this process that it must precede.
        self._earliest_following_read: dict[int, int] = {}

    def is_possible(self) -> bool:
        """Return whether some order satisfies all the constraints."""
        for reads in self._reads_by_key.values():
            for one, other in pairwise(reads):
                self._order_successive_reads(one, other)
            self._order_appends([read for read in reads if isinstance(read, ListRead)])
        for reader, position in self._position.items():
            self._mark_before_read([(node, position) for node in self._predecessors(reader)])
            # The reader may be a compare-and-set, whose write precedes the process's next read.
            self._mark_before_read(self._order_before_next_read(reader, position + 1))
        # If all implied edges agree with one topological order, there cannot be a cycle.
        if all(self._rank[one] < self._rank[other] for one, other in self.why):
            return True
        nodes = [*self._earliest_following_read, *self._position]
        try:
            TopologicalSorter({node: self._predecessors(node) for node in nodes}).prepare()
        except CycleError:
            return False
        return True

    def _predecessors(self, node: int) -> list[int]:
        return [*self._causal_predecessors[node], *self._implied.get(node, ())]

    def _mark_before_read(self, found: Sequence[tuple[int, int]]) -> None:
        """Record that each (operation, read position) and its predecessors precede that read."""
        stack = [*found]
        while stack:
            node, position = stack.pop()
            if (
                node in self._position
                or self._earliest_following_read.get(node, position + 1) <= position
            ):
                continue
            self._earliest_following_read[node] = position
            stack += [(each, position) for each in self._predecessors(node)]
            stack += self._order_before_next_read(node, position)

    def _order_before_next_read(self, write: int, position: int) -> list[tuple[int, int]]:
        """Order a write before the write that the next read of its key returned.

        Returns the new (operation, read position) pairs for `_mark_before_read`.
        """
        found = []
        for key in self._operations.writes.get(write, ()):
            reads = self._reads_by_key.get(key, [])
            i = bisect_left(reads, position, key=lambda read: self._position[read.reader])
            if i < len(reads):
                found += self._add_edge_for_read(write, reads[i])
        return found

    def _add_edge_for_read(self, write: int, read: Read | ListRead) -> list[tuple[int, int]]:
        """Add the edge that a read implies for a write that precedes it."""
        if isinstance(read, ListRead):
            if write not in read.appends:
                self._add_implied_edge(read.reader, write, read)
            return []
        if read.writer == INITIAL:
            self._add_implied_edge(read.reader, write, read)
            return []
        if read.writer == write:
            return []
        self._add_implied_edge(write, read.writer, read)
        later = self._position.get(read.writer, self._earliest_following_read.get(read.writer))
        return [] if later is None else [(write, later)]

    def _order_successive_reads(self, one: Read | ListRead, other: Read | ListRead) -> None:
        """Require that the writes seen by one read of a key precede the process's next read."""
        if isinstance(one, ListRead):
            if isinstance(other, ListRead) and not one.appends.keys() <= other.appends.keys():
                self._add_edge_for_read(
                    next(a for a in one.appends if a not in other.appends), other
                )
        elif one.writer != INITIAL:
            self._add_edge_for_read(one.writer, other)

    def _order_appends(self, reads: Sequence[ListRead]) -> None:
        """Add an edge between each two consecutive appends in the lists that were read."""
        ordered: list[int] = []
        for seen in reads:
            appends = list(seen.appends)
            # Skip the prefix that the previous read has already ordered.
            same = len(ordered) if appends[: len(ordered)] == ordered else 1
            for one, other in pairwise(appends[max(same - 1, 0) :]):
                self._add_implied_edge(one, other, seen)
            ordered = appends

    def _add_implied_edge(self, before: int, after: int, why: Read | ListRead) -> None:
        if (before, after) not in self.why:
            self.why[before, after] = why
            self._implied[after].append(before)
