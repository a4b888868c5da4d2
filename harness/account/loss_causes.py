"""Finds the promotion or restart after which a primary lacked a write. Times are in ns.

The cause is the first term on the reader's line of the polled lineage that began without the
write. A migration of the write's slot copies the write into the lineage of another shard. Where the
lineage is silent, every event of the loss window is only a candidate.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from harness.account.epoch_tree import EpochTree
from harness.account.faults import Faults
from harness.account.intervals import merged
from harness.account.migrations import Migration, migrations_between
from harness.account.polled_lineage import Term, polled_lineage
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.account.promotions import TermStarts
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
        slots: The hash slots of its keys; empty if they are not known.
        may_be_overwritten: Whether a later write can hide it, as in a register or a counter.
    """

    written: Visit
    held: Visit
    gone_by: int
    missed: Visit | None = None
    is_lost: bool = True
    slots: frozenset[int] = frozenset()
    may_be_overwritten: bool = False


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
    shard = changes.shard_of(write.written.node, write.written.answered)
    end = write.missed.answered if write.missed else write.gone_by
    earlier = [m for m in migrations_between(0, end, recorded) if m.concerns(write.slots, shard)]
    moving = [m for m in earlier if write.written.sent <= m.until if m.fault.began <= write.gone_by]
    cause = None
    if tree is not None and not any(each.moves_nodes for each in moving):
        lineage = _Lineage(tree, recorded)
        cause = lineage.follow(write, moving) if moving else lineage.cause_of(write)
    if cause is None:
        cause = Cause(_candidates(write, moving, recorded), migrations=[m.fault for m in moving])
    elif disputed := _disputed_promotions(write, cause, changes):
        cause = cause._replace(events=_in_order([*cause.events, *disputed]), is_measured=False)
    carrier = _migration_to_reader(write, earlier, changes)
    if carrier is None or carrier in moving:
        return cause
    if cause.events and write.gone_by < carrier.fault.began:
        return cause
    # The events decide what a hunt excuses, so this migration must not add to them.
    is_measured = cause.is_measured and not cause.events
    return cause._replace(migrations=[carrier.fault, *cause.migrations], is_measured=is_measured)


def _disputed_promotions(
    write: MissingWrite, cause: Cause, changes: PrimaryChanges
) -> list[Change]:
    """Return the promotions that the lineage lacks, if it explains a loss without any failover."""
    if cause.has_second_primary or any(isinstance(each, Change) for each in cause.events):
        return []
    holder = write.held.node
    own = (c.latest for c in changes.changes if c.new == holder and c.earliest <= write.held.sent)
    promoted_at = max(own, default=-1)
    return [
        each
        for each in changes.disputed
        if promoted_at < each.latest and each.earliest <= write.gone_by
        if changes.may_share_data(holder, each.new, write.gone_by)
    ]


def _migration_to_reader(
    write: MissingWrite, earlier: Sequence[Migration], changes: PrimaryChanges
) -> Migration | None:
    """Return the last migration before a read in another shard than that of the write.

    The servers may complete an interrupted migration long after its fault was healed.
    """
    if write.missed is None or not earlier:
        return None
    shards = {changes.shard_of(each.node, each.answered) for each in (write.written, write.missed)}
    if None in shards or len(shards) == 1:
        return None
    return ([each for each in earlier if each.shards == shards] or earlier)[-1]


def earlier_events(end: int, recorded: Recorded) -> Cause:
    """Return the candidates for a violation that is about no single write, such as a wrong total.

    It may appear long after the loss that caused it.
    """
    changes = PrimaryChanges.of(recorded)
    promotions = [each for each in changes.changes if each.earliest <= end]
    restarts = _restarts_of_primaries(0, end, recorded)
    migrations = [each.fault for each in migrations_between(0, end, recorded)]
    return Cause(_in_order([*promotions, *restarts]), migrations=migrations)


