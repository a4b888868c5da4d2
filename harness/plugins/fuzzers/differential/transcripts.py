"""Records everything that clients can observe of a command, as unparsed bytes.

Marks delimit the parts of a long pipeline. Equal parts are therefore never parsed, and an
unfinished or extra reply displaces no other reply.
"""

import asyncio
import contextlib
import functools
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

import hiredis

from harness.plugins.fuzzers.differential.actions import CONTROL, action
from harness.plugins.fuzzers.differential.connection import Interrupted, Pipeline, may_block
from harness.plugins.fuzzers.differential.generation import inner_commands
from harness.plugins.fuzzers.differential.generation.contexts import (
    NO_TOUCH,
    REPLY_OFF,
    TRACKING,
    UNDO,
)
from harness.plugins.fuzzers.differential.generation.settings import SETTINGS
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reply_rules import has_shortest_ttl, keys_of
from harness.plugins.fuzzers.differential.signals import SEPARATOR
from harness.plugins.fuzzers.generation.scripts import sha_of
from harness.redis.command_table import COMMANDS, WHOLE_KEY_READS
from harness.redis.resp import Command, Push, encode

_pack_command: Callable[[tuple[Any, ...]], bytes] = hiredis.pack_command
PAUSE: Final = b"DEBUG", b"SLEEP", b"0.003"
NOW: Final = b"<server-time>"  # as long as the Unix time in milliseconds that it replaces
_MARK: Final = encode(SEPARATOR)
_ECHO: Final = b"ECHO", SEPARATOR
_PUBLISH: Final = b"PUBLISH", SEPARATOR, b""
_PUBLISHED: Final = encode(Push([b"message", *_PUBLISH[1:]]), 3)
_MULTI, _EXEC = (b"MULTI",), (b"EXEC",)
_ACROSS_DATABASES: Final = (b"MOVE", b"COPY", b"SWAPDB", b"SELECT")
_RESET: Final = action("HELLO 2", "DEBUG SET-ACTIVE-EXPIRE 1").commands
_FLUSH: Final = action("SELECT 0", "FLUSHALL ASYNC").commands  # spares the allocator's purge
_TIME: Final = _pack_command((b"TIME",))
_TIME_BYTES: Final = 33  # the longest reply to TIME
_SECONDS: Final = re.compile(rb"\*2\r\n\$10\r\n(\d{10})\r\n")
_MAX_MASKED_S: Final = 60  # a clock can jump
_CACHED_STEPS: Final = 4096
_READS: Final = ",".join(
    f"[{kind!r}]={{{','.join(map(repr, read))}}}" for kind, read in WHOLE_KEY_READS.items()
)
# Sorting, and TTLs in seconds, make the states of most keys equal byte for byte.
_READ_STATE: Final = b"""
local key, reads = KEYS[1], {%s}
if ARGV[1] then redis.pcall('SELECT', ARGV[1]) end
local kind, value, ttls = redis.call('TYPE', key).ok, false, {}
if kind == 'stream' then value = redis.pcall('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0)
elseif kind == 'hash' then
  local fields = redis.pcall('HKEYS', key)
  table.sort(fields)
  value = {}
  for at, field in ipairs(fields) do
    value[at] = {field, redis.pcall('HGET', key, field)}
    local ttl = redis.pcall('HTTL', key, 'FIELDS', 1, field)[1]
    if ttl and ttl ~= -1 then table.insert(ttls, {field, ttl}) end
  end
elseif reads[kind] then value = redis.pcall(reads[kind][1], key, unpack(reads[kind], 2)) end
if kind == 'set' or kind == 'vectorset' then table.sort(value) end
return {'type', kind, 'ttl', redis.call('TTL', key), 'value', value, 'field-ttls', ttls}
""" % _READS.encode()
_READ_STATE_SHA: Final = sha_of(_READ_STATE)
_LOAD: Final = b"SCRIPT", b"LOAD", _READ_STATE
_MAKE_IDLE: Final = b"""local value = redis.call('DUMP', KEYS[1])
if value then redis.call('RESTORE', KEYS[1], 0, value, 'REPLACE', 'IDLETIME', 9000) end"""
_IS_IDLE: Final = b"return (redis.call('OBJECT', 'IDLETIME', KEYS[1]) or 0) > 4500 and 'idle'"
# These fail without scripts, RESTORE or OBJECT, and under an LFU policy.
_TRY_IDLE_PROBES: Final = (
    (b"SET", SEPARATOR, b"1"),
    *((b"EVAL", script, b"1", SEPARATOR) for script in (_MAKE_IDLE, _IS_IDLE)),
    (b"DEL", SEPARATOR),
)
# Stands for the commands that restore a connection's tracking, which differ for each server.
_RESUME: Final = _pack_command((b"ECHO", b"harness:resume-tracking"))
_EVENT_CLASSES: Final = (b"KA", b"m", b"n", b"oc")  # `A` does not include the later classes
_SET_EVENTS: Final = b"CONFIG", b"SET", b"notify-keyspace-events"
_SUBSCRIBE: Final = (b"HELLO", b"3"), (b"SUBSCRIBE", SEPARATOR), (b"PSUBSCRIBE", b"__keyspace@*")
WATCH, NOTIFICATIONS, INVALIDATIONS = "WATCH", "notifications", "invalidations"
_METADATA, _EXPIRY = "field TTLs and consumer groups", "lazy expiry"
# The commands that both binaries must accept for each means of observation.
_FEATURES: Final[dict[str, Sequence[Command]]] = {
    WATCH: [(b"WATCH", SEPARATOR), _MULTI, _EXEC],
    NOTIFICATIONS: [_PUBLISH, (*_SET_EVENTS, b"KA"), *_SUBSCRIBE],
    INVALIDATIONS: [_PUBLISH, (b"CLIENT", b"ID"), (b"CLIENT", b"TRACKING", b"OFF"), *_SUBSCRIBE],
    _METADATA: [_LOAD, (b"EVALSHA", _READ_STATE_SHA, b"1", SEPARATOR)],
    _EXPIRY: [PAUSE],
}


