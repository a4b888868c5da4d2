"""Measures CPU use, and derives from it how many real runs to execute in parallel.

A real run mostly waits, so one run per CPU leaves the machine idle. An overloaded machine, however,
causes timeouts and therefore unknown runs.
"""

import contextlib
import math
import os
import re
import resource
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

TARGET_UTILIZATION: Final = 0.75  # the rest is headroom for bursts, such as checking a history
MAX_JOBS_PER_CPU: Final = 6
MEMORY_PER_JOB: Final = 2**29  # bytes that must be available for each further job
MIN_SAMPLE_S: Final = 10.0  # a shorter sample would show only one phase of a run
RECENT_RUNS: Final = 20
_CGROUP: Final = Path("/sys/fs/cgroup")


def cpu_time() -> float:
    """Return the CPU seconds of this process and of its terminated children, such as servers."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class MachineSample(NamedTuple):
    """The resources of this machine at one moment.

    Attributes:
        cpus: The number of CPUs on which this process may run.
        busy_s: The CPU time that all processes have used on these CPUs; None if it is unknown.
        quota: The container's limit, in CPUs.
        memory: The available memory, in bytes.
    """

    time_s: float
    cpus: int
    busy_s: float | None
    quota: float = math.inf
    memory: float = math.inf


def sample_machine() -> MachineSample:
    """Read the machine's counters. Only Linux provides more than the number of CPUs."""
    sample = MachineSample(time.monotonic(), os.cpu_count() or 1, None)
    with contextlib.suppress(AttributeError, OSError, ValueError):
        allowed = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
        # Columns 4 and 5 are the idle and iowait times.
        ticks = sum(int(n) for row in rows if row[0] in allowed for n in (*row[1:4], *row[6:9]))
        sample = sample._replace(cpus=len(allowed), busy_s=ticks / os.sysconf("SC_CLK_TCK"))
        sample = sample._replace(memory=1024 * _counter(Path("/proc/meminfo"), "MemAvailable:"))
    with contextlib.suppress(OSError, ValueError):  # without a limit, the files contain `max`
        quota, period = map(int, (_CGROUP / "cpu.max").read_text().split())
        sample = sample._replace(quota=quota / period)
    with contextlib.suppress(OSError, ValueError):
        left = int((_CGROUP / "memory.max").read_text()) - _counter(_CGROUP / "memory.stat", "anon")
        sample = sample._replace(memory=min(sample.memory, left))
    return sample


def _counter(path: Path, name: str) -> int:
    (value,) = re.findall(rf"^{name} +(\d+)", path.read_text(), re.MULTILINE)
    return int(value)


class AdaptiveJobs:
    """The number of parallel runs: at first one per CPU, then as many as the machine can bear."""

    def __init__(self, sample: Callable[[], MachineSample] = sample_machine) -> None:
        self._sample = sample
        self._last = first = sample()
        self._runs: deque[tuple[float, float]] = deque(maxlen=RECENT_RUNS)
        self.maximum = MAX_JOBS_PER_CPU * first.cpus
        self.count = max(1, int(min(first.cpus, first.quota, first.memory / MEMORY_PER_JOB)))

    def record(self, cpu_s: float, wall_s: float) -> None:
        """Adjust `count` after a run that used `cpu_s` of CPU time, including its servers'."""
        if cpu_s <= 0 or wall_s <= 0:
            return
        self._runs.append((cpu_s, wall_s))
        before, now = self._last, self._sample()
        if now.time_s - before.time_s < MIN_SAMPLE_S:
            return
        self._last = now
        cpus_per_job = sum(cpu for cpu, _ in self._runs) / sum(wall for _, wall in self._runs)
        if now.busy_s is None or before.busy_s is None:
            busy = os.getloadavg()[0]
        else:
            busy = (now.busy_s - before.busy_s) / (now.time_s - before.time_s)
        wanted = min(
            TARGET_UTILIZATION * min(now.cpus, now.quota) / cpus_per_job,
            # Runs on an overloaded machine take longer and so appear cheaper. The machine's own
            # counters correct that, and include other programs.
            self.count + (TARGET_UTILIZATION * now.cpus - busy) / cpus_per_job,
            self.count + now.memory / MEMORY_PER_JOB - 1,
            2 * self.count,
            self.maximum,
        )
        self.count = max(1, round(wanted))
