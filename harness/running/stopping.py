"""What is done at the end on servers that the harness did not start."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from functools import partial

from harness.environments.protocol import CanCutClients, CanPartition
from harness.errors import EnvironmentFailed
from harness.history.events import invoked as invocation_of
from harness.history.operations import NEMESIS, Op
from harness.history.sentences import counted
from harness.redis.client import RedisConnection
from harness.running.assembly import key_prefix
from harness.running.context import RunContext
from harness.topology import slot_of

UNLINKED_AT_ONCE = 500  # keys whose removal is sent in one write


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
        await _delete_keys(run)


async def _delete_keys(run: RunContext) -> None:
    used = [*run.keys, *run.workload.other_keys()]
    for each in run.target.topology().shards:
        keys = [key for key in used if each.serves(slot_of(key))]
        if not keys:
            continue
        shard = await run.with_primary(each)
        try:
            await run.ask_primary(shard, partial(_unlink, keys))
        except EnvironmentFailed as e:
            prefix = key_prefix(run.env, run.folder.path)
            run.tell(f"could not delete {counted(len(keys), 'test key')} matching {prefix}*: {e}")


async def _unlink(keys: Sequence[str], connection: RedisConnection) -> None:
    """Remove keys, each by a command of its own: they may be in any slots."""
    for start in range(0, len(keys), UNLINKED_AT_ONCE):
        batch = keys[start : start + UNLINKED_AT_ONCE]
        for reply in await connection.calls(*(("UNLINK", key) for key in batch)):
            if isinstance(reply, Exception):
                raise reply
