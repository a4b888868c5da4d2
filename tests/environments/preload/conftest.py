"""Fixtures that run programs with the preload library on a temporary data directory."""

import asyncio
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.preload import control, copying, inspection, power
from harness.environments.preload.control import STATE_DIR, Counters, DiskClockController
from harness.environments.shell import LocalShell
from harness.history.event_types.damaged_files import FileDamaged
from harness.results.disk_evidence import FileCopies


class DropUnsynced(random.Random):
    """Makes a power loss discard every unsynced change."""

    def choice(self, seq):
        return seq[0]


class PreloadedDisk:
    """A data directory whose programs run with the preload library."""

    def __init__(self, folder: Path) -> None:
        self.data = folder
        # The ways in which the program bypassed the LD_PRELOAD library, as reported at the last
        # power loss.
        self.bypassed: tuple[str, ...] = ()
        self.suspects_overwrites = False
        self.zero_tails: dict[str, int] = {}
        self.damage: dict[str, FileDamaged] = {}
        self.copies: list[FileCopies] = []
        folder.mkdir()
        self.machine = DiskClockController(
            shell=LocalShell(), library=str(control.library_path()), data=str(folder)
        )
        self.env = {**os.environ, **self.machine.variables(), "LD_PRELOAD": self.machine.library}

    def order(self, order: str = "tell", value: int = 0) -> Counters:
        """Send a control command to the LD_PRELOAD library, and return its counters."""
        return asyncio.run(self.machine.send_command(order, value))

    def run(self, *argv: str) -> str:
        done = subprocess.run(
            argv,
            env=self.env,
            cwd=self.data,
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def python(self, code: str) -> str:
        return self.run(sys.executable, "-I", "-S", "-c", f"import os, time\n{code}")

    def cut(
        self, rng: random.Random | None = None, *, ext4: bool = False, copy: bool = False
    ) -> dict[str, bytes]:
        """Simulate a power loss, and return the files that remain."""
        self.order("stores")
        shell, data = LocalShell(), str(self.data)
        cache, files = inspection.parse_inspection(
            asyncio.run(shell.run(inspection.inspect_script(data))), is_ext4=ext4
        )
        cache.audit.suspects_overwrites = self.suspects_overwrites
        loss = power.plan_power_loss(data, cache, files, rng or DropUnsynced())
        damage = loss.damage if copy else ()
        self.copies = asyncio.run(copying.run_with_copies(self.machine, loss.script, damage))
        self.damage = {each.name: each.event for each in loss.damage}
        self.bypassed, self.zero_tails = loss.bypassed, loss.zero_tails
        return self.files()

    def files(self) -> dict[str, bytes]:
        found = {str(p.relative_to(self.data)): p for p in self.data.rglob("*") if p.is_file()}
        return {name: p.read_bytes() for name, p in found.items() if not name.startswith(STATE_DIR)}


class SupervisedDisk(PreloadedDisk):
    """A data directory whose programs run under the seccomp supervisor."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.env = dict(os.environ)
        self.prefix = str(control.supervisor_path()), str(folder)

    def run(self, *argv: str) -> str:
        return super().run(*self.prefix, *argv)


@pytest.fixture
def bench(tmp_path: Path) -> PreloadedDisk:
    """A fresh `PreloadedDisk`, with a space in its path."""
    if sys.platform != "linux":
        pytest.skip("the library is for Linux")
    return PreloadedDisk(tmp_path / "a disk")
