"""The interface that the application checks need from a server model."""

from collections.abc import Callable, Collection, Container, Hashable, Iterable, Mapping, Sequence
from typing import Any, Protocol

from harness.checkers.budget import WorkBudget
from harness.models.base import Model
from harness.redis.history.recorded_commands import RecordedCommand
from harness.redis.resp import Command


class ScriptRun(Protocol):
    """The model's last execution of a script call."""

    @property
    def commands(self) -> Sequence[Command]:
        """The commands that the script is known to have executed."""
        ...

    @property
    def is_partial(self) -> bool:
        """Whether the model could not interpret the script to its end."""
        ...


class Keyspace(Protocol):
    """The contents of a database, as far as the operations determine them. Updated in place.

    Attributes:
        watches: The WATCHes whose keys are unchanged, each with its keys.
        broken: The WATCHes with a modified key, whose EXEC must abort.
        unknown: The keys that may hold any value.
        reasons: For each key, the last command that could not be modelled.
        written: The keys that have changed.
        lapsed: The number of expired keys.
        used: The keys that scripts used without declaring them in KEYS, with their previous
            contents. The caller of `execute` clears this mapping.
        has_unnamed_keys: Whether keys may exist that no operation has named.
        unbounded: Whether a script may have written any key.
        trusts_traces: Whether a script's trace is applied without checking the script.
    """

    watches: dict[str, frozenset[bytes]]
    broken: set[str]
    unknown: set[bytes]
    reasons: dict[bytes, str]
    written: set[bytes]
    lapsed: int
    used: dict[bytes, Any]
    has_unnamed_keys: bool
    unbounded: bool
    trusts_traces: bool
    skipped: set[str]  # The names of the commands with at least one unchecked reply.
    script_runs: dict[Any, ScriptRun]  # by the arguments and times of the call
    # The last command whose reply was compared, and the reply that the model computed for it.
    expected: tuple[Any, Any] | None

    @property
    def keys(self) -> list[bytes]:
        """The keys that exist, or may exist."""
        ...

    def execute(self, f: str, value: RecordedCommand, known: bool) -> bool:
        """Execute an operation, and return whether its recorded reply is correct.

        After an incorrect reply, the contents of the keys that the operation wrote are undefined.
        For the parameters, see the attributes of `AppOperation`.
        """
        ...

    def maybe_expired_keys(
        self, keys: Iterable[bytes], called: int, returned: int | None
    ) -> Sequence[bytes]:
        """Return the keys that may or may not have expired between a request and its reply.

        `called` and `returned` are Unix times in ms; `returned` is None if no reply arrived.
        """
        ...

    def expire(self, keys: Iterable[bytes]) -> None:
        """Treat the keys as expired."""
        ...

    def forget(self, keys: Iterable[bytes]) -> None:
        """Mark the values of the keys as unknown."""
        ...

    def listing_mismatches(
        self, words: Any, seen: Any, unverified: Collection[bytes] = ()
    ) -> Sequence[tuple[bytes, bool]]:
        """Return (key, is listed) for each key that a listing unexpectedly includes or omits.

        Args:
            words: The listing command, such as KEYS or SCAN, with its arguments.
            seen: The recorded reply.
            unverified: Unknown keys to return whether they are listed or omitted.
        """
        ...

    def is_possible_key_count(self, seen: int, unsure: Collection[bytes]) -> bool:
        """Return whether `seen` is a possible reply to DBSIZE.

        Keys in `unsure` may or may not exist.
        """
        ...

    def copy(self, key: bytes) -> Any:
        """Return a snapshot of a key, for `restore_keys`."""
        ...

    def size(self, key: bytes) -> int:
        """Return the number of elements that `copy` must copy."""
        ...

    def until(self, key: bytes) -> int:
        """Return the earliest time at which a key can expire, in Unix milliseconds."""
        ...

    def lifetime(self, key: bytes) -> int:
        """Return a key's earliest expiry time in Unix milliseconds.

        The result is 0 if the key is absent, and effectively infinite if the key may have no TTL.
        """
        ...

    def restore_keys(self, copies: Mapping[bytes, Any]) -> None:
        """Restore keys from the snapshots that `copy` returned."""
        ...


