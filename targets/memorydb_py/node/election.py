"""Elections: when a replica may try to become the primary, and how.

Nobody votes: the log takes one leadership entry of all that follow the same one. So a replica only
has to be sure that no lease is left, and that it has all that was committed. It counts from what it
has observed, as it can't read the clock of another machine.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch, Refused, TransactionLog
from targets.memorydb_py.node.lease import MS, SPARE_MS, WORK_MS_MAX
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.tracker import Progress

JITTER_MS = 60
TAIL_S = 1.0  # how long a campaign waits for the log


class Won(NamedTuple):
    """An election. `entry`: by which this node is the primary. `asked`: when its lease began, by
    `Host.lease_ns`."""

    entry: Batch
    asked: int


class Election:
    """`leader`: the primary, as far as this node knows."""

    def __init__(
        self, host: Host, log: TransactionLog, progress: Progress, settings: Settings
    ) -> None:
        self.leader: str | None = None
        self._host = host
        self._log = log
        self._progress = progress
        self._settings = settings
        self._observed = host.lease_ns()
        self._jitter = self._draw_jitter()
        self._waived = False  # the backoff
        self._promised_ms = settings.lease_ms  # by the last renewal observed

    def _draw_jitter(self) -> int:
        return self._host.rng.randrange(JITTER_MS) * MS

    # --- what was observed

    def begin(self) -> None:
        """The node begins anew: somebody may have got a lease just now."""
        self._observed, self._waived = self._host.lease_ns(), False

    def expect_the_longest(self) -> None:
        """The last renewal may be older than what the node begins with."""
        self._promised_ms = WORK_MS_MAX + SPARE_MS

    def observe(self, entry: entries.Leadership) -> None:
        """Note an entry about leadership."""
        self._observed, self._waived = self._host.lease_ns(), False
        self._jitter = self._draw_jitter()
        self._promised_ms = self._settings.lease_ms
        match entry:
            case entries.Leader(node, _, _, lease_ms, _):
                self.leader = node
                self._promised_ms = lease_ms or self._settings.lease_ms
            case entries.Renew(_, renewed_ms):
                self._promised_ms = renewed_ms or self._settings.lease_ms
            case entries.Release(successor):
                self.leader = None
                self._waived = successor == self._host.name

    def waive_backoff(self) -> None:
        """Nobody can have a lease."""
        self._waived = True

    @property
    def knows_leader(self) -> bool:
        """Whether another node was observed as the primary within the backoff."""
        age = self._host.lease_ns() - self._observed
        most = self._settings.backoff_of(self._promised_ms) * MS
        return self.leader not in (None, self._host.name) and age < most

    # --- a campaign

    def may_campaign(self) -> bool:
        """Return whether the last lease that was observed has ended, by any clock."""
        if self._waived:
            return True
        waited = self._host.lease_ns() - self._observed
        return waited > self._settings.backoff_of(self._promised_ms) * MS + self._jitter

    async def campaign(self, first_slots: str | None) -> Won | None:
        """Append a leadership entry after the last entry, if that has been applied. Return what was
        won if the entry was committed, and no other node has followed yet.

        `first_slots`: those of the shard, if its log does not tell them yet."""
        progress = self._progress
        generation, applied = progress.generation, progress.id
        self._waived = False
        try:
            async with asyncio.timeout(TAIL_S):
                tail = await self._log.tail()
        except TimeoutError:
            sometimes("a replica campaigned while nobody led the log")
            return None
        if tail != progress.id or applied != tail or progress.generation != generation:
            sometimes("a replica campaigned before it had applied the last entries")
            return None  # there are new entries, to be applied first
        asked = self._host.lease_ns()
        nonce = self._host.rng.getrandbits(62)
        version, lease_ms = self._settings.engine_version, self._settings.lease_ms
        entry = entries.Leader(self._host.name, nonce, version, lease_ms, first_slots)
        payload = entries.encode_control(entry)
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
            return None  # another node is the primary already
        return Won(batch, asked)
