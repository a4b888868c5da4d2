"""Finds the simplest dependency cycle among a few transactions, to explain a violation.

A *fact* is a dependency edge that a user can verify in the history: one transaction read what
another wrote, or ended before another began. A cycle of facts is a contradiction, which the
`explanations` module puts into English.

The order of two writes to a register is usually not directly visible. But if T1 wrote x=1, T2 wrote
x=2, and other facts put T1 before T2, then a reader of x=1 precedes T2. Such a derived fact lists
its premises in `Fact.because`.
"""

import heapq
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import count
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read
from harness.checkers.isolation.graph import KEYTIME, PROCESS, REALTIME, RW, WR, WW
from harness.checkers.isolation.levels import Level

# The cheapest cycle is reported, and shorter cycles are cheaper. Among cycles of equal length,
# those without rw edges are the more severe anomalies, and those with only data edges violate more
# levels than those that need session order or real time.
EDGE_COSTS: Final = {WW: 1000, WR: 1001, RW: 1010, PROCESS: 1100, KEYTIME: 1200, REALTIME: 1300}
# Dependencies are computed for every pair of transactions, so the number of transactions is
# limited.
MAX_FACT_TRANSACTIONS: Final = 30
CYCLE_NAMES: Final = ("G0", "G1c", "G-single", "G-nonadjacent", "G2-item")
ORDER_SUFFIXES: Final = {PROCESS: "-process", KEYTIME: "-realtime", REALTIME: "-realtime"}


class Fact(NamedTuple):
    """The reason why transaction `before` precedes transaction `after`.

    The meaning of the other fields depends on `kind`:

    - WR: `before` wrote `value` to `key`, and `after` read it.
    - WW: `before` wrote or appended `value`, and `after` followed it with `later`.
    - RW: `before` read `value`, and missed `later`, which `after` wrote.
    - PROCESS, REALTIME: `before` ended before `after` began; for PROCESS, on the same client.
    - KEYTIME: like REALTIME, and both used `key`.

    If no read shows that `later` follows `value`, then `because` holds the facts that prove it.
    They form a path from the writer of `value` to the writer of `later`, or else a path to a reader
    of `later` followed by that read.
    """

    before: int
    after: int
    kind: int
    key: Hashable = None
    value: Any = None
    later: Any = None
    because: tuple[Fact, ...] = ()

    def all(self) -> Iterator[Fact]:
        """Yield this dependency and, recursively, the dependencies from which it was derived."""
        yield self
        for fact in self.because:
            yield from fact.all()

    @property
    def reader(self) -> int | None:
        """The transaction that proves this ww edge by reading `later` after `before`, or None."""
        last = self.because[-1] if self.kind == WW and self.because else None
        return last.after if last and last.before == self.after else None

    @property
    def cost(self) -> int:
        return sum(EDGE_COSTS[fact.kind] for fact in self.all())


Path = tuple[Fact, ...]


