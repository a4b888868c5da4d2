"""Finds the lost writes that matter to the application, and how their loss changed each key.

The model executes the history as the application saw it: the surviving operations, and the lost
writes among them. A lost write is *superseded*, and harmless, if its effect disappears before any
reply contradicts it: the key expires, a surviving write replaces it, or other lost writes undo it.
A flush supersedes nothing, because a test suite's teardown would then hide every loss.

For example, `SET a 1` and `SET b 1` are lost, and `SET a 2` and `GET b` follow. The first write is
superseded, and the reply nil to the GET contradicts the second.

A later term that is itself lost can show the loss too. An operation whose reply the model cannot
check counts as showing it.

Undetermined writes are followed in the same way. If such a write is superseded, or the model tracks
it until a read, then it is either retained or harmless.

Whatever ends an effect is recorded as the write's witness, which `witnesses` then checks.
"""

from collections.abc import Collection, Container, Hashable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.checkers.durability.loss_groups import Change, Effect
from harness.history.columns import OPEN
from harness.plugins.applications.checking.execution import (
    Savepoint,
    execute_or_forget,
    executed_commands,
    fast_forward,
    is_partial,
    overwritten_keys,
    overwritten_unread_keys,
    try_execute,
    try_renewing_keys,
)
from harness.plugins.applications.checking.invisible_writes import InvisibleWrites, may_be_invisible
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation, as_unanswered
from harness.plugins.applications.checking.witnesses import Witness
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command

# Tags with which `ServerModel.differences` says what changed in a key: its TTL, a consumer group or
# a pending entry. A tag stands alone, or is the first item of a tuple.
TTL_PART: Final = "deadline"
GROUP_PART: Final = "group"
PENDING_PART: Final = "pending"


class KeyLoss(NamedTuple):
    """How a key differs because writes were lost. Times are Unix milliseconds.

    Attributes:
        expected_until: When the key would have expired with the writes; 0 if they deleted it.
        actual_until: When the key expires without the writes; 0 if it is absent.
        change: The kind of difference while the key exists both with and without the writes.
    """

    expected_until: int
    actual_until: int
    change: Change

    def effect_at(self, time_ms: int) -> Effect | None:
        """Return how the loss appears to a read at `time_ms`; None if the key is absent by then
        both with and without the lost writes.
        """
        expected, actual = time_ms < self.expected_until, time_ms < self.actual_until
        if expected and actual:
            return self.change
        return "missing" if expected else "came-back" if actual else None


class LostWrite(NamedTuple):
    """A lost write that was not superseded.

    Attributes:
        write: The lost write.
        shown: The first operation that met the loss; the write itself if there is none.
        losses: How each key still differed at that moment; empty if the write's effect is unknown.
        is_contradicted: Whether the reply of `shown` proves the loss.
    """

    write: AppOperation
    shown: AppOperation
    losses: Mapping[bytes, KeyLoss] = {}
    is_contradicted: bool = True

    @property
    def shown_at(self) -> int:
        """A time in ns by which the write had been lost."""
        return OPEN if self.shown is self.write else self.shown.completion_time

    @property
    def keys(self) -> Iterable[bytes]:
        """The keys that the loss affects. A flush names no keys, so the revealing read's keys are
        used instead.
        """
        return self.losses or self.write.keys or self.shown.keys


