"""Finds the acknowledged writes whose loss the checker would not have noticed.

A write is *checked* if the model followed its keys from the write until a read. It is *overwritten*
if a later write replaced the key regardless of its value, so that nothing was left to lose. Every
other write is *unchecked*. That includes writes that the model understands: once a later command
makes a key unknown, any reply fits, and the earlier writes to that key cannot be missed any more.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.application.checking.effects import overwrites
from harness.application.checking.formatting import command_name, is_error, key_text
from harness.application.checking.invisible_writes import invisible_writes
from harness.application.checking.model import Keyspace, ServerModel
from harness.application.checking.operations import Done
from harness.application.checking.replay import Replay
from harness.application.checking.transfers import carries_data
from harness.application.recording.values import commands_in
from harness.checkers.write_risk import RiskWindow
from harness.history.columns import OPEN

EXISTING_DATA: Final = "existing data"
NO_FINAL_READ: Final = "a missing final read"
REWRITTEN: Final = "a script that read and replaced the value, and could not be interpreted"


class UncheckedWrites(msgspec.Struct, kw_only=True):
    """The unchecked writes of one command that have the same reason.

    Attributes:
        reason: What made the keys unknown, usually the name of a command.
        at_risk: Whether a fault could have lost these writes.
        keys: All keys on which they are unchecked.
    """

    command: str
    reason: str
    at_risk: bool
    writes: int
    keys: list[str]


class TrackingReplay(Replay):
    """A replay that notes where the model loses track of keys.

    Attributes:
        unknown_at: Why a key was unknown during an operation, by key and by the operation's call.
    """

    def __init__(self, model: ServerModel, keyspace: Keyspace) -> None:
        super().__init__(model, keyspace)
        self.unknown_at: dict[bytes, dict[int, str]] = {}
        self._model, self._keyspace = model, keyspace
        self._existing = set(keyspace.unknown)

    def _replayed(self, op: Done) -> None:
        unknown, reasons, now = self._keyspace.unknown, self._keyspace.reasons, self._state
        if op.whole:
            self._existing &= unknown
            for key in reasons.keys() - unknown:
                del reasons[key]
        for key in op.keys if unknown or reasons or self._existing else ():
            if key in unknown:
                if reason := self._reason(op, key):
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
        """The commands of which the model did not compare some reply."""
        return self._keyspace.skipped

    @property
    def rewritten(self) -> Mapping[bytes, Container[Any]]:
        """By key, the script calls that read and replaced it without being interpreted."""
        return self._keyspace.rewritten

    def ignore_scripts_after_loss(self, operations: Iterable[Done]) -> None:
        """Drop the notes on scripts and reads after the first unexplained reply. This replay gave
        up on their keys because of a loss, but the analysis of the loss followed them."""
        first = min((op.ret for op in self.unexplained), default=OPEN)
        followed = (op for op in operations if op.is_read or (op.is_scripted and op.f != "other"))
        for op in followed:
            for key in op.keys if op.ret >= first else ():
                self.unknown_at.get(key, {}).pop(op.call, None)

    def listing_covers(self, key: bytes) -> bool:
        """Return whether a final KEYS would have contradicted a key that was not read itself."""
        return not self._model.clustered or not self._keyspace.lifetime(key)

    def _reason(self, op: Done, key: bytes) -> str | None:
        """Return why a key is unknown; None if only this replay gave up on it, since the search
        then checks its operations."""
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
    """Counts the acknowledged writes of a history, one database after the other.

    Attributes:
        written_keys: The number of keys with acknowledged writes.
        untraced_calls: The number of answered script calls whose commands were not observed.
        unchecked_keys: The number of keys with unchecked writes, by reason.
        unchecked_replies: The commands of which some reply was not compared with the model's.
    """

    def __init__(self, model: ServerModel, windows: Sequence[RiskWindow]) -> None:
        self.written_keys = self.untraced_calls = 0
        self.unchecked_keys = Counter[str]()
        self.unchecked_replies: set[str] = set()
        self._model, self._windows = model, windows
        self._last_risk = max((window.visible_at for window in windows), default=0)
        self._visible_at: dict[Hashable, int | None] = {}  # of every write; None if not at risk
        self._unchecked: dict[Hashable, tuple[str, str, list[bytes]]] = {}  # command, reason, keys

    @property
    def writes(self) -> int:
        return len(self._visible_at)

    @property
    def writes_at_risk(self) -> int:
        return sum(time is not None for time in self._visible_at.values())

    def unchecked(self) -> list[UncheckedWrites]:
        """Return the unchecked writes: those at risk first, then the most frequent commands."""
        groups: dict[tuple[str, str, bool], list[list[bytes]]] = {}
        for identity, (command, reason, keys) in self._unchecked.items():
            at_risk = self._visible_at[identity] is not None
            groups.setdefault((command, reason, at_risk), []).append(keys)
        found = [
            UncheckedWrites(
                command=command, reason=reason, at_risk=at_risk, writes=len(writes),
                keys=sorted({key_text(key) for keys in writes for key in keys}),
            )
            for (command, reason, at_risk), writes in groups.items()
        ]  # fmt: skip
        return sorted(found, key=lambda each: (not each.at_risk, -each.writes, each.command))

    def add(self, operations: Sequence[Done], replay: TrackingReplay) -> None:
        """Count the operations on one database after they were replayed."""
        answered = sorted((op for op in operations if op.known), key=lambda op: op.ret)
        writes = dict(_identities(filter(_is_acknowledged_write, answered)))
        for op, identity in writes.items():
            self._visible_at[identity] = self._loss_visible_at(op)
            if op.f == "other" and not op.keys:
                self._unchecked.setdefault(identity, (name := command_name(op.pair), name, []))
        written = {key for op in writes for key in op.keys}
        self.written_keys += len(written & replay.written)
        listed_at = max((op.pair.invoke.time for op in answered if _lists_all(op)), default=-1)
        for key, history in _since_last_flush(answered, written).items():
            unknown_at = replay.unknown_at.get(key, {})
            is_listed = listed_at > history[-1].pair.invoke.time and replay.listing_covers(key)
            found = self._unchecked_on(key, history, unknown_at, listed_at if is_listed else -1)
            reasons = dict(found) | dict(invisible_writes(history))
            if rewriting := replay.rewritten.get(key):
                reasons |= dict.fromkeys(self._hidden(key, history, rewriting), REWRITTEN)
            unchecked = [(op, reason) for op, reason in reasons.items() if op in writes]
            for op, reason in unchecked:
                self._unchecked.setdefault(writes[op], (command_name(op.pair), reason, []))
                self._unchecked[writes[op]][2].append(key)
            self.unchecked_keys.update(reason for _, reason in unchecked[:1])
        calls = {call for unknown_at in replay.unknown_at.values() for call in unknown_at}
        self.untraced_calls += sum(
            op.f == "script" and self._model.trace_of(op.value[0]) is None for op in answered
        )
        self.unchecked_replies |= replay.skipped
        self.unchecked_replies.update(
            command_name(op.pair) for op in answered if op.call in calls and op.is_read
        )

    def _loss_visible_at(self, write: Done) -> int | None:
        """Return from when a read shows whether a write survived; None if it was not at risk."""
        done = write.pair.done
        assert done is not None, "it was acknowledged"
        inherits = carries_data(write)  # the risk of the writes in the other database
        times = [
            window.visible_at
            for window in self._windows
            if window.start <= done.time
            and (inherits or (done.time < window.end and window.node in (None, done.node)))
        ]
        return max(times, default=None)

    def _hidden(self, key: bytes, history: Sequence[Done], calls: Container[Any]) -> Iterator[Done]:
        """Yield the writes at risk whose key one of the script `calls` replaced after the fault,
        before any read.

        The script's trace gives the key's new value, which fits every later read, whether the
        script computed it with or without these writes.
        """
        at_risk: dict[int, list[Done]] = {}  # by the time from which their loss is visible
        read_at: dict[str | None, int] = {}  # by node: the start of its last read
        for op in history:
            assert op.pair.done is not None, "it was answered"
            node = op.pair.done.node
            if op.is_read:
                read_at[node] = read_at.get(node, -1) if op.is_scripted else op.pair.invoke.time
                continue
            visible_at = self._loss_visible_at(op)
            if any(command[1] in calls for command in commands_in(op.value[0]) if command[1:]):
                for since in [at for at in at_risk if at <= op.pair.done.time and at != visible_at]:
                    writes = at_risk.pop(since)
                    yield from writes if read_at.get(node, -1) < since else ()
            elif at_risk and overwrites(self._model, op, key):
                at_risk.clear()
            if visible_at is not None:
                at_risk.setdefault(visible_at, []).append(op)

    def _unchecked_on(
        self, key: bytes, history: Sequence[Done], unknown_at: Mapping[int, str], read_at: int
    ) -> Iterator[tuple[Done, str]]:
        """Yield the unchecked writes to a key, the last one first, each with the reason.

        Args:
            key: The key.
            history: The answered operations on it, in the order of their replies.
            unknown_at: Why it was unknown during operations, by call.
            read_at: When a listing showed it after these operations, in ns; else -1.
        """
        cause = None  # of the next gap in what the model knows of the key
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
            if overwrites(self._model, op, key):
                return


def _is_acknowledged_write(op: Done) -> bool:
    """Return whether an answered operation may have written, and the application got the reply."""
    (name, *_), reply = op.value[:2]
    if op.f == "read" or str(name).upper().endswith("_RO") or op.pair.done is None:
        return False
    aborted = op.f == "exec" and reply is None
    failed = op.f == "write" and is_error(reply)
    return not (aborted or failed or op.pair.done.how == "unheard")


def _identities(writes: Iterable[Done]) -> Iterator[tuple[Done, Hashable]]:
    """Yield each write with a value that identifies its command. A command that involves several
    databases, or all keys, is recorded as several operations."""
    seen = Counter[Hashable]()
    for op in writes:
        if op.whole or op.f == "other":
            command = op.pair.invoke.time, op.connection, op.value[0]
            place = command, repr(op.pair.invoke.value[0])
            seen[place] += 1
            yield op, (command, seen[place])
        else:
            yield op, op.call


def _since_last_flush(answered: Iterable[Done], keys: Container[bytes]) -> dict[bytes, list[Done]]:
    """Return by key the operations that no flush has overwritten."""
    found: dict[bytes, list[Done]] = {}
    for op in answered:
        if op.whole:
            found.clear()
        for key in op.keys:
            if key in keys:
                found.setdefault(key, []).append(op)
    return found


def _lists_all(op: Done) -> bool:
    return bool(op.value[0] == ("KEYS", "*"))


def _may_only_set_ttl(op: Done) -> bool:
    """Return whether a read of the value alone could miss the loss of a write."""
    name = command_name(op.pair)
    return op.f != "write" or "EXPIRE" in name or name.endswith(("PERSIST", "GETEX"))


def _reads_value(model: ServerModel, read: Done, key: bytes) -> bool:
    """Return whether the reply to a read shows the whole value of a key."""
    keyspace = model.keyspace(read.keys)
    keyspace.execute(read.f, read.value, True)
    return key not in keyspace.unknown
