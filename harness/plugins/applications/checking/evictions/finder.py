"""Finds, during a replay, the replies that are correct if evictable keys had vanished.

Such an operation is marked with those keys, so that every later execution of it drops them first.
"""

from bisect import bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import combinations, islice
from typing import Any, Final, NamedTuple

import msgspec

from harness.plugins.applications.checking.evictions.key_histories import (
    KeyHistories,
    deletes_several_keys,
)
from harness.plugins.applications.checking.evictions.periods import Periods
from harness.plugins.applications.checking.execution import Savepoint, overwritten_keys, try_execute
from harness.plugins.applications.checking.formatting import is_error
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.search import connected_key_components
from harness.plugins.applications.history.eviction_marks import EvictionMarks, marked
from harness.plugins.applications.history.script_events import LIBRARIES_KEY

MAX_SUBSETS: Final = 64  # of the keys of one command; beyond that, the search takes over
COUNTING_COMMANDS: Final = frozenset({"DEL", "EXISTS", "TOUCH", "UNLINK"})
_WHOLE_VALUE_COMMANDS: Final = frozenset({"GET", "MSET", "SET"})


class Vanished(msgspec.Struct, eq=False):
    """A key that disappeared although no command deleted it and it had not expired.

    Attributes:
        shown: The operation whose reply shows the disappearance.
        absent_at: The invocation index of the last operation that left the key absent, or -1.
        suspects: If the reply does not identify the key, all keys that it may be.
        is_charged: False if another entry may stand for the same eviction.
    """

    key: bytes
    shown: AppOperation
    has_ttl: bool
    absent_at: int = -1
    suspects: tuple[bytes, ...] = ()
    is_charged: bool = True

    @property
    def candidates(self) -> tuple[bytes, ...]:
        return self.suspects or (self.key,)


class KeyState(NamedTuple):
    """`expires_ms` is when a key expires at the latest; 0 if the key is absent."""

    expires_ms: int
    has_ttl: bool


class _Explanation(NamedTuple):
    """The evictions that an operation's reply implies.

    Attributes:
        vanished: The keys that exist in the model, but that the server must have evicted.
        returned: The evicted keys that must be back, because this server lacks their eviction.
        is_complete: Whether there are such keys, and they explain the whole reply.
    """

    vanished: list[Vanished]
    returned: list[bytes]
    is_complete: bool


