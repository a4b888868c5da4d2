"""Primary election: when and how a replica tries to become the primary.

There are no votes: a candidate appends a leadership entry to the log, and of all such entries that
name the same predecessor, the log accepts one. A replica only has to ensure that no lease is still
valid and that it has applied every committed entry. It cannot read another machine's clock, so it
counts its backoff (the wait before it may campaign) from the moment that it observes a renewal.

Example, with a 600 ms lease and a 1000 ms backoff: primary n1 sends renewal 41 at time 0 and may
serve until 600 ms. Replicas n2 and n3 observe it at 10 ms, and n1 crashes. After 1010 ms, plus
jitter, both append a leadership entry after entry 41. The log commits n2's as entry 42 and refuses
n3's. Any late append by n1 is refused too.
"""

import asyncio
from typing import NamedTuple

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch, Refused, TransactionLog
from targets.memorydb_py.node.lease import NS_PER_MS
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.tracker import LogProgress
from targets.memorydb_py.thresholds import DEFAULTS


class ElectionWin(NamedTuple):
    """A won election.

    Attributes:
        entry: The committed leadership entry.
        asked: When the entry was sent, by `Host.lease_ns`. The lease counts from then.
        parent_epoch: The epoch of the preceding entry; 0 if the log was empty.
    """

    entry: Batch
    asked: int
    parent_epoch: int


class PrimaryElection:
    """Decides when a replica tries to become the primary, and makes the attempt.

    `leader` is the last known primary.
    """

    def __init__(
        self, host: Host, log: TransactionLog, progress: LogProgress, settings: Settings
    ) -> None:
        self.leader: str | None = None
        self._host = host
        self._log = log
        self._progress = progress
        self._settings = settings
        self._observed = host.lease_ns()
        self._jitter = self._random_jitter()
        self._backoff_waived = False  # whether the node may campaign without waiting
        self._observed_lease_ms = settings.lease_ms  # duration of the last observed lease

    def _random_jitter(self) -> int:
        return self._host.rng.randrange(self._settings.thresholds.backoff_jitter_ms) * NS_PER_MS

    # --- the backoff

    def restart_backoff(self) -> None:
        """Restart the wait before a campaign when the node is demoted or rebuilds its data.

        Another node may have just got a lease.
        """
        self._observed, self._backoff_waived = self._host.lease_ns(), False

    def assume_longest_lease(self) -> None:
        """Assume the longest lease, because the last renewal may precede the restored snapshot."""
        # The primary's thresholds may be higher than this node's, but never exceed the defaults.
        self._observed_lease_ms = DEFAULTS.longest_lease_ms

    def observe_leadership_entry(self, entry: entries.LeadershipEntry) -> None:
        """Restart the wait before a campaign, on a log entry about the primary's lease."""
        self._observed, self._backoff_waived = self._host.lease_ns(), False
        self._jitter = self._random_jitter()
        self._observed_lease_ms = self._settings.lease_ms
        match entry:
            case entries.Leader(node, _, _, lease_ms, _):
                self.leader = node
                self._observed_lease_ms = lease_ms or self._settings.lease_ms
            case entries.Renew(_, renewed_ms):
                self._observed_lease_ms = renewed_ms or self._settings.lease_ms
            case entries.Release(successor):
                self.leader = None
                self._backoff_waived = successor == self._host.name

    def waive_backoff(self) -> None:
        """Allow a campaign without waiting. The caller guarantees that no node holds a lease."""
        self._backoff_waived = True

    @property
    def has_recent_primary(self) -> bool:
        """Whether another node was observed as the primary within the election backoff."""
        age = self._host.lease_ns() - self._observed
        backoff_ns = self._settings.backoff_for_lease(self._observed_lease_ms) * NS_PER_MS
        return self.leader not in (None, self._host.name) and age < backoff_ns

    # --- campaigning

    def may_campaign(self) -> bool:
        """Return whether the last observed lease has ended, allowing for clock drift."""
        if self._backoff_waived:
            return True
        waited = self._host.lease_ns() - self._observed
        return (
            waited
            > self._settings.backoff_for_lease(self._observed_lease_ms) * NS_PER_MS + self._jitter
        )

    async def campaign(self, first_slots: str | None) -> ElectionWin | None:
        """Try to append a leadership entry at the tail, if this node has applied the whole log.

        Return None unless the entry committed and no other node has taken over since. `first_slots`
        gives the shard's slots if the log does not record them yet.
        """
        progress = self._progress
        generation, applied = progress.generation, progress.id
        self._backoff_waived = False
        try:
            async with asyncio.timeout(self._settings.thresholds.campaign_timeout_ms / 1000):
                tail = await self._log.tail()
        except TimeoutError:
            sometimes("a replica campaigned while nobody led the log")
            return None
        # This node's log position must not have changed during the read either: a new entry may be
        # a lease renewal, which restarts the wait before a campaign.
        if tail != progress.id or applied != tail or progress.generation != generation:
            sometimes("a replica campaigned before it had applied the last entries")
            return None  # apply the new entries first
        # The lease counts from before the append, because the commit time is unknown.
        requested_ns = self._host.lease_ns()
        nonce = self._host.rng.getrandbits(62)
        version, lease_ms = self._settings.engine_version, self._settings.lease_ms
        entry = entries.Leader(self._host.name, nonce, version, lease_ms, first_slots)
        payload = entries.encode_control(entry)
        # The entry that elects a primary starts a new epoch, whose number is the entry's own
        # position.
        batch = Batch(tail.n + 1, tail.n + 1, tail.n + 1, payload)
        sometimes("a replica asked the log to make it the primary")
        try:
            await self._log.append(tail, batch)
        except Refused:
            sometimes("a campaign was refused, as another entry came first")
            self._observed = self._host.lease_ns()
            return None
        if progress.generation != generation or progress.n > batch.last:
            sometimes("an election was won, and lost at once")
            return None  # another node has already taken over
        return ElectionWin(batch, requested_ns, tail.epoch)
