"""A mutable model of a database, built by replaying an application's commands.

A linearizability search backtracks, so `CommandModel` copies and hashes changed values. Most
histories need no search, and updating in place makes a command as cheap as on a server. The search
runs its steps in a keyspace of copies, so both use the same rules.

After an unobserved nondeterministic effect or an unsupported command, a key is `unknown`: any reply
is accepted until a command determines its whole value. Keys that may predate the recording are also
unknown. For example:

    SADD s a b    -> 2           s is {a, b}
    SPOP s        -> (no reply)  s is unknown, since either member may be gone
    SCARD s       -> 1           accepted without a check; s is still unknown
    SMEMBERS s    -> [b]         s is known again, as {b}
    SISMEMBER s a -> 1           an incorrect reply
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.plugins.applications.history.eviction_marks import MarkedCommand
from harness.plugins.applications.models.commands import COMMAND_RULES, modelled_commands
from harness.plugins.applications.models.expiry import (
    may_have_expired_fields,
    run_with_expiring_fields,
)
from harness.plugins.applications.models.key_listings import listing_differences
from harness.plugins.applications.models.nondeterminism import (
    destination_keys_of,
    rejects_arguments,
)
from harness.plugins.applications.models.streams import is_refused_in_script
from harness.plugins.applications.models.unknown_keys import run_on_unknown_keys
from harness.plugins.applications.models.watch_rules import keys_ignored_by_watch
from harness.redis.command_table import FLUSHES, KEY_LISTINGS
from harness.redis.history.recorded_commands import RecordedCommand
from harness.redis.resp import Command, Error
from harness.redis.version import Version
from targets.engine.execution import Call
from targets.engine.frozen_state import UncertainExpiry, copy_value
from targets.engine.history_encoding import argument_bytes, command_bytes
from targets.engine.models.base import UNUSED_RNG, WATCH, recorded_reply
from targets.engine.models.protocol import NEVER_MS, SentCommand
from targets.engine.models.replies import (
    TTL_REPLY_UNITS_MS,
    is_error,
    reply_agrees,
)
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.table import find
from targets.engine.values import Hash, Value

OTHER: Final = "other"  # the operation type of a command that the model does not support
# Error codes that depend on the data alone, and can therefore be checked. A server may refuse any
# command with any other error.
_DATA_ERROR_CODES: Final = frozenset({"WRONGTYPE", "BUSYGROUP", "NOGROUP", "BUSYKEY"})
Keys = Collection[bytes]
Times = tuple[int, int | None]  # the times of the call and of the reply, in Unix milliseconds
# the number that identifies a WATCH in the history, and its keys
Watch = tuple[str, frozenset[bytes]]


def to_history_args(command: Command) -> tuple[Any, ...]:
    """Return a command as a history stores it."""
    return tuple(map(_decode_argument, command))


def _decode_argument(argument: bytes) -> Any:
    try:
        return argument.decode()
    except UnicodeDecodeError:
        return (argument.decode("latin-1"),)


class KeySnapshot(NamedTuple):
    """A snapshot of a key's value (None if absent) and expiry time."""

    value: Value | None
    end: int | None
    unknown: bool


class ScriptRun(NamedTuple):
    """What the model learned when it last executed a recorded EVAL, FCALL or similar call.

    Attributes:
        commands: The commands that the script is known to have executed.
        is_partial: The script was not interpreted to its end, so its commands' results are
            unchecked.
    """

    commands: Sequence[Command]
    is_partial: bool


