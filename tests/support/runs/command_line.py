"""Runs the `harness` command as a child process."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.conditions import PROGRESS
from tests.support.runs.warm import run_warm

HARNESS = [sys.executable, "-m", "harness"]
Outcome = tuple[int, str, str]  # exit code, stdout, stderr


def restore_signal_handlers() -> None:
    """Restore the default handling of SIGINT and SIGHUP in a child process.

    A shell's background jobs ignore SIGINT, `nohup` ignores SIGHUP, and children inherit both.
    """
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def start_harness(
    folder: Path, *args: str, env: Mapping[str, str] | None = None
) -> subprocess.Popen:
    return subprocess.Popen(
        [*HARNESS, *args],
        cwd=folder,
        env={**os.environ, **(env or {})},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=restore_signal_handlers,
    )


def run_in_subprocess(folder: Path, *args: str, env: Mapping[str, str] | None = None) -> Outcome:
    done = run_warm([*HARNESS, *args], cwd=folder, env={**os.environ, **(env or {})}, timeout=100)
    return done.returncode, done.stdout, without_progress(done.stderr)


def without_progress(err: str) -> str:
    """Remove the progress lines that a run prints on a busy machine."""
    return "".join(line for line in err.splitlines(keepends=True) if not PROGRESS.match(line))
