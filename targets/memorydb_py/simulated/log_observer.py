"""Checks the safety properties of Raft across the AZs, and collects each shard's committed log.

The properties are those of figure 3.2 in Ongaro's dissertation. Whether a record is durable is read
from the simulated disk, because an AZ's own opinion is what a bug would falsify.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from harness.simulation.disk import SimulatedDisk
from targets.memorydb_py.log.interface import ZERO, Batch
from targets.memorydb_py.log.messages import ENTRIES, Record
from targets.memorydb_py.log.scoped_host import file_prefix
from targets.memorydb_py.log.service import LogService
from targets.memorydb_py.simulated.rules import Observations, Rule


@dataclass
class _StoredRecord:
    """A record, the AZ that stored it first, and the AZs that have ever had it on their disks."""

    record: Record
    first_az: str
    synced_by: set[str] = field(default_factory=set)


class ObservedLog:
    """What all AZs together have stored and committed in the log of one shard.

    Attributes:
        batches: The committed entries.
        tail: The id of the last committed entry.
        committed: The committed records; the record with Raft index i is at position i - 1.
        commit_term: The term in which the last of those records was committed.
        stored: Every record that an AZ has stored, by (index, term).
        leaders: The AZ that led each term.
    """

    def __init__(self, shard: str, az_count: int, observations: Observations) -> None:
        self.shard = shard
        self._quorum = az_count // 2 + 1
        self.batches: list[Batch] = []
        self.tail = ZERO
        self.committed: list[Record] = []
        self.commit_term = 0
        self.stored: dict[tuple[int, int], _StoredRecord] = {}
        self.leaders: dict[int, str] = {}
        self._observations = observations

    def commit_next(self, az: str, term: int, current_term: int) -> None:
        """Add the next record, which has the term `term` and which `az` is the first to commit."""
        stored = self.stored[len(self.committed) + 1, term]
        record, observations = stored.record, self._observations
        self.committed.append(record)
        self.commit_term = current_term
        observations.evaluations[Rule.DURABLE_COMMIT] += 1
        if len(stored.synced_by) < self._quorum:
            holders = f"only {', '.join(sorted(stored.synced_by))}" if stored.synced_by else "no AZ"
            observations.report(
                Rule.DURABLE_COMMIT,
                az,
                f"{az} committed record {record.index} of {self.shard}, which {holders} had synced",
            )
        if record.kind == ENTRIES:
            self._add_batch(az, Batch(record.epoch, record.first, record.last, record.payload))

    def _add_batch(self, az: str, batch: Batch) -> None:
        self._observations.evaluations[Rule.ENTRY_CHAIN] += 1
        is_from_primary = batch.epoch in (self.tail.epoch, batch.first)
        if batch.first != self.tail.n + 1 or not is_from_primary:
            self._observations.report(
                Rule.ENTRY_CHAIN,
                az,
                f"{az} committed entry {batch.epoch}.{batch.first} of {self.shard} directly after "
                f"entry {self.tail}",
            )
        self.batches.append(batch)
        self.tail = batch.id


class LogReplicaObserver:
    """Observes one AZ's replica of a log, from the start of its process to the end.

    Args:
        before_commit: Called before the log's committed prefix grows.
    """

    def __init__(
        self,
        az: str,
        service: LogService,
        disk: SimulatedDisk,
        log: ObservedLog,
        observations: Observations,
        before_commit: Callable[[], None],
    ) -> None:
        self._az = az
        self._store, self._replica = service.store, service.replica
        self._disk = disk
        self._log = log
        self._observations = observations
        self._before_commit = before_commit
        self._synced = 0  # the last index that is known to be on the disk
        self._commit = 0  # the last committed index that was compared
        self._led_term = 0

    def on_records(self, records: Sequence[Record]) -> None:
        """Check records that the AZ has appended, or has loaded from its disk."""
        log, az = self._log, self._az
        for record in records:
            self._synced = min(self._synced, record.index - 1)  # it may replace a truncated record
            first = log.stored.get((record.index, record.term))
            self._observations.evaluations[Rule.ONE_RECORD] += 1
            if first is None:
                log.stored[record.index, record.term] = _StoredRecord(record, az)
            elif first.record != record:
                self._observations.report(
                    Rule.ONE_RECORD,
                    az,
                    f"{az} stored a record of {log.shard} with index {record.index} and term "
                    f"{record.term} that differs from the record that {first.first_az} had stored",
                )

    def on_fsync(self) -> None:
        """Note the records that would now survive a power loss."""
        store, sizes = self._store, self._disk.durable_sizes()
        prefix = file_prefix(self._log.shard)
        for index in range(max(self._synced, store.base.index) + 1, store.last + 1):
            segment, end = store.end_of_record(index)
            if sizes.get(prefix + segment, 0) < end:
                return
            self._log.stored[index, store.index.term_at(index)].synced_by.add(self._az)
            self._synced = index

    def on_raft_change(self) -> None:
        """Check a new leadership or commit index, before any other process can learn of it."""
        terms = self._replica.terms
        if terms.is_leader and terms.current_term != self._led_term:
            self._led_term = terms.current_term
            self._check_new_leader(terms.current_term)
        commit = self._replica.commit.index
        if commit > self._commit:
            self._check_commits(commit)

    def _check_new_leader(self, term: int) -> None:
        log, az, observations = self._log, self._az, self._observations
        observations.evaluations[Rule.ONE_LEADER] += 1
        if (first := log.leaders.setdefault(term, az)) != az:
            observations.report(
                Rule.ONE_LEADER,
                az,
                f"{az} became the leader of term {term} of {log.shard}, which {first} had won",
            )
        # Delayed votes can elect a leader after a later term has begun. It cannot commit anything.
        if term <= log.commit_term or len(log.committed) <= self._store.base.index:
            return
        last = log.committed[-1]
        if self._store.index.term_at(last.index) != last.term:
            observations.report(
                Rule.FINAL_COMMIT,
                az,
                f"{az} became the leader of term {term} of {log.shard} without the committed "
                f"record {last.index} of term {last.term}",
            )

    def _check_commits(self, commit: int) -> None:
        log, az, index = self._log, self._az, self._store.index
        if commit > len(log.committed):
            self._before_commit()
        # The last trimmed record still has a term, so a leader's base is compared too.
        for at in range(max(self._commit + 1, index.base.index), commit + 1):
            term = index.term_at(at)
            self._observations.evaluations[Rule.FINAL_COMMIT] += 1
            if at <= len(log.committed):
                self._compare_with_committed(at, term)
            elif at == len(log.committed) + 1 and (at, term) in log.stored:
                log.commit_next(az, term, self._replica.terms.current_term)
            else:
                self._observations.report(
                    Rule.FINAL_COMMIT,
                    az,
                    f"{az} treats record {at} of {log.shard} as committed without having it, "
                    f"although the last committed record is {len(log.committed)}",
                )
        self._commit = commit

    def _compare_with_committed(self, index: int, term: int) -> None:
        committed_term = self._log.committed[index - 1].term
        if term != committed_term:
            self._observations.report(
                Rule.FINAL_COMMIT,
                self._az,
                f"{self._az} committed record {index} of {self._log.shard} with term {term}, "
                f"although a record of term {committed_term} had been committed at that index",
            )
