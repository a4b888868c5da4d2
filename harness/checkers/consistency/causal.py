"""Causal consistency: what precedes a read causally has an order that explains it.

An operation causally precedes those that its process did later, and those that read what it wrote.
This is the weakest of the models that are called causal (CC of Bouajjani, Enea, Guerraoui and Hamza
2017): the orders of two reads may differ. Where each value is written once, it is contradicted if
causality has a cycle, or a read returns what another write in its past has replaced. A vector clock
(Fidge 1988; Mattern 1989) tells the past of an operation, so that the check takes a time linear in
operations times processes. Who reads a list sees all appends in its past.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from harness.checkers.consistency.sessions import Broken, Operations, Seen
from harness.checkers.isolation import sentences
from harness.checkers.isolation.facts import FACTS_MAX, Facts
from harness.checkers.isolation.graph import (
    DATA,
    IMPLIED,
    PROCESS,
    WR,
    Edge,
    Graph,
    merged,
)
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.isolation.observed import INITIAL, Observed, Read
from harness.checkers.isolation.observed import told as written
from harness.checkers.isolation.orders import are_serial

CAUSALITY: Final = LEVELS["causal"]._replace(kinds=PROCESS | WR)  # reads need not agree on orders
KINDS: Final = PROCESS | WR | IMPLIED  # of the edges of causality
# Reads that imply an order of two operations, by (earlier one, later one).
Reasons = Mapping[tuple[int, int], Read | Seen]
Clock = Sequence[int]  # the last operation of each process that precedes one, INITIAL for none


def contradiction(observed: Observed, operations: Operations) -> Broken | None:
    """Return what contradicts causal consistency, or None if it holds."""
    if is_sequential(observed):
        return None
    graph = causality(observed, operations)
    if (cycle := graph.cycle(KINDS)) is not None:
        return told(observed, operations, cycle, {})
    found = next(_Pasts(observed, operations).contradictions(graph), None)
    if found is None:
        return None
    before, after, read = found
    cycle = [*graph.path(before, after, KINDS), Edge(after, before, IMPLIED)]
    broken = told(observed, operations, cycle, {(after, before): read})
    return broken._replace(operations=sorted({*broken.operations, read.reader}))


def is_sequential(observed: Observed) -> bool:
    """Return whether one order of all operations was found, which then explains each read."""
    if observed.anomalies:
        return False
    graph = Graph(len(observed.transactions))
    graph.order_by_data(observed)
    graph.order_processes(observed)
    return are_serial(observed, graph, DATA | PROCESS)


def causality(observed: Observed, operations: Operations) -> Graph:
    """Return the graph of what causally precedes what. Appends precede their readers by points, one
    for each list that was read, behind that of a shorter one."""
    graph = Graph(len(observed.transactions))
    graph.order_processes(observed)
    for reader, reads in operations.registers.items():
        for read in reads:
            if read.writer != INITIAL:
                graph.add(read.writer, reader, WR)
    last: dict[Hashable, tuple[list[int], int]] = {}  # the list of a key read last, and its point
    for reader, seen in sorted(operations.lists.items()):
        appends = list(seen.appends)
        shorter, point = last.get(seen.key, ([], -1))
        if appends != shorter:
            grown = shorter == appends[: len(shorter)]
            new = graph.point()
            if grown and shorter:
                graph.add(point, new, IMPLIED)
            for append in appends[len(shorter) if grown else 0 :]:
                graph.add(append, new, IMPLIED)
            point = new
            last[seen.key] = appends, point
        if appends:
            graph.add(point, reader, IMPLIED)
    return graph


def in_order(observed: Observed, graph: Graph) -> Iterable[int]:
    """Yield all operations and points in an order that respects causality, and mostly that of
    time."""
    needs = [0] * len(graph.successors)
    for successors in graph.successors:
        for after in successors:
            needs[after] += 1
    ready = [(-1, node) for node, left in enumerate(needs) if not left]
    while ready:
        _, node = heapq.heappop(ready)
        yield node
        for after in graph.successors[node]:
            needs[after] -= 1
            if not needs[after]:
                ended = observed.transactions[after].ended if after < graph.transactions else None
                heapq.heappush(ready, (-1 if ended is None else ended, after))


def told(observed: Observed, operations: Operations, cycle: Sequence[Edge], why: Reasons) -> Broken:
    """Describe a cycle, by the fewest facts that contradict causality if there are any."""
    edges = merged(cycle)
    readers = [why[edge[:2]].reader for edge in edges if edge[:2] in why]
    some = [*dict.fromkeys([*readers, *(edge.before for edge in edges)])][:FACTS_MAX]
    if facts := Facts(observed, some).contradiction(CAUSALITY):
        shown = {t for fact in facts for each in fact.all() for t in (each.before, each.after)}
        return Broken(sentences.cycle(observed, facts), sorted(shown))
    names = observed.transactions
    clauses = []
    for edge in edges:
        one, other = names[edge.before].name, names[edge.after].name
        clauses.append(f"{one} precedes {other}, because {_reason(operations, edge, why)}")
    return Broken("; ".join(clauses), sorted({edge.before for edge in edges}))


def _reason(operations: Operations, edge: Edge, why: Reasons) -> str:
    """Return why one operation precedes another."""
    before, after, kind = edge
    if kind == PROCESS:
        return "the same client executed them in that order"
    if kind == WR:
        seen = next(r for r in operations.registers[after] if r.writer == before)
        value = written(operations.returned(seen))
        return f"the first operation wrote the {value} that the second read from {seen.key}"
    read = why.get((before, after)) or operations.lists[after]
    said = operations.read(read)
    if read.reader == before:
        return f"the first operation {said}, and so did not see the write of the second"
    if read.reader == after:
        return f"the second {said}"
    if isinstance(read, Seen):
        return f"{operations.who(read.reader)} {said}"
    name = operations.all[read.reader].name
    return (
        f"both operations wrote {read.key}, and {name}, which causally follows the first, read the "
        "value of the second"
    )


class _Pasts:
    """What precedes each operation. One of unknown outcome precedes no other of its process, so it
    counts as a process of its own; what it had read needs no explanation."""

    def __init__(self, observed: Observed, operations: Operations) -> None:
        self._observed = observed
        self._operations = operations
        numbers: dict[Hashable, int] = {}
        self._process = [
            numbers.setdefault(t.process if t.ended is not None else ("unknown", i), len(numbers))
            for i, t in enumerate(observed.transactions)
        ]
        self._nothing: Clock = [INITIAL] * len(numbers)
        self._writers: dict[Hashable, dict[int, list[int]]] = {}  # by key and process
        for writer, keys in sorted(operations.writes.items()):
            for key in keys:
                its = self._writers.setdefault(key, {})
                its.setdefault(self._process[writer], []).append(writer)
        self._before: dict[int, Clock] = {}  # each write
        # The longest order of appends to a key that was compared, and what precedes any of them.
        self._orders: dict[Hashable, tuple[list[int], Clock]] = {}

    def contradictions(self, graph: Graph) -> Iterator[tuple[int, int, Read | Seen]]:
        """Yield (one operation, another one that it precedes, a read that implies the opposite)."""
        pasts: dict[int, Clock] = {}
        for node in in_order(self._observed, graph):
            past = pasts.pop(node, self._nothing)
            if node < graph.transactions:
                if node in self._operations.writes:
                    self._before[node] = past
                if self._observed.transactions[node].ended is not None:
                    yield from self._of_registers(node, past)
                    yield from self._of_list(node, past)
                past = [*past]
                past[self._process[node]] = node
            for after in graph.successors[node]:
                other = pasts.get(after)
                pasts[after] = past if other is None else list(map(max, other, past))

    def _precedes(self, one: int, past: Clock) -> bool:
        return past[self._process[one]] >= one

    def _of_registers(self, reader: int, past: Clock) -> Iterator[tuple[int, int, Read]]:
        for read in self._operations.registers.get(reader, ()):
            for process, writers in self._writers.get(read.key, {}).items():
                if writers[0] > past[process]:
                    continue
                last = writers[bisect_right(writers, past[process]) - 1]
                if read.writer == INITIAL:
                    yield last, reader, read
                elif self._precedes(read.writer, self._before[last]):
                    yield read.writer, last, read

    def _of_list(self, reader: int, past: Clock) -> Iterator[tuple[int, int, Seen]]:
        seen = self._operations.lists.get(reader)
        if seen is None:
            return
        writers = self._writers[seen.key]
        counts = {process: bisect_right(its, past[process]) for process, its in writers.items()}
        if sum(counts.values()) > len(seen.appends):
            for process, count in counts.items():
                for append in writers[process][:count]:
                    if append not in seen.appends:
                        yield append, reader, seen
        appends = [*seen.appends]
        done, before = self._orders.get(seen.key, ([], self._nothing))
        if appends == done[: len(appends)]:
            return
        if done != appends[: len(done)]:
            done, before = [], self._nothing
        for append in appends[len(done) :]:
            if self._precedes(append, before):
                later = next(a for a in appends if self._precedes(append, self._before[a]))
                yield append, later, seen
            before = list(map(max, before, self._before[append]))
        self._orders[seen.key] = appends, before