class Step(NamedTuple):
    """A command or a transaction.

    Attributes:
        meets_expired: Whether keys may have just expired, which any read would delete.
        has_expired_key: Whether the step is the first to name a key since the whole key expired.
        opening: The preceding commands, from the first that sets a mode of the connection.
    """

    commands: tuple[Command, ...]
    is_observed: bool = False
    meets_expired: bool = False
    has_expired_key: bool = False
    opening: tuple[Command, ...] = ()

    @property
    def call(self) -> Command:
        """The command that the step is named after."""
        inner = [each for command in self.commands for each in inner_commands(command)]
        return next((each for each in reversed(inner) if each[0] not in CONTROL), inner[-1])

    @property
    def keys(self) -> list[bytes]:
        return list(dict.fromkeys(key for each in self.commands for key in keys_of(each)))


class Transcript(NamedTuple):
    """What one server returned for an observed step.

    Attributes:
        watch: Ends with the reply to an EXEC that has watched the step's keys. In a mode, shows
            instead whether the keys are tracked or idle.
        state: The keys after a write.
        messages: The keyspace notifications and invalidations.
    """

    reply: bytes
    watch: bytes
    state: bytes
    messages: bytes


def steps_of(commands: Iterable[Command], *, observes_all: bool) -> list[Step]:
    """Group commands into steps. The last step is always observed."""
    groups: list[tuple[Command, ...]] = []
    is_open = False
    for command in commands:
        if command == PAUSE and groups[-1:] == [(PAUSE,)]:
            continue
        groups.append((*groups.pop(), command) if is_open else (command,))
        is_open = command == _MULTI or (is_open and command[0] not in (b"EXEC", b"DISCARD"))
        if not is_open and has_shortest_ttl(command):
            groups.append((PAUSE,))
    if is_open:
        groups[-1] += (_EXEC,)
    while groups and groups[-1][0][0] == b"DEBUG":
        groups.pop()
    pauses = [each[0][:2] == PAUSE[:2] for each in groups] + [False]
    steps, expired = list[Step](), set[bytes]()
    for at, group in enumerate(groups):
        if group[0][0] == b"CLIENT" and group[0][:3] in UNDO:  # probes would disturb the mode
            if groups[-1][0][0] == b"CLIENT":  # shrinking has removed the call
                return steps
            opening = tuple(command for each in groups[at:-1] for command in each)
            return [*steps, Step(groups[-1], True, opening=opening)]
        # Reading a key back before a pause would race with the key's expiry.
        is_data = observes_all and not pauses[at + 1] and Step(group).call[0] not in CONTROL
        met = expired.intersection(Step(group).keys) if expired else ()
        steps.append(Step(group, is_data or at == len(groups) - 1, pauses[at - 1], bool(met)))
        expired.difference_update(met)
        if group[0][0] == b"PEXPIRE" and has_shortest_ttl(group[0]):
            expired.add(group[0][1])
    return steps


class _Packed(NamedTuple):
    data: bytes
    keys: Sequence[bytes]
    blocks: bool
    cleanup: bytes  # removes what deleting the keys would leave behind


