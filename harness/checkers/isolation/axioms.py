"""Checks the isolation levels that are defined by a visibility axiom, which needs no search.

The axioms are those of Biswas & Enea 2019: if a transaction reads one version of a key while
another version is visible to it, the other version is earlier. A level holds if the resulting
orders have no cycle. The levels differ in which transactions are visible to a reader:

- Monotonic atomic view: the transactions that the reader has already read from. Adding session
  order gives `strong-session-read-committed`, which Biswas & Enea call read committed.
- Read atomic: every transaction that the reader reads from, and the earlier transactions of the
  reader's process.
- Causal: every transaction that causally precedes the reader.

Reading a list counts as reading from every transaction that appended to that version.

For example, T1 writes x=1 and y=1, and T2 reads x=1 and then the initial y. The read of x makes T1
visible, so T1's version of y would have to precede the initial version. That is impossible, so the
history violates monotonic atomic view.
"""

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from graphlib import TopologicalSorter
from typing import Final, NamedTuple

from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read
from harness.checkers.isolation.graph import IMPLIED, RW, Edge, Graph
from harness.checkers.isolation.levels import LEVELS

UNREAD_POSITION: Final = 1 << 60  # sorts unread list versions after all observed versions


class VisibleVersion(NamedTuple):
    """A read, and a transaction whose write of the same key is visible to that read."""

    read: Read
    writer: int


