"""The phase that asks the nodes what they have, when nothing is written any more."""

from __future__ import annotations

from harness.running.context import RunContext


async def ask_nodes(run: RunContext) -> None:
    """Run the probes that need a database in which nothing is written any more."""
    run.begin("ask-nodes", "comparing the data on all nodes")
    await run.probes.check_routes(run.primaries.seen)
    await run.probes.compare_replicas()
    await run.probes.record_takeovers()
    for seen in run.primaries.events():
        run.note(seen)
    await run.probes.record_doubts()