class Facts:
    """Collects the dependency edges among a few transactions, and finds forbidden cycles."""

    def __init__(self, observed: AnalyzedHistory, nodes: Iterable[int]) -> None:
        """Collect the dependencies among the transactions `nodes`, in quadratic time."""
        self._observed = observed
        self._nodes = sorted({*nodes} - {INITIAL})
        self._direct_facts: dict[tuple[int, int, int], Fact] = {}  # by (before, after, kind)
        # For each dependency edge, the index of the read that shows it.
        self._read_index: dict[tuple[int, int, int], int] = {}
        # Candidate rw edges, as (read index, edge, writer of the value that was read). Each holds
        # only if the write that the read missed is proved to be the later version.
        self._unproven_rw: list[tuple[int, Fact, int]] = []
        self._written_values: dict[Hashable, dict[int, list[Any]]] = {}  # by key, then by writer
        # The keys that each transaction used. A key maps to (version,) if the transaction only read
        # the key, and to None if the transaction wrote it.
        self._keys_used: dict[int, dict[Hashable, tuple[Any] | None]] = {i: {} for i in self._nodes}
        for node in self._nodes:
            for kind, key, value in observed.transactions[node].steps:
                if kind != "r":
                    self._written_values.setdefault(key, {}).setdefault(node, []).append(value)
                    self._keys_used[node][key] = None
        self._add_read_facts()
        self._add_append_facts()
        self._add_time_facts()

    def contradiction(self, level: Level) -> Path:
        """Return a short cycle that the level forbids, or () if none was found."""
        if level.weak:
            return self._axiom_violation(level)
        facts = [fact for fact in self._direct_facts.values() if fact.kind & level.kinds]
        graph = _FactGraph(facts, snapshots=level.snapshots)
        known: set[tuple[int, int, int]] = set()
        # A derived dependency can help to derive another, so repeat until a cycle appears or
        # nothing new is derived.
        while True:
            derived = [fact for _, fact in self._derive_rw(graph)] if level.kinds & RW else []
            derived += self._derive_ww(graph) if level.kinds & RW else []
            if level.snapshots:
                derived += self._derive_write_conflicts(graph)
            new = [fact for fact in derived if fact[:3] not in known]
            graph.add(new)
            cycle = graph.cycle()
            if cycle or not new:
                return self._as_missed_append(cycle, level) or cycle
            known |= {fact[:3] for fact in new}

    def _as_missed_append(self, cycle: Path, level: Level) -> Path:
        """Replace a cycle through an append that nobody read with the read that missed it.

        Such an append formally follows all others, but it was probably lost and not reordered.
        """
        for fact in cycle if level.kinds & RW else ():
            versions = self._observed.versions[fact.key] if fact.kind == WW else None
            if versions is None or not versions.is_list or fact.later in versions.place:
                continue
            missed = self._direct_facts.get((versions.reader, fact.after, RW))
            for kind in ORDER_SUFFIXES:
                back = self._direct_facts.get((fact.after, versions.reader, kind))
                if missed and back and kind & level.kinds:
                    return missed, back
        return ()

    def between(self, before: int, after: int) -> Iterator[Fact]:
        """Yield the edges from `before` to `after` that need no third transaction's reads."""
        yield from (fact for fact in self._direct_facts.values() if fact[:2] == (before, after))
        seen = {read.writer: read for read in self._observed.reads if read.reader == after}
        for _, fact, source in self._unproven_rw:
            if fact[:2] == (before, after) and (read := seen.get(source)):
                yield fact._replace(because=(Fact(source, after, WR, read.key, read.value),))

    # --- facts from reads, appends, session order and real time

    def _add_read_facts(self) -> None:
        nodes = {*self._nodes}
        for step, read in enumerate(self._observed.reads):
            if read.reader not in nodes:
                continue
            self._keys_used[read.reader].setdefault(read.key, (read.value,))
            writers = self._written_values.get(read.key, {})
            versions = self._observed.versions.get(read.key)
            if versions is not None and versions.is_list:
                self._add_list_read_facts(step, read, writers)
                continue
            value = self._observed.returned(read)
            for writer, values in writers.items():
                if writer == read.writer:
                    self._record_read_fact(step, Fact(writer, read.reader, WR, read.key, value))
                    continue
                fact = Fact(read.reader, writer, RW, read.key, value, values[-1])
                # The initial version precedes every write, so this rw edge needs no proof.
                if read.writer == INITIAL:
                    self._record_read_fact(step, fact)
                elif writer != read.reader:
                    self._unproven_rw.append((step, fact, read.writer))

    def _add_list_read_facts(self, step: int, read: Read, writers: dict[int, list[Any]]) -> None:
        position = self._observed.versions[read.key].place
        if read.value is not None and read.value not in position:
            return
        last = position.get(read.value, -1)
        for writer, values in writers.items():
            for value in values:
                if position.get(value, len(position)) > last:
                    missing = Fact(read.reader, writer, RW, read.key, read.value, value)
                    self._record_read_fact(step, missing)
                    break
                self._record_read_fact(step, Fact(writer, read.reader, WR, read.key, value))

    def _record_read_fact(self, step: int, fact: Fact) -> None:
        """Record a dependency edge that the read with index `step` shows.

        Of several reads that show the same edge, a wr edge uses the first and an rw edge the last.
        That choice reveals a read that missed a writer after an earlier read had observed the
        writer.
        """
        if fact.before == fact.after:
            return
        edge = fact.before, fact.after, fact.kind
        if edge not in self._direct_facts or fact.kind == RW:
            self._direct_facts[edge] = fact
            self._read_index[edge] = step

    def _add_append_facts(self) -> None:
        for key, writers in self._written_values.items():
            versions = self._observed.versions.get(key)
            if versions is None or not versions.is_list:
                continue
            position, unread_position = versions.place, len(versions.place)
            for one, values in writers.items():
                first = min(values, key=lambda value: position.get(value, unread_position))
                for other, others in writers.items():
                    last = max(others, key=lambda value: position.get(value, unread_position))
                    if one != other and position.get(first, unread_position) < position.get(
                        last, unread_position
                    ):
                        fact = Fact(one, other, WW, key, first, last)
                        self._direct_facts.setdefault((one, other, WW), fact)

    def _add_time_facts(self) -> None:
        transactions = self._observed.transactions
        for one in self._nodes:
            if (ended := transactions[one].ended) is None:
                continue
            for other in self._nodes:
                if ended < transactions[other].began:
                    self._direct_facts[one, other, REALTIME] = Fact(one, other, REALTIME)
                    if (key := self._shared_key(one, other)) is not None:
                        self._direct_facts[one, other, KEYTIME] = Fact(one, other, KEYTIME, key)
                    if transactions[one].process == transactions[other].process:
                        self._direct_facts[one, other, PROCESS] = Fact(one, other, PROCESS)

    def _shared_key(self, one: int, other: int) -> Hashable:
        """Return a key that both transactions used, unless both only read the same version."""
        for key, value in self._keys_used[one].items():
            if key in self._keys_used[other] and (
                value is None or self._keys_used[other][key] != value
            ):
                return key
        return None

    def _derive_rw(self, graph: _FactGraph) -> Iterator[tuple[int, Fact]]:
        """Yield (read index, rw edge) for each read that provably missed a later version.

        The proof is a path from the writer of the value that was read to the other writer.
        """
        paths: dict[int, dict[int, Path]] = {}
        for step, fact, source in self._unproven_rw:
            if source not in paths:
                paths[source] = graph.paths_from(source)
            if path := paths[source].get(fact.after):
                yield step, fact._replace(because=path)

    def _derive_ww(self, graph: _FactGraph) -> Iterator[Fact]:
        """Yield ww edges: a write that precedes a reader also precedes the version read."""
        paths: dict[int, dict[int, Path]] = {}
        for _, fact, source in self._unproven_rw:
            if fact.after not in paths:
                paths[fact.after] = graph.paths_from(fact.after, to_begin=True)
            if path := paths[fact.after].get(fact.before):
                yield _ww_from_read(fact, source, path)

    def _derive_write_conflicts(self, graph: _FactGraph) -> Iterator[Fact]:
        """Yield the ww edges that snapshot isolation implies for two writers of one key.

        One of the two writers must commit before the other begins. So if A began before B
        committed, A is first.
        """
        for key, writers in self._written_values.items():
            for one in writers if len(writers) > 1 else ():
                paths = graph.paths_from(one, begun=True)
                for other in writers:
                    if (path := paths.get(other)) and one != other:
                        value, later = writers[one][-1], writers[other][-1]
                        yield Fact(one, other, WW, key, value, later, path)

    # --- levels that are defined by axioms

    def _axiom_violation(self, level: Level) -> Path:
        """Return a cycle that violates a weak level's rule about which writes a read must see."""
        known = [fact for fact in self._direct_facts.values() if fact.kind & level.kinds]
        graph = _FactGraph(known)
        visibility_graph = _FactGraph([fact for fact in known if fact.kind != WW])
        found = [graph.cycle()]
        stale = [
            (self._read_index[edge], fact)
            for edge, fact in self._direct_facts.items()
            if edge[2] == RW
        ]
        for step, fact in [*stale, *self._derive_rw(graph)]:
            if path := self._visibility_path(level.name, step, fact, visibility_graph):
                found.append((fact, *path))
        graph.add(
            _ww_from_read(fact, source, path)
            for step, fact, source in self._unproven_rw
            if (path := self._visibility_path(level.name, step, fact, visibility_graph))
        )
        found.append(graph.cycle())
        return min(filter(None, found), key=_total_cost, default=())

    def _visibility_path(
        self, level: str, step: int, stale: Fact, visibility_graph: _FactGraph
    ) -> Path:
        """Return the dependencies that show that a reader had to see a write, or ().

        `stale` is the rw edge from the reader to the transaction whose write it missed.
        """
        writer, reader = stale.after, stale.before
        if level == "causal":
            return visibility_graph.paths_from(writer).get(reader, ())
        edge = writer, reader, WR
        if edge in self._direct_facts and (level == "read-atomic" or self._read_index[edge] < step):
            return (self._direct_facts[edge],)
        session_fact = self._direct_facts.get((writer, reader, PROCESS))
        return (session_fact,) if session_fact and level == "read-atomic" else ()


