"""Finds the writes that each failover lost, for all keys at once.

With asynchronous replication, a new primary has the old primary's writes up to some point, the
*cut* or rollback point, and none after it. One cut explains all losses of a failover, so it is
found once and not for each key: the old primary's operations are undone, newest first, until the
new primary's replies are valid in the resulting state. Each primary's operations are replayed
separately, even where two primaries replied at the same time.

For example, n1 acknowledges `SET x 1`, `SET x 2` and `SET y 3` in turn, and its successor n2
replies 1 to `GET x`. Undoing the last two writes explains that reply, so the cut directly follows
`SET x 1`.

A cut explains a history, but does not prove that writes were lost. For that, the module `search`
must show for at least one key that no order explains the replies without a loss.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import chain, pairwise
from typing import Final, NamedTuple

import msgspec

from harness.checkers.durability.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.redis.application.checking.execution import (
    Savepoint,
    UndoSpan,
    execute_and_check,
    may_change,
    try_execute,
)
from harness.redis.application.checking.loss_effects import (
    KeyLoss,
    LostWrite,
    effective_lost_writes,
    overwrites,
    visible_losses,
)
from harness.redis.application.checking.model import Keyspace, ServerModel
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.replay import Replay

EXISTENCE_READS: Final = frozenset({"EXISTS", "TYPE"})
# The maximum number of times that a primary's term is replayed while searching for lost writes.
MAX_REPLAYS_PER_TERM: Final = 40
# When searching for the last write that survived a failover: the number of positions to try, going
# backwards from the start of a fault.
CUTS_NEAR_FAULT: Final = 64
FAULT_DELAY_NS: Final = 50_000_000  # The time allowed for a fault to take effect.
# The search for the last write that survived a failover has budgets per shard, counted in executed
# operations. This one applies to each position from which the search starts.
MAX_EXECUTED_PER_START: Final = 50_000
# The operations that a shard may execute to find the last write that survived a failover, without
# reordering concurrent operations.
MAX_EXECUTED: Final = 100_000
# The operations that a shard may execute to find the last write that survived a failover, when that
# requires reordering concurrent operations.
MAX_EXECUTED_WITH_REORDERING: Final = 30_000
SCRIPT_COST: Final = 20  # a script counts as this many operations in the search budgets
# The number of operations before a failover's first lost write that a search may reorder.
SEARCH_WINDOW: Final = 128
# From each starting position: the number of candidates for the last surviving write around which
# concurrent operations are reordered.
SEARCHES_PER_START: Final = 24
# The maximum number of concurrent writes that are tried as the first lost write.
MAX_ALTERNATIVES: Final = 3
# Changes of primary, as (time in ns, shard, new primary).
Changes = Sequence[tuple[int, str, str | None]]
# For each key: the keys that multi-key operations link it with, and the operations on those keys.
Groups = Mapping[bytes, tuple[set[bytes], list[AppOperation]]]
MayBeLost = Callable[[AppOperation], bool]


class _CutSearchStart(NamedTuple):
    """Where to start searching backwards for the last operation that survived a failover.

    Attributes:
        term: The earliest candidate; usually the index in the undo log at which the term begins.
        cut: The first candidate to try, as the number of logged operations that survive.
        tries: The maximum number of candidates to try.
    """

    term: int
    cut: int
    tries: int


class Term(NamedTuple):
    """The period in which one node was the primary of a shard.

    Attributes:
        operations: The operations that this primary received, in order of invocation.
        until: The time at which the next primary was first observed, in ns.
    """

    operations: list[AppOperation]
    until: int


class _KeyAccess(NamedTuple):
    """An operation of a new primary on a key that a lost write had changed.

    Attributes:
        ret: The history index of the operation's reply.
        op: The operation.
        lifetime: The key's expiry time just before the operation; see `Keyspace.lifetime`.
    """

    ret: int
    op: AppOperation
    lifetime: int


class FailoverExplanation(msgspec.Struct):
    """The lost writes and stale reads with which failovers explain a history.

    Attributes:
        lost: The lost acknowledged writes.
        stale: The stale reads that a replaced primary served.
        left: The operations that no failover undid.
        unexplained: The operations whose replies are still unexplained after the rollbacks.
        undone: The writes that failovers undid, including those without a lasting effect.
        saw_undone: The stale reads whose reply depends on an undone write.
    """

    lost: list[LostWrite] = []
    stale: list[AppOperation] = []
    left: list[AppOperation] = []
    unexplained: list[AppOperation] = []
    undone: list[AppOperation] = []
    saw_undone: list[AppOperation] = []


class _UndoableReplay(Replay):
    """A tentative replay that can be undone.

    It ignores the order of a connection's operations on different keys. Otherwise an unexplained
    reply on an unrelated key would cause too many writes to be rolled back.
    """

    def __init__(
        self, model: ServerModel, keyspace: Keyspace, former: Container[int], *, searches: bool
    ) -> None:
        """Prepare a replay that starts from the state in `keyspace`.

        Args:
            model: The model of the server.
            keyspace: The initial state, which the replay modifies until `roll_back` is called.
            former: The invocation indexes of the unanswered operations sent to old primaries.
            searches: Whether to search for another order if a reply is unexplained.
        """
        super().__init__(
            model, keyspace, searches=searches, may_execute=self._may_execute, independent_keys=True
        )
        self._sent_to_old_primaries = former
        self._written_keys: set[bytes] = set()  # keys that the current primary has written
        self._executed = UndoSpan(keyspace)

    def _on_reply(self, op: AppOperation) -> None:
        super()._on_reply(op)
        if not op.is_read:
            self._written_keys |= op.keys

    def _may_execute(self, op: AppOperation) -> bool:
        """Return whether an operation in flight may still take effect at this point of the replay.

        An unanswered write that was sent to an old primary cannot take effect after the current
        primary has written one of its keys.
        """
        return op.call not in self._sent_to_old_primaries or self._written_keys.isdisjoint(op.keys)

    def _finalize(self, spans: Sequence[UndoSpan]) -> None:
        """Merge the undo records of operations that will not be reordered, for `roll_back`."""
        for span in spans:
            self._executed.add(span)

    def roll_back(self) -> list[AppOperation]:
        """Restore the keyspace, and return the executed operations in order."""
        self._finalize(self._state.spans)
        self._executed.restore()
        return self._executed.done


class _UndoLog:
    """The operations that the primaries of a shard executed, with the data to undo each."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.done: list[AppOperation] = []
        self._savepoints: list[Savepoint] = []

    def execute(self, op: AppOperation) -> bool:
        """Execute and log an operation; return whether its reply is correct.

        After an incorrect reply, the values of the operation's keys become unknown.
        """
        keyspace = self.keyspace
        maybe_expired = keyspace.maybe_expired_keys(op.keys, *op.value.times)
        changed = keyspace.keys if op.whole else op.keys if may_change(keyspace, op) else ()
        savepoint = Savepoint(keyspace, changed)
        keyspace.written.clear()
        correct = (try_execute if maybe_expired else execute_and_check)(keyspace, op)
        if not correct:
            savepoint.save(op.keys)
            keyspace.forget(op.keys)
        self.done.append(op)
        savepoint.save_unnamed()
        self._savepoints.append(savepoint)
        return correct

    def undo(self) -> AppOperation:
        self._savepoints.pop().restore()
        return self.done.pop()

    def redo(self, undone: Sequence[AppOperation]) -> None:
        """Re-execute undone operations. `undone` lists the newest operation first."""
        for op in reversed(undone):
            self.execute(op)


