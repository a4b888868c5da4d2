"""Finds the forks that no offset measured, from the replies that follow them.

A restart preserves a prefix of the writes, whose end is the *cut*. For each group of related keys,
the model tries the cuts and keeps those that explain the later replies. Writes before the earliest
consistent cut survived, writes after the latest are lost, and those in between are undetermined.

All keys share one cut, so each group narrows the cuts that the next group must try. For example,
`SET a 1`, `SPOP s` and `SET b 1` precede a restart, and `GET b` then returns 1. All three writes
survived, although the model does not know the contents of `s`.

A cut explains a history, but only `search` proves that no order explains it without a loss.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Container, Iterator, Sequence
from itertools import groupby, pairwise
from typing import Any, Final, NamedTuple

from harness.history.columns import OPEN
from harness.plugins.applications.checking.branches import Assignment, BranchReplay
from harness.plugins.applications.checking.budget import STEP_SHARE, cost
from harness.plugins.applications.checking.execution import UndoSpan, execute_or_forget
from harness.plugins.applications.checking.lineage import Lineage
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import NO_EPOCH, AppOperation, key_groups
from harness.plugins.applications.checking.replay import Replay

# If every reply is explained, cuts only confirm writes. That is worth this much work, plus two
# passes over the history.
CONFIRMATION_UNITS: Final = 5_000
TRIAL_COST: Final = 20  # trying a cut also copies the keys that the later operations write
# Most wrong cuts fail at once, so a trial replays ever longer prefixes of the later operations.
FIRST_PREFIX, PREFIX_GROWTH = 4, 8

# Returns whether no order explains some operations, given the unexplained ones; None if undecided.
Refutes = Callable[[Sequence[AppOperation], Sequence[AppOperation]], bool | None]


class _Group:
    """The operations on a group of related keys, as the forks are resolved in order.

    Attributes:
        survivors: The writes before the current fork that are not lost, in order of execution.
        later: The remaining operations, in one list for each epoch.
        optional: The unanswered writes that the replay did not execute.
        unexplained: The replies that the replay could not explain.
        doubtful: The survivors that some fork may have lost.
        fitting: The cuts of the current fork that explained the later replies.
    """

    def __init__(self, operations: list[AppOperation], unknown: Collection[bytes]) -> None:
        self.operations = operations
        self.unknown = {key for op in operations for key in op.keys if key in unknown}
        self.survivors: list[AppOperation] = []
        self.later: list[list[AppOperation]] = []
        self.optional: list[AppOperation] = []
        self.unexplained: list[AppOperation] = []
        self.doubtful: set[AppOperation] = set()
        self.fitting: list[int] = []


class _Cuts(NamedTuple):
    """The earliest and latest cut that may be right, as numbers of surviving writes."""

    earliest: int
    latest: int


class _SharedCut:
    """The interval of the history in which the cut of all keys lies."""

    def __init__(self, undetermined: Container[AppOperation]) -> None:
        self._undetermined = undetermined
        self._survived_before = -1  # the writes that returned before this index survived
        self._lost_after = OPEN  # the writes that were invoked after this index are lost

    def candidates(self, writes: Sequence[AppOperation]) -> _Cuts:
        """Return the cuts of a group's writes that lie in the interval."""
        open_ = [(at, op) for at, op in enumerate(writes) if op in self._undetermined]
        earliest = next((at for at, op in open_ if op.ret > self._survived_before), len(writes))
        latest = next((at for at, op in open_ if op.call > self._lost_after), len(writes))
        return _Cuts(earliest, max(earliest, latest))

    def narrow(self, writes: Sequence[AppOperation], cuts: _Cuts) -> None:
        """Restrict the interval to the consistent cuts of a group's writes."""
        survived = (op.call for op in writes[: cuts.earliest] if op.known)
        self._survived_before = max([self._survived_before, *survived])
        self._lost_after = min([self._lost_after, *(op.ret for op in writes[cuts.latest :])])


class _TrialReplay(Replay):
    """A replay that can be undone."""

    def __init__(self, model: ServerModel, keyspace: Keyspace) -> None:
        super().__init__(model, keyspace, searches=False, independent_keys=True)
        self._executed = UndoSpan(keyspace)

    def _finalize(self, spans: Sequence[UndoSpan]) -> None:
        for span in spans:
            self._executed.add(span)

    def roll_back(self) -> list[AppOperation]:
        """Restore the keyspace, and return the executed operations."""
        self._finalize(self._state.spans)
        self._executed.restore()
        return self._executed.done


