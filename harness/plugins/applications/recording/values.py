"""Converts command arguments for histories, leaving long arguments in the recording file.

A value that is only written and read as a whole can be checked by its digest. Which values qualify
is known only after the whole recording has been read, and keeping all bytes until then would
exhaust memory. A long argument is therefore represented by its file position and its digest, and
its bytes are read again if they are needed.
"""

import sys
from collections.abc import Callable, Container, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.plugins.applications.recording.frames import data_at
from harness.redis.history.recorded_commands import commands_in
from harness.redis.resp import Command, unpack

# Values up to this size are stored in full. Longer values may be replaced by a digest.
MAX_INLINE_VALUE_BYTES: Final = 100
_MAX_INTERNED_BYTES: Final = 40  # Shorter arguments probably recur, so they are interned.
# Commands that treat values as opaque: they only store, return or compare them.
_OPAQUE_VALUE_COMMAND_NAMES: Final = """
    SET SETEX PSETEX SETNX GETSET MSET MSETNX GET MGET GETDEL GETEX HSET HMSET HSETNX HGET HMGET
    HGETALL HVALS HKEYS HDEL HEXISTS HLEN LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LRANGE LINDEX LSET
    LREM LTRIM LLEN LINSERT LPOS LMOVE RPOPLPUSH BLPOP BRPOP BLMOVE BRPOPLPUSH LMPOP BLMPOP SADD
    SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SMOVE SPOP SINTER SUNION SDIFF SINTERSTORE SUNIONSTORE
    SDIFFSTORE XADD XRANGE XREVRANGE XREAD XREADGROUP XLEN XDEL XACK XTRIM DEL UNLINK EXISTS TYPE
    TOUCH RENAME RENAMENX COPY EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST TTL PTTL EXPIRETIME
    PEXPIRETIME WATCH FLUSHALL FLUSHDB HPTTL XINFO XPENDING
"""
_OPAQUE_VALUE_COMMANDS: Final = frozenset(_OPAQUE_VALUE_COMMAND_NAMES.split())


class LongArgument(msgspec.Struct, frozen=True, gc=False):
    """A reference to a long argument in the recording file.

    Attributes:
        shown: The digest that stands for the value in stored replies.
        at: The file offset of the command's frame.
        index: The position of the argument in the command.
    """

    shown: str
    at: int
    index: int


def to_history_arg(content: bytes) -> Any:
    """Return an argument as histories store it: UTF-8 text, or else a 1-tuple of Latin-1 text."""
    try:
        text = content.decode()
    except UnicodeDecodeError:
        return (content.decode("latin-1"),)
    return sys.intern(text) if len(content) < _MAX_INTERNED_BYTES else text


def reference_long_args(
    words: Command, at: int, keys: Container[bytes], shown: Callable[[bytes], str]
) -> tuple[Any, ...]:
    """Convert the arguments of a command, replacing long ones with `LongArgument` references.

    Args:
        words: The raw command.
        at: The file offset of the command's frame.
        keys: Arguments that are never replaced.
        shown: Returns the digest of a value.
    """
    return tuple(
        [
            to_history_arg(arg)
            if len(arg) <= MAX_INLINE_VALUE_BYTES or arg in keys
            else LongArgument(shown(arg), at, index)
            for index, arg in enumerate(words)
        ]
    )


def has_long_args(args: Sequence[Any]) -> bool:
    return any(type(arg) is LongArgument for command in commands_in(args) for arg in command)


def treats_values_as_opaque(args: Sequence[Any]) -> bool:
    """Return whether an operation only stores, returns or compares values, so that digests
    suffice."""
    return all(command[0].upper() in _OPAQUE_VALUE_COMMANDS for command in commands_in(args))


class LongValueResolver:
    """Resolves `LongArgument` references to digests or to the full values.

    Args:
        path: The recording file.
        looked_into: For each key group with long arguments, whether it needs the full values.
        whole: Use the full values in all groups.
    """

    def __init__(self, path: Path, looked_into: Mapping[int, bool], *, whole: bool) -> None:
        self._path = path
        self._needs_full_values = looked_into
        self._always_full_values = whole

    def resolve_args(self, words: tuple[Any, ...], group: int, *, changed: bool) -> tuple[Any, ...]:
        """Return an operation's arguments, with each long one as its digest or its full value.

        Args:
            words: The command, which may contain `LongArgument` references.
            group: Identifies the group of keys that were used together with the operation's keys.
            changed: Whether the model cannot execute the operation, so that the history stores only
                the keys that it may have changed. Digests are then sufficient.
        """
        needs_full_values = self._needs_full_values.get(group)
        if needs_full_values is None:
            return words
        whole = self._always_full_values or (needs_full_values and not changed)
        if words[0] == "EXEC":
            return (
                *words[:2],
                tuple([self._resolve_command(each, whole=whole) for each in words[2]]),
            )
        return self._resolve_command(words, whole=whole)

    def _resolve_command(self, args: tuple[Any, ...], *, whole: bool) -> tuple[Any, ...]:
        frame_offsets = {arg.at for arg in args if type(arg) is LongArgument}
        if not frame_offsets:
            return args
        if not whole:
            return tuple([arg.shown if type(arg) is LongArgument else arg for arg in args])
        with self._path.open("rb") as file:
            raw_args = unpack(data_at(file, frame_offsets.pop()))
        return tuple(
            [to_history_arg(raw_args[w.index]) if type(w) is LongArgument else w for w in args]
        )
