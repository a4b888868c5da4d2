"""Arranges the epochs of a run in a tree, and finds the branch that contains each write.

A new primary continues the history of its parent up to a *fork*. The path that leads to the final
primaries is the *surviving* branch, and the writes on all other branches are lost:

    n1  SET a 1   SET b 1 | SET c 1   SET d 1      an abandoned branch
    n2                    | SET e 1   GET a        the surviving branch

Replication offsets locate a fork exactly, and so does the count of snapshots on a server without
replicas. Without either, as after a restart from an incomplete AOF, a write is *undetermined*: it
is provisionally placed on its likeliest branch, and the model must decide.

A recording without positions has one epoch for each observed term of a primary, and no known fork.
"""

import math
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple

from harness.account.epoch_tree import WHOLE, EpochTree, Fork
from harness.account.primaries import POLL_SKEW_NS, Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS, terms_of_primaries
from harness.checkers.durability.write_risk import (
    RiskWindow,
    data_reload_windows,
    risk_windows,
    slot_migrations,
)
from harness.history.columns import OPEN
from harness.history.event_types.epochs import Epoch
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.operations import NO_EPOCH, AppOperation
from harness.plugins.applications.history.application import TrafficSeen


class Branch:
    """A sequence of writes without a fork, which may span several epochs.

    Attributes:
        parent: The branch from which this branch forked; None for the surviving branch.
        inherited: For each epoch before the fork, the last offset that this branch contains.
        epochs: The epochs whose operations can observe the writes of this branch.
        has_unknown_fork: Whether the branch may lack some of the writes that it is assumed to have.
    """

    def __init__(self, parent: Branch | None = None) -> None:
        self.parent = parent
        self.inherited: dict[int, float] = {}
        self.epochs: set[int] = set()
        self.has_unknown_fork = False

    @property
    def depth(self) -> int:
        return 0 if self.parent is None else self.parent.depth + 1


class Placement(NamedTuple):
    """The branch that contains a write. Unless `is_measured`, the write is undetermined."""

    branch: Branch
    is_measured: bool


class _Offsets(NamedTuple):
    """The offsets around a write; None if they are not known."""

    before: int | None = None
    after: int | None = None


class _Segment(NamedTuple):
    """The writes of an epoch up to an offset, after those of the previous segment."""

    until: float
    branch: Branch


class _TermStart(NamedTuple):
    """The time in ns at which a node was observed to begin a term as the primary of a shard."""

    since: int
    shard: str
    node: str


