"""A fast heuristic for finding a version order that reads do not reveal.

Deciding whether any order explains a history is NP-complete (Papadimitriou 1979; Biswas & Enea
2019). This module tries the one order that histories of correct databases usually have: the order
of completion. If that fails, the `search` module takes over.

For example, T1 writes x=1 and completes, and later T2 completes with a read of the initial x. T1 is
tried first, but it must wait until every reader of the initial x has run. The order is T2, T1.
"""

import heapq
from collections import Counter
from collections.abc import Hashable

from harness.checkers.isolation.analysis import INITIAL, AnalyzedHistory, Read
from harness.checkers.isolation.graph import (
    Graph,
)


def finds_serial_order(observed: AnalyzedHistory, graph: Graph, kinds: int) -> bool:
    """Return whether the heuristic finds a serial execution that respects the edges in `kinds`.

    Transactions run in order of completion, except that the writer of a register waits for all
    readers of the current version.
    """
    in_degree = [0] * len(graph.successors)
    for successors in graph.successors:
        for after, edges in successors.items():
            in_degree[after] += bool(edges & kinds)
    readers: Counter[tuple[Hashable, int]] = Counter()  # pending reads, by (key, writer)
    reads: dict[int, list[Read]] = {}
    for read in observed.reads:
        if read.key in observed.versions and not observed.versions[read.key].is_list:
            reads.setdefault(read.reader, []).append(read)
            readers[read.key, read.writer] += 1
    writes: dict[int, list[Hashable]] = {}
    for key, key_versions in observed.versions.items():
        for writer in () if key_versions.is_list else key_versions.writers():
            writes.setdefault(writer, []).append(key)
    # by key: the writer of the current version
    current: dict[Hashable, int] = {}
    waiting: dict[tuple[Hashable, int], list[int]] = {}  # writers blocked on a version's readers

    def priority(node: int) -> int:
        # Nodes that only connect transactions are not executed, so they are processed as soon as
        # they are ready.
        if node >= graph.transactions:
            return -1
        t = observed.transactions[node]
        return t.began if t.ended is None else t.ended

    ready = [(priority(node), node) for node, count in enumerate(in_degree) if not count]
    heapq.heapify(ready)
    done = 0
    while ready:
        _, node = heapq.heappop(ready)
        own_reads = Counter((read.key, read.writer) for read in reads.get(node, ()))
        versions = [(key, current.get(key, INITIAL)) for key in writes.get(node, ())]
        blocking_version = next((v for v in versions if readers[v] > own_reads[v]), None)
        if blocking_version is not None:
            waiting.setdefault(blocking_version, []).append(node)
            continue
        if any(current.get(key, INITIAL) != writer for key, writer in own_reads):
            return False
        done += 1
        for version, count in own_reads.items():
            readers[version] -= count
            for other in waiting.pop(version, ()):
                heapq.heappush(ready, (priority(other), other))
        current.update(dict.fromkeys(writes.get(node, ()), node))
        for after, edges in graph.successors[node].items():
            in_degree[after] -= bool(edges & kinds)
            if edges & kinds and not in_degree[after]:
                heapq.heappush(ready, (priority(after), after))
    return done == len(graph.successors)
