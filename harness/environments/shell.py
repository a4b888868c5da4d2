"""Scripts that are run where processes live: in a namespace of this machine, or on a host."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import shutil
import subprocess
from collections.abc import Sequence
from typing import Protocol

from harness.errors import EnvironmentFailed, UsageError

SCRIPT_S = 15.0


class ZoneGone(EnvironmentFailed):
    """The namespace does not exist at present: nothing runs in it, and it has no rules."""


class Shell(Protocol):
    async def run(self, script: str) -> str:
        """Run a script of POSIX sh and return what it prints. Raises `EnvironmentFailed` if it
        fails, or takes too long."""
        ...


class LocalShell:
    """Runs scripts on this machine. `prefix`: the command that goes before `sh`, as nsenter."""

    def __init__(self, *prefix: str) -> None:
        self._prefix = prefix

    async def run(self, script: str) -> str:
        argv = [*self._prefix, "sh", "-s"]
        try:
            process = await asyncio.create_subprocess_exec(
                *argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,  # Ctrl-C is for the harness
            )
        except OSError as e:
            raise EnvironmentFailed(f"cannot run {argv[0]}: {e.strerror}") from e
        try:
            async with asyncio.timeout(SCRIPT_S):
                out, error = await process.communicate(script.encode())
        except TimeoutError as e:
            raise EnvironmentFailed(f"{' '.join(argv)} timed out after {SCRIPT_S:g} s") from e
        finally:
            if process.returncode is None:
                with contextlib.suppress(PermissionError):  # sudo's
                    process.kill()
                    await process.wait()
        if process.returncode != 0:
            said = error.decode(errors="replace").strip().splitlines() or ["no error output"]
            raise EnvironmentFailed(f"{argv[0]}: exit code {process.returncode}: {said[0]}")
        return out.decode(errors="replace")


@functools.cache
def as_root() -> Sequence[str]:
    """Return what to put before a command that needs root: nothing, or `sudo -n`. Raises
    `UsageError` if neither does."""
    if os.geteuid() == 0:
        return ()
    if shutil.which("sudo") is not None:
        asked = subprocess.run(["sudo", "-n", "true"], capture_output=True, check=False, timeout=10)
        if asked.returncode == 0:
            return ("sudo", "-n")
    raise UsageError(
        "this environment requires root privileges; run as root, or allow sudo without a password"
    )


def require(*tools: str) -> None:
    """Raise `UsageError` if a tool is missing on this machine."""
    packages = {"nft": "nftables", "ip": "iproute2", "tc": "iproute2", "nsenter": "util-linux"}
    for tool in tools:
        if shutil.which(tool) is None:
            raise UsageError(f"{tool} is not on PATH; install the package {packages[tool]}")