class Lineage:
    """The tree of a run's epochs. An epoch's number is its index in `epochs`.

    Attributes:
        is_measured: Whether the writes have positions.
        unmeasured: Why they have none, if the recording says so.
        surviving: The branch that leads to the final primaries.
        empty_restarts: For each epoch that began empty after a restart, its node's previous epoch.
    """

    def __init__(
        self, recorded: Recorded, reloaded: Mapping[int, float | None] | None = None
    ) -> None:
        """`reloaded` has the forks of the empty restarts that prove no loss; None if unknown."""
        self._reloaded = reloaded or {}
        self.empty_restarts: dict[int, int] = {}
        traffic = next((event.what for event in recorded.events.of(TrafficSeen)), TrafficSeen())
        self._recorded, self._failovers = recorded, Primaries.of(recorded).failovers
        self.unmeasured = traffic.unmeasured
        self.is_measured = bool(traffic.epochs) and traffic.unmeasured is None
        self.epochs = traffic.epochs or [] if self.is_measured else _epochs_of_terms(recorded)
        self.surviving = Branch()
        numbers = list(range(len(self.epochs)))
        if self.is_measured:
            numbers.sort(key=lambda number: self.epochs[number].since)
        self._by_node: dict[str, list[int]] = {}
        self._tree = EpochTree(self.epochs)
        for at, number in enumerate(numbers):
            for name in self.epochs[number].names:
                self._by_node.setdefault(name, []).append(number)
            if (fork := self._fork_of(number, numbers[:at])) is not None:
                self._tree.forks[number] = fork
        self._segments: dict[int, list[_Segment]] = {number: [] for number in numbers}
        self._tails: dict[int, Branch] = {}
        # By epoch of the surviving branch, the epoch that continues it.
        self._successors: dict[int, int] = {}
        # By shard, the time before which an epoch began that may precede an unknown fork.
        self._uncertain_until: dict[str, float] = {}
        # The same, without restarts, which cannot bring back a write that their node lacked.
        self._revivable_until: dict[str, float] = {}
        finals = sorted(numbers, key=lambda number: self.epochs[number].is_final)
        for final in {self.epochs[number].shard: number for number in finals}.values():
            self._add_surviving(final)
        for number in reversed(numbers):
            if not self._segments[number] or self._segments[number][-1].until < WHOLE:
                self._add_path(number, Branch(self.surviving))

    # --- building the tree

    def _fork_of(self, number: int, earlier: Sequence[int]) -> Fork | None:
        """Return where an epoch forked from another; None if it inherited no recorded write."""
        epoch = self.epochs[number]
        for parent, each in enumerate(self.epochs):
            if each.history == epoch.parent and parent != number:
                return Fork(parent, epoch.fork)
        in_shard = [each for each in earlier if self.epochs[each].shard == epoch.shard]
        own = [each for each in in_shard if self._is_same_server(self.epochs[each], epoch)]
        if own and epoch.process and epoch.parent is None:
            # Redis chooses a new id when it creates or frees its backlog, and loses nothing.
            if self.epochs[own[-1]].process == epoch.process or epoch.has_whole_aof:
                return Fork(own[-1], WHOLE)
            if epoch.snapshot is not None:
                self._tree.counted.add(own[-1])
                return Fork(own[-1], epoch.snapshot)
            if number in self._reloaded:
                return Fork(own[-1], self._reloaded[number])
            if epoch.began_empty:
                self.empty_restarts[number] = own[-1]
            in_shard = own  # the process restarted from its own files
        # An unrelated id proves no loss, because the node may have loaded the data from disk.
        return Fork(in_shard[-1], None) if in_shard and not epoch.began_empty else None

    def _is_same_server(self, old: Epoch, new: Epoch) -> bool:
        """Return whether two epochs belong to one process, or to a process and its restart."""
        if old.process and old.process == new.process:
            return True
        delay = PROMOTION_DETECTION_DELAY_NS if self.is_measured else 0
        return old.node == new.node and not any(
            each.old == each.new == new.node and old.since < each.time - delay <= new.since
            for each in self._failovers
        )

    def _add_surviving(self, final: int) -> None:
        shard, path = self.epochs[final].shard, list(self._tree.path(final))
        self._add_path(final, self.surviving)
        self._successors.update((old.parent, new.parent) for new, old in pairwise(path))
        uncertain = revivable = -math.inf if self.epochs[final].is_final else math.inf
        for new, old in pairwise(path):
            if old.offset is None:
                uncertain = max(uncertain, self.epochs[new.parent].since)
                if not self._is_same_server(self.epochs[old.parent], self.epochs[new.parent]):
                    revivable = max(revivable, self.epochs[new.parent].since)
        self._uncertain_until[shard], self._revivable_until[shard] = uncertain, revivable

    def _add_path(self, leaf: int, branch: Branch) -> None:
        """Give a branch the writes that an epoch contains and that no branch has yet."""
        is_own = True
        for number, offset in self._tree.path(leaf):
            until, segments = WHOLE if offset is None else offset, self._segments[number]
            branch.has_unknown_fork |= offset is None
            if not is_own:
                branch.inherited[number] = until
                continue
            if segments:
                is_own = False
                fork = next((each for each in segments if each.until >= until), segments[-1])
                branch.parent = None if branch is self.surviving else fork.branch
                branch.inherited[number] = min(until, fork.until)
            if not segments or segments[-1].until < until:
                segments.append(_Segment(until, branch))
                branch.epochs.add(number)
        ancestor = branch.parent
        while ancestor is not None and branch.inherited:
            ancestor.epochs |= branch.epochs - ancestor.inherited.keys()
            ancestor = ancestor.parent

    def tail(self, epoch: int) -> Branch:
        """Return the branch for the lost writes at the end of an epoch of the surviving branch."""
        if len(segments := self._segments[epoch]) > 1:
            return segments[1].branch
        if epoch not in self._tails:
            branch = self._tails[epoch] = Branch(self.surviving)
            branch.epochs.add(epoch)
            branch.has_unknown_fork = True
            branch.inherited = {fork.parent: WHOLE for fork in self._tree.path(epoch)}
        return self._tails[epoch]

    # --- operations

    def assign_epochs(self, operations: Iterable[AppOperation]) -> None:
        """Set the epoch of each operation: from its position, or else from its node and time."""
        for op in operations:
            if not self.is_measured:
                op.position = None
            if op.position is not None:
                op.epoch = op.position.epoch
            elif numbers := self._by_node.get(op.node):
                at = bisect_right(numbers, op.completion_time, key=lambda n: self.epochs[n].since)
                op.epoch = numbers[max(at - 1, 0)]

    def _offsets(self, write: AppOperation) -> _Offsets:
        if (position := write.position) is None:
            return _Offsets()
        if write.epoch in self._tree.counted and position.snapshots is not None:
            return _Offsets(position.snapshots, position.snapshots + 1)
        return _Offsets(position.before, position.after)

    def writes_in(self, epoch: int, operations: Iterable[AppOperation]) -> list[AppOperation]:
        """Return the writes that an epoch may contain, in order of execution."""
        ends = {number: WHOLE if end is None else end for number, end in self._tree.path(epoch)}
        writes = (
            op
            for op in operations
            if op.may_change_data and op.epoch in ends
            if (self._offsets(op).after or 0) <= ends[op.epoch]
        )
        return sorted(
            writes, key=lambda op: (self.epochs[op.epoch].since, op.rank or (OPEN,), op.ret)
        )

    def shard_of(self, op: AppOperation) -> str | None:
        return None if op.epoch == NO_EPOCH else self.epochs[op.epoch].shard

    def branches_of(self, op: AppOperation) -> list[Branch]:
        """Return the branches that contain writes of an operation's epoch, oldest first."""
        return [each.branch for each in self._segments.get(op.epoch, ())] or [self.surviving]

    def place(self, write: AppOperation) -> Placement:
        """Return the branch of an answered write, ignoring slot migrations."""
        if write.epoch == NO_EPOCH or not self.is_measured:
            return Placement(self.surviving, not self.is_at_risk(write))
        epoch, segments = self.epochs[write.epoch], self._segments[write.epoch]
        successor, position = self._successors.get(write.epoch), write.position
        is_certain = epoch.since >= self._uncertain_until[epoch.shard]
        offsets = self._offsets(write)
        before = -1 if offsets.before is None else offsets.before
        after = WHOLE if offsets.after is None else offsets.after
        earliest = next(each.branch for each in segments if before < each.until)
        latest = next(each.branch for each in segments if after <= each.until)
        if earliest is not self.surviving:
            is_lost = epoch.since >= self._revivable_until[epoch.shard]
            return Placement(earliest if after == WHOLE else latest, is_lost)
        if latest is self.surviving:
            # Without a position, the write's epoch is a guess unless no other epoch follows.
            return Placement(latest, is_certain and (position is not None or successor is None))
        # The fork lies within the write's interval. A transaction or a blocking command takes
        # effect at the end of its interval.
        is_late = write.f == "exec" or write.may_block
        return Placement(latest if is_late and after < WHOLE else earliest, False)

    @cached_property
    def _risk_windows(self) -> list[RiskWindow]:
        return risk_windows(self._recorded, {"read"})

    def is_at_risk(self, write: AppOperation) -> bool:
        """Return whether a fault could have lost a write, judging by time alone."""
        return any(
            window.start <= write.completion_time < window.end and window.node in (None, write.node)
            for window in self._risk_windows
        )

    def is_final(self, op: AppOperation) -> bool:
        """Return whether no failover or restart follows an operation."""
        if self.is_measured:
            return op.epoch not in self._replaced_at
        return all(op.pair.invoke.time >= window.visible_at for window in self._risk_windows)

    def may_fork_between(self, earlier: AppOperation, later: AppOperation) -> bool:
        if earlier.epoch != later.epoch:
            return True
        times = earlier.pair.invoke.time, later.completion_time
        return not self.is_measured and any(
            times[0] < window.end and window.visible_at <= times[1] for window in self._risk_windows
        )

    @cached_property
    def _migrations_until(self) -> int:
        return max((healed for _, healed in slot_migrations(self._recorded)), default=-1)

    def may_have_visited(self, write: AppOperation) -> bool:
        """Return whether a write's slot may have moved to a shard that failed over, and back."""
        return write.completion_time < self._migrations_until and any(
            self.epochs[number].shard != self.shard_of(write)
            and self.epochs[number].since > write.completion_time
            for number in self._successors.values()
        )

    def inherits(self, branch: Branch, write: AppOperation, first: AppOperation) -> bool:
        """Return whether a write of the parent branch precedes the fork of `branch`.

        `first` is the branch's first operation.
        """
        if write.epoch not in branch.inherited:
            return self.shard_of(write) != self.shard_of(first) and write.call < first.call
        after = self._offsets(write).after
        return after is None or after <= branch.inherited[write.epoch]

    def descends_from(self, op: AppOperation, other: AppOperation) -> bool:
        """Return whether `op` went to the epoch of `other`, or to one of its descendants."""
        return op.epoch != NO_EPOCH and any(
            fork.parent == other.epoch for fork in self._tree.path(op.epoch)
        )

    @cached_property
    def _replaced_at(self) -> dict[int, int]:
        """For each epoch that is not final, the time from which its node may be a stale primary."""
        surviving = {n for n, each in self._segments.items() if each[0].branch is self.surviving}
        found = {old: self.epochs[new].since for old, new in self._successors.items()}
        for number in self._segments.keys() - surviving:
            epoch, others = self.epochs[number], (self.epochs[each] for each in surviving)
            rivals = (e.since for e in others if e.shard == epoch.shard and e.until > epoch.since)
            found[number] = min(rivals, default=OPEN)
        return {number: min(time, self.epochs[number].until) for number, time in found.items()}

    def is_after_replacement(self, op: AppOperation) -> bool:
        """Return whether an operation's node may have been replaced by the time of the reply."""
        return op.completion_time > self._replaced_at.get(op.epoch, math.inf)


