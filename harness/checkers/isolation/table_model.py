"""A sequential model of a table, for checking transactions with the linearizability search.

If a value is written twice, a read does not identify its write, but a serial order of all
transactions may still explain the history.
"""

from collections.abc import Hashable
from functools import lru_cache
from typing import Any

from harness.checkers.isolation.selects import Step, parse_select
from harness.models.base import INCONSISTENT
from harness.models.transactions import rows_text


class Table:
    """A table whose keys start absent. Each operation is a list of micro-operations."""

    cost = 20  # cost of one step of this Python model, relative to a step of a native model

    def __init__(self, initial: Hashable = None) -> None:
        """Raises ValueError if there is an initial value, which this model does not support."""
        if initial is not None:
            raise ValueError(
                "delete and select steps are not supported when keys have an initial value "
                f"({initial})"
            )

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        rows = dict(state)
        for kind, key, each in value or ():
            if kind == "append":
                rows[key] = (*rows.get(key, ()), each)
            elif kind == "delete" or (kind in ("w", "write") and each is None):
                rows.pop(key, None)
            elif kind in ("w", "write"):
                rows[key] = each
            elif known and not _read_matches(rows, kind, key, each):
                return INCONSISTENT
        return frozenset(rows.items())

    def told(self, state: frozenset[Any]) -> str:
        """Return a state as text for a counterexample."""
        return rows_text(state)


def _read_matches(rows: dict[Any, Any], kind: str, key: Any, value: Any) -> bool:
    """Return whether a read or select of `rows` would return `value`."""
    if kind != "select":
        return bool(rows.get(key) == value or (key not in rows and value == ()))
    _, predicate, found = _parse_select_cached(key, value)
    matching = {k: v for k, v in rows.items() if predicate.has_key(k) and predicate.values.has(v)}
    return matching == dict(found)


@lru_cache(maxsize=4096)  # the search evaluates the same select many times
def _parse_select_cached(query: Any, rows: Any) -> Step:
    return parse_select(dict(query), rows, "", known=True)
