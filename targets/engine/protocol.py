"""The interface between a server and its engine, which only executes commands.

An engine has no connections, replication, logs or disks. `python` implements one inside the
server's process. An engine can also be a separate process, since `execute` may return an awaitable.
"""

import random
from collections.abc import (
    Awaitable,
    Callable,
    Collection,
    Container,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from typing import Any, NamedTuple, Protocol, runtime_checkable

from harness.redis.resp import Command, Error
from harness.redis.version import Version
from targets.engine.encodings import Encodings
from targets.engine.table import CommandSpec

# The clock value with which a replica applies replicated write commands. No key is expired at this
# time: those commands have absolute times, and the primary propagates each expiry as a DEL.
NEVER_MS = -(2**63)


class Message(NamedTuple):
    """A published message. `sharded` is true if SPUBLISH published it."""

    sharded: bool
    channel: bytes
    text: bytes


class Event(NamedTuple):
    """A keyspace notification. `kind` is the letter of its class in `notify-keyspace-events`."""

    kind: str
    name: bytes
    key: bytes


class Blocked(NamedTuple):
    """The reply of a blocking command that must wait for a write to one of its keys.

    Attributes:
        timeout_ms: 0 for no timeout.
        nil: The reply after the timeout.
        again: For each key, the command to retry, with `Context.resumed` set, once that key is
            written.
    """

    keys: tuple[bytes, ...]
    timeout_ms: int
    nil: Any
    again: Mapping[bytes, Command]


NO_MESSAGES: list[Message] = []  # shared; never modified
NO_EVENTS: list[Event] = []  # shared; never modified


def no_subscribers(sharded: bool, channel: bytes) -> int:
    """Return 0 as the subscriber count of every channel. This is the default `Context.audience`."""
    return 0


class ScriptAborted(Exception):
    """The server ends a paused script with the reply `error`, which the script cannot catch."""

    def __init__(self, error: Error) -> None:
        super().__init__(error)
        self.error = error


class ScriptHost(Protocol):
    """The server's side of a running script: it checks the script's commands, and can pause it.

    A script with a host calls `pause` periodically instead of having work and time limits.
    """

    def call(
        self,
        command: Command,
        run: Callable[[Command], Any],
        *,
        one_slot: bool,
        may_grow: bool,
        wrote: bool,
    ) -> Any:
        """Execute a script's command through `run`, unless the server rejects or handles it.

        The server may pause the script first, and raise `ScriptAborted`.

        Args:
            one_slot: Whether all of the script's keys must be in one slot.
            may_grow: Whether the command may run even when the server is out of memory.
            wrote: Whether the script has changed data.
        """
        ...

    def may(self, command: Command) -> bool:
        """Return whether the client may run a command. Raises `Error` for an unknown command."""
        ...

    def pause(self, *, wrote: bool, before_long_call: bool = False) -> None:
        """Let the server do other work briefly. Raises `ScriptAborted`.

        Args:
            wrote: Whether the script has changed data.
            before_long_call: Whether the script is about to process a large value, and may be
                unable to pause for a few seconds.
        """
        ...


class Context:
    """The conditions under which a command is executed.

    Attributes:
        time_ms: The current time, in Unix milliseconds.
        rng: The source of random replies.
        deny: If set, the error reply to every write, including a script's. Expired keys are then
            not deleted, unless `always_expires`.
        always_expires: Whether expired keys are deleted despite `deny`, as on a primary of Redis.
        mask: With `deny`, whether expired keys are hidden rather than returned.
        may_block: Whether a blocking command may reply `Blocked`.
        resumed: Whether the command has blocked before.
        room: The bytes of arguments that a script or transaction may still write, which the engine
            decrements; None for no limit.
        audience: Returns the number of subscribers of (sharded, channel).
        local: Returns whether a key is on this node, so that a script may access it; None allows
            all keys.
        caller: The server that checks a script's commands; None allows all of the engine's
            commands.
        expired: Called for each key that is deleted on expiry.
    """

    __slots__ = (
        "always_expires",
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
        audience: Callable[[bool, bytes], int] = no_subscribers,
    ) -> None:
        self.time_ms = time_ms
        self.rng = rng
        self.deny = deny
        self.always_expires = False
        self.mask = mask
        self.may_block = may_block
        self.resumed = False
        self.room = room
        self.audience = audience
        self.local: Callable[[bytes], bool] | None = None
        self.caller: ScriptHost | None = None
        self.expired: Callable[[], None] | None = None

    def __copy__(self) -> Context:
        """Return a shallow copy, faster than `copy`'s default, which uses the pickle protocol."""
        copy = Context.__new__(Context)
        for name in Context.__slots__:
            setattr(copy, name, getattr(self, name))
        return copy


class Outcome:
    """The result of a command.

    The engine may reuse this object for the next command, but not its lists and dicts.

    Attributes:
        reply: The reply to the client; may be an `Error` or `Blocked`.
        effects: Deterministic commands that reproduce the change on any replica, with absolute
            times and no random choices.
        reads: Every key that was looked up, even if absent or of the wrong type, as an ordered set.
        writes: Every key that changed, as an ordered set.
        whole: Whether the command accessed the whole keyspace (DBSIZE, KEYS, FLUSHALL).
        messages: The messages that it published.
        events: Its keyspace notifications, if they are enabled.
        functions: Whether it read or changed the function libraries.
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
        """The number of keys with a TTL."""
        ...

    def is_expired(self, key: bytes, time_ms: int) -> bool:
        """Return whether a key is still stored although it has expired."""
        ...

    def due(self, time_ms: int, most: int) -> list[bytes]:
        """Return up to `most` keys that have expired but are still stored, the earliest first."""
        ...


@runtime_checkable
class SlotIndex(Protocol):
    """A key space that finds the keys of a slot without visiting the other keys."""

    def keys_in_slot(self, slot: int) -> Collection[bytes]: ...


class Engine(Protocol):
    """Executes commands.

    An asynchronous engine replies in call order. Its server makes one call at a time, so the order
    of the log is the order of execution.

    Attributes:
        commands: The commands that it supports.
        keys: The keys that it stores.
    """

    commands: Mapping[bytes, CommandSpec[Any]]
    keys: KeySpace

    def execute(self, command: Command, context: Context) -> Outcome | Awaitable[Outcome]:
        """Execute one command. Errors are replies."""
        ...

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome | Awaitable[Outcome]:
        """Apply the write commands that another engine of this kind produced for replication.

        They run at the time `NEVER_MS`, so that no key expires. The reply is None, or the `Error`
        of the first command that failed.
        """
        ...

    def clear(self) -> Awaitable[None] | None:
        """Delete all keys."""
        ...


@runtime_checkable
class RdbLoadingEngine(Protocol):
    """An engine whose data can be replaced by that of an RDB file."""

    def load(self, file: bytes, at_once: int) -> Iterator[None]:
        """Load an RDB file into an empty engine, yielding after every `at_once` keys.

        Raises `rdb.Malformed`.
        """
        ...


class SynchronousEngine(RdbLoadingEngine, Protocol):
    """An engine whose methods return results directly, never awaitables."""

    keys: KeySpace

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome: ...

    def rdb(self) -> bytes:
        """Return the data as the body of an RDB file."""
        ...


@runtime_checkable
class DirectStringAccess(Protocol):
    """An engine that exposes its strings directly, as a fast path for GET."""

    def strings(self) -> tuple[Mapping[bytes, Any], Container[bytes]]:
        """Return live views of the values by key (strings are `bytes`) and the keys with a TTL."""
        ...


@runtime_checkable
class CostEstimatingEngine(Protocol):
    """A synchronous engine that can predict which commands may take long.

    Attributes:
        brief: The names of the commands that are always short, unless they have many arguments.
    """

    brief: frozenset[str]

    def work(self, command: Command, spec: CommandSpec[Any]) -> int:
        """Estimate a command's work, in elements of about 4 µs each. The arity must be valid."""
        ...


@runtime_checkable
class TransactionEstimatingEngine(Protocol):
    """A `CostEstimatingEngine` that considers how the commands of a transaction interact."""

    def transaction_work(self, commands: Iterable[tuple[Command, CommandSpec[Any]]]) -> int:
        """Return the work of executing the commands in order, in the unit of `work`."""
        ...


@runtime_checkable
class KeyMigrationEngine(Protocol):
    """A synchronous engine whose keys can be migrated to another engine of its kind."""

    def recreated(self, key: bytes) -> Command:
        """Return a command that recreates a key's current state, or absence, on any engine."""
        ...

    def staging(self) -> SynchronousEngine:
        """Return a new, empty engine for imported keys that must not be visible yet."""
        ...

    def forget(self, keys: Iterable[bytes]) -> None:
        """Delete keys that have been migrated away, if they are present."""
        ...

    def absorb(self, staged: Any) -> None:
        """Import all keys of an engine that `staging` returned, which makes them visible."""
        ...


@runtime_checkable
class ConfigurableEngine(Protocol):
    """An engine that its server can configure."""

    def answer_as(self, version: Version) -> None:
        """Emulate a server version's commands and replies. Call this before the first command.

        Replicated write commands are applied identically in all versions.
        """
        ...

    def adjust(self, encodings: Encodings, *, events: bool) -> None:
        """Set the size limits of compact encodings, and turn keyspace notifications on or off."""
        ...


@runtime_checkable
class ScriptingEngine(Protocol):
    """An engine with scripts and functions."""

    def may_write(self, command: Command) -> bool:
        """Return whether the flags of the script or function that `command` calls allow writes."""
        ...

    def scripts(self) -> tuple[int, int, int]:
        """Return the numbers of cached scripts, of libraries, and of their functions."""
        ...


@runtime_checkable
class DigestEngine(Protocol):
    """An engine with a digest of its data, by which engines can be compared."""

    def digest(self) -> bytes:
        """Return 40 hexadecimal digits, equal for equal data."""
        ...


class Contents(NamedTuple):
    """A copy of an engine's data. Equal data gives equal copies, in whatever order it was written.

    Attributes:
        keys: The value and the expiry time of each key, in any comparable form.
        libraries: The source code of the function libraries.
    """

    keys: Mapping[bytes, Hashable]
    libraries: frozenset[bytes]


@runtime_checkable
class InspectableEngine(Protocol):
    """A synchronous engine whose data can be compared key by key."""

    def contents(self) -> Contents: ...
