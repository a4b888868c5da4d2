"""Sends each command to a server and to its model, and compares the replies and the effects.

The model is that of a correct server of the same version. Both sides start empty, and the keys of
each write are read back, so a mismatch names the responsible command.
Keys whose contents may have diverged are deleted on both sides, and the comparison continues.
"""

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import (
    CONTROL,
    Action,
    commands_of,
    name_of,
    quoted,
)
from harness.plugins.fuzzers.differential.connection import END_MARK, ExtraReply
from harness.plugins.fuzzers.differential.events import MODEL_OF, REPLIES, command_family
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reply_rules import (
    ReplyDifference,
    ReplyRules,
    describe,
    has_shortest_ttl,
    is_error,
    is_specified,
    keys_of,
    population_read,
)
from harness.plugins.fuzzers.known_triggers import reply_bugs
from harness.plugins.fuzzers.server_info import loop_ms, model_of
from harness.redis.command_table import COMMANDS, WHOLE_KEY_READS
from harness.redis.known_bugs import EXPIRED_FIELD_COUNTED, SORT_AFTER_UNDERFLOW, KnownBug
from harness.redis.resp import Command, Tree, encode_tree
from harness.redis.version import Version

# Long enough for a TTL of 1 ms to end, and for a repeated TTL to give a later expiry time.
TICK_S: Final = 0.003
PIPELINE_SIZE: Final = 100
_REFUSED: Final = re.compile(rb"NOPERM|OOM|MISCONF|ERR unknown command|ERR .* denied")
_UNKNOWN_OPTION: Final = re.compile(rb"(?i)ERR (syntax error$|unknown|wrong number)")
_NEWER_OPTIONS_SINCE: Final = ((8, 0), (9, 0))  # the model lacks some options of these versions


class Server(Protocol):
    """A connection or a model that returns replies with their RESP types."""

    async def calls(self, *commands: Command) -> list[Any]: ...


class _RealServer:
    """A connection that detects an extra or unfinished reply, which displaces all later replies."""

    def __init__(self, node: Node) -> None:
        self._name, self._connection = node.name, node.writer.another(typed=True)

    async def calls(self, *commands: Command) -> list[Tree]:
        if not self._connection.is_missing(["ECHO"]):
            return await self._connection.counted_calls(*commands)
        ending = (b"GET", END_MARK), (b"TYPE", END_MARK)  # unlike ECHO, every server has these
        *replies, value, kind = await self._connection.calls(*commands, *ending)
        if kind[1] != b"none" and not (is_error(value) and is_error(kind)):
            raise ExtraReply(f"an extra reply on {self._name}")
        return replies

    def close(self) -> None:
        self._connection.close()


class ServerClock:
    """Observes a server's wall clock, which can jump, as when a virtual machine resumes."""

    def __init__(self, time_ms: Callable[[], Awaitable[int]]) -> None:
        self._time_ms, self._began_ms = time_ms, loop_ms()
        self._offsets_ms: list[float] = []

    async def measure(self) -> None:
        self._offsets_ms.append(await self._time_ms() - loop_ms())

    def now_ms(self) -> int:
        """Return the server's time, as if it had not jumped since the first measurement."""
        return int(loop_ms() + self._offsets_ms[0])

    def slack_ms(self) -> int:
        """Return the most by which the times of two executions of a command can have differed."""
        jumped_ms = max(self._offsets_ms) - min(self._offsets_ms)
        return int(loop_ms() - self._began_ms + jumped_ms) + 2


class _Expectation(NamedTuple):
    """The reference's reply to a command; None if the reply is not compared.

    Attributes:
        cause: The command itself, or the write that it reads back.
        population: The reply to the command's `population_read`.
        bugs: The known bugs that would change the reply.
        position: The number of commands up to `cause`.
    """

    command: Command
    cause: Command
    reply: Tree | None
    population: Tree | None = None
    bugs: Sequence[KnownBug] = ()
    position: int = 0


@dataclass
class ReplyTotals:
    """The results of comparing some commands.

    Attributes:
        mismatches: For each mismatch, the number of commands up to the responsible command.
        known: How often each known bug occurred, by label.
        skipped: The names of commands with calls that the reference or the server does not support.
    """

    mismatches: dict[Mismatch, int] = field(default_factory=dict)
    compared: int = 0
    known: Counter[str] = field(default_factory=Counter)
    skipped: set[str] = field(default_factory=set)


