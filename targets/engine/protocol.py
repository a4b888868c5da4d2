"""The interface of an engine: it executes commands, and its server does everything else.

An engine does not use connections, replication, logs or disks. `python` is the one in the server's
process; an engine may also be another process, as `execute` may return an awaitable of its outcome.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, runtime_checkable

from harness.redis.resp import Command, Error
from targets.engine.encodings import Encodings
from targets.engine.table import CommandSpec
from targets.engine.version import Version

# The time at which the effects of a log or a stream are applied: they contain absolute times, and
# expired keys are deleted by a DEL of the primary, so at this time no key is expired.
NEVER_MS = -(2**63)


class Message(NamedTuple):
    """A published message. `sharded`: published by SPUBLISH."""

    sharded: bool
    channel: bytes
    text: bytes


class Event(NamedTuple):
    """A keyspace notification. `kind`: its letter in `notify-keyspace-events`."""

    kind: str
    name: bytes
    key: bytes


class Blocked(NamedTuple):
    """The reply of a blocking command that has to wait for a write to one of its keys.

    `timeout_ms`: 0 for no limit. `nil`: the reply after that time. `again`: for each key, the
    command to execute when it was written, in a context that is `resumed`.
    """

    keys: tuple[bytes, ...]
    timeout_ms: int
    nil: Any
    again: Mapping[bytes, Command]


NO_MESSAGES: list[Message] = []  # never changed
NO_EVENTS: list[Event] = []  # nor this


def no_audience(sharded: bool, channel: bytes) -> int:
    """Return 0, the number of subscribers in a server without any."""
    return 0


class Caller(Protocol):
    """A server, as a script uses it that a client of it has called."""

    def call(
        self, command: Command, run: Callable[[Command], Any], *, one_slot: bool, may_grow: bool
    ) -> Any:
        """Return the reply to a command of the script: what `run` returns for it, unless the server
        refuses it, or executes it itself. `one_slot`: all keys of the script must be of one.
        `may_grow`: a lack of memory does not stop it."""
        ...

    def may(self, command: Command) -> bool:
        """Return whether the client may send a command; raises `Error` if there is no such."""
        ...

    @property
    def pauses(self) -> bool:
        """Whether the script has no limits of work and time, and calls `pause` instead."""
        ...

    def pause(self, *, wrote: bool) -> None:
        """Let the server do other things for a moment; raises `Error` to end the script."""
        ...


class Context:
    """The circumstances in which commands are executed.

    `time_ms`: the time of day in milliseconds since 1970. `rng`: the source of random replies.
    `deny`: the reply to commands that may write, also if a script calls them; expired keys are then
    not deleted, but hidden if `mask` is true, else shown. `may_block`: whether a blocking command
    may reply `Blocked`; `resumed`: whether it has done so before. `room`: bytes of arguments that a
    script or a transaction may still write, None for no limit; the engine subtracts from it.
    `audience`: returns the number of subscribers of (sharded, channel). `local`: returns whether a
    script may access a key, which may be stored elsewhere; None: it may access all.
    `caller`: of a script; None: it may use all commands of the engine. `expired`: is called for
    each key that is deleted as it has expired.
    """

    __slots__ = (
        "audience",
        "caller",
        "deny",
        "expired",
        "local",
        "mask",
        "may_block",
        "resumed",
        "rng",
        "room",
        "time_ms",
    )

    def __init__(
        self,
        time_ms: int,
        rng: random.Random,
        deny: Error | None = None,
        *,
        mask: bool = True,
        may_block: bool = False,
        room: int | None = None,
        audience: Callable[[bool, bytes], int] = no_audience,
    ) -> None:
        self.time_ms = time_ms
        self.rng = rng
        self.deny = deny
        self.mask = mask
        self.may_block = may_block
        self.resumed = False
        self.room = room
        self.audience = audience
        self.local: Callable[[bytes], bool] | None = None
        self.caller: Caller | None = None
        self.expired: Callable[[], None] | None = None

    def __copy__(self) -> Context:
        """Return a copy, without the detour of `copy` through pickle's protocol."""
        made = Context.__new__(Context)
        for name in Context.__slots__:
            setattr(made, name, getattr(self, name))
        return made


