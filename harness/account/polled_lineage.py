"""Builds the tree of replication histories from the polled ids and the recorded restarts.

A promoted replica reports the id that it followed, and the offset at which it stopped. A restarted
primary reports a new id, and an offset only if it loaded a snapshot. A restart erases the
evidence of a promotion that no poll has seen, which the clients' routes then supply. Every bound is
the time of a poll, a route or a fault, in ns.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from harness.account.epoch_tree import EpochTree, Fork
from harness.account.faults import Faults
from harness.account.primaries import POLL_SKEW_NS, Failover, Primaries
from harness.account.restarts import Restart, possible_restarts
from harness.history.columns import OPEN
from harness.history.event_types.epochs import Epoch
from harness.history.event_types.replication_polls import ReplicationPolled, ReplicationReply
from harness.history.recorded import Recorded


class Term(Epoch, kw_only=True):
    """The epoch of one process as a primary. It began between `after` and `since`.

    Unlike a recorder's epoch, it continues if the primary only changes its id, as Redis does when
    its first replica connects.

    Attributes:
        ended_by: The latest time at which the process was still the primary.
        overwritten_by: By when its node had copied the data of another term.
        restart: The restart that began the term; None for a promotion, and for a root.
        has_known_parent: False if the node may have followed a primary that no poll saw.
        replies: The replies that have an offset.
    """

    after: int
    ended_by: int = OPEN
    overwritten_by: int = OPEN
    restart: Restart | None = None
    has_known_parent: bool = True
    replies: list[ReplicationReply] = []


def polled_lineage(recorded: Recorded) -> EpochTree[Term] | None:
    """Return a run's tree; None if it has no polls, or if the ids do not identify the primaries."""
    return recorded.derived(_derive)


def _derive(recorded: Recorded) -> EpochTree[Term] | None:
    replies = [each for e in recorded.events.of(ReplicationPolled) for each in e.what.replies]
    owners = {(each.history, each.node) for each in replies if each.is_primary}
    ids = [history for history, _ in owners]
    # Two names may lead to one primary, or a server may keep its id when it is promoted.
    if not ids or not all(ids) or len(set(ids)) < len(ids):
        return None
    builder = _Builder(recorded)
    for reply in _parents_first(replies):
        builder.add(reply)
    builder.finish()
    return builder.tree


def _saves_nothing(recorded: Recorded) -> bool:
    """Return whether only replication writes snapshots, which then name their history."""
    settings = recorded.record.target.common_settings if recorded.record else {}
    is_volatile = (settings.get("appendonly"), settings.get("save")) == ("no", "")
    # An application, a shutdown or a user's command may ask for a snapshot or change the settings.
    may_save = Faults.of(recorded).where(
        lambda each: each.facts.is_opaque or each.facts.has("hands-over", "reconfigures")
    )
    return is_volatile and not may_save and not recorded.is_traffic


def _parents_first(replies: Iterable[ReplicationReply]) -> Iterator[ReplicationReply]:
    """Order the replies of each poll, which can show both a primary and its successor."""
    for _, group in groupby(replies, key=lambda each: each.asked):
        left = sorted(group, key=lambda each: not each.is_primary)
        while left:
            ids = {each.history for each in left if each.is_primary}
            first = next((e for e in left if e.is_primary and e.parent not in ids), left[0])
            left.remove(first)
            yield first


