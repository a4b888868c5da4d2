"""A fresh Debian without a compiler, for tests that do what a newcomer does. It needs root and
mmdebstrap."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

PYTHON = "3.11"  # Debian 12 has it


def unavailable_reason() -> str | None:
    """Return why this machine cannot create a fresh Debian system, or None if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a fresh system needs root on Linux"
    if f"{sys.version_info[0]}.{sys.version_info[1]}" != PYTHON:
        return f"wheels are built by this Python, and the fresh system has {PYTHON}"
    for tool in ("mmdebstrap", "unshare"):
        if shutil.which(tool) is None:
            return f"{tool} is missing"
    return None


class CleanSystem:
    """A fresh Debian system. Python packages come from `/wheels`, which `provide` fills.

    Attributes:
        home: The host path of the system's `/root`.
    """

    def __init__(self, root: Path, packages: Sequence[str] = ()) -> None:
        self._root = root
        self.home = root / "root"
        every = ",".join(("python3-venv", "ca-certificates", *packages))
        subprocess.run(
            ["mmdebstrap", "--quiet", "--variant=apt", f"--include={every}", "bookworm", str(root)],
            check=True,
        )  # fmt: skip
        (root / "wheels").mkdir()
        for name in ("resolv.conf", "hosts"):  # for apt
            shutil.copy(f"/etc/{name}", root / "etc" / name)

    def provide(self, wheel: Path) -> None:
        """Put a wheel and all that it depends on where `pip install` in the system finds them."""
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary", ":all:"]
        older = "async-timeout"  # redis wants it on Debian's 3.11.2, and not on a newer 3.11
        subprocess.run(
            [*command, "--dest", str(self._root / "wheels"), str(wheel), older], check=True
        )

    def run(
        self, script: str, *, env: Mapping[str, str] | None = None, alone: bool = False
    ) -> subprocess.CompletedProcess[str]:
        """Run a script as a job of GitHub does (`bash -e`), with a virtual environment on PATH.
        Whatever it starts ends with it. `alone`: without a network but its own loopback interface,
        so that ports are free."""
        around = {
            "HOME": "/root", "LANG": "C.UTF-8", "PATH": "/root/.venv/bin:/usr/bin:/bin:/usr/sbin",
            "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "/wheels", **(env or {}),
        }  # fmt: skip
        command = [
            "unshare", "--mount", "--pid", "--fork", "--kill-child", f"--root={self._root}",
            "--wd=/root", "--mount-proc", "/bin/bash", "-e", "-c", script,
        ]  # fmt: skip
        if alone:
            up = 'ip link set lo up && exec "$@"'
            command = ["unshare", "--net", "/bin/sh", "-c", up, "sh", *command]
        return subprocess.run(command, env=around, capture_output=True, text=True, check=False)