class Outcome:
    """The outcome of a command; valid until the engine executes the next one, but its lists and
    dicts stay valid.

    `reply`: to the client; may be an `Error` or `Blocked`. `effects`: commands that have the same
    effect on every replica, with absolute times and no random choices. `reads`: every key that was
    looked up, also if it was absent or of the wrong type. `writes`: every key that changed; both
    are ordered sets, as keys of a dict. `whole`: the command accessed the whole key space (DBSIZE,
    KEYS, FLUSHALL). `messages`: those that it published. `events`: its keyspace notifications, if
    the engine was asked for them. `functions`: it has looked at the libraries of functions, or
    changed them.
    """

    __slots__ = ("effects", "events", "functions", "messages", "reads", "reply", "whole", "writes")

    reply: Any
    effects: list[Command]
    events: list[Event]
    functions: bool
    messages: list[Message]
    reads: dict[bytes, None]
    writes: dict[bytes, None]
    whole: bool

    def __init__(self, reply: Any = None) -> None:
        self.reply = reply
        self.effects = []
        self.messages = NO_MESSAGES
        self.reads = {}
        self.writes = {}
        self.whole = self.functions = False
        self.events = NO_EVENTS

    def add(self, other: Outcome) -> None:
        """Add the outcome of another command of the same transaction, without its reply."""
        self.effects += other.effects
        self.messages = self.messages + other.messages
        self.reads.update(other.reads)
        self.writes.update(other.writes)
        self.whole = self.whole or other.whole
        self.functions = self.functions or other.functions
        if other.events:
            self.events = self.events or []
            self.events += other.events


class KeySpace(Protocol):
    """The keys of an engine, without their values."""

    def __contains__(self, key: bytes) -> bool: ...

    def __len__(self) -> int: ...

    def __iter__(self) -> Iterator[bytes]: ...

    @property
    def expiring(self) -> int:
        """The number of keys with a time to live."""
        ...

    def is_expired(self, key: bytes, time_ms: int) -> bool:
        """Return whether a key is still stored although its time to live has passed."""
        ...

    def due(self, time_ms: int, most: int) -> list[bytes]:
        """Return up to `most` keys whose time to live has passed, the earliest first."""
        ...


class Engine(Protocol):
    """Executes commands. An asynchronous engine answers in the order of the calls; its server makes
    one call at a time, so that the order of a log is the order of execution.

    `commands`: those that it can execute. `keys`: those that are stored.
    """

    commands: Mapping[bytes, CommandSpec[Any]]
    keys: KeySpace

    def execute(self, command: Command, context: Context) -> Outcome | Awaitable[Outcome]:
        """Execute one command. Errors are replies."""
        ...

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome | Awaitable[Outcome]:
        """Apply the effects of another engine of this kind, at `NEVER_MS`. The reply is None, or
        the `Error` of the first one that could not be applied."""
        ...

    def clear(self) -> Awaitable[None] | None:
        """Delete all keys."""
        ...


@runtime_checkable
class Restorable(Protocol):
    """An engine whose data can be replaced by that of an RDB file."""

    def load(self, file: bytes, at_once: int) -> Iterator[None]:
        """Load a file into an empty engine; yields after every `at_once` keys, so that other work
        can be done. Raises `Malformed` of `rdb`."""
        ...


class PlainEngine(Restorable, Protocol):
    """An engine that answers at once."""

    keys: KeySpace

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome: ...

    def rdb(self) -> bytes:
        """Return the data as the body of an RDB file."""
        ...


@runtime_checkable
class PlainStrings(Protocol):
    """An engine whose strings can be looked up without a call, for the most frequent read."""

    def strings(self) -> tuple[Mapping[bytes, Any], Container[bytes]]:
        """Return the values by key, of which strings are `bytes`, and the keys with a time to live.
        Both change with the data."""
        ...


@runtime_checkable
class Estimating(Protocol):
    """An engine that executes commands at once, and tells beforehand which may take long. `brief`:
    the names of commands that never do, unless their arguments are many."""

    brief: frozenset[str]

    def work(self, command: Command, spec: CommandSpec[Any]) -> int:
        """Return roughly how many elements a command of matching arity may look at."""
        ...


@runtime_checkable
class Movable(Protocol):
    """An engine at once, whose keys can be moved to another one of its kind."""

    def recreated(self, key: bytes) -> Command:
        """Return the effect that makes a key what it is now, absent or not, on any engine."""
        ...

    def staging(self) -> PlainEngine:
        """Return a new, empty engine, for keys that nobody may see yet."""
        ...

    def forget(self, keys: Iterable[bytes]) -> None:
        """Delete keys that have moved elsewhere, where they are stored."""
        ...

    def absorb(self, staged: Any) -> None:
        """Take over all keys of an engine that `staging` has returned."""
        ...


@runtime_checkable
class Adjustable(Protocol):
    """An engine that follows the settings of its server."""

    def answer_as(self, version: Version) -> None:
        """Have the commands and replies of a version, before the first command. Effects are applied
        alike in all versions."""
        ...

    def adjust(self, encodings: Encodings, *, events: bool) -> None:
        """`events`: whether outcomes have keyspace notifications."""
        ...


@runtime_checkable
class Scripted(Protocol):
    """An engine with scripts and functions."""

    def may_write(self, command: Command) -> bool:
        """Return whether a script or function may write, by its flags."""
        ...

    def scripts(self) -> tuple[int, int, int]:
        """Return the numbers of cached scripts, of libraries, and of their functions."""
        ...


@runtime_checkable
class Digestible(Protocol):
    """An engine with a digest of its data, by which engines can be compared."""

    def digest(self) -> bytes:
        """Return 40 hexadecimal digits, equal for equal data."""
        ...
