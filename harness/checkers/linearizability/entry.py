"""An operation as the search sees it."""

from __future__ import annotations

from collections.abc import Hashable

from msgspec import Struct

from harness.history import Pair
from harness.history.columns import OPEN, Columns
from harness.models.base import Model


class Entry(Struct, frozen=True, gc=False):
    """One operation as the search sees it.

    `call`, `ret`: positions in the history, whose order is that of real time even where timestamps
    are equal. `ret` is OPEN and `known` False where the outcome is unknown; an entry that is open
    but known may have happened, at an unknown time, with that result. `keyed`: the pair's values
    are [key, value]. `model`: set in a witness, so that the operation is worded in its terms.
    """

    f: str
    value: Hashable
    known: bool
    call: int
    ret: int
    pair: Pair | None = None
    keyed: bool = False
    model: Model | None = None


def entry_of(columns: Columns, row: int) -> Entry:
    """Return the entry of a row, without its pair."""
    ret = columns.ret[row]
    return Entry(
        columns.names[columns.f[row]],
        columns.value(row),
        ret != OPEN,
        columns.call[row],
        ret,
        keyed=bool(columns.keys),
    )
