"""The Raft leader: appends records and commits those that a quorum has stored.

The leader counts replicas only for records of its own term. A record of an earlier term can be on a
quorum and still be overwritten by a leader whose last record has a later term (section 3.6.2 of
Ongaro's dissertation). A new leader therefore appends a no-op record immediately. `membership`
decides which AZs count towards the quorum.
"""

import asyncio
from collections.abc import Callable

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.log.messages import ENTRIES, MEMBERS, NOOP, AppendReply, Record
from targets.memorydb_py.log.raft.election import CONTACT_TIMEOUT_S, ElectionState
from targets.memorydb_py.log.raft.membership import CommitIndex, Membership
from targets.memorydb_py.log.raft.replication import (
    UNKNOWN_INCARNATION,
    FollowerProgress,
    Replication,
)
from targets.memorydb_py.log.store import Store

HEARTBEAT_INTERVAL_S = 0.03


class Leader:
    """The Raft leader role of an AZ, active while `terms.is_leader` is true."""

    def __init__(
        self,
        host: Host,
        store: Store,
        commit: CommitIndex,
        members: Membership,
        terms: ElectionState,
        replication: Replication,
        changed: Callable[[], None],
    ) -> None:
        """Create the leader role.

        Args:
            changed: Called on election, and when the commit index may have advanced or a heartbeat
                round may have been confirmed.
        """
        self._host = host
        self._store = store
        self._commit = commit
        self._members = members
        self._terms = terms
        self._replication = replication
        self._quorum = terms.quorum
        self._changed = changed
        self._loop = asyncio.get_running_loop()
        self._term_start_index = 0  # index of the first record of the current term
        self._highest_match = 0  # highest index stored by another voting AZ

    @property
    def commit_is_complete(self) -> bool:
        """Whether this AZ leads and knows every committed record.

        A new leader knows that only after it has committed a record of its own term.
        """
        return self._terms.is_leader and self._commit.index >= self._term_start_index

    def become_leader(self) -> None:
        """Start leading the current term, by appending a no-op record."""
        index = self._store.index
        self._replication.reset_progress()
        self._term_start_index, self._highest_match = index.last + 1, 0
        term = self._terms.current_term
        self._host.log(f"role: leads the log in term {term} from {index.last_id}")
        self._changed()
        self._append_record(NOOP, b"")

    def heartbeat_or_step_down(self) -> None:
        """Send heartbeats; step down if no quorum responds or the disk rejects writes."""
        now = self._loop.time()
        replication = self._replication
        if now - replication.sent_at >= HEARTBEAT_INTERVAL_S:
            replication.broadcast()
        # A follower that has not replied yet counts as a voter. Otherwise a new leader would step
        # down before the first replies of distant AZs arrive.
        in_contact = 1 + sum(
            now - replication.last_contact_time(name)
            < CONTACT_TIMEOUT_S + replication.timeout_extension_ms(p) / 1000
            and (p.incarnation == UNKNOWN_INCARNATION or self._is_voter(name, p))
            for name, p in replication.progress.items()
        )
        if in_contact < self._quorum:
            self._terms.step_down("lost contact with the others")
        elif self._store.room.refused is not None:
            self._terms.step_down(f"can't write: {self._store.room.refused}")

    # --- appending

    def propose(self, batch: Batch) -> int | None:
        """Append a batch to the log; return its Raft index, or None if the disk write fails."""
        return self._append_record(ENTRIES, batch.payload, batch)

    def _append_record(self, kind: int, payload: bytes, batch: Batch | None = None) -> int | None:
        index, replication = self._store.index, self._replication
        epoch, n = index.last_id
        first, last = (n + 1, n) if batch is None else (batch.first, batch.last)
        epoch = epoch if batch is None else batch.epoch
        term = self._terms.current_term
        record = Record(index.last + 1, term, kind, epoch, first, last, payload)
        replication.is_busy = len(payload) > self._store.thresholds.large_record_bytes
        if replication.is_busy:
            replication.broadcast()  # extends the followers' election timeout before the slow write
        replication.measure_load(record)
        # Under load, the record is sent first, so that a follower writes it in parallel.
        # If the local write fails, this AZ steps down, so no other record gets this index and term.
        sends_first = replication.indicates_heavy_load(record)
        if sends_first:
            replication.replicate_new_record(record)
        try:
            self._store.append([record])
        except OSError as e:
            self._terms.step_down(f"can't write: {e.strerror}")
            return None
        finally:
            replication.is_busy = False
        if not sends_first:
            replication.replicate_new_record(record)
        return record.index

    # --- committing

    def on_append_reply(self, name: str, answer: AppendReply) -> None:
        """Handle the response of another AZ to `Append` or `InstallBase`."""
        term = self._terms.current_term
        if answer.term > term:
            self._terms.adopt_term(answer.term)
            return
        if not self._terms.is_leader or answer.term != term:
            return
        progress = self._replication.progress[name]
        previous_match = progress.match
        if not self._replication.on_append_reply(name, answer):
            return
        self._advance_commit_index()
        is_voter = self._is_voter(name, progress)
        if is_voter and progress.match > self._highest_match:
            self._highest_match, self._replication.quickest = progress.match, name
        # A follower with a full disk replies without storing anything. It waits for the next
        # heartbeat, because sending more at once would repeat that exchange in a tight loop.
        if progress.match != previous_match:
            self._replication.send_backlog(name)
        if not is_voter:
            self._readmit_if_caught_up(name, progress)
        self._changed()

    def on_fsync(self) -> None:
        """Try to advance the commit index after a local fsync."""
        before = self._commit.index
        self._advance_commit_index()
        if self._commit.index > before:
            self._changed()

    def _advance_commit_index(self) -> None:
        """Advance the commit index to what is durable at a quorum of voting members."""
        store, commit = self._store, self._commit.index
        if commit == store.index.last:
            return
        matches = [store.durable]
        store.check_durable(matches[0])
        for name, p in self._replication.progress.items():
            matches.append(p.match if p.match > commit and self._is_voter(name, p) else 0)
        matches.sort(reverse=True)
        index = matches[self._quorum - 1]
        if index > commit and self._may_commit(index):
            self._commit.advance(index)
            self._replication.schedule_commit_broadcast()

    def _may_commit(self, index: int) -> bool:
        """Return whether a quorum suffices to commit a record; see the module docstring."""
        if self._store.index.term_at(index) == self._terms.current_term:
            return True
        sometimes("a record of an earlier term reached a quorum")
        return False

    def _is_voter(self, name: str, progress: FollowerProgress) -> bool:
        return self._members.is_voting_member(name, progress.incarnation)

    def _readmit_if_caught_up(self, name: str, progress: FollowerProgress) -> None:
        """Make an AZ that lost its disk a voting member again, once it has caught up."""
        if not self.commit_is_complete:
            return
        last = self._store.index.last
        if progress.match >= max(
            self._term_start_index,
            self._commit.index,
            last - self._store.thresholds.readmission_lag_records,
        ):
            members = self._members.readmission_payload(name, progress.incarnation)
            if members is not None:
                sometimes("a wiped AZ was readmitted")
                self._host.log(f"log: {name} has caught up and is readmitted")
                self._append_record(MEMBERS, members)

    # --- confirming leadership for tail reads

    def start_heartbeat_round(self) -> int:
        """Start a heartbeat round and return its number.

        An AZ that replies to the round recognised this leader after the call (Raft's ReadIndex).
        """
        self._replication.round += 1
        self._replication.broadcast()
        return self._replication.round

    def is_round_confirmed(self, round: int) -> bool:
        """Return whether this AZ still leads and a quorum has replied to a heartbeat round."""
        agreed = 1 + sum(
            p.round >= round and self._is_voter(name, p)
            for name, p in self._replication.progress.items()
        )
        return self._terms.is_leader and agreed >= self._quorum