class _Trail:
    """The followed writes whose effect is still in a key.

    Attributes:
        branches: The branches of the lost writes.
        readable: The branches whose lost writes a read would show: also those of `sources`, but
            none whose effect a later lost write has replaced.
        has_unacknowledged: Whether one of the writes was not acknowledged.
        sources: The trails of the keys from which data has moved into this key.
        before: The key's snapshot before the first write; None if its value was unknown.
        is_compared: Whether `change` covers all lost writes so far.
        is_invisible: Whether reads may miss the effect of one of the writes.
        read_by: The latest read of the key, unless a write has followed it.
        later: The surviving writes that have changed the key since the first write.
    """

    def __init__(self, keyspace: Keyspace, key: bytes, *, is_known: bool = True) -> None:
        """Begin a trail. Unless `is_known`, the key has already changed."""
        self.key = key
        self.writes: list[AppOperation] = []
        self.branches: set[Hashable] = set()
        self.readable: set[Hashable] = set()
        self.has_unacknowledged = False
        self.sources: dict[_Trail, None] = {}
        self.before = keyspace.copy(key) if is_known and key not in keyspace.unknown else None
        self.actual_until = self.expected_until = keyspace.lifetime(key)
        self.change: Change = "reverted"
        self.is_compared, self.is_invisible = True, False
        self.read_by: AppOperation | None = None
        self.later: list[AppOperation] = []

    @property
    def loss(self) -> KeyLoss:
        return KeyLoss(self.expected_until, self.actual_until, self.change)

    def add(self, write: AppOperation, lifetime: int, lost_on: Hashable | None) -> None:
        """Follow a write, after which the key expires at `lifetime`. `lost_on` is its branch."""
        self.writes.append(write)
        self.expected_until, self.read_by = lifetime, None
        self.has_unacknowledged |= not write.is_acknowledged
        if lost_on is not None:
            self.branches.add(lost_on)
            self.readable.add(lost_on)
            self.is_compared = False

    def could_show_other_loss(self, op: AppOperation, branch: Hashable) -> bool:
        """Return whether an operation on a branch may observe that another branch was lost."""
        return bool(self.readable - {branch}) and self.loss.effect_at(op.value.ended_ms) is not None

    def note_surviving_write(self, write: AppOperation, lifetime: int) -> None:
        """Record a surviving write, after which the key expires at `lifetime`."""
        self.later.append(write)
        self.expected_until, self.read_by = lifetime, None
        if self.actual_until <= write.value.called_ms:  # the write has created the key
            self.actual_until = lifetime


class _Execution(NamedTuple):
    """The result of executing an operation in the model that includes the lost writes.

    Attributes:
        fits: Whether the model accepts the recorded reply.
        is_known: Whether the model knew the operation's keys both before and afterwards.
        commands: The commands that the operation executed; empty for a read.
    """

    fits: bool
    is_known: bool
    commands: Sequence[Command]


