"""Compares the run's own nodes with their files, which faults and cluster mode have shaped."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Final

from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome, Excuses
from harness.plugins.fuzzers.differential.connection import Interrupted, Rejected
from harness.plugins.fuzzers.differential.node import Node
from harness.plugins.fuzzers.differential.reloading import LoadFailed, await_children, reload
from harness.redis.probes.known_differences import AOF_PATHS

QUIET_SETTINGS: Final = {"maxmemory": "0", "repl-ping-slave-period": "3600"}


@contextlib.asynccontextmanager
async def silenced(primary: Node) -> AsyncIterator[None]:
    """Suspend a primary's own replication traffic, which a loading replica would reject."""
    undo: list[Sequence[object]] = [("DEBUG", "SET-ACTIVE-EXPIRE", 1)]
    try:
        await _require(primary, "DEBUG", "SET-ACTIVE-EXPIRE", "0")
        for name, value in QUIET_SETTINGS.items():
            if isinstance(pair := await _require(primary, "CONFIG", "GET", name), list):
                undo.append(("CONFIG", "SET", *pair))
            await _require(primary, "CONFIG", "SET", name, value)
        yield
    finally:
        await primary.admin.calls(*undo)


async def _require(node: Node, *command: str) -> object:
    if isinstance(reply := await node.admin.call(*command), Exception):
        raise Rejected(f"{' '.join(command)} returned: {reply}")
    return reply


async def compare_files(
    node: Node, role: str, versions: Sequence[str]
) -> AsyncIterator[ComparisonOutcome]:
    """Replace a node's data with its AOF, if any, and then with a new RDB. Raises `Interrupted`."""
    if (await node.info("persistence")).get("aof_rewrite_scheduled") == "1":
        await node.admin.call("BGREWRITEAOF")  # after failed rewrites, a server waits for minutes
    has_aof = (await await_children(node)).get("aof_enabled") == "1"
    history, before = (await node.position(role)).history, await node.state()
    for comparison in ("aof", "rdb") if has_aof else ("rdb",):
        try:
            await reload(node, comparison, before)
        except LoadFailed as e:
            aspect = "data rejected"
            yield ComparisonOutcome(
                [Mismatch(comparison=comparison, failure=True, aspect=aspect, actual=str(e))]
            )
            return
        after = await node.state()
        if (await node.position(role)).history != history:
            raise Interrupted(f"{node.name} took part in a failover while it reloaded its data")
        excuses = Excuses(versions, AOF_PATHS if comparison == "aof" else ("rdb",), None)
        yield excuses.compare(comparison, before, after)
        before = after
