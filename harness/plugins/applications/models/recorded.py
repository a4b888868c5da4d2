"""A server model for arbitrary commands recorded from an application.

Unlike `CommandModel`, it cannot exclude commands that are hard to model. Such a command makes its
keys unknown until their whole values are determined again. Expiry is not a separate operation: if a
key may have expired, both states are possible.
"""

from collections import deque
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from harness.checkers.budget import WorkBudget
from harness.models.base import INCONSISTENT, unknown_operation
from harness.plugins.applications.history.eviction_marks import EvictionMarks, MarkedCommand, marked
from harness.plugins.applications.history.script_events import LIBRARIES_KEY
from harness.plugins.applications.models.commands import modelled_commands
from harness.plugins.applications.models.fast_path import FastPath
from harness.plugins.applications.models.keyspace import (
    OTHER,
    KeySnapshot,
    Keyspace,
    Watch,
    to_history_args,
)
from harness.plugins.applications.models.nondeterminism import (
    destination_keys_of,
    replaced_key,
    source_keys_of,
)
from harness.plugins.applications.models.script_interpretation import (
    FirstCommandProbe,
    command_keys_or_none,
)
from harness.plugins.applications.models.scripted_keyspace import (
    FUNCTION,
    RecordedScripts,
    ScriptedKeyspace,
)
from harness.plugins.applications.models.stored_values import (
    StoredValues,
    values_in_reply,
    values_stored_by,
)
from harness.plugins.applications.models.unknown_keys import replaces_string
from harness.plugins.applications.models.value_diff import Differences, differences
from harness.redis.command_table import (
    COMMANDS,
    FLUSHES,
    SCRIPTS,
    WRITING_SCRIPTS,
    CommandFacts,
    CommandTable,
)
from harness.redis.globs import glob_matcher
from harness.redis.history.recorded_commands import RecordedCommand, commands_in
from harness.redis.resp import Error
from harness.redis.version import Version
from targets.engine.frozen_state import (
    FrozenEntries,
    FrozenEntry,
    FrozenValue,
    UncertainExpiry,
    freeze_state,
    thaw,
)
from targets.engine.history_encoding import argument_bytes, command_bytes
from targets.engine.lua import functions
from targets.engine.models.base import WATCH, AnyOf, EngineModel, alternatives, any_of
from targets.engine.models.blocking_commands import single_key_variants, variant_for_reply
from targets.engine.models.protocol import NEVER_MS
from targets.engine.models.replies import is_error, reply_of
from targets.engine.state import State
from targets.engine.table import find, merged
from targets.engine.values import Hash, Library, Set
from targets.engine.version import REFERENCE, model_coverage_warnings

# Limits the possibly expired keys whose combinations an operation tries.
MAX_EXPIRY_CANDIDATES: Final = 4
WHOLE: Final = FLUSHES | SCRIPTS  # commands that may use keys that they do not name
_SPLITTABLE_COMMANDS: Final = frozenset({"DEL", "EXISTS", "MGET", "MSET", "UNLINK"})
# The memory for each element of a frozen copy, for the types that need less than a stream.
_ELEMENT_BYTES: Final[Mapping[type, int]] = {bytes: 0, deque: 16, Set: 100, Hash: 150}
KINDS: Final = ("read", "write", "script", "exec", OTHER)


# the WATCHes in force, and the numbers of the invalidated WATCHes
Watched = tuple[tuple[Watch, ...], tuple[str, ...]]


class KeyspaceState(NamedTuple):
    """An immutable state of a `Keyspace`. `unknown`, `watches` and `broken` are sorted."""

    items: FrozenEntries = ()
    unknown: tuple[bytes, ...] = ()
    watches: tuple[tuple[str, frozenset[bytes]], ...] = ()
    broken: tuple[str, ...] = ()


