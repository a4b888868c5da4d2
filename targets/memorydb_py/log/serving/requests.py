"""The requests that the leader of a log serves: conditional appends, and reads of the tail."""

from collections import deque
from typing import NamedTuple

from harness.points import sometimes
from targets.memorydb_py.log.interface import Batch, Id
from targets.memorydb_py.log.messages import (
    ENTRIES,
    Gap,
    ProposalRefused,
    ProposalsCommitted,
    Propose,
    TailReply,
)
from targets.memorydb_py.log.replica import RaftReplica
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.log.wire import Connection

# The conditional append, with which the database elects its primaries: each proposal names the
# entry that it must follow. Simply comparing that entry with the end of the log would be wrong in
# two cases. First, the conflicting entry may be uncommitted and be truncated after the next Raft
# election. A refused primary steps down, so a proposal is refused only once the conflicting entry
# is committed. Second, the entry may come from an earlier attempt of the same append, whose
# acknowledgement was lost with the leader or the connection. Such a retry is compared in full with
# the log and acknowledged again.


class PendingRefusal(NamedTuple):
    """A proposal that conflicts with entry n, and is refused once that entry is committed."""

    n: int
    number: int
    connection: Connection


class ConditionalAppends:
    """The pending conditional appends on this AZ, while it is the leader."""

    def __init__(self, replica: RaftReplica, store: Store) -> None:
        self._replica = replica
        self._store = store
        # The accepted proposals of each connection, as (Raft index, request number).
        self._accepted: dict[Connection, deque[tuple[int, int]]] = {}
        self._conflicts: list[PendingRefusal] = []

    def propose(self, connection: Connection, proposal: Propose) -> None:
        """Append a node's batch if it directly follows the last entry of the log."""
        terms = self._replica.terms
        if not terms.is_leader or proposal.term != terms.current_term:
            return  # the node knows, or is about to learn, that this AZ does not lead
        last = self._store.index.last_id
        if proposal.first > last.n + 1:
            # After a conflicting proposal, the node's later pipelined proposals are expected to
            # start beyond the end of the log. If that proposal is refused, the client fails the
            # later ones itself.
            if all(conflict.connection is not connection for conflict in self._conflicts):
                sometimes("an append came before the one that it follows")
                connection.send(Gap(proposal.number))
        elif proposal.first <= last.n:
            self._handle_retry_or_conflict(connection, proposal)
        elif last != Id(proposal.after_epoch, proposal.first - 1) or not may_follow(
            proposal, last.epoch
        ):
            self._refuse_on_commit(connection, proposal, last.n)
        else:
            batch = Batch(proposal.epoch, proposal.first, proposal.last, proposal.payload)
            index = self._replica.leader.propose(batch)
            if index is not None:
                self._acknowledge_on_commit(connection, proposal, index)

    def _acknowledge_on_commit(self, connection: Connection, proposal: Propose, index: int) -> None:
        self._accepted.setdefault(connection, deque()).append((index, proposal.number))

    def _handle_retry_or_conflict(self, connection: Connection, proposal: Propose) -> None:
        """Handle a proposal for positions that are taken: either a retry or a conflict."""
        store = self._store
        index = store.index.index_of_entry(proposal.last)
        while index <= store.last:
            record = store.read_record(index)
            if record.kind == ENTRIES or record.last > proposal.last:
                break
            index += 1
        found = store.read_record(index) if index <= store.last else None
        same = found is not None and (found.epoch, found.first, found.last, found.payload) == (
            proposal.epoch,
            proposal.first,
            proposal.last,
            proposal.payload,
        )
        if same:
            sometimes("an append was sent again, and was in the log")
            self._acknowledge_on_commit(connection, proposal, index)
            self.acknowledge_committed(connection, self._replica.commit.index)
        else:
            self._refuse_on_commit(connection, proposal, proposal.first)

    def _refuse_on_commit(self, connection: Connection, proposal: Propose, n: int) -> None:
        sometimes("an append contradicted what the log had")
        self._conflicts.append(PendingRefusal(n, proposal.number, connection))
        self.refuse_committed_conflicts()

    def reply_to_committed(self, commit: int) -> None:
        """Acknowledge or refuse the proposals of all nodes that the commit index decides."""
        for connection in self._accepted:
            self.acknowledge_committed(connection, commit)
        self.refuse_committed_conflicts()

    def acknowledge_committed(self, connection: Connection, commit: int) -> None:
        """Acknowledge the proposals of a node up to the commit index."""
        accepted = self._accepted.get(connection)
        if accepted and accepted[0][0] <= commit:
            numbers = []
            while accepted and accepted[0][0] <= commit:
                numbers.append(accepted.popleft()[1])
            connection.send(ProposalsCommitted(numbers))

    def refuse_committed_conflicts(self) -> None:
        """Refuse the proposals that contradict a committed entry."""
        if not self._conflicts:
            return
        tail = self._replica.commit.id
        for conflict in self._conflicts:
            if conflict.n <= tail.n:
                conflict.connection.send(ProposalRefused(conflict.number, *tail))
        self._conflicts = [each for each in self._conflicts if each.n > tail.n]

    def drop_pending(self) -> None:
        """Drop all pending proposals: nodes resend them to the next leader."""
        self._accepted.clear()
        self._conflicts.clear()

    def on_connection_lost(self, connection: Connection) -> None:
        self._accepted.pop(connection, None)
        self._conflicts = [each for each in self._conflicts if each.connection is not connection]