def _epochs_of_terms(recorded: Recorded) -> list[Epoch]:
    """Return an epoch for each observed term of a primary, in order.

    A term that only gives the same server a new name continues the previous epoch. The last epoch
    of each shard is final.
    """
    reply_times = _reply_times(recorded)
    starts = _term_starts(recorded, reply_times)
    for window in data_reload_windows(recorded):
        if (restart := _restart_as_primary(window, starts)) is not None:
            starts.append(restart)
    epochs: list[Epoch] = []
    latest: dict[str, Epoch] = {}  # by shard
    renames = _renames(Primaries.of(recorded))
    for observed, shard, node in sorted(starts, key=lambda start: start.since):
        if (observed, node) in renames:
            _rename_epoch(latest[shard], node, promoted=renames[observed, node])
            continue
        times = sorted(reply_times.get(node, ()))
        if shard in latest and any(each.node == node for each in epochs):
            since = _return_time(times, latest[shard].since, observed)
        else:
            since = _first_promotion_time(times, observed)
        latest[shard] = Epoch(node=node, shard=shard, history="", since=since, until=OPEN)
        epochs.append(latest[shard])
    for final in latest.values():
        final.is_final = True
    return epochs


def _reply_times(recorded: Recorded) -> dict[str, list[int]]:
    """Return, by node, the times in ns of its successful replies as a primary."""
    times: dict[str, list[int]] = {}
    for pair in recorded.primary_pairs:
        if pair.type == "ok" and pair.done is not None and pair.done.node:
            times.setdefault(pair.done.node, []).append(pair.done.time)
    return times