class Transcriber:
    """Executes steps on any instance of two binaries. Its methods raise `Interrupted`.

    Attributes:
        lacking: What is not observed, because one binary lacks the commands for it.
        lacking_modes: The modes of a connection that one binary lacks.
    """

    def __init__(
        self, lacking: Sequence[str], modes: Sequence[Command], events: bytes, connection: Pipeline
    ) -> None:
        self.lacking_modes = modes
        self._resume: dict[Node, bytes] = {}
        self.lacking, self._events, self._is_missing = lacking, events, connection.is_missing
        self._has_messages = not {NOTIFICATIONS, INVALIDATIONS} <= {*lacking}
        self._packed = functools.lru_cache(_CACHED_STEPS)(self._pack_step)
        self._probes = functools.lru_cache(_CACHED_STEPS)(self._pack_probes)
        self._undo: dict[Node, bytes] = {}  # restores the settings that cases may change
        self._connections: dict[Node, tuple[Pipeline, Pipeline]] = {}

    @classmethod
    async def of(cls, nodes: Sequence[Node]) -> Transcriber:
        """Find out what can be observed on an instance of each binary."""

        async def accept(*commands: Command) -> bool:
            replies = []
            for node in nodes:
                with contextlib.closing(node.writer.another()) as connection:
                    replies += await connection.calls(*commands)
            return not any(isinstance(reply, Exception) for reply in replies)

        if not await accept(_ECHO):
            raise Interrupted("both binaries need the command ECHO to be compared")
        events = b"".join([each for each in _EVENT_CLASSES if await accept((*_SET_EVENTS, each))])
        lacking = [name for name, commands in _FEATURES.items() if not await accept(*commands)]
        modes = [mode for mode, undo in UNDO.items() if not await accept(_SUBSCRIBE[0], undo)]
        if NO_TOUCH not in modes and not await accept(*_TRY_IDLE_PROBES):
            lacking.append("idle times")
            modes.append(NO_TOUCH)
        return cls(lacking, modes, events, nodes[0].writer)

    def pack(self, preamble: Sequence[Command], cases: Iterable[Sequence[Step]]) -> list[bytes]:
        """Return the pipelines that execute each case on an empty server."""
        pipelines = [[self._pack(*_RESET, *_FLUSH, _LOAD, *preamble)]]
        for case in cases:
            steps = list(map(self._packed, case))
            if has_mode := case and case[-1].opening:  # a flush also forgets all tracked keys
                pipelines[-1].append(self._pack(UNDO[TRACKING], *_FLUSH))
            for step in steps:
                if step.blocks:  # a long pipeline may stall behind it (`STALLED_PIPELINE`)
                    pipelines += [step.data], []
                else:
                    pipelines[-1].append(step.data)
            pipelines[-1] += dict.fromkeys(step.cleanup for step in steps)
            if keys := {key: None for step in steps for key in step.keys}:
                pipelines[-1].append(_pack_command((b"DEL", *keys)))  # faster than a flush
            if has_mode:
                pipelines[-1] += self._pack(_RESET[0], *preamble), _RESUME
        return list(map(b"".join, pipelines))

    def _pack(self, *commands: Command) -> bytes:
        """Omit on both sides what one side must not receive, or else their data would diverge."""
        return b"".join(
            _pack_command(each)
            for each in commands
            if not (self._is_missing(each) or (each[0] == b"DEBUG" and _EXPIRY in self.lacking))
        )

    def _pack_step(self, step: Step) -> _Packed:
        keys, call, data = step.keys, step.call, self._pack(*step.commands)
        names = {inner[0] for each in step.commands for inner in inner_commands(each)}
        cleanup = self._pack(*_FLUSH) if names.intersection(_ACROSS_DATABASES) else b""
        if b"FUNCTION" in names:
            cleanup += self._pack((b"FUNCTION", b"FLUSH"))
        if step.opening:
            data = self._pack_in_mode(step)
        elif step.is_observed:
            databases = [a for a in call if a.isdigit() and call[0] in _ACROSS_DATABASES]
            writes = COMMANDS.find(call).may_write or len(step.commands) > 1
            before, after = self._probes((*keys,), (*databases,), writes, step.meets_expired)
            data = before + data + after
        if call[0] == b"SCRIPT":
            data += self._pack(_LOAD)
        return _Packed(data, keys, may_block(step.commands[0]), cleanup)

    def _pack_in_mode(self, step: Step) -> bytes:
        """Record all replies and pushes of a connection in a mode, and then end the mode."""
        keys, writes = step.keys, COMMANDS.find(step.call).may_write
        before: list[Command] = [_PUBLISH, _PUBLISH] if self._has_messages else []
        probes: list[Command] = [] if writes else [(b"DEL", key) for key in keys]
        if NO_TOUCH in step.opening:
            before += [(b"EVAL", _MAKE_IDLE, b"1", key) for key in keys]
            probes = [(b"EVAL", _IS_IDLE, b"1", key) for key in keys]
        sent = (
            *step.opening,
            *step.commands,
            *([UNDO[REPLY_OFF]] if REPLY_OFF in step.opening else []),
        )
        undo = [UNDO[each[:3]] for each in step.opening if each[:3] in UNDO]
        writes &= REPLY_OFF not in step.opening  # a silent rejection would pass for different data
        reads = [read for key in keys * writes for read in self._reads_of(key, ())]
        return self._pack(*before, _ECHO, *sent, _ECHO, *probes, *undo, _ECHO, *reads, _ECHO)

    def _pack_probes(
        self, keys: Command, databases: Command, writes: bool, meets_expired: bool
    ) -> tuple[bytes, bytes]:
        """Return the commands before and after a step. Four marks delimit its transcript."""
        watches = bool(keys) and WATCH not in self.lacking
        separator = [_PUBLISH] if self._has_messages else []
        before: list[Command] = [(b"WATCH", *keys)] if watches else []
        if keys and not meets_expired:
            before.append((b"EXISTS", *keys))  # makes the server track the keys
        reads = [read for key in keys if writes for read in self._reads_of(key, databases)]
        after = _ECHO, *separator, *([_MULTI, _EXEC] if watches else []), _ECHO, *reads, _ECHO
        return self._pack(*before, *separator, _ECHO), self._pack(*after)

    def _reads_of(self, key: bytes, databases: Command) -> list[Command]:
        if _METADATA not in self.lacking:
            read = b"EVALSHA", _READ_STATE_SHA, b"1", key
            return [read, *((*read, number) for number in databases)]
        reads = (map(str.encode, each) for each in (("TTL",), *WHOLE_KEY_READS.values()))
        return [(name, key, *options) for name, *options in reads]

    async def record(
        self, nodes: Sequence[Node], pipelines: Sequence[bytes]
    ) -> list[list[Transcript]]:
        """Send pipelines to several servers at once, and return the transcripts of each."""
        tasks = [asyncio.ensure_future(self._execute(each, pipelines)) for each in nodes]
        try:
            outputs = await asyncio.gather(*tasks)
        except BaseException:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self.close()
            raise
        seconds = [int(s) for replies, _ in outputs for s in _times_around(replies)]
        return [_split(_without_now(replies, seconds), messages) for replies, messages in outputs]

    async def _execute(self, node: Node, pipelines: Sequence[bytes]) -> tuple[bytes, bytes]:
        writer, subscriber = self._connections.get(node) or await self._connect(node)
        timed = [_TIME + self._undo[node] + pipelines[0], *pipelines[1:]]
        timed[-1] += _TIME
        resume = self._resume.get(node, b"")
        replies = b"".join([await writer.raw(each.replace(_RESUME, resume)) for each in timed])
        return replies, await subscriber.raw(b"") if self._has_messages else b""

    async def _connect(self, node: Node) -> tuple[Pipeline, Pipeline]:
        writer, subscriber = self._connections[node] = node.writer.another(), node.writer.another()
        if node not in self._undo:
            pairs = await writer.calls(*(("CONFIG", "GET", name) for name in SETTINGS))
            undo = [(b"CONFIG", b"SET", *each) for each in pairs if each and type(each) is list]
            self._undo[node] = self._pack(*undo)
        if self._has_messages:
            client, *_ = await subscriber.calls(("CLIENT", "ID"), *_SUBSCRIBE)
            await writer.call(*_SET_EVENTS, b"" if NOTIFICATIONS in self.lacking else self._events)
            if INVALIDATIONS not in self.lacking:
                self._resume[node] = _pack_command((*TRACKING, b"REDIRECT", client))
                await writer.raw(self._resume[node])
        return writer, subscriber

    def close(self) -> None:
        while self._connections:
            for connection in self._connections.popitem()[1]:
                connection.close()


def _times_around(replies: bytes) -> list[bytes]:
    return _SECONDS.findall(replies[:_TIME_BYTES]) + _SECONDS.findall(replies[-_TIME_BYTES:])[-1:]


def _without_now(replies: bytes, seconds: Sequence[int]) -> bytes:
    """Mask the current time. Replays would show that it varies, but most streams contain it."""
    first, last = min(seconds, default=0), max(seconds, default=-1)
    for second in range(first, min(last, first + _MAX_MASKED_S) + 1):
        replies = re.sub(rb"%d\d{3}(?=[\r-])" % second, NOW, replies)
    return replies


def _split(replies: bytes, messages: bytes) -> list[Transcript]:
    parts = replies.split(_MARK)
    received = messages.split(_PUBLISHED)[1::2] or [b""] * (len(parts) // 4)
    if len(parts) != 4 * len(received) + 1:
        raise Interrupted("a command changed the state of the connection that compares binaries")
    return list(map(Transcript, parts[1::4], parts[2::4], parts[3::4], received, strict=False))
