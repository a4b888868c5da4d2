"""Distributes the operations of a database over the branches of the lineage, and replays each.

Every branch is a linear history, so the model checks it in one pass. An abandoned branch starts
from a snapshot that the replay of its parent takes at the fork.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.history.columns import OPEN
from harness.plugins.applications.checking.evictions.finder import EvictionFinder, NewFinder
from harness.plugins.applications.checking.execution import execute_or_forget, try_execute
from harness.plugins.applications.checking.lineage import Branch, Lineage
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation, as_unanswered
from harness.plugins.applications.checking.unnamed_keys import may_use_any_key
from harness.plugins.applications.checking.write_coverage import TrackingReplay
from harness.topology import slot_of


class Assignment:
    """The branch of each write of one database.

    Attributes:
        operations: All operations of the database, in order of invocation.
        abandoned: The writes that are not on the surviving branch, each with its branch.
        undetermined: The writes whose branch is a guess.
        unverified: The other writes that no reply confirms, although a later write that seemed
            equally safe is lost. The accounts of writes and items treat them as undetermined, but
            the search for lost writes treats them as retained.
        untried: The writes whose cuts were not all tried, because the budget was exhausted.
        retries: The abandoned writes that had no effect after an attempt without any reply.
    """

    def __init__(
        self,
        lineage: Lineage,
        operations: Sequence[AppOperation],
        is_accounted_for: Callable[[AppOperation], bool],
    ) -> None:
        """Place the writes by their positions.

        `is_accounted_for` returns whether the loss of a write is either reported or tolerated, so
        that a reply that depends on the write is no further violation.
        """
        self.abandoned: dict[AppOperation, Branch] = {}
        self.undetermined: set[AppOperation] = set()
        self.unverified: set[AppOperation] = set()
        self.untried: set[AppOperation] = set()
        self.retries: set[AppOperation] = set()
        self._lineage, self.operations = lineage, operations
        self._is_accounted_for = is_accounted_for
        moved = _writes_before_migrations(lineage, operations)
        for op in operations:
            if op.known and op.may_change_data:
                branch, is_measured = lineage.place(op)
                # The source's history does not show what the destination of a slot retained.
                if op in moved or (branch is lineage.surviving and lineage.may_have_visited(op)):
                    branch, is_measured = lineage.surviving, False
                if branch is not lineage.surviving:
                    self.abandoned[op] = branch
                if not is_measured:
                    self.undetermined.add(op)
        self._abandon_retries()
        self._abandon_retries_of_unanswered_writes()

    def _abandon_retries(self) -> None:
        """Give a write without effect the fate of the lost, unacknowledged write before it."""
        first: dict[tuple[int, bytes], AppOperation] = {}
        for op in (op for op in self.abandoned if not op.is_acknowledged):
            first |= {(op.epoch, key): op for key in op.keys if (op.epoch, key) not in first}
        for op in self.operations if first else ():
            if op.position is None or op.may_change_data or not (op.writes and op.is_acknowledged):
                continue
            for attempt in filter(None, (first.get((op.epoch, key)) for key in sorted(op.keys))):
                if attempt.position and (attempt.position.after or OPEN) <= (
                    op.position.after or 0
                ):
                    op.position = replace(op.position, before=attempt.position.before)
                    self.abandoned[op] = self.abandoned[attempt]

    def _abandon_retries_of_unanswered_writes(self) -> None:
        """Abandon a retry without effect that ran beyond a fork, as its first attempt may have.

        The retry of `SADD orders 1` returns 0, but acknowledges that the member is there. A pop or
        a move that returns nothing acknowledges no state.
        """
        unanswered = set[tuple[int, Any]]()
        for op in self.operations:
            attempt, position = (op.epoch, op.value.args), op.position
            if not op.known:
                unanswered.add(attempt)
            if not (op.writes and op.is_acknowledged and unanswered) or op.may_change_data:
                continue
            if attempt not in unanswered or position is None or position.after is None:
                continue
            unanswered.remove(attempt)
            # The reply depends on the history up to the last byte before its offset.
            position = replace(position, before=position.after - 1)
            branch, is_measured = self._lineage.place(replace(op, position=position))
            is_take = any(word in op.value.name.upper() for word in ("POP", "MOVE"))
            if is_measured and branch is not self._lineage.surviving and not is_take:
                op.position, self.abandoned[op] = replace(position, before=None), branch
                self.retries.add(op)

    def abandon(self, write: AppOperation, last_epoch: int) -> None:
        """Record that the model found a write to be lost at the end of `last_epoch`."""
        branch = self.abandoned[write] = self._lineage.tail(last_epoch)
        branch.epochs.add(write.epoch)
        self.undetermined.discard(write)

    def distribute(self) -> dict[Branch, list[AppOperation]]:
        """Return the operations of each branch in order of invocation, parents first."""
        lineage, surviving = self._lineage, self._lineage.surviving
        if len(lineage.epochs) < 2:
            return {surviving: list(self.operations)}
        found: dict[Branch, list[AppOperation]] = {surviving: []}
        first_lost = self._first_accounted_writes(self.operations)
        # A write that confirms the effect of an unanswered write is not excused by that write.
        first_answered = self._first_accounted_writes(())
        # By key and branch, the history index of the latest reply to a write so far.
        written_until: dict[bytes, dict[Branch, int]] = {}
        for op in self.operations:
            branches: Iterable[Branch]
            if not op.known:
                branches = dict.fromkeys([surviving, *lineage.branches_of(op)])
            elif op.may_change_data:
                branches = [self.abandoned.get(op, surviving)]
                for key in op.keys & first_lost.keys():
                    until = written_until.setdefault(key, {})
                    until[branches[0]] = max(op.ret, until.get(branches[0], 0))
                # To the application, the write is unanswered, so a reply may or may not reflect it.
                if op in self.abandoned and not self._is_accounted_for(op):
                    found[surviving].append(as_unanswered(op))
            else:
                first = first_lost if op.f == "read" else first_answered
                branches = self._branches_of_read(op, first, written_until)
            for branch in branches:
                found.setdefault(branch, []).append(op)
        found = {b: ops for b, ops in found.items() if b is surviving or any(o.known for o in ops)}
        for branch in list(found):
            while (parent := branch.parent) is not None:
                found.setdefault(branch := parent, [])
        return {branch: found[branch] for branch in sorted(found, key=lambda each: each.depth)}

    def _first_accounted_writes(
        self, others: Iterable[AppOperation]
    ) -> dict[bytes | None, dict[Branch, int]]:
        """Return the invocation index of each branch's first lost write, by key.

        The unanswered writes in `others` count as lost too. The entry None has the flushes.
        """
        first: dict[bytes | None, dict[Branch, int]] = {}
        unanswered = (op for op in others if not op.known)
        placed = [(op, self._lineage.branches_of(op)[-1]) for op in unanswered]
        for op, branch in (*self.abandoned.items(), *placed):
            if branch is not self._lineage.surviving and self._is_accounted_for(op):
                for key in (None,) if op.whole else op.keys:
                    calls = first.setdefault(key, {})
                    calls[branch] = min(op.call, calls.get(branch, OPEN))
        return first

    def _branches_of_read(
        self,
        read: AppOperation,
        first_lost: dict[bytes | None, dict[Branch, int]],
        written_until: dict[bytes, dict[Branch, int]],
    ) -> list[Branch]:
        """Return the branch that an operation without effect observed; none if that is unclear."""
        lineage = self._lineage
        is_stale = lineage.is_after_replacement(read)
        if is_stale and read.keys and read.value.name != "WATCH":
            return [lineage.surviving]  # see `BranchReplay.stale`
        observed = [
            branch
            for key in ((*read.keys, None) if read.keys else first_lost)
            for branch, call in first_lost.get(key, {}).items()
            if call < read.ret and read.epoch in branch.epochs
        ]
        if not observed:
            return [] if is_stale else [lineage.surviving]
        branch = max((*observed, lineage.branches_of(read)[0]), key=lambda each: each.depth)
        # A read that overlaps writes on both sides of the fork may have preceded the fork.
        spans_fork = any(
            other is not branch and until > read.call
            for key in read.keys
            for other, until in written_until.get(key, {}).items()
        )
        return [branch] if read.keys and not spans_fork and not is_stale else []


def _writes_before_migrations(
    lineage: Lineage, operations: Sequence[AppOperation]
) -> Container[AppOperation]:
    """Return the writes whose slot another shard served later."""
    found: set[AppOperation] = set()
    if len({epoch.shard for epoch in lineage.epochs}) > 1:
        later_shards: dict[int, set[str | None]] = {}
        for op in reversed(operations):
            if op.known and op.keys and (shard := lineage.shard_of(op)) is not None:
                shards = later_shards.setdefault(slot_of(min(op.keys)), set())
                shards.add(shard)
                if len(shards) > 1:
                    found.add(op)
    return found


class Fork(NamedTuple):
    """What the replay of a branch must save for a child branch.

    Attributes:
        at: The invocation index of the first write on `keys` that the child does not inherit.
        keys: The keys that the child uses; None if it may use any key.
        unsure: The keys with an inherited write that is still in flight at that moment.
    """

    at: int
    keys: Collection[bytes] | None
    unsure: Collection[bytes]


class BranchReplay(TrackingReplay):
    """Replays the operations of one branch.

    A replaced primary may serve reads from its own data or, as a replica, from its successor's. So
    these reads are compared with the surviving branch, and a mismatch leaves the keys known.

    Attributes:
        stale: The reads of replaced primaries that do not fit, although no write overlapped them.
        snapshots: The contents of the keys at each fork.
        evictions: Finds the evicted keys; None if no server can have evicted any.
    """

    def __init__(
        self,
        model: ServerModel,
        start: Mapping[bytes, Any],
        forks: dict[Branch, Fork],
        is_after_replacement: Callable[[AppOperation], bool],
        new_finder: Callable[[Keyspace], EvictionFinder] | None,
    ) -> None:
        """Prepare a replay that begins with the snapshots of keys in `start`."""
        keyspace = model.keyspace()
        keyspace.restore_keys(start)
        super().__init__(model, keyspace)
        self.evictions = None if new_finder is None else new_finder(keyspace)
        self.stale: list[AppOperation] = []
        self.snapshots: dict[Branch, dict[bytes, Any]] = {}
        self._forks = sorted(forks.items(), key=lambda each: -each[1].at)
        self._is_after_replacement = is_after_replacement
        self._written_until: dict[bytes, int] = {}

    def _on_invoke(self, op: AppOperation) -> None:
        self.take_snapshots(op.call)
        if op.known and op.may_change_data:
            for key in op.keys:
                self._written_until[key] = max(op.ret, self._written_until.get(key, 0))

    def take_snapshots(self, until: int) -> None:
        """Save the keys for the forks up to a history index."""
        while self._forks and self._forks[-1][1].at <= until:
            branch, fork = self._forks.pop()
            keys = self.keyspace.keys if fork.keys is None else fork.keys
            unknown = self._model.keyspace(fork.unsure)
            self.snapshots[branch] = {
                **{key: self.keyspace.copy(key) for key in keys},
                **{key: unknown.copy(key) for key in fork.unsure},
            }

    def _on_reply(self, op: AppOperation) -> None:
        if op.may_change_data or not self._is_after_replacement(op):
            super()._on_reply(op)
        elif self.evictions is not None and op.keys <= self.keyspace.unknown:
            pass  # a key that this node has evicted must not count as absent on its successor
        elif not (
            self._lookahead.explains(op)
            or self._overlaps_writes(op)
            or (self.evictions is not None and self.evictions.explains_stale(op))
        ):
            self.stale.append(op)

    def _after_reply(self, op: AppOperation) -> None:
        super()._after_reply(op)
        if self.evictions is not None:
            self.evictions.after_reply(op)

    def _explain_by_evictions(self, op: AppOperation) -> bool:
        if self.evictions is None:
            return False
        span = self._state.spans[-1]
        if not op.is_read:  # its failed execution may have changed its keys
            span.restore()
            for each in span.done:
                execute_or_forget(self.keyspace, each)
        span.save(op.keys)
        return self.evictions.explains(op, self._execute_marked)

    def _execute_marked(self, op: AppOperation) -> bool:
        state = self._state
        if not state.is_contended(op.keys) and try_execute(self.keyspace, op):
            state.add_unnamed_keys(op)
            state.spans[-1].done.append(op)
            return True
        return self._lookahead.explains(op) or self._reordering.move_earlier(op)

    def _key_count_error(self, op: AppOperation) -> tuple[int, int]:
        return self.evictions.key_count_error(op) if self.evictions else (0, 0)

    def _overlaps_writes(self, read: AppOperation) -> bool:
        """Return whether concurrent writes may explain a reply that the lookahead rejected."""
        # The lookahead decides one unanswered write, but a backlog can exhaust its budget.
        backlog = sum(read.call < op.closed < OPEN for op in self._state.concurrent_writes(read))
        return backlog > 1 or any(self._written_until.get(key, 0) >= read.call for key in read.keys)


def replay_branches(
    model: ServerModel,
    lineage: Lineage,
    branches: dict[Branch, list[AppOperation]],
    unknown: Collection[bytes],
    new_finder: NewFinder | None = None,
) -> Iterator[tuple[Branch, BranchReplay]]:
    """Yield each branch with its finished replay, beginning with the surviving branch.

    `unknown` are the keys whose initial value is unknown.
    """
    initial = model.keyspace(unknown)
    starts = {lineage.surviving: {key: initial.copy(key) for key in unknown}}
    for branch, operations in branches.items():
        forks = {
            child: _fork(model, lineage, child, operations, used)
            for child in branches
            if child.parent is branch and (used := _with_descendants(child, branches))
        }
        # A replay may add keys to an unanswered operation, which other branches share.
        operations[:] = [op if op.known else replace(op) for op in operations]
        start = starts.pop(branch, {})
        finder = None if new_finder is None else partial(new_finder, operations)
        new_replay = partial(
            BranchReplay, model, start, forks, lineage.is_after_replacement, finder
        )
        replay = new_replay()
        replay.run(operations, executed=())
        if replay.late or (replay.unexplained and replay.overtaken):
            # A much later reply may be the first to show that an unanswered write took effect. Find
            # these writes without regard to time, and then execute them at their proper time.
            replay = new_replay()
            replay.run(operations)
            executed = {op.call for op in replay.order() if not op.known}
            replay = new_replay()
            replay.run(operations, executed=executed)
        replay.take_snapshots(OPEN)
        starts |= replay.snapshots
        yield branch, replay


def _with_descendants(
    branch: Branch, branches: dict[Branch, list[AppOperation]]
) -> list[AppOperation]:
    children = (each for each in branches if each.parent is branch)
    return [
        *branches[branch],
        *(op for each in children for op in _with_descendants(each, branches)),
    ]


def _fork(
    model: ServerModel,
    lineage: Lineage,
    child: Branch,
    parent: Sequence[AppOperation],
    used: Sequence[AppOperation],
) -> Fork:
    """Return where a child branch leaves the operations `parent`. The child has those in `used`."""
    keys = {key for op in used for key in op.keys}
    uses_any_key = any(may_use_any_key(model, op) for op in used)
    at, inherited = OPEN, []
    for op in parent:
        if op.known and op.may_change_data and (op.whole or not keys.isdisjoint(op.keys)):
            if lineage.inherits(child, op, used[0]):
                inherited.append(op)
            else:
                at = min(at, op.call)
    # The keys must be saved before they expire, or an unanswered write changes them.
    at = min(at, max([used[0].call, *(op.ret + 1 for op in inherited)]))
    unsure = {key for op in inherited if op.ret > at for key in op.keys}
    return Fork(at, None if uses_any_key else keys, unsure)
