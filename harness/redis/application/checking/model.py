"""What the claims about an application ask of the model of its server."""

from __future__ import annotations

from collections.abc import Collection, Container, Hashable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol

from harness.models.base import Model


class PartialScript(Protocol):
    """An executed call of a script that the model could not interpret to its end.

    Attributes:
        call: The command that called it.
    """

    call: Hashable

    @property
    def results(self) -> Sequence[tuple[Sequence[bytes], str | None]]:
        """The keys and the predicted result of each of its commands; None if it is not known."""
        ...

    @property
    def is_reproducible(self) -> bool:
        """Whether a correct server with the model's data could have run it exactly as recorded."""
        ...


class Keyspace(Protocol):
    """The keys of a database as far as operations tell, changed in place.

    `watches`, `broken`: those WATCHes of which no key has changed since, with their keys, and those
    of which one has. `unknown`: the keys that may hold anything; `reasons`: by key the last command
    that could not be followed. `written`: the keys that have changed; `used`: those that scripts
    have used without naming them, with what they held before; who calls `execute` empties it.
    `has_unnamed_keys`: whether there may be keys that no operation has named. `unbounded`: whether
    a script may have written any key.
    """

    watches: dict[str, frozenset[bytes]]
    broken: set[str]
    unknown: set[bytes]
    reasons: dict[bytes, str]
    written: set[bytes]
    used: dict[bytes, Any]
    has_unnamed_keys: bool
    unbounded: bool
    skipped: set[str]  # the commands of which some reply was not compared
    script_runs: dict[Any, Any]  # (commands, is_partial), by a call's arguments and times
    guesses: Guesses | None
    partial_scripts: list[PartialScript] | None  # if a list, it receives the executed ones
    expected: tuple[Any, Any] | None  # the last compared command, and the model's reply

    @property
    def keys(self) -> list[bytes]:
        """The keys that exist, or may exist."""
        ...

    def execute(self, f: str, value: Any, known: bool) -> bool:
        """Execute an operation; return whether its reply is right. If not, the keys that it has
        written are of no use any more."""
        ...

    def counts_records(self) -> bool:
        """Return whether XINFO STREAM is checked against the number of idempotency records."""
        ...

    def near(self, keys: Iterable[bytes], called: int, returned: int | None) -> Sequence[bytes]:
        """Return the keys that may or may not have expired between two times."""
        ...

    def expire(self, keys: Iterable[bytes]) -> None:
        """Take some keys to have expired."""
        ...

    def forget(self, keys: Iterable[bytes]) -> None:
        """Take some keys to hold anything from now on."""
        ...

    def listed(self, words: Any, seen: Any) -> Sequence[tuple[bytes, bool]]:
        """Return (key, whether a listing has it) for keys that it should not have, or should."""
        ...

    def counts(self, seen: int, unsure: Collection[bytes]) -> bool:
        """Return whether there may be so many keys. `unsure`: those that may exist, or not."""
        ...

    def copy(self, key: bytes) -> Any:
        """Return what a key holds, to be put back."""
        ...

    def until(self, key: bytes) -> int:
        """Return until when a key stays at least, in Unix milliseconds, if nobody changes it."""
        ...

    def lifetime(self, key: bytes) -> int:
        """Return like `until`, but 0 for an absent key, and no limit if it may have no TTL."""
        ...

    def put_back(self, copies: Mapping[bytes, Any]) -> None:
        """Let keys hold again what they held."""
        ...


class Transfers(Protocol):
    """The values that commands carry between databases. While `recording`, executing the source's
    operation notes them for the destination's operation."""

    recording: bool

    def target(self, words: Sequence[Any]) -> tuple[str, bytes] | None:
        """Return the database and key to which a command moves or copies, if it names them."""
        ...

    def add(self, words: Sequence[Any], reply: Any, times: Any, database: str) -> Any:
        """Add an executed command that has a `target`; `reply` is None if it was not seen. Return
        the words of the destination's operation; None if no other database has changed."""
        ...

    def add_swap(self, keys: Iterable[bytes]) -> tuple[Any, Any]:
        """Add a SWAPDB; return the words of its operations in the two databases."""
        ...

    def unparsed_payload(self, words: Sequence[Any]) -> str | None:
        """Return the payload of a RESTORE as a reply shows it, if the model cannot parse it."""
        ...

    def add_restore(self, words: Sequence[Any], dump: Sequence[Any], dump_times: Any) -> None:
        """Add a RESTORE whose `unparsed_payload` a DUMP has returned."""
        ...

    def contents(self) -> Hashable:
        """Return a value that differs whenever the noted values do."""
        ...

    def clear_values(self) -> None:
        """Make all destinations unknown."""
        ...


