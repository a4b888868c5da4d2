"""Finds the violations of a history: its lost writes, and its wrong replies.

`write_fates` decides the writes. The model replays each branch of the lineage in one pass, and a
search decides the replies that a replay cannot explain. Such a reply can also prove that a write
which seemed to be kept was evicted or lost.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final

import msgspec

from harness.checkers.budget import MAX_DETAILED_FINDINGS
from harness.history.columns import OPEN
from harness.plugins.applications.checking.branches import Assignment, BranchReplay, replay_branches
from harness.plugins.applications.checking.evictions.finder import EvictionFinder
from harness.plugins.applications.checking.evictions.key_histories import KeyHistories
from harness.plugins.applications.checking.evictions.periods import Periods
from harness.plugins.applications.checking.evictions.settlement import Evictions
from harness.plugins.applications.checking.execution import try_execute
from harness.plugins.applications.checking.expectations import Expectation, expectations
from harness.plugins.applications.checking.lineage import Branch, Lineage
from harness.plugins.applications.checking.loss_policy import LossPolicy
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation, as_unanswered, key_groups
from harness.plugins.applications.checking.search import Search, bound_by_flushes
from harness.plugins.applications.checking.write_account import WriteAccount
from harness.plugins.applications.checking.write_fates import Replays, WriteFates

# After a lost write, the search for wrong replies is limited to groups of this many operations.
MAX_OPS_AFTER_LOSS: Final = 200


class Outcomes(msgspec.Struct):
    """The replies that leave the result of the check open.

    Attributes:
        unexplained: The replies that may be wrong, or may show a loss at an unmeasured fork.
        disputed: The replies that show the effects of writes that are lost according to positions.
    """

    unexplained: list[AppOperation] = []
    disputed: list[AppOperation] = []


class Diagnosis:
    """Collects the violations of a history, database by database.

    Attributes:
        found: The violations, including the lost writes that the policy may tolerate.
        observed: For each stale read that saw a lost write, the lost writes on its keys.
        expected: The reply that the model expected, for the wrong replies that are shown in detail.
        has_all_positions: Whether positions have placed every write so far.
    """

    def __init__(
        self,
        model: ServerModel,
        lineage: Lineage,
        policy: LossPolicy,
        account: WriteAccount,
        periods: Periods,
    ) -> None:
        self._account = account
        self._model, self._lineage, self._policy = model, lineage, policy
        self._search = Search(model)
        self._periods = periods
        self.evictions = Evictions(model, periods, policy, self._search, account)
        self.found = self._search.found
        self.outcomes = Outcomes()
        self.has_all_positions = lineage.is_measured
        self.observed: dict[AppOperation, list[list[AppOperation]]] = {}
        self.expected: dict[AppOperation, Expectation] = {}
        self._untried: set[AppOperation] = set()  # of the current database; see `Assignment`

    def add(self, operations: list[AppOperation], unknown: Collection[bytes]) -> BranchReplay:
        """Add the violations in one database, and return the replay of its surviving branch.

        `unknown` are the keys whose initial value is unknown.
        """
        lineage, surviving = self._lineage, self._lineage.surviving
        lineage.assign_epochs(operations)
        assignment = Assignment(lineage, operations, self._is_accounted_for)
        self.has_all_positions &= not assignment.undetermined
        replay_all = partial(self._replay_all, assignment, unknown)
        fates = WriteFates(self._model, lineage, self._search, assignment, unknown, replay_all)
        fates.enter_into(self._account)
        self._untried = assignment.untried
        lost, guessed, disputed = fates.lost(), fates.guessed, set(fates.disputed)
        self.found.lost += lost
        self.found.measured |= any(map(fates.is_measured, lost))
        self.outcomes.disputed += fates.disputed
        branches, replay, replays = fates.replays
        if replay.evictions is not None:
            histories = self._key_histories(branches[surviving], replay)
            self.evictions.settle(replay.evictions, histories, set(replay.unexplained), unknown)
        # A reply that does not fit may only show that a guess is wrong. If the guess is that every
        # write survived, as every write must, then the reply is a violation nonetheless.
        is_strict = not self._policy.allows_loss and guessed.isdisjoint(assignment.abandoned)
        self._add_stale_reads(branches[surviving], assignment, replay, unknown, is_strict=is_strict)
        if not guessed:
            self.found.wrong += replay.miscounts
        replay.unexplained = [op for op in replay.unexplained if op not in disputed]
        count = self.found.count
        for branch, each in chain([(surviving, replay)], replays):
            self._search_branch(branch, branches, each, unknown, guessed, is_strict=is_strict)
        if not (guessed or disputed) and self.found.count == count:
            self.found.wrong += replay.later_miscounts
        return replay

    def _replay_all(self, assignment: Assignment, unknown: Collection[bytes]) -> Replays:
        branches = assignment.distribute()
        replays = self._replays(branches, assignment, unknown)
        _, surviving = next(replays)
        return Replays(branches, surviving, replays)

    def _replays(
        self,
        branches: dict[Branch, list[AppOperation]],
        assignment: Assignment,
        unknown: Collection[bytes],
    ) -> Iterator[tuple[Branch, BranchReplay]]:
        """Yield the replay of each branch, with the evictions marked on its operations."""
        model, lineage, new_finder = self._model, self._lineage, None
        if self._periods.all:
            guessed = assignment.undetermined | assignment.abandoned.keys()
            new_finder = partial(
                EvictionFinder, model, self._periods, guessed, self._policy.must_keep_key
            )
        for branch, replay in replay_branches(model, lineage, branches, unknown, new_finder):
            if replay.evictions is not None and (replay.unexplained or replay.bound):
                operations = self._with_inherited_writes(branch, branches)
                histories = self._key_histories(operations, replay)
                self.evictions.separate_keys(histories, set(replay.unexplained))
                if branch is lineage.surviving:
                    self.evictions.find_concealed(
                        replay.evictions, histories, replay.unexplained, unknown
                    )
                else:  # the branch lacks the reads that showed the evictions before its fork
                    self.evictions.allow_in_search(histories, histories.by_key)
            yield branch, replay

    def _key_histories(
        self, operations: Iterable[AppOperation], replay: BranchReplay
    ) -> KeyHistories:
        is_stale = self._lineage.is_after_replacement
        current = (op for op in operations if op.may_change_data or not is_stale(op))
        return KeyHistories(self._model, chain(current, replay.listing_reads))

    def _is_accounted_for(self, write: AppOperation) -> bool:
        return (write.known and not write.is_undelivered) or self._policy.may_be_lost(write)

    # --- wrong replies

    def _add_stale_reads(
        self,
        surviving: list[AppOperation],
        assignment: Assignment,
        replay: BranchReplay,
        unknown: Collection[bytes],
        *,
        is_strict: bool,
    ) -> None:
        """Report the reads of replaced primaries that the lost writes alone do not explain."""
        if not replay.stale:
            return
        lost = _by_key(filter(self._is_accounted_for, assignment.abandoned))
        kept = _by_key(op for op in surviving if op.known and op.may_change_data)
        for read in replay.stale:
            seen = [lost[key] for key in (None, *read.keys) if key in lost]
            seen = [writes for writes in seen if writes[0].call < read.ret]
            # Of a key's surviving writes before the read, the last shows whether the read is stale.
            missed = [
                writes[at - 1]
                for writes in (kept.get(key, []) for key in (None, *read.keys))
                if (at := bisect_left(writes, read.call, key=lambda op: op.call))
            ]
            if any(not self._lineage.descends_from(read, op) for op in missed):
                self.found.stale.append(read)
                # A read whose reply fits the data at the fork did not see the lost writes.
                branches = {assignment.abandoned[writes[0]] for writes in seen}
                if not any(self._fits(read, replay.snapshots.get(b)) for b in branches):
                    self.observed[read] = seen
            elif not seen and not assignment.undetermined.isdisjoint(missed):
                self.outcomes.unexplained.append(read)
                if is_strict:
                    self.found.wrong.append(read)
            elif not seen:
                is_stale = any(op.epoch != read.epoch for op in missed)
                (self.found.stale if is_stale else self.found.wrong).append(read)
        reported = {*self.found.stale, *self.found.wrong}.intersection(replay.stale)
        others = set(replay.stale)
        for read in sorted(reported, key=lambda op: op.call)[:1]:
            self._add_expected(
                [op for op in surviving if op is read or op not in others], unknown, [read]
            )

    def _fits(self, read: AppOperation, snapshots: Mapping[bytes, Any] | None) -> bool:
        if snapshots is None:
            return False
        keyspace = self._model.keyspace(read.keys)
        keyspace.restore_keys({key: snapshots[key] for key in read.keys & snapshots.keys()})
        return try_execute(keyspace, read)

    def _search_branch(
        self,
        branch: Branch,
        branches: Mapping[Branch, list[AppOperation]],
        replay: BranchReplay,
        unknown: Collection[bytes],
        guessed: Collection[AppOperation],
        *,
        is_strict: bool,
    ) -> None:
        """Search for another order that explains the unexplained replies of a branch."""
        if not (replay.unexplained or replay.bound):
            return
        found, lineage = self.found, self._lineage
        operations = [
            op
            for op in self._with_inherited_writes(branch, branches)
            if op.may_change_data or not lineage.is_after_replacement(op)
        ]
        searched = sorted([*operations, *replay.listing_reads], key=lambda op: op.call)
        has_failed = any(map(self._is_violation, self._account.writes("lost")))
        limit = MAX_OPS_AFTER_LOSS if has_failed else OPEN
        count, lost, wrong = found.count, len(found.lost), len(found.wrong)
        self._search.check(
            searched, self.evictions.by_single_keys(replay.unexplained), unknown, limit
        )
        if found.count == count:
            # The replay accepted these operations without proof, so a search must confirm them.
            bound = replay.bound
            bound += bound_by_flushes(searched, [*replay.unexplained, *bound], self._model)
            self._search.check(searched, self.evictions.by_single_keys(bound), unknown, limit)
        unsure = {
            key
            for group in key_groups([*searched, *guessed])
            if (branch is not lineage.surviving and branch.has_unknown_fork)
            or any(op in guessed for op in group)
            for op in group
            for key in op.keys
        }
        doubtful = [op for op in found.wrong[wrong:] if op.keys & unsure]
        self.outcomes.unexplained += doubtful
        if is_strict and branch is lineage.surviving:
            unsure = {
                key
                for op in doubtful
                if self._may_show_several_losses(op, searched, guessed, unknown)
                for key in op.keys
            }
        found.undecided += [op.keys for op in doubtful if op.keys & unsure]
        found.wrong[wrong:] = [op for op in found.wrong[wrong:] if not op.keys & unsure]
        blamed = found.lost[lost:]
        found.lost[lost:] = [each for each in blamed if not each.write.keys & unsure]
        self._account.enter("undetermined", (e.write for e in blamed if e.write.keys & unsure))
        self._account.enter("lost", (each.write for each in found.lost[lost:]))
        self._add_expected(operations, unknown, found.wrong[wrong:])

    def _may_show_several_losses(
        self,
        reply: AppOperation,
        operations: Sequence[AppOperation],
        guessed: Collection[AppOperation],
        unknown: Collection[bytes],
    ) -> bool:
        """Return whether losses that the search for cuts did not try could explain a reply.

        That search resolves one fork at a time, within a budget. Where it is incomplete, a reply is
        wrong only if it is also wrong for every choice among the undetermined writes.
        """
        group = next((each for each in key_groups(operations) if reply in each), [])
        earlier = {op for op in group if op in guessed and op.epoch != reply.epoch}
        if len({op.epoch for op in earlier}) < 2 and earlier.isdisjoint(self._untried):
            return False
        # An unanswered write may or may not have taken effect. Other reads may have seen either.
        relaxed = [
            as_unanswered(op) if op in earlier else op
            for op in group
            if op is reply or op.may_change_data
        ]
        return self._search.refutes(relaxed, [reply], unknown) is not True

    def _is_violation(self, write: AppOperation) -> bool:
        return self._policy.exemption(write) is None

    def _with_inherited_writes(
        self, branch: Branch, branches: Mapping[Branch, list[AppOperation]]
    ) -> list[AppOperation]:
        """Return the operations of a branch, preceded by the writes that it inherits."""
        own = branches[branch]
        if branch.parent is None:
            return own
        parent = self._with_inherited_writes(branch.parent, branches)
        inherited = [
            op
            for op in parent
            if op.may_change_data and (not own or self._lineage.inherits(branch, op, own[0]))
        ]
        return sorted({op.call: op for op in (*inherited, *own)}.values(), key=lambda op: op.call)

    def _add_expected(
        self,
        operations: Sequence[AppOperation],
        unknown: Collection[bytes],
        wrong: Sequence[AppOperation],
    ) -> None:
        if wrong := wrong[: max(0, MAX_DETAILED_FINDINGS - len(self.expected))]:
            lost = {each.write.call for each in self.found.lost}
            self.expected |= expectations(self._model, operations, unknown, wrong, lost)


def _by_key(writes: Iterable[AppOperation]) -> dict[bytes | None, list[AppOperation]]:
    """Return the writes on each key in order of invocation. The entry None has the flushes."""
    found: dict[bytes | None, list[AppOperation]] = {}
    for op in sorted(writes, key=lambda op: op.call):
        for key in (None,) if op.whole else op.keys:
            found.setdefault(key, []).append(op)
    return found