class FailoverExplainer:
    """Explains the replies of one database by finding the writes that each new primary lacked."""

    def __init__(
        self,
        model: ServerModel,
        changes: Changes,
        faults: Sequence[int],
        may_be_lost: MayBeLost | None = None,
    ) -> None:
        """Store the events of the run that determine where to look for lost writes.

        Args:
            model: The model of the server.
            changes: The changes of primary, as (time in ns, shard, new primary).
            faults: The start times of the faults, in ns.
            may_be_lost: Returns whether the run tolerates the loss of a write, if it tolerates any.
        """
        self._model = model
        self._changes = changes
        self._may_be_lost = may_be_lost
        self._faults = faults

    def occurred(self, operations: Sequence[AppOperation]) -> bool:
        """Return whether a failover occurred: some shard's operations span more than one term."""
        return any(len(terms) > 1 for terms in terms_of(operations, self._changes))

    def explain(
        self, operations: Sequence[AppOperation], unknown: Iterable[bytes]
    ) -> FailoverExplanation:
        """Replay each shard term by term, and return the lost writes and stale reads.

        Args:
            operations: The operations on one database, in order of invocation.
            unknown: The keys whose initial value is unknown.
        """
        found = FailoverExplanation()
        discarded: set[int] = set()
        for terms in terms_of(operations, self._changes):
            log = _UndoLog(self._model.keyspace(unknown))
            shard = _ShardReplay(self._model, log, self._faults, self._may_be_lost)
            for term in terms:
                shard.add_term(term)
            found.lost += shard.lost
            found.stale += shard.stale
            found.unexplained += shard.unexplained
            found.undone += [op for op in shard.discarded if op.f != "read"]
            found.saw_undone += shard.saw_undone
            discarded.update(map(id, shard.discarded))
        found.left = [op for op in operations if id(op) not in discarded]
        return found


