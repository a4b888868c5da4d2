"""A --fault-command fault whose `begin` stays in flight until the test lets it finish."""

import contextlib
import os
import shlex
import signal
from pathlib import Path

from harness.environments.process_tree import status

NAME = "gated"


class GatedFault:
    """The fault's commands, and the files in which they record their effects.

    `begin` also starts a background process, which the harness must leave running.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        folder.mkdir()

    @property
    def commands(self) -> str:
        enter = f"cd {shlex.quote(str(self._folder))}"
        begin = (
            f"{enter}; (cd /; exec sleep 600) & echo $! >>background; "
            "until [ -e open ]; do sleep 0.05; done; "
            "sleep 0.3; touch active"  # late enough for a premature `heal` to finish first
        )
        return f"begin={begin};heal={enter}; rm -f active;probe={enter}; test -e active"

    @property
    def options(self) -> list[str]:
        """The options of a long run that injects the fault repeatedly."""
        return [
            "--workload",
            "set",
            "--rate",
            "20",
            "--time-limit",
            "200",
            "--interval",
            "1",
            "--rest",
            "0",
            "--nemesis",
            NAME,
            "--fault-command",
            NAME,
            self.commands,
        ]

    def background_pids(self) -> list[int]:
        """Return one pid for each time that the fault has begun."""
        file = self._folder / "background"
        return [int(pid) for pid in file.read_text().split()] if file.exists() else []

    def open_gate(self) -> None:
        (self._folder / "open").touch()

    def assert_healed_after_one_injection(self) -> None:
        assert not (self._folder / "active").exists(), "the fault was not healed"
        (pid,) = self.background_pids()
        assert status(pid) is not None, "the background process of `begin` was killed"

    def reset(self) -> None:
        """Stop the background processes, and close the gate."""
        for pid in self.background_pids():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for file in self._folder.iterdir():
            file.unlink()
