"""Runs the `harness` command in a fork of a warm process, which saves the time of its imports.

Each pytest process has one warm process, which starts on demand. Use a new process instead if a
test concerns start-up, signals, terminals, hash seeds or the process itself.
"""

import atexit
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness.testing import warm_process
from tests.support.tiers import forbid_in_unit_tests

_warm = warm_process.WarmProcess(
    [sys.executable, "-P", str(Path(__file__).with_name("warm_main.py"))]
)
atexit.register(_warm.close)


def _can_fork() -> bool:
    return warm_process.can_fork() and "PYTHONPATH" not in os.environ  # it may be relative


def run_warm(
    argv: Sequence[object],
    *,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    timeout: float | None = None,
    merge_stderr: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Like `subprocess.run` with captured text and no input.

    `python -m harness …` and `python [-P] SCRIPT.py …` are forked. Any other command gets a new
    process, and so does one with further variables that Python reads at start-up.
    """
    forbid_in_unit_tests("start harness as a process", "system")
    command = list(map(str, argv))
    env = os.environ if env is None else env
    program = [each for each in command[1:3] if each != "-P"]
    if (
        command[0] == sys.executable
        and (program == ["-m", "harness"] or program[0].endswith(".py"))
        and _can_fork()
    ):
        requests = _warm.connect(os.environ)
        done = warm_process.run_forked(
            requests, command, cwd or Path(), env, timeout_s=timeout, merge_stderr=merge_stderr
        )
        assert done is not None, "the warm process failed: run warm_main.py to see why"
        return done
    return subprocess.run(
        command,
        cwd=cwd,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT if merge_stderr else subprocess.PIPE,
        text=True,
        check=False,
        timeout=timeout,
    )


def shell_function() -> tuple[str, list[int]]:
    """Return a Bash function `harness` that forks, and the descriptors that the shell needs."""
    if not _can_fork():
        return "", []
    descriptor = _warm.connect(os.environ).fileno()
    script = Path(__file__).with_name("warm_client.py")
    client = [sys.executable, "-IS", script, Path(warm_process.__file__).parent, descriptor]
    return f'harness() {{ {shlex.join(map(str, client))} "$@"; }}', [descriptor]