class _ShardReplay:
    """Replays the terms of one shard's primaries in order, and rolls back the writes that were
    lost.

    Attributes:
        lost: The lost acknowledged writes that a later operation revealed.
        stale: The stale reads that a replaced primary served.
        unexplained: The operations whose replies no rollback explains.
        discarded: All operations that failovers undid, including reads.
        saw_undone: The stale reads whose reply depends on an undone write.
    """

    def __init__(
        self,
        model: ServerModel,
        log: _UndoLog,
        faults: Sequence[int],
        may_be_lost: MayBeLost | None,
    ) -> None:
        self._may_be_lost = may_be_lost
        self.lost: list[LostWrite] = []
        self.stale: list[AppOperation] = []
        self.unexplained: list[AppOperation] = []
        self.discarded: list[AppOperation] = []
        self.saw_undone: list[AppOperation] = []
        self._model = model
        self._log = log
        self._faults = faults
        # Unanswered operations that may have taken effect.
        self._unanswered: list[AppOperation] = []
        # The unanswered operations sent to old primaries, by invocation index.
        self._sent_to_old_primaries: set[int] = set()
        # Lost writes that no read has revealed yet.
        self._unrevealed_losses: list[tuple[AppOperation, dict[bytes, KeyLoss]]] = []
        # The replies that no loss of writes explains, as (the argument `whole` of `_try_rollback`,
        # invocation index). They are not tried again.
        self._unexplainable: set[tuple[bool, int]] = set()
        # The number of operations executed while searching for the last write that survived a
        # failover.
        self._executed_count = 0
        # The number of operations executed while trying other orders of the old primary's last
        # writes.
        self._reordering_cost = 0
        self._reordering_count = 0  # The number of successful reorderings.
        # For each primary's term: its first index in the undo log, and its end time in ns.
        self._terms: list[tuple[int, int]] = []

    def add_term(self, term: Term) -> None:
        """Replay the next primary's term, rolling back earlier terms as far as necessary."""
        completed = [op for op in term.operations if op.known]
        self._sent_to_old_primaries.update(op.call for op in self._unanswered)
        self._unanswered += [op for op in term.operations if not op.known]
        before = len(self.discarded)
        self._undo_after(min((op.ret for op in completed), default=OPEN))
        # Searching for another order is expensive, so it is enabled only when no rollback helps.
        # Each rollback changes the state, so the term is then replayed again.
        searches = False
        for _ in range(MAX_REPLAYS_PER_TERM):
            replay = _UndoableReplay(
                self._model, self._log.keyspace, self._sent_to_old_primaries, searches=searches
            )
            operations = sorted(
                [*completed, *self._unexecuted_unanswered_ops()], key=lambda op: op.call
            )
            replay.run(operations)
            order = _sort_by_real_time(replay.roll_back())
            if not replay.unexplained:
                break
            with_listings = [*operations, *replay.listing_reads]
            rolled_back = (
                self._try_rollback(with_listings, replay.unexplained, whole=True)
                or self._try_rollback(with_listings, replay.unexplained, whole=False)
                or self._try_total_loss(with_listings)
            )
            if searches and not rolled_back:
                break
            searches = not rolled_back
        self.unexplained += replay.unexplained
        self._terms.append((len(self._log.done), term.until))
        self._apply_and_report(self.discarded[before:], order)
        written_keys = set[bytes]().union(*(op.keys for op in order if not op.is_read))
        # An unanswered write to an old primary can no longer take effect once the new primary has
        # written one of its keys.
        self._unanswered = [
            op
            for op in self._unanswered
            if op.call not in self._sent_to_old_primaries or written_keys.isdisjoint(op.keys)
        ]

    def _undo_after(self, end: int) -> None:
        """Undo the logged operations, starting with the first that was invoked after index `end`.

        `end` is the new primary's first reply. A later operation on the old primary went to a stale
        primary, so the new primary cannot have it.
        """
        done = self._log.done
        first = next((i for i, op in enumerate(done) if op.call > end), len(done))
        while len(done) > first:
            self.discarded.append(self._log.undo())

    def _unexecuted_unanswered_ops(self) -> list[AppOperation]:
        done = set(map(id, self._log.done))
        return [op for op in self._unanswered if id(op) not in done]

    def _try_rollback(
        self,
        operations: Sequence[AppOperation],
        unexplained: Sequence[AppOperation],
        *,
        whole: bool,
    ) -> bool:
        """Roll back operations to explain more replies; return whether the undo log changed.

        Terms are tried newest first. An earlier failover may have lost writes that no client has
        read until now.

        Args:
            operations: The operations of the new primary.
            unexplained: The new primary's operations whose replies are unexplained.
            whole: Whether all replies on the keys must fit, not only those up to the unexplained
                reply. That is impossible if two failovers have lost writes to the same keys.
        """
        log, before, reordered = self._log, len(self.discarded), self._reordering_count
        untried = (op for op in unexplained if (whole, op.call) not in self._unexplainable)
        # The writes that are undone for a group's first reply may explain its other replies.
        unexplained = _first_of_each_group(untried, connected_key_groups(operations))
        later_terms: list[tuple[int, list[AppOperation]]] = []  # (end time, operations)
        while unexplained and self._terms:
            groups = connected_key_groups(
                [*chain.from_iterable(members for _, members in later_terms), *operations]
            )
            (start, until), still_unexplained = self._terms.pop(), []
            starts = self._cut_search_starts(start, until)
            discarded_count, used = len(self.discarded), _keys_used_by(log.done[start:])
            # Try each group of linked keys once. Multi-key operations of later terms may have
            # merged the groups of several unexplained replies.
            is_explained: dict[int, bool] = {}
            for suspect in unexplained:
                keys, members = groups[next(iter(suspect.keys))]
                if id(members) in is_explained:
                    still_unexplained += [] if is_explained[id(members)] else [suspect]
                    continue
                group = id(members)
                end = OPEN - 1 if whole else suspect.ret
                members = [op for op in members if op.call < end]
                undone = len(self.discarded)
                # Cuts in a term that did not use the keys would only exhaust the search budgets.
                is_used = used is None or not used.isdisjoint(keys)
                is_explained[group] = (
                    self._roll_back_to_cut(starts if is_used else (), keys, members, end)
                    or (not later_terms and self._advance_cut(discarded_count, keys, members, end))
                    or (
                        whole
                        and is_used
                        and self._roll_back_with_reordering(
                            self._cut_search_starts(start, until), keys, members
                        )
                    )
                )
                if not is_explained[group]:
                    still_unexplained.append(suspect)
                if len(self.discarded) != undone:
                    starts = self._cut_search_starts(start, until)
            unexplained = still_unexplained
            members = [log.undo() for _ in range(len(log.done) - start)]
            later_terms.insert(0, (until, members[::-1]))
        for until, members in later_terms:
            self._terms.append((len(log.done), until))
            for op in members:
                log.execute(op)
        self._unexplainable.update((whole, op.call) for op in unexplained)
        return len(self.discarded) > before or self._reordering_count > reordered

    def _try_total_loss(self, operations: Sequence[AppOperation]) -> bool:
        """Undo all operations so far if the new primary's replies fit an empty server.

        Returns whether they do.
        """
        undone = [self._log.undo() for _ in range(len(self._log.done))]
        if undone and self._replies_fit_current_state(operations, OPEN - 1):
            self.discarded += undone
            self._terms = [(0, until) for _, until in self._terms]
            return True
        self._log.redo(undone)
        return False

    def _retain_concurrent(
        self, undone: list[AppOperation], keys: set[bytes]
    ) -> list[AppOperation]:
        """Re-execute the undone operations that may have preceded the first lost operation.

        The replay orders concurrent operations on different keys arbitrarily, so the writes that a
        replica received need not be a prefix of the replay's order. An operation must be lost only
        if it follows a lost operation in real time, on its connection, or on one of its keys.

        Args:
            undone: The operations that were just undone, newest first.
            keys: The keys whose replies show the loss.

        Returns:
            The operations that remain lost, newest first.
        """
        lost, lost_keys = list[AppOperation](), set(keys)
        first_reply, connections = OPEN, set[int]()
        for op in reversed(undone):
            follows = op.call > first_reply or op.connection in connections or op.whole
            if lost and not follows and lost_keys.isdisjoint(op.keys):
                self._log.execute(op)
                continue
            lost.append(op)
            lost_keys |= op.keys
            connections.add(op.connection)
            first_reply = -1 if op.whole else min(first_reply, op.ret)
        return lost[::-1]

    def _roll_back_to_cut(
        self,
        starts: Iterable[_CutSearchStart],
        keys: set[bytes],
        later: Sequence[AppOperation],
        until: int,
    ) -> bool:
        """Undo the old primary's operations, newest first, until the replies of `later` fit.

        `later` holds the operations of the later primaries on `keys`. Returns whether their replies
        become valid at some point. If not, the undo log is unchanged.
        """
        if self._executed_count > MAX_EXECUTED:
            return False
        if self._replies_fit_current_state(later, until, searches=True):
            return True
        for start in starts:
            limit = min(self._executed_count + MAX_EXECUTED_PER_START, MAX_EXECUTED)
            undone: list[AppOperation] = []
            for _ in (
                self._iterate_cuts(start, keys, undone) if self._executed_count <= limit else ()
            ):
                if self._replies_fit_current_state(later, until):
                    self.discarded += self._retain_concurrent(undone, keys)
                    return True
                if self._executed_count > limit:
                    break
            self._executed_count += len(undone)
            self._log.redo(undone)
        return False

    def _roll_back_with_reordering(
        self, starts: Iterable[_CutSearchStart], keys: set[bytes], later: Sequence[AppOperation]
    ) -> bool:
        """Like `_roll_back_to_cut`, but also reorder the old primary's last surviving writes.

        The old primary's replies may allow several orders of concurrent writes. Only the new
        primary's replies show which order was the real one.
        """
        for start in starts:
            undone: list[AppOperation] = []
            cuts = self._iterate_cuts(start._replace(tries=SEARCHES_PER_START), keys, undone)
            for _ in cuts if self._reordering_cost <= MAX_EXECUTED_WITH_REORDERING else ():
                for also_lost in ([], *([op] for op in self._possible_last_writes(start, keys))):
                    if self._reorder_log_tail(later, also_lost):
                        self.discarded += self._retain_concurrent([*undone, *also_lost], keys)
                        return True
                if self._reordering_cost > MAX_EXECUTED_WITH_REORDERING:
                    break
            self._reordering_cost += len(undone)
            self._log.redo(undone)
        return False

    def _iterate_cuts(
        self, start: _CutSearchStart, keys: set[bytes], undone: list[AppOperation]
    ) -> Iterator[None]:
        """Undo operations, newest first, yielding wherever replication may have stopped.

        Each step undoes the log through the previous operation on `keys`. The undone operations are
        appended to `undone`, newest first.
        """
        log = self._log
        while len(log.done) > start.cut:
            undone.append(log.undo())
        for _ in range(start.tries):
            yield
            if len(log.done) == start.term:
                return
            while len(log.done) > start.term:
                undone.append(log.undo())
                if undone[-1].whole or not keys.isdisjoint(undone[-1].keys):
                    break

    def _possible_last_writes(self, start: _CutSearchStart, keys: set[bytes]) -> list[AppOperation]:
        """Return the writes to `keys` that are concurrent with the last logged write, and so may
        really have been executed last.
        """
        found: list[AppOperation] = []
        last_call, connections, is_last = -1, set[int](), True
        for op in reversed(self._log.done[max(start.term, len(self._log.done) - SEARCH_WINDOW) :]):
            if not op.is_read and not keys.isdisjoint(op.keys):
                if not is_last and op.ret > last_call and op.connection not in connections:
                    found.append(op)
                is_last = False
            last_call = max(last_call, op.call)
            connections.add(op.connection)
        return found[:MAX_ALTERNATIVES]

    def _reorder_log_tail(
        self, later: Sequence[AppOperation], omitted: Sequence[AppOperation]
    ) -> bool:
        """Reorder the last logged operations, except `omitted`, so that the replies of `later` are
        valid.

        Returns whether such an order exists. If not, the log is unchanged.
        """
        log = self._log
        window = [log.undo() for _ in range(min(len(log.done), SEARCH_WINDOW))][::-1]
        in_window = set(window).difference(omitted)
        replay = _UndoableReplay(self._model, log.keyspace, (), searches=True)
        replay.run(sorted({*in_window, *later}, key=lambda op: op.call), OPEN - 1)
        order = replay.roll_back()
        self._reordering_cost += len(order) + SCRIPT_COST * sum(op.f == "script" for op in order)
        self._reordering_count += not replay.unexplained
        for op in (
            window
            if replay.unexplained
            else _sort_by_real_time([op for op in order if op in in_window])
        ):
            log.execute(op)
        return not replay.unexplained

    def _advance_cut(
        self, first_restorable: int, keys: set[bytes], later: Sequence[AppOperation], until: int
    ) -> bool:
        """Redo operations that were assumed lost, until the replies of `later` become valid.

        The rollback for a previous group of linked keys may have gone further back than necessary,
        and undone writes that `keys` need. Only the entries of `discarded` from index
        `first_restorable` on are restored. On failure, nothing changes and False is returned.
        """
        log, restored = self._log, list[AppOperation]()
        while len(self.discarded) > first_restorable:
            restored.append(self.discarded.pop())
            log.execute(restored[-1])
            touches = restored[-1].whole or not keys.isdisjoint(restored[-1].keys)
            if touches and self._replies_fit_current_state(later, until):
                return True
        while restored:
            log.undo()
            self.discarded.append(restored.pop())
        return False

    def _cut_search_starts(self, start: int, until: int) -> list[_CutSearchStart]:
        """Return where to start searching backwards for a primary's last replicated write.

        Replication most likely stopped when a fault began, so the faults come first, the latest
        fault before the others. The last position is the end of the primary's term.

        Several cuts may explain the same replies. A cut that loses only tolerated writes is tried
        first, because the replies then do not prove a violation.

        Args:
            start: The index in the undo log at which the term begins.
            until: The end time of the term, in ns.
        """
        done = self._log.done
        times = [op.completion_time for op in done[start:]]
        faults = [fault for fault in self._faults if min(times, default=until) < fault < until]
        positions = [
            start + sum(t < fault + FAULT_DELAY_NS for t in times) for fault in reversed(faults)
        ]
        near_faults = [_CutSearchStart(start, position, CUTS_NEAR_FAULT) for position in positions]
        starts = [*near_faults, _CutSearchStart(start, len(done), len(done))]
        first, may_be_lost = len(done), self._may_be_lost
        while may_be_lost and first > start:
            if done[first - 1].f != "read" and not may_be_lost(done[first - 1]):
                break
            first -= 1
        if may_be_lost is None or first == start:
            return starts
        tolerated = (each._replace(term=first, cut=max(each.cut, first)) for each in starts)
        # Next come the last few operations, since a fault may begin long before its effect.
        last = _CutSearchStart(max(start, len(done) - CUTS_NEAR_FAULT), len(done), CUTS_NEAR_FAULT)
        return [*dict.fromkeys(tolerated), last, *starts]

    def _replies_fit_current_state(
        self, operations: Sequence[AppOperation], until: int, *, searches: bool = False
    ) -> bool:
        """Return whether the replies up to history index `until` fit the current keyspace.

        The keyspace is restored afterwards, and the executed operations count towards the limit on
        the search for lost writes.
        """
        replay = _UndoableReplay(
            self._model, self._log.keyspace, self._sent_to_old_primaries, searches=searches
        )
        replay.run(operations, until)
        order = replay.roll_back()
        scripts = sum(op.f == "script" for op in order)
        self._executed_count += len(order) + SCRIPT_COST * scripts
        return not replay.unexplained

    # --- reporting

    def _apply_and_report(
        self, discarded: Sequence[AppOperation], order: Sequence[AppOperation]
    ) -> None:
        """Log a new primary's operations, and report the lost writes and stale reads that they
        reveal.

        Args:
            discarded: The operations that the failover to this primary undid, newest first.
            order: The new primary's operations, in order of execution.
        """
        log = self._log
        # Execute the discarded operations temporarily, to learn which of them had a lasting effect.
        self._unrevealed_losses += effective_lost_writes(
            self._model, log.keyspace, log.execute, reversed(discarded)
        )
        for _ in discarded:
            log.undo()
        late = _stale_read_candidates(
            order, [op for op in discarded if op.known and op.f == "read" and op.is_read]
        )
        # The keyspace has only the surviving writes, so a read that does not fit saw an undone one.
        dirty = {read for reads in late.values() for read in reads if not self._fits(read)}
        previous_count = len(self.stale)
        uses_by_key: dict[bytes, list[_KeyAccess]] = {
            key: [] for _, losses in self._unrevealed_losses for key in losses
        }
        for position, op in enumerate(order):
            for key in uses_by_key if op.whole else op.keys:
                if key in uses_by_key and op.known:
                    uses_by_key[key].append(_KeyAccess(op.ret, op, log.keyspace.lifetime(key)))
            log.execute(op)
            self.stale += [
                read for read in late.get(position, ()) if not execute_and_check(log.keyspace, read)
            ]
        self.saw_undone += [read for read in self.stale[previous_count:] if read in dirty]
        for uses in uses_by_key.values():
            uses.sort(key=_reply_index)
        unseen, self._unrevealed_losses = self._unrevealed_losses, []
        for write, losses in unseen:
            self._report_if_revealed(write, losses, uses_by_key)

    def _fits(self, read: AppOperation) -> bool:
        """Return whether a read's reply fits the current keyspace, which stays unchanged."""
        keyspace = self._log.keyspace
        savepoint = Savepoint(keyspace, read.keys if may_change(keyspace, read) else ())
        fits = try_execute(keyspace, read)
        savepoint.restore()
        return fits

    def _report_if_revealed(
        self,
        write: AppOperation,
        losses: Mapping[bytes, KeyLoss],
        uses_by_key: Mapping[bytes, list[_KeyAccess]],
    ) -> None:
        """Report a lost write if the new primary used one of its keys while the loss was visible.

        A loss stops being visible when the key expires or is overwritten. If no operation has used
        the keys yet, the write is set aside until the next term.

        Args:
            write: The lost write.
            losses: How each key differs without the write.
            uses_by_key: The new primary's operations on each key, in the order of their replies.
        """
        readers, remaining = [], {}
        for key, loss in losses.items():
            op, remaining[key] = self._next_use(write, key, loss, uses_by_key[key])
            if op is None:
                continue
            if remaining[key].effect_at(op.value.ended_ms) is None or overwrites(
                self._model, op, key
            ):
                del remaining[key]
            else:
                readers.append(op)
        if readers:
            first = min(readers, key=_reply_index)
            self.lost.append(LostWrite(write, first, visible_losses(remaining, first)))
        elif remaining:
            self._unrevealed_losses.append((write, remaining))

    def _next_use(
        self, write: AppOperation, key: bytes, loss: KeyLoss, uses: Sequence[_KeyAccess]
    ) -> tuple[AppOperation | None, KeyLoss]:
        """Return the first operation that overwrites `key` or should have observed `write`.

        The second result describes how the key differs at that moment because `write` was lost.
        Operations that completed before the write began are skipped, because a stale primary may
        acknowledge the write long after the new primary first used the key.
        """
        for i in range(bisect_right(uses, write.call, key=_reply_index), len(uses)):
            op, now = uses[i].op, loss._replace(actual_until=uses[i].lifetime)
            exists = now.effect_at(op.value.ended_ms) == now.change
            # EXISTS and TYPE do not reveal the loss if the key exists both with and without the
            # write.
            if exists and op.value.name in EXISTENCE_READS:
                continue
            if op.call > write.ret or overwrites(self._model, op, key):
                return op, now
        return None, loss


