"""Runs shell scripts on this machine or in one of its network namespaces."""

import asyncio
import contextlib
import functools
import os
import shutil
import subprocess
from collections.abc import Sequence
from typing import Protocol

from harness.errors import EnvironmentFailed, UsageError

SCRIPT_TIMEOUT_S = 15.0


class NamespaceGone(EnvironmentFailed):
    """The network namespace does not currently exist, so it has no processes and no rules."""


class Shell(Protocol):
    async def run(self, script: str) -> str:
        """Run a POSIX sh script and return its output.

        Raises `EnvironmentFailed` if it fails or times out.
        """
        ...


class LocalShell:
    """Runs scripts on this machine. `prefix` is a command that wraps `sh`, such as nsenter."""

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
                start_new_session=True,  # so that Ctrl-C does not interrupt the script
            )
        except OSError as e:
            raise EnvironmentFailed(f"cannot run {argv[0]}: {e.strerror}") from e
        try:
            async with asyncio.timeout(SCRIPT_TIMEOUT_S):
                out, error = await process.communicate(script.encode())
        except TimeoutError as e:
            raise EnvironmentFailed(
                f"{' '.join(argv)} timed out after {SCRIPT_TIMEOUT_S:g} s"
            ) from e
        finally:
            if process.returncode is None:
                # Under sudo the process belongs to root, and cannot be killed.
                with contextlib.suppress(PermissionError):
                    process.kill()
                    await process.wait()
        assert process.returncode is not None
        return output_of(argv[0], process.returncode, out, error)


def output_of(program: str, code: int, out: bytes, error: bytes) -> str:
    """Return the output of a script that has ended. Raises `EnvironmentFailed` if it failed."""
    if code != 0:
        lines = error.decode(errors="replace").strip().splitlines() or ["no error output"]
        raise EnvironmentFailed(f"{program}: exit code {code}: {lines[0]}")
    return out.decode(errors="replace")


@functools.cache
def root_prefix() -> Sequence[str]:
    """Return the prefix that runs a command as root: nothing, or `sudo -n`. Raises `UsageError`."""
    if os.geteuid() == 0:
        return ()
    if shutil.which("sudo") is not None:
        probe = subprocess.run(["sudo", "-n", "true"], capture_output=True, check=False, timeout=10)
        if probe.returncode == 0:
            return ("sudo", "-n")
    raise UsageError(
        "this environment requires root privileges; run as root, or allow sudo without a password"
    )


def require_programs(*tools: str) -> None:
    """Raise `UsageError` if a tool is missing on this machine."""
    packages = {
        "nft": "nftables",
        "ip": "iproute2",
        "tc": "iproute2",
        "nsenter": "util-linux",
        "flock": "util-linux",
    }
    for tool in tools:
        if shutil.which(tool) is None:
            raise UsageError(f"{tool} is not on PATH; install the package {packages[tool]}")
