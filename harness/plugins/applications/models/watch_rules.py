"""Decides which writes invalidate a WATCH.

EXEC must abort if a watched key has changed. A server may always abort, so only a success can be
wrong, and the model invalidates a WATCH only after a certain change. Reads do not count, even if
they reveal an unknown value. Neither do writes that affect only a stream's consumer groups.

The tables follow Redis 7.0, and tests compare them with that server. A later version that counts
more writes as changes only aborts more often.
"""

from collections.abc import Collection
from typing import Any, Final

from harness.redis.command_table import STREAM_METADATA_WRITES
from targets.engine.state import State

# These commands return 0 only for an absent key. XLEN also returns 0 for an empty stream.
EMPTY_IF_ABSENT: Final = frozenset({"EXISTS", "LLEN", "HLEN", "SCARD", "ZCARD"})
_DELETING: Final = frozenset({"DEL", "GETDEL", "UNLINK"})


def keys_ignored_by_watch(name: str, keys: Collection[bytes], state: State) -> Collection[bytes]:
    """Return the keys that a command may write in `state` without invalidating a WATCH."""
    if name.partition("|")[0] in STREAM_METADATA_WRITES:
        return [key for key in keys if key in state.values]
    return ()


def deleted_all_unknown_keys(name: str, seen: Any, held: int, unknown: int) -> bool:
    """Return whether a reply proves that the command deleted all its keys of unknown value.

    Args:
        seen: The recorded reply.
        held: The number of the command's keys that are known to exist.
        unknown: The number of its keys of unknown value.
    """
    if name not in _DELETING:
        return False
    count = int(seen is not None) if name == "GETDEL" else seen
    return type(count) is int and count >= held + unknown
