"""The rows of a table, as a model: transactions take effect one after the other.

Where a value is written twice, a read does not tell which write it saw, but an order of all
transactions may explain them all the same.
"""

from __future__ import annotations

from collections.abc import Hashable
from functools import lru_cache
from typing import Any

from harness.checkers.isolation.selects import Step, selected
from harness.models.base import INCONSISTENT
from harness.models.transactions import rows_told


class Table:
    """Operations of any `f`, each a list of the steps that isolation levels know: see `observed`.
    Keys begin without a value."""

    cost = 20  # of a step, which is made here, relative to one of the core

    def __init__(self, initial: Hashable = None) -> None:
        """Raises ValueError where keys begin with a value."""
        if initial is not None:
            raise ValueError(
                "delete and select steps are not supported when keys have an initial value "
                f"({initial})"
            )

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        rows = dict(state)
        for what, key, each in value or ():
            if what == "append":
                rows[key] = (*rows.get(key, ()), each)
            elif what == "delete" or (what in ("w", "write") and each is None):
                rows.pop(key, None)
            elif what in ("w", "write"):
                rows[key] = each
            elif known and not _has_seen(rows, what, key, each):
                return INCONSISTENT
        return frozenset(rows.items())

    def told(self, state: frozenset[Any]) -> str:
        return rows_told(state)


def _has_seen(rows: dict[Any, Any], what: str, key: Any, value: Any) -> bool:
    """Return whether a read or a select returns a value."""
    if what != "select":
        return bool(rows.get(key) == value or (key not in rows and value == ()))
    _, asked, found = _select(key, value)
    its = {k: v for k, v in rows.items() if asked.has_key(k) and asked.values.has(v)}
    return its == dict(found)


@lru_cache(maxsize=4096)  # a search asks again and again
def _select(asked: Any, rows: Any) -> Step:
    return selected(dict(asked), rows, "", known=True)
