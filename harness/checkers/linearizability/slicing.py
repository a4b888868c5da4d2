"""Computes the backward slice of an operation (Weiser 1981), for models with many keys.

A result depends on the operations that may have changed its keys before it returned, and these
operations depend in turn on the earlier writers of their keys. Any linearization of the whole
history gives the slice the same results, so a slice that is not linearizable is a violation.

Partitioning by locality (Herlihy & Wing 1990) is too coarse here: it joins all keys that operations
ever used together, which soon means every key.
"""

from collections.abc import Callable, Hashable, Sequence

from harness.checkers.linearizability.entry import Entry
from harness.models.base import ReportsAccessedKeys


def backward_slice(
    last: Entry,
    entries: Sequence[Entry],
    model: ReportsAccessedKeys,
    include: Callable[[Entry], bool],
) -> list[Entry] | None:
    """Return `last` and the operations that it depends on, in the order of `entries`.

    Returns None if an included operation does not declare its keys, and so may touch any key.

    Args:
        include: Selects the operations that may join the slice. It must accept every possible
            write.
    """
    candidates = [
        (e, model.touched(e.f, e.value)) for e in reversed(entries) if e == last or include(e)
    ]
    until: dict[Hashable, int] = {}  # the latest completion in the slice, by key
    in_slice: set[int] = set()
    before = -1
    while len(in_slice) > before:
        before = len(in_slice)
        for e, keys in candidates:
            if keys is None:
                return None
            if e == last or any(e.call < until.get(key, -1) for key in keys):
                in_slice.add(id(e))
                until.update({key: max(e.ret, until.get(key, -1)) for key in keys})
    return [e for e in entries if id(e) in in_slice]