class RecordedCommands(EngineModel):
    """A model of Redis and Valkey for arbitrary commands recorded from an application.

    The value of an operation is a `RecordedCommand`. The operations are `read`, `write` and
    `script` for one command (WATCH is a read), `exec` for a transaction, and `other` for an
    unsupported command.
    """

    beyond: Final = frozenset({"exec", OTHER})

    def __init__(self, version: Version = REFERENCE, slack_ms: int = 0) -> None:
        super().__init__(version)
        self.slack_ms = slack_ms
        self.budget = WorkBudget()
        self.clustered = False
        self.shared = False
        self.command_table = COMMANDS
        self._commands = merged([modelled_commands(version), functions.COMMANDS])
        self._programs = RecordedScripts(self._commands, {})

    @property
    def unjudged(self) -> list[str]:
        """Descriptions of the server behaviour that this model cannot check."""
        return [] if self.is_engine else model_coverage_warnings(self.version)

    # --- what was recorded

    def learn(self, scripts: Mapping[str, Any]) -> None:
        """Register the scripts and libraries of recorded traffic, by SHA-1, with their calls."""
        self._programs = RecordedScripts(self._commands, scripts)
        self.step.cache_clear()

    def learn_reads(self, names: Iterable[str]) -> None:
        """Register the commands that the recorded server flagged as read-only."""
        self.command_table = table = CommandTable(COMMANDS)
        for name in names:
            table[name.partition("|")[0]] = CommandFacts(frozenset({"container"}))
            table[name] = CommandFacts(frozenset({"readonly"}))

    def is_unmodelled_read(self, command: Sequence[bytes]) -> bool:
        """Return whether the model lacks a command that is flagged as read-only."""
        is_unmodelled = find(self._commands, tuple(command)) is None
        return is_unmodelled and "readonly" in self.command_table.find(command).flags

    def trace_of(self, args: Sequence[Any]) -> Sequence[Sequence[Any]] | None:
        """Return the commands that a call of a script executed; None if they were not observed."""
        call = self._programs.call(args)
        return None if call is None else call.trace

    def is_bounded(self, args: Sequence[Any]) -> bool:
        """Return whether the keys that an operation may write are known without executing it."""
        return all(map(self._programs.is_bounded, commands_in(args)))

    def key_matcher(self, pattern: bytes) -> Callable[[bytes], bool]:
        """Return a predicate that matches keys against a glob pattern, as KEYS does."""
        return glob_matcher(pattern)

    def functions_in(self, code: bytes) -> Container[bytes] | None:
        """Return the lower-case names of a library's functions; None if it cannot be loaded."""
        libraries: dict[bytes, Library] = {}
        try:
            name = functions.add_library(libraries, code, None, replace=False)
        except Error:
            return None
        return libraries[name].functions

    def key_access_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, the keys that it names).

        Returns None if the model lacks the command, or if it is a write whose keys cannot be found
        and which a newer server may accept. A read that the model lacks counts as having no keys,
        because it neither changes nor confirms a value. PFCOUNT writes its cached result.
        """
        entry = find(self._commands, tuple(command))
        keys = command_keys_or_none(entry, tuple(command))
        if entry is None or (keys is None and entry.write):
            return (False, ()) if self.is_unmodelled_read(command) else None
        return entry.write or entry.name in WRITING_SCRIPTS or entry.name == "PFCOUNT", keys or ()

    def data_flow(self, command: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[bytes]] | None:
        """Return a command's (source keys, destination keys), or None if they are not known.

        The command may store data from the source keys in other keys, and may change the
        destination keys.
        """
        access = self.key_access_of(command)
        if access is None:
            return None
        name, keys = command[0].upper().decode("latin-1"), access[1] if access[0] else ()
        return source_keys_of(name, keys, to_history_args(tuple(command))), destination_keys_of(
            name, keys
        )

    def replaced_key(self, args: Sequence[Any], reply: Any) -> bytes | None:
        """Return the key that a completed command has replaced regardless of its value."""
        name = str(args[0]).upper()
        if is_error(reply) or (name == "COPY" and reply != 1):
            return None
        if replaces_string(name, args):
            return argument_bytes(args[1])
        return replaced_key(name, self.keys_of("write", args), args)

    def begins_with_write(self, text: str, args: Sequence[Any]) -> bool:
        """Return whether a script writes before it reads anything.

        A replica would have refused such a script, whatever its data. `args` is the command that
        called the script.
        """
        if "pcall" in text:  # pcall lets the script continue after a refused write
            return False
        state = State(sharded=True, version=self.version)
        call = FirstCommandProbe(state, self._commands)
        call.run((b"EVAL", text.encode(), *command_bytes(args[2:])))
        return bool(call.is_write)

    def reply_to(self, f: str, args: Sequence[Any], reply: Any) -> Any:
        """Return the reply to an operation in the form that histories have."""
        if f == "exec":
            return reply and tuple(map(_normalize_reply_leniently, args[2], reply, strict=False))
        return _normalize_reply_leniently(args, reply)

    # --- operations

    def keys_of(self, f: str, args: Sequence[Any], seen: Any = None) -> tuple[bytes, ...]:
        """Return the keys that an operation names."""
        if f == OTHER:
            return tuple(map(argument_bytes, seen or ()))
        if args[0] == WATCH:
            return command_bytes(args[2:])
        if args[0] == "EXEC":
            return tuple({key: None for each in args[2] for key in self.keys_of("write", each)})
        if args[0] == FUNCTION:
            return (LIBRARIES_KEY,)
        if (trace := self._programs.trace(args)) is not None:
            return trace.keys
        command = command_bytes(args)
        return tuple(command_keys_or_none(find(self._commands, command), command) or ())

    def narrow_to_served_key(self, f: str, args: Sequence[Any], observed: Any) -> Any:
        """Reduce a blocking multi-key command to the key that served it, or return None."""
        return variant_for_reply(args, observed) if f in ("read", "write") else None

    def values_written(self, f: str, args: Sequence[Any]) -> Iterable[StoredValues]:
        """Return (key, values) for everything that an operation may store."""
        return values_stored_by(f, args, self.key_access_of)

    def shown(self, words: Sequence[Any], seen: Any) -> Iterable[tuple[bytes, str]]:
        """Return (key, value) for each stored value that a reply contains verbatim."""
        return values_in_reply(words, seen)

    def linked_key_groups(
        self, f: str, value: RecordedCommand, *, known: bool
    ) -> list[tuple[bytes, ...]]:
        """Return an operation's keys in groups that must be checked together."""
        return [keys for keys, *_ in self._split_operation(f, value, known)]

    def restrict_to_keys(
        self, f: str, value: RecordedCommand, keys: Container[bytes], *, known: bool
    ) -> tuple[str, RecordedCommand] | None:
        """Return (f, value) of an operation restricted to `keys`; None if it does not use them.

        The keys must be separable from the operation's other keys.
        """
        is_transaction = value.name == "EXEC"
        if is_transaction and known and value.reply is None:
            return None
        parts = [
            each
            for each in self._split_operation(f, value, known)
            if all(k in keys for k in each[0])
        ]
        if not parts and (f == OTHER or not is_transaction):
            return None
        commands = tuple(command for _, command, _ in parts)
        replies = tuple(reply for _, _, reply in parts)
        if f == OTHER:
            return f, value._replace(reply=commands)
        if value.name == WATCH:
            return f, value._replace(args=(WATCH, value.watch_number, *commands), reply="OK")
        if len(parts) == 1 and not is_transaction:
            return f, value._replace(args=commands[0], reply=replies[0])
        args = "EXEC", tuple(value.watches) if is_transaction else (), commands
        return "exec", value._replace(args=args, reply=replies if known else None)

    def _split_operation(
        self, f: str, value: RecordedCommand, known: bool
    ) -> list[tuple[tuple[bytes, ...], Any, Any]]:
        """Split an operation into (keys, command, reply) parts with as few keys as possible.

        For WATCH and unsupported commands, the key takes the place of the command.
        """
        if f == OTHER or value.name == WATCH:
            keys = value.changed_keys if f == OTHER else value.args[2:]
            return [((argument_bytes(key),), key, None) for key in keys]
        known = known and not (type(value) is MarkedCommand and value.marks.ignores_reply)
        results = value.results or [(command, None) for command in value.commands]
        return [
            (self.keys_of("write", part), part, reply)
            for command, command_reply in results
            for part, reply in _split_by_key(command, command_reply, known=known)
        ]

    # --- states

    def keyspace(self, unknown: Iterable[bytes] = ()) -> Keyspace:
        """Return an empty mutable keyspace, in which the keys in `unknown` may have any value."""
        keyspace = ScriptedKeyspace(self.version, self.slack_ms, unknown)
        keyspace.clustered, keyspace.shared = self.clustered, self.shared
        keyspace.programs = self._programs
        return keyspace

    def direct(self, keyspace: Keyspace) -> FastPath:
        """Return the executor that checks simple single-key commands quickly on a keyspace."""
        return FastPath(keyspace, self.version)

    def state_of(self, kept: Mapping[bytes, KeySnapshot], watched: Watched) -> KeyspaceState:
        """Build an immutable state from key snapshots and WATCHes."""
        items = []
        for key, (value, end, _) in sorted(kept.items()):
            if value is not None:
                span = (end.earliest, int(end)) if isinstance(end, UncertainExpiry) else None
                items.append(FrozenEntry(key, FrozenValue(value), span))
        unknown = tuple(sorted(key for key, snapshot in kept.items() if snapshot.unknown))
        return KeyspaceState(tuple(items), unknown, *watched)

    def load(self, keyspace: Keyspace, state: Any, keys: Iterable[bytes]) -> None:
        """Load keys from a state into a keyspace, choosing one state if several are possible."""
        if isinstance(state, AnyOf):
            state = min(state.states, key=repr)
        items_by_key = {item.key: item for item in state.items}
        copies = {}
        for key in {*keys, *items_by_key}:  # scripts may have created keys that are not in `keys`
            item = items_by_key.get(key)
            value = None if item is None else item.value.value
            end = (
                None
                if item is None or item.deadline is None
                else UncertainExpiry.from_interval(*item.deadline)
            )
            copies[key] = KeySnapshot(value, end, key in state.unknown)
        keyspace.restore_keys(copies)
        keyspace.watches.update(state.watches)
        keyspace.broken.update(state.broken)

    def state_determined_by(self, f: str, value: RecordedCommand, keys: Iterable[bytes]) -> Any:
        """Return the state of some keys after a completed operation.

        Returns None if the result depends on their previous state.
        """
        state = self.step(KeyspaceState(unknown=tuple(sorted(keys))), f, value, True)
        if not isinstance(state, KeyspaceState) or state.unknown or state.watches or state.broken:
            return None
        ends = [item.deadline[1] for item in state.items if item.deadline is not None]
        return state if max(ends, default=0) < NEVER_MS else None

    def differences(self, before: KeySnapshot, after: KeySnapshot) -> Differences | None:
        """Return how two snapshots of a key differ, by element, field or expiry time.

        Returns None if the value in `after` is unknown.
        """
        if after.unknown:
            return None
        return differences(before.value, after.value, (before.end, after.end))

    def encoded(self, args: Sequence[Any]) -> tuple[bytes, ...]:
        """Return a command of a history as the server received it."""
        return command_bytes(args)

    def clear_cache(self) -> None:
        """Free the states of earlier searches."""
        self.step.cache_clear()

    def either(self, first: Any, second: Any) -> Any:
        """Return a state that stands for two states, either of which may be INCONSISTENT."""
        return any_of((first, second))

    def width(self, state: Any) -> int:
        """Return the number of possible states that a model state stands for."""
        return len(state.states) if isinstance(state, AnyOf) else 1

    def size(self, state: Any, keys: Container[bytes]) -> int:
        """Return the approximate bytes that a write to `keys` must copy in a model state."""
        size = 0
        for each in alternatives(state):
            values = [item.value.value for item in each.items if item.key in keys]
            size += sum(len(value) * _ELEMENT_BYTES.get(type(value), 250) for value in values)
            size += 8 * len(each.items)  # the other keys are shared
        return size

    # --- steps

    def init(self) -> Hashable:
        return KeyspaceState()

    def _step(self, state: Any, f: str, value: RecordedCommand, known: bool) -> Any:
        if f not in KINDS:
            raise unknown_operation("application", f, ", ".join(KINDS))
        if type(value) is MarkedCommand:
            states, plain = _after_evictions(state, value.marks), marked(value, None)
            known = known and not value.marks.ignores_reply
            return any_of(self.step(each, f, plain, known) for each in states)
        after = self._execute_in_state(state, f, value, known)
        if known or f != "write" or not (waiting := single_key_variants(value.args)):
            return after
        # Without a reply, any one of a blocking command's keys may have served it.
        others = (
            self._execute_in_state(state, f, value._replace(args=each), known)
            for each in waiting.values()
        )
        # Omit the unchanged state: the operation may also count as never having happened.
        found = {after, *others} - {state}
        return any_of(found) if found else state

    def _execute_in_state(
        self, state: KeyspaceState, f: str, value: RecordedCommand, known: bool
    ) -> Any:
        args, observed, called, returned = value
        keys = (
            None if self._may_use_unnamed_keys(args) else frozenset(self.keys_of(f, args, observed))
        )
        items = [item for item in state.items if keys is None or item.key in keys]
        changing = f != "read"
        keyspace = self._thaw_keyspace(state, items, changing=changing)
        maybe_expired = keyspace.maybe_expired_keys(keys, called, returned)
        if not maybe_expired:
            is_correct = keyspace.execute(f, value, known)
            return self._freeze_keyspace(state, keyspace) if is_correct else INCONSISTENT
        # Try every subset of these keys as expired. Keys beyond the limit become unknown instead.
        tried = maybe_expired[:MAX_EXPIRY_CANDIDATES]
        found = []
        for expired in (some for n in range(len(tried) + 1) for some in combinations(tried, n)):
            keyspace = self._thaw_keyspace(state, items, changing=changing)
            keyspace.expire(expired)
            keyspace.forget(maybe_expired[MAX_EXPIRY_CANDIDATES:])
            if keyspace.execute(f, value, known):
                found.append(self._freeze_keyspace(state, keyspace))
        return any_of(found) if found else INCONSISTENT

    def _may_use_unnamed_keys(self, args: Sequence[Any]) -> bool:
        """Return whether an operation may use keys that it does not name."""
        commands = commands_in(args)
        return any(
            str(each[0]).upper() in WHOLE and not self._programs.trace(each) for each in commands
        )

    def _thaw_keyspace(
        self, state: KeyspaceState, items: Iterable[FrozenEntry], *, changing: bool
    ) -> Keyspace:
        keyspace = ScriptedKeyspace(
            self.version, self.slack_ms, state.unknown, state.watches, state.broken
        )
        keyspace.programs = self._programs
        thaw(keyspace.state, items, changing=changing)
        return keyspace

    def _freeze_keyspace(self, before: KeyspaceState, keyspace: Keyspace) -> KeyspaceState:
        items = before.items
        if keyspace.written:
            items = freeze_state(keyspace.state, items, keyspace.written, 0, 0)
        elif not (keyspace.watches or keyspace.broken or before.watches or before.broken):
            return before
        return KeyspaceState(
            items,
            tuple(sorted(keyspace.unknown)),
            tuple(sorted(keyspace.watches.items(), key=lambda its: its[0])),
            tuple(sorted(keyspace.broken)),
        )