class _Builder:
    """Adds the replies to a tree, in the order of their polls."""

    def __init__(self, recorded: Recorded) -> None:
        self._saves_nothing = _saves_nothing(recorded)
        self._switches, self._faults = Primaries.of(recorded).failovers, Faults.of(recorded)
        self._terms: list[Term] = []
        self.tree = EpochTree(self._terms)
        self._restarts = possible_restarts(recorded)
        self._seen_restarts: set[tuple[int, str]] = set()  # by index and node
        self._numbers: dict[str, int] = {}  # by replication id
        self._replies: dict[str, list[ReplicationReply]] = {}  # by node
        self._restarted_at: dict[str, int] = {}  # by node

    def add(self, reply: ReplicationReply) -> None:
        earlier = self._replies.setdefault(reply.node, [])
        old, own = (earlier[-1] if earlier else None), self._data_of(reply.node)
        restarts = self._take_restarts(old, reply) if old else []
        was_primary = old is not None and old.is_primary
        is_same_id = old is not None and reply.history == old.history
        continues = was_primary and reply.is_primary and not restarts
        continues = continues and (is_same_id or not reply.parent)
        if was_primary and not continues and own is not None:
            self._terms[own].ended_by = min([reply.answered, *(each.stopped for each in restarts)])
        if reply.is_primary:
            if not continues or own is None:
                own = self._begin_terms(reply, own, restarts, was_primary=was_primary)
            self._numbers[reply.history] = own
            self._terms[own].until = reply.answered
            if reply.offset is not None:
                self._terms[own].replies.append(reply)
        earlier.append(reply)

    def finish(self) -> None:
        """Add the restarts that followed a primary's last reply, and date the overwritten data."""
        for *_, last in self._replies.values():
            if last.is_primary:
                unseen = replace(last, asked=OPEN, answered=OPEN, parent="", fork=None)
                number = self._numbers[last.history]
                for restart in self._take_restarts(last, unseen):
                    number = self._add_restart(unseen, restart, Fork(number, None))
        for number, term in enumerate(self._terms):
            later = (each for each in self._replies[term.node] if each.asked >= term.since)
            copies = (
                each.answered
                for each in later
                if not each.is_primary and self._numbers.get(each.history, number) != number
            )
            term.overwritten_by = next(copies, OPEN)

    def _data_of(self, node: str) -> int | None:
        """Return the term whose data a node last had. A restarted replica has a meaningless id."""
        reply = self._last_known_reply(node)
        return None if reply is None else self._numbers[reply.history]

    def _last_known_reply(self, node: str) -> ReplicationReply | None:
        return next((r for r in reversed(self._replies[node]) if r.history in self._numbers), None)

    def _take_restarts(self, old: ReplicationReply, new: ReplicationReply) -> list[Restart]:
        """Return the restarts between two replies of a node. A fault restarts each node once."""
        found = []
        for index, each in enumerate(self._restarts):
            if each.node not in (new.node, None) or (index, new.node) in self._seen_restarts:
                continue
            has_passed = each.is_certain and old.asked <= each.stopped < new.asked
            may_explain = new.previous <= each.stopped and each.returned < new.answered
            if has_passed or (may_explain and old.history != new.history):
                self._seen_restarts.add((index, new.node))
                self._restarted_at[new.node] = new.answered
                found.append(each._replace(node=new.node))
        return found

    def _begin_terms(
        self,
        reply: ReplicationReply,
        own: int | None,
        restarts: Sequence[Restart],
        *,
        was_primary: bool,
    ) -> int:
        """Add the terms that led to a new primary's reply, and return the number of the last."""
        followed = self._numbers.get(reply.parent)
        if own is None and followed is None:
            return self._add(reply, None, after=0)
        # A primary can be restarted, demoted, synchronized and promoted between two polls.
        has_synced = followed is not None and (own is None or followed > own)
        if own is not None and restarts and (not reply.parent or (was_primary and not has_synced)):
            # A snapshot may be older than the previous term, which the restart ends all the same.
            offset = reply.fork if followed == own and len(restarts) == 1 else None
            if not was_primary:
                if (switch := self._switch_to(reply, restarts[-1])) is None:
                    return self._add_restart(reply, restarts[-1], Fork(own, offset))
                unseen = replace(reply, answered=min(switch.time, restarts[-1].stopped))
                own = self._add(unseen, Fork(own, None), after=reply.previous)
                restarts = [each for each in restarts if each.stopped >= unseen.answered]
            for restart in restarts:
                own = self._add_restart(reply, restart, Fork(own, offset))
            return own
        if followed is not None:
            return self._add(reply, Fork(followed, reply.fork), after=reply.previous)
        assert own is not None
        number = self._add(reply, Fork(own, None), after=reply.previous)
        known = self._last_known_reply(reply.node)
        restarted_at = self._restarted_at.get(reply.node, -1)
        self._terms[number].has_known_parent = known is not None and known.answered < restarted_at
        return number

    def _switch_to(self, reply: ReplicationReply, restart: Restart) -> Failover | None:
        """Return the switch of clients that shows that a replica was promoted before a restart.

        Sentinels announce their new primary late, so the switch may follow the restart.
        """
        for each in self._switches:
            is_in_time = reply.previous < each.time <= reply.answered + POLL_SKEW_NS
            if each.new == reply.node and is_in_time:
                requests = self._faults.where(lambda fault: fault.promoted == reply.node)
                is_later = any(restart.stopped < fault.began <= each.time for fault in requests)
                return None if is_later else each
        return None

    def _add_restart(self, reply: ReplicationReply, restart: Restart, fork: Fork) -> int:
        parent = self._terms[fork.parent]
        if parent.node == reply.node:
            parent.ended_by = min(parent.ended_by, restart.stopped)
        number = self._add(reply, fork, after=max(reply.previous, restart.returned))
        self._terms[number].restart = restart
        is_seen = reply.answered != OPEN
        self._terms[number].began_empty = self._saves_nothing and is_seen and not reply.parent
        return number

    def _add(self, reply: ReplicationReply, fork: Fork | None, *, after: int) -> int:
        number, seen = len(self._terms), reply.answered
        self._terms.append(
            Term(
                node=reply.node,
                shard="",
                history=reply.history,
                since=seen,
                until=seen,
                after=after,
            )
        )
        if fork is not None:
            self.tree.forks[number] = fork
        return number
