"""The phase that asks the nodes what they have, when nothing is written any more."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from harness.db import Evicts, HasRepairs, MovesSlots, ReportsDoubts
from harness.history.events import Doubt
from harness.redis.probes.departures import gone
from harness.redis.probes.replica_data import compare
from harness.redis.probes.routes import routes
from harness.redis.probes.slot_owners import owners
from harness.running.context import RunContext
from harness.topology import slot_of


async def ask_nodes(run: RunContext) -> None:
    """Compare what the nodes have, and note what the target tells of its own part in that."""
    run.begin("ask-nodes", "comparing the data on all nodes")
    target = run.target
    absent = await gone(target, run.env, run.primaries.seen)
    if isinstance(target, MovesSlots) and len(target.topology().shards) > 1:
        slots = sorted({slot_of(key) for key in run.keys})
        there = [node for node in run.env.nodes if node not in absent]
        run.note(await owners(target, there, slots, run.now))
    await _note_routes(run, absent)
    if isinstance(target, HasRepairs):
        for each in target.repairs:
            since, until = run.since_begin(each.since), run.since_begin(each.until)
            run.note(msgspec.structs.replace(each, since=since, until=until))
    await _compare_copies(run, absent)
    if run.rivals is not None and (rivals := await run.rivals.stop()):
        run.note(rivals)
    for seen in run.primaries.events():
        run.note(seen)
    if isinstance(target, Evicts):
        for evicted in await target.evicted():
            run.note(evicted)
    if isinstance(target, ReportsDoubts):
        for what in await target.doubts():
            run.note(Doubt(what=what))


async def _note_routes(run: RunContext, absent: Sequence[str]) -> None:
    """Note what the nodes tell clients of the cluster, if they are one."""
    host, target = run.env.client_hosts[0], run.target
    there = [node for node in run.env.nodes if node not in absent]
    seen = await routes(
        there, list(run.keys), lambda node: target.open_to(node, host, readonly=True), run.now
    )
    if seen is not None:
        run.note(seen)


async def _compare_copies(run: RunContext, absent: Sequence[str]) -> None:
    """Compare what the nodes of each shard with replicas hold of this run's keys. `absent`: nodes
    that are gone."""
    host = run.env.client_hosts[0]
    for each in run.target.topology().shards:
        if len(each.nodes) < 2:
            continue
        shard = await run.with_primary(each)
        keys = [key for key in run.keys if each.serves(slot_of(key))]
        run.note(
            await compare(
                shard,
                keys,
                lambda node: run.target.open_to(node, host, readonly=True),
                lambda: run.env.now() / 1e9,
                gone=absent,
            )
        )
