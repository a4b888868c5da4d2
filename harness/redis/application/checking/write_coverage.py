"""Finds the acknowledged writes whose loss the checker would not have noticed.

A write is *checked* if the model tracked its keys from the write until a read. It is *overwritten*
if a later write replaced the key regardless of its value, so that nothing was left to lose. Every
other write is *unchecked*.

Even a write that the model understands can be unchecked. For example, `SADD s a` is followed by a
module command on `s` that the model does not know. The key is then unknown and any reply fits, so
the loss of the SADD would go unnoticed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.durability.write_risk import RiskWindow
from harness.history.columns import OPEN
from harness.history.recorded_commands import group_of
from harness.history.script_events import AMBIGUOUS_ERROR
from harness.redis.application.checking.execution import UndoSpan
from harness.redis.application.checking.formatting import command_name, is_error, key_text
from harness.redis.application.checking.hidden_losses import completed_in_window, hidden_losses
from harness.redis.application.checking.invisible_writes import invisible_writes, unread_metadata
from harness.redis.application.checking.loss_effects import LostWrite, overwrites
from harness.redis.application.checking.model import Keyspace, ServerModel
from harness.redis.application.checking.moved_writes import moved_writes
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.replay import Replay
from harness.redis.application.checking.transfers import carries_data
from harness.redis.application.recording.command_classes import KEYLESS

EXISTING_DATA: Final = "existing data"
NO_FINAL_READ: Final = "a missing final read"
UNCHECKED_READ: Final = "a script that read the value and could not be interpreted to its end"


class UncheckedWrites(msgspec.Struct, kw_only=True):
    """The unchecked writes of one command that have the same reason.

    Attributes:
        command: The name of the command.
        reason: Why the writes could not be checked; usually the command that made their keys
            unknown.
        at_risk: Whether a fault could have lost these writes.
        writes: The number of writes.
        keys: All keys on which the writes are unchecked.
    """

    command: str
    reason: str
    at_risk: bool
    writes: int
    keys: list[str]


class TrackingReplay(Replay):
    """A replay that records when and why the model loses track of the value of each key.

    Attributes:
        unknown_at: The reason why a key was unknown during an operation, by key and by the
            operation's invocation index.
        initially_unknown: The keys that may have had a value before the first operation.
    """

    def __init__(self, model: ServerModel, keyspace: Keyspace) -> None:
        super().__init__(model, keyspace)
        self.unknown_at: dict[bytes, dict[int, str]] = {}
        self._model, self._keyspace = model, keyspace
        self.initially_unknown = frozenset(keyspace.unknown)
        # The keys that are still unknown because they had data before the run.
        self._existing = set(keyspace.unknown)
        # If data from before the run is copied to another key, that key becomes unknown too, and is
        # reported with the same reason.
        keyspace.reasons.update(dict.fromkeys(keyspace.unknown, EXISTING_DATA))
        self._order: list[AppOperation] = []

    def _finalize(self, spans: Sequence[UndoSpan]) -> None:
        """Append the operations that can no longer be reordered to the execution order."""
        self._order += (op for span in spans for op in span.done)

    def order(self) -> list[AppOperation]:
        """Return the executed operations in the order of their execution."""
        return [*self._order, *(op for span in self._state.spans for op in span.done)]

    def _after_reply(self, op: AppOperation) -> None:
        """Record why the value of each of an operation's keys was unknown, if it was."""
        unknown, reasons, now = self._keyspace.unknown, self._keyspace.reasons, self._state
        if op.whole:
            self._existing &= unknown
            for key in reasons.keys() - unknown:
                del reasons[key]
        for key in op.keys if unknown or reasons or self._existing else ():
            if key in unknown:
                if reason := self._unknown_reason(op, key):
                    self.unknown_at.setdefault(key, {})[op.call] = reason
            elif reason := reasons.pop(key, EXISTING_DATA if key in self._existing else None):
                # The key is known again. A write in flight may have made it unknown just before.
                self._existing.discard(key)
                self.unknown_at.setdefault(key, {}).update(
                    (call, reason)
                    for call, each in now.in_flight[key].items()
                    if (each is op or call in now.early) and not overwrites(self._model, each, key)
                )

    @property
    def skipped(self) -> set[str]:
        """The commands with at least one reply that the model did not check."""
        return self._keyspace.skipped

    def is_partial(self, op: AppOperation) -> bool:
        """Return whether an operation has a script that was not interpreted to its end."""
        return op.is_scripted and any(run and run[1] for _, run in self._script_runs(op))

    def commands_of(self, op: AppOperation) -> list[Sequence[bytes]]:
        """Return the commands that an operation executed.

        A script call is replaced by the script's own commands, if they are known.
        """
        encoded = self._model.encoded
        if not op.is_scripted:
            return [*map(encoded, op.value.commands)]
        runs = self._script_runs(op)
        return [each for args, run in runs for each in (run[0] if run else [encoded(args)])]

    def _script_runs(self, op: AppOperation) -> list[tuple[Any, Any]]:
        """Pair each command of an operation with the record of the script that it ran, or None.

        For the records, see `Keyspace.script_runs`.
        """
        runs, times = self._keyspace.script_runs, op.value.times
        return [(args, runs.get((args, times))) for args in op.value.commands]

    def counts_records(self) -> bool:
        """Return whether the model checks how many ids a stream stores for idempotent XADD."""
        return self._keyspace.counts_records()

    def exists(self, key: bytes) -> bool:
        """Return whether a key exists at the end, or may exist."""
        return bool(self._keyspace.lifetime(key))

    def ignore_scripts_after_loss(self, operations: Iterable[AppOperation]) -> None:
        """Count the scripts and reads after the first unexplained reply as checked after all.

        This replay lost track of their keys' values because of a lost write, but the separate
        search for lost writes did check them.
        """
        first = min((op.ret for op in self.unexplained), default=OPEN)
        followed = (op for op in operations if op.is_read or (op.is_scripted and op.f != "other"))
        for op in followed:
            for key in op.keys if op.ret >= first else ():
                self.unknown_at.get(key, {}).pop(op.call, None)

    def listing_covers(self, key: bytes) -> bool:
        """Return whether a final `KEYS *` suffices to check a key that was not read directly."""
        return not self._model.clustered or not self._keyspace.lifetime(key)

    def _unknown_reason(self, op: AppOperation, key: bytes) -> str | None:
        """Return why a key is unknown after an operation.

        Returns None if the key is unknown only because this replay could not explain a reply. The
        full search checks the key's operations in that case.
        """
        reasons, model = self._keyspace.reasons, self._model
        if key in self._existing:
            return reasons.get(key, EXISTING_DATA)
        if key not in reasons and not op.is_read and not op.is_scripted:
            empty = model.keyspace()
            empty.execute(op.f, op.value, op.known)
            if key in empty.reasons:
                reasons[key] = empty.reasons[key]
        return reasons.get(key)


