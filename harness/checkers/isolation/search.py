"""Searches for a version order that makes the dependency graph acyclic.

Reads of registers leave the order of many writes open. The search alternates between two steps:

1. *Saturate*: add the edges that are forced. If one writer of a key reaches another, its version is
   earlier. If a writer reaches a reader of the key, its version precedes the one that was read. A
   reader of a version precedes the writers of later versions (rw).
2. *Branch*: if a topological sort does not complete the order without a cycle, pick two unordered
   writers of one key and try both orders.

Example, for serializability:

    T1: w x 1, w y 1
    T2: w x 2, w y 2
    T3: r x 1, r y 2

The only known edges are T1 -> T3 and T2 -> T3 (wr). T2 wrote x and precedes T3, which read T1's x,
so T2 -> T1. By the same argument on y, T1 -> T2. Saturation has found a cycle, so no version order
exists, and no branching was needed.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import combinations, pairwise, permutations
from typing import Final, Literal

import networkx as nx

from harness.checkers.isolation.analysis import AnalyzedHistory
from harness.checkers.isolation.graph import (
    IMPLIED,
    MAX_CYCLE_STARTS,
    RW,
    Edge,
    Graph,
)

# how often a search may try both orders of two writers
MAX_BRANCHES: Final = 20
MAX_WRITER_PAIRS: Final = 20_000  # limit on the pairs of writers of the same key, over all keys
MAX_TRANSACTIONS: Final = 1_000

EdgeKinds = dict[tuple[int, int], int]  # the kind of each (before, after) edge
# A cycle if no valid version order exists, None if one exists, or "undecided".
SearchResult = Sequence[Edge] | Literal["undecided"] | None


class VersionOrderSearch:
    """Searches for a version order of every key that leaves the dependency graph acyclic.

    All branches of the search share one limit on the number of guesses.
    """

    def __init__(
        self,
        observed: AnalyzedHistory,
        graph: Graph,
        kinds: int,
        inside: Collection[int],
        snapshots: bool,
    ) -> None:
        """Prepare a search.

        Args:
            observed: The reads and the known version orders.
            graph: The known dependencies.
            kinds: A bit mask of the edge kinds that the order must respect.
            inside: The transactions to search. No other transaction is in a cycle with them.
            snapshots: Allow cycles with adjacent rw edges, as snapshot isolation does.
        """
        self._nodes = sorted(inside)
        self._bit_index = {node: i for i, node in enumerate(self._nodes)}
        self._snapshots = snapshots
        self._guesses_left = MAX_BRANCHES
        self._reads = [r for r in observed.reads if r.reader in self._bit_index]
        self._writers = {
            key: [w for w in versions.writers() if w in self._bit_index]
            for key, versions in observed.versions.items()
        }
        self._graph = graph
        self._kinds = kinds
        self._known_rw_edges: list[tuple[int, int]] = []  # the known rw edges

    def find(self) -> SearchResult:
        """Return None if a valid order exists, a cycle if none does, or `"undecided"`.

        If the search had to branch, the returned cycle comes from the last branch that it tried.
        """
        pairs = sum(len(writers) ** 2 for writers in self._writers.values())
        if pairs > MAX_WRITER_PAIRS or len(self._nodes) > MAX_TRANSACTIONS:
            return "undecided"
        self._known_rw_edges = list(self._edges_between(self._graph, RW))
        return self._saturate_and_branch(self._edges_between(self._graph, self._kinds & ~RW))

    def _edges_between(self, graph: Graph, kinds: int) -> EdgeKinds:
        """Return the edges between the searched transactions.

        A path through nodes that are not transactions counts as one edge.
        """
        found: EdgeKinds = {}
        for start in self._nodes:
            todo = [(start, kinds)]
            seen = {start}
            while todo:
                node, allowed = todo.pop()
                for after, edge_kinds in graph.successors[node].items():
                    kind = edge_kinds & allowed
                    if not kind or after in seen:
                        continue
                    if after >= graph.transactions:
                        seen.add(after)
                        todo.append((after, kind))
                    elif after in self._bit_index:
                        found.setdefault((start, after), kind & -kind)
        return found

    def _saturate_and_branch(self, known: EdgeKinds) -> SearchResult:
        found: SearchResult = self._saturate(known)
        if found is not None:
            return found
        unordered_pair = self._unordered_writers(known)
        if unordered_pair is None or self._completes_acyclically(known):
            return None
        if self._guesses_left <= 0:
            return "undecided"
        self._guesses_left -= 1
        a, b = unordered_pair
        for edge in ((a, b), (b, a)):
            found = self._saturate_and_branch({**known, edge: IMPLIED})
            if found is None or found == "undecided":
                return found
        return found

    def _unordered_writers(self, known: EdgeKinds) -> tuple[int, int] | None:
        return next(
            (
                (a, b)
                for writers in self._writers.values()
                for a, b in combinations(writers, 2)
                if (a, b) not in known and (b, a) not in known
            ),
            None,
        )

    def _completes_acyclically(self, known: EdgeKinds) -> bool:
        """Return whether ordering the remaining writers by a topological sort leaves no cycle."""
        graph = nx.DiGraph()
        graph.add_nodes_from(self._nodes)
        graph.add_edges_from(self._with_rw_edges(known)[0])
        position = {t: i for i, t in enumerate(nx.lexicographical_topological_sort(graph))}
        guessed = dict(known)
        for writers in self._writers.values():
            for a, b in combinations(sorted(writers, key=position.__getitem__), 2):
                guessed.setdefault((a, b), IMPLIED)
        return self._find_cycle(guessed) is None

    def _with_rw_edges(self, known: EdgeKinds) -> tuple[EdgeKinds, dict[tuple[int, int], int]]:
        """Return the `known` edges plus rw edges from each reader to writers of later versions.

        For snapshot isolation, each rw edge starts at the reader's predecessors instead, so that
        two rw edges are never adjacent. The second result maps each such edge to its reader.
        """
        edges = dict(known)
        reader_of_edge: dict[tuple[int, int], int] = {}
        predecessors: dict[int, list[int]] = {}
        for a, b in known if self._snapshots else ():
            predecessors.setdefault(b, []).append(a)
        implied = [
            (read.reader, writer)
            for read in self._reads
            for writer in self._writers.get(read.key, ())
            if writer != read.reader and (read.writer, writer) in known
        ]
        for reader, writer in (*self._known_rw_edges, *implied):
            if not self._snapshots:
                edges.setdefault((reader, writer), RW)
            for earlier in predecessors.get(reader, ()):
                if (earlier, writer) not in edges:
                    edges[earlier, writer] = RW
                    reader_of_edge[earlier, writer] = reader
        return edges, reader_of_edge

    def _find_cycle(self, known: EdgeKinds) -> Sequence[Edge] | None:
        """Return a short cycle, or None."""
        edges, reader_of_edge = self._with_rw_edges(known)
        graph = nx.DiGraph(list(edges))
        for component in nx.strongly_connected_components(graph):
            node = next(iter(component))
            if len(component) == 1 and not graph.has_edge(node, node):
                continue
            inside = graph.subgraph(sorted(component))
            starts = list(inside.edges)[:MAX_CYCLE_STARTS]
            nodes = min((nx.shortest_path(inside, b, a) for a, b in starts), key=len)
            found: list[Edge] = []
            for a, b in pairwise([nodes[-1], *nodes]):
                if (reader := reader_of_edge.get((a, b))) is None:
                    found.append(Edge(a, b, edges[a, b]))
                else:
                    found += [Edge(a, reader, known[a, reader]), Edge(reader, b, RW)]
            return found
        return None

    def _saturate(self, known: EdgeKinds) -> Sequence[Edge] | None:
        """Add all forced edges to `known`. Return a cycle if one appears."""
        while True:
            cycle = self._find_cycle(known)
            if cycle is not None:
                return cycle
            size = len(known)
            edges, _ = self._with_rw_edges(known)
            descendants, ancestors = self._reachability(edges)
            for writers in self._writers.values():
                for a, b in permutations(writers, 2):
                    if descendants[a] >> self._bit_index[b] & 1 and (a, b) not in known:
                        known[a, b] = IMPLIED
            visible = ancestors
            # Under snapshot isolation, a reader sees only the transactions that committed before it
            # began. So the last edge of a path to the reader must not be an rw edge.
            if self._snapshots:
                visible = dict.fromkeys(self._nodes, 0)
                for a, b in known:
                    visible[b] |= ancestors[a] | 1 << self._bit_index[a]
            for read in self._reads:
                for writer in self._writers.get(read.key, ()):
                    edge = writer, read.writer
                    if (
                        visible[read.reader] >> self._bit_index[writer] & 1
                        and writer not in (read.writer, read.reader)
                        and read.writer in self._bit_index
                        and edge not in known
                    ):
                        known[edge] = IMPLIED
            if len(known) == size:
                return None

    def _reachability(
        self, edges: Iterable[tuple[int, int]]
    ) -> tuple[dict[int, int], dict[int, int]]:
        """Return each node's descendants and ancestors in an acyclic graph, as bit sets."""
        graph = nx.DiGraph()
        graph.add_nodes_from(self._nodes)
        graph.add_edges_from(edges)
        order = list(nx.topological_sort(graph))
        descendants, ancestors = dict.fromkeys(order, 0), dict.fromkeys(order, 0)
        for node in reversed(order):
            for later in graph.successors(node):
                descendants[node] |= descendants[later] | 1 << self._bit_index[later]
        for node in order:
            for earlier in graph.predecessors(node):
                ancestors[node] |= ancestors[earlier] | 1 << self._bit_index[earlier]
        return descendants, ancestors
