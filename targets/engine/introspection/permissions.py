"""What access control knows of a command: its categories, and what it does to each of its keys.

Both are those of Redis 7.0's COMMAND INFO and COMMAND GETKEYSANDFLAGS; tests compare them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.resp import Command
from targets.engine.introspection.documentation import synopses
from targets.engine.table import CommandSpec

CATEGORIES: Final = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap",
    "hyperloglog", "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous",
    "connection", "transaction", "scripting",
)  # fmt: skip
_OF_GROUP: Final = {"generic": "keyspace", "sorted-set": "sortedset"}
_OF_FLAG: Final = {"readonly": "read"}
# Besides those that the flags and the group of a command imply; a container stands for its parts.
_MORE: Final = {
    "connection": "ASKING AUTH CLIENT COMMAND HELLO QUIT READONLY READWRITE RESET SELECT WAIT",
    "keyspace": "DBSIZE FLUSHALL FLUSHDB MOVE SWAPDB",
    "transaction": "DISCARD EXEC MULTI UNWATCH WATCH",
    "dangerous": "FLUSHALL FLUSHDB INFO KEYS LASTSAVE RESTORE ROLE SORT SORT_RO SWAPDB",
    "admin": "LASTSAVE ROLE",
    "hyperloglog": "PFDEBUG PFSELFTEST",
    "scripting": "FCALL FCALL_RO FUNCTION SCRIPT",
    **dict.fromkeys(("set", "sortedset", "list"), "SORT SORT_RO"),
}
# The flags of the first key, and after a slash those of the others.
_USES: Final = {
    "RO": "EXISTS HEXISTS HLEN HSTRLEN LLEN MEMORY OBJECT SCARD SISMEMBER STRLEN TOUCH TYPE WATCH "
    "XLEN ZCARD",
    "RO access": "XREADGROUP",
    "RO access/OW update": "COPY GEORADIUS GEORADIUSBYMEMBER SORT",
    "RW access": "PFCOUNT PFDEBUG",
    "RW access update": "DECR DECRBY EVAL EVALSHA FCALL GETEX GETSET HINCRBY HINCRBYFLOAT INCR "
    "INCRBY INCRBYFLOAT MOVE SETBIT ZINCRBY",
    "RW access delete": "BLMPOP BLPOP BRPOP BZMPOP BZPOPMAX BZPOPMIN GETDEL LMPOP LPOP RPOP SPOP "
    "ZMPOP ZPOPMAX ZPOPMIN",
    "RW access delete/RW insert": "BLMOVE BRPOPLPUSH LMOVE RPOPLPUSH SMOVE",
    "RW access delete/OW update": "RENAME",
    "RW access delete/OW insert": "RENAMENX",
    "RW access insert/RO access": "PFMERGE",
    "RW insert": "APPEND HSETNX LINSERT LPUSH LPUSHX PFADD RPUSH RPUSHX SADD XGROUP|CREATE "
    "XGROUP|CREATECONSUMER",
    "RW delete": "HDEL LREM LTRIM SREM XAUTOCLAIM XDEL XGROUP|DELCONSUMER XGROUP|DESTROY XTRIM "
    "ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE",
    "RW update/RO access": "SINTERSTORE",
    "OW update": "MSET PSETEX RESTORE SET SETEX",
    "OW insert": "MSETNX SETNX",
    "OW update/RO access": "BITOP GEOSEARCHSTORE SDIFFSTORE SUNIONSTORE ZDIFFSTORE ZINTERSTORE "
    "ZRANGESTORE ZUNIONSTORE",
    "RM delete": "DEL UNLINK",
}
_USE_OF: Final = {name: use for use, names in _USES.items() for name in names.split()}
OF_CHANNELS: Final = ("SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE")  # whose keys only tell the slot


def categories_of(spec: CommandSpec[Any]) -> list[str]:
    """Return the categories of a command, in the order of Redis."""
    family = spec.name.partition("|")[0]
    found = {_OF_FLAG.get(flag, flag) for flag in spec.flags}
    group = synopses().get(spec.name, ("",))[0]
    if not (spec.container and spec.arity == -2):
        found.update(name for name, members in _MORE.items() if family in members.split())
        found.add("" if family.startswith("SORT") else _OF_GROUP.get(group, group))
    if spec.nested:
        found.discard("read")
    found.add("dangerous" if "admin" in found else "")
    found.add("" if "fast" in found else "slow")
    return [name for name in CATEGORIES if name in found]


def uses(spec: CommandSpec[Any], command: Command) -> list[tuple[bytes, Sequence[str]]]:
    """Return each key of a command of matching arity, with its flags."""
    if spec.name in OF_CHANNELS:
        return []
    use = _USE_OF.get(spec.name) or _USE_OF.get(spec.name.partition("|")[0])
    if spec.name == "SET" and b"GET" in map(bytes.upper, command[3:]):
        use = "RW access update"
    elif spec.name == "BITFIELD":
        changes = {b"SET", b"INCRBY"}.intersection(map(bytes.upper, command[2:]))
        use = "RW access update" if changes else "RO access"
    first, _, others = (use or ("RW update" if spec.write else "RO access")).partition("/")
    keys = spec.keys_of(command)
    return [(key, (others if i and others else first).split()) for i, key in enumerate(keys)]
