"""A SAT-based serializability checker in the style of Cobra and PolySI.

Each pair of writers of a key has two possible orders, encoded as one variable (Papadimitriou's
polygraph). Orders implied by known dependencies are fixed first. The solver proposes the rest, and
each resulting cycle is forbidden by a new clause until the graph is acyclic. `unordered.py` uses
this checker as a baseline.
"""

from collections import deque
from collections.abc import Sequence
from itertools import combinations, pairwise
from typing import Any

from pysat.solvers import Cadical195

MAX_CYCLE_SEARCHES = 500  # The maximum number of cycle searches per solver assignment.
Edges = list[tuple[int, int]]


class Polygraph:
    """A transaction dependency graph with undecided write orders.

    Args:
        sessions: The reads and writes of each transaction, grouped by session.
    """

    def __init__(self, sessions: Sequence[Sequence[Any]]) -> None:
        self._successors: list[set[int]] = []  # each transaction's known successors
        self._writers: dict[int, list[int]] = {}
        # the transactions that read each version, by (key, writing transaction)
        self._readers: dict[tuple[int, int], list[int]] = {}
        transactions = [steps for group in sessions for steps in group]
        ends = {sum(map(len, sessions[: i + 1])) - 1 for i in range(len(sessions))}
        for t in range(len(transactions)):
            self._successors.append(set() if t in ends else {t + 1})
        source: dict[tuple[int, Any], int] = {}
        for t, steps in enumerate(transactions):
            for key in {key for f, key, _ in steps if f == "w"}:
                self._writers.setdefault(key, []).append(t)
            source |= {(key, value): t for f, key, value in steps if f == "w"}
        for t, steps in enumerate(transactions):
            for key, value in {(key, value) for f, key, value in steps if f == "r"}:
                if value is None:
                    self._successors[t].update(w for w in self._writers.get(key, ()) if w != t)
                elif (writer := source[key, value]) != t:
                    self._successors[writer].add(t)
                    self._readers.setdefault((key, writer), []).append(t)
        # Pairs of writers of the same key whose order is undecided.
        self._undecided = [
            (key, a, b) for key, group in self._writers.items() for a, b in combinations(group, 2)
        ]

    def is_serializable(self) -> bool:
        """Return whether some order of the writes makes the dependency graph acyclic."""
        if not self._prune_forced_orders():
            return False
        position = {t: i for i, t in enumerate(self._topological_order(self._successors))}
        pairs = list(dict.fromkeys((a, b) for _, a, b in self._undecided))
        with Cadical195() as solver:
            preferred = [
                i if position[a] < position[b] else -i for i, (a, b) in enumerate(pairs, 1)
            ]
            solver.set_phases(preferred)
            number = {pair: i for i, pair in enumerate(pairs, 1)}
            while solver.solve():
                # The SAT solver's assignment omits variables after the last one used in a clause.
                model = solver.get_model() or []
                assignment = [0, *model, *preferred[len(model) :]]
                clauses = self._cycle_clauses(number, assignment)
                if not clauses:
                    return True
                solver.append_formula(clauses)
        return False

    def _implied_edges(self, key: int, first: int, second: int) -> Edges:
        """Return the dependency edges implied if `first` writes the key before `second`."""
        readers = self._readers.get((key, first), ())
        return [(first, second), *((reader, second) for reader in readers if reader != second)]

    def _prune_forced_orders(self) -> bool:
        """Fix each write order whose reverse would form a cycle; return whether still acyclic."""
        before = -1
        while before != len(self._undecided):
            before = len(self._undecided)
            order = self._topological_order(self._successors)
            if len(order) < len(self._successors):
                return False
            # Compute the transitive closure, as one bit set of reachable transactions each.
            reached = [0] * len(self._successors)
            for t in reversed(order):
                for after in self._successors[t]:
                    reached[t] |= reached[after] | 1 << after
            self._undecided = [
                group for group in self._undecided if not self._fix_order_if_forced(reached, *group)
            ]
        return True

    def _fix_order_if_forced(self, reached: Sequence[int], key: int, a: int, b: int) -> bool:
        """If one order of the writers `a` and `b` closes a cycle, add the other order's edges.

        Returns whether the order was forced.
        """
        for first, second in ((a, b), (b, a)):
            if any(reached[y] >> x & 1 for x, y in self._implied_edges(key, first, second)):
                for x, y in self._implied_edges(key, second, first):
                    self._successors[x].add(y)
                return True
        return False

    @staticmethod
    def _topological_order(successors: Sequence[Any]) -> list[int]:
        in_degree = [0] * len(successors)
        for group in successors:
            for after in group:
                in_degree[after] += 1
        order = [t for t, count in enumerate(in_degree) if not count]
        for t in order:
            for after in successors[t]:
                in_degree[after] -= 1
                if not in_degree[after]:
                    order.append(after)
        return order

    def _cycle_clauses(
        self, number: dict[tuple[int, int], int], assignment: Sequence[int]
    ) -> list[list[int]]:
        """Return one SAT clause per cycle found, forbidding that combination of write orders."""
        edges: list[dict[int, int]] = [dict.fromkeys(group, 0) for group in self._successors]
        for key, a, b in self._undecided:
            option = assignment[number[a, b]]
            for before, after in self._implied_edges(key, *((a, b) if option > 0 else (b, a))):
                edges[before].setdefault(after, option)
        unordered = set(range(len(edges))) - set(self._topological_order(edges))
        clauses = set()
        for start in sorted(unordered)[:MAX_CYCLE_SEARCHES]:
            if cycle := _shortest_cycle(edges, start, unordered):
                options = {edges[a][b] for a, b in pairwise([*cycle, start])} - {0}
                clauses.add(tuple(sorted(-option for option in options)))
        return [list(clause) for clause in clauses]


def _shortest_cycle(edges: Sequence[dict[int, int]], start: int, inside: set[int]) -> list[int]:
    """Return a shortest cycle that begins at `start`, or an empty list if there is none."""
    parents = {start: start}
    queue = deque([start])
    while queue:
        node = queue.popleft()
        for after in edges[node]:
            if after == start:
                path = [node]
                while path[-1] != start:
                    path.append(parents[path[-1]])
                return path[::-1]
            if after in inside and after not in parents:
                parents[after] = node
                queue.append(after)
    return []