class EvictionFinder:
    """Explains replies by evictions in one replay.

    Attributes:
        vanished: The disappearances, in the order of the replies.
        protected: The state of each key of --must-keep after each reply, by invocation index.
    """

    def __init__(
        self,
        model: ServerModel,
        periods: Periods,
        guessed: Container[AppOperation],
        must_keep: Callable[[bytes], bool],
        operations: Sequence[AppOperation],
        keyspace: Keyspace,
    ) -> None:
        """`guessed` are the writes among `operations` that a fork may have lost."""
        self.vanished: list[Vanished] = []
        self.protected: dict[bytes, dict[int, KeyState]] = {}
        self._model, self._periods, self._keyspace = model, periods, keyspace
        self._guessed, self._must_keep, self._operations = guessed, must_keep, operations
        self._intact_at: dict[bytes, int] = {}  # no earlier eviction explains the key's absence
        self._absent_after: dict[bytes, AppOperation] = {}
        self._last_write: dict[bytes, AppOperation] = {}
        # For each key, the operation that last showed its eviction, and its contents before that.
        self._evicted: dict[bytes, tuple[AppOperation, Any]] = {}
        self._kept_until: dict[int, int] = {}  # by epoch, the invocation of its last kept write
        for op in operations:
            op.value = marked(op.value, None)  # an earlier replay may have assumed other losses
            if op.known and op.may_change_data and op not in guessed:
                self._kept_until[op.epoch] = op.call

    def after_reply(self, op: AppOperation) -> None:
        is_current = not (op in self._guessed or self._periods.lineage.is_after_replacement(op))
        is_intact = is_current and op.value.name.upper() in _WHOLE_VALUE_COMMANDS
        for key in op.keys:
            if self._must_keep(key):
                state = KeyState(self._keyspace.lifetime(key), self._has_ttl(key))
                self.protected.setdefault(key, {})[op.call] = state
            if op.may_change_data:
                self._last_write[key] = op
                if op not in self._guessed:
                    self._evicted.pop(key, None)  # the eviction survived with this write
            if not self._keyspace.lifetime(key):
                self._absent_after[key] = op
            elif is_intact and not is_error(op.value.reply):
                self._intact_at[key] = op.pair.invoke.time

    def key_count_error(self, op: AppOperation) -> tuple[int, int]:
        """Return how many keys without a TTL the server may lack, and how many may be back."""
        periods = [self._periods.all[n] for n in self._periods.before(op, (), has_ttl=False)]
        end = max((each.until for each in periods), default=-1)
        times = [t for key in self._keyspace.keys if (t := self._intact_at.get(key, 0)) <= end]
        since = min(times, default=0)
        evicted = sum(each.keys or len(times) for each in periods if each.until >= since)
        returned = sum(self.may_return(shown, op) for shown, _ in self._evicted.values())
        return min(evicted, len(times)), returned

    def evictable(self, op: AppOperation, keys: Iterable[bytes]) -> list[bytes]:
        """Return the existing keys that a server may have evicted before an operation."""
        keyspace = self._keyspace
        allowed = [self._periods.allow(op, (), has_ttl=each) for each in (False, True)]
        return [
            key
            for key in sorted(keys)
            if keyspace.lifetime(key) and key not in keyspace.unknown and key != LIBRARIES_KEY
            if allowed[self._has_ttl(key)]
        ]

    def may_return(self, evicted_at: AppOperation, op: AppOperation) -> bool:
        """Return whether the primary of `op` may lack the eviction that `evicted_at` showed."""
        epoch = evicted_at.epoch
        return op.epoch != epoch and self._kept_until.get(epoch, -1) < evicted_at.ret

    def explains(self, op: AppOperation, execute: Callable[[AppOperation], bool]) -> bool:
        """Mark and execute an operation if evictions explain its reply; return whether they do.

        `execute` may reorder concurrent operations, and changes nothing if the reply does not fit.
        """
        vanished, returned, _ = self._explanation(op, is_stale=False)
        contents = {each.key: (op, self._keyspace.copy(each.key)) for each in vanished}
        # A key may also be missing because the operation preceded the write that created it.
        older = [each for each in vanished if not self._overlaps_last_write(op, each.key)]
        for chosen in [vanished] if len(older) == len(vanished) else [older, vanished]:
            keys = frozenset(each.key for each in chosen)
            others = frozenset(k for each in chosen if not each.is_charged for k in each.suspects)
            op.value = marked(op.value, EvictionMarks(keys, frozenset(returned), others))
            if (keys or returned) and execute(op):
                self.vanished += chosen
                self._evicted.update((key, contents[key]) for key in keys)
                return True
        op.value = marked(op.value, None)
        return False

    def _overlaps_last_write(self, op: AppOperation, key: bytes) -> bool:
        return key not in self._last_write or self._last_write[key].ret > op.call

    def explains_stale(self, read: AppOperation) -> bool:
        """Return whether a replaced primary's reply may fit, given that it evicts on its own."""
        vanished, _, is_complete = self._explanation(read, is_stale=True)
        writes = {key: self._last_write.get(key, read) for key in self.evictable(read, read.keys)}
        # It cannot have evicted a write of its successor.
        own = [key for key in writes if self._periods.lineage.descends_from(read, writes[key])]
        if is_complete:
            return all(each.key in own for each in vanished)
        # A write may have concealed an eviction, and no search covers these reads.
        return any(key not in overwritten_keys(self._model, writes[key]) for key in own)

    def _explanation(self, op: AppOperation, *, is_stale: bool) -> _Explanation:
        """Find keys that must vanish or return for a reply to fit, preferring few keys.

        Each independent part of the operation is explained separately, by the first subset of its
        keys that fits. `is_stale` says that the reply may come from a replaced primary.
        """
        vanished, returned, is_complete = list[Vanished](), list[bytes](), True
        for part in independent_parts(self._model, op):
            present = self._keys_that_may_vanish(op, part.keys, is_stale=is_stale)
            absent = self._keys_that_may_return(op, part.keys, is_stale=is_stale)
            fitting = (s for s in self._subsets(part, present, absent) if self._fits(part, s))
            if (keys := next(fitting, None)) is None:
                is_complete = False
                continue
            suspects = tuple(present) if len(keys) < len(present) else ()
            # If another key was evicted instead, a later reply shows that and is charged for it.
            is_guess = bool(suspects) and _is_arbitrary_choice(part, keys, alternatives=fitting)
            for key in keys:
                if key in absent:
                    returned.append(key)
                else:
                    vanished.append(self._vanished(key, op, suspects, is_charged=not is_guess))
        return _Explanation(vanished, returned, is_complete and bool(vanished or returned))

    def _keys_that_may_vanish(
        self, op: AppOperation, keys: Iterable[bytes], *, is_stale: bool
    ) -> list[bytes]:
        """Return the existing keys whose eviction could explain an operation's reply.

        If a read has several candidates, those that the next operation still finds are ruled out.
        That does not hold for a replaced primary, which evicts on its own.
        """
        present = self.evictable(op, keys)
        if len(present) > 1 and op.is_read and not is_stale:
            return [key for key in present if not self._is_found_next(op, key)]
        return present

    def _keys_that_may_return(
        self, op: AppOperation, keys: Iterable[bytes], *, is_stale: bool
    ) -> list[bytes]:
        """Return the evicted keys that the server of an operation may still have.

        A failover can lose an eviction, and a replaced primary may lack any eviction of another
        epoch.
        """
        absent = []
        for key in sorted(keys):
            if key in self._evicted and not self._keyspace.lifetime(key):
                shown, _ = self._evicted[key]
                if self.may_return(shown, op) or (is_stale and shown.epoch != op.epoch):
                    absent.append(key)
        return absent

    def _vanished(
        self, key: bytes, shown: AppOperation, suspects: tuple[bytes, ...], *, is_charged: bool
    ) -> Vanished:
        """Describe a key's disappearance. It counts as having a TTL if any suspect has a TTL."""
        last_absence = self._absent_after.get(key)
        return Vanished(
            key=key,
            shown=shown,
            has_ttl=any(map(self._has_ttl, suspects or [key])),
            absent_at=last_absence.call if last_absence else -1,
            suspects=suspects,
            is_charged=is_charged,
        )

    @cached_property
    def _histories(self) -> KeyHistories:
        return KeyHistories(self._model, self._operations)

    def _is_found_next(self, read: AppOperation, key: bytes) -> bool:
        """Return whether the next operation on a key shows that the key outlasted a read."""
        history = self._histories.by_key[key]
        at = bisect_right(history, read.call, key=lambda op: op.call)
        return any(
            not self._model.keyspace(op.keys - {key}).execute(op.f, marked(op.value, None), True)
            for op in history[at : at + 1]
            if op.known and op.epoch == read.epoch
            if self._histories.is_sequential(key, read.call, op.ret)
        )

    def _subsets(
        self, op: AppOperation, present: Sequence[bytes], absent: Sequence[bytes]
    ) -> Iterator[Sequence[bytes]]:
        if op.value.name.upper() in COUNTING_COMMANDS and type(op.value.reply) is int:
            existing = sum(self._keyspace.lifetime(key) > op.value.ended_ms for key in op.keys)
            live = [key for key in present if self._keyspace.lifetime(key) > op.value.ended_ms]
            yield live[: max(0, existing - op.value.reply)]
        keys = [*present, *absent]
        subsets = (each for size in range(len(keys) + 1) for each in combinations(keys, size))
        yield from islice(subsets, MAX_SUBSETS)

    def _fits(self, op: AppOperation, keys: Iterable[bytes]) -> bool:
        """Return whether a reply fits if existing `keys` vanish, and absent `keys` return."""
        keyspace = self._keyspace
        savepoint, lapsed = Savepoint(keyspace, op.keys), keyspace.lapsed
        for key in keys:
            if keyspace.lifetime(key):
                keyspace.expire([key])
            else:
                keyspace.restore_keys({key: self._evicted[key][1]})
        fits = try_execute(keyspace, op)
        savepoint.undo_last()
        keyspace.lapsed = lapsed
        return fits

    def _has_ttl(self, key: bytes) -> bool:
        return bool(self._keyspace.maybe_expired_keys([key], 0, None))


