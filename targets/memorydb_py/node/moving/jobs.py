"""Slot migration jobs: their status, and the helpers that source and target share.

CLUSTER GETSLOTMIGRATIONS reports the status. The helpers run tasks, append log entries, and reserve
time for big keys.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.scripts import ScriptRunner
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.ownership import Range
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

FINAL_STATES = ("success", "failed", "cancelled")
Operation = Literal["EXPORT", "IMPORT"]
State = Literal["snapshotting", "replicating", "failover-paused", "success", "failed", "cancelled"]


@dataclass
class Job:
    """The status of one slot migration. Times are in milliseconds since the Unix epoch."""

    name: str
    operation: Operation
    slots: Sequence[Range]
    source: str
    target: str
    created_ms: int
    updated_ms: int
    state: State = "snapshotting"
    message: str = ""


class Jobs:
    """The status of a node's slot migrations, including a limited number of finished ones.

    Attributes:
        all: The jobs, newest first.
    """

    def __init__(
        self,
        now_ms: Callable[[], int],
        log: Callable[[str], None],
        thresholds: Thresholds = DEFAULTS,
    ) -> None:
        self.all: list[Job] = []
        self._now_ms = now_ms
        self._log = log
        self._thresholds = thresholds

    def add_job(
        self, name: str, operation: Operation, slots: Sequence[Range], source: str, target: str
    ) -> Job:
        now = self._now_ms()
        job = Job(name, operation, slots, source, target, now, now)
        finished = [each for each in self.all if each.state in FINAL_STATES]
        forgotten = finished[self._thresholds.finished_migrations :]
        self.all = [job, *(each for each in self.all if each not in forgotten)]
        return job

    def find_by_name(self, name: str) -> Job | None:
        return next((job for job in self.all if job.name == name), None)

    def set_state(self, job: Job, state: State, message: str = "") -> None:
        """Update a job's state and log it."""
        job.state, job.message, job.updated_ms = state, message, self._now_ms()
        slots = " ".join(f"{first}-{last}" for first, last, _ in job.slots)
        because = f": {message}" if message else ""
        self._log(f"slots: {slots} from {job.source} to {job.target}: {state}{because}")

    def fail_unfinished(self) -> None:
        """Mark all unfinished jobs as failed on demotion."""
        for job in self.all:
            if job.state not in FINAL_STATES:
                sometimes("a primary was demoted while slots moved")
                self.set_state(job, "failed", "another node goes on, or aborts")


RETRY_DELAY_S = 1.0  # retry delay if an entry in the other shard's log cannot be applied


class MigrationTaskNode(Protocol):
    """The part of a node that `MigrationTasks` uses."""

    host: Host
    settings: Settings
    shard: Shard
    cluster: ClusterView
    scripts: ScriptRunner
    committed: int

    def wait_for(self, position: int, then: Callable[[int], None]) -> None: ...


class MigrationTasks:
    """Runs the primary's slot migration tasks, and appends and waits on their behalf."""

    def __init__(self, node: MigrationTaskNode) -> None:
        self._node = node
        self._tasks: dict[str, asyncio.Task[None]] = {}  # by migration name

    def __contains__(self, move: str) -> bool:
        return move in self._tasks

    def start(self, move: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run the task of a migration. `work` creates its coroutine."""

        # The coroutine is created inside the task: if the task is cancelled before it starts, no
        # coroutine is left unawaited.
        async def run_migration() -> None:
            try:
                await work()
            except (entries.UndecodableBatch, InapplicableEntry) as e:
                # The other shard's log has a bad entry.
                self._node.host.log(f"slots: the move {move} can't go on: {e}")
                await asyncio.sleep(RETRY_DELAY_S)
            self._tasks.pop(move, None)

        self._tasks[move] = asyncio.get_running_loop().create_task(run_migration())

    def cancel(self, move: str) -> None:
        self._tasks.pop(move).cancel()

    def cancel_all(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        self._tasks.clear()

    def append_and_apply(self, entry: entries.MigrationEntry) -> int:
        """Append an entry and apply it; return its position."""
        n = self.append(entry)
        self._node.shard.moves.apply(n, entry)
        return n

    def append(self, entry: entries.MigrationEntry) -> int:
        """Append an entry, to be applied when it is committed; return its position."""
        return self._node.shard.appends.append_migration_entry(entry)

    async def wait_until_committed(self, n: int) -> None:
        """Wait until entry `n` is committed and no script is paused.

        If the commit fails, demotion cancels the wait.
        """
        if self._node.committed < n:
            done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._node.wait_for(n, lambda _: None if done.done() else done.set_result(None))
            await done
        await self._node.scripts.wait_until_finished()

    async def wait_for_backpressure(self) -> None:
        """Wait once for the log's backlog to shrink. A loop could be starved by client writes."""
        appends = self._node.shard.appends
        if appends.is_full:
            window_opened = asyncio.Event()
            appends.call_when_window_opens(window_opened.set)
            await window_opened.wait()

    async def wait_for_lease(self, size: int) -> None:
        """Wait until no script is paused, and the lease outlasts work on `size` elements.

        Every step that reads or changes the data, or freezes slots, directly follows this method or
        `wait_until_committed`.
        """
        renewed = asyncio.Event()
        await self._node.scripts.wait_until_finished()
        is_slow = size >= self._node.settings.thresholds.long_work_elements
        while is_slow and not self._node.shard.lease.covers_work_or_extend(size, renewed.set):
            await renewed.wait()
            renewed.clear()
            await self._node.scripts.wait_until_finished()

    async def wait_for_new_owner(self, slots: Sequence[Range], within_s: float) -> bool:
        """Wait until another shard announces that it owns `slots`; return False on timeout."""
        deadline = asyncio.get_running_loop().time() + within_s
        while not self._node.cluster.have_migrated_since(slots):
            if asyncio.get_running_loop().time() > deadline:
                return False
            await asyncio.sleep(0.001)
        return True