class EffectTracker:
    """Follows the effects of lost and undetermined writes through the later operations.

    Attributes:
        remaining: The followed writes that were not superseded.
        witnesses: For each followed write, what ended its effect on each key.
        unchanged: The followed writes that changed no data.
        assumed: The keys on which the history executes an unanswered write.
        untracked: The followed writes for which the model cannot tell whether they changed data.
        disputed: The replies that only the supposedly lost writes explain.
        has_assumed_renewal: Whether a lost script was assumed to have recreated an expiring key.
    """

    def __init__(
        self,
        model: ServerModel,
        unknown: Collection[bytes],
        lost: Mapping[AppOperation, Hashable],
        undetermined: Collection[AppOperation],
        unexplained: Container[AppOperation],
        reads: Mapping[AppOperation, Hashable] = {},
        *,
        retries: Container[AppOperation] = (),
        assumes_renewal: bool = True,
    ) -> None:
        """Prepare to follow the writes in `lost` and `undetermined`.

        Args:
            unknown: The keys whose initial value is unknown.
            lost: The branch of each lost write.
            unexplained: The surviving operations whose replies do not fit the surviving writes.
            reads: The branch of each operation without effect that ran on an abandoned branch.
            retries: The lost writes that stand for an unanswered attempt, whatever they returned.
            assumes_renewal: Whether a lost script near a key's expiry time found the key expired,
                if the model cannot check the script's reply.
        """
        self._reads, self._assumes_renewal = reads, assumes_renewal
        self._retries = retries
        self.has_assumed_renewal = False
        self.remaining: dict[AppOperation, LostWrite] = {}
        self.witnesses: dict[AppOperation, list[Witness]] = {}
        self.unchanged: set[AppOperation] = set()
        self.assumed: set[bytes] = set()
        self.untracked: set[AppOperation] = set()
        self.disputed: list[AppOperation] = []
        self._model, self._keyspace = model, model.keyspace(unknown)
        self._lost, self._undetermined, self._unexplained = lost, undetermined, unexplained
        self._trails: dict[bytes, _Trail] = {}
        self._executed = 0  # the number of operations that the keyspace reflects
        self._last_writes: dict[bytes, AppOperation] = {}  # only of surviving writes
        self._verified: set[AppOperation] = set()  # a final reply is consistent with these writes

    def run(self, operations: Sequence[AppOperation], actual: Keyspace, lineage: Lineage) -> None:
        """Execute operations in order. `actual` has the final contents without the lost writes."""
        invisible = InvisibleWrites(op for op in operations if op not in self._reads)
        for at, op in enumerate(operations):
            self._executed = at
            if op in self._reads:
                self._on_abandoned_read(op)
                continue
            if self._trails and op.reads_other_keys and op not in self._lost:
                self._end(list(self._trails), op, proves=False)
            if op.whole:
                self._before_flush(op, lineage)
            if op.whole and op not in self._lost and op not in self._undetermined:
                execute_or_forget(self._keyspace, op)
            elif op.whole or (op.keys and op.value.name != "WATCH"):
                self._on_operation(op, invisible)
            elif self._trails and op.known:
                self._on_listing(op)
            if op.may_change_data and op not in self._lost:
                self._last_writes |= dict.fromkeys(op.keys, op)
                self.assumed.update(() if op.known else op.keys)
        self._executed = len(operations)
        end_ms = max((op.value.ended_ms for op in operations), default=0)
        self._compare(list(self._trails))
        for key, trail in self._trails.items():
            is_verified = trail.read_by is not None and lineage.is_final(trail.read_by)
            is_verified = is_verified and key not in actual.unknown and not trail.is_invisible
            # No read shows everything, so the key is also compared with the surviving branch.
            if is_verified and trail.branches:
                is_verified = not self._model.differences(
                    actual.copy(key), self._keyspace.copy(key)
                )
            if trail.loss.effect_at(end_ms) is None:
                self._note_absence(trail)
            elif is_verified:
                self._verified.update(trail.writes)
                self._note_no_difference(trail)
            else:
                self._report(trail, None, proves=False)

    def is_kept(self, write: AppOperation) -> bool:
        """Return whether a followed write changed nothing, or a final read shows its effect."""
        return write in self.unchanged or (write in self._verified and write not in self._lost)

    def _excuse(self, writes: Iterable[AppOperation], witness: Witness) -> None:
        for write in writes:
            self.witnesses.setdefault(write, []).append(witness)

    def _note_no_difference(self, trail: _Trail, *, has_contents: bool = True) -> None:
        """Record the end of a trail whose key is the same with and without its writes."""
        key, writes, at = trail.key, trail.writes, self._executed
        contents = self._keyspace.copy(key) if has_contents else None
        # Of several later writes to a collection, prefer the last with the same field or member.
        similar = {op.value.args[1:3]: op for op in trail.later}
        for write in writes:
            by = similar.get(write.value.args[1:3]) or next(reversed(trail.later), None)
            if by is not None and by.ret > write.call:
                witness = Witness("replaced", key, by, contents=contents, at=at)
            elif len(writes) > 1:
                by = writes[0] if write is writes[-1] else writes[-1]
                witness = Witness("cancelled", key, by, contents=contents, at=at)
            elif (by := self._last_writes.get(key)) is not None:
                witness = Witness("repeated", key, by, contents=contents, at=at)
            else:  # for example, a transaction that creates a key and deletes it
                witness = Witness("cancelled", key, write, contents=contents, at=at)
            self._excuse([write], witness)

    def _note_absence(self, trail: _Trail) -> None:
        """Record the end of a trail whose key is absent both with and without its writes."""
        if expires_ms := max(trail.expected_until, trail.actual_until):
            self._excuse(trail.writes, Witness("expired", trail.key, expires_ms=int(expires_ms)))
        else:  # the latest operation may have recreated the key
            self._note_no_difference(trail, has_contents=not self._keyspace.lifetime(trail.key))

    def _on_listing(self, op: AppOperation) -> None:
        listed = self._keyspace.listing_mismatches(op.value.args, op.value.reply)
        self._end(self._written_before(op, (key for key, _ in listed)), op, proves=True)
        if op.value.args == ("KEYS", "*") and not self._model.clustered:
            for trail in self._trails.values():
                trail.read_by = op

    def _on_abandoned_read(self, read: AppOperation) -> None:
        """End the trails of other branches, unless the reply is the same with their writes."""
        keyspace, trails, branch = self._keyspace, self._trails, self._reads[read]
        keys = [
            key
            for key in (sorted(read.keys) if read.keys else trails)
            if key in trails and trails[key].could_show_other_loss(read, branch)
        ]
        if keys and not read.keys:
            mismatches = keyspace.listing_mismatches(read.value.args, read.value.reply)
            keys = sorted({key for key, _ in mismatches}.intersection(keys))
        elif keys and keyspace.unknown.isdisjoint(keys):
            savepoint = Savepoint(keyspace, read.keys)
            is_same = try_execute(keyspace, read) and self._is_interpreted(read)
            savepoint.undo_last()
            keys = [] if is_same else keys
        self._end(keys, read, proves=False)

    def _before_flush(self, flush: AppOperation, lineage: Lineage) -> None:
        """End all trails, also if the flush is lost together with their writes."""
        self._compare(list(self._trails))
        for trail in self._trails.values():
            writes = trail.writes
            trail.writes = [
                op for op in writes if op in self._lost or lineage.may_fork_between(op, flush)
            ]
            self._excuse({*writes} - {*trail.writes}, Witness("replaced", trail.key, flush))
        self._end(list(self._trails), flush, proves=False)

    def _on_operation(self, op: AppOperation, invisible: InvisibleWrites) -> None:
        """Execute an operation, and update the trails of its keys.

        A surviving operation may show or supersede the writes of the trails that it meets. A lost
        or undetermined write is itself followed, on the keys that it changes.
        """
        keyspace, trails, is_lost = self._keyspace, self._trails, op in self._lost
        is_followed = is_lost or op in self._undetermined
        keys = sorted(keyspace.keys if op.whole else op.keys)
        if is_lost:
            self._drop_harmless_trails(op, keys)
        else:
            self._compare(keys)
        met = {key: trails[key] for key in keys if key in trails}
        if is_followed:
            self._on_followed_write(op, keys, met, invisible)
        elif met:
            self._execute_on_trails(op, keys, met)
        elif op in self._unexplained:
            execute_or_forget(keyspace, op)
        else:
            fast_forward(keyspace, op)

    def _drop_harmless_trails(self, write: AppOperation, keys: Sequence[bytes]) -> None:
        """End the trails that no longer make a difference, before a lost write would extend them.

        The lost writes of an earlier branch may have cancelled out, or the key may have expired
        both with and without them. Extending such a trail would report its writes with this write.
        """
        trails, branch = self._trails, self._lost[write]
        self._compare(key for key in keys if key in trails and branch not in trails[key].branches)
        for key in trails.keys() & keys:
            trail = trails[key]
            if trail.expected_until and trail.loss.effect_at(write.value.called_ms) is None:
                self._note_absence(trails.pop(key))

    def _execute_on_trails(
        self, op: AppOperation, keys: Sequence[bytes], met: Mapping[bytes, _Trail]
    ) -> _Execution:
        """Execute an operation, and apply the result to `met`, the existing trails of its keys."""
        execution = self._execute(op, keys, met)
        if met and op not in self._lost:
            self._meet(op, met, fits=execution.fits, is_known=execution.is_known)
        self._follow_data(met, execution.commands)
        return execution

    def _execute(
        self, op: AppOperation, keys: Sequence[bytes], met: Mapping[bytes, _Trail]
    ) -> _Execution:
        """Execute an operation in the model. `keyspace.written` then has the keys that it wrote."""
        keyspace = self._keyspace
        was_known = keyspace.unknown.isdisjoint(keys)
        # A key whose value was learned from a reply seems to have expired whenever it is missing.
        without_ttl = [key for key in met if keyspace.until(key) < keyspace.lifetime(key)]
        keyspace.written.clear()
        lapsed = keyspace.lapsed
        # If a script recreated an expiring key, then the old expiry does not excuse its loss.
        is_renewed = self._assumes_renewal and op in self._lost and try_renewing_keys(keyspace, op)
        self.has_assumed_renewal |= is_renewed
        is_retry = op in self._retries and not op.is_scripted
        fits = is_renewed or execute_or_forget(keyspace, as_unanswered(op) if is_retry else op)
        self._executed += 1
        is_known = was_known and keyspace.unknown.isdisjoint(keys)
        if without_ttl:  # the operation itself may have recreated the missing key
            is_known &= keyspace.lapsed == lapsed and all(map(keyspace.lifetime, without_ttl))
        commands = [] if op.is_read else executed_commands(self._model, keyspace, op)
        return _Execution(fits, is_known, commands)

    def _on_followed_write(
        self,
        write: AppOperation,
        keys: Sequence[bytes],
        met: Mapping[bytes, _Trail],
        invisible: InvisibleWrites,
    ) -> None:
        """Execute a lost or undetermined write, and add it to the trail of each changed key."""
        keyspace, trails = self._keyspace, self._trails
        # A new trail takes a snapshot of its key, so it must be created before the write executes.
        prepared = {key: met.get(key) or _Trail(keyspace, key) for key in keys}
        old_lifetimes = {key: keyspace.lifetime(key) for key in prepared}
        execution = self._execute_on_trails(write, keys, met)
        if not _may_write_data(write):
            self.unchanged.add(write)
            return
        changed, is_known = self._changed_keys(write, met, execution), execution.is_known
        for key in self._keys_showing_other_losses(write, met, execution, changed):
            # The model's value includes writes that this write's branch lacked, so it is unusable.
            self._report(trails.pop(key), write, proves=not execution.fits)
            keyspace.forget([key])
            prepared.pop(key)
            changed, is_known = {*changed, key}, False
        if not is_known:
            self.untracked.add(write)
        if not changed:
            self.unchanged.add(write)
            self._note_repetition(write, met)
        for key in sorted(changed):
            new = prepared.get(key) or _Trail(keyspace, key, is_known=False)
            trail = trails.setdefault(key, new)
            trail.add(write, keyspace.lifetime(key), self._lost.get(write))
            trail.is_invisible |= self._may_reads_miss(
                write, execution.commands, invisible, old_lifetimes.get(key), trail.expected_until
            )

    def _note_repetition(self, write: AppOperation, met: Container[bytes]) -> None:
        """Record where a write may have changed nothing only because of an unanswered write."""
        if "POP" not in write.value.name.upper():  # see `_repeated_keys`
            for key in sorted(key for key in write.keys & self.assumed if key not in met):
                by, contents = self._last_writes[key], self._keyspace.copy(key)
                witness = Witness("repeated", key, by, contents=contents, at=self._executed)
                self._excuse([write], witness)

    def _changed_keys(
        self, write: AppOperation, met: Mapping[bytes, _Trail], execution: _Execution
    ) -> Collection[bytes]:
        """Return the keys on which a write that has just been executed must be followed.

        If its reply does not fit, the model did not see what it wrote. It is then assumed to have
        changed the keys into which it copies data, or else all its keys.
        """
        changed: Collection[bytes]
        if execution.fits:
            changed = self._keyspace.written
        else:
            changed = self._destinations(execution.commands) or write.keys
        return changed or self._repeated_keys(write, met)

    def _keys_showing_other_losses(
        self,
        write: AppOperation,
        met: Mapping[bytes, _Trail],
        execution: _Execution,
        changed: Collection[bytes],
    ) -> list[bytes]:
        """Return the keys on which a lost write may have shown the loss of another branch.

        The write's branch lacked the lost writes of other branches, but the model includes them.
        That mattered if the reply does not fit, or if a write with a position changes nothing in
        the model. It may have mattered if the model cannot check the reply.
        """
        if write not in self._lost:
            return []
        # Called in every case, because it also updates the trails of the replaced keys.
        unchecked = self._unchecked_after_other_losses(write, met, is_known=execution.is_known)
        if not execution.fits or (not changed and write.position is not None):
            return self._lost_on_other_branches(write, met)
        return unchecked

    def _may_reads_miss(
        self,
        write: AppOperation,
        commands: Sequence[Command],
        invisible: InvisibleWrites,
        old_lifetime: int | None,
        new_lifetime: int,
    ) -> bool:
        """Return whether a read of a key may fit both with and without a followed write.

        Such a read cannot verify the write. For an undetermined write, `invisible` decides which
        commands count, and whether a change of an existing key's TTL counts too.
        """
        if write in self._lost:
            return any(map(may_be_invisible, commands))
        if any(map(invisible.includes, commands)):
            return True
        if not old_lifetime or not new_lifetime:  # creating or deleting a key is not a TTL change
            return False
        return invisible.includes_ttls and new_lifetime != old_lifetime

    def _lost_on_other_branches(self, op: AppOperation, met: Mapping[bytes, _Trail]) -> list[bytes]:
        return [key for key, trail in met.items() if trail.branches - {self._lost[op]}]

    def _unchecked_after_other_losses(
        self, write: AppOperation, met: Mapping[bytes, _Trail], *, is_known: bool
    ) -> list[bytes]:
        """Return the keys on which a lost write's unchecked reply may have shown an earlier loss.

        No later reply can show that loss on the keys that the write replaces.
        """
        branch = self._lost[write]
        if not (keys := [key for key, trail in met.items() if trail.readable - {branch}]):
            return []
        for key in self._replaced_keys(write, keys).intersection(keys):
            met[key].readable.clear()
        if is_known and self._is_interpreted(write):
            return []
        return [key for key in keys if met[key].could_show_other_loss(write, branch)]

    def _is_interpreted(self, op: AppOperation) -> bool:
        return op.f != "other" and not is_partial(self._keyspace, op)

    def _replaced_keys(self, op: AppOperation, keys: Iterable[bytes]) -> frozenset[bytes]:
        # What a script writes may depend on the values that it read, unless the model knows better.
        if self._is_interpreted(op):
            return overwritten_keys(self._model, op)
        return overwritten_unread_keys(self._model, op, keys)

    def _meet(
        self, op: AppOperation, met: Mapping[bytes, _Trail], *, fits: bool, is_known: bool
    ) -> None:
        """Handle a surviving operation that has just used the keys of some trails."""
        keyspace = self._keyspace
        is_interpreted, replaced = self._is_interpreted(op), self._replaced_keys(op, met)
        others = [key for key in met if key not in replaced]
        if op in self._unexplained:
            if is_known and any(trail.branches for trail in met.values()):
                self.disputed.append(op)
            else:
                self._end(others, op, proves=False)
        elif not fits:
            self._end(self._written_before(op, others or met), op, proves=op.known)
        elif not (is_known and is_interpreted) or op.leaves_database:
            self._end(others, op, proves=False)
        for key, trail in met.items():
            # An undetermined write may be lost together with the writes that it replaced.
            if key in replaced and op not in self._undetermined:
                if self._trails.pop(key, None) is not None:
                    contents, at = keyspace.copy(key), self._executed
                    self._excuse(
                        trail.writes, Witness("replaced", key, op, contents=contents, at=at)
                    )
            elif op.is_read:
                trail.read_by = op
            elif fits and key in keyspace.written:
                trail.note_surviving_write(op, keyspace.lifetime(key))

    def _follow_data(self, met: Mapping[bytes, _Trail], commands: Iterable[Command]) -> None:
        """Extend the trails to the keys into which commands copy data."""
        reached = dict(met)
        for flow in filter(None, map(self._model.data_flow, commands) if met else ()):
            sources = [reached[key] for key in flow[0] if key in reached]
            for key in flow[1] if sources else ():
                if other_keys := [trail for trail in sources if trail.key != key]:
                    new = _Trail(self._keyspace, key, is_known=False)
                    reached[key] = self._trails.setdefault(key, new)
                    reached[key].sources.update(dict.fromkeys(other_keys))
                    reached[key].readable.update(*(trail.readable for trail in other_keys))
                    reached[key].is_invisible |= any(trail.is_invisible for trail in other_keys)

    def _repeated_keys(self, op: AppOperation, met: Mapping[bytes, _Trail]) -> Collection[bytes]:
        """Return the keys that a write left unchanged only because an unacknowledged write had
        already changed them.

        The retry of `SADD orders 1` returns 0, but acknowledges that the member is there. A pop
        that returns nothing acknowledges no state.
        """
        before = {
            key: trail.before
            for key, trail in met.items()
            if trail.before is not None and trail.has_unacknowledged
        }
        if not before or not op.is_acknowledged or "POP" in op.value.name.upper():
            return ()
        alone = self._model.keyspace(op.keys)
        alone.restore_keys(before)
        alone.execute(op.f, op.value._replace(reply=None), False)
        return [key for key in before if key in alone.written and key not in alone.unknown]

    def _destinations(self, commands: Iterable[Command]) -> Collection[bytes]:
        flows = filter(None, map(self._model.data_flow, commands))
        return {key for _, destinations in flows for key in destinations}

    def _compare(self, keys: Iterable[bytes]) -> None:
        """Classify what lost writes have changed in keys, and end the trails without a change."""
        for key in keys:
            trail = self._trails.get(key)
            if trail is None or trail.is_compared:
                continue
            trail.is_compared = True
            if trail.before is not None:
                differences = self._model.differences(trail.before, self._keyspace.copy(key))
                trail.change = _classify_change(differences or {})
                if differences == {} and not (trail.sources or trail.is_invisible):
                    self._note_no_difference(self._trails.pop(key))

    def _written_before(self, op: AppOperation, keys: Iterable[bytes]) -> list[bytes]:
        """Return the keys whose trails began before an operation, so that it must reflect them."""
        trails = (self._trails[key] for key in keys if key in self._trails)
        return [each.key for each in trails if not each.writes or each.writes[0].ret < op.call]

    def _end(self, keys: Sequence[bytes], op: AppOperation, *, proves: bool) -> None:
        """End trails at an operation, and report those that have not expired."""
        for key in keys:
            trail = self._trails.pop(key)
            if trail.loss.effect_at(op.value.ended_ms) is not None or (proves and len(keys) == 1):
                self._report(trail, None if op in self._lost else op, proves=proves)
            else:
                self._note_absence(trail)

    def _report(self, trail: _Trail, shown: AppOperation | None, *, proves: bool) -> None:
        """Move the writes of a trail and of its sources to `remaining`."""
        pending = [trail]
        while pending:
            each = pending.pop()
            for write in each.writes:
                found = self.remaining.get(write) or LostWrite(write, shown or write, {}, proves)
                if proves and not found.is_contradicted:
                    found = LostWrite(write, shown or write, found.losses)
                self.remaining[write] = found._replace(losses={**found.losses, each.key: each.loss})
            pending += each.sources
            each.writes, each.sources = [], {}
            each.branches, each.readable, each.has_unacknowledged = set(), set(), False


def _may_write_data(op: AppOperation) -> bool:
    """Return whether an operation is a script or contains a write command.

    The model treats PFCOUNT as a write, but the count that it caches is not data.
    """
    return op.f == "script" or any(COMMANDS.find(each).may_write for each in op.value.commands)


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