def facts_along_cycle(observed: AnalyzedHistory, cycle: Sequence[int], level: Level) -> Path:
    """Return the reason for each edge of a given cycle of transactions, of any length.

    Returns () if an edge depends on other transactions, or if the level allows the resulting cycle.
    """
    reads: dict[int, list[Read]] = {}
    for read in observed.reads:
        reads.setdefault(read.reader, []).append(read)
    kinds = level.kinds | (RW if level.name == "causal" else 0)
    # Prefer any edge to rw, because some levels allow cycles with rw edges.
    preferred = (WR, PROCESS, WW, RW) if level.weak else (WW, WR, PROCESS, KEYTIME, REALTIME, RW)
    found: list[Fact] = []
    for pair in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
        excerpt = replace(observed, reads=[read for t in pair for read in reads.get(t, ())])
        facts = [fact for fact in Facts(excerpt, pair).between(*pair) if fact.kind & kinds]
        if not facts:
            return ()
        found.append(min(facts, key=lambda fact: preferred.index(fact.kind)))
    missed = [i for i, fact in enumerate(found) if fact.kind == RW]
    if level.weak and missed and (len(missed) > 1 or any(fact.kind == WW for fact in found)):
        return ()
    if level.snapshots and any(found[i - 1].kind == RW for i in missed):
        return ()
    return tuple(found)