def _term_starts(recorded: Recorded, reply_times: Mapping[str, Sequence[int]]) -> list[_TermStart]:
    """Return the starts of the observed terms, and a start for every other node that replied.

    The operations of a node that was never observed as a primary need an epoch too. Its term begins
    with its first reply. Its shard is unknown, so the shard of the first observed term is used.
    """
    starts = [
        _TermStart(at, shard, node) for at, shard, node in terms_of_primaries(recorded) if node
    ]
    observed_nodes = {start.node for start in starts}
    default_shard = starts[0].shard if starts else ""
    return starts + [
        _TermStart(min(times), default_shard, node)
        for node, times in reply_times.items()
        if node not in observed_nodes
    ]


def _restart_as_primary(reload: RiskWindow, starts: Sequence[_TermStart]) -> _TermStart | None:
    """Return the term that begins when a primary reloads its data and remains the primary.

    Without INFO, only the injected fault shows that a primary restarted. Returns None if the node
    is not its shard's latest primary, or if a new term of the node was observed anyway.
    """
    begun = [each for each in starts if each.since <= reload.end + PROMOTION_DETECTION_DELAY_NS]
    shard = next((each.shard for each in begun if each.node == reload.node), None)
    last = max((each for each in begun if each.shard == shard), default=None)
    if last is not None and last.node == reload.node and last.since < reload.visible_at:
        return last._replace(since=reload.end)
    return None


