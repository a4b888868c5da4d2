"""Verifies that a reported dependency cycle holds in the history and violates the level.

A transaction has two moments: its begin (0) and its commit (1). Under snapshot isolation, an rw
edge means that the reader began before the writer committed. Every other edge means that the first
transaction committed before the second began. At the other levels, both moments are the same.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations, pairwise
from typing import Any

from tests.checkers.isolation.explanation_verifier import RecordedTransaction

Edge = Mapping[str, Any]
DATA_EDGES = {"ww", "wr", "rw"}
SESSION_EDGES = DATA_EDGES | {"process"}
REAL_TIME_EDGES = SESSION_EDGES | {"realtime"}
# At these levels, a read must see the transactions that earlier reads of its transaction saw.
MONOTONIC_LEVELS = ("monotonic-atomic-view", "strong-session-read-committed")
WEAK_LEVELS = (*MONOTONIC_LEVELS, "read-atomic", "causal")
EDGE_KINDS_BY_LEVEL = {
    "read-uncommitted": {"ww"},
    "read-committed": {"ww", "wr"},
    "monotonic-atomic-view": DATA_EDGES,
    "strong-partition-serializable": DATA_EDGES | {"realtime"},
    "snapshot-isolation": DATA_EDGES,
    "repeatable-read": DATA_EDGES,
    "serializable": DATA_EDGES,
    "strong-snapshot-isolation": REAL_TIME_EDGES,
    "strict-serializable": REAL_TIME_EDGES,
}


class CycleVerifier:
    """Verifies the cycles in the evidence of one verdict."""

    def __init__(self, level: str, transactions: Mapping[int, RecordedTransaction]) -> None:
        self.level = level
        self._all = transactions
        self._snapshots = "snapshot" in level
        self._kinds = EDGE_KINDS_BY_LEVEL.get(level, SESSION_EDGES)

    def check(self, cycle: Sequence[Edge]) -> None:
        """Check that a cycle contradicts the level."""
        for edge in cycle:
            self._check_edge(edge)
        assert self._is_forward_path(cycle, 0)
        assert cycle[-1]["operations"][1] == cycle[0]["operations"][0]
        assert self._target_moment(cycle[-1]) <= self._source_moment(cycle[0])
        if self.level in WEAK_LEVELS:
            self._assert_missed_write_was_visible(
                [edge for edge in cycle if edge["kind"] != "rw"], cycle
            )

    def _source_moment(self, edge: Edge) -> int:
        """Return when an edge leaves its source transaction: 0 at its begin, 1 at its commit."""
        return int(self._snapshots and edge["kind"] != "rw")

    def _target_moment(self, edge: Edge) -> int:
        return int(self._snapshots and edge["kind"] == "rw")

    def _is_forward_path(self, path: Sequence[Edge], begin: int) -> bool:
        """Return whether the edges form a path that goes forward in time within each transaction.

        A path that enters a transaction at its commit must not leave it at its begin.

        Args:
            begin: 0 if the first edge may leave its transaction at the begin, 1 if only at the
                commit.
        """
        before = [begin if self._snapshots else 0, *map(self._target_moment, path[:-1])]
        ends = pairwise(path)
        return all(a["operations"][1] == b["operations"][0] for a, b in ends) and all(
            arrived <= self._source_moment(edge) for arrived, edge in zip(before, path, strict=True)
        )

    def _check_edge(self, edge: Edge) -> None:
        assert edge["kind"] in self._kinds, (self.level, edge)
        one, other = (self._all[at] for at in edge["operations"])
        key, value, later = str(edge["key"]), edge["value"], edge["later"]
        path = edge["because"]
        for each in path:
            self._check_edge(each)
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
            assert any(value == seen or _list_contains(seen, value) for seen in other.read(key))
        elif edge["kind"] == "rw":
            assert later in other.wrote(key)
            seen = [
                result
                for result in one.read(key)
                if not _list_contains(result, later) and result != later
            ]
            assert any(
                result == value or _list_ends_with(result, value, one.wrote(key)) for result in seen
            )
            if value is not None and not isinstance(seen[0], list):
                assert value in self._all[path[0]["operations"][0]].wrote(key)
                assert path[-1]["operations"][1] == other.began
                assert self._is_forward_path(path, 1)
        else:
            assert value in one.wrote(key)
            assert later in other.wrote(key)
            # a successor of `one` read the value `later`
            if path and path[-1]["operations"][0] == other.began:
                reader = path[-1]["operations"][1]
                assert (path[-1]["value"], path[-1]["key"]) == (later, edge["key"])
                assert (path[0]["operations"][0], path[-2]["operations"][1]) == (one.began, reader)
                assert self._is_forward_path(path[:-1], 1)
                assert not self._target_moment(path[-2])
                missed = {**edge, "operations": (reader, one.began), "kind": "rw", "later": value}
                if self.level in WEAK_LEVELS:
                    self._assert_missed_write_was_visible(path[:-1], [missed, *path[:-1]])
            elif path:  # two transactions that write the same key cannot be concurrent
                assert self._snapshots
                assert (path[0]["operations"][0], path[-1]["operations"][1]) == (
                    one.began,
                    other.began,
                )
                assert self._is_forward_path(path, 0)
            else:
                lists = [
                    result
                    for t in self._all.values()
                    for result in t.read(key)
                    if _list_contains(result, value)
                ]
                assert any(
                    not _list_contains(result[: result.index(value)], later) for result in lists
                )

    def _assert_missed_write_was_visible(
        self, others: Sequence[Edge], cycle: Sequence[Edge]
    ) -> None:
        """If the cycle has an rw edge, assert that the missed write was visible to the reader."""
        if len(others) == len(cycle):
            return
        (stale,) = [edge for edge in cycle if edge["kind"] == "rw"]
        assert {edge["kind"] for edge in others} <= {"wr", "process"}
        assert self.level == "causal" or len(others) == 1
        if self.level in MONOTONIC_LEVELS:
            steps = self._all[stale["operations"][0]].steps
            seen, (key, later) = others[0], (str(stale["key"]), stale["later"])
            assert any(
                a[:2] == ["r", str(seen["key"])]
                and (a[2] == seen["value"] or _list_contains(a[2], seen["value"]))
                and b[:2] == ["r", key]
                and b[2] != later
                and not _list_contains(b[2], later)
                for a, b in combinations(map(list, steps), 2)
            )


def _list_contains(seen: Any, value: Any) -> bool:
    return isinstance(seen, list) and value in seen


def _list_ends_with(seen: Any, value: Any, own: Sequence[Any]) -> bool:
    """Return whether a list without the reader's own appends ends with `value`.

    If `value` is None, that list must be empty.
    """
    if not isinstance(seen, list):
        return False
    others = [each for each in seen if each not in own]
    return others[-1:] == ([] if value is None else [value])