class WriteCoverage:
    """Counts the checked and unchecked acknowledged writes of a history, database by database.

    Attributes:
        written_keys: The number of keys with acknowledged writes.
        untraced_calls: The number of answered script calls whose commands were not observed.
        unchecked_keys: The number of keys with unchecked writes, by reason.
        unchecked_replies: The names of the commands with a reply that was not compared with the
            model's reply.
    """

    def __init__(self, model: ServerModel, windows: Sequence[RiskWindow]) -> None:
        self.written_keys = self.untraced_calls = 0
        self.unchecked_keys = Counter[str]()
        self.unchecked_replies: set[str] = set()
        self._model, self._windows = model, windows
        self._last_risk = max((window.visible_at for window in windows), default=0)
        # For each write, the time from which a read would reveal its loss; None if no fault could
        # have lost it.
        self._visible_at: dict[Hashable, int | None] = {}
        # (command name, reason, keys) of each unchecked write, by an id of the client's command.
        self._unchecked: dict[Hashable, tuple[str, str, set[bytes]]] = {}
        # Maps the invocation index of each unchecked write to an id of the client's command. One
        # command, such as FLUSHALL, may be recorded as several operations.
        self._identities: dict[int, Hashable] = {}
        # The operations of each unchecked write, by the same id.
        self._operations: dict[Hashable, set[AppOperation]] = {}

    @property
    def writes(self) -> int:
        return len(self._visible_at)

    @property
    def writes_at_risk(self) -> int:
        """The number of acknowledged writes that a fault could have lost."""
        return sum(time is not None for time in self._visible_at.values())

    def unchecked(
        self,
        lost: Iterable[LostWrite] = (),
        is_exempt: Callable[[AppOperation], bool] = lambda write: False,
    ) -> list[UncheckedWrites]:
        """Return the writes whose loss would go unnoticed, grouped by command and reason.

        Writes that a fault could have lost come first, and then the largest groups. A write that is
        reported in `lost` counts as checked on the keys on which it was lost. Writes for which
        `is_exempt` returns True are omitted.
        """
        lost_keys: dict[Hashable, set[bytes]] = {}
        for each in lost:
            lost_keys.setdefault(self._identities.get(each.write.call), set()).update(each.keys)
        groups: dict[tuple[str, str, bool], list[set[bytes]]] = {}
        for identity, (command, reason, keys) in self._unchecked.items():
            if all(map(is_exempt, self._operations[identity])):
                continue
            if identity not in lost_keys or not keys <= lost_keys[identity]:
                group = command, reason, self._visible_at[identity] is not None
                groups.setdefault(group, []).append(keys - lost_keys.get(identity, set()))
        found = [
            UncheckedWrites(
                command=command, reason=reason, at_risk=at_risk, writes=len(writes),
                keys=sorted({key_text(key) for keys in writes for key in keys}),
            )
            for (command, reason, at_risk), writes in groups.items()
        ]  # fmt: skip
        return sorted(found, key=lambda each: (not each.at_risk, -each.writes, each.command))

    def add(self, operations: Sequence[AppOperation], replay: TrackingReplay) -> None:
        """Add the writes of one database, using the finished replay of its operations."""
        answered = sorted((op for op in operations if op.known), key=lambda op: op.ret)
        writes = dict(_with_command_identities(op for op in answered if self._is_write(op)))
        visible_at = {op: self._loss_visible_at(op) for op in writes}
        for op, identity in writes.items():
            self._visible_at[identity] = visible_at[op]
            if op.f == "other" and not op.keys:
                self._mark_unchecked(op, identity, command_name(op.pair), ())
        written = {key for op in writes for key in op.keys}
        self.written_keys += len(written & replay.written)
        listed_at = max((op.pair.invoke.time for op in answered if _lists_all_keys(op)), default=-1)
        keys_with_unchecked_writes, commands = set[bytes](), _CommandsByKey(self._model, replay)
        unread: dict[AppOperation, dict[bytes, str]] = {}
        for key, history in _since_last_flush(answered, written).items():
            unknown_at = replay.unknown_at.get(key, {})
            is_listed = listed_at > history[-1].pair.invoke.time and replay.listing_covers(key)
            executed = [(op, commands.commands_on(op, key)) for op in history]
            reasons: dict[AppOperation, str] = {}
            if self._windows and replay.exists(key):
                reasons.update(unread_metadata(self._model, key, executed, visible_at.get))
            read_at = listed_at if is_listed else -1
            for op, reason in self._unchecked_writes_to_key(key, history, unknown_at, read_at):
                reasons[op] = unread.setdefault(op, {})[key] = reason
            reasons.update(invisible_writes(executed, replay.counts_records))
            unchecked = [(op, reason) for op, reason in reasons.items() if op in writes]
            for op, reason in unchecked:
                self._mark_unchecked(op, writes[op], reason, [key])
            self.unchecked_keys.update(reason for _, reason in unchecked[:1])
            keys_with_unchecked_writes.update([key] if unchecked else ())
        for op, hidden, reason in (
            *((*each, UNCHECKED_READ) for each in self._hidden_losses(writes, replay).items()),
            *self._moved_writes(visible_at, unread, replay),
        ):
            self._mark_unchecked(op, writes[op], reason, hidden)
            self.unchecked_keys.update(reason for _ in hidden - keys_with_unchecked_writes)
            keys_with_unchecked_writes |= hidden
        for op in filter(_has_ambiguous_error, operations):
            self._visible_at[op.call] = self._loss_visible_at(op)
            self._mark_unchecked(op, op.call, AMBIGUOUS_ERROR, op.keys)
        calls = {call for unknown_at in replay.unknown_at.values() for call in unknown_at}
        self.untraced_calls += sum(
            op.f == "script" and self._model.trace_of(op.value.args) is None for op in answered
        )
        self.unchecked_replies |= replay.skipped
        self.unchecked_replies.update(
            command_name(op.pair) for op in answered if op.call in calls and op.is_read
        )

    def _is_write(self, op: AppOperation) -> bool:
        """Return whether an operation is an acknowledged write.

        A transaction or traced script that executed only reads is not a write.
        """
        if not _is_acknowledged_write(op):
            return False
        if op.f not in ("exec", "script"):
            return True
        model = self._model
        for args in op.value.commands:
            trace = model.trace_of(args)
            for command in [args] if trace is None else trace:
                encoded = model.encoded(command)
                use = model.key_access_of(encoded)
                if encoded[0].upper() not in KEYLESS if use is None else use[0]:
                    return True
        return False

    def _mark_unchecked(
        self, write: AppOperation, identity: Hashable, reason: str, keys: Iterable[bytes]
    ) -> None:
        """Count a write as unchecked on `keys`.

        If it is marked several times, the first reason wins.
        """
        self._identities[write.call] = identity
        self._operations.setdefault(identity, set()).add(write)
        first = command_name(write.pair), reason, set[bytes]()
        self._unchecked.setdefault(identity, first)[2].update(keys)

    def _loss_visible_at(self, write: AppOperation) -> int | None:
        """Return the time in ns from which a read would reveal a write's loss.

        Returns None if no fault could have lost the write.
        """
        done = write.pair.done
        assert done is not None, "it was acknowledged"
        # A fault can lose data from another database whenever it can lose the writes that produced
        # it.
        inherits = carries_data(write)
        times = [
            window.visible_at
            for window in self._windows
            if window.start <= done.time
            and (inherits or (done.time < window.end and window.node in (None, done.node)))
        ]
        return max(times, default=None)

    def _hidden_losses(
        self, writes: Iterable[AppOperation], replay: TrackingReplay
    ) -> Mapping[AppOperation, frozenset[bytes]]:
        """Return the writes whose loss a script may hide, with their keys.

        This concerns the writes that a fault could have lost, and the scripts that the model could
        not interpret to their end.
        """
        order = replay.order() if self._windows else []
        partial = set(filter(replay.is_partial, order))
        at_risk = {
            op: windows
            for op in (writes if partial else ())
            if (windows := [window for window in self._windows if completed_in_window(window, op)])
        }
        return hidden_losses(
            self._model, order, partial=partial, at_risk=at_risk, commands_of=replay.commands_of,
            unknown=replay.initially_unknown,
        )  # fmt: skip

    def _moved_writes(
        self,
        visible_at: Mapping[AppOperation, int | None],
        unread: Mapping[AppOperation, Mapping[bytes, str]],
        replay: TrackingReplay,
    ) -> Iterator[tuple[AppOperation, frozenset[bytes], str]]:
        """Yield the writes whose data moved to an uncheckable key before a read verified it.

        Only writes that a fault could have lost count. Each result is (write, the key that it
        wrote, reason).
        """
        if not self._windows or not (unread or replay.unknown_at):
            return
        order = replay.order()
        last_gap = {key: max(gaps.items()) for key, gaps in replay.unknown_at.items() if gaps}
        unanswered = {
            op: {key: gap[1] for key in op.keys if (gap := last_gap.get(key)) and gap[0] > op.call}
            for op in order
            if not op.known and op.f != "read"
        }
        writes = {
            op for op in order if op in visible_at or op in unanswered or _is_undelivered_write(op)
        }

        def checks_value(read: AppOperation, key: bytes) -> bool:
            is_known = read.call not in replay.unknown_at.get(key, ())
            return is_known and _reads_value(self._model, read, key)

        for op, key, reason, read_at in moved_writes(
            self._model, order, writes=writes, unchecked={**unread, **unanswered},
            commands_of=replay.commands_of, exists=replay.exists, checks_value=checks_value,
        ):  # fmt: skip
            since = visible_at.get(op)
            if since is not None and (read_at < since or _may_only_set_ttl(op)):
                yield op, frozenset([key]), reason

    def _unchecked_writes_to_key(
        self,
        key: bytes,
        history: Sequence[AppOperation],
        unknown_at: Mapping[int, str],
        read_at: int,
    ) -> Iterator[tuple[AppOperation, str]]:
        """Yield the unchecked writes to a key, newest first, each with the reason.

        Args:
            key: The key.
            history: The answered operations on the key, in the order of their replies.
            unknown_at: The reason why the key was unknown during an operation, by invocation index.
            read_at: The time in ns of a key listing that checked the key after these operations, or
                -1.
        """
        # Walking backwards: the reason why the model loses track of the key after the current
        # operation.
        cause = None
        for op in reversed(history):
            if op.call in unknown_at:
                cause, read_at = unknown_at[op.call], -1
            elif op.is_read and read_at < 0 and (not cause or _reads_value(self._model, op, key)):
                read_at = op.pair.invoke.time
            if not unknown_at and read_at >= self._last_risk:
                return
            if op.f == "read":
                continue
            if read_at < (self._loss_visible_at(op) or 0) or (cause and _may_only_set_ttl(op)):
                yield op, cause or NO_FINAL_READ
            # The earlier writes were overwritten, so their loss would not matter. An unconfirmed
            # write does not count, because it may be lost together with them.
            if overwrites(self._model, op, key) and not op.is_unconfirmed:
                return