def _first_of_each_group(operations: Iterable[AppOperation], groups: Groups) -> list[AppOperation]:
    """Return the first of the operations on each group of linked keys."""
    first: dict[int, AppOperation] = {}
    for op in operations:
        if op.keys:
            first.setdefault(id(groups[next(iter(op.keys))]), op)
    return list(first.values())


def _keys_used_by(operations: Sequence[AppOperation]) -> set[bytes] | None:
    """Return the keys of operations; None if they may also use keys that they do not name."""
    if any(op.whole or op.is_scripted for op in operations):
        return None
    return {key for op in operations for key in op.keys}


def _reply_index(op: AppOperation | _KeyAccess) -> int:
    return op.ret


def _sort_by_real_time(order: Sequence[AppOperation]) -> list[AppOperation]:
    """Return an equivalent execution order that also respects real time across different keys.

    A replay that reorders the operations on some keys moves them behind the operations on other
    keys. To correct that, each operation gets the latest position that its reply and its successors
    on its keys allow.
    """
    next_on: dict[bytes, int] = {}
    positions: dict[AppOperation, int] = {}
    earliest = next_flush = OPEN
    for op in reversed(order):
        successors = [earliest] if op.whole else [next_on.get(key, OPEN) for key in op.keys]
        positions[op] = position = min(op.ret, next_flush, *successors)
        next_on.update(dict.fromkeys(op.keys, position))
        earliest = min(earliest, position)
        next_flush = position if op.whole else next_flush
    return sorted(order, key=positions.__getitem__)


