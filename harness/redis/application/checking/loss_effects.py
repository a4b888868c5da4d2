"""Finds the lost writes that matter to the application, and how their loss changed each key.

A lost write is harmless if its effect would have vanished anyway: an element that was pushed and
then popped, a field that was overwritten, or a key that expired. To exclude such writes, the lost
operations are re-executed while tracking which writes determine each field, element, value and TTL.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from harness.checkers.durability.loss_groups import Change, Effect
from harness.redis.application.checking.formatting import is_error
from harness.redis.application.checking.model import Keyspace, ServerModel
from harness.redis.application.checking.operations import AppOperation

# Tags with which `ServerModel.differences` says what changed in a key: its TTL, a consumer group or
# a pending entry. A tag stands alone, or is the first item of a tuple.
TTL_PART: Final = "deadline"
GROUP_PART: Final = "group"
PENDING_PART: Final = "pending"
# Commands that add to the existing value, so that the earlier writes still matter. Commands that
# change bytes or bits within a value are not listed, because they may replace exactly what an
# earlier write set.
ACCUMULATING_COMMANDS: Final = frozenset(
    {"APPEND", "DECR", "DECRBY", "HINCRBY", "HINCRBYFLOAT", "INCR", "INCRBY", "INCRBYFLOAT",
     "ZINCRBY"}
)  # fmt: skip


class KeyLoss(NamedTuple):
    """How a key differs because writes were lost. Times are Unix milliseconds.

    Attributes:
        expected_until: When the key would have expired with the writes; 0 if they deleted it.
        actual_until: When the key expires without the writes; 0 if it is absent.
        change: The kind of difference while the key exists both with and without the writes.
        oldest: The first acknowledged write since which the key has differed, even if another lost
            write replaced its effect.
    """

    expected_until: int
    actual_until: int
    change: Change
    oldest: AppOperation | None = None

    def effect_at(self, time_ms: int) -> Effect | None:
        """Return how the loss appears to a read at `time_ms`; None if the key is absent by then
        both with and without the lost writes.
        """
        expected, actual = time_ms < self.expected_until, time_ms < self.actual_until
        if expected and actual:
            return self.change
        return "missing" if expected else "came-back" if actual else None


class LostWrite(NamedTuple):
    """An acknowledged write that was lost.

    Attributes:
        write: The lost write.
        shown: The first operation that reveals the loss.
        losses: How each key still differed at that moment; empty if the write's effect is unknown.
    """

    write: AppOperation
    shown: AppOperation
    losses: Mapping[bytes, KeyLoss] = {}

    @property
    def keys(self) -> Iterable[bytes]:
        """The keys that the loss affects. A flush names no keys, so the revealing read's keys are
        used instead.
        """
        return self.losses or self.write.keys or self.shown.keys

    @property
    def oldest(self) -> AppOperation:
        """The earliest of this write and the lost writes whose effect it replaced."""
        earlier = (loss.oldest for loss in self.losses.values() if loss.oldest is not None)
        return min([self.write, *earlier], key=lambda op: op.ret)


def visible_losses(losses: Mapping[bytes, KeyLoss], op: AppOperation) -> dict[bytes, KeyLoss]:
    """Return the losses that were still observable when `op` completed, omitting keys that would
    have expired regardless.
    """
    return {
        key: loss for key, loss in losses.items() if loss.effect_at(op.value.ended_ms) is not None
    }


class _KeyPart:
    """A field, member, element, value or TTL of a key, with the lost writes that determine it.

    Attributes:
        writes: The lost writes that make this part differ from its original value.
        oldest: The first acknowledged write since the part last had its original value.
    """

    def __init__(self, before: Any) -> None:
        self.writes: list[AppOperation] = []
        self.oldest: AppOperation | None = None
        # The original value. For a list element, this is instead the net change in its number of
        # occurrences.
        self._before = before
        self._value = before

    def change(self, op: AppOperation, difference: Any, *, adds: bool) -> None:
        """Record that a write changed this part of the key.

        Args:
            op: The write.
            difference: (old value, new value), or the change in a list element's number of
                occurrences.
            adds: Whether the write adds to the value, as INCR does, so that earlier writes still
                matter.
        """
        self._value = None if type(difference) is int else difference[1]
        if type(difference) is int:
            self._change_occurrences(op, difference)
        elif difference[1] == self._before:
            self.writes = []
        # The loss of an unacknowledged write is not a violation, so such a write must not displace
        # the earlier writes.
        elif adds or not op.is_acknowledged:
            self.writes.append(op)
        else:
            self.writes = [op]
        if not self.writes:
            self.oldest = None
        elif self.oldest is None and op.is_acknowledged:
            self.oldest = op

    def repeat(self, op: AppOperation, difference: Any) -> None:
        """Attribute this part to `op` too, if `op` alone would have given it its current value."""
        if type(difference) is not int and difference[1] == self._value and op not in self.writes:
            self.change(op, difference, adds=True)

    def _change_occurrences(self, op: AppOperation, delta: int) -> None:
        """Record that a write added or removed occurrences of a list element.

        A push and a pop of the same element cancel out, so neither is reported as lost.
        """
        before, self._before = self._before, self._before + delta
        cancelled = min(abs(before), abs(delta)) if before * delta < 0 else 0
        del self.writes[:cancelled]
        self.writes += [op] * (abs(delta) - cancelled)


class _KeyChanges:
    """The changes that the lost operations made to a key."""

    def __init__(self, model: ServerModel, keyspace: Keyspace, key: bytes, absent: Any) -> None:
        """Start tracking a key from its current value in `keyspace`.

        `absent` is the snapshot of a key that does not exist, which represents the key after it
        expires.
        """
        self._model, self._keyspace, self._key, self._absent = model, keyspace, key, absent
        self._first = self._current = keyspace.copy(key)
        self._initial_expires_at = self._expires_at = keyspace.lifetime(key)
        self._last_write: AppOperation | None = None
        self._parts: dict[Hashable, _KeyPart] = {}
        self._has_unacknowledged_write = False

    def attribute_repeated_effects(self, op: AppOperation) -> None:
        """Attribute to an acknowledged write the effects that earlier lost writes already had.

        A retry of `SET order paid` changes nothing, but its loss is a violation even if the first
        attempt may be lost. The same holds for a write to several keys, since each key has its own
        rules for data loss.
        """
        is_repetition = len(op.keys) > 1 and op is not self._last_write
        if not self._parts or not (self._has_unacknowledged_write or is_repetition):
            return
        alone = self._model.keyspace(op.keys - {self._key})
        alone.restore_keys({self._key: self._first})
        alone.execute(op.f, op.value._replace(reply=None), False)
        differences = self._model.differences(self._first, alone.copy(self._key))
        for name, difference in (differences or {}).items():
            if name in self._parts:
                self._parts[name].repeat(op, difference)

    def update(self, op: AppOperation) -> None:
        """Record that the key changed or expired during an operation."""
        after = self._keyspace.copy(self._key)
        # A read changes a key only by deleting it when it has expired.
        expired = op.is_read or 0 < self._expires_at <= op.value.called_ms
        if expired and self._last_write is not None:
            self._record_change(self._last_write, self._absent, adds=False)
        if not op.is_read:
            self._record_change(op, after, adds=_adds_to_value(self._model, op, self._key))
            self._expires_at = self._keyspace.lifetime(self._key)

    def _record_change(self, op: AppOperation, after: Any, *, adds: bool) -> None:
        """Attribute to `op` each part of the key that differs between the current snapshot and
        `after`."""
        differences = self._model.differences(self._current, after)
        self._current = after
        if differences is None:
            # The value is unknown, so no difference can be attributed to a write.
            self._parts.clear()
        elif differences:
            self._last_write = op
            self._has_unacknowledged_write |= not op.is_acknowledged
        for name, difference in (differences or {}).items():
            # The name None means that only the order of a list changed. Skip it, because each
            # element is tracked separately.
            if name is None:
                continue
            if name not in self._parts:
                self._parts[name] = _KeyPart(0 if type(difference) is int else difference[0])
            self._parts[name].change(op, difference, adds=adds)

    def writes(self) -> list[AppOperation]:
        """Return the writes that still have an effect."""
        found = [op for part in self._parts.values() for op in part.writes]
        if not found and self._last_write and self._model.differences(self._first, self._current):
            return [self._last_write]  # The list has the same elements in another order.
        return found

    def loss(self) -> KeyLoss:
        """Return how the key differs with and without the lost writes."""
        differences = self._model.differences(self._first, self._current) or {}
        firsts = (part.oldest for part in self._parts.values() if part.oldest is not None)
        return KeyLoss(
            self._expires_at,
            self._initial_expires_at,
            _classify_change(differences),
            min(firsts, key=lambda op: op.ret, default=None),
        )


def _classify_change(differences: Mapping[Hashable, Any]) -> Change:
    """Classify the differences between a key without the lost writes and with them."""
    kinds = {part[0] if isinstance(part, tuple) else part for part in differences}
    if kinds == {TTL_PART}:
        return "ttl-reverted"
    if kinds == {PENDING_PART} and all(expected is None for _, expected in differences.values()):
        return "pending-again"
    if kinds and kinds <= {GROUP_PART, PENDING_PART}:
        return "group-reverted"
    return "reverted"


def effective_lost_writes(
    model: ServerModel,
    keyspace: Keyspace,
    execute: Callable[[AppOperation], object],
    lost: Iterable[AppOperation],
) -> list[tuple[AppOperation, dict[bytes, KeyLoss]]]:
    """Return the acknowledged writes that still have an effect after all the lost operations.

    Each write comes with the keys that it affects, and how each of those keys differs.

    Args:
        model: The model of the server.
        keyspace: The state without the lost operations. On return, it includes their effects.
        execute: Executes an operation in the keyspace.
        lost: The lost operations, in order of execution.
    """
    keys: dict[bytes, _KeyChanges] = {}
    absent = model.keyspace().copy(b"")
    for op in lost:
        for key in keyspace.keys if op.whole else op.keys:
            if key not in keys:
                keys[key] = _KeyChanges(model, keyspace, key, absent)
        keyspace.written.clear()
        execute(op)
        for key in keyspace.written:
            if key in keys:
                keys[key].update(op)
        if _may_repeat_a_write(op):
            for key in op.keys:
                keys[key].attribute_repeated_effects(op)
    found: dict[AppOperation, dict[bytes, KeyLoss]] = {}
    for key, changes in keys.items():
        if writes := [op for op in changes.writes() if op.known]:
            loss = changes.loss()
            for op in writes:
                found.setdefault(op, {})[key] = loss
    return list(found.items())


def _may_repeat_a_write(op: AppOperation) -> bool:
    """Return whether an acknowledged operation may request a state that already holds.

    A pop that returns nothing requests no state. It only observes an earlier write.
    """
    reply = op.value.reply
    is_failed = is_error(reply) or (op.f == "exec" and reply is None)
    is_write = op.f not in ("read", "other") and "POP" not in op.value.name.upper()
    return op.is_acknowledged and is_write and not is_failed


def overwrites(model: ServerModel, op: AppOperation, key: bytes) -> bool:
    """Return whether an operation replaces a key regardless of its value."""
    reply = op.value.reply
    if op.whole:
        return True
    if op.f in ("read", "other") or (op.f == "exec" and reply is None) or is_error(reply):
        return False
    if op.known and any(model.replaced_key(*each) == key for each in op.value.results):
        return True
    # Start with the key unknown. It becomes known only if the operation ignores the previous value.
    keyspace = model.keyspace(op.keys)
    keyspace.execute(op.f, op.value._replace(reply=None), False)
    return key not in keyspace.unknown


def _adds_to_value(model: ServerModel, op: AppOperation, key: bytes) -> bool:
    """Return whether an operation adds to the existing value of a key, as INCR and APPEND do."""
    commands = op.value.commands
    return any(
        str(each[0]).upper() in ACCUMULATING_COMMANDS and key in model.keys_of("write", each)
        for each in commands
    )
