"""Extracts the values that commands store and that replies return.

This is enough to detect a value that was never written, without knowing the server's state.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from harness.plugins.applications.models.keyspace import OTHER
from harness.redis.command_table import FLUSHES
from harness.redis.history.recorded_commands import commands_in
from targets.engine.history_encoding import command_bytes, shorten_reply_string
from targets.engine.models.base import WATCH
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
VERBATIM_WRITES: Final = frozenset(_STORING.split())
NON_STORING_COMMANDS: Final = frozenset({*_REMOVING.split(), *FLUSHES, WATCH})
VERBATIM_READS: Final = frozenset(_SHOWING.split())
# Prefixes of commands that may write keys which the command table does not report.
UNDECLARED_KEY_WRITERS: Final = ("EVAL", "FCALL", "SORT", "GEORADIUS", "DEBUG")

KeyAccessLookup = Callable[[Sequence[bytes]], tuple[bool, Sequence[bytes]] | None]
StoredValues = tuple[bytes | None, Sequence[str] | None]


def values_stored_by(
    f: str, args: Sequence[Any], use_of: KeyAccessLookup
) -> Iterator[StoredValues]:
    """Yield (key, values) that an operation may store, as replies would show them.

    A key of None means any key, and values of None mean any value. `use_of` returns whether a
    command may write, and its keys.
    """
    if f == OTHER:
        yield None, None
        return
    for each in commands_in(args):
        name = str(each[0]).upper()
        if name in NON_STORING_COMMANDS:
            continue
        command = command_bytes(each)
        access = use_of(command)
        if access is None or (access[0] and name.startswith(UNDECLARED_KEY_WRITERS)):
            yield None, None
        elif name in ("MSET", "MSETNX"):
            for key, value in zip(command[1::2], command[2::2], strict=False):
                yield key, _to_reply_form([value])
        elif access[0]:
            values = _to_reply_form(command[2:]) if name in VERBATIM_WRITES else None
            yield from ((key, values) for key in access[1])


def values_in_reply(words: Sequence[Any], reply: Any) -> Iterator[tuple[bytes, str]]:
    """Yield (key, value) for each stored value that a reply contains verbatim."""
    if reply is None or is_error(reply):
        return
    name = str(words[0]).upper()
    if name == "EXEC":
        for each, command_reply in zip(words[2], reply, strict=False):
            yield from values_in_reply(each, command_reply)
    elif name == "MGET":
        for key, value in zip(command_bytes(words[1:]), reply, strict=False):
            if isinstance(value, str):
                yield key, value
    elif name in VERBATIM_READS:
        values = reply if isinstance(reply, list | tuple) else [reply]
        if name.startswith("Z") and "WITHSCORES" in uppercase_args(words[2:]):
            values = values[::2]  # skip the scores, which a server reformats
        (key,) = command_bytes(words[1:2])
        yield from ((key, value) for value in values if isinstance(value, str))


def _to_reply_form(values: Sequence[bytes]) -> list[str]:
    return [shorten_reply_string(value.decode("latin-1")) for value in values]