class Keyspace:
    """The model's database, which executes recorded operations and checks their replies.

    Attributes:
        state: The keys and their values.
        unknown: Keys that may have any value.
        watches: The keys of each WATCH, by its number.
        broken: The WATCHes invalidated by a write.
        written: The keys that changed.
        used: Previous values of undeclared keys that scripts used. The caller clears it.
        reasons: For each key, the last command that could not be modelled.
        lapsed: The number of expired keys.
        clustered: Whether the server is a cluster, in which KEYS and SCAN list only one node's
            keys.
        shared: Whether keys may exist that no operation has used.
        has_unnamed_keys: Whether an unmodelled operation may have created keys that no operation
            names.
    """

    def __init__(
        self,
        version: Version,
        slack_ms: int,
        unknown: Iterable[bytes] = (),
        watches: Iterable[Watch] = (),
        broken: Iterable[str] = (),
    ) -> None:
        """Create an empty keyspace. `slack_ms` is the tolerated clock error."""
        self.state = State(sharded=True, version=version)
        self.unknown = set(unknown)
        self.watches = dict(watches)
        self.broken = set(broken)
        self.written: set[bytes] = set()
        self.used: dict[bytes, KeySnapshot] = {}
        self.reasons: dict[bytes, str] = {}
        self.skipped: set[str] = set()  # names of commands with at least one unchecked reply
        self.script_runs: dict[tuple[Any, Times], ScriptRun] = {}  # by arguments and times
        # The last command whose reply was compared, and the reply that the model predicted.
        self.expected: tuple[Any, Any] | None = None
        self.lapsed = 0
        self.clustered = False
        self.shared = False
        self.has_unnamed_keys = False
        self.commands = modelled_commands(version)
        self.fields_expire = version.since((7, 4), (9, 0))
        self._shortest = version.since((7, 2), (7, 2))
        self.slack_ms = slack_ms

    # --- operations

    def execute(self, f: str, value: RecordedCommand, known: bool) -> bool:
        """Execute an operation and return whether its reply is correct.

        After an incorrect reply, the values of the keys that it wrote are unreliable.
        """
        words, seen, called, returned = value
        if type(value) is MarkedCommand:
            self.expire(value.marks.evicted)
            self.forget(key for key in value.marks.returned if key not in self.state.values)
        if f == OTHER:
            self.forget(map(argument_bytes, value.changed_keys), str(words[0]).upper())
            self.has_unnamed_keys = True
            return True
        times = called, returned
        if words[0] == WATCH:
            self.watches[value.watch_number] = frozenset(command_bytes(words[2:]))
            return True
        if words[0] in FLUSHES:
            self.clear()
            return True
        if words[0] != "EXEC":
            return self.run(words, seen, known, times)
        if known and seen is None:  # a server may always abort a transaction
            return True
        for number in value.watches:
            self.watches.pop(number, None)
            if known and number in self.broken:
                return False
            self.broken.discard(number)
        commands = value.commands
        replies = seen if known else (None,) * len(commands)
        if not isinstance(replies, tuple | list) or len(replies) != len(commands):
            return False
        return all(
            self.run(command, reply, known, times)
            for command, reply in zip(commands, replies, strict=True)
        )

    def maybe_expired_keys(
        self, keys: Keys | None, called: int, returned: int | None
    ) -> list[bytes]:
        """Return the keys whose expiry interval overlaps a command's execution.

        Such a key may or may not have expired. If `keys` is None, all keys are considered.
        """
        ends = self.state.expires
        if not ends:
            return []
        last = NEVER_MS if returned is None else returned
        found = []
        for key in ends if keys is None else keys:
            end = ends.get(key)
            if isinstance(end, UncertainExpiry) and end > called and end.earliest <= last:
                found.append(key)
        return found

    def expire(self, keys: Iterable[bytes]) -> None:
        """Remove expired keys.

        WATCHes stay valid, because the keys may have expired before they were watched.
        """
        for key in keys:
            if key in self.state.values:
                self.state.drop(key)
                self.written.add(key)
                self.lapsed += 1

    def forget(self, keys: Iterable[bytes], why: str = "") -> None:
        """Mark the values of keys as unknown, and stop checking the WATCHes on them.

        `why` names the command that could not be modelled.
        """
        for key in keys:
            if why:
                self.reasons[key] = why
            if key in self.state.values:
                self.state.drop(key)
            self.unknown.add(key)
            self.written.add(key)
            for number in [
                number for number, watched_keys in self.watches.items() if key in watched_keys
            ]:
                del self.watches[number]

    @property
    def keys(self) -> list[bytes]:
        """The keys that exist, or may exist."""
        return [*self.state.values, *self.unknown]

    def clear(self) -> None:
        """Delete all keys.

        WATCHes on unknown keys stay valid, because those keys may have been absent.
        """
        self.written.update(self.keys)
        gone = list(self.state.values)
        self.state.clear()
        self.unknown.clear()
        self.break_watches(gone)

    # --- listings

    def listing_mismatches(
        self, words: Any, seen: Any, unverified: Collection[bytes] = ()
    ) -> list[tuple[bytes, bool]]:
        """Return (key, is listed) for each key that KEYS, SCAN or RANDOMKEY wrongly lists or omits.

        The unknown keys in `unverified` are returned whether they are listed or omitted.
        """
        if words[0] not in KEY_LISTINGS or is_error(seen):
            return []
        ignored = self.unknown.difference(unverified) if unverified else self.unknown
        found = [*listing_differences(words, seen, self.state.values, ignored)]
        if unverified:
            if_present = listing_differences(words, seen, unverified, ())
            found += [(key, False) for key, is_listed in if_present if not is_listed]
        return [
            (key, is_listed)
            for key, is_listed in found
            if (self._is_certainly_absent(key) if is_listed else not self.clustered)
        ]

    def _is_certainly_absent(self, key: bytes) -> bool:
        """Return whether a key that the model does not store is certainly absent on the server."""
        return not self.has_unnamed_keys and (not self.shared or key in self.written)

    def is_possible_key_count(self, seen: int, unsure: Collection[bytes]) -> bool:
        """Return whether the database can have `seen` keys.

        The keys in `unsure` may or may not exist. Expired keys count until the server removes them.
        """
        values, ends = self.state.values, self.state.expires
        if seen == len(values) or self.clustered or self.shared or self.has_unnamed_keys:
            return True
        certain_count = sum(
            key not in unsure and key not in ends and not (type(value) is Hash and value.ends)
            for key, value in values.items()
        )
        uncertain_count = len({key for key in unsure if key not in values} | self.unknown)
        return certain_count <= seen <= len(values) + uncertain_count + self.lapsed

    # --- saving and restoring keys

    def copy(self, key: bytes) -> KeySnapshot:
        """Return a snapshot of a key for `restore_keys`."""
        value = self.state.values.get(key)
        value_copy = None if value is None else copy_value(value)
        return KeySnapshot(value_copy, self.state.expires.get(key), key in self.unknown)

    def size(self, key: bytes) -> int:
        """Return the number of elements that `copy` must copy."""
        value = self.state.values.get(key)
        return 0 if value is None or type(value) is bytes else len(value)

    def until(self, key: bytes) -> int:
        """Return the earliest time at which a key can expire."""
        end = self.state.expires.get(key, NEVER_MS)
        return end.earliest if isinstance(end, UncertainExpiry) else end

    def lifetime(self, key: bytes) -> int:
        """Return a key's earliest expiry time.

        The result is 0 if the key is absent, and NEVER_MS if the key may have no TTL.
        """
        if key not in self.state.values and key not in self.unknown:
            return 0
        return NEVER_MS if self.state.expires.get(key, 0) >= NEVER_MS else self.until(key)

    def restore_keys(self, copies: Mapping[bytes, KeySnapshot]) -> None:
        """Restore keys from their snapshots."""
        state = self.state
        for key, (value, end, unknown) in copies.items():
            if key in state.values:
                state.drop(key)
            if value is not None:
                state.put(key, copy_value(value))
            if end is not None:
                state.expires[key] = end
            (self.unknown.add if unknown else self.unknown.discard)(key)

    # --- commands

    def run(self, words: Any, seen: Any, known: bool, times: Times) -> bool:
        """Execute one command; return whether its recorded reply is correct.

        Args:
            words: The command, as a history file encodes it.
            seen: The recorded reply.
            known: False if the command was executed but no reply was recorded.
            times: The times of the call and of the reply.
        """
        command = command_bytes(words)
        entry = find(self.commands, command)
        if entry is None or not entry.has_valid_arity(command):
            if not is_error(seen):  # any argument may be a key
                named = [word for word in command[1:] if word in self.state.values]
                self.forget({*command[1:2], *named}, str(words[0]).upper())
                self.has_unnamed_keys = True
            return True
        if is_error(seen) and seen[0][1] not in _DATA_ERROR_CODES:
            return True
        try:
            keys = entry.keys_of(command)
        except Error:
            return True
        ends = self.state.expires
        if ends:
            self.expire([key for key in keys if ends.get(key, NEVER_MS) <= times[0]])
        sent = SentCommand(entry, command, words, keys, seen, known, *times)
        if self.unknown and not self.unknown.isdisjoint(keys):
            return run_on_unknown_keys(self, sent)
        if self.fields_expire:
            for key in keys:
                if may_have_expired_fields(self.state.values.get(key), sent):
                    return run_with_expiring_fields(self, sent)
        rule = COMMAND_RULES.get(entry.name)
        return self.check(sent) if rule is None else rule(self, sent)

    def check_by_rule(self, sent: SentCommand) -> bool:
        """Check a command's reply with its entry in `COMMAND_RULES`, or else with the engine.

        Expired hash fields are not handled here.
        """
        if not self.unknown.isdisjoint(sent.keys):
            return run_on_unknown_keys(self, sent)
        return COMMAND_RULES.get(sent.entry.name, Keyspace.check)(self, sent)

    def apply(self, command: Command, times: Times) -> None:
        """Execute a command of a script without knowing its reply."""
        entry = find(self.commands, command)
        if entry is not None and entry.name in FLUSHES:
            self.clear()
        elif entry is not None and entry.write:
            if not is_refused_in_script(self, command):
                self.run(to_history_args(command), None, False, times)
        elif entry is not None and entry.name == "PFCOUNT" and len(command) == 2:
            # PFCOUNT caches its result in the key, except in a read-only script and on a node that
            # has just become a replica.
            strings = [key for key in command[1:] if isinstance(self.state.values.get(key), bytes)]
            self.forget(strings, "PFCOUNT in a script")

    def accept_unchecked(self, sent: SentCommand) -> bool:
        """Accept a command that cannot be checked; the keys that it may write become unknown."""
        self.skipped.add(sent.entry.name)
        if sent.entry.write and not is_error(sent.seen):
            self.forget_effect(sent, sent.entry.name)
        return True

    def forget_effect(self, sent: SentCommand, why: str) -> None:
        """Mark the keys that a write may have changed as unknown.

        The keys stay known if the reply shows that the write deleted its destination.
        """
        name = sent.entry.name
        keys = destination_keys_of(name, sent.keys)
        self.forget(keys, why)
        if sent.known and sent.seen == 0 and (name.endswith("STORE") or name == "SORT"):
            self.unknown.difference_update(keys)  # an empty result deletes the destination

    def check(
        self,
        sent: SentCommand,
        matches: Callable[[Any, Any], bool] | None = None,
        *,
        time_ms: int | None = None,
        may_change_nothing: bool = False,
    ) -> bool:
        """Execute a command in the engine; return whether its recorded reply is correct.

        Args:
            sent: The command.
            matches: Compares the engine's reply with the recorded reply, if neither is an error.
            time_ms: The engine's clock; by default the time of the call.
            may_change_nothing: The server may not have written, so the command invalidates no
                WATCH.
        """
        name, seen = sent.entry.name, sent.seen
        tolerance_ms = (
            self.expiry_uncertainty_ms(sent.keys) + sent.duration_ms
            if name in TTL_REPLY_UNITS_MS
            else 0
        )
        watch_exempt_keys: Keys = ()
        if self.watches:
            watch_exempt_keys = (
                sent.keys
                if may_change_nothing
                else keys_ignored_by_watch(name, sent.keys, self.state)
            )
        context = Context(sent.called if time_ms is None else time_ms, UNUSED_RNG)
        call = Call(self.state, self.commands, context)
        reply = call.run(sent.command)
        if call.writes:
            self.record_writes(call.writes, sent.duration_ms, watch_exempt_keys)
        if isinstance(reply, Error):
            if rejects_arguments(name, reply, known=sent.known):
                return self.accept_unchecked(sent)
            matches = None
        if not sent.known:
            return True
        self.expected = sent.words, (expected := self.to_history_reply(sent.words, reply))
        if matches is None or is_error(seen):
            return reply_agrees(name, expected, seen, tolerance_ms)
        return matches(expected, seen)

    def to_history_reply(self, words: Any, reply: Any) -> Any:
        """Convert a reply of the engine to the form that histories store."""
        return recorded_reply(words, reply, shortest=self._shortest)

    # --- what has changed

    def record_writes(
        self, keys: Collection[bytes], lasted: int, same: Collection[bytes] = ()
    ) -> None:
        """Record writes to keys, and invalidate their WATCHes.

        An expiry time that the command has just set is widened to an interval.

        Args:
            lasted: The duration of the command, in milliseconds.
            same: The keys whose WATCHes stay valid.
        """
        ends = self.state.expires
        for key in keys:
            end = ends.get(key)
            if end is not None and type(end) is not UncertainExpiry:
                slack = self.slack_ms
                ends[key] = UncertainExpiry.from_interval(end - slack, end + lasted + slack)
            if self.fields_expire and type(value := self.state.values.get(key)) is Hash:
                for field, end in value.ends.items():
                    if type(end) is not UncertainExpiry:
                        slack = self.slack_ms
                        value.ends[field] = UncertainExpiry.from_interval(
                            end - slack, end + lasted + slack
                        )
        self.written.update(keys)
        self.break_watches([key for key in keys if key not in same] if same else keys)

    def break_watches(self, keys: Collection[bytes]) -> None:
        """Invalidate every WATCH on any of the keys."""
        if self.watches:
            for number in [
                n for n, watched_keys in self.watches.items() if not watched_keys.isdisjoint(keys)
            ]:
                del self.watches[number]
                self.broken.add(number)

    def expiry_uncertainty_ms(self, keys: Keys) -> int:
        ends = [self.state.expires.get(key) for key in keys]
        return max(
            (end - end.earliest for end in ends if isinstance(end, UncertainExpiry)), default=0
        )
