"""The phase after the time limit: faults end, and the database recovers or does not."""

from __future__ import annotations

import msgspec

from harness.checkers.health.availability import USUAL_S
from harness.environments.protocol import CanCutClients, CanPartition
from harness.errors import EnvironmentFailed
from harness.generators import Generator, TimeLimit
from harness.history.events import FaultBegan, Healed, Settled
from harness.history.events import invoked as invocation_of
from harness.history.record import PlannedFault
from harness.nemesis.schedule import Planned
from harness.redis.probes.recovery import await_recovery
from harness.running.context import RunContext

HEALINGS = 3  # attempts to undo a fault


async def heal(run: RunContext) -> None:
    """End all faults, and wait until writes succeed and replicas follow."""
    run.begin("heal", "healing: waiting for writes to succeed and replicas to catch up")
    await _end_faults(run)
    for number, fault in _never_begun(run.faults_left):
        run.note(
            FaultBegan(
                fault=fault.fault,
                number=number,
                arguments=fault.arguments,
                skipped="the time limit was reached before it began",
            )
        )
    run.note(Healed())
    if run.faults or run.spec.max_recovery_s is not None:
        settled, error = await _recover(run)
        run.note(settled, error)
    await run.primaries.stop_asking()


async def _end_faults(run: RunContext) -> None:
    for _ in range(HEALINGS):
        for ended in run.nemesis.healing():
            await run.perform(*invocation_of(ended))


async def _recover(run: RunContext) -> tuple[Settled, str | None]:
    began_at = run.env.now()
    try:
        if run.faults and isinstance(run.env, CanPartition | CanCutClients):
            await run.parts.system.network.heal()
        for process in run.env.processes if run.faults else ():
            if await run.env.state(process) == "dead":
                await run.target.restart(process)
    except EnvironmentFailed as e:
        return Settled(), str(e)
    most_s = run.spec.max_recovery_s or USUAL_S
    settled, error = await await_recovery(run.target, run.env, began_at, most_s, run.tried)
    left = ", ".join(ended.fault for ended in run.nemesis.healing())
    if left and error is not None:
        settled = msgspec.structs.replace(settled, unfinished=True)
        error = f"{left} could not be healed, and {error}"
    return settled, error


def _never_begun(faults: Generator) -> list[tuple[int, PlannedFault]]:
    if isinstance(faults, TimeLimit):
        faults = faults.inner
    return faults.left() if isinstance(faults, Planned) else []