class _Lineage:
    """Locates writes in the tree of terms, which it knows by their numbers."""

    def __init__(self, tree: EpochTree[Term], recorded: Recorded) -> None:
        self._tree, self._terms = tree, tree.epochs
        self._changes, self._faults = PrimaryChanges.of(recorded), Faults.of(recorded)
        nodes = [terms[-1][1] for terms in Primaries.of(recorded).terms.values() if terms]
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
        # But the surviving line may have kept a value until another write replaced it.
        first = readers if write.may_be_overwritten else heirs
        ends = [*first, *(self._survivors if write.is_lost else ()), *readers]
        cause = None
        for line in (each for each in map(self._tree.line, ends) if each[0] in roots):
            cause = self._on_line(line, origins, write)
            if cause is None or cause.events:
                break
        # Only a known reader shows that nothing explains the missing write.
        return cause if cause is None or cause.events or readers or not write.missed else None

    def follow(self, write: MissingWrite, migrations: Sequence[Migration]) -> Cause | None:
        """Return the events that may have lost a write, or a copy that a migration made of it.

        Returns None if a migration alone may have lost the write.
        """
        copy = write.held._replace(sent=write.written.sent)
        own = self.cause_of(write._replace(written=copy))
        if own is None:
            return None
        # If the holder's line has the write, an earlier promotion may have reclaimed its slot.
        since, events = write.held.sent if own.events else 0, list(own.events)
        if events and self._has_stayed(write, migrations):
            migrations = ()
        for copy in self._imports(migrations, since, write.gone_by):
            if (cause := self.cause_of(MissingWrite(copy, copy, write.gone_by))) is None:
                return None
            events += [e for e in cause.events if e not in events and _began(e) <= write.gone_by]
        if len(events) == 1 and (own.events or self._has_discarded_data(events[0])):
            return own._replace(events=events)
        faults = [each.fault for each in migrations]
        return Cause(_in_order(events), migrations=faults) if own.events else None

    def _has_stayed(self, write: MissingWrite, migrations: Sequence[Migration]) -> bool:
        """Return whether a key was read in its holder's shard, and cannot have left in between."""
        held, read = write.held, write.missed
        if read is None or len(migrations) > 1 or migrations[0].may_turn_back(held.sent):
            return False
        return len({self._changes.shard_of(each.node, each.answered) for each in (held, read)}) == 1

    def _imports(self, migrations: Sequence[Migration], since: int, until: int) -> Iterator[Visit]:
        """Yield each primary that may have imported a key in an interval, and when."""
        for migration, term in product(migrations, self._terms):
            begin = max(since, migration.fault.began, term.after)
            end = int(min(until, migration.until, term.ended_by))
            if begin <= end and migration.involves(self._changes.shard_of(term.node, end)):
                yield Visit(term.node, begin, end)

    def _has_discarded_data(self, event: Event) -> bool:
        """Return whether the polls prove that a term began with less data than its parent had."""
        number = next(each for each in self._tree.forks if self._event_of(each) == event)
        parent, offset = self._tree.forks[number]
        offsets = (each.offset or 0 for each in self._terms[parent].replies)
        is_behind = offset is not None and offset < max(offsets, default=0)
        return is_behind or self._terms[number].began_empty

    def _event_of(self, number: int) -> Event:
        return self._terms[number].restart or self._changes.by_term[number]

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
                has_returned = abandoned.restart is not None and (
                    abandoned.restart.returned >= self._began_by(found[-1])
                )
                has_second_primary |= has_returned or displacing.restart is not None
        # A term that began after a read does not explain what that read lacked.
        end = write.missed.answered if write.missed else math.inf
        events = [self._event_of(e) for e in sorted({*found}) if self._terms[e].after <= end]
        return Cause(events, True, has_second_primary=has_second_primary and bool(events))

    def _began_by(self, number: int) -> int:
        """Return the time by which a term had certainly begun."""
        event, seen = self._event_of(number), self._terms[number].since
        return min(seen, event.latest) if isinstance(event, Change) else seen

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
            if is_beyond or term.began_empty or self._cannot_have_reached(written, term):
                break
        return found

    def _cannot_have_reached(self, written: Visit, term: Term) -> bool:
        """Return whether a write was sent too late, or held back for too long, to be inherited."""
        if term.since < written.sent:
            return True
        link = written.node, term.node
        periods = [f.certain for f in self._faults if f.certain and link in f.blocked_links]
        periods += self._faults.certainly_stopped(written.node)
        return any(begin <= written.sent and term.since <= end for begin, end in merged(periods))

    def _displacing(self, root: int, origin: int, line: list[int]) -> int:
        """Return the term that displaced an abandoned branch, or else the `root` of that branch."""
        after_fork = line[line.index(self._tree.forks[root].parent) + 1 :]
        if after_fork and self._terms[root].restart is not None:
            return after_fork[0]  # the root is the return of a primary that this term had replaced
        last = max(each for each in range(len(self._terms)) if origin in self._tree.line(each))
        since, until = self._terms[root].since, self._terms[last].overwritten_by
        return next((each for each in after_fork if since < self._terms[each].since < until), root)


def _candidates(
    write: MissingWrite, migrations: Sequence[Migration], recorded: Recorded
) -> list[Event]:
    """Return the events of the loss window, and those that replaced the holder or the reader."""
    all_changes, holder = PrimaryChanges.of(recorded), write.held.node
    reader = write.missed.node if write.missed else holder
    since = min([write.held.sent, *(each.fault.began for each in migrations)])
    moved = [each for each in migrations_between(0, write.gone_by, recorded) if each.moves_nodes]
    shards = {all_changes.shard_of(each, write.gone_by) for each in (holder, reader)}

    def may_have_key(node: str | None) -> bool:
        shard = all_changes.shard_of(node, write.gone_by) if node else None
        if shard in shards or any(each.involves(shard) for each in (*migrations, *moved)):
            return all_changes.may_share_data(holder, node, write.gone_by)
        return shard is None or None in shards

    changes = [e for e in all_changes.changes if e.earliest <= write.gone_by if may_have_key(e.new)]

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
    restarts = _restarts_of_primaries(since, write.gone_by, recorded, reader)
    # The kill that interrupted a migration does not excuse the loss of a later write.
    earlier = [each.fault for each in migrations if each.fault.possibly_until < write.written.sent]
    restarts = [each for each in restarts if may_have_key(each.node) and each.fault not in earlier]
    return _in_order([*found, *restarts])


def _restarts_of_primaries(
    since: int, until: int, recorded: Recorded, reader: str | None = None
) -> list[Restart]:
    """Return the restarts of an interval after which a node may have served as the primary."""
    promotions, changes = TermStarts.of(recorded), PrimaryChanges.of(recorded)
    nodes = recorded.record.nodes if recorded.record else ()
    have_nodes_moved = any(each.moves_nodes for each in migrations_between(0, until, recorded))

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
        if each.node is None or may_serve(each.node, each.returned) or have_nodes_moved
    ]


def _began(event: Event) -> int:
    return event.earliest if isinstance(event, Change) else event.returned


def _in_order(events: list[Event]) -> list[Event]:
    return sorted(events, key=lambda each: each.time)