async def compare_replies(node: Node, version: str, actions: Sequence[Action]) -> ReplyTotals:
    """Execute actions on an empty server, and on the model of `version`."""
    with contextlib.closing(_RealServer(node)) as server:
        clock = ServerClock(node.time_ms)
        await clock.measure()
        model = model_of(version).correct_server(clock.now_ms)
        lockstep = Lockstep(server, model, clock, version, model.bugs_met)
        for each in actions:
            await lockstep.execute_all(commands_of([each]))
        await lockstep.flush()
        return lockstep.totals


class Lockstep:
    """Keeps a server and a reference in the same state.

    Args:
        clock: The server's clock, measured before the first command.
        version: The reference's version.
        bugs_met: The list to which the model adds the known bugs that would change a result.
    """

    def __init__(
        self,
        server: Server,
        reference: Server,
        clock: ServerClock,
        version: str,
        bugs_met: list[KnownBug],
    ) -> None:
        self.totals = ReplyTotals()
        self._server, self._reference = server, reference
        self._clock, self._version, self._bugs_met = clock, version, bugs_met
        self._position = self._divergences = 0
        self._queued: list[_Expectation] = []
        self._lapsed: dict[bytes, set[bytes]] = {}  # expired fields that may be stored, by key

    async def execute_all(self, commands: Sequence[Command]) -> None:
        """Execute an action. Of the new keys that a setup fills alike, read back only the first."""
        if len(commands) < PIPELINE_SIZE:
            for command in commands:
                await self.execute(command)
            return
        histories: dict[Command, Command] = {}  # the arguments so far, by keys
        matched: set[Command] = set()
        for command in commands:
            keys = tuple(keys_of(command))
            arguments = (each for each in command if each not in keys)
            history = histories[keys] = (*histories.get(keys, ()), *arguments)
            divergences = self._divergences
            await self.execute(command, reads_back=history not in matched)
            if history not in matched:
                await self.flush()
                if divergences == self._divergences:
                    matched.add(history)

    async def execute(self, command: Command, *, reads_back: bool = True) -> None:
        """Execute a command on the reference, and queue it for the server."""
        self._position += 1
        if not is_specified(command):
            return
        keys = keys_of(command)
        # By design, expired fields count towards a hash's length and existence for a while.
        ignores_expiry = not command[0].startswith(b"H") or command[0] == b"HLEN"
        ignores_expiry |= command[0] == b"HSETEX" and (b"NX" in command or b"XX" in command)
        if ignores_expiry and (lapsed := _reaches(command, {*self._lapsed})):
            await self._delete(lapsed)
        if b"EXPIRE" in command[0] and (b"GT" in command or b"LT" in command):
            await self.flush(TICK_S)
        self._bugs_met.clear()
        is_expired = any(
            field in self._lapsed.get(key, ()) for key in keys for field in command[2:]
        )
        if command[0] in (b"HSET", b"HDEL") and is_expired:
            self._bugs_met.append(EXPIRED_FIELD_COUNTED)
        await self._queue(command, command)
        if has_shortest_ttl(command):
            if command[0] == b"HPEXPIRE":
                self._lapsed.setdefault(command[1], set()).update(command[5:])
            await self.flush(TICK_S)  # the next command finds the expired data, not a read-back
        elif reads_back and COMMANDS.find(command).may_write:
            for key in keys:
                for read in await self._reads_of(key):
                    await self._queue(read, command)
        if len(self._queued) >= PIPELINE_SIZE:
            await self.flush()

    async def flush(self, pause_s: float = 0) -> None:
        """Send the queued commands to the server, and compare its replies."""
        queued, self._queued = self._queued, []
        replies = await self._server.calls(*(each.command for each in queued))
        await self._clock.measure()
        diverged: set[bytes] = set()
        for each, actual in zip(queued, replies, strict=True):
            if _reaches(each.cause, diverged) or not self._compare(each, actual):
                diverged.update(keys_of(each.cause) * COMMANDS.find(each.cause).may_write)
        if diverged:
            self._divergences += 1
            await self._delete(diverged)
        await asyncio.sleep(pause_s)

    async def _delete(self, keys: set[bytes]) -> None:
        self._lapsed = {key: fields for key, fields in self._lapsed.items() if key not in keys}
        command = b"DEL", *sorted(keys)
        await self._reference.calls(command)
        self._queued.append(_Expectation(command, command, None))

    async def _queue(self, command: Command, cause: Command) -> None:
        listing = population_read(command)
        population = (await self._reference.calls(listing))[0] if listing else None
        (reply,) = await self._reference.calls(command)
        expected = None if command[0] in CONTROL else reply
        self._queued.append(
            _Expectation(command, cause, expected, population, (*self._bugs_met,), self._position)
        )

    async def _reads_of(self, key: bytes) -> list[Command]:
        """Return the reads that show the whole state which a key should have."""
        ((_, kind),) = await self._reference.calls((b"TYPE", key))
        reads: list[Command] = [] if key in self._lapsed else [(b"PTTL", key)]
        if kind == b"stream":
            return [*reads, (b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0")]
        if read := WHOLE_KEY_READS.get(kind.decode()):
            name, *options = map(str.encode, read)
            reads.append((name, key, *options))
        if kind == b"hash":
            ((_, fields),) = await self._reference.calls((b"HKEYS", key))
            names = [name for _, name in fields]
            reads.append((b"HPTTL", key, b"FIELDS", b"%d" % len(names), *names))
        return reads

    def _compare(self, each: _Expectation, actual: Tree) -> bool:
        """Compare a reply, and return whether both sides still have the same data."""
        command, expected, is_read_back = each.command, each.reply, each.command is not each.cause
        if expected is None:
            return True
        if expected == actual:
            self.totals.compared += not is_read_back
            return True
        rules = ReplyRules(command, self._clock.slack_ms(), each.population)
        if (found := rules.difference(expected, actual)) is None:
            self.totals.compared += not is_read_back
            return is_error(actual) or not (command[0] == b"SPOP" or b"FLOAT" in command[0])
        if bug := self._known_bug(each, found):
            self.totals.known[bug.label] += 1
        elif _is_error_like(_REFUSED, actual) or self._lacks(expected):
            self.totals.skipped.add(name_of(command))
            return is_read_back
        else:
            self._report(each, found)
        return False

    def _lacks(self, expected: Tree) -> bool:
        """Return whether the reference's reply shows a gap of its own, and not a difference."""
        if _is_error_like(_REFUSED, expected):
            return True
        has_newer_options = Version.parse(self._version).since(*_NEWER_OPTIONS_SINCE)
        return has_newer_options and _is_error_like(_UNKNOWN_OPTION, expected)

    def _known_bug(self, each: _Expectation, found: ReplyDifference) -> KnownBug | None:
        # The trigger of the SORT bug may be any earlier command.
        bugs = *each.bugs, *reply_bugs(each.cause, self._version), SORT_AFTER_UNDERFLOW
        version = Version.parse(self._version)
        wrong = name_of(each.command), encode_tree(found.actual), found.field
        return next((bug for bug in bugs if bug.affects(version) and bug.explains(*wrong)), None)

    def _report(self, each: _Expectation, found: ReplyDifference) -> None:
        family = command_family(name_of(each.cause))
        place = f" in {found.field}" if found.field else ""
        call = " ".join(map(quoted, each.command))
        mismatch = Mismatch(
            comparison=REPLIES,
            reference=MODEL_OF + self._version.capitalize(),
            aspect="lag of a consumer group" if found.field == "lag" else f"result of {family}",
            key=next(iter(keys_of(each.command)), b"").decode("latin-1"),
            expected=describe(found.expected),
            actual=f"{describe(found.actual)}{place} for {call:.120}",
            command=name_of(each.command),
        )
        self.totals.mismatches.setdefault(mismatch, each.position)


def _reaches(command: Command, keys: set[bytes]) -> set[bytes]:
    """Return those of `keys` that a command may access, by name or by a pattern."""
    has_pattern = command[0] in (b"KEYS", b"SCAN", b"SORT", b"SORT_RO")
    return set(keys) if has_pattern else keys.intersection(command)


def _is_error_like(pattern: re.Pattern[bytes], reply: Tree) -> bool:
    return is_error(reply) and isinstance(reply[1], bytes) and bool(pattern.match(reply[1]))