def may_follow(proposal: Propose, epoch: int) -> bool:
    """Return whether a proposal may follow an entry of `epoch`.

    An epoch is one primary's tenure. The proposal must have the same epoch, or be a new primary's
    leadership entry, which starts a new epoch.
    """
    return proposal.epoch == epoch or proposal.epoch == proposal.first == proposal.last


# Linearizable reads of the log's tail (section 6.4 of Ongaro's Raft dissertation). A leader may
# have been deposed without knowing it. It therefore replies only when it has committed a record of
# its own term, and another AZ has confirmed its leadership since the request arrived.


class PendingTailRead(NamedTuple):
    """A request for the last committed entry, waiting for confirmation of leadership.

    `round` is the heartbeat round that confirms it, 0 if not started.
    """

    round: int
    number: int
    connection: Connection


class TailReads:
    """The pending requests for the log's last committed entry, while this AZ leads."""

    def __init__(self, replica: RaftReplica) -> None:
        self._replica = replica
        self._pending_reads: list[PendingTailRead] = []

    def add_request(self, connection: Connection, number: int) -> None:
        if self._replica.terms.is_leader:
            leader = self._replica.leader
            round = leader.start_heartbeat_round() if leader.commit_is_complete else 0
            self._pending_reads.append(PendingTailRead(round, number, connection))

    def reply_to_confirmed(self) -> None:
        """Reply to the reads for which a quorum has confirmed this AZ's leadership."""
        leader = self._replica.leader
        if not self._pending_reads or not leader.commit_is_complete:
            return
        # Reads that arrived before the leader's first commit have no heartbeat round yet to confirm
        # the leadership, and share a new one.
        round = (
            leader.start_heartbeat_round() if any(q.round == 0 for q in self._pending_reads) else 0
        )
        waiting = []
        for read_round, number, connection in self._pending_reads:
            if read_round and leader.is_round_confirmed(read_round):
                connection.send(TailReply(number, *self._replica.commit.id))
            else:
                waiting.append(PendingTailRead(read_round or round, number, connection))
        self._pending_reads = waiting

    def drop_pending(self) -> None:
        """Drop all pending reads: nodes resend them to the next leader."""
        self._pending_reads.clear()

    def on_connection_lost(self, connection: Connection) -> None:
        self._pending_reads = [q for q in self._pending_reads if q.connection is not connection]