class _CommandsByKey:
    """Finds the commands that operations, and their scripts, executed on a key."""

    def __init__(self, model: ServerModel, replay: TrackingReplay) -> None:
        self._model, self._replay = model, replay
        self._cache: dict[AppOperation, dict[bytes, list[Sequence[bytes]]]] = {}

    def commands_on(self, op: AppOperation, key: bytes) -> Sequence[Sequence[bytes]]:
        if len(op.keys) == 1:
            return self._replay.commands_of(op)
        if op not in self._cache:
            by_key = self._cache[op] = {}
            for command in self._replay.commands_of(op):
                use = self._model.key_access_of(command)
                for each in op.keys if use is None else use[1]:
                    by_key.setdefault(each, []).append(command)
        return self._cache[op].get(key, ())


def _has_ambiguous_error(op: AppOperation) -> bool:
    """Return whether a script's error reply may be its own result, returned after it wrote."""
    done = op.pair.done
    return not op.known and done is not None and (done.error or "").startswith(AMBIGUOUS_ERROR)


def _is_acknowledged_write(op: AppOperation) -> bool:
    """Return whether an answered operation may have written, and the application got the reply."""
    name, reply = op.value.name, op.value.reply
    if op.f == "read" or name.upper().endswith("_RO") or op.pair.done is None:
        return False
    aborted = op.f == "exec" and reply is None
    failed = op.f == "write" and is_error(reply)
    return not (aborted or failed or _is_undelivered_write(op))


