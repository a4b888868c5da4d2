"""Samples the replication ancestry and the evictions of the nodes while an application runs.

A node remembers only its previous replication id. The probes on the application's connections miss
a primary that received no write, so without these samples a chain of failovers could have a gap.
"""

import asyncio
import time
from typing import Final

import redis.exceptions as rx

from harness.environments.data_files import OwnsDataFiles
from harness.environments.real import RealTimeEnvironment
from harness.plugins.applications.recording.evictions import EvictionLog
from harness.plugins.applications.recording.positions import EpochLog, Probe
from harness.plugins.applications.running.aof_files import AofFiles
from harness.plugins.applications.running.existing_servers import control_connection
from harness.plugins.applications.running.snapshot_files import measure_snapshot
from harness.redis.client import ConnectFailed, WrongReply
from harness.redis.database import RedisProbes
from harness.redis.info import parse_info_fields
from harness.running.context import RunContext

TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.05  # the interval at which the observed roles are compared
MAX_SAMPLE_AGE_S: Final = 1.0  # a restart may be too short to show as a role change
EVICTING_SAMPLE_AGE_S: Final = 0.2  # a kill leaves the evictions since the last sample uncounted


class AncestrySampler:
    """Sends INFO to each node at every role change, and periodically.

    Attributes:
        log: The epochs that were observed.
    """

    def __init__(self, run: RunContext) -> None:
        shards = run.target.topology().shards
        self.log = EpochLog({node: shard.name for shard in shards for node in shard.nodes})
        self._run = run
        self.evictions = EvictionLog()
        self._tasks: list[asyncio.Task[None]] = []
        self._aof_files: AofFiles | None = None

    async def start(self) -> list[bytes]:
        """Start sampling if the primaries report their positions, and return the probe, if any."""
        target, env = self._run.target, self._run.env
        if target.leaderless or target.features.any_node:
            self.log.unmeasured = "every node of this target accepts writes"
        elif "INFO" in {*self._run.spec.without, *target.missing_commands}:
            self.log.unmeasured = "INFO is not available"
        elif not any(await asyncio.gather(*map(self._sample, target.topology().primaries))):
            self.log.unmeasured = self.log.unmeasured or "no primary replied to INFO"
        if self.log.unmeasured is None:
            self._tasks = [asyncio.create_task(self._follow(node)) for node in env.nodes]
            if isinstance(env, OwnsDataFiles):
                self._aof_files = AofFiles(env, self.log.aof)
            if isinstance(env, RealTimeEnvironment) and self._aof_files is not None:
                env.before_start = self._measure_files
            has_files = self.log.aof.is_enabled or self.log.snapshots.is_enabled
            return [
                b"INFO",
                b"replication",
                *([b"persistence"] if has_files else []),
                *([b"positions"] if self.log.has_log else []),
            ]
        return []

    async def _measure_files(self, process: str) -> None:
        env = self._run.env
        if self._aof_files is not None and isinstance(env, OwnsDataFiles):
            await self._aof_files.before_start(process)
            await measure_snapshot(env, process, self.log.snapshots)

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def sample_final_primaries(self) -> None:
        """Mark the epochs to which the final read will go."""
        primaries = self._run.target.topology().primaries if self._tasks else ()
        for probe in filter(None, await asyncio.gather(*map(self._sample, primaries))):
            self.log.mark_final(probe)

    async def note_evictions(self, *, after_final_read: bool) -> None:
        """Record the evictions in the history, including those that the final read caused."""
        run, end = self._run, time.monotonic_ns()
        if not self._tasks:
            return
        if after_final_read:
            await asyncio.gather(*map(self._sample, run.env.nodes))
        offset = run.now() - time.monotonic_ns()
        primaries = {epoch.process for epoch in self.log.in_history_time(int)}
        for event in self.evictions.events(end, primaries, lambda at: at + offset):
            run.recorder.note(event, run.now())
        if isinstance(run.probes, RedisProbes):
            run.probes.has_noted_evictions = True

    async def _follow(self, node: str) -> None:
        primaries = self._run.primaries
        while True:
            changes = len(primaries.changes), len(primaries.roles)
            due = time.monotonic()
            await self._sample(node)
            due += EVICTING_SAMPLE_AGE_S if self.evictions.is_evicting(node) else MAX_SAMPLE_AGE_S
            while changes == (len(primaries.changes), len(primaries.roles)):
                if time.monotonic() >= due:
                    break
                await asyncio.sleep(POLL_S)

    async def _sample(self, node: str) -> Probe | None:
        """Return a node's position; None if it is not a primary or does not reply."""
        connection = control_connection(self._run, node)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await connection.open()
                sent = time.monotonic_ns()
                (info,) = await connection.calls(("INFO",))
        except ConnectFailed, rx.RedisError, OSError, WrongReply:
            return None
        finally:
            await connection.close()
        if isinstance(info, Exception):
            self.log.note_refusal(node, str(info))
            return None
        self.evictions.observe(node, str(info), sent, time.monotonic_ns())
        info_bytes = str(info).encode()
        probe = self.log.observe(node, info_bytes, time.monotonic_ns())
        if self._aof_files is not None and parse_info_fields(info_bytes).get("loading") == "0":
            await self._aof_files.confirm(node, sent)
        return probe