def _ww_from_read(missed: Fact, source: int, path: Path) -> Fact:
    """Return the ww edge from a write that was visible to a read, to the version read.

    Args:
        missed: The candidate rw edge from the reader to the writer of the visible value.
        source: The transaction that wrote the value that the read returned.
        path: The edges that lead from the writer of the visible value to the reader.
    """
    reader, writer, _, key, value, later, _ = missed
    seen = Fact(source, reader, WR, key, value)
    return Fact(writer, source, WW, key, later, value, (*path, seen))


def _total_cost(facts: Iterable[Fact]) -> int:
    return sum(fact.cost for fact in facts)


class _FactGraph:
    """A graph of dependencies between transactions, weighted by `EDGE_COSTS`.

    The cheapest cycle is the one that is reported.

    With `snapshots`, each transaction has two nodes: its start and its commit. An rw edge leads
    from a start to a commit, and every other edge from a commit to a start. So no cycle has two
    adjacent rw edges, which is the condition for violating snapshot isolation.
    """

    def __init__(self, facts: Iterable[Fact], *, snapshots: bool = False) -> None:
        self._snapshots = snapshots
        self._edges: dict[int, list[tuple[int, Fact]]] = {}
        self.add(facts)

    def add(self, facts: Iterable[Fact]) -> None:
        for fact in facts:
            before, after = 2 * fact.before, 2 * fact.after
            if self._snapshots and fact.kind == RW:
                after += 1
            elif self._snapshots:
                before += 1
            self._edges.setdefault(before, []).append((after, fact))

    def paths_from(
        self, start: int, *, begun: bool = False, to_begin: bool = False
    ) -> dict[int, Path]:
        """Return the cheapest path from the commit of `start` to the commit of each transaction.

        Args:
            begun: The paths begin at the start of transaction `start`, not at its commit.
            to_begin: The paths end at the start of each transaction, not at its commit.
        """
        committed = int(self._snapshots)
        paths = self._shortest_paths(2 * start + (0 if begun else committed))
        end = 0 if to_begin else committed
        return {node // 2: path for node, (_, path) in paths.items() if node % 2 == end}

    def cycle(self) -> Path:
        """Return the cheapest cycle, or () if there is none."""
        best: Path = ()
        cost = 0
        for start in self._edges:
            for node, (so_far, path) in self._shortest_paths(start).items():
                for after, fact in self._edges.get(node, ()):
                    # A path to the transaction's start node also closes the cycle, because a start
                    # precedes its own commit.
                    closed = after in (start, start - start % 2)
                    if closed and (not best or so_far + fact.cost < cost):
                        best, cost = (*path, fact), so_far + fact.cost
        return best

    def _shortest_paths(self, start: int) -> dict[int, tuple[int, Path]]:
        """Return the cost of the cheapest path to each node, and that path (Dijkstra)."""
        found: dict[int, tuple[int, Path]] = {}
        number = count()  # breaks ties, so that the heap never compares paths
        todo: list[tuple[int, int, int, Path]] = [(0, next(number), start, ())]
        while todo:
            cost, _, node, path = heapq.heappop(todo)
            if node in found:
                continue
            found[node] = cost, path
            if self._snapshots and node % 2 == 0:
                heapq.heappush(todo, (cost, next(number), node + 1, path))
            for after, fact in self._edges.get(node, ()):
                if after not in found:
                    heapq.heappush(todo, (cost + fact.cost, next(number), after, (*path, fact)))
        return found


def cycle_name(facts: Sequence[Fact], *, snapshots: bool) -> str:
    """Classify a cycle with the names of Adya 1999 and Elle (Kingsbury & Alvaro 2020).

    The edges from which an edge of the cycle was derived count too.

    Args:
        snapshots: The cycle violates snapshot isolation, and so has no adjacent rw edges.
    """
    kinds = [fact.kind for fact in facts]
    premise_kinds = [each.kind for fact in facts for first in fact.because for each in first.all()]
    all_kinds = {*kinds, *premise_kinds}
    suffix = next(
        (name for order, name in reversed(ORDER_SUFFIXES.items()) if order in all_kinds), ""
    )
    if RW not in kinds and not premise_kinds:
        return ("G1c" if WR in kinds else "G0") + suffix
    adjacent = any(a == b == RW for a, b in zip(kinds, [*kinds[1:], kinds[0]], strict=True))
    if not snapshots and (adjacent or RW in premise_kinds):
        return "G2-item" + suffix
    return ("G-single" if kinds.count(RW) <= 1 else "G-nonadjacent") + suffix
