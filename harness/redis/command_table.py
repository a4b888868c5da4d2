"""Facts about Redis commands: flags, key positions, timeouts, and how to read a whole key.

`COMMANDS` is the bundled table, which `tools/command_table.py` generates from real servers.
`COMMANDS.with_reply` adds a server's own reply to COMMAND. The constants below are the overlay:
the facts that COMMAND does not report. Names are in upper case, such as `GET` or `XINFO|STREAM`.
"""

import contextlib
import math
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

BUNDLED_FILE: Final = Path(__file__).with_suffix(".json")
_STORED_FLAGS: Final = frozenset({"write", "readonly", "blocking", "admin", "pubsub"})

WRITING_SCRIPTS: Final = frozenset({"EVAL", "EVALSHA", "FCALL"})
SCRIPTS: Final = WRITING_SCRIPTS | {f"{name}_RO" for name in WRITING_SCRIPTS}
FLUSHES: Final = frozenset({"FLUSHALL", "FLUSHDB"})
DATABASE_WRITES: Final = FLUSHES | {"SWAPDB"}
KEY_LISTINGS: Final = frozenset({"KEYS", "RANDOMKEY", "SCAN"})
# The commands that a server executes at once after MULTI.
NEVER_QUEUED: Final = frozenset({"DISCARD", "EXEC", "MULTI", "QUIT", "RESET", "WATCH"})
# Writes that may change only a stream's consumer groups or counters, which aborts no WATCH.
STREAM_METADATA_WRITES: Final = frozenset(
    {"XACK", "XACKDEL", "XAUTOCLAIM", "XCLAIM", "XDELEX", "XGROUP", "XNACK", "XREADGROUP", "XSETID"}
)
# Writes that only remove data or change its TTL, so that they do nothing to a missing key.
REMOVALS: Final = frozenset(
    {"DEL", "DELEX", "DELIFEQ", "EXPIRE", "EXPIREAT", "GETDEL", "GETEX", "HDEL", "HGETDEL", "LPOP",
     "LREM", "LTRIM", "PERSIST", "PEXPIRE", "PEXPIREAT", "RPOP", "SPOP", "SREM", "UNLINK", "XACK",
     "XDEL", "XTRIM", "ZPOPMAX", "ZPOPMIN", "ZREM", "ZREMRANGEBYLEX", "ZREMRANGEBYRANK",
     "ZREMRANGEBYSCORE"}
)  # fmt: skip
# Commands that always change something unless they return an error.
_ALWAYS_WRITE: Final = frozenset(
    {"APPEND", "DECR", "DECRBY", "GETSET", "HINCRBY", "HINCRBYFLOAT", "HMSET", "HSET", "INCR",
     "INCRBY", "INCRBYFLOAT", "LPUSH", "LSET", "MSET", "PSETEX", "RPUSH", "SETEX"}
)  # fmt: skip
# Commands that have changed something if they return a positive number.
_COUNT_CHANGES: Final = frozenset(
    {"COPY", "DEL", "EXPIRE", "EXPIREAT", "GEOADD", "HDEL", "HSETNX", "LINSERT", "LPUSHX", "LREM",
     "MSETNX", "PERSIST", "PEXPIRE", "PEXPIREAT", "PFADD", "RENAMENX", "RPUSHX", "SADD",
     "SDIFFSTORE", "SETNX", "SINTERSTORE", "SREM", "SUNIONSTORE", "UNLINK", "XACK", "XDEL", "XTRIM",
     "ZADD", "ZDIFFSTORE", "ZINTERSTORE", "ZRANGESTORE", "ZREM", "ZREMRANGEBYLEX",
     "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE", "ZUNIONSTORE"}
)  # fmt: skip
# Commands that have changed something unless their reply is nil or empty.
_RETURN_CHANGES: Final = frozenset(
    {"GETDEL", "LMOVE", "LMPOP", "LPOP", "RPOP", "RPOPLPUSH", "SPOP", "XADD", "ZMPOP", "ZPOPMAX",
     "ZPOPMIN"}
)  # fmt: skip
# The errors of a server that refuses writes, and still serves reads.
WRITE_REFUSALS: Final = ("EXECABORT", "MISCONF", "NOREPLICAS", "OOM", "READONLY")
# A server notices a timeout on its next timer tick, which is at most this late with `hz 10`.
SERVER_TIMER_S: Final = 0.1
# The positions of the fields in commands that access only a part of a hash.
HASH_FIELDS: Final[Mapping[str, slice]] = {
    **dict.fromkeys(("HSET", "HMSET", "HSETNX", "HINCRBY", "HINCRBYFLOAT"), slice(2, None, 2)),
    **dict.fromkeys(("HGET", "HMGET", "HEXISTS", "HSTRLEN", "HDEL"), slice(2, None)),
}
# The position of each blocking pop's timeout, which is in seconds. Other timeouts are in ms.
BLOCKING_POPS: Final[Mapping[str, int]] = {
    **dict.fromkeys(("BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX"), -1),
    **dict.fromkeys(("BLMPOP", "BZMPOP"), 1),
}
_TIMEOUT_POSITIONS: Final = {**BLOCKING_POPS, "WAIT": 2, "WAITAOF": 3}
# By reply to TYPE, the command that reads a whole value. The key follows the command's name.
WHOLE_KEY_READS: Final[Mapping[str, tuple[str, ...]]] = {
    "string": ("GET",),
    "list": ("LRANGE", "0", "-1"),
    "hash": ("HGETALL",),
    "set": ("SMEMBERS",),
    "zset": ("ZRANGE", "0", "-1", "WITHSCORES"),
    "stream": ("XRANGE", "-", "+"),
    "array": ("ARSCAN", "0", str(2**64 - 2)),
    "vectorset": ("VRANDMEMBER", str(2**31 - 1)),
    "ReJSON-RL": ("JSON.GET",),
    "hyperloglog": ("PFCOUNT",),  # a separate type only in Kvrocks
}


class KeySpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """Locates keys in a command (https://redis.io/docs/latest/develop/reference/key-specs).

    Attributes:
        start: Where the keys, or the search for `keyword`, begin. If negative, search backwards.
        last: The offset of the last key. If negative, it counts from the end of the command.
        limit: With 2, only the first half of the remaining arguments are keys.
        count_at: The offset of `numkeys`, or -1 if the command has no such argument.
        first: The offset of the first key in a command with `numkeys`.
    """

    start: int = 1
    keyword: str = ""
    last: int = 0
    step: int = 1
    limit: int = 0
    count_at: int = -1
    first: int = 0

    def positions(self, args: Sequence[object]) -> range:
        begin, size = self.start, len(args)
        if self.keyword:
            search = range(begin, size) if begin >= 0 else range(size + begin, 0, -1)
            begin = next((at + 1 for at in search if _upper(args[at]) == self.keyword), size)
        end = begin + self.last + ((size - begin) // max(self.limit, 1) if self.last < 0 else 0)
        if self.count_at >= 0:
            try:
                count = int(_upper(args[begin + self.count_at]))
            except IndexError, ValueError:
                return range(0)
            begin += self.first
            end = begin + (count - 1) * self.step
        return range(begin, min(end + 1, size), max(self.step, 1))


class CommandFacts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The flags and key positions of a command.

    Attributes:
        flags: Redis' `write`, `readonly`, `blocking`, `admin` and `pubsub`; `container` for a
            command with subcommands; and `incomplete` if it can reach keys that `keys` omits.
            Scripts that may write have `write`. A read or write without `keys`, such as FLUSHDB,
            can reach every key.
    """

    flags: frozenset[str] = frozenset()
    keys: tuple[KeySpec, ...] = ()

    @property
    def may_write(self) -> bool:
        return "write" in self.flags

    def key_positions(self, args: Sequence[object]) -> list[int]:
        return sorted({at for spec in self.keys for at in spec.positions(args)})

    def merged(self, other: CommandFacts) -> CommandFacts:
        """Return conservative facts for a command that two servers describe differently."""
        flags = self.flags | other.flags
        keys = tuple(dict.fromkeys(self.keys + other.keys))
        return CommandFacts(flags - {"readonly"} if "write" in flags else flags, keys)


# An unknown command may write any key, and most likely its first argument.
UNKNOWN: Final = CommandFacts(frozenset({"write", "incomplete"}), (KeySpec(),))


class CommandTable(dict[str, CommandFacts]):
    """The facts about commands and subcommands, by name."""

    def name_of(self, args: Sequence[object]) -> str:
        """Return the name of a command, with its subcommand if it has subcommands."""
        name = _upper(args[0])
        is_container = "container" in self.get(name, UNKNOWN).flags
        return f"{name}|{_upper(args[1])}" if is_container and len(args) > 1 else name

    def find(self, args: Sequence[object]) -> CommandFacts:
        return self.get(self.name_of(args), UNKNOWN)

    def named(self, *flags: str) -> frozenset[str]:
        """Return the names of the commands that have all of the flags."""
        return frozenset(name for name, facts in self.items() if facts.flags.issuperset(flags))

    def with_reply(self, reply: object) -> CommandTable:
        """Return the table extended by a RESP2 reply to COMMAND. Errors in it are ignored."""
        table = CommandTable(self)
        for name, entry in command_entries(reply):
            # Redis before 7.0 and servers that imitate Redis omit key specifications, so their
            # entries are less precise than the bundled entries.
            if name not in table or (len(entry) > 9 and (entry[8] or not table[name].keys)):
                with contextlib.suppress(LookupError, TypeError, ValueError):
                    facts = _parse_entry(name, entry)
                    table[name] = table.get(name, facts).merged(facts)
        return table


def command_entries(reply: object) -> Iterator[tuple[str, list[Any]]]:
    """Yield the name and the entry of each command and subcommand in a reply to COMMAND."""
    for entry in reply if isinstance(reply, list) else ():
        if isinstance(entry, list) and entry:
            yield _upper(entry[0]), entry
            yield from command_entries(entry[9] if len(entry) > 9 else None)


def timeout_position(args: Sequence[object]) -> int | None:
    """Return the position of a blocking command's timeout, or None if it has no timeout."""
    name, size = _upper(args[0]), len(args)
    at = _TIMEOUT_POSITIONS.get(name, size)
    if name in ("XREAD", "XREADGROUP"):
        option_at = 1
        while option_at < size and (option := _upper(args[option_at])) != "STREAMS":
            at = option_at + 1 if option == "BLOCK" else at
            # The name of a group or a consumer may look like an option.
            option_at += 3 if option == "GROUP" else 1
    return at % size if abs(at) < size else None


def blocking_time_ns(args: Sequence[Any]) -> float:
    """Return how long a command may wait for data: 0 if it never waits, or infinity."""
    name = str(args[0]).upper()
    if name not in _WAITING_FOR_DATA or (at := timeout_position(args)) is None:
        return 0
    try:
        timeout_ns = float(args[at]) * (1e9 if name in BLOCKING_POPS else 1e6)
    except TypeError, ValueError:  # a server refuses such a timeout
        return 0
    return math.inf if timeout_ns == 0 else timeout_ns if timeout_ns > 0 else 0


def blocking_wait_s(args: Sequence[Any]) -> float:
    """Return the longest time for which a healthy server may let a command wait for data."""
    return ns / 1e9 + SERVER_TIMER_S if (ns := blocking_time_ns(args)) else 0.0


def changed_data(args: Sequence[Any], reply: Any) -> bool | None:
    """Return whether a reply, in a history's form, shows a write; None if it shows nothing."""
    name = _upper(args[0])
    match reply:
        case [["error", _]]:
            return None  # a script may have written before it failed
    if name in _ALWAYS_WRITE or (name == "SET" and (len(args) == 3 or _is_plain_ok(args, reply))):
        return True
    if name in _COUNT_CHANGES and type(reply) is int and reply > 0:
        return True
    if name in _RETURN_CHANGES:
        return reply not in (None, [], ())
    is_no_op = name in (*REMOVALS, *BLOCKING_POPS) and reply in (0, None)
    return False if is_no_op or not COMMANDS.find(args).may_write else None


def _is_plain_ok(args: Sequence[Any], reply: Any) -> bool:
    """Return whether SET replied OK, as opposed to returning the old value `OK`."""
    return reply == "OK" and "GET" not in map(_upper, args[3:])


def _upper(argument: object) -> str:
    return (argument.decode("latin-1") if isinstance(argument, bytes) else str(argument)).upper()


def _fields(flat: Sequence[Any]) -> dict[str, Any]:
    return dict(zip(map(_upper, flat[::2]), flat[1::2], strict=True))


def _parse_entry(name: str, entry: list[Any]) -> CommandFacts:
    reported = {_upper(flag).lower() for flag in entry[2]}
    specs, subcommands = entry[8:10] if len(entry) > 9 else ((), ())
    keys, incomplete = [], not specs and "movablekeys" in reported
    for spec in map(_fields, specs):
        key, key_flags = _parse_key_spec(spec), set(map(_upper, spec["FLAGS"]))
        incomplete |= key is None or "INCOMPLETE" in key_flags
        if key is not None and "NOT_KEY" not in key_flags:
            keys.append(key)
    first, last, step = map(int, entry[3:6])
    if first > 0 and not specs and "pubsub" not in reported:
        keys.append(KeySpec(first, last=last if last < 0 else last - first, step=step))
    derived = {
        "write": name in WRITING_SCRIPTS,
        "incomplete": incomplete or name in SCRIPTS,
        "container": subcommands,
    }
    flags = (_STORED_FLAGS & reported) | {flag for flag, applies in derived.items() if applies}
    return CommandFacts(flags, tuple(keys))


def _parse_key_spec(spec: Mapping[str, Any]) -> KeySpec | None:
    begin, find = (_fields(_fields(spec[step])["SPEC"]) for step in ("BEGIN_SEARCH", "FIND_KEYS"))
    if not begin or not find:
        return None
    return KeySpec(
        start=int(begin["INDEX"] if "INDEX" in begin else begin["STARTFROM"]),
        keyword=_upper(begin.get("KEYWORD", "")),
        last=int(find.get("LASTKEY", 0)),
        step=int(find["KEYSTEP"]),
        limit=int(find.get("LIMIT", 0)),
        count_at=int(find.get("KEYNUMIDX", -1)),
        first=int(find.get("FIRSTKEY", 0)),
    )


def _bundled() -> CommandTable:
    rows = msgspec.json.decode(BUNDLED_FILE.read_bytes(), type=list[tuple[CommandFacts, str]])
    return CommandTable({name: facts for facts, names in rows for name in names.split()})


COMMANDS: Final = _bundled()
_WAITING_FOR_DATA: Final = {name for name in COMMANDS.named("blocking") if COMMANDS[name].keys}
