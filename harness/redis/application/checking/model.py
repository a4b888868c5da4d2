"""The interface that the application checks need from a server model."""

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
    """The contents of a database, as far as the operations determine them. Updated in place.

    Attributes:
        watches: The WATCHes whose keys are unchanged, with those keys.
        broken: The WATCHes of which a key has changed.
        unknown: The keys that may hold any value.
        reasons: For each key, the last command that could not be modelled.
        written: The keys that have changed.
        used: The undeclared keys that scripts used, with their previous contents. The caller of
            `execute` clears it.
        has_unnamed_keys: Whether keys may exist that no operation has named.
        unbounded: Whether a script may have written any key.
    """

    watches: dict[str, frozenset[bytes]]
    broken: set[str]
    unknown: set[bytes]
    reasons: dict[bytes, str]
    written: set[bytes]
    used: dict[bytes, Any]
    has_unnamed_keys: bool
    unbounded: bool
    skipped: set[str]  # commands with at least one unchecked reply
    script_runs: dict[Any, Any]  # (commands, is_partial), by a call's arguments and times
    guesses: Guesses | None
    # Set this to a list to collect the script calls that the model could only partly interpret.
    partial_scripts: list[PartialScript] | None
    expected: tuple[Any, Any] | None  # the last compared command, and the model's reply

    @property
    def keys(self) -> list[bytes]:
        """The keys that exist, or may exist."""
        ...

    def execute(self, f: str, value: Any, known: bool) -> bool:
        """Execute an operation, and return whether its reply is correct.

        After an incorrect reply, the contents of the keys that it wrote are undefined.
        """
        ...

    def counts_records(self) -> bool:
        """Return whether XINFO STREAM is checked against the number of idempotency records."""
        ...

    def maybe_expired_keys(
        self, keys: Iterable[bytes], called: int, returned: int | None
    ) -> Sequence[bytes]:
        """Return the keys that may or may not have expired between two times."""
        ...

    def expire(self, keys: Iterable[bytes]) -> None:
        """Treat the keys as expired."""
        ...

    def forget(self, keys: Iterable[bytes]) -> None:
        """Mark the values of the keys as unknown."""
        ...

    def listing_mismatches(self, words: Any, seen: Any) -> Sequence[tuple[bytes, bool]]:
        """Return (key, is listed) for each key that a listing unexpectedly includes or omits."""
        ...

    def is_possible_key_count(self, seen: int, unsure: Collection[bytes]) -> bool:
        """Return whether `seen` is a possible key count. Keys in `unsure` may or may not exist."""
        ...

    def copy(self, key: bytes) -> Any:
        """Return a snapshot of a key, for `restore_keys`."""
        ...

    def until(self, key: bytes) -> int:
        """Return the earliest time at which a key can expire, in Unix milliseconds."""
        ...

    def lifetime(self, key: bytes) -> int:
        """Return a key's earliest expiry time: 0 if it is absent, unlimited if it may have no
        TTL.
        """
        ...

    def restore_keys(self, copies: Mapping[bytes, Any]) -> None:
        """Restore keys from the snapshots that `copy` returned."""
        ...


class Transfers(Protocol):
    """Tracks the values that MOVE, COPY, SWAPDB and DUMP/RESTORE transfer between databases.

    While `recording` is true, executing the source operation stores the value for the destination
    operation.
    """

    recording: bool

    def target(self, words: Sequence[Any]) -> tuple[str, bytes] | None:
        """Return the database and key to which a command moves or copies, if it names them."""
        ...

    def add(self, words: Sequence[Any], reply: Any, times: Any, database: str) -> Any:
        """Add an executed command that has a `target`; `reply` is None if it was not seen. Return
        the words of the destination's operation; None if no other database has changed."""
        ...

    def add_swap(self, keys: Iterable[bytes]) -> tuple[Any, Any]:
        """Register a SWAPDB, and return the synthetic command that represents it in each of the two
        databases.
        """
        ...

    def unparsed_payload(self, words: Sequence[Any]) -> str | None:
        """Return the payload of a RESTORE as a reply shows it, if the model cannot parse it."""
        ...

    def add_restore(self, words: Sequence[Any], dump: Sequence[Any], dump_times: Any) -> None:
        """Add a RESTORE whose `unparsed_payload` a DUMP has returned."""
        ...

    def contents(self) -> Hashable:
        """Return a hashable snapshot of the transferred values, for detecting changes."""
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
        """Switch to the next possible outcome for `keys`. When none is left, stop guessing their
        values.
        """
        ...


