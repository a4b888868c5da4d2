"""The leader's side of Raft log replication: pipelined AppendEntries with flow control.

The bytes in flight are bounded, and a message holds about a megabyte. A large record keeps both
sides busy for longer than the heartbeat interval, so the leader extends its followers' election
timeout (`timeout_extension_ms`) before it writes one.

A commit needs the leader and one other AZ. Under heavy write load, only the fastest follower
receives each record immediately. The other follower receives several records together, which costs
it one wake-up and one fsync, as in thrifty Paxos (Moraru et al., SOSP 2013). If the slower follower
acknowledges the newest record first, the two swap roles. If a commit takes much longer than usual,
the fastest follower may have failed, so the other follower receives the record too.

The load is heavy if a record is as large as a batch of many writes, or if smaller records keep
arriving at a high rate.
"""

import asyncio
from collections.abc import Iterable

from harness.points import sometimes
from targets.memorydb_py.log.messages import Append, AppendReply, InstallBase, Record
from targets.memorydb_py.log.raft.election import ElectionState
from targets.memorydb_py.log.raft.membership import CommitIndex, PeerTransport
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.thresholds import DEFAULTS

COMMIT_PIGGYBACK_DELAY_S = 0.001  # how long a new commit index waits to piggyback on a record
HEAVY_LOAD_DELAY_S = 0.008  # the same delay under heavy write load
MAX_SINGLE_FOLLOWER_S = 0.03  # how long only the fastest follower gets records under load
# Small records are a heavy load once they have exceeded this rate by this many bytes.
SUSTAINED_BYTES_PER_S, SUSTAINED_EXCESS_BYTES = 256 << 10, 32 << 10
UNKNOWN_INCARNATION = -1  # a follower's store id until it first replies to this leader


class FollowerProgress:
    """The leader's view of one follower.

    Attributes:
        next: Raft's nextIndex: the next record to send.
        match: Raft's matchIndex: the last record known to be durable on the follower.
        round: The latest heartbeat round to which the follower has replied.
        heard: The loop time of the follower's last reply.
    """

    def __init__(self, last: int, now: float) -> None:
        self.next = last + 1
        self.match = 0
        self.incarnation = UNKNOWN_INCARNATION
        self.round = 0
        self.heard = now
        self.bytes_in_flight = 0  # reset by every reply, so only an estimate
        self.last_large_index = 0  # end of the latest message above `large-record-bytes`
        self.last_long_index = 0  # end of the latest message above `long-message-bytes`


