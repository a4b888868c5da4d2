"""Extracts the values that commands store and that replies return.

This is enough to detect a value that was never written, without knowing the server's state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from targets.engine.history_encoding import encoded, shortened
from targets.engine.models.base import WATCH
from targets.engine.models.keyspace import FLUSHES, OTHER
from targets.engine.models.replies import is_error, uppercase_args

# Commands that store nothing in a key except some of their arguments, verbatim.
_STORING: Final = """
    SET SETEX PSETEX SETNX GETSET MSET MSETNX HSET HMSET HSETNX LPUSH RPUSH LPUSHX RPUSHX LSET
    LINSERT SADD ZADD ZINCRBY
"""
_REMOVING: Final = """
    DEL UNLINK GETDEL GETEX EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST HDEL LPOP RPOP BLPOP BRPOP
    LMPOP BLMPOP LREM LTRIM SREM SPOP ZREM ZPOPMIN ZPOPMAX BZPOPMIN BZPOPMAX ZREMRANGEBYRANK
    ZREMRANGEBYSCORE ZREMRANGEBYLEX
"""
# Single-key reads whose replies consist of stored values.
_SHOWING: Final = """
    GET HGET HMGET HGETALL HKEYS HVALS LRANGE LINDEX SMEMBERS SRANDMEMBER ZRANGE ZREVRANGE
    ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX
"""
STORING: Final = frozenset(_STORING.split())
HARMLESS: Final = frozenset({*_REMOVING.split(), *FLUSHES, WATCH})
SHOWING: Final = frozenset(_SHOWING.split())
# Prefixes of commands that may write keys which the command table does not report.
ANYWHERE: Final = ("EVAL", "FCALL", "SORT", "GEORADIUS", "DEBUG")

Use = Callable[[Sequence[bytes]], tuple[bool, Sequence[bytes]] | None]
Given = tuple[bytes | None, Sequence[str] | None]


def values_stored_by(f: str, args: Sequence[Any], use_of: Use) -> Iterator[Given]:
    """Yield (key, values in reply form) that an operation may store.

    A key of None means any key, and values of None mean any value. `use_of` returns whether a
    command may write, and its keys.
    """
    if f == OTHER:
        yield None, None
        return
    for each in args[2] if args[0] == "EXEC" else (args,):
        name = str(each[0]).upper()
        if name in HARMLESS:
            continue
        command = encoded(each)
        use = use_of(command)
        if use is None or (use[0] and name.startswith(ANYWHERE)):
            yield None, None
        elif name in ("MSET", "MSETNX"):
            for key, value in zip(command[1::2], command[2::2], strict=False):
                yield key, _to_reply_form([value])
        elif use[0]:
            values = _to_reply_form(command[2:]) if name in STORING else None
            yield from ((key, values) for key in use[1])


def values_in_reply(words: Sequence[Any], reply: Any) -> Iterator[tuple[bytes, str]]:
    """Yield (key, value) for each stored value that a reply contains verbatim."""
    if reply is None or is_error(reply):
        return
    name = str(words[0]).upper()
    if name == "EXEC":
        for each, command_reply in zip(words[2], reply, strict=False):
            yield from values_in_reply(each, command_reply)
    elif name == "MGET":
        for key, value in zip(encoded(words[1:]), reply, strict=False):
            if isinstance(value, str):
                yield key, value
    elif name in SHOWING:
        values = reply if isinstance(reply, list | tuple) else [reply]
        if name.startswith("Z") and "WITHSCORES" in uppercase_args(words[2:]):
            values = values[::2]  # skip the scores, which a server reformats
        (key,) = encoded(words[1:2])
        yield from ((key, value) for value in values if isinstance(value, str))


def _to_reply_form(values: Sequence[bytes]) -> list[str]:
    return [shortened(value.decode("latin-1")) for value in values]
