"""Runs Porcupine through the driver in porcupine/, to compare it with the harness's checker.

peer = Porcupine("porcupine-driver")
peer.check(generate_register_history(1000, 5), threads=1)
"""

import os
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from histories import NEVER_COMPLETED, RegisterHistory

TIME_LIMIT_S, MEMORY_LIMIT_MB = 20, 8000  # Porcupine's time and memory limits per history.


@dataclass(frozen=True)
class PorcupineResult:
    """Porcupine's result for one history.

    Attributes:
        verdict: `Ok`, `Illegal` or `Unknown`.
        seconds: The checking time, or None if Porcupine exceeded its limits.
    """

    verdict: str
    seconds: float | None
    mb: float


class Porcupine:
    """Runs `program`, which is the compiled driver."""

    def __init__(self, program: str) -> None:
        self._driver = program
        self._folder = tempfile.TemporaryDirectory()

    def command(self, path: Path, limit_s: int = TIME_LIMIT_S) -> list[str]:
        """Return the command that checks a file in a format of the driver; 0 is no limit."""
        return [self._driver, str(path), str(limit_s)]

    def check(self, history: RegisterHistory, threads: int = 1) -> PorcupineResult:
        path = Path(self._folder.name, "history")
        write_porcupine_history(path, history)
        process = subprocess.Popen(
            self.command(path),
            text=True,
            stdout=subprocess.PIPE,
            env={**os.environ, "GOMAXPROCS": str(threads)},
        )
        peak_mb = 0.0
        until = time.monotonic() + 3 * TIME_LIMIT_S  # reading the file takes time, too
        while process.poll() is None:
            peak_mb = max(peak_mb, _resident_mb(process.pid))
            if peak_mb > MEMORY_LIMIT_MB or time.monotonic() > until:
                process.kill()
                process.wait()
                return PorcupineResult("Unknown", None, peak_mb)
            time.sleep(0.01)
        assert process.stdout is not None
        fields = process.stdout.read().split()
        if process.returncode or len(fields) != 3:
            return PorcupineResult("Unknown", None, peak_mb)
        verdict, seconds, kb = fields
        return PorcupineResult(
            verdict, None if verdict == "Unknown" else float(seconds), int(kb) / 1000
        )


def write_porcupine_history(path: Path, history: RegisterHistory) -> None:
    """Write a history as the lines of integers that porcupine/main.go describes."""
    ret = np.where(history.ret == NEVER_COMPLETED, -1, history.ret)
    np.savetxt(
        path,
        np.column_stack(
            [history.call, ret, history.key, history.f, history.a, history.b, history.swapped]
        ),
        fmt="%d",
    )


def _resident_mb(pid: int) -> float:
    try:
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) / 1000
    except OSError:
        pass
    return 0.0