class Guesses(Protocol):
    """Possible effects for the writes that leave a choice to the server.

    Attributes:
        keys: The keys whose values were guessed since the last `vary`.
    """

    keys: set[bytes]

    def vary(self, keys: Iterable[bytes]) -> None:
        """Choose differently for some keys from now on; after the last variant, not at all."""
        ...


class ServerModel(Model, Protocol):
    """A model of a server that judges any commands. `slack_ms`: by how much clocks may err.
    `clustered`: each node has only some of the keys; `shared`: others may have keys there, too."""

    is_engine: bool  # the server is built on the model's engine
    slack_ms: int
    clustered: bool
    shared: bool

    def keys_of(self, f: str, words: Sequence[Any], seen: Any = None) -> tuple[bytes, ...]:
        """Return the keys that an operation names."""
        ...

    def served(self, f: str, words: Sequence[Any], seen: Any) -> Any:
        """Return what a command does that waited for several keys, on the one that served it; None
        if it is no such command, or none did."""
        ...

    def given(
        self, f: str, words: Sequence[Any]
    ) -> Iterable[tuple[bytes | None, Sequence[str] | None]]:
        """Return (key, values as replies would show them) of what an operation may store. None
        stands for any key, and for any value."""
        ...

    def shown(self, words: Sequence[Any], seen: Any) -> Iterable[tuple[bytes, str]]:
        """Return (key, value) of what a reply shows as it was stored."""
        ...

    def learn(self, scripts: Mapping[str, Any]) -> None:
        """Note the texts of scripts and libraries, by their SHA-1, and the details of calls."""
        ...

    def use_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, its keys); None for an unknown command."""
        ...

    def replaced_key(self, words: Sequence[Any], reply: Any) -> bytes | None:
        """Return the key that an answered command has replaced with data from its other keys."""
        ...

    def new_transfers(self) -> Transfers:
        """Begin with the transfers between the databases of another history."""
        ...

    def guessing(self) -> AbstractContextManager[Guesses]:
        """Return a context in which new keyspaces guess effects instead of forgetting keys."""
        ...

    def forget_steps(self) -> None:
        """Empty the cache of steps, whose results depend on the transferred values."""
        ...

    def trace_of(self, words: Sequence[Any]) -> Sequence[Sequence[Any]] | None:
        """Return the commands that a call of a script executed; None if they were not observed."""
        ...

    def is_bounded(self, words: Sequence[Any]) -> bool:
        """Return whether the keys that an operation may write are known without executing it."""
        ...

    def bound(self, f: str, value: Any, *, known: bool) -> Sequence[tuple[bytes, ...]]:
        """Return the keys of an operation, those together that it can't be told apart for."""
        ...

    def within(self, f: str, value: Any, keys: Container[bytes], *, known: bool) -> Any:
        """Return (f, value) of what an operation does to some keys, at one moment; None, or another
        empty value, if nothing. It must not bind them to others."""
        ...

    def keyspace(self, unknown: Iterable[bytes] = ()) -> Any:
        """Return an empty `Keyspace`, in which some keys may hold anything."""
        ...

    def state_of(self, kept: Mapping[bytes, Any], watched: Any) -> Any:
        """Return the state in which some keys hold what was kept of them. `watched`: the items of
        `watches`, and `broken`, as tuples."""
        ...

    def fixed(self, f: str, value: Any, keys: Iterable[bytes]) -> Any:
        """Return the state of some keys after an operation that was answered, whatever it was
        before; None if it depends on that."""
        ...

    def differences(self, before: Any, after: Any) -> Mapping[Hashable, Any] | None:
        """Return for each part of a key in which two copies differ by how many elements, or (what
        it was, what it is); None if nobody knows what the key holds. The part None is the order of
        elements, if that alone differs."""
        ...

    def values_differ(self, first: Any, second: Any) -> bool:
        """Return whether a read of the value alone distinguishes two copies of a key."""
        ...

    def encoded(self, words: Sequence[Any]) -> tuple[bytes, ...]:
        """Return a command of a history as the server received it."""
        ...

    def width(self, state: Any) -> int:
        """Return for how many states one stands, where the server chose and did not tell."""
        ...

    def is_open(self, state: Any) -> bool:
        """Return whether some keys may hold anything in a state."""
        ...

    def load(self, keyspace: Any, state: Any, keys: Iterable[bytes]) -> None:
        """Let some keys hold what they hold in a state."""
        ...
