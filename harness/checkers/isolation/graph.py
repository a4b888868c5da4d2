"""The dependency graph of transactions, as in Adya 1999 and Elle (Kingsbury & Alvaro 2020).

An edge from A to B means that A precedes B, for one of these reasons:

- ww: B overwrote a version that A wrote.
- wr: B read a version that A wrote.
- rw: B overwrote a version that A read (an anti-dependency).
- process: the same client ran A before B.
- realtime: A ended before B began.

A level is violated by a cycle among the kinds of edges that it respects. Cycles are sought only
inside strongly connected components, so an acyclic history is decided in one pass.

Real-time edges for all pairs would be quadratic, as would edges from every reader of a version to
every later writer. Such sets are joined through an *auxiliary node* instead, which has an edge from
each predecessor and an edge to each successor.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Hashable, Iterable, Sequence
from copy import copy
from itertools import pairwise, product
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:  # the native checker needs only the edge kinds
    from harness.checkers.isolation.analysis import AnalyzedHistory

# Edge kinds are bits, so that a set of kinds is a bit mask.
WW: Final = 1
WR: Final = 2
RW: Final = 4
PROCESS: Final = 8
REALTIME: Final = 16
DATA: Final = WW | WR | RW
ORDERS: Final = (PROCESS, REALTIME)
IMPLIED: Final = 32  # edge kind: a version order that an isolation level implies; see `axioms`
KEYTIME: Final = 64  # edge kind: real-time order between transactions that use the same key
KINDS: Final = {
    WW: "ww",
    WR: "wr",
    RW: "rw",
    PROCESS: "process",
    REALTIME: "realtime",
    IMPLIED: "implied",
    KEYTIME: "realtime",
}
Successors = list[dict[int, int]]  # by node: {successor: bit mask of edge kinds}
MAX_CYCLE_STARTS: Final = 200  # start nodes that the search for a shortest cycle tries
MAX_VISITED_NODES: Final = 200_000  # nodes that the search for a shortest cycle may visit in total
# At most this many transactions that overwrite one version get explicit rw edges. More would reveal
# no further anomaly.
MAX_OVERWRITERS: Final = 3


class Edge(NamedTuple):
    before: int
    after: int
    kind: int


class Graph:
    """A dependency graph whose first nodes are the transactions, followed by auxiliary nodes.

    An auxiliary node joins two sets of transactions, and so replaces an edge between every pair. A
    path through auxiliary nodes has edges of a single kind, and stands for one dependency.
    """

    def __init__(self, transactions: int) -> None:
        """Create a graph without edges for the given number of transactions."""
        self.transactions = transactions
        self.successors: Successors = [{} for _ in range(transactions)]

    def add_data_edges(self, observed: AnalyzedHistory) -> None:
        """Add the ww, wr and rw edges."""
        from harness.checkers.isolation.analysis import INITIAL

        overwriters: dict[tuple[int, Hashable], list[int]] = {}
        for writer, key, overwriter in observed.overwrote:
            overwriters.setdefault((writer, key), []).append(overwriter)
        # By key: the transactions that read the last known version of a list, or the initial
        # version of a register.
        readers: dict[Hashable, list[int]] = {}
        for reader, key, writer, value in observed.reads:
            if writer != INITIAL:
                self.add(writer, reader, WR)
            versions = observed.versions.get(key)
            if versions is not None and versions.is_list:
                position = -1 if value is None else versions.place.get(value, len(versions.chain))
                if position + 1 < len(versions.chain):
                    self.add(reader, versions.chain[position + 1], RW)
                elif position < len(versions.chain):
                    readers.setdefault(key, []).append(reader)
            elif versions is not None and writer == INITIAL:
                readers.setdefault(key, []).append(reader)
            for overwriter in overwriters.get((writer, key), ())[:MAX_OVERWRITERS]:
                self.add(reader, overwriter, RW)
        for key, versions in observed.versions.items():
            if versions.is_list:
                for before, after in pairwise(versions.chain):
                    self.add(before, after, WW)
                self.add_edges_between(versions.chain[-1:], versions.rest, WW)
            self.add_edges_between(
                readers.get(key, ()), versions.rest if versions.is_list else versions.writers(), RW
            )

    def add(self, before: int, after: int, kind: int) -> None:
        """Add an edge. Self-loops are ignored."""
        if before != after:
            edges = self.successors[before]
            edges[after] = edges.get(after, 0) | kind

    def add_auxiliary_node(self) -> int:
        """Add a node that is not a transaction, and return its number."""
        self.successors.append({})
        return len(self.successors) - 1

    def add_edges_between(self, some: Collection[int], others: Collection[int], kind: int) -> None:
        """Add an edge from every transaction in `some` to every transaction in `others`."""
        explicit = some
        if len(some) > 1 and len(others) > 1:
            targets, auxiliary = set(others), self.add_auxiliary_node()
            for after in others:
                self.add(auxiliary, after, kind)
            for before in some:
                if before not in targets:
                    self.add(before, auxiliary, kind)
            # The two sets are joined through one extra node. A transaction in both sets would reach
            # itself through that node, which would be a false cycle. Such transactions get explicit
            # edges instead.
            explicit = [t for t in some if t in targets][:MAX_OVERWRITERS]
        for before in explicit:
            for after in others:
                self.add(before, after, kind)

    def copy(self) -> Graph:
        """Return a graph with the same edges."""
        other = copy(self)
        other.successors = [edges.copy() for edges in self.successors]
        return other

    def cycle(self, kinds: int) -> Sequence[Edge] | None:
        """Return a short cycle whose edges are in the bit mask `kinds`, or None."""
        for part in strongly_connected_components(self.successors, kinds):
            starts = min(MAX_CYCLE_STARTS, 1 + MAX_VISITED_NODES // len(part))
            nodes = [t for t in sorted(part) if t < self.transactions][:starts]
            return min((self.path(t, t, kinds) for t in nodes), key=len)
        return None

    def path(self, start: int, end: int, kinds: int) -> Sequence[Edge]:
        """Return the edges of a shortest path from `start` to `end`. Such a path must exist."""
        parents: dict[int, tuple[int, int]] = {}
        queue = deque([start])
        while end not in parents:
            node = queue.popleft()
            for after, edge_kinds in self.successors[node].items():
                if edge_kinds & kinds and after not in parents:
                    parents[after] = node, edge_kinds & kinds
                    # Nodes that are not transactions add nothing to the length of a path, so they
                    # go first.
                    (queue.append if node < self.transactions else queue.appendleft)(after)
        edges: list[Edge] = []
        after, node = end, end
        while True:
            node, kind = parents[node]
            if node < self.transactions:
                # The lowest bit prefers data edges to process and real-time edges.
                edges.append(Edge(node, after, kind & -kind))
                after = node
                if node == start:
                    return edges[::-1]

    def snapshot_cycle(self, kinds: int, inside: Collection[int]) -> Sequence[Edge] | None:
        """Return a short cycle without adjacent rw edges among the nodes `inside`, or None."""
        other = copy(self)
        other.successors, other.transactions = (
            self._split_start_and_commit(inside),
            2 * self.transactions,
        )
        edges = other.cycle(DATA | kinds) or ()
        return [Edge(a // 2, b // 2, kind) for a, b, kind in edges if a // 2 != b // 2] or None

    def _split_start_and_commit(self, inside: Collection[int]) -> Successors:
        """Split each transaction i into its start (2i) and commit (2i + 1).

        An rw edge leads from a start to a commit, and every other edge from a commit to a start.
        The cycles of the result are those without adjacent rw edges, which snapshot isolation
        forbids.
        """
        found: Successors = [{} for _ in range(2 * len(self.successors))]
        for node in inside:
            from_auxiliary = node >= self.transactions
            if not from_auxiliary:
                found[2 * node][2 * node + 1] = DATA
            for after, kinds in self.successors[node].items():
                auxiliary = after >= self.transactions
                if kinds & RW:
                    found[2 * node][2 * after + (not auxiliary)] = RW
                if kinds & ~RW:
                    edges = found[2 * node + (not from_auxiliary)]
                    edges[2 * after] = edges.get(2 * after, 0) | kinds & ~RW
        return found

    def add_process_edges(self, observed: AnalyzedHistory) -> None:
        """Add an edge from each transaction to the next transaction of the same process.

        A transaction of unknown outcome may commit late, so it gets no outgoing edge.
        """
        last: dict[Hashable, int] = {}
        for i, t in enumerate(observed.transactions[1:], 1):
            if t.process in last:
                self.add(last[t.process], i, PROCESS)
            if t.ended is not None:
                last[t.process] = i

    def add_realtime_edges(self, observed: AnalyzedHistory) -> None:
        """Add real-time edges: each transaction precedes those that began after it ended."""
        every = range(1, len(observed.transactions))
        self._add_realtime_edges_between(observed, every, every, REALTIME)

    def add_key_realtime_edges(self, observed: AnalyzedHistory) -> None:
        """Add real-time edges between transactions that use the same key.

        Two transactions that both only read the same version of the key get no edge.
        """
        transactions = observed.transactions
        read: dict[Hashable, dict[int, Any]] = {}  # the version that each transaction read, by key
        for reader, key, _, value in observed.reads:
            read.setdefault(key, {}).setdefault(reader, value)
        for key, versions in observed.versions.items():
            writers = versions.writers()
            pure_readers = {
                t: version for t, version in read.get(key, {}).items() if t not in writers
            }
            self._add_realtime_edges_between(observed, writers, [*writers, *pure_readers], KEYTIME)
            self._add_realtime_edges_between(observed, pure_readers, writers, KEYTIME)
            ends = {t: ended for t in pure_readers if (ended := transactions[t].ended) is not None}
            for a, b in product(ends, pure_readers):
                if pure_readers[a] != pure_readers[b] and ends[a] < transactions[b].began:
                    self.add(a, b, KEYTIME)

    def _add_realtime_edges_between(
        self, observed: AnalyzedHistory, some: Iterable[int], others: Iterable[int], kind: int
    ) -> None:
        """Add an edge from A in `some` to B in `others` wherever A ended before B began.

        The edges pass through a sequence of extra graph nodes in time order, so their number is
        linear.
        """
        transactions = observed.transactions
        events = [(transactions[i].began, False, i) for i in others]
        events += [(ended, True, i) for i in some if (ended := transactions[i].ended) is not None]
        auxiliary, used = self.add_auxiliary_node(), False
        for _, ends, i in sorted(events):
            if not ends:
                self.add(auxiliary, i, kind)
                used = True
                continue
            if used:  # transactions that have already begun must not follow transaction i
                before, auxiliary, used = auxiliary, self.add_auxiliary_node(), False
                self.add(before, auxiliary, kind)
            self.add(i, auxiliary, kind)


def strongly_connected_components(
    successors: Successors, kinds: int, inside: Iterable[int] | None = None
) -> list[list[int]]:
    """Return the strongly connected components with more than one node (Tarjan 1972).

    Args:
        kinds: A bit mask of the edge kinds to follow.
        inside: The nodes to consider, or None for all nodes.
    """
    within = None if inside is None else set(inside)
    index: dict[int, int] = {}
    low: dict[int, int] = {}
    stack: list[int] = []
    found: list[list[int]] = []
    for root in range(len(successors)) if within is None else sorted(within):
        if root in index:
            continue
        index[root] = low[root] = len(index)
        stack.append(root)
        # An explicit stack replaces recursion, which a long path would drive past Python's limit.
        work = [(root, iter(successors[root].items()))]
        while work:
            node, edges = work[-1]
            for after, kind in edges:
                if not kind & kinds or (within is not None and after not in within):
                    continue
                if after not in index:
                    index[after] = low[after] = len(index)
                    stack.append(after)
                    work.append((after, iter(successors[after].items())))
                    break
                if low[after] >= 0:
                    low[node] = min(low[node], index[after])
            else:
                work.pop()
                if work:
                    parent = work[-1][0]
                    low[parent] = min(low[parent], low[node])
                if low[node] == index[node]:
                    at = len(stack) - 1
                    while stack[at] != node:
                        at -= 1
                    members = stack[at:]
                    del stack[at:]
                    for member in members:
                        low[member] = -1  # marks the node as assigned to a component
                    if len(members) > 1:
                        found.append(members)
    return found


def collapse_consecutive_edges(edges: Sequence[Edge]) -> Sequence[Edge]:
    """Collapse consecutive process edges, or consecutive real-time edges, of a cycle into one."""
    begin = next((i for i, edge in enumerate(edges) if edge.kind not in ORDERS), 0)
    found: list[Edge] = []
    for edge in (*edges[begin:], *edges[:begin]):
        if found and edge.kind in ORDERS and edge.kind == found[-1].kind:
            found[-1] = Edge(found[-1].before, edge.after, edge.kind)
        else:
            found.append(edge)
    return found
