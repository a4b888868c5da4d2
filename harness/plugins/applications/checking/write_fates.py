"""Decides the fate of each acknowledged write, from the strongest evidence that exists for it.

1. *Positions.* The offsets around a write, or the AOF or snapshot that a restart loaded, show
   whether the final primary's history contains the write (`lineage`).
2. *Observation.* Where no position does, the replies after a fork show how far the writes before it
   survived (`cuts`), or contradict the write itself.
3. *The model.* It follows the effect of each write that is not known to be kept (`loss_effects`).
   The write is harmless if its effect disappears before any reply shows the loss. That needs a
   witness which no later read contradicts (`witnesses`).

A write that positions or replies show to be kept never reaches the model, so a command that the
model lacks cannot make it undetermined. Positions give way only to replies: one reply that shows a
supposedly lost write discredits all measured losses, because they rest on the same offsets.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import accumulate
from typing import Literal, NamedTuple

from harness.history.columns import OPEN
from harness.plugins.applications.checking.branches import Assignment, BranchReplay
from harness.plugins.applications.checking.change_evidence import ChangeEvidence
from harness.plugins.applications.checking.cuts import CutFinder
from harness.plugins.applications.checking.execution import execute_or_forget, try_execute
from harness.plugins.applications.checking.lineage import Branch, Lineage
from harness.plugins.applications.checking.loss_effects import EffectTracker, KeyLoss, LostWrite
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation, key_groups
from harness.plugins.applications.checking.search import Search
from harness.plugins.applications.checking.witnesses import Witness, check_witnesses
from harness.plugins.applications.checking.write_account import (
    Fate,
    WriteAccount,
    has_ambiguous_error,
)

Answer = Literal["kept", "lost"] | None  # None if a kind of evidence is absent


class Replays(NamedTuple):
    """The operations of each branch, and their replays. Those of `abandoned` run on demand."""

    operations: dict[Branch, list[AppOperation]]
    surviving: BranchReplay
    abandoned: Iterator[tuple[Branch, BranchReplay]]


class WriteFates:
    """The evidence about the writes of one database.

    Attributes:
        replays: The replays after every write has been assigned to its likeliest branch.
        guessed: The writes whose branch is not measured, apart from those that replies confirm.
        disputed: The replies that only writes explain which are lost according to their positions.
    """

    def __init__(
        self,
        model: ServerModel,
        lineage: Lineage,
        search: Search,
        assignment: Assignment,
        unknown: Collection[bytes],
        replay: Callable[[], Replays],
    ) -> None:
        """Gather the evidence, and complete `assignment` with it.

        Args:
            assignment: The branches of the writes according to their positions.
            unknown: The keys whose initial value is unknown.
            replay: Replays the branches of `assignment`.
        """
        self._model, self._lineage, self._search = model, lineage, search
        self._assignment, self._unknown = assignment, unknown
        # 1. Positions.
        self._without_position = set(assignment.undetermined)
        self._lost_by_position = assignment.abandoned.keys() - assignment.undetermined
        # 2. Observation. It removes the writes that it decides from `assignment.undetermined`.
        self.replays = self._locate_unmeasured_forks(replay)
        self.guessed = assignment.undetermined | (
            assignment.abandoned.keys() - self._lost_by_position
        )
        # 3. The model. Following a write also finds the replies that contradict it.
        self._effects, history = self._follow_effects()
        self._witnesses: dict[AppOperation, Witness] = {}
        self._refuted: set[AppOperation] = set()
        self._harmless = self._settle(
            self._effects, history, self.guessed | {*assignment.abandoned}
        )
        self._harmless |= self._settle_unverified()
        self._harmless_unless_renewed = self._writes_that_depend_on_renewal()
        self.disputed = self._effects.disputed
        self._contradicted = {w for w, e in self._effects.remaining.items() if e.is_contradicted}
        self._contradicted -= self._unproven_losses()

    # --- the decision

    def fate_of(self, write: AppOperation) -> Fate:
        if has_ambiguous_error(write):
            return self._fate_if_it_ran(write)
        answer = self._by_position(write) or self._by_observation(write)
        if answer == "kept":
            return "kept"
        if write in self._harmless:
            return self._harmless[write]
        if write in self._assignment.unverified or write in self._harmless_unless_renewed:
            return "undetermined"
        if write not in self._effects.remaining:  # it has no witness, and no known effect
            return "undetermined"
        return "lost" if answer == "lost" and self._has_changed_data(write) else "undetermined"

    def _by_position(self, write: AppOperation) -> Answer:
        if write in self._lost_by_position:
            return None if self.disputed else "lost"
        # A write with a position is in doubt only if replies have proven a later position false.
        is_kept = write not in self._without_position and not self._is_in_doubt(write)
        return "kept" if is_kept else None

    def _by_observation(self, write: AppOperation) -> Answer:
        """Return what the cuts that fit the replies, or a contradicting reply, show of a write."""
        if not self._is_in_doubt(write):
            return "kept"
        if write not in self._assignment.abandoned:
            return None
        follows_cut = write not in self._assignment.undetermined and not self.disputed
        return "lost" if follows_cut or write in self._contradicted else None

    def _is_in_doubt(self, write: AppOperation) -> bool:
        assignment = self._assignment
        return (
            write in assignment.abandoned
            or write in assignment.undetermined
            or write in assignment.unverified
        )

    def _fate_if_it_ran(self, write: AppOperation) -> Fate:
        """Decide a script whose error may be a refusal, so that its loss is never proven."""
        branch, is_measured = self._lineage.place(write)
        # In a cluster, the write's slot may have moved to a shard that lost it.
        is_safe = (is_measured and not self._model.clustered) or not self._lineage.is_at_risk(write)
        return "kept" if is_safe and branch is self._lineage.surviving else "undetermined"

    def _has_changed_data(self, write: AppOperation) -> bool:
        return write not in self._effects.untracked or self._changes.has_changed_data(write)

    @cached_property
    def _changes(self) -> ChangeEvidence:
        return ChangeEvidence(self._model, self._assignment.operations)

    # --- the results

    def enter_into(self, account: WriteAccount) -> None:
        assignment = self._assignment
        uncertain = assignment.undetermined | assignment.unverified
        account.place(assignment.operations, assignment.abandoned, uncertain)
        for op in assignment.operations:
            if op.writes or has_ambiguous_error(op):
                account.enter(self.fate_of(op), [op], self._witnesses.get(op))

    def lost(self) -> list[LostWrite]:
        remaining = self._effects.remaining
        return [each for write, each in remaining.items() if self.fate_of(write) == "lost"]

    def is_measured(self, loss: LostWrite) -> bool:
        return loss.write in self._lost_by_position

    # --- observation

    def _locate_unmeasured_forks(self, replay: Callable[[], Replays]) -> Replays:
        """Let the replies decide each fork whose position is missing, or contradicts them."""
        model, lineage, assignment = self._model, self._lineage, self._assignment
        abandoned_before = len(assignment.abandoned)
        replays = replay()
        if len(lineage.epochs) < 2 or not (
            assignment.undetermined or replays.surviving.unexplained
        ):
            return replays
        cuts = CutFinder(model, lineage, assignment, self._has_no_order)
        cuts.resolve(replays.operations[lineage.surviving], replays.surviving, self._unknown)
        return replay() if len(assignment.abandoned) > abandoned_before else replays

    def _unproven_losses(self) -> set[AppOperation]:
        """Return the contradicted writes that only a guess placed, if some order may retain them.

        No search is needed on a key that has certainly lost a write, because no order explains it.
        """
        lost, undetermined = self.lost(), self._assignment.undetermined
        certain = {key for each in lost if each.write not in undetermined for key in each.keys}
        guesses = [e for e in lost if e.write in undetermined and certain.isdisjoint(e.keys)]
        if guesses and self._has_no_order(self._assignment.operations, [e.shown for e in guesses]):
            return set()
        return {each.write for each in guesses}

    def _has_no_order(
        self, operations: Sequence[AppOperation], unexplained: Sequence[AppOperation]
    ) -> bool | None:
        return self._search.refutes(operations, unexplained, self._unknown)

    # --- the model

    def _follow_effects(
        self, *, assumes_renewal: bool = True
    ) -> tuple[EffectTracker, list[AppOperation]]:
        """Return the finished tracker, and the history that it executed."""
        abandoned, undetermined = self._assignment.abandoned, self._assignment.undetermined
        replay = self.replays.surviving
        unexplained, reads = set(replay.unexplained), self._reads_of_abandoned_branches()
        tracker = EffectTracker(
            self._model,
            self._unknown,
            abandoned,
            undetermined,
            unexplained,
            reads,
            retries=self._assignment.retries,
            assumes_renewal=assumes_renewal,
        )
        history = []
        if abandoned or undetermined:
            history = self._believed_history(replay.order(), reads)
            tracker.run(history, replay.keyspace, self._lineage)
        return tracker, history

    def _writes_that_depend_on_renewal(self) -> set[AppOperation]:
        """Return the writes whose loss matters only if a script found an expiring key expired."""
        if not self._effects.has_assumed_renewal:
            return set()
        other_reading, _ = self._follow_effects(assumes_renewal=False)
        return self._effects.remaining.keys() - other_reading.remaining.keys() - self._refuted

    def _reads_of_abandoned_branches(self) -> dict[AppOperation, Branch]:
        """Return the reads that may show the loss of another abandoned branch, with their own."""
        abandoned = self._assignment.abandoned
        if len(set(abandoned.values())) < 2:
            return {}
        lineage, executed = self._lineage, set(self.replays.surviving.order())
        # Listings and the last reads of a replaced primary are assigned to no abandoned branch.
        assigned = {
            op: branch
            for branch, operations in self.replays.operations.items()
            if branch is not lineage.surviving
            for op in operations
        }
        return {
            op: assigned.get(op) or lineage.branches_of(op)[-1]
            for op in self._assignment.operations
            if op.known and not op.may_change_data and op.value.name != "WATCH"
            if op not in abandoned and op not in executed
        }

    def _settle(
        self,
        tracker: EffectTracker,
        history: Sequence[AppOperation],
        writes: Iterable[AppOperation],
    ) -> dict[AppOperation, Fate]:
        """Return the fates of the followed writes that are kept, or have witnesses that hold."""
        lineage, abandoned = self._lineage, self._assignment.abandoned
        surviving = set(self.replays.surviving.order()) if tracker.witnesses else set()
        skipped = {
            op
            for op in history
            if op not in surviving or (not op.may_change_data and lineage.is_after_replacement(op))
        }
        refuted = check_witnesses(self._model, tracker.witnesses, history, skipped)
        found: dict[AppOperation, Fate] = {}
        for write in (op for op in writes if op not in tracker.remaining):
            if write in refuted:
                witness, read = refuted[write]
                # The witness rested on an unanswered write, such as the first attempt of a retry.
                is_certain = witness.kind == "replaced" and witness.by and witness.by.known
                if write in abandoned and witness.key in tracker.assumed and not is_certain:
                    tracker.remaining[write] = self._loss_shown_by(read, write, witness.key)
                    self._refuted.add(write)
            elif tracker.is_kept(write):
                found[write] = "kept"
            elif witnesses := tracker.witnesses.get(write):
                witness = self._witnesses[write] = max(witnesses, key=lambda w: w.kind == "expired")
                found[write] = "expired" if witness.kind == "expired" else "superseded"
        return found

    def _loss_shown_by(self, read: AppOperation, write: AppOperation, key: bytes) -> LostWrite:
        """Describe a loss whose key the replays do not know without the write."""
        written = self._model.keyspace([key])
        execute_or_forget(written, write)
        is_absent = try_execute(self._model.keyspace(read.keys - {key}), read)
        loss = KeyLoss(written.lifetime(key), 0 if is_absent else 2**62, "reverted")
        return LostWrite(write, read, {key: loss})

    def _settle_unverified(self) -> dict[AppOperation, Fate]:
        """Follow these writes apart from the lost writes, whose search treats them as retained."""
        if not (unverified := self._assignment.unverified):
            return {}
        replay, followed = self.replays.surviving, unverified | self._assignment.undetermined
        tracker = EffectTracker(self._model, self._unknown, {}, followed, set(replay.unexplained))
        tracker.run(history := replay.order(), replay.keyspace, self._lineage)
        return self._settle(tracker, history, unverified)

    def _believed_history(
        self, surviving: Sequence[AppOperation], reads: Iterable[AppOperation]
    ) -> list[AppOperation]:
        """Insert the abandoned writes and reads into the execution order of the surviving branch.

        Operations on unrelated keys are omitted.
        """
        assignment = self._assignment
        returns = [min(op.ret, op.closed) for op in surviving]
        times = list(accumulate(reversed(returns), min))[::-1]
        timed = [(time, 0, op) for time, op in zip(times, surviving, strict=True)]
        executed = {op.call for op in surviving}
        lost_since: dict[int, int] = {}  # by epoch
        by_branch: dict[Branch, list[AppOperation]] = {}
        for write, branch in assignment.abandoned.items():
            if write.call not in executed:
                by_branch.setdefault(branch, []).append(write)
        for branch, writes in by_branch.items():
            writes.sort(key=lambda op: op.ret)
            if all(op.rank is not None for op in writes):
                writes.sort(key=lambda op: (self._lineage.epochs[op.epoch].since, op.rank))
            inherited = (
                time
                for time, op in zip(times, surviving, strict=True)
                if op.known and op.may_change_data and op.epoch in branch.inherited
                if self._lineage.inherits(branch, op, writes[0])
            )
            # A write precedes the surviving operations that overlap it, which may then replace it.
            calls = accumulate((op.call for op in writes), max, initial=max(inherited, default=0))
            starts = list(calls)[1:]
            timed += [(time, 1, op) for time, op in zip(starts, writes, strict=True)]
            for time, op in zip(starts, writes, strict=True):
                if op in self._lost_by_position:
                    lost_since[op.epoch] = min(time, lost_since.get(op.epoch, OPEN))
        # An unanswered write survives only if it preceded its primary's lost writes. The replay may
        # have executed it later, where it would seem to replace them.
        timed = [
            (time if op.known else min(time, lost_since.get(op.epoch, OPEN)), rank, op)
            for time, rank, op in timed
        ]
        timed += [(op.call, 2, op) for op in reads]
        history = [op for *_, op in sorted(timed, key=lambda each: each[:2])]
        followed = {*assignment.abandoned, *assignment.undetermined}
        if any(op.whole for op in assignment.abandoned):
            return history
        related = {
            op for each in key_groups(history) if not followed.isdisjoint(each) for op in each
        }
        return [op for op in history if op in related or not op.keys or op.reads_other_keys]
