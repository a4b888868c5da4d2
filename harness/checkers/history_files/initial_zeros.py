"""Decides whether 0 is also an initial value of the keys to which a history writes 0.

The formats of AWDIT, Plume and dbcop record a read of the initial value as 0. If written values are
unique, their tools match such a read to the write of 0, if there is one. A history that repeats
values has no such convention: its flags begin at 0, and return to it.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

from harness.formats.lazy_history import LazySessionHistory
from harness.history.operations import Pair

ZEROS: Final = ("0", 0)


def initial_zeros(pairs: Sequence[Pair], *, is_stated: bool) -> dict[Any, Any]:
    """Return the keys that begin at 0 and are also set to 0, each with the file's form of 0.

    Args:
        is_stated: Whether the user has said that the keys begin at 0.
    """
    if isinstance(pairs, LazySessionHistory):  # decoding all transactions would be slow
        zeros = dict.fromkeys(pairs.keys_written_zero, "0")
    else:
        zeros = {key: value for key, value in _writes(pairs) if value in ZEROS}
    if not zeros or is_stated:
        return zeros
    return {} if _has_initializer(pairs, zeros) or not _repeats_a_write(pairs) else zeros


def _writes(pairs: Sequence[Pair]) -> Iterator[tuple[Any, Any]]:
    return ((key, value) for p in pairs for what, key, value in p.invoke.value if what == "w")


def _has_initializer(pairs: Sequence[Pair], keys: Collection[Any]) -> bool:
    """Return whether a session begins with a transaction that only sets all these keys to 0."""
    sessions = set()
    for pair in pairs:
        if pair.invoke.process not in sessions:
            sessions.add(pair.invoke.process)
            steps = pair.invoke.value
            only_zeros = all(what == "w" and value in ZEROS for what, _, value in steps)
            if only_zeros and pair.type == "ok" and {key for _, key, _ in steps} >= {*keys}:
                return True
    return False


def _repeats_a_write(pairs: Sequence[Pair]) -> bool:
    writes = [*_writes(pairs)]
    return len({*writes}) < len(writes)
