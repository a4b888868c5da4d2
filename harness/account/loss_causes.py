"""Finds the promotion or restart after which a primary lacked a write. Times are in ns.

The cause is the first term on the reader's line of the polled lineage that began without the
write. Where the lineage is silent, every event of the loss window is only a candidate.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from harness.account.epoch_tree import EpochTree
from harness.account.polled_lineage import Term, polled_lineage
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.account.promotions import Promotions
from harness.account.restarts import Restart, possible_restarts
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded

Event = Change | Restart


class Visit(NamedTuple):
    """An operation that a node executed at some time between `sent` and `answered`."""

    node: str
    sent: int
    answered: int


class MissingWrite(NamedTuple):
    """A write, and the operations that show when it disappeared.

    Attributes:
        held: The last operation that showed the write, which may be the write itself.
        gone_by: The time by which it was missing.
        missed: The operation that lacks the write; None if only the end of the run shows that.
        is_lost: Whether the write never returned, unlike one that a stale read missed.
    """

    written: Visit
    held: Visit
    gone_by: int
    missed: Visit | None = None
    is_lost: bool = True


class Cause(NamedTuple):
    """The events that can have caused a violation, in time order.

    Attributes:
        is_measured: Whether the lineage rules out all other events.
        migrations: The migrations that may have carried the write out of its lineage.
        has_second_primary: Whether a replaced primary restarted as a primary. No replica and no
            file lacked the write then; one of the two primaries had to give up its data.
    """

    events: Sequence[Event] = ()
    is_measured: bool = False
    migrations: Sequence[FaultSpan] = ()
    has_second_primary: bool = False

    @property
    def event(self) -> Event | None:
        """The event that may be stated as a fact; None if there are only candidates."""
        return self.events[0] if self.is_measured and len(self.events) == 1 else None


def cause_of_loss(write: MissingWrite, recorded: Recorded) -> Cause:
    changes, tree = PrimaryChanges.of(recorded), polled_lineage(recorded)
    migrations = changes.migrations(write.written.sent, write.gone_by)
    cause = None
    if tree is not None and not migrations:
        cause = _Lineage(tree, changes, Primaries.of(recorded)).cause_of(write)
    if cause is None:
        cause = Cause(_candidates(write, migrations, recorded), migrations=migrations)
    carrier = _migration_to_reader(write, changes)
    if carrier is None or carrier in migrations:
        return cause
    # The events decide what a hunt excuses, so this migration must not add to them.
    is_measured = cause.is_measured and not cause.events
    return cause._replace(migrations=[carrier, *migrations], is_measured=is_measured)


def _migration_to_reader(write: MissingWrite, changes: PrimaryChanges) -> FaultSpan | None:
    """Return the last migration before a read in another shard than that of the write.

    The servers may complete an interrupted migration long after its fault was healed.
    """
    if write.missed is None or not (earlier := changes.migrations(0, write.missed.answered)):
        return None
    shards = {changes.shard_of(each.node, each.answered) for each in (write.written, write.missed)}
    if None in shards or len(shards) == 1:
        return None
    between = [e for e in earlier if {e.details.get("source"), e.details.get("target")} == shards]
    return (between or earlier)[-1]


def earlier_events(end: int, recorded: Recorded) -> Cause:
    """Return the candidates for a violation that is about no single write, such as a wrong total.

    It may appear long after the loss that caused it.
    """
    changes = PrimaryChanges.of(recorded)
    promotions = [each for each in changes.changes if each.earliest <= end]
    restarts = _restarts_of_primaries(0, end, recorded)
    return Cause(_in_order([*promotions, *restarts]), migrations=changes.migrations(0, end))


class _Lineage:
    """Locates writes in the tree of terms, which it knows by their numbers."""

    def __init__(
        self, tree: EpochTree[Term], changes: PrimaryChanges, primaries: Primaries
    ) -> None:
        self._tree, self._terms, self._changes = tree, tree.epochs, changes
        nodes = [terms[-1][1] for terms in primaries.terms.values() if terms]
        latest = {term.node: number for number, term in enumerate(self._terms)}
        self._survivors = [latest[node] for node in nodes if node in latest]

    def cause_of(self, write: MissingWrite) -> Cause | None:
        """Return None if the polls missed a term that the answer depends on."""
        origins = self._terms_of(write.written)
        roots = {self._tree.line(each)[0] for each in origins}
        readers = self._terms_of(write.missed)[-1:] if write.missed else []
        if len(roots) != 1:
            return None
        # A reader that never had the write, such as a stale primary, does not show what lost it.
        heirs = [each for each in readers if origins[0] in self._tree.line(each)]
        ends = [*heirs, *(self._survivors if write.is_lost else ()), *readers]
        cause = None
        for line in (each for each in map(self._tree.line, ends) if each[0] in roots):
            cause = self._on_line(line, origins, write)
            if cause is None or cause.events:
                break
        # Only a known reader shows that nothing explains the missing write.
        return cause if cause is None or cause.events or readers or not write.missed else None

    def _terms_of(self, visit: Visit) -> list[int]:
        """Return the terms that may have executed an operation."""
        return [
            number
            for number, term in enumerate(self._terms)
            if term.node == visit.node and term.after <= visit.answered
            if visit.sent <= term.ended_by
        ]

    def _on_line(self, line: list[int], origins: list[int], write: MissingWrite) -> Cause | None:
        found: list[int] = []
        has_second_primary = False
        for origin in origins:
            own = self._tree.line(origin)
            if not all(self._terms[each].has_known_parent for each in {*line} ^ {*own}):
                return None
            if origin in line:
                found += self._terms_without(write, origin, line)
            else:
                root = next(each for each in own if each not in line)
                found.append(self._displacing(root, origin, line))
                # A primary that restarted before the promotion had not been replaced yet.
                abandoned, displacing = self._terms[root], self._terms[found[-1]]
                has_returned = abandoned.restart is not None and abandoned.since > displacing.after
                has_second_primary |= has_returned or displacing.restart is not None
        events = [self._terms[e].restart or self._changes.by_term[e] for e in sorted({*found})]
        return Cause(events, is_measured=True, has_second_primary=has_second_primary)

    def _terms_without(self, write: MissingWrite, origin: int, line: list[int]) -> list[int]:
        """Return the descendants of a write's term that may have been the first to lack it."""
        written, replies = write.written, self._terms[origin].replies
        # The write's offset is above `low`, and at most `high`.
        low = max((r.offset or 0 for r in replies if r.answered < written.sent), default=-1)
        high = min((r.offset or 0 for r in replies if r.asked > written.answered), default=math.inf)
        holders = [origin, *(each for each in self._terms_of(write.held)[:1] if each in line)]
        found: list[int] = []
        for number in line[max(map(line.index, holders)) + 1 :]:
            term, fork = self._terms[number], self._tree.forks[number]
            if found and term.after > write.gone_by:
                break
            inherited = dict(self._tree.path(number)).get(origin)
            if fork.offset is not None:
                # After a fork of unknown offset, replicas have copied all that the primary had.
                if inherited is None or high <= inherited:
                    continue
                high = inherited  # if this term has the write, that bounds its offset
            found.append(number)
            is_beyond = fork.offset is not None and high <= low
            if is_beyond or term.began_empty or term.since < written.sent:
                break
        return found

    def _displacing(self, root: int, origin: int, line: list[int]) -> int:
        """Return the term that displaced an abandoned branch, or else the `root` of that branch."""
        after_fork = line[line.index(self._tree.forks[root].parent) + 1 :]
        if after_fork and self._terms[root].restart is not None:
            return after_fork[0]  # the root is the return of a primary that this term had replaced
        last = max(each for each in range(len(self._terms)) if origin in self._tree.line(each))
        since, until = self._terms[root].since, self._terms[last].overwritten_by
        return next((each for each in after_fork if since < self._terms[each].since < until), root)


