"""The operations that one answer can depend on, where a model's state is that of many keys.

This is a program's backward slice (Weiser 1981). An answer depends on what may have changed its
keys before it returned, and that on what may have changed theirs. Any order of the whole history
gives these operations the same answers, so a slice without an order is a violation.

Locality (Herlihy & Wing 1990) would keep all keys that operations have ever used together, which
are soon all.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence

from harness.checkers.linearizability.entry import Entry
from harness.models.base import Touching


def depended_on(
    last: Entry, entries: Sequence[Entry], model: Touching, counts: Callable[[Entry], bool]
) -> list[Entry] | None:
    """Return an operation and what it depends on, in the order of `entries`; None if one of them
    may use any key. `counts`: whether an operation is to be kept if it has a key of theirs; those
    that may write must."""
    left = [(e, model.touched(e.f, e.value)) for e in reversed(entries) if e == last or counts(e)]
    until: dict[Hashable, int] = {}  # by key: the last return of an operation that is kept
    kept: set[int] = set()
    before = -1
    while len(kept) > before:
        before = len(kept)
        for e, keys in left:
            if keys is None:
                return None
            if e == last or any(e.call < until.get(key, -1) for key in keys):
                kept.add(id(e))
                until.update({key: max(e.ret, until.get(key, -1)) for key in keys})
    return [e for e in entries if id(e) in kept]
