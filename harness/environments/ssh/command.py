"""Runs administrative programs on an SSH host, see `CanExecute`."""

import asyncio
import contextlib
import secrets

from harness.environments.commands import start_error, timeout_error
from harness.environments.protocol import CommandResult, ProcessSpec
from harness.environments.shell import SCRIPT_TIMEOUT_S
from harness.environments.shielded import shielded
from harness.environments.ssh import scripts
from harness.environments.ssh.connection import HostConnection
from harness.errors import EnvironmentFailed

KILL_RETRY_S = 0.2


async def execute(
    host: HostConnection, folder: str, spec: ProcessSpec, timeout_s: float
) -> CommandResult:
    """Run a program in the run's `folder` on a host. Raises `EnvironmentFailed`."""
    name = f"command-{secrets.token_hex(6)}"
    script = scripts.execute(folder, name, spec)

    async def kill() -> None:
        # The first signal may arrive before the program has started. If the host is unreachable,
        # its watchdog kills the program.
        with contextlib.suppress(EnvironmentFailed):
            while not running.done():
                await host.user.run(scripts.signal(folder, name, "KILL"))
                await asyncio.wait([running], timeout=KILL_RETRY_S)
        await asyncio.gather(running, return_exceptions=True)

    async with host.spare_shell() as shell:
        running = asyncio.create_task(shell.capture(script, timeout_s + SCRIPT_TIMEOUT_S))
        try:
            finished, _ = await asyncio.wait([running], timeout=timeout_s)
        finally:
            await shielded(kill())
    stdout, failed, stderr = running.result()
    if failed:
        raise start_error(spec, f"{stderr.strip()[-200:]} on {host.login.name}")
    stdout, _, code = stdout.rpartition("\n")
    result = CommandResult(int(code), stdout, stderr)
    if not finished:
        raise timeout_error(spec, timeout_s, result)
    return result