def _is_arbitrary_choice(
    op: AppOperation, keys: Sequence[bytes], alternatives: Iterable[Sequence[bytes]]
) -> bool:
    """Return whether a later reply may show that other keys were evicted instead of `keys`.

    `alternatives` are the other subsets that fit the reply. They are costly, and are read last.
    """
    if not keys:
        return False
    if deletes_several_keys(op):  # all candidates are gone, so no later reply tells them apart
        return False
    if op.value.name.upper() in COUNTING_COMMANDS:  # a count does not identify the missing keys
        return True
    return not all(map(set(keys).issubset, alternatives))


def independent_parts(model: ServerModel, op: AppOperation) -> Iterator[AppOperation]:
    args, reply = op.value.args, op.value.reply
    if len(op.keys) < 2:
        yield op
    elif op.value.name.upper() == "MGET" and isinstance(reply, tuple):
        # The general case takes quadratic time, and caches read many keys at once.
        for arg, each in dict(zip(args[1:], reply, strict=False)).items():
            value = op.value._replace(args=("MGET", arg), reply=(each,))
            keys = frozenset(model.keys_of(op.f, value.args))
            yield msgspec.structs.replace(op, value=value, keys=keys)
    else:
        groups = connected_key_components([op], op.keys, model)
        for _, parts in sorted(groups, key=lambda group: min(group[0])):
            yield from parts


type NewFinder = Callable[[Sequence[AppOperation], Keyspace], EvictionFinder]