class CutFinder:
    """Decides the undetermined writes of one database, as far as its budget allows."""

    def __init__(
        self, model: ServerModel, lineage: Lineage, assignment: Assignment, refutes: Refutes
    ) -> None:
        self._model, self._lineage, self._assignment = model, lineage, assignment
        self._refutes = refutes
        self._budget = model.budget.share(STEP_SHARE)

    def resolve(
        self, operations: Sequence[AppOperation], replay: BranchReplay, unknown: Collection[bytes]
    ) -> None:
        """Update the assignment, given the operations and the replay of the surviving branch."""
        assignment, confirmation = self._assignment, CONFIRMATION_UNITS + 2 * cost(operations)
        if not replay.unexplained:
            self._budget = self._model.budget.share(STEP_SHARE, confirmation)
        writes = [op for op in operations if op.known and op.may_change_data]
        safe = [op for op in writes if op not in assignment.undetermined]
        groups = list(self._groups(operations, replay, unknown))
        lost_after = self._resolve_forks(groups)
        # A proven cut may lie before the writes that seemed to be at risk.
        assignment.undetermined.update(
            op
            for op in writes
            if op not in assignment.abandoned and op.call > lost_after.get(op.epoch, OPEN)
        )
        # If a write that seemed safe is lost, then only replies can confirm the writes before it.
        if earlier := self._before_losses(safe):
            misreported = self._epochs_with_losses(safe)
            for group in (group for group in groups if group.unexplained):
                # The first pass tried a group's earlier cuts only at forks that lost its writes.
                untried = misreported - self._epochs_with_losses(group.operations)
                tried = {op for op in group.operations if op.epoch not in untried}
                earlier -= tried - group.doubtful
            guessed, assignment.undetermined = assignment.undetermined, earlier
            self._budget = self._model.budget.share(STEP_SHARE, confirmation)
            again = self._groups(operations, replay, unknown)
            self._resolve_forks([group for group in again if not group.unexplained])
            assignment.unverified = assignment.undetermined - guessed
            assignment.undetermined = guessed

    def _epochs_with_losses(self, operations: Sequence[AppOperation]) -> set[int]:
        return {op.epoch for op in operations if op in self._assignment.abandoned}

    def _before_losses(self, writes: Sequence[AppOperation]) -> set[AppOperation]:
        """Return the retained writes that may precede a lost write in `writes`."""
        abandoned = self._assignment.abandoned
        last_lost = {op.epoch: op for op in writes if op in abandoned}.values()
        return {
            op
            for lost in last_lost
            for op in self._lineage.writes_in(lost.epoch, writes)
            if op.call < lost.ret and op not in abandoned
        }

    def _resolve_forks(self, all_groups: Sequence[_Group]) -> dict[int, int]:
        """Resolve the forks in order, and return the result of `_resolve_fork` for each epoch."""
        forks: dict[tuple[int, int], list[_Group]] = {}
        lost_after: dict[int, int] = {}
        for group in all_groups:
            for fork in dict.fromkeys(pairwise(each[0].epoch for each in group.later)):
                forks.setdefault(fork, []).append(group)
        for (old, new), groups in sorted(forks.items(), key=lambda each: self._since(each[0][1])):
            for group in groups:
                while group.later[1:] and group.later[0][0].epoch != new:
                    group.survivors += _writes_in_order(group.later.pop(0))
            # Slots migrate one by one, so their keys share no cut.
            if self._lineage.epochs[new].shard == self._lineage.epochs[old].shard:
                lost_after[old] = min(self._resolve_fork(groups, old), lost_after.get(old, OPEN))
            else:
                for group in groups:
                    self._resolve_fork([group], old)
        for group in all_groups:
            self._assignment.undetermined -= set(group.survivors) - group.doubtful
        return lost_after

    def _since(self, epoch: int) -> int:
        return self._lineage.epochs[epoch].since

    def _groups(
        self, operations: Sequence[AppOperation], replay: BranchReplay, unknown: Collection[bytes]
    ) -> Iterator[_Group]:
        """Yield the groups that have an undetermined write or an unexplained reply."""
        lineage, undetermined = self._lineage, self._assignment.undetermined
        order = {op.call: at for at, op in enumerate(replay.order())}
        unexplained = set(replay.unexplained)
        usable = [
            op
            for op in (*operations, *replay.listing_reads)
            if op.epoch != NO_EPOCH and (op.may_change_data or not lineage.is_after_replacement(op))
        ]
        flushes = [op for op in usable if op.whole]
        for members in key_groups(usable):
            if undetermined.isdisjoint(members) and unexplained.isdisjoint(members):
                continue
            group = _Group(_with_adjacent_flushes(members, flushes), unknown)
            group.unexplained = [op for op in members if op in unexplained]
            executed = [op for op in group.operations if op.known or op.call in order]
            executed.sort(key=lambda op: order.get(op.call, OPEN))
            if len({lineage.shard_of(op) for op in executed}) == 1:
                executed.sort(key=lambda op: self._since(op.epoch))
            group.later = [list(run) for _, run in groupby(executed, key=lambda op: op.epoch)]
            group.optional = [op for op in group.operations if not (op.known or op.call in order)]
            yield group

    def _resolve_fork(self, groups: list[_Group], old: int) -> int:
        """Resolve a fork at the end of the epoch `old`, where all `groups` have the same cut.

        Returns the history index of the reply to the first lost write; `OPEN` if none is proven.
        """
        shared = _SharedCut(self._assignment.undetermined)
        own: dict[_Group, _Cuts] = {}
        is_prefix, is_proven, first_lost = True, False, OPEN
        groups = [group for group in groups if group.survivors]
        for group in sorted(groups, key=lambda g: (len(g.operations), -g.survivors[-1].call)):
            writes, candidates = group.survivors, shared.candidates(group.survivors)
            if candidates.earliest == len(writes) and not group.unexplained:
                continue
            cuts = self._consistent_cuts(group, candidates)
            is_outside = cuts is None and candidates != (0, len(writes))
            if is_outside:
                cuts = self._consistent_cuts(group, _Cuts(0, len(writes)))
            if cuts is None:
                if self._budget.left <= 0:
                    self._assignment.untried.update(writes)
                continue
            if not group.unexplained:
                cuts = cuts._replace(latest=len(writes))
            elif cuts.latest < len(writes):
                is_refuted = self._has_no_order(group.operations, group.unexplained)
                if is_refuted is False:
                    continue  # another order explains the replies without a loss
                is_proven = is_proven or bool(is_refuted)
            own[group], is_prefix = cuts, is_prefix and not is_outside
            shared.narrow(writes, cuts)
        while is_prefix and is_proven and any(self._skip_gap(each, own, shared) for each in own):
            pass  # the earlier cut may lie in a gap of another group
        for group in groups:
            writes = group.survivors
            earliest, latest = own.get(group, _Cuts(0, len(writes)))
            if is_prefix:
                earliest = max(earliest, shared.candidates(writes).earliest)
                latest = min(latest, shared.candidates(writes).latest)
            group.doubtful.update(writes[earliest:])
            if is_proven:
                for op in (op for op in writes[latest:] if op.known):
                    self._assignment.abandon(op, old)
                    first_lost = min(first_lost, op.ret)
                del writes[latest:]
        return first_lost

    def _has_no_order(
        self, operations: Sequence[AppOperation], unexplained: Sequence[AppOperation]
    ) -> bool | None:
        left = self._budget.left  # a hard proof must not starve the other groups' cuts
        is_refuted = self._refutes(operations, unexplained)
        self._budget = self._model.budget.share(STEP_SHARE, left)
        return is_refuted

    def _skip_gap(self, group: _Group, own: dict[_Group, _Cuts], shared: _SharedCut) -> bool:
        """Move the latest shared cut back to a cut that fits a group; return whether it moved.

        Writes that cancel out, such as INCR and DECR, leave a gap: the cuts before and after both
        writes fit, but the cut between them does not.
        """
        writes, later = group.survivors, group.later[0]
        earliest, latest = shared.candidates(writes)
        latest = min(latest, own[group].latest)
        cut = max((each for each in group.fitting if earliest <= each <= latest), default=latest)
        if cut == latest or latest == len(writes):
            return False
        retained = sorted([*writes[:latest], *group.optional, *later], key=lambda op: op.call)
        if not self._has_no_order(retained, [op for op in later if op.known]):
            group.fitting.append(latest)  # it is not refuted
            return False
        own[group] = own[group]._replace(latest=cut)
        shared.narrow(writes, own[group])
        return True

    def _consistent_cuts(self, group: _Group, candidates: _Cuts) -> _Cuts | None:
        """Return the range of the candidates that explain the later replies; None if none does."""
        # If several forks lost writes, then no single cut explains all epochs that follow.
        for epochs in dict.fromkeys((len(group.later), 1)):
            later = [*group.optional, *(op for each in group.later[:epochs] for op in each)]
            later.sort(key=lambda op: op.call)
            found, untried = [], candidates.latest + 1
            for cuts, start in self._windows(group, candidates):
                keyspace = self._model.keyspace(group.unknown)
                keyspace.restore_keys(start)
                for cut in cuts:
                    is_known_to_fit = cut == len(group.survivors) and not group.unexplained
                    if is_known_to_fit or (self._budget.left > 0 and self._fits(keyspace, later)):
                        found.append(cut)
                    elif found and self._budget.left <= 0:
                        found.append(cut)  # it is not refuted
                    self._execute(keyspace, group.survivors[cut : cut + 1])
                if self._budget.left <= 0:
                    break
                untried = cuts.start
            if found:
                group.fitting = found
                is_complete = untried == candidates.earliest
                return _Cuts(min(found) if is_complete else candidates.earliest, max(found))
        return None

    def _windows(self, group: _Group, candidates: _Cuts) -> list[tuple[range, dict[bytes, Any]]]:
        """Split the candidates into windows, each with the contents of the keys at its start.

        Most forks lose few writes, so the latest window comes first and is the smallest.
        """
        windows, end = list[range](), candidates.latest + 1
        while end > candidates.earliest and self._budget.left > 0:
            windows.append(range(max(candidates.earliest, end - 2 ** len(windows)), end))
            end = windows[-1].start
        keyspace, executed, found = self._model.keyspace(group.unknown), 0, []
        for cuts in reversed(windows):
            self._execute(keyspace, group.survivors[executed : cuts.start])
            executed = cuts.start
            found.append(
                (cuts, {key: keyspace.copy(key) for key in {*keyspace.keys, *group.unknown}})
            )
        return found[::-1]

    def _execute(self, keyspace: Keyspace, writes: Sequence[AppOperation]) -> None:
        self._budget.spend(cost(writes))
        for op in writes:
            execute_or_forget(keyspace, op)

    def _fits(self, keyspace: Keyspace, later: Sequence[AppOperation]) -> bool:
        """Return whether the replies of `later` fit a keyspace, which stays unchanged."""
        size = FIRST_PREFIX
        while True:
            replay = _TrialReplay(self._model, keyspace)
            replay.run(later[:size], later[size].call if size < len(later) else OPEN - 1)
            self._budget.spend(TRIAL_COST + cost(replay.roll_back()))
            if replay.unexplained or size >= len(later):
                return not replay.unexplained
            size *= PREFIX_GROWTH


def _writes_in_order(replayed: Sequence[AppOperation]) -> list[AppOperation]:
    """Return the writes of one epoch in the replay's order, unless their offsets contradict it.

    The replay may explain a lost SET by moving it before a concurrent SET. A restart preserves a
    prefix of the real order, so that explanation must not confirm the lost write.
    """
    writes = [op for op in replayed if op.may_change_data]
    intervals = {
        op: range(position.before, position.after)
        for op in writes
        if (position := op.position) and position.before is not None and position.after is not None
    }
    if len(intervals) == len(writes) and any(
        later.stop <= earlier.start for earlier, later in pairwise(intervals.values())
    ):
        writes.sort(key=lambda op: intervals[op].stop)
    return writes


def _with_adjacent_flushes(
    operations: Sequence[AppOperation], flushes: Sequence[AppOperation]
) -> list[AppOperation]:
    """Add the flushes just before and after each operation. The others find the keys absent."""
    adjacent: set[AppOperation] = set()
    for op in operations if flushes else ():
        at = bisect_left(flushes, op.call, key=lambda flush: flush.call)
        adjacent.update(flushes[max(at - 1, 0) : at + 1])
    return sorted([*operations, *adjacent], key=lambda op: op.call)