class AxiomChecker:
    """Finds violations of the isolation levels that define which writes a read must see.

    Such a rule is the level's visibility axiom (Biswas & Enea 2019).

    Attributes:
        why: For each implied edge between two writers, the read that implies it.
    """

    def __init__(self, observed: AnalyzedHistory, graph: Graph) -> None:
        self.why: dict[tuple[int, int], Read] = {}
        self._observed = observed
        self._graph = graph
        # By (writer, key): the position of the writer's last version in the key's version order.
        self._positions: dict[tuple[int, Hashable], int] = {}
        self._writes: list[dict[Hashable, None]] = [{} for _ in observed.transactions]
        for key, key_versions in observed.versions.items():
            for writer in key_versions.writers():
                self._writes[writer][key] = None
            self._positions |= {(writer, key): i for i, writer in enumerate(key_versions.chain)}
            if key_versions.is_list:
                self._positions |= {(writer, key): UNREAD_POSITION for writer in key_versions.rest}
        self._reads: dict[int, list[Read]] = {}
        for read in observed.reads:
            self._reads.setdefault(read.reader, []).append(read)

    def contradiction(self, level: str) -> Sequence[Edge] | None:
        """Return a cycle that shows that a level does not hold, or None."""
        visible = {
            "monotonic-atomic-view": self._visible_under_monotonic_atomic_view,
            "strong-session-read-committed": self._visible_under_monotonic_atomic_view,
            "read-atomic": self._visible_under_read_atomic,
            "causal": self._causally_preceding_writes,
        }[level]
        kinds = LEVELS[level].kinds | IMPLIED
        # This also guarantees the acyclic graph that `_vector_clocks` sorts topologically.
        if (cycle := self._graph.cycle(kinds)) is not None:
            return cycle
        graph = self._graph.copy()
        for read, writer in visible():
            if writer in (read.writer, read.reader, INITIAL):
                continue
            if self._wrote_later_version(writer, read):
                path = graph.path(writer, read.reader, kinds)
                return [*path, Edge(read.reader, writer, RW)]
            # Reads reveal the version order of a list, so only registers get implied edges.
            if not self._observed.versions[read.key].is_list:
                graph.add(writer, read.writer, IMPLIED)
                self.why.setdefault((writer, read.writer), read)
        return graph.cycle(kinds)

    def _wrote_later_version(self, writer: int, read: Read) -> bool:
        """Return whether a writer's version is known to be later than the one that was read."""
        if read.writer == INITIAL:
            return True
        key_versions = self._observed.versions[read.key]
        known = key_versions.place.get(read.value, UNREAD_POSITION)
        return self._positions.get((writer, read.key), -1) > known

    # --- the writes that are visible to each read, by isolation level

    def _visible_under_monotonic_atomic_view(self) -> Iterator[VisibleVersion]:
        yield from self._visible_through_reads(later_only=True)
        yield from self._visible_through_list_reads(later_only=True)

    def _visible_under_read_atomic(self) -> Iterator[VisibleVersion]:
        yield from self._visible_through_reads(later_only=False)
        yield from self._visible_through_list_reads(later_only=False)
        last: dict[tuple[Hashable, Hashable], int] = {}  # the last writer, by process and key
        for i, t in enumerate(self._observed.transactions):
            for read in self._reads.get(i, ()):
                if (t.process, read.key) in last:
                    yield VisibleVersion(read, last[t.process, read.key])
            if t.ended is not None:
                last.update(dict.fromkeys(((t.process, key) for key in self._writes[i]), i))

    def _visible_through_reads(self, *, later_only: bool) -> Iterator[VisibleVersion]:
        """Yield the writes that are visible to a reader because it read from their transaction.

        Args:
            later_only: A writer is visible only to the reads after the first read from that writer.
        """
        for reads in self._reads.values():
            keys = dict.fromkeys(read.key for read in reads).keys()
            first: dict[int, int] = {}  # by writer: the index of the first read from that writer
            writers: dict[Hashable, list[int]] = {}  # by key: the observed writers of that key
            for i, read in enumerate(reads):
                if first.setdefault(read.writer, i) == i:
                    for key in keys & self._writes[read.writer].keys():
                        writers.setdefault(key, []).append(read.writer)
            for i, read in enumerate(reads):
                for writer in writers.get(read.key, ()):
                    if first[writer] < i or not later_only:
                        yield VisibleVersion(read, writer)

    def _visible_through_list_reads(self, *, later_only: bool) -> Iterator[VisibleVersion]:
        """Yield the writes that are visible because their transaction appended to a read list.

        Args:
            later_only: A writer is visible only to the reads that follow the read of the list.
        """
        # By key of a list: (position of the version read, reader, index of the read in the reader).
        readers: dict[Hashable, list[tuple[int, int, int]]] = {}
        for reader, reads in self._reads.items():
            for i, read in enumerate(reads if len(reads) > 1 else ()):
                key_versions = self._observed.versions.get(read.key)
                if key_versions is not None and key_versions.is_list and read.writer != INITIAL:
                    position = key_versions.place.get(read.value)
                    if position is not None:
                        readers.setdefault(read.key, []).append((position, reader, i))
        for key, positions in readers.items():
            chain = self._observed.versions[key].chain
            latest: dict[Hashable, int] = {}  # by list: the writer of the latest visible version
            registers: dict[Hashable, list[int]] = {}
            done = 0
            # In order of position, each read sees all the writers that the previous read saw, so
            # the visible writers are accumulated instead of being recomputed for every read.
            for position, reader, i in sorted(positions):
                for writer in chain[done : position + 1]:
                    for other in self._writes[writer]:
                        if not self._observed.versions[other].is_list:
                            registers.setdefault(other, []).append(writer)
                        elif self._positions[writer, other] >= self._positions.get(
                            (latest.get(other, INITIAL), other), -1
                        ):
                            latest[other] = writer
                done = position + 1
                for j, read in enumerate(self._reads[reader]):
                    if j > i or not later_only:
                        if read.key in latest:
                            yield VisibleVersion(read, latest[read.key])
                        for writer in registers.get(read.key, ()):
                            yield VisibleVersion(read, writer)

    def _causally_preceding_writes(self) -> Iterator[VisibleVersion]:
        """Yield the writes that causally precede each read, using vector clocks."""
        process_numbers: dict[Hashable, int] = {}  # the index of each process in a vector clock
        # For each transaction: (process number, position among that process's transactions).
        session_positions: list[tuple[int, int]] = []
        counts: list[int] = []
        for i, t in enumerate(self._observed.transactions):
            # A transaction of unknown outcome may commit after later transactions of its process,
            # so it gets a process of its own.
            process = t.process if t.ended is not None else ("unknown", i)
            number = process_numbers.setdefault(process, len(process_numbers))
            if number == len(counts):
                counts.append(0)
            session_positions.append((number, counts[number]))
            counts[number] += 1
        writers: dict[Hashable, dict[int, list[int]]] = {}  # by key and process
        for i, keys in enumerate(self._writes):
            for key in keys:
                writers.setdefault(key, {}).setdefault(session_positions[i][0], []).append(i)
        for node, clock in self._vector_clocks(session_positions, len(counts)):
            for read in self._reads.get(node, ()):
                for process, process_writers in writers.get(read.key, {}).items():
                    before = bisect_left(
                        process_writers, clock[process], key=lambda i: session_positions[i][1]
                    )
                    # Only the last visible writer of each process is yielded: session order already
                    # puts that process's earlier writers before it.
                    if before:
                        yield VisibleVersion(read, process_writers[before - 1])

    def _vector_clocks(
        self, session_positions: Sequence[tuple[int, int]], processes: int
    ) -> Iterator[tuple[int, Sequence[int]]]:
        """Yield each transaction with its vector clock, in causal order."""
        versions = self._observed.versions
        before: dict[object, list[object]] = {}
        last: dict[Hashable, int] = {}
        for i, t in enumerate(self._observed.transactions):
            predecessors = before[i] = []
            if t.process in last and i != INITIAL:
                predecessors.append(last[t.process])
            if t.ended is not None:
                last[t.process] = i
            for read in self._reads.get(i, ()):
                if read.writer == INITIAL:
                    continue
                key_versions = versions[read.key]
                if key_versions.is_list and read.value in key_versions.place:
                    predecessors.append((read.key, key_versions.place[read.value]))
                else:
                    predecessors.append(read.writer)
        # Each list version gets a node (key, position) that merges the clocks of all its writers,
        # so that a read of a list needs only one predecessor.
        for key, key_versions in versions.items():
            for at, writer in enumerate(key_versions.chain if key_versions.is_list else ()):
                before[key, at] = [writer, (key, at - 1)] if at else [writer]
        dependents = dict.fromkeys(before, 0)  # by node: successors that still need its clock
        for predecessors in before.values():
            for node in predecessors:
                dependents[node] += 1
        clocks: dict[object, list[int]] = {}
        for node in TopologicalSorter(before).static_order():
            clock = [0] * processes
            for other in before[node]:
                clock = list(map(max, clock, clocks[other], strict=False))
                dependents[other] -= 1
                if not dependents[other]:
                    del clocks[other]
            if isinstance(node, int):
                yield node, clock
                number, position = session_positions[node]
                clock = clock.copy()
                clock[number] = max(clock[number], position + 1)
            if dependents[node]:
                clocks[node] = clock
