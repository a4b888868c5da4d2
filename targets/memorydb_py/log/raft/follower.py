"""The follower's side of Raft log replication: AppendEntries and InstallBase.

A follower may lack records that the leader has trimmed. It then restarts its log after the leader's
base, the last trimmed record. Unlike Raft's InstallSnapshot this transfers no data, because
database nodes restore their own snapshots.
"""

from collections.abc import Callable
from typing import NamedTuple

from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.messages import Append, AppendReply, InstallBase, Record
from targets.memorydb_py.log.raft.election import ElectionState
from targets.memorydb_py.log.raft.membership import CommitIndex, SendReply
from targets.memorydb_py.log.store import Store


class _PendingAppendReply(NamedTuple):
    """An append whose reply waits for fsync. `match` is the index of its last record."""

    term: int
    match: int
    round: int
    reply: SendReply


class RaftFollower:
    """The follower role of an AZ: stores and acknowledges the leader's records.

    Attributes:
        leader: The name of the AZ that sent the latest AppendEntries.
    """

    def __init__(
        self,
        store: Store,
        commit: CommitIndex,
        terms: ElectionState,
        changed: Callable[[], None],
    ) -> None:
        """Create the follower. `changed` is called when the commit index advances."""
        self.leader = ""
        self._store = store
        self._commit = commit
        self._terms = terms
        self._changed = changed
        self._pending_ack: _PendingAppendReply | None = None

    async def install_base(self, install: InstallBase, reply: SendReply) -> None:
        """Handle the leader's last trimmed record, as Raft handles InstallSnapshot.

        Keep the log if it contains that record. Otherwise restart the log after it.
        """
        if install.term != self._terms.current_term and not await self._accept_term(
            install.term, reply
        ):
            return
        self._terms.on_leader_message()
        store, index = self._store, install.base.index
        if index > self._commit.index:
            if store.index.term_at(index) != install.base.term:
                sometimes("an AZ lacked records that its leader had trimmed")
                await store.install_base(install.base)
            self._commit.advance(index)
            self._changed()
        else:
            self._check_no_committed_conflict(index, install.base.term)
        # The term may have changed while the base was being saved.
        if install.term == self._terms.current_term:
            self._acknowledge_durable(index, install.round, reply)

    def try_append_at_end(self, append: Append, reply: SendReply) -> bool:
        """Handle AppendEntries if it continues the log in the current term; return whether it did.

        This common case saves no term and truncates no record, so it needs no coroutine.
        """
        index = self._store.index
        if (
            append.term != self._terms.current_term
            or append.previous_index != index.last
            or append.previous_term != index.term_at(index.last)
        ):
            return False
        self._follow_sender(append)
        records = append.records
        self._store_records(append, records, records[-1].index if records else index.last, reply)
        return True

    async def append(self, append: Append, reply: SendReply) -> None:
        """Handle AppendEntries."""
        if append.term != self._terms.current_term and not await self._accept_term(
            append.term, reply
        ):
            return
        self._follow_sender(append)
        store, index = self._store, self._store.index
        previous, records = append.previous_index, append.records
        if previous < index.base.index:  # trimmed records are committed, so they match
            records = [r for r in records if r.index > index.base.index]
            previous = index.base.index
        elif previous > index.last or index.term_at(previous) != append.previous_term:
            self._check_no_committed_conflict(previous, append.previous_term)
            sometimes("an AZ lacked records before those that it was sent")
            self._reject_append(min(previous - 1, index.last), append.round, reply)
            return
        match = records[-1].index if records else previous
        # Skip records that the log already has, so that a duplicate message truncates nothing.
        present = 0
        for record in records:
            if record.index > index.last or index.term_at(record.index) != record.term:
                break
            present += 1
        records = records[present:]
        if records and records[0].index <= index.last:
            self._check_no_committed_conflict(records[0].index, records[0].term)
            sometimes("an AZ removed records that were never committed")
            try:
                await store.truncate(records[0].index - 1)
            except OSError:  # the leader will resend the records
                records, match = [], records[0].index - 1
            # The term may have changed during the truncation.
            if append.term != self._terms.current_term:
                return
        self._store_records(append, records, match, reply)

    def _follow_sender(self, append: Append) -> None:
        self._terms.on_leader_message()
        self.leader = append.name
        self._terms.patience_s = (
            min(append.patience_ms, self._store.thresholds.timeout_extension_ms) / 1000
        )

    def _store_records(
        self, append: Append, records: list[Record], match: int, reply: SendReply
    ) -> None:
        """Write the new `records` of an append, advance the commit index, and acknowledge.

        With these records, the log matches the leader's log up to index `match`.
        """
        store = self._store
        try:
            store.append(records)
        except OSError:  # the leader will resend the records
            match = records[0].index - 1
        # Records after `match` may be left over from an earlier term, so they must not be
        # committed.
        if min(append.commit, match) > self._commit.index:
            self._commit.advance(min(append.commit, match))
            self._changed()
        if append.records and store.durable < match:
            self._pending_ack = _PendingAppendReply(append.term, match, append.round, reply)
        elif append.answer:
            self._acknowledge_durable(match, append.round, reply)

    def _check_no_committed_conflict(self, index: int, term: int) -> None:
        """Check that the leader's record does not conflict with a committed record."""
        own = self._store.index
        if own.base.index <= index <= self._commit.index and own.term_at(index) != term:
            raise InvariantViolation(
                f"record {index} is committed with term {own.term_at(index)}, but the leader of "
                f"term {self._terms.current_term} sent a conflicting record with term {term}"
            )

    async def _accept_term(self, term: int, reply: SendReply) -> bool:
        """Handle a message from another term; return whether to follow its sender.

        A later term is adopted. A sender with a stale term receives a rejection.
        """
        if term < self._terms.current_term:
            self._reject_append(0, 0, reply)
            return False
        return await self._terms.enter_term(term)

    def _reject_append(self, last_possible_match: int, round: int, reply: SendReply) -> None:
        """Reject an append. The leader retries after index `last_possible_match`."""
        incarnation = self._store.meta.incarnation
        reply(AppendReply(self._terms.current_term, False, last_possible_match, round, incarnation))

    def on_fsync(self) -> None:
        """Acknowledge the records that have become durable."""
        pending = self._pending_ack
        if pending is not None and pending.term == self._terms.current_term:
            self._acknowledge_durable(pending.match, pending.round, pending.reply)

    def _acknowledge_durable(self, match: int, round: int, reply: SendReply) -> None:
        """Acknowledge the durable records up to `match` now, and the rest after the next fsync."""
        durable, term = self._store.durable, self._terms.current_term
        self._pending_ack = (
            None if durable >= match else _PendingAppendReply(term, match, round, reply)
        )
        self._store.check_durable(min(match, durable))
        incarnation = self._store.meta.incarnation
        reply(AppendReply(term, True, min(match, durable), round, incarnation))
