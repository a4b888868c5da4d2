"""Measures which snapshot of its predecessor a restarted process loaded.

Without replicas, a server has no replication offsets. But INFO counts the snapshots that a process
has begun, so the probes around a write show which snapshots contain it: all that began later.

A snapshot that nobody observed, such as the one at a shutdown, would make that count misleading.
The modification time of the file therefore has to identify exactly one observed snapshot. Redis
counts its snapshots from 7.0 on.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.redis.info import number_in

CLOCK_TOLERANCE_NS: Final = 20_000_000  # the kernel updates the clock of files once per tick
# These commands may write the file without counting a snapshot.
UNCOUNTED_COMMANDS: Final = (b"FLUSHALL", b"DEBUG")


class Period(NamedTuple):
    """An interval on the recorder's clock, in ns."""

    since: float
    until: float

    def overlaps(self, other: Period) -> bool:
        return self.since <= other.until and other.since <= self.until


class SnapshotFile(NamedTuple):
    """The snapshot that a node found at one of its starts.

    Attributes:
        written: When the file was last written; None if that could not be measured.
    """

    node: str
    time: int
    written: Period | None


@dataclass
class _Process:
    """What one process reported.

    Attributes:
        last_seen: For each count of begun snapshots, when it was last reported.
        first_finished: For each count of finished snapshots, when it was first reported.
    """

    last_seen: dict[int, int] = field(default_factory=dict)
    first_finished: dict[int, int] = field(default_factory=dict)
    uncounted: list[Period] = field(default_factory=list)
    is_comparable: bool = True

    def period_of(self, number: int) -> Period:
        """Return when a snapshot may have been written. Snapshot 0 is the one that was loaded."""
        before = (time for count, time in self.last_seen.items() if count < number)
        after = (time for count, time in self.first_finished.items() if count >= number)
        return Period(max(before, default=-math.inf), min(after, default=math.inf))


def begun_snapshots(info: Mapping[str, str]) -> int | None:
    """Return how many snapshots a process has begun; None unless it restarts from them."""
    has_offsets = info.get("repl_backlog_active") == "1"
    return None if has_offsets or info.get("aof_enabled") != "0" else number_in(info, "rdb_saves")


class Snapshots:
    """Collects the snapshots of the primaries, by the `run_id` of their processes.

    Attributes:
        is_enabled: Whether any primary has reported a count that places its writes.
        files: The snapshots that the nodes found at their restarts.
    """

    def __init__(self) -> None:
        self.is_enabled = False
        self.files: list[SnapshotFile] = []
        self._processes: defaultdict[str, _Process] = defaultdict(_Process)

    def observe(self, run_id: str, info: Mapping[str, str], time: int) -> None:
        if info.get("loading") == "1":
            return
        process = self._processes[run_id]
        if (begun := begun_snapshots(info)) is None:
            process.is_comparable = False
            return
        self.is_enabled = True
        self.note_count(run_id, begun, time)
        finished = begun - (info.get("rdb_bgsave_in_progress") == "1")
        process.first_finished[finished] = min(time, process.first_finished.get(finished, time))

    def note_count(self, run_id: str, begun: int, time: int) -> None:
        """Record a count of begun snapshots. A repeated reply needs nothing else."""
        process = self._processes[run_id]
        # The count goes back after CONFIG RESETSTAT. Replies that cross are much closer in time.
        for count, seen in process.last_seen.items():
            if count > begun and time - seen >= CLOCK_TOLERANCE_NS:
                process.is_comparable = False
        if time >= process.last_seen.get(begun, time):
            process.last_seen[begun] = time

    def note_uncounted(self, run_id: str, period: Period) -> None:
        """Record one of the `UNCOUNTED_COMMANDS`."""
        self._processes[run_id].uncounted.append(period)

    def loaded(self, old_run_id: str, new_run_id: str, node: str, restart: Period) -> int | None:
        """Return the number of the old process's snapshot that the new one loaded, if it is known.

        Args:
            restart: A period that contains the start of the new process.
        """
        old, new = self._processes[old_run_id], self._processes[new_run_id]
        files = [f for f in self.files if f.node == node and restart.since < f.time < restart.until]
        if not (old.is_comparable and old.last_seen and new.is_comparable and files):
            return None
        if (written := files[-1].written) is None:
            return None
        written = Period(written.since - CLOCK_TOLERANCE_NS, written.until + CLOCK_TOLERANCE_NS)
        unobserved = max(old.last_seen) + 1
        numbers = [each for each in range(unobserved + 1) if old.period_of(each).overlaps(written)]
        may_be_uncounted = unobserved in numbers or any(map(written.overlaps, old.uncounted))
        if len(numbers) != 1 or may_be_uncounted:
            return None
        return numbers[0]