def _rename_epoch(epoch: Epoch, node: str, *, promoted: int) -> None:
    """Give an epoch's server a new name, and keep its other names as aliases.

    Clients may have used the new name since the time `promoted`, so the epoch is extended back to
    that time if the gap is less than the skew between polls.
    """
    epoch.node, epoch.aliases = node, tuple(name for name in epoch.names if name != node)
    if promoted > epoch.since - POLL_SKEW_NS:
        epoch.since = min(epoch.since, promoted)


def _first_promotion_time(times: Sequence[int], observed: int) -> int:
    """Estimate when a node first became the primary, from the sorted times of its replies.

    A promotion is observed with a delay, so a first reply within that delay is the better estimate.
    """
    if times and times[0] > observed - PROMOTION_DETECTION_DELAY_NS:
        return min(observed, times[0])
    return observed


def _renames(primaries: Primaries) -> dict[tuple[int, str], int]:
    """Find the routes, by time and node, that only changed the name of the primary.

    Each has the time since which the former name reported that role. Clients may have reached the
    server under its new name from then on.
    """
    return {
        (new.since, new.node): max(
            (since for since, _ in primaries.reported(old.node, "primary") if since <= old.since),
            default=old.since,
        )
        for shard in primaries.terms
        for old, new in pairwise(r for r in primaries.routes if r.node and r.shard == shard)
        if new.node and new.node != old.node and new.server and new.server == old.server
    }


def _return_time(times: Sequence[int], after: int, observed: int) -> int:
    """Estimate when a former primary became the primary again.

    The estimate is the end of the longest gap between the node's replies that ends near the
    observed time, which may be later than the node's first replies as the new primary.

    Args:
        times: The times of the node's replies, in ns and sorted.
        after: The time at which the preceding term began.
        observed: The time at which the node was observed as the primary again.
    """
    end = observed + PROMOTION_DETECTION_DELAY_NS
    bounds = [after, *times[bisect_right(times, after) : bisect_right(times, end)], end]
    gaps = [gap for gap in pairwise(bounds) if gap[1] >= observed - PROMOTION_DETECTION_DELAY_NS]
    return max(gaps, key=lambda gap: gap[1] - gap[0])[1]