def _is_undelivered_write(op: AppOperation) -> bool:
    """Return whether the server answered a write, but the application did not get the reply."""
    return op.f != "read" and op.is_undelivered


def _with_command_identities(
    writes: Iterable[AppOperation],
) -> Iterator[tuple[AppOperation, Hashable]]:
    """Yield each write with an identity that is equal for all operations of the same command.

    A command that involves several databases, or all keys, is recorded as several operations, but
    must be counted once.
    """
    seen = Counter[Hashable]()
    for op in writes:
        if op.whole or op.f == "other":
            command = op.pair.invoke.time, op.connection, op.value.args
            command_in_group = command, repr(group_of(op.pair))
            seen[command_in_group] += 1
            yield op, (command, seen[command_in_group])
        else:
            yield op, op.call


def _since_last_flush(
    answered: Iterable[AppOperation], keys: Container[bytes]
) -> dict[bytes, list[AppOperation]]:
    """Return, for each of `keys`, its operations since the last FLUSHALL or FLUSHDB."""
    found: dict[bytes, list[AppOperation]] = {}
    for op in answered:
        if op.whole:
            found.clear()
        for key in op.keys:
            if key in keys:
                found.setdefault(key, []).append(op)
    return found


def _lists_all_keys(op: AppOperation) -> bool:
    return op.value.args == ("KEYS", "*")


def _may_only_set_ttl(op: AppOperation) -> bool:
    """Return whether a write may have changed only a TTL, which reading the value would miss."""
    name = command_name(op.pair)
    return op.f != "write" or "EXPIRE" in name or name.endswith(("PERSIST", "GETEX"))


def _reads_value(model: ServerModel, read: AppOperation, key: bytes) -> bool:
    """Return whether the reply to a read shows the whole value of a key."""
    keyspace = model.keyspace(read.keys)
    keyspace.execute(read.f, read.value, True)
    return key not in keyspace.unknown
