"""The representation of an operation in the linearizability checker."""

from collections.abc import Hashable

from msgspec import Struct

from harness.history import Pair
from harness.history.columns import OPEN, Columns
from harness.models.base import Model


class Entry(Struct, frozen=True, gc=False):
    """One operation of a history: an invocation merged with its completion.

    Attributes:
        f: The name of the operation.
        value: The argument, together with the result if `known`.
        known: Whether the result is known. An entry that is known but has no completion may have
            taken effect at any time after `call`, with that result.
        call: The position of the invocation in the history. Positions follow real time, even where
            timestamps are equal.
        ret: The position of the completion, or OPEN if the outcome is unknown.
        pair: The recorded invocation and completion, if they have been looked up.
        keyed: Whether the values in `pair` are [key, value].
        model: Set in a counterexample, so that the operation is described in the model's terms.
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
    """Build the `Entry` for one row of a columnar history. Its `pair` is not set."""
    ret = columns.ret[row]
    return Entry(
        columns.names[columns.f[row]],
        columns.value(row),
        ret != OPEN,
        columns.call[row],
        ret,
        keyed=bool(columns.keys),
    )
