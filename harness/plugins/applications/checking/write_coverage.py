"""Finds the acknowledged writes that the model could not check.

A write is *checked* if the model tracked its keys from the write until a read, or until a later
write replaced them regardless of their values. Every other write is *unchecked*.

Even a write that the model understands can be unchecked. For example, `SADD s a` is followed by a
module command on `s` that the model does not know. The key is then unknown and any reply fits, so
only the position of the SADD shows whether it was retained.
"""

from collections import Counter
from collections.abc import (
    Callable,
    Container,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from typing import Final

import msgspec

from harness.plugins.applications.checking.execution import overwritten_keys, reads_value
from harness.plugins.applications.checking.formatting import command_name, key_text
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.replay import Replay
from harness.plugins.applications.checking.write_account import WriteAccount, has_ambiguous_error
from harness.plugins.applications.history.script_events import AMBIGUOUS_ERROR

EXISTING_DATA: Final = "existing data"
NO_FINAL_READ: Final = "a missing final read"
NO_EVIDENCE: Final = "later replies that do not show whether the write survived"


class UncheckedWrites(msgspec.Struct, kw_only=True):
    """The unchecked writes of one command that have the same reason.

    Attributes:
        command: The name of the command.
        reason: Why the writes could not be checked; usually the command that made their keys
            unknown.
        at_risk: Whether these writes are undetermined, so that a fault may have lost them.
        writes: The number of writes.
        keys: All keys on which the writes are unchecked.
    """

    command: str
    reason: str
    at_risk: bool
    writes: int
    keys: list[str]


class _UncheckedWrite(msgspec.Struct):
    """The operations of one unchecked command."""

    reason: str
    operations: list[AppOperation] = []
    keys: set[bytes] = set()


class _Writes(msgspec.Struct, kw_only=True):
    """The acknowledged writes of one database.

    Attributes:
        identities: The result of `WriteAccount.command_of` for each write, in order of reply.
        lost: The writes that are not on the surviving branch.
        undetermined: The writes that may or may not have survived.
        keys: The keys that the writes name.
        lost_keys: The keys that the lost writes name.
    """

    identities: dict[AppOperation, Hashable]
    lost: set[AppOperation]
    undetermined: set[AppOperation]
    keys: set[bytes]
    lost_keys: set[bytes]


class TrackingReplay(Replay):
    """A replay that records when and why the model loses track of the value of each key.

    Attributes:
        unknown_at: The reason why a key was unknown during an operation, by key and by the
            operation's invocation index.
        keyspace: The contents of the database.
    """

    def __init__(self, model: ServerModel, keyspace: Keyspace) -> None:
        super().__init__(model, keyspace)
        self.unknown_at: dict[bytes, dict[int, str]] = {}
        self._model, self.keyspace = model, keyspace
        # The keys that are still unknown because they had data before the run.
        self._existing = set(keyspace.unknown)
        # If data from before the run is copied to another key, that key becomes unknown too, and is
        # reported with the same reason.
        keyspace.reasons.update(dict.fromkeys(keyspace.unknown, EXISTING_DATA))

    def _after_reply(self, op: AppOperation) -> None:
        """Record why the value of each of an operation's keys was unknown, if it was."""
        unknown, reasons, now = self.keyspace.unknown, self.keyspace.reasons, self._state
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
                    if (each is op or call in now.early)
                    and key not in overwritten_keys(self._model, each)
                )

    def listing_covers(self, key: bytes) -> bool:
        """Return whether a final `KEYS *` suffices to check a key that was not read directly."""
        return not self._model.clustered or not self.keyspace.lifetime(key)

    def _unknown_reason(self, op: AppOperation, key: bytes) -> str | None:
        """Return why a key is unknown after an operation.

        Returns None if the key is unknown only because this replay could not explain a reply. The
        full search checks the key's operations in that case.
        """
        reasons, model = self.keyspace.reasons, self._model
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
        sampled_at_risk: The number of verified writes in the sample that a fault could have lost.
    """

    def __init__(self, model: ServerModel, lineage: Lineage, account: WriteAccount) -> None:
        self.written_keys = self.untraced_calls = 0
        self.unchecked_keys = Counter[str]()
        self.unchecked_replies: set[str] = set()
        self._model, self._lineage, self._account = model, lineage, account
        self.sampled_at_risk = 0
        # The next two are keyed by `WriteAccount.command_of`.
        self._is_at_risk: dict[Hashable, bool] = {}
        self._unchecked: dict[Hashable, _UncheckedWrite] = {}
        self._overwritten: dict[AppOperation, frozenset[bytes]] = {}  # a cache

    @property
    def writes_at_risk(self) -> int:
        """The number of acknowledged writes in the history that a fault could have lost."""
        return sum(self._is_at_risk.values()) + self.sampled_at_risk

    def unchecked(
        self, is_exempt: Callable[[AppOperation], bool] = lambda write: False
    ) -> list[UncheckedWrites]:
        """Return the unchecked writes, grouped by command and reason.

        Undetermined writes come first, and then the largest groups. Writes for which `is_exempt`
        returns True are omitted.
        """
        groups: dict[tuple[str, str, bool], list[set[bytes]]] = {}
        for each in self._unchecked.values():
            if not all(map(is_exempt, each.operations)):
                first = each.operations[0]
                is_undetermined = self._account.fate_of(first) == "undetermined"
                group = command_name(first.pair), each.reason, is_undetermined
                groups.setdefault(group, []).append(each.keys)
        found = [
            UncheckedWrites(
                command=command,
                reason=reason,
                at_risk=at_risk,
                writes=len(writes),
                keys=sorted({key_text(key) for keys in writes for key in keys}),
            )
            for (command, reason, at_risk), writes in groups.items()
        ]
        return sorted(found, key=lambda each: (not each.at_risk, -each.writes, each.command))

    def add(self, operations: Sequence[AppOperation], replay: TrackingReplay) -> None:
        """Add the writes of one database, using the finished replay of its surviving branch.

        The order of the `_mark` steps matters, because a write keeps the first reason it is given.
        """
        answered = sorted((op for op in operations if op.known), key=lambda op: op.ret)
        writes = self._classify_writes(answered)
        self._note_risks(writes)
        self.written_keys += len((writes.keys & replay.written) | writes.lost_keys)
        self._mark_keyless_writes(writes)
        self._mark_untracked_writes(writes, answered, replay)
        self._mark_undetermined_writes(writes, replay)
        self._mark_ambiguous_errors(operations)
        self._note_unchecked_replies(answered, replay)

    def add_sample(self, writes: Iterable[AppOperation]) -> None:
        """Count the risks of verified writes, which need no other check."""
        self.sampled_at_risk += sum(map(self._lineage.is_at_risk, writes))

    def _classify_writes(self, answered: Sequence[AppOperation]) -> _Writes:
        """Select the acknowledged writes, and find the lost and the undetermined writes."""
        account = self._account
        identities = {op: each for op in answered if (each := account.command_of(op)) is not None}
        lost = set(filter(account.is_discarded, identities))
        return _Writes(
            identities=identities,
            lost=lost,
            undetermined={op for op in identities if account.fate_of(op) == "undetermined"},
            keys={key for op in identities for key in op.keys},
            lost_keys={key for op in lost for key in op.keys},
        )

    def _note_risks(self, writes: _Writes) -> None:
        """Record which writes a fault could have lost.

        A lost or undetermined write was at risk even if its time is outside every risk window.
        """
        for op, identity in writes.identities.items():
            is_affected = op in writes.lost or op in writes.undetermined
            self._is_at_risk[identity] = is_affected or self._lineage.is_at_risk(op)

    def _mark_keyless_writes(self, writes: _Writes) -> None:
        """Mark the unmodelled writes that name no key, because no read of a key can check them."""
        for op, identity in writes.identities.items():
            if op.f == "other" and not op.keys and op not in writes.lost:
                self._mark_unchecked(op, identity, command_name(op.pair), ())

    def _mark_untracked_writes(
        self, writes: _Writes, answered: Sequence[AppOperation], replay: TrackingReplay
    ) -> None:
        """Mark the surviving writes whose key the model did not track until a read or overwrite.

        A `KEYS *` after a key's last operation can stand in for the read.
        """
        listed_at = max((op.call for op in answered if op.value.args == ("KEYS", "*")), default=-1)
        surviving = (op for op in answered if op not in writes.lost)
        for key, history in _since_last_flush(surviving, writes.keys).items():
            found = self._unchecked_writes_to_key(
                key,
                history,
                replay.unknown_at.get(key, {}),
                is_read=listed_at > history[-1].call and replay.listing_covers(key),
            )
            unchecked = [(op, reason) for op, reason in found if op in writes.identities]
            for op, reason in unchecked:
                self._mark_unchecked(op, writes.identities[op], reason, [key])
            if unchecked:  # a key counts once, with the reason of its newest unchecked write
                _, newest_reason = unchecked[0]
                self.unchecked_keys[newest_reason] += 1

    def _mark_undetermined_writes(self, writes: _Writes, replay: TrackingReplay) -> None:
        """Mark the writes for which neither a position nor a reply shows whether they survived.

        If one of a write's keys was unknown during or after the write, the cause of that is the
        more useful reason.
        """
        for op in writes.undetermined:
            causes = (
                reason
                for key in sorted(op.keys)
                for call, reason in replay.unknown_at.get(key, {}).items()
                if call >= op.call
            )
            self._mark_unchecked(op, writes.identities[op], next(causes, NO_EVIDENCE), op.keys)

    def _mark_ambiguous_errors(self, operations: Sequence[AppOperation]) -> None:
        """Mark the operations whose error reply does not show which writes took effect."""
        for op in filter(has_ambiguous_error, operations):
            identity = self._account.command_of(op)
            self._is_at_risk[identity] = self._lineage.is_at_risk(op)
            self._mark_unchecked(op, identity, AMBIGUOUS_ERROR, op.keys)

    def _note_unchecked_replies(
        self, answered: Sequence[AppOperation], replay: TrackingReplay
    ) -> None:
        """Record the untraced script calls, and the replies that the model accepted unchecked.

        The model accepts any reply to a command that it skips, or to a read of an unknown key.
        """
        on_unknown_keys = {call for calls in replay.unknown_at.values() for call in calls}
        self.untraced_calls += sum(
            op.f == "script" and self._model.trace_of(op.value.args) is None for op in answered
        )
        self.unchecked_replies |= replay.keyspace.skipped
        self.unchecked_replies.update(
            command_name(op.pair) for op in answered if op.call in on_unknown_keys and op.is_read
        )

    def _mark_unchecked(
        self, write: AppOperation, identity: Hashable, reason: str, keys: Iterable[bytes]
    ) -> None:
        """Count a write as unchecked on `keys`. The first reason for a write wins."""
        found = self._unchecked.setdefault(identity, _UncheckedWrite(reason))
        found.operations.append(write)
        found.keys.update(keys)

    def _unchecked_writes_to_key(
        self,
        key: bytes,
        history: Sequence[AppOperation],
        unknown_at: Mapping[int, str],
        *,
        is_read: bool,
    ) -> Iterator[tuple[AppOperation, str]]:
        """Yield the unchecked writes to a key, newest first, each with the reason.

        Args:
            key: The key.
            history: The answered operations on the key, in the order of their replies.
            unknown_at: The reason why the key was unknown during an operation, by invocation index.
            is_read: Whether a key listing checked the key after these operations.
        """
        # Walking backwards: the reason why the model loses track of the key after the current
        # operation.
        cause = None
        for op in reversed(history):
            if op.call in unknown_at:
                cause, is_read = unknown_at[op.call], False
            elif op.is_read and not is_read:
                is_read = not cause or reads_value(self._model, op, key)
            if is_read and not unknown_at:
                return
            if op.f == "read":
                continue
            if not is_read:
                yield op, cause or NO_FINAL_READ
            if op not in self._overwritten:
                self._overwritten[op] = overwritten_keys(self._model, op)
            if key in self._overwritten[op]:
                return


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
