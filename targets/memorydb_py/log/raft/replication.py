"""How a leader sends its log to the other AZs: each record once, as long as they answer.

Records that are in flight are bounded, and a message has about a megabyte. Heartbeats go on
meanwhile, but a big record keeps both sides busy for longer than a heartbeat may take: the leader
asks the others for patience before it writes one.

A commit needs the leader and one other AZ. While many clients write, only the AZ that answers first
gets each record at once. The other one gets several together, for one wake-up and one fsync, as in
thrifty Paxos (Moraru et al., SOSP 2013). When it answers such a message first, they swap.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from harness.points import sometimes
from targets.memorydb_py.log.messages import Append, AppendReply, InstallBase, Record
from targets.memorydb_py.log.raft.acceptor import PATIENCE_MS
from targets.memorydb_py.log.raft.membership import CommitIndex, Peers
from targets.memorydb_py.log.raft.terms import Terms
from targets.memorydb_py.log.store import Store

APPEND_BYTES_MAX = 1 << 20
UNANSWERED_BYTES_MAX = 8 << 20
BIG_BYTES = 1 << 20  # of records, that take longer to write, send and receive than a heartbeat may
LONG_BYTES = 32 << 10  # of a message that may take as long on a slow link
COMMIT_DELAY_S = 0.001  # how long sending a new commit index may wait for records
BUSY_BYTES, BUSY_DELAY_S = 8 << 10, 0.008  # and after a record so big: many write, so more come
THRIFT_S = 0.02  # for how long such records may go to one AZ alone
UNKNOWN_INCARNATION = -1  # incarnation of an AZ that has not answered this leader yet


class Progress:
    """The leader's view of another AZ: Raft's nextIndex and matchIndex, and what is in flight."""

    def __init__(self, last: int, now: float) -> None:
        self.next = last + 1
        self.match = 0
        self.incarnation = UNKNOWN_INCARNATION
        self.round = 0
        self.heard = now
        self.unanswered = 0  # bytes in flight
        self.big = 0  # index of the last record that was sent with others of BIG_BYTES together
        self.long = 0  # and of LONG_BYTES


class Replication:
    """Sends AppendEntries. `progress`: of each other AZ; `round`: the number of the present round
    of appends; `is_busy`: with a big record; `sent_at`: when all were last sent something;
    `quickest`: the voting AZ that was the first to have the newest record."""

    def __init__(
        self,
        name: str,
        others: Iterable[str],
        store: Store,
        commit: CommitIndex,
        terms: Terms,
        peers: Peers,
    ) -> None:
        self.progress: dict[str, Progress] = {}
        self.round = 0
        self.is_busy = False
        self.sent_at = 0.0
        self.quickest: str | None = None
        self._name = name
        self._others = list(others)
        self._store = store
        self._commit = commit
        self._terms = terms
        self._peers = peers
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> None:
        """Begin as a new leader, which does not know what the others have."""
        last, now = self._store.index.last, self._loop.time()
        self.progress = {other: Progress(last, now) for other in self._others}
        self.quickest = None

    def broadcast(self) -> None:
        """Send every other AZ the records that it lacks, or a heartbeat."""
        self.sent_at = self._loop.time()
        self._cancel()
        for other in self._others:
            self.send(other)

    def spread(self, record: Record) -> None:
        """Send a new record: to all, or to the quickest AZ now and to the other one soon."""
        busy = BUSY_BYTES <= len(record.payload) <= BIG_BYTES
        if not busy or self.quickest is None or self._loop.time() - self.sent_at >= THRIFT_S:
            self.broadcast()
            return
        sometimes("a record went to one other AZ alone at first")
        self._cancel()
        self.send(self.quickest)
        self._timer = self._loop.call_later(BUSY_DELAY_S, self._send_commit)

    def _cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def commit_soon(self) -> None:
        """Send the commit index, if no other append carries it first."""
        if self._timer is None:
            busy = len(self._store.record(self._commit.index).payload) >= BUSY_BYTES
            self._timer = self._loop.call_later(
                BUSY_DELAY_S if busy else COMMIT_DELAY_S, self._send_commit
            )

    def _send_commit(self) -> None:
        """Send the commit index, with the records that an AZ was not sent yet."""
        self._timer = None
        if self._terms.leads:
            for other in self._others:
                self.send(other, answer=False)

    def connected(self, other: str) -> None:
        """Resend from the match index, as what an earlier connection sent may be lost."""
        progress = self.progress.get(other)
        if progress is not None and self._terms.leads:
            progress.next = progress.match + 1
            progress.unanswered = 0
            self.send(other)

    def send(self, other: str, *, answer: bool = True) -> None:
        progress, store, term = self.progress[other], self._store, self._terms.current
        index = store.index
        if progress.next <= index.base.index:
            progress.next = index.base.index + 1
            self._peers.send(other, InstallBase(term, self._name, index.base, self.round))
        records: list[Record] = []
        size = 0
        at, last = progress.next, index.last
        while at <= last and size < APPEND_BYTES_MAX:
            if progress.unanswered + size > UNANSWERED_BYTES_MAX:
                break
            record = store.record(at)
            records.append(record)
            size += len(record.payload) + 64
            at += 1
        previous = progress.next - 1
        if size > BIG_BYTES:
            progress.big = records[-1].index
        if size > LONG_BYTES:
            progress.long = records[-1].index
        progress.next = at
        progress.unanswered += size
        self._peers.send(
            other,
            Append(term, self._name, previous, index.term_at(previous), records,
                   self._commit.index, self.round, self.patience_ms(progress),
                   answer or bool(records)),
        )  # fmt: skip

    def answered(self, name: str, answer: AppendReply) -> bool:
        """Handle an answer of the present term; returns whether the logs agree so far."""
        progress = self.progress[name]
        progress.heard = self._loop.time()
        if progress.incarnation != answer.incarnation:  # unknown so far, or wiped since
            progress.incarnation, progress.match = answer.incarnation, 0
        progress.round = max(progress.round, answer.round)
        progress.unanswered = 0
        if not answer.ok:  # go back by one record at least, also if the other AZ has more
            progress.match = min(progress.match, answer.match)  # a start may drop a damaged end
            progress.next = max(progress.match, min(answer.match, progress.next - 2)) + 1
            self.send(name)
            return False
        progress.match = max(progress.match, answer.match)
        progress.next = max(progress.next, progress.match + 1)
        return True

    def heard(self, name: str) -> float:
        """Return when another AZ was last heard from. While it writes big records, or receives
        a long message, it does not answer, but its heartbeats come."""
        progress = self.progress[name]
        if progress.match < progress.big:
            return max(progress.heard, self._peers.heard(name))
        if progress.match < progress.long:
            latest = progress.heard + PATIENCE_MS / 1000
            return max(progress.heard, min(self._peers.heard(name), latest))
        return progress.heard

    def patience_ms(self, progress: Progress) -> int:
        """Return how much longer than usual this AZ and another wait for each other."""
        return PATIENCE_MS if self.is_busy or progress.match < progress.big else 0
