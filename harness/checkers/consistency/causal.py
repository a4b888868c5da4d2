"""Checks causal consistency: each read is explained by some order of its causal past.

An operation causally precedes the later operations of its process, and the operations that read its
write. This is the weakest causal model (CC in Bouajjani, Enea, Guerraoui and Hamza 2017): two reads
may use different orders. If each value is written once, the model is violated exactly when
causality has a cycle, or a read returns a value that another write in its causal past has
overwritten. A read of a list must contain every append in its past.

For example, client 1 writes x = 1 and then x = 2. Client 2 reads x = 2 and then x = 1. The causal
past of the second read contains both writes, and x = 2 has overwritten x = 1, so that read is a
violation.

Vector clocks (Fidge 1988; Mattern 1989) represent the past of each operation, so the check takes
time proportional to operations times processes.
"""

import heapq
from bisect import bisect_right
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from harness.checkers.consistency.sessions import ListRead, Operations, SessionViolation
from harness.checkers.isolation import explanations
from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read, value_text
from harness.checkers.isolation.dependency_facts import MAX_FACT_TRANSACTIONS, Facts
from harness.checkers.isolation.graph import (
    DATA,
    IMPLIED,
    PROCESS,
    WR,
    Edge,
    Graph,
    collapse_consecutive_edges,
)
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.isolation.serial_order_heuristic import finds_serial_order

# The isolation level `causal`, without the requirement that all reads agree on the order of writes.
CAUSALITY: Final = LEVELS["causal"]._replace(kinds=PROCESS | WR)
CAUSAL_EDGE_KINDS: Final = PROCESS | WR | IMPLIED  # the edge kinds of the causal order
# Maps each inferred (earlier, later) edge to the read that implies it.
Reasons = Mapping[tuple[int, int], Read | ListRead]
# A vector clock: for each process, its last operation in the causal past, or INITIAL.
Clock = Sequence[int]


def contradiction(observed: AnalyzedHistory, operations: Operations) -> SessionViolation | None:
    """Return a violation of causal consistency, or None if it holds."""
    if is_sequential(observed):
        return None
    graph = build_causal_graph(observed, operations)
    if (cycle := graph.cycle(CAUSAL_EDGE_KINDS)) is not None:
        return explain_cycle(observed, operations, cycle, {})
    found = next(_CausalPasts(observed, operations).contradictions(graph), None)
    if found is None:
        return None
    before, after, read = found
    cycle = [*graph.path(before, after, CAUSAL_EDGE_KINDS), Edge(after, before, IMPLIED)]
    violation = explain_cycle(observed, operations, cycle, {(after, before): read})
    return violation._replace(operations=sorted({*violation.operations, read.reader}))


def is_sequential(observed: AnalyzedHistory) -> bool:
    """Return whether a heuristic finds a sequential order, which implies every causal model."""
    if observed.anomalies:
        return False
    graph = Graph(len(observed.transactions))
    graph.add_data_edges(observed)
    graph.add_process_edges(observed)
    return finds_serial_order(observed, graph, DATA | PROCESS)


def build_causal_graph(observed: AnalyzedHistory, operations: Operations) -> Graph:
    """Return the graph of the causal order.

    Appends are connected to their readers through auxiliary graph nodes, which stand for no
    operation (see `isolation.graph`), which avoids an edge from every append to every reader. Each
    distinct list that was read has one auxiliary node, which follows the node of its prefix.
    """
    graph = Graph(len(observed.transactions))
    graph.add_process_edges(observed)
    for reader, reads in operations.registers.items():
        for read in reads:
            if read.writer != INITIAL:
                graph.add(read.writer, reader, WR)
    # By key: the last list that was read, and the graph node that follows all its appends.
    last: dict[Hashable, tuple[list[int], int]] = {}
    for reader, seen in sorted(operations.lists.items()):
        appends = list(seen.appends)
        previous_appends, list_node = last.get(seen.key, ([], -1))
        if appends != previous_appends:
            extends_previous = previous_appends == appends[: len(previous_appends)]
            new = graph.add_auxiliary_node()
            if extends_previous and previous_appends:
                graph.add(list_node, new, IMPLIED)
            for append in appends[len(previous_appends) if extends_previous else 0 :]:
                graph.add(append, new, IMPLIED)
            list_node = new
            last[seen.key] = appends, list_node
        if appends:
            graph.add(list_node, reader, IMPLIED)
    return graph


def causal_order(observed: AnalyzedHistory, graph: Graph) -> Iterable[int]:
    """Yield all nodes in a topological order that prefers earlier completions."""
    in_degree = [0] * len(graph.successors)
    for successors in graph.successors:
        for after in successors:
            in_degree[after] += 1
    ready = [(-1, node) for node, left in enumerate(in_degree) if not left]
    while ready:
        _, node = heapq.heappop(ready)
        yield node
        for after in graph.successors[node]:
            in_degree[after] -= 1
            if not in_degree[after]:
                ended = observed.transactions[after].ended if after < graph.transactions else None
                heapq.heappush(ready, (-1 if ended is None else ended, after))


