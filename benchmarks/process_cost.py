"""Measures the CPU time and memory of whole processes."""

import os
import resource
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

HARNESS = Path(sys.executable).with_name("harness")


class FinishedProcess(NamedTuple):
    """The result and the cost of one process.

    Attributes:
        code: The exit code, or the negated number of the signal that terminated the process.
        output: Standard output and standard error.
        seconds: CPU time, including that of the kernel.
    """

    code: int
    output: str
    seconds: float
    mb: float

    def printed(self, begins: str) -> bool:
        """Return whether a line of the output starts with `begins`."""
        return f"\n{begins}" in f"\n{self.output}"


def run_process(command: Sequence[str | Path], cpu_limit_s: int | None = None) -> FinishedProcess:
    """Run a command. The kernel sends it SIGKILL once it has used `cpu_limit_s` of CPU time."""
    set_limit = None
    if cpu_limit_s is not None:
        set_limit = partial(resource.setrlimit, resource.RLIMIT_CPU, (cpu_limit_s, cpu_limit_s))
    with tempfile.TemporaryFile("w+") as output:
        env = {**os.environ, "GOMAXPROCS": "1"}
        process = subprocess.Popen(
            command, stdout=output, stderr=subprocess.STDOUT, env=env, preexec_fn=set_limit
        )
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        return FinishedProcess(
            process.returncode, output.read(), used.ru_utime + used.ru_stime, used.ru_maxrss / 1024
        )


def time_process(
    command: Sequence[str | Path], expected: int = 0, begins: str = ""
) -> tuple[float, float]:
    """Run a command; return its seconds of CPU time, and its memory in MB.

    Raises SystemExit unless the exit code is `expected` and a line of output starts with `begins`.
    """
    finished = run_process(command)
    if finished.code != expected or not finished.printed(begins):
        raise SystemExit(f"{command[0]}, exit code {finished.code}: {finished.output}")
    return finished.seconds, finished.mb


def medians(costs: Sequence[tuple[float, float]]) -> list[float]:
    return [statistics.median(column) for column in zip(*costs, strict=True)]