def _stale_read_candidates(
    order: Sequence[AppOperation], reads: Sequence[AppOperation]
) -> Mapping[int, Sequence[AppOperation]]:
    """Return the old primary's reads that began after the new primary had written one of their
    keys.

    The reads are grouped by the index in `order` of the last such write, which they must reflect.
    Reads that overlap a write are omitted, because they may be correct.
    """
    writes: dict[bytes, list[int]] = {}
    for index, op in enumerate(order if reads else ()):
        if not op.is_read:
            for key in op.keys:
                writes.setdefault(key, []).append(index)
    reads_by_write: dict[int, list[AppOperation]] = {}
    for read in reads:
        indices = sorted(index for key in read.keys for index in writes.get(key, ()))
        before = [index for index in indices if order[index].ret < read.call]
        if before and not any(
            order[index].call < read.ret and order[index].ret > read.call for index in indices
        ):
            reads_by_write.setdefault(max(before), []).append(read)
    return reads_by_write


def connected_key_groups(operations: Iterable[AppOperation]) -> Groups:
    """Map each key to its group: the keys that multi-key operations link it with, and all
    operations on those keys.
    """
    groups: dict[bytes, tuple[set[bytes], list[AppOperation]]] = {}
    for op in operations:
        members = {id(groups[key]): groups[key] for key in op.keys if key in groups}
        keys, group_ops = max(members.values(), key=lambda each: len(each[0]), default=(set(), []))
        largest = next((each for each in members.values() if each[0] is keys), (keys, group_ops))
        for other in members.values():
            if other is not largest:
                keys |= other[0]
                group_ops += other[1]
        keys |= op.keys
        group_ops.append(op)
        for key in keys if len(members) > 1 else op.keys:
            groups[key] = largest
    for _, group_ops in {id(each): each for each in groups.values()}.values():
        group_ops.sort(key=lambda op: op.call)
    return groups


