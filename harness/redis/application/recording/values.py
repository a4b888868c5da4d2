"""The words of commands as histories have them, of which the long ones stay in the file of frames.

A value that is only set and read whole can be judged by its digest, as nothing looks into it. Only
when all was read is it known which values these are, and until then their bytes would fill the
memory. So a long word is its place in the file, and what replies show in its stead; the bytes are
read again if they are needed.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.redis.application.recording.frames import data_at
from harness.redis.resp import Command, unpack

LONG: Final = 100  # bytes of a word that replies show as a whole
_INTERNED: Final = 40  # of one that probably recurs
# Commands that take and return values whole, and compare them at most.
_TAKING_WHOLE: Final = """
    SET SETEX PSETEX SETNX GETSET MSET MSETNX GET MGET GETDEL GETEX HSET HMSET HSETNX HGET HMGET
    HGETALL HVALS HKEYS HDEL HEXISTS HLEN LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LRANGE LINDEX LSET
    LREM LTRIM LLEN LINSERT LPOS LMOVE RPOPLPUSH BLPOP BRPOP BLMOVE BRPOPLPUSH LMPOP BLMPOP SADD
    SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SMOVE SPOP SINTER SUNION SDIFF SINTERSTORE SUNIONSTORE
    SDIFFSTORE XADD XRANGE XREVRANGE XREAD XREADGROUP XLEN XDEL XACK XTRIM DEL UNLINK EXISTS TYPE
    TOUCH RENAME RENAMENX COPY EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST TTL PTTL EXPIRETIME
    PEXPIRETIME WATCH FLUSHALL FLUSHDB HPTTL XINFO XPENDING
"""
_WHOLE: Final = frozenset(_TAKING_WHOLE.split())


class Long(msgspec.Struct, frozen=True, gc=False):
    """A long word. `shown`: as replies show it. `at`: where its frame begins, `index`: which word
    of the command it is."""

    shown: str
    at: int
    index: int


def word_of(content: bytes) -> Any:
    """Return bytes as a word of a history: text, or in a tuple one character for each byte."""
    try:
        text = content.decode()
    except UnicodeDecodeError:
        return (content.decode("latin-1"),)
    return sys.intern(text) if len(content) < _INTERNED else text


def with_long(
    words: Command, at: int, keys: Container[bytes], shown: Callable[[bytes], str]
) -> tuple[Any, ...]:
    """Return the words of a command of which some are long. `at`: where its frame begins. `keys`:
    those words that are never shortened. `shown`: returns what replies show of bytes."""
    return tuple(
        [
            word_of(word) if len(word) <= LONG or word in keys else Long(shown(word), at, index)
            for index, word in enumerate(words)
        ]
    )


def commands_in(words: Sequence[Any]) -> Sequence[Sequence[Any]]:
    """Return the commands of an operation."""
    return words[2] if words[0] == "EXEC" else (words,)


def has_long(words: Sequence[Any]) -> bool:
    return any(type(word) is Long for command in commands_in(words) for word in command)


def takes_whole(words: Sequence[Any]) -> bool:
    """Return whether an operation takes and returns values whole."""
    return all(command[0].upper() in _WHOLE for command in commands_in(words))


class Values:
    """Gives long words back. `looked_into`: the groups of keys that have any, and whether their
    digests would not do. `whole`: they never do."""

    def __init__(self, path: Path, looked_into: Mapping[int, bool], *, whole: bool) -> None:
        self._path = path
        self._looked_into = looked_into
        self._whole = whole

    def filled(self, words: tuple[Any, ...], group: int, *, changed: bool) -> tuple[Any, ...]:
        """Return the words of an operation on a group, with long ones whole or as replies show
        them. `changed`: nobody will execute it."""
        looked_into = self._looked_into.get(group)
        if looked_into is None:
            return words
        whole = self._whole or (looked_into and not changed)
        if words[0] == "EXEC":
            return (*words[:2], tuple([self._command(each, whole=whole) for each in words[2]]))
        return self._command(words, whole=whole)

    def _command(self, words: tuple[Any, ...], *, whole: bool) -> tuple[Any, ...]:
        places = {word.at for word in words if type(word) is Long}
        if not places:
            return words
        if not whole:
            return tuple([word.shown if type(word) is Long else word for word in words])
        with self._path.open("rb") as file:
            sent = unpack(data_at(file, places.pop()))
        return tuple([word_of(sent[w.index]) if type(w) is Long else w for w in words])
