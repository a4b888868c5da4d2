"""What is done at the end on servers that the harness did not start."""

from __future__ import annotations

import contextlib

from harness.environments.protocol import CanCutClients, CanPartition
from harness.errors import EnvironmentFailed
from harness.history.events import invoked as invocation_of
from harness.history.operations import NEMESIS, Op
from harness.running.assembly import key_prefix
from harness.running.context import RunContext


async def give_back(run: RunContext) -> None:
    """Undo all faults, also when the run is interrupted, then delete the keys of this run."""
    for ended in run.nemesis.healing():
        f, value = invocation_of(ended)
        done = await run.nemesis.invoke(Op(0, run.now(), "invoke", NEMESIS, f, value))
        if done.error is not None:
            run.tell(f"could not heal the fault {ended.fault}: {done.error}")
    if run.faults and isinstance(run.env, CanPartition | CanCutClients):
        with contextlib.suppress(EnvironmentFailed):
            await run.parts.system.network.heal()
    if run.owns_keys:
        keys = [*run.keys, *run.workload.other_keys()]
        await run.probes.delete_keys(keys, key_prefix(run.env, run.folder.path))