class ServerModel(Model, Protocol):
    """A server model that can check arbitrary commands.

    Attributes:
        slack_ms: The tolerated clock error.
        clustered: Each node has only some of the keys.
        shared: The database may contain keys that the history does not show.
    """

    is_engine: bool  # the server is built on the model's engine
    slack_ms: int
    clustered: bool
    shared: bool

    def keys_of(self, f: str, words: Sequence[Any], seen: Any = None) -> tuple[bytes, ...]:
        """Return the keys that an operation names."""
        ...

    def narrow_to_served_key(self, f: str, words: Sequence[Any], seen: Any) -> Any:
        """Return a blocking multi-key command, narrowed to the key that served it.

        Returns None for other commands, and if no key served it.
        """
        ...

    def values_written(
        self, f: str, words: Sequence[Any]
    ) -> Iterable[tuple[bytes | None, Sequence[str] | None]]:
        """Return the (key, values) pairs that an operation may store.

        Values have the form in which replies show them. None stands for any key, or any value.
        """
        ...

    def shown(self, words: Sequence[Any], seen: Any) -> Iterable[tuple[bytes, str]]:
        """Return the stored (key, value) pairs that a reply reveals."""
        ...

    def learn(self, scripts: Mapping[str, Any]) -> None:
        """Note the texts of scripts and libraries, by their SHA-1, and the details of calls."""
        ...

    def key_access_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, its keys); None for an unknown command."""
        ...

    def data_flow(self, command: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[bytes]] | None:
        """Return the keys whose data a command may store in other keys, and the keys that it may
        change; None if they are not known."""
        ...

    def replaced_key(self, words: Sequence[Any], reply: Any) -> bytes | None:
        """Return the key that an answered command has replaced with data from its other keys."""
        ...

    def new_transfers(self) -> Transfers:
        """Return an empty `Transfers` for a new history."""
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

    def linked_key_groups(self, f: str, value: Any, *, known: bool) -> Sequence[tuple[bytes, ...]]:
        """Partition the keys of an operation into groups that must be checked together."""
        ...

    def restrict_to_keys(self, f: str, value: Any, keys: Container[bytes], *, known: bool) -> Any:
        """Return (f, value) of an operation restricted to `keys`; falsy if nothing remains.

        The operation must not tie these keys to other keys.
        """
        ...

    def keyspace(self, unknown: Iterable[bytes] = ()) -> Any:
        """Return an empty `Keyspace`, in which some keys may hold anything."""
        ...

    def state_of(self, kept: Mapping[bytes, Any], watched: Any) -> Any:
        """Return the model state for the key snapshots `kept`.

        `watched` is the pair (items of `watches`, `broken`), both as tuples.
        """
        ...

    def state_determined_by(self, f: str, value: Any, keys: Iterable[bytes]) -> Any:
        """Return the state of `keys` after a completed operation.

        Returns None if that state depends on the previous state.
        """
        ...

    def differences(self, before: Any, after: Any) -> Mapping[Hashable, Any] | None:
        """Return the differences between two snapshots of a key; None if its value is unknown.

        Each differing part maps to a change in its element count, or to (old, new). The part None
        stands for the order of the elements, if only the order differs.
        """
        ...

    def totals_differ(self, first: Any, second: Any) -> bool:
        """Return whether two copies of a key still differ after the same increments and appends,
        which treat an absent key, field or member as zero or empty."""
        ...

    def values_differ(self, first: Any, second: Any) -> bool:
        """Return whether a read of the value alone distinguishes two copies of a key."""
        ...

    def encoded(self, words: Sequence[Any]) -> tuple[bytes, ...]:
        """Return a command of a history as the server received it."""
        ...

    def width(self, state: Any) -> int:
        """Return how many alternatives a state represents, due to unobserved server choices."""
        ...

    def is_open(self, state: Any) -> bool:
        """Return whether some keys may hold anything in a state."""
        ...

    def load(self, keyspace: Any, state: Any, keys: Iterable[bytes]) -> None:
        """Set keys of a keyspace to their values in a model state."""
        ...