class ServerModel(Model, Protocol):
    """A server model that can check arbitrary commands.

    In the methods, `words` is a command with its arguments as the history stores them, `seen` is
    its recorded reply, and `f` is the kind of operation (see `AppOperation`).

    Attributes:
        budget: Limits all searches that use this model.
        slack_ms: The tolerated clock error.
        clustered: Whether each node has only some of the keys.
        shared: Whether the database may contain keys that the history does not show.
    """

    # Whether the server under test executes commands with the same engine as the model.
    is_engine: bool
    budget: WorkBudget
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
        """Register the source of scripts and libraries, by SHA-1, and the recorded details of
        calls."""
        ...

    def learn_reads(self, names: Iterable[str]) -> None:
        """Register the commands that the recorded server flagged as read-only."""
        ...

    def key_access_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, its keys); None for an unknown command."""
        ...

    def data_flow(self, command: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[bytes]] | None:
        """Return (source keys, destination keys) of a command; None if they are not known.

        The command may copy data from the source keys, and may change the destination keys.
        """
        ...

    def replaced_key(self, words: Sequence[Any], reply: Any) -> bytes | None:
        """Return the key that a completed command has replaced regardless of its value."""
        ...

    def trace_of(self, words: Sequence[Any]) -> Sequence[Sequence[Any]] | None:
        """Return the commands that a script call executed; None if MONITOR did not observe them."""
        ...

    def is_bounded(self, words: Sequence[Any]) -> bool:
        """Return whether the keys that an operation may write are known without executing it."""
        ...

    def key_matcher(self, pattern: bytes) -> Callable[[bytes], bool]:
        """Return a predicate that matches keys against a glob pattern, as KEYS does."""
        ...

    def linked_key_groups(
        self, f: str, value: RecordedCommand, *, known: bool
    ) -> Sequence[tuple[bytes, ...]]:
        """Partition the keys of an operation into groups that must be checked together."""
        ...

    def restrict_to_keys(
        self, f: str, value: RecordedCommand, keys: Container[bytes], *, known: bool
    ) -> tuple[str, RecordedCommand] | None:
        """Return (f, value) of an operation restricted to `keys`; None if nothing remains.

        `keys` must consist of whole groups from `linked_key_groups`.
        """
        ...

    def keyspace(self, unknown: Iterable[bytes] = ()) -> Any:
        """Return a new `Keyspace` that is empty, except that the `unknown` keys may hold any
        value."""
        ...

    def state_of(self, kept: Mapping[bytes, Any], watched: Any) -> Any:
        """Combine snapshots of keys into an immutable state for the linearizability search.

        Args:
            kept: The snapshot of each key, from `Keyspace.copy`.
            watched: The items of `Keyspace.watches` and of `Keyspace.broken`, as a pair of tuples.
        """
        ...

    def state_determined_by(self, f: str, value: RecordedCommand, keys: Iterable[bytes]) -> Any:
        """Return the state of `keys` after a completed operation.

        Returns None if that state depends on the previous state.
        """
        ...

    def differences(self, before: Any, after: Any) -> Mapping[Hashable, Any] | None:
        """Return the differences between two snapshots of a key; None if its value is unknown.

        The result maps each field, member, value or TTL that differs to (old, new), and each list
        element to the change in its number of occurrences. If only the order of the elements
        differs, the mapping has the key None.
        """
        ...

    def encoded(self, words: Sequence[Any]) -> tuple[bytes, ...]:
        """Convert a command from its form in the history to the bytes that the server received."""
        ...

    def width(self, state: Any) -> int:
        """Return how many possible keyspaces a model state stands for.

        There are several if the replies do not show what the server did, such as whether a key
        expired.
        """
        ...

    def size(self, state: Any, keys: Container[bytes]) -> int:
        """Return the approximate bytes that a write to `keys` must copy in a model state."""
        ...

    def clear_cache(self) -> None:
        """Free the states of earlier searches."""
        ...

    def either(self, first: Any, second: Any) -> Any:
        """Return a model state that stands for two states, either of which may be inconsistent."""
        ...

    def load(self, keyspace: Any, state: Any, keys: Iterable[bytes]) -> None:
        """Set keys of a keyspace to their values in a model state."""
        ...
