"""Tests whether a history file has enough data for a verdict: written values, and observations.

A history without observations satisfies every model. That usually means that the values are in a
field that the reader ignored, so such a history must not be called valid.
"""

from collections.abc import Iterable, Iterator
from typing import Any

from harness.formats.completions import WRITE_OPERATIONS, is_transaction
from harness.formats.field_names import READS
from harness.history.operations import Pair


def write_without_value(pairs: Iterable[Pair], *, keyed: bool) -> Pair | None:
    """Return the first write if all writes lack a value, otherwise None."""
    first = None
    for pair in pairs:
        for value in () if pair.type == "fail" else _written_values(pair, keyed):
            if value is not None:
                return None
            first = first or pair
    return first


def has_observation(pairs: Iterable[Pair], *, keyed: bool, nil_counts: bool) -> bool:
    """Return whether some completed operation could have revealed a violation.

    A read of nil looks like a missing field. It counts only in a transaction, in a history with a
    delete, or if `nil_counts`.
    """
    read_nil, wrote_nil = False, nil_counts
    for pair in pairs:
        if pair.type != "ok":
            continue
        f, value = pair.invoke.f.lower(), without_key(pair.value, keyed=keyed)
        if _is_step_list(value):
            if any(step[0] in READS or step[0] == "select" for step in value):
                return True
        elif f in READS:
            if value is not None:
                return True
            read_nil = True
        elif f in WRITE_OPERATIONS and f != "cas":
            argument = without_key(pair.invoke.value, keyed=keyed)
            if type(value) is list and argument is not None and value != argument:
                return True  # the write's completion includes a result
            wrote_nil = wrote_nil or value is None
        elif f != "broadcast" and (value or not f.startswith("txn")):
            return True
        if read_nil and wrote_nil:
            return True
    return False


def _written_values(pair: Pair, keyed: bool) -> Iterator[Any]:
    value = without_key(pair.value, keyed=keyed)
    if _is_step_list(value):
        yield from (step[2] for step in value if step[0] in ("w", "write", "append"))
    elif pair.invoke.f.lower() in WRITE_OPERATIONS:
        yield value


def _is_step_list(value: Any) -> bool:
    return (
        type(value) is list
        and bool(value)
        and all(type(s) is list and len(s) == 3 and type(s[0]) is str for s in value)
        and (is_transaction(value) or any(step[0] in ("delete", "select") for step in value))
    )


def without_key(value: Any, *, keyed: bool) -> Any:
    """Return a value without its key."""
    is_pair = keyed and type(value) is list and len(value) == 2 and type(value[0]) is not list
    return value[1] if is_pair else value
