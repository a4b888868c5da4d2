"""Verifies that a reported dependency cycle holds in the history and violates the level.

A transaction has two moments: its begin (0) and its commit (1). Under snapshot isolation, an rw
edge means that the reader began before the writer committed. Every other edge means that the first
transaction committed before the second began. At the other levels, both moments are the same.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations, pairwise
from typing import Any

from tests.checkers.isolation.clauses import Did

Edge = Mapping[str, Any]
DATA = {"ww", "wr", "rw"}
SESSIONS = DATA | {"process"}
TIME = SESSIONS | {"realtime"}
# At these levels, a read must see the transactions that earlier reads of its transaction saw.
BY_STEPS = ("monotonic-atomic-view", "strong-session-read-committed")
WEAK = (*BY_STEPS, "read-atomic", "causal")
KINDS = {
    "read-uncommitted": {"ww"},
    "read-committed": {"ww", "wr"},
    "monotonic-atomic-view": DATA,
    "strong-partition-serializable": DATA | {"realtime"},
    "snapshot-isolation": DATA,
    "repeatable-read": DATA,
    "serializable": DATA,
    "strong-snapshot-isolation": TIME,
    "strict-serializable": TIME,
}


class Proof:
    """Verifies the cycles in the evidence of one verdict."""

    def __init__(self, level: str, transactions: Mapping[int, Did]) -> None:
        self.level = level
        self._all = transactions
        self._snapshots = "snapshot" in level
        self._kinds = KINDS.get(level, SESSIONS)

    def check(self, cycle: Sequence[Edge]) -> None:
        """Check that a cycle contradicts the level."""
        for edge in cycle:
            self._check(edge)
        assert self._goes(cycle, 0)
        assert cycle[-1]["operations"][1] == cycle[0]["operations"][0]
        assert self._arrives(cycle[-1]) <= self._leaves(cycle[0])
        if self.level in WEAK:
            self._is_fractured([edge for edge in cycle if edge["kind"] != "rw"], cycle)

    def _leaves(self, edge: Edge) -> int:
        """Return the moment at which an edge leaves its source: 0 for begin, 1 for commit."""
        return int(self._snapshots and edge["kind"] != "rw")

    def _arrives(self, edge: Edge) -> int:
        return int(self._snapshots and edge["kind"] == "rw")

    def _goes(self, way: Sequence[Edge], begin: int) -> bool:
        """Return whether the edges form a path that never goes back from a commit to a begin.

        Args:
            begin: The earliest moment at which the first edge may leave its transaction.
        """
        before = [begin if self._snapshots else 0, *map(self._arrives, way[:-1])]
        ends = pairwise(way)
        return all(a["operations"][1] == b["operations"][0] for a, b in ends) and all(
            arrived <= self._leaves(edge) for arrived, edge in zip(before, way, strict=True)
        )

    def _check(self, edge: Edge) -> None:
        assert edge["kind"] in self._kinds, (self.level, edge)
        one, other = (self._all[at] for at in edge["operations"])
        key, value, later = str(edge["key"]), edge["value"], edge["later"]
        way = edge["because"]
        for each in way:
            self._check(each)
        if edge["kind"] == "process":
            assert one.process == other.process
            assert one.ended < other.began
        elif edge["kind"] == "realtime":
            assert one.ended < other.began
            if self.level == "strong-partition-serializable":
                assert one.wrote(key) or other.wrote(key) or one.read(key) != other.read(key)
                assert all(t.wrote(key) or t.read(key) for t in (one, other))
        elif edge["kind"] == "wr":
            assert value in one.wrote(key)
            assert any(value == seen or _has(seen, value) for seen in other.read(key))
        elif edge["kind"] == "rw":
            assert later in other.wrote(key)
            seen = [its for its in one.read(key) if not _has(its, later) and its != later]
            assert any(its == value or _ends(its, value, one.wrote(key)) for its in seen)
            if value is not None and not isinstance(seen[0], list):
                assert value in self._all[way[0]["operations"][0]].wrote(key)
                assert way[-1]["operations"][1] == other.began
                assert self._goes(way, 1)
        else:
            assert value in one.wrote(key)
            assert later in other.wrote(key)
            # a successor of `one` read the value `later`
            if way and way[-1]["operations"][0] == other.began:
                reader = way[-1]["operations"][1]
                assert (way[-1]["value"], way[-1]["key"]) == (later, edge["key"])
                assert (way[0]["operations"][0], way[-2]["operations"][1]) == (one.began, reader)
                assert self._goes(way[:-1], 1)
                assert not self._arrives(way[-2])
                missed = {**edge, "operations": (reader, one.began), "kind": "rw", "later": value}
                if self.level in WEAK:
                    self._is_fractured(way[:-1], [missed, *way[:-1]])
            elif way:  # two transactions that write the same key cannot be concurrent
                assert self._snapshots
                assert (way[0]["operations"][0], way[-1]["operations"][1]) == (
                    one.began,
                    other.began,
                )
                assert self._goes(way, 0)
            else:
                lists = [its for t in self._all.values() for its in t.read(key) if _has(its, value)]
                assert any(not _has(its[: its.index(value)], later) for its in lists)

    def _is_fractured(self, others: Sequence[Edge], cycle: Sequence[Edge]) -> None:
        """If the cycle has an rw edge, assert that the missed write was visible to the reader."""
        if len(others) == len(cycle):
            return
        (stale,) = [edge for edge in cycle if edge["kind"] == "rw"]
        assert {edge["kind"] for edge in others} <= {"wr", "process"}
        assert self.level == "causal" or len(others) == 1
        if self.level in BY_STEPS:
            steps = self._all[stale["operations"][0]].steps
            seen, (key, later) = others[0], (str(stale["key"]), stale["later"])
            assert any(
                a[:2] == ["r", str(seen["key"])]
                and (a[2] == seen["value"] or _has(a[2], seen["value"]))
                and b[:2] == ["r", key] and b[2] != later and not _has(b[2], later)
                for a, b in combinations(map(list, steps), 2)
            )  # fmt: skip


def _has(seen: Any, value: Any) -> bool:
    return isinstance(seen, list) and value in seen


def _ends(seen: Any, value: Any, own: Sequence[Any]) -> bool:
    """Return whether a list without the reader's own appends ends with `value`.

    If `value` is None, that list must be empty.
    """
    if not isinstance(seen, list):
        return False
    others = [each for each in seen if each not in own]
    return others[-1:] == ([] if value is None else [value])