def _after_evictions(state: KeyspaceState, marks: EvictionMarks) -> Iterator[KeyspaceState]:
    """Yield the states in which a command with eviction marks may begin."""
    evictable = [
        item.key
        for item in state.items
        if item.key in marks.evictable or (item.deadline and item.key in marks.volatile)
    ]
    tried, untried = evictable[:MAX_EXPIRY_CANDIDATES], evictable[MAX_EXPIRY_CANDIDATES:]
    returned = marks.returned.difference(item.key for item in state.items)
    unknown = tuple(sorted(returned.union(state.unknown, untried)))
    subsets = (some for n in range(len(tried) + 1) for some in combinations(tried, n))
    for evicted in (*subsets, marks.evicted):
        gone = {*evicted, *untried}
        items = tuple(item for item in state.items if item.key not in gone)
        yield state._replace(items=items, unknown=unknown)


def _normalize_reply_leniently(args: Sequence[Any], reply: Any) -> Any:
    """Normalize a reply, skipping command-specific rules if it has an unexpected shape."""
    try:
        return reply_of(args, reply)
    except LookupError, TypeError, ValueError:
        return reply_of(("GET",), reply)


def _split_by_key(
    args: Sequence[Any], observed: Any, *, known: bool
) -> list[tuple[tuple[Any, ...], Any]]:
    """Split a multi-key command into equivalent single-key commands and replies, if possible."""
    name, rest = args[0].upper(), args[1:]
    if len(rest) < 2 or name not in _SPLITTABLE_COMMANDS:
        return [(tuple(args), observed)]
    if name == "MSET" and len(rest) % 2 == 0:
        return [((name, *pair), observed) for pair in zip(rest[::2], rest[1::2], strict=True)]
    if name == "MGET" and isinstance(observed, tuple) and len(observed) == len(rest):
        return [((name, key), (each,)) for key, each in zip(rest, observed, strict=True)]
    if name in ("DEL", "UNLINK", "EXISTS") and (not known or observed in (0, len(set(rest)))):
        return [((name, key), known and int(observed > 0)) for key in dict.fromkeys(rest)]
    return [(tuple(args), observed)]


def model_of_commands(server: str) -> RecordedCommands:
    """Return the model that predicts a server's replies, given its name and version."""
    return RecordedCommands.of(server)