def _candidates(
    write: MissingWrite, migrations: Sequence[FaultSpan], recorded: Recorded
) -> list[Event]:
    """Return the events of the loss window, and those that replaced the holder or the reader."""
    all_changes, holder = PrimaryChanges.of(recorded), write.held.node
    reader = write.missed.node if write.missed else holder
    since = min([write.held.sent, *(each.began for each in migrations)])
    changes = [
        each
        for each in all_changes.changes
        if each.earliest <= write.gone_by
        if all_changes.may_share_data(holder, each.new, write.gone_by)
    ]

    def promoted_at(node: str, time: int) -> int:
        return max((c.latest for c in changes if c.new == node and c.latest <= time), default=-1)

    replacing = [each for each in changes if each.latest > promoted_at(holder, write.held.sent)]
    is_stale = replacing and replacing[0].new != holder and replacing[0].latest < write.written.sent
    if is_stale and write.written.node == holder and not migrations:
        return [replacing[0]]  # no other node ever had the write
    oldest = min(since - 1, promoted_at(holder, since), promoted_at(reader, write.gone_by))
    found = [each for each in changes if each.latest > oldest]
    # The holder's own promotion may be seen late. It matters only if another node stayed a primary.
    is_own = found and found[0].new == holder and found[0].earliest <= write.held.sent
    if is_own and not migrations and any(each.new == reader for each in found):
        del found[0]
    restarts = [
        each
        for each in _restarts_of_primaries(since, write.gone_by, recorded, reader)
        if all_changes.may_share_data(holder, each.node, write.gone_by)
    ]
    return _in_order([*found, *restarts])


def _restarts_of_primaries(
    since: int, until: int, recorded: Recorded, reader: str | None = None
) -> list[Restart]:
    """Return the restarts of an interval after which a node may have served as the primary."""
    promotions, changes = Promotions.of(recorded), PrimaryChanges.of(recorded)
    nodes = recorded.record.nodes if recorded.record else ()

    def may_serve(node: str, time: int) -> bool:
        if nodes and node not in nodes:  # an auxiliary process, such as a Sentinel
            return False
        is_promoted = any(c.new == node and time < c.latest for c in changes.changes)
        is_reader = node == reader and not is_promoted
        return is_reader or promotions.other_primary(node, time) is None

    return [
        each
        for each in possible_restarts(recorded)
        if since <= each.stopped and each.returned <= until
        if each.node is None or may_serve(each.node, each.returned) or changes.migrations(0, until)
    ]


def _in_order(events: list[Event]) -> list[Event]:
    return sorted(events, key=lambda each: each.time)
