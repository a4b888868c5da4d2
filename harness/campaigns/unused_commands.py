"""Polls a real run's servers for the commands that they have not executed."""

import asyncio
from collections.abc import Sequence
from typing import Final, Protocol, runtime_checkable

from harness.environments.protocol import CanStart
from harness.running.context import RunContext
from harness.running.execution.auditing import look_for_crashes
from harness.running.execution.starting import prepare
from harness.running.phases import Phase, phases_of

POLL_S: Final = 2.0  # a restart resets a server's statistics, so the final poll is not enough


@runtime_checkable
class ReportsUnusedCommands(Protocol):
    """An optional method of `Probes`."""

    async def unused_commands(self) -> list[str] | None:
        """Return the commands that no node has executed so far; None if that is unknown."""
        ...


class CommandWatch:
    """Executes the usual phases of a run, and meanwhile polls the servers.

    Existing servers are not polled, because their statistics include other clients. Neither is a
    simulation, in which extra requests would change the history of a seed.

    Attributes:
        unused: The result of the latest poll.
    """

    def __init__(self) -> None:
        self.unused: list[str] | None = None
        self.phases: Sequence[Phase] = [self._run_phases]

    async def _run_phases(self, run: RunContext) -> None:
        is_polled = isinstance(run.env, CanStart) and not run.env.simulated
        probes = run.probes
        polling: asyncio.Task[None] | None = None
        try:
            for phase in phases_of(run.parts):
                if is_polled and isinstance(probes, ReportsUnusedCommands):
                    if phase is prepare:
                        polling = asyncio.create_task(self._poll(probes))
                    elif phase is look_for_crashes:
                        self.unused = await probes.unused_commands()
                await phase(run)
        finally:
            if polling is not None:
                polling.cancel()
                await asyncio.gather(polling, return_exceptions=True)

    async def _poll(self, probes: ReportsUnusedCommands) -> None:
        while True:
            self.unused = await probes.unused_commands()
            await asyncio.sleep(POLL_S)