# --- terms


def fault_start_times(nemesis_pairs: Iterable[Pair]) -> list[int]:
    """Return the times at which faults may have begun to take effect, in ns and sorted.

    If a fault took long to inject, both the start and the end of the injection count.
    """
    starts = [p for p in nemesis_pairs if p.invoke.f.startswith("start-")]
    slow = [p.done.time for p in starts if p.done and p.done.time > p.invoke.time + FAULT_DELAY_NS]
    return sorted([*(p.invoke.time for p in starts), *slow])


def terms_of(operations: Sequence[AppOperation], changes: Changes) -> list[list[Term]]:
    """Split operations into the terms of the primaries; return each shard's terms in order."""
    times: dict[str, list[int]] = {}
    for op in operations:
        if op.known:
            times.setdefault(op.node, []).append(op.completion_time)
    for members in times.values():
        members.sort()
    named = {node for _, _, node in changes}
    shard = changes[0][1] if changes else ""
    # A node that replied but appears in no change of primary starts a term at its first reply.
    others = [(members[0], shard, node) for node, members in times.items() if node not in named]
    changes = sorted([*changes, *others], key=lambda change: change[0])
    begins: dict[str | None, list[tuple[int, int]]] = {}
    last: dict[str, int] = {}  # index of each shard's latest term
    terms = [Term([], OPEN) for _ in changes]
    for number, (since, node_shard, node) in enumerate(changes):
        begin = -1
        if node in begins:
            begin = _term_start_time(times.get(node or "", ()), changes[last[node_shard]][0], since)
        if node_shard in last:
            terms[last[node_shard]] = Term([], since)
        last[node_shard] = number
        begins.setdefault(node, []).append((begin, number))
    for op in operations:
        node_begins = begins.get(op.node, [(-1, 0)])
        at = bisect_right(node_begins, (op.completion_time, len(changes))) - 1
        terms[node_begins[max(0, at)][1]].operations.append(op)
    return [
        [term for term, change in zip(terms, changes, strict=True)
         if change[1] == name and term.operations]
        for name in last
    ]  # fmt: skip


def _term_start_time(times: Sequence[int], after: int, until: int) -> int:
    """Estimate when a former primary was promoted again.

    The estimate is the end of the longest gap between the node's replies since it was replaced. The
    observed time of the promotion cannot be used, because it may be later than the node's first
    replies as the new primary.

    Args:
        times: The times of the node's replies, in ns and sorted.
        after: The time at which the preceding primary was first observed.
        until: The time at which the node was observed as the primary again.
    """
    end = until + PROMOTION_DETECTION_DELAY_NS
    bounds = [after, *times[bisect_right(times, after) : bisect_right(times, end)], end]
    return max(pairwise(bounds), key=lambda pair: pair[1] - pair[0])[1]
