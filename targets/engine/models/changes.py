"""What counts as a change of a key, and what a reply tells of a key that may hold anything.

An EXEC must fail if a key that it watches has changed: only then is a success wrong, as a server
may always abort it. So a watch is broken by what has surely changed its key in the eyes of a
server. A read changes nothing, also where it is the first to tell a value. Some writes don't count
for a server: it keeps who watches a stream from what happens to its groups alone.

The tables are those of Redis 7.0, and the tests compare them with one. A later version that takes
more for a change only aborts more.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from targets.engine.state import State

# What these write to a stream that exists is no change for who watches it.
_ON_GROUPS: Final = frozenset(
    {"XACK", "XAUTOCLAIM", "XCLAIM", "XGROUP|CREATE", "XGROUP|CREATECONSUMER",
     "XGROUP|DELCONSUMER", "XGROUP|DESTROY", "XGROUP|SETID", "XREADGROUP", "XSETID",
     "XACKDEL", "XDELEX", "XNACK"}
)  # fmt: skip
# What returns 0 only of an absent key. XLEN does so of a stream without entries, too.
EMPTY_IF_ABSENT: Final = frozenset({"EXISTS", "LLEN", "HLEN", "SCARD", "ZCARD"})
_DELETING: Final = frozenset({"DEL", "GETDEL", "UNLINK"})


def unnoticed(name: str, keys: Collection[bytes], state: State) -> Collection[bytes]:
    """Return the keys that a command may write without a change for who watches them. `state`: the
    one before the command."""
    if name in _ON_GROUPS:
        return [key for key in keys if key in state.values]
    return ()


def deleted_all(name: str, seen: Any, held: int, unknown: int) -> bool:
    """Return whether a reply tells that a command has deleted all keys of unknown value that it
    names. `held`: how many others it may have deleted."""
    if name not in _DELETING:
        return False
    count = int(seen is not None) if name == "GETDEL" else seen
    return type(count) is int and count >= held + unknown