def explain_cycle(
    observed: AnalyzedHistory, operations: Operations, cycle: Sequence[Edge], why: Reasons
) -> SessionViolation:
    """Describe a causal cycle, using a simpler contradiction among its operations if one exists.

    Args:
        why: The read that implies each inferred edge of the cycle.
    """
    edges = collapse_consecutive_edges(cycle)
    readers = [why[edge[:2]].reader for edge in edges if edge[:2] in why]
    involved = [*dict.fromkeys([*readers, *(edge.before for edge in edges)])][
        :MAX_FACT_TRANSACTIONS
    ]
    if facts := Facts(observed, involved).contradiction(CAUSALITY):
        return SessionViolation(*explanations.explain_cycle(observed, facts))
    names = observed.transactions
    clauses = []
    for edge in edges:
        one, other = names[edge.before].name, names[edge.after].name
        clauses.append(f"{one} precedes {other}, because {_explain_edge(operations, edge, why)}")
    return SessionViolation("; ".join(clauses), sorted({*readers, *(e.before for e in edges)}))


def _explain_edge(operations: Operations, edge: Edge, why: Reasons) -> str:
    """Return why one operation precedes another."""
    before, after, kind = edge
    if kind == PROCESS:
        return "the same client executed them in that order"
    if kind == WR:
        seen = next(r for r in operations.registers[after] if r.writer == before)
        value = value_text(operations.read_result(seen))
        return f"the first operation wrote the {value} that the second read from {seen.key}"
    read = why.get((before, after)) or operations.lists[after]
    read_text = operations.read(read)
    if read.reader == before:
        return f"the first operation {read_text}, and so did not see the write of the second"
    if read.reader == after:
        return f"the second {read_text}"
    if isinstance(read, ListRead):
        return f"{operations.who(read.reader)} {read_text}"
    name = operations.all[read.reader].name
    return (
        f"both operations wrote {read.key}, and {name}, which causally follows the first, read the "
        "value of the second"
    )


class _CausalPasts:
    """Computes the causal past of each operation, and checks its reads against that past.

    An operation of unknown outcome precedes no later operation of its process, so it counts as a
    separate process. Its reads are not checked.
    """

    def __init__(self, observed: AnalyzedHistory, operations: Operations) -> None:
        self._observed = observed
        self._operations = operations
        # Number the processes; each operation of unknown outcome gets a number of its own.
        numbers: dict[Hashable, int] = {}
        self._process = [
            numbers.setdefault(t.process if t.ended is not None else ("unknown", i), len(numbers))
            for i, t in enumerate(observed.transactions)
        ]
        self._empty_clock: Clock = [INITIAL] * len(numbers)
        self._writers: dict[Hashable, dict[int, list[int]]] = {}  # by key and process
        for writer, keys in sorted(operations.writes.items()):
            for key in keys:
                by_process = self._writers.setdefault(key, {})
                by_process.setdefault(self._process[writer], []).append(writer)
        self._past_of_write: dict[int, Clock] = {}  # the causal past of each write
        # By key: the longest sequence of appends checked so far, and the union of their causal
        # pasts.
        self._checked_appends: dict[Hashable, tuple[list[int], Clock]] = {}

    def contradictions(self, graph: Graph) -> Iterator[tuple[int, int, Read | ListRead]]:
        """Yield (a, b, read), where a causally precedes b but the read implies the opposite."""
        pasts: dict[int, Clock] = {}
        for node in causal_order(self._observed, graph):
            past = pasts.pop(node, self._empty_clock)
            if node < graph.transactions:
                if node in self._operations.writes:
                    self._past_of_write[node] = past
                if self._observed.transactions[node].ended is not None:
                    yield from self._check_register_reads(node, past)
                    yield from self._check_list_read(node, past)
                past = [*past]
                past[self._process[node]] = node
            for after in graph.successors[node]:
                other = pasts.get(after)
                pasts[after] = past if other is None else list(map(max, other, past, strict=False))

    def _is_in_past(self, one: int, past: Clock) -> bool:
        return past[self._process[one]] >= one

    def _check_register_reads(self, reader: int, past: Clock) -> Iterator[tuple[int, int, Read]]:
        """Yield a contradiction for each register read that misses a write in its causal past."""
        for read in self._operations.registers.get(reader, ()):
            for process, writers in self._writers.get(read.key, {}).items():
                if writers[0] > past[process]:
                    continue
                # Checking each process's last write in the past suffices: its earlier writes
                # precede it.
                last = writers[bisect_right(writers, past[process]) - 1]
                if read.writer == INITIAL:
                    yield last, reader, read
                elif self._is_in_past(read.writer, self._past_of_write[last]):
                    yield read.writer, last, read

    def _check_list_read(self, reader: int, past: Clock) -> Iterator[tuple[int, int, ListRead]]:
        """Yield a contradiction if a list read omits or reorders appends in its causal past."""
        seen = self._operations.lists.get(reader)
        if seen is None:
            return
        writers = self._writers[seen.key]
        counts = {
            process: bisect_right(process_appends, past[process])
            for process, process_appends in writers.items()
        }
        if sum(counts.values()) > len(seen.appends):
            for process, count in counts.items():
                for append in writers[process][:count]:
                    if append not in seen.appends:
                        yield append, reader, seen
        appends = [*seen.appends]
        checked, before = self._checked_appends.get(seen.key, ([], self._empty_clock))
        if appends == checked[: len(appends)]:
            return
        if checked != appends[: len(checked)]:
            checked, before = [], self._empty_clock
        for append in appends[len(checked) :]:
            if self._is_in_past(append, before):
                later = next(a for a in appends if self._is_in_past(append, self._past_of_write[a]))
                yield append, later, seen
            before = list(map(max, before, self._past_of_write[append], strict=False))
        self._checked_appends[seen.key] = appends, before