class Replication:
    """Sends AppendEntries to the followers.

    Attributes:
        progress: The replication state of each follower.
        round: The number of the current heartbeat round.
        is_busy: Whether the leader is writing a large record.
        sent_at: The time of the last broadcast.
        quickest: The voting follower that first acknowledged the newest record.
    """

    def __init__(
        self,
        name: str,
        others: Iterable[str],
        store: Store,
        commit: CommitIndex,
        terms: ElectionState,
        peers: PeerTransport,
        append_bytes: int = DEFAULTS.append_bytes,
    ) -> None:
        self.progress: dict[str, FollowerProgress] = {}
        self.round = 0
        self.is_busy = False
        self.sent_at = 0.0
        self.quickest: str | None = None
        self._name = name
        self._others = list(others)
        self._store = store
        self._thresholds = store.thresholds
        self._commit = commit
        self._terms = terms
        self._peers = peers
        self._append_bytes = append_bytes
        self._loop = asyncio.get_running_loop()
        self._commit_timer: asyncio.TimerHandle | None = None
        self._first_withheld = 0  # the first record sent only to the fastest follower, or 0
        self._record_sent_at = 0.0  # the loop time at which the newest record was first sent
        self._commit_latency_s = 0.0  # a moving average, under heavy load
        self._excess_bytes = 0.0  # a leaky bucket that drains at `SUSTAINED_BYTES_PER_S`

    def reset_progress(self) -> None:
        """Reset the followers' progress at the start of a term as leader."""
        last, now = self._store.index.last, self._loop.time()
        self.progress = {other: FollowerProgress(last, now) for other in self._others}
        self.quickest = None

    def broadcast(self, newest: Record | None = None) -> None:
        """Send every other AZ the records that it lacks, or a heartbeat."""
        self.sent_at, self._first_withheld = self._loop.time(), 0
        self._cancel_commit_timer()
        for other in self._others:
            self.send_append(other, newest=newest)

    def measure_load(self, record: Record) -> None:
        """Add a new record to the load, before it is replicated."""
        drained = (self._loop.time() - self._record_sent_at) * SUSTAINED_BYTES_PER_S
        excess, size = max(0.0, self._excess_bytes - drained), len(record.payload)
        if size < self._thresholds.heavy_load_record_bytes and excess < 2 * SUSTAINED_EXCESS_BYTES:
            excess += size
        self._excess_bytes = excess

    def reset_load(self) -> None:
        """Stop treating small records as a heavy load, because a client waits for the replicas."""
        self._excess_bytes = 0.0

    def indicates_heavy_load(self, record: Record) -> bool:
        """Return whether a record is part of a heavy load of ordinary writes."""
        size = len(record.payload)
        return size <= self._thresholds.large_record_bytes and self._is_heavy_load(size)

    def _is_heavy_load(self, record_bytes: int) -> bool:
        return (
            record_bytes >= self._thresholds.heavy_load_record_bytes
            or self._excess_bytes >= SUSTAINED_EXCESS_BYTES
        )

    def replicate_new_record(self, record: Record) -> None:
        """Send a new record to all followers, or under heavy load to the fastest one first.

        The record need not be in the store yet.
        """
        heavy_load = self.indicates_heavy_load(record)
        now = self._record_sent_at = self._loop.time()
        if not heavy_load or self.quickest is None or now - self.sent_at >= MAX_SINGLE_FOLLOWER_S:
            self.broadcast(record)
            return
        sometimes("a record went to one other AZ alone at first")
        self._cancel_commit_timer()
        self._first_withheld = self._first_withheld or record.index
        self.send_append(self.quickest, newest=record)
        overdue_s = min(max(HEAVY_LOAD_DELAY_S, 2 * self._commit_latency_s), MAX_SINGLE_FOLLOWER_S)
        self._commit_timer = self._loop.call_later(overdue_s, self._broadcast_commit_index)

    def _cancel_commit_timer(self) -> None:
        if self._commit_timer is not None:
            self._commit_timer.cancel()
            self._commit_timer = None

    def schedule_commit_broadcast(self) -> None:
        """Send the new commit index after a short delay, unless an append carries it sooner."""
        commit = self._commit.index
        heavy_load = self._is_heavy_load(len(self._store.read_record(commit).payload))
        # No commit depends on the slower follower any more, so the delay starts again. With a slow
        # disk it would otherwise end before the next record, and that follower would sync each one.
        if heavy_load and commit == self._store.index.last:
            self._cancel_commit_timer()
            latency_s = min(self._loop.time() - self._record_sent_at, MAX_SINGLE_FOLLOWER_S)
            self._commit_latency_s += (latency_s - self._commit_latency_s) / 8
        if self._commit_timer is None:
            self._commit_timer = self._loop.call_later(
                HEAVY_LOAD_DELAY_S if heavy_load else COMMIT_PIGGYBACK_DELAY_S,
                self._broadcast_commit_index,
            )

    def _broadcast_commit_index(self) -> None:
        """Send every follower the commit index, and any records not yet sent to that follower."""
        self._commit_timer, self._first_withheld = None, 0
        if self._terms.is_leader:
            for other in self._others:
                self.send_append(other, answer=False)

    def send_backlog(self, other: str) -> None:
        """Send a follower that has replied its next records, unless they are being grouped.

        Sending those too would prompt another reply, and so keep that follower syncing each record.
        """
        first = self.progress[other].next
        is_withheld = other != self.quickest and 0 < self._first_withheld <= first
        if first <= self._store.index.last and not is_withheld:
            self.send_append(other)

    def on_reconnect(self, other: str) -> None:
        """Resend from the match index after a reconnect, because data in flight may be lost."""
        progress = self.progress.get(other)
        if progress is not None and self._terms.is_leader:
            progress.next = progress.match + 1
            progress.bytes_in_flight = 0
            self.send_append(other)

    def send_append(self, other: str, *, answer: bool = True, newest: Record | None = None) -> None:
        """Send a follower its next records, or a heartbeat if there is nothing to send.

        Args:
            answer: Whether to request a reply even if the message has no records.
            newest: The log's last record, if the store may not have it yet.
        """
        progress, store, term = self.progress[other], self._store, self._terms.current_term
        index = store.index
        # If the next record has been trimmed, the follower must restart its log after the last
        # trimmed record.
        if progress.next <= index.base.index:
            progress.next = index.base.index + 1
            self._peers.send(other, InstallBase(term, self._name, index.base, self.round))
        records: list[Record] = []
        size = 0
        at, last = progress.next, index.last if newest is None else newest.index
        while at <= last and size < self._append_bytes:
            if progress.bytes_in_flight + size > self._thresholds.replication_window_bytes:
                break
            record = newest if newest is not None and at == last else store.read_record(at)
            records.append(record)
            size += len(record.payload) + 64
            at += 1
        previous = progress.next - 1
        if size > self._thresholds.large_record_bytes:
            progress.last_large_index = records[-1].index
        if size > self._thresholds.long_message_bytes:
            progress.last_long_index = records[-1].index
        # Pipelining: advance without waiting for the reply. A rejection moves `next` back.
        progress.next = at
        progress.bytes_in_flight += size
        self._peers.send(
            other,
            Append(
                term,
                self._name,
                previous,
                index.term_at(previous),
                records,
                self._commit.index,
                self.round,
                self.timeout_extension_ms(progress),
                answer or bool(records),
            ),
        )

    def on_append_reply(self, name: str, answer: AppendReply) -> bool:
        """Handle a reply from the current term; return whether the append was accepted."""
        progress = self.progress[name]
        progress.heard = self._loop.time()
        if progress.incarnation != answer.incarnation:  # the first reply, or the AZ was wiped
            progress.incarnation, progress.match = answer.incarnation, 0
        progress.round = max(progress.round, answer.round)
        progress.bytes_in_flight = 0
        if not answer.ok:  # go back at least one record, even if the follower's log is longer
            progress.match = min(progress.match, answer.match)  # recovery may drop a damaged tail
            progress.next = max(progress.match, min(answer.match, progress.next - 2)) + 1
            self.send_append(name)
            return False
        progress.match = max(progress.match, answer.match)
        progress.next = max(progress.next, progress.match + 1)
        return True

    def last_contact_time(self, name: str) -> float:
        """Return when a follower was last known to be alive.

        A follower cannot reply while it writes large records or receives a long message, so its
        connection heartbeats count during that time.
        """
        progress = self.progress[name]
        if progress.match < progress.last_large_index:
            return max(progress.heard, self._peers.last_receive_time(name))
        if progress.match < progress.last_long_index:
            latest = progress.heard + self._thresholds.timeout_extension_ms / 1000
            return max(progress.heard, min(self._peers.last_receive_time(name), latest))
        return progress.heard

    def timeout_extension_ms(self, progress: FollowerProgress) -> int:
        """Return by how much the leader and a follower extend their timeouts for each other."""
        return (
            self._thresholds.timeout_extension_ms
            if self.is_busy or progress.match < progress.last_large_index
            else 0
        )
