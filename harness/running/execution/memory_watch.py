"""Keeps a workload from filling running servers up to their memory limit.

A full server evicts keys, or rejects the writes of its other clients. The run therefore ends while
a reserve is still free, which covers what the clients can write before the next poll stops them.
"""

import asyncio
from functools import cached_property
from typing import Final

from harness.db import MemoryLimit
from harness.errors import EnvironmentFailed
from harness.running.context import RunContext
from harness.spec import Spec
from harness.workloads.base import BulkLoad
from harness.workloads.values import LONG_PAYLOAD_LENGTH

POLL_S: Final = 0.05
UNLIMITED_POLL_S: Final = 1.0  # for a node that has reported no limit so far
REACTION_S: Final = 0.25  # from one poll until the next has stopped the clients, on a busy machine
MIN_RESERVE_BYTES: Final = 4_000_000  # twice the growth of `dialogues` within REACTION_S
CONNECTION_BYTES: Final = 64_000  # a server's buffers for an idle client
VALUES_IN_FLIGHT: Final = 4  # per client, in a transaction or in the reply with a collection
OPERATION_BYTES: Final = 1_000  # keys, small values and their overhead, on average
# Upper bounds on the speed of one process of clients, for runs without a --rate.
MAX_OPERATIONS_PER_S, MAX_BYTES_PER_S = 50_000, 500_000_000


def reserve_bytes(spec: Spec, batch_bytes: int = 0) -> int:
    """Return how much memory a run's clients can take on one node within `REACTION_S`.

    Args:
        batch_bytes: The size of the workload's largest batch of keys.
    """
    largest = LONG_PAYLOAD_LENGTH[1] if spec.value_size is None else spec.value_size
    buffers = spec.concurrency * (CONNECTION_BYTES + max(VALUES_IN_FLIGHT * largest, batch_bytes))
    processes = spec.client_processes or 1
    rate = min(spec.rate or float("inf"), processes * MAX_OPERATIONS_PER_S)
    written = OPERATION_BYTES + VALUES_IN_FLIGHT * (spec.value_size or 0)
    growth = min(rate * written, processes * MAX_BYTES_PER_S)
    return max(MIN_RESERVE_BYTES, buffers + round(growth * REACTION_S))


class MemoryWatch:
    """Compares the free memory of all nodes with the reserve, before and during a run."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._limits: dict[str, MemoryLimit] = {}

    async def may_have_limit(self) -> bool:
        """Query all nodes, and return whether any reports a limit or does not reply."""
        replied = await asyncio.gather(*map(self._poll, self._run.env.nodes))
        return bool(self._limits) or not all(replied)

    def keys_on_full_nodes(self) -> int:
        """Return the most keys that a node reported whose limit is nearly reached, or 0."""
        full = (each.keys for each in self._limits.values() if each.is_nearly_reached)
        return max(full, default=0)

    def lack_of_room(self, data: str) -> str:
        """Return how the harness's own queries would endanger `data` on nearly full nodes."""
        node = min(name for name, each in self._limits.items() if each.is_nearly_reached)
        return _danger("even the harness's queries", node, self._limits[node], data, "")

    @cached_property
    def _bulk_load(self) -> BulkLoad:
        return self._run.workload.bulk_load()

    def shortage_at_start(self, data: str) -> str | None:
        """Return how the workload would endanger `data`, or None if it may begin."""
        processes = self._run.spec.client_processes or 1
        return self._shortage(data, processes * self._bulk_load.total_bytes)

    def _shortage(self, data: str, unwritten_bytes: int = 0) -> str | None:
        needed = unwritten_bytes + reserve_bytes(self._run.spec, self._bulk_load.batch_bytes)
        for node, limit in sorted(self._limits.items()):
            if limit.free_bytes is None or limit.free_bytes < needed:
                need = f", and the clients need {_megabytes(needed)}"
                return _danger("the workload", node, limit, data, need)
        return None

    def start(self, data: str) -> None:
        """Poll until the run ends, and abort the run if the memory of a node runs short."""
        for node in self._run.env.nodes:
            self._run.undo.push_async_callback(_stop, asyncio.create_task(self._watch(node, data)))

    async def _watch(self, node: str, data: str) -> None:
        while (shortage := self._shortage(data)) is None:
            await asyncio.sleep(POLL_S if node in self._limits else UNLIMITED_POLL_S)
            await self._poll(node)
        self._run.abort(f"{shortage}; raise maxmemory, or lower --rate or --time-limit")

    async def _poll(self, node: str) -> bool:
        """Update a node's limit, and return whether it replied."""
        try:
            limit = await self._run.probes.memory_limit(node)
        except EnvironmentFailed:
            return False
        if limit is None:
            self._limits.pop(node, None)
        else:
            self._limits[node] = limit
        return True


def _danger(subject: str, node: str, limit: MemoryLimit, data: str, need: str) -> str:
    harm = f"evict some of {data}" if limit.evicts else "reject the writes of other clients"
    state = (
        "it has a memory limit, but does not report its usage"
        if limit.free_bytes is None
        else f"{_megabytes(limit.free_bytes)} of its memory limit is free{need}"
    )
    return f"{subject} may make {node} {harm} ({state})"


async def _stop(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])


def _megabytes(count: int) -> str:
    return f"{max(0, count) / 1e6:,.1f} MB"
