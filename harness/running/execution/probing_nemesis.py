"""Lets the probes inspect a healthy database just before a fault changes its state."""

from harness.db import Probes
from harness.history.operations import Op
from harness.nemesis.nemesis import Nemesis


class ProbingNemesis:
    """Calls `Probes.before_fault`, and then the nemesis."""

    def __init__(self, nemesis: Nemesis, probes: Probes) -> None:
        self._nemesis, self._probes = nemesis, probes

    async def invoke(self, op: Op, /) -> Op:
        # Overlapping faults depend on their timing, so they are never delayed.
        if not self._nemesis.faults_to_heal():
            await self._probes.before_fault()
        return await self._nemesis.invoke(op)

    async def close(self) -> None:
        await self._nemesis.close()
