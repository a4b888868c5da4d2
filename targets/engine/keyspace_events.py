"""Keyspace notifications, as listed at
https://redis.io/docs/latest/develop/use/keyspace-notifications/.

Events are derived from a command's name and the keys that it changed, by a subclass of `Call` that
the engine uses only while notifications are enabled. Commands therefore need no code for them, and
pay nothing when they are off.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from harness.redis.resp import Command
from targets.engine.execution import Call
from targets.engine.protocol import Context, Event
from targets.engine.table import CommandSpec, find
from targets.engine.values import Stream, Value

# The events of each class of `notify-keyspace-events`. An entry `event:A,B` means that the commands
# A and B cause the event, in addition to the command that has the event's name.
_COMMANDS_BY_EVENT_CLASS: Final = {
    "$": "set:SETEX,PSETEX,SETNX,GETSET,MSET,MSETNX,BITOP append setrange incrbyfloat "
    "pfadd:PFMERGE incrby:INCR,DECR,DECRBY setbit:BITFIELD",
    "g": "expire:PEXPIRE,EXPIREAT,PEXPIREAT,GETEX persist restore copy_to:COPY",
    "l": "lpush:LPUSHX rpush:RPUSHX lpop:BLPOP rpop:BRPOP linsert lset lrem ltrim sortstore:SORT",
    "s": "sadd srem spop sinterstore sunionstore sdiffstore",
    "h": "hset:HSETNX,HMSET hdel hincrby hincrbyfloat",
    "z": "zadd:GEOADD zincr:ZINCRBY zrem zremrangebyscore zremrangebyrank zremrangebylex "
    "zpopmin:BZPOPMIN zpopmax:BZPOPMAX zinterstore zunionstore zdiffstore zrangestore "
    "georadiusstore:GEORADIUS,GEORADIUSBYMEMBER geosearchstore",
    "t": "xadd xtrim xdel xsetid xgroup-create xgroup-setid xgroup-destroy xgroup-delconsumer",
}
_EVENT_BY_COMMAND: Final = {
    name: (kind, event.encode())
    for kind, text in _COMMANDS_BY_EVENT_CLASS.items()
    for event, _, others in (each.partition(":") for each in text.split())
    for name in (event.upper().replace("-", "|"), *others.split(","))
}
# These events are suppressed if the key no longer exists afterwards.
_OVERWRITE_EVENTS: Final = ("set", "expire", "restore")
# These commands delete an existing destination key first, so they always cause a `new` event.
_RECREATING_COMMANDS: Final = ("COPY", "RENAME", "RENAMENX", "RESTORE")
_SET_WITH_TTL_COMMANDS: Final = ("SET", "SETEX", "PSETEX")


def _events_for_key(name: str, command: Command, key: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield (kind, name) of the events of a key that a command has changed, without `del`."""
    args = [arg.upper() for arg in command[1:] if len(arg) < 8]
    if name in ("LMOVE", "BLMOVE", "RPOPLPUSH", "BRPOPLPUSH"):
        ends = command[3:5] if name.endswith("MOVE") else (b"r", b"l")
        if key == command[2]:
            yield "l", ends[1][:1].lower() + b"push"
        if key == command[1]:
            yield "l", ends[0][:1].lower() + b"pop"
    elif name.endswith("MPOP"):
        end = next(w for w in reversed(args) if w in (b"LEFT", b"RIGHT", b"MIN", b"MAX")).lower()
        yield ("l", end[:1] + b"pop") if "LM" in name else ("z", b"zpop" + end)
    elif name == "SMOVE":
        yield "s", b"srem" if key == command[1] else b"sadd"
    elif name in ("RENAME", "RENAMENX"):
        yield "g", b"rename_from" if key == command[1] else b"rename_to"
    elif name == "ZADD" and b"INCR" in map(bytes.upper, command[2:-2]):
        yield "z", b"zincr"
    elif name == "GETEX" and command[-1].upper() == b"PERSIST":
        yield "g", b"persist"
    elif name in _EVENT_BY_COMMAND:
        yield _EVENT_BY_COMMAND[name]


def _consumer_count(value: Value | None) -> int:
    if not isinstance(value, Stream):
        return 0
    return sum(len(group.consumers) for group in value.groups.values())


class NotifyingCall(Call):
    """The execution of a command that also records its keyspace notifications."""

    __slots__ = ("_before",)

    def begin(self, context: Context) -> None:
        super().begin(context)
        # The initial (length, consumer count) of each key that the command accessed; None if
        # absent.
        self._before: dict[bytes, tuple[int, int] | None] = {}
        self.events = []

    def peek(self, key: bytes) -> Value | None:
        stored = key in self.state.values
        value = super().peek(key)
        if stored and key not in self.state.values:
            self.events.append(Event("x", b"expired", key))
        if key not in self._before:
            self._before[key] = None if value is None else (len(value), _consumer_count(value))
        return value

    def put(self, key: bytes, value: Value, *, keep_ttl: bool = True) -> None:
        self._before.setdefault(key, (0, 0) if key in self.state.values else None)
        super().put(key, value, keep_ttl=keep_ttl)

    def run(self, command: Command) -> Any:
        spec = find(self.table, command)
        if spec is None or spec.nested:
            reply = super().run(command)
        else:
            # Within a script, each command gets its own events, so collect its writes separately.
            earlier, self.writes, self._before = self.writes, {}, {}
            reply = super().run(command)
            self.events += self._events_of(spec, command, self._before)
            earlier.update(self.writes)
            self.writes = earlier
        return reply

    def _events_of(
        self, spec: CommandSpec[Any], command: Command, before: Mapping[bytes, Any]
    ) -> Iterator[Event]:
        """Yield the events of a command that has just run.

        `before` has the initial (length, consumer count) of each accessed key, or None if it was
        absent.
        """
        name, values = spec.name, self.state.values
        if not spec.write:
            yield from (Event("m", b"keymiss", key) for key in before if before[key] is None)
            return
        changed = [k for k in self.writes if k in before and (k in values or before[k] is not None)]
        if name.endswith(("LMOVE", "POPLPUSH")):
            # Redis notifies the push to the destination before the pop from the source.
            changed.sort(key=lambda key: key != command[2])
        recreates_key = name in _RECREATING_COMMANDS and any(key in values for key in changed)
        if recreates_key:
            changed.sort(key=lambda key: key in values)
            yield Event("n", b"new", changed[-1])
        for key in changed:
            value, initial = values.get(key), before[key]
            if initial is None and not recreates_key:
                yield Event("n", b"new", key)
            if _consumer_count(value) > (initial[1] if initial else 0) and name[0] == "X":
                yield Event("t", b"xgroup-createconsumer", key)
            for kind, event in _events_for_key(name, command, key):
                replaces = event.decode() in _OVERWRITE_EVENTS or event.endswith(b"store")
                if value is not None or not replaces:
                    yield Event(kind, event, key)
            if value is None:
                if not name.startswith("RENAME"):
                    yield Event("g", b"del", key)
            elif name == "XADD" and len(value) <= (initial[0] if initial else 0):
                yield Event("t", b"xtrim", key)
            elif (
                name in _SET_WITH_TTL_COMMANDS
                and key in self.state.expires
                and not _keeps_ttl(command)
            ):
                yield Event("g", b"expire", key)


def _keeps_ttl(command: Command) -> bool:
    return command[0].upper() == b"SET" and b"KEEPTTL" in map(bytes.upper, command[3:])
