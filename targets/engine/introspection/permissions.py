"""ACL metadata of commands: their categories, and the access flags of their keys.

Both match COMMAND INFO and COMMAND GETKEYSANDFLAGS of Redis 7.0; tests compare them.
"""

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
_CATEGORY_BY_GROUP: Final = {"generic": "keyspace", "sorted-set": "sortedset"}
_CATEGORY_BY_FLAG: Final = {"readonly": "read"}
# ACL categories beyond those that a command's flags and group imply. A command's subcommands are
# included.
_EXTRA_CATEGORIES: Final = {
    "connection": "ASKING AUTH CLIENT COMMAND HELLO QUIT READONLY READWRITE RESET SELECT WAIT",
    "keyspace": "DBSIZE FLUSHALL FLUSHDB MOVE SWAPDB",
    "transaction": "DISCARD EXEC MULTI UNWATCH WATCH",
    "dangerous": "FLUSHALL FLUSHDB INFO KEYS LASTSAVE RESTORE ROLE SORT SORT_RO SWAPDB",
    "admin": "LASTSAVE ROLE",
    "hyperloglog": "PFDEBUG PFSELFTEST",
    "scripting": "FCALL FCALL_RO FUNCTION SCRIPT",
    **dict.fromkeys(("set", "sortedset", "list"), "SORT SORT_RO"),
}
# Commands by the access flags of their keys. With a slash, the flags before it apply to the first
# key, and those after it to all other keys.
_COMMANDS_BY_KEY_FLAGS: Final = {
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
_KEY_FLAGS: Final = {
    name: use for use, names in _COMMANDS_BY_KEY_FLAGS.items() for name in names.split()
}
# These commands declare a channel as their key, only so that it selects the slot.
SHARD_CHANNEL_COMMANDS: Final = ("SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE")


def categories_of(spec: CommandSpec[Any]) -> list[str]:
    """Return the ACL categories of a command, in Redis's order."""
    family = spec.name.partition("|")[0]
    found = {_CATEGORY_BY_FLAG.get(flag, flag) for flag in spec.flags}
    group = synopses().get(spec.name, ("",))[0]
    if not (spec.container and spec.arity == -2):
        found.update(
            name for name, members in _EXTRA_CATEGORIES.items() if family in members.split()
        )
        found.add("" if family.startswith("SORT") else _CATEGORY_BY_GROUP.get(group, group))
    if spec.nested:
        found.discard("read")
    found.add("dangerous" if "admin" in found else "")
    found.add("" if "fast" in found else "slow")
    return [name for name in CATEGORIES if name in found]


def key_flags(spec: CommandSpec[Any], command: Command) -> list[tuple[bytes, Sequence[str]]]:
    """Return each key of a command with its access flags. The arity must be valid."""
    if spec.name in SHARD_CHANNEL_COMMANDS:
        return []
    flags_text = _KEY_FLAGS.get(spec.name) or _KEY_FLAGS.get(spec.name.partition("|")[0])
    if spec.name == "SET" and b"GET" in map(bytes.upper, command[3:]):
        flags_text = "RW access update"
    elif spec.name == "BITFIELD":
        changes = {b"SET", b"INCRBY"}.intersection(map(bytes.upper, command[2:]))
        flags_text = "RW access update" if changes else "RO access"
    first, _, others = (flags_text or ("RW update" if spec.write else "RO access")).partition("/")
    keys = spec.keys_of(command)
    return [(key, (others if i and others else first).split()) for i, key in enumerate(keys)]
