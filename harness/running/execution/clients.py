"""Creates the workers of a run, and assigns each a client host, a timeout and a routing mode.

A sticky worker stays with a primary until that primary fails; the others follow the newest primary.
With `--clients any`, each worker stays on one node instead.
"""

import asyncio
import math
from collections.abc import Callable, Sequence

from harness.account.attempts import wait_test
from harness.environments.protocol import runs_models
from harness.history.operations import Op
from harness.random_streams import stream
from harness.running.building.assembly import RunParts
from harness.running.execution.client_bugs import ClientBugs
from harness.running.execution.worker import (
    MAX_CONNECTING,
    ConnectLimit,
    Worker,
    WorkerOptions,
    routing_of,
)
from harness.simulation.link import OPERATOR
from harness.workloads.register import WORKERS_PER_KEY

TIMEOUTS_S = (0.25, 0.4, 0.7, 1.0, 1.5, 2.5, 5.0)
MIN_EXAMINATION_TIMEOUT_S = 2.0  # a slow node must not count as a node that never answers


def client_host(parts: RunParts, worker: int, routing: str) -> str:
    """Return the client host of a worker."""
    env = parts.env
    # With as many hosts as nodes, all clients of a node would share one host, and a partition
    # between another host and the leader would block nothing.
    spread = routing == "any" and not parts.target.leaderless
    index = sum(divmod(worker, len(env.nodes))) if spread else worker
    return env.client_hosts[index % len(env.client_hosts)]


class WorkerFactory:
    """Creates the workers of a run.

    Args:
        keys_of: Returns the keys that an operation uses.
        bugs: Collects the programming errors in the workers' clients.
    """

    def __init__(
        self, parts: RunParts, keys_of: Callable[[Op], Sequence[str]], bugs: ClientBugs
    ) -> None:
        self._bugs = bugs
        self._parts = parts
        self._keys_of = keys_of
        self._routing = routing_of(parts.spec, parts.target)
        self._is_final = False
        self._limit = ConnectLimit()
        self._connected: dict[int, Worker] = {}  # connected in advance, and not yet in use

    async def connect(self) -> None:
        """Connect all workers before the timed phase, because connecting can take seconds."""
        count = self._parts.spec.concurrency
        for first in range(0, count, MAX_CONNECTING):
            batch = range(first, min(first + MAX_CONNECTING, count))
            self._connected |= {worker: self.of(worker) for worker in batch}
            await asyncio.gather(*(self._connected[worker].connect() for worker in batch))

    async def close(self) -> None:
        """Close the workers that were connected but never used. `Interpreter` closes the rest."""
        for worker in self._connected.values():
            await worker.close()

    def begin_final_reads(self) -> None:
        """Make later workers seek a node that serves them, so that one node cannot hide a loss."""
        self._is_final = True
        target = self._parts.target
        if self._routing == "any" and not (target.leaderless or target.features.any_node):
            self._routing = "following"

    def of(self, worker: int) -> Worker:
        """Return the worker that was connected in advance, or else a new one."""
        if worker in self._connected:
            return self._connected.pop(worker)
        parts = self._parts
        # With --client-processes, a workload has only some workers.
        concurrency = parts.workload.options.concurrency
        # A timeout during a deliberate wait would not show whether the database was available.
        awaits_results = parts.spec.max_unavailable_s is not None and parts.spec.timeout_s is None
        options = WorkerOptions(
            host=client_host(parts, worker, self._routing),
            timeout_s=self._timeout_s(worker),
            wait_of=wait_test(parts.workload) if awaits_results else None,
            keys_of=self._keys_of,
            prefix=parts.prefix,
            bugs=self._bugs,
            leaderless=self._routing == "any",
            number=node_number(worker, concurrency, len(parts.env.nodes)),
            rotates=self._is_final,
            sticky=self._routing == "stubborn" and worker % 4 > 1,
            concern=parts.concern,
            limit=self._limit,
            framing=None if self._is_final else stream(parts.spec.seed, f"framing/{worker}"),
        )
        return parts.worker(parts.target, parts.workload, options)

    def for_examination(self, node: str | None) -> Worker:
        """Return a worker without a write concern that stays on a node, or follows the primary."""
        parts = self._parts
        options = WorkerOptions(
            host=parts.env.client_hosts[0],
            timeout_s=max(MIN_EXAMINATION_TIMEOUT_S, self._timeout_s(0)),
            keys_of=self._keys_of,
            prefix=parts.prefix,
            bugs=self._bugs,
            leaderless=node is not None,
            number=0 if node is None else parts.env.nodes.index(node),
        )
        return parts.worker(parts.target, parts.workload, options)

    def for_sampling(self) -> Worker:
        """Return a worker for reads that name their node, which varies nothing at random."""
        parts = self._parts
        options = WorkerOptions(
            # All connections of a simulated link share its random delays, so reads from a client
            # host would change the timing of that host's clients.
            host=OPERATOR if runs_models(parts.env) else parts.env.client_hosts[0],
            timeout_s=max(MIN_EXAMINATION_TIMEOUT_S, parts.spec.timeout_s or 0),
            keys_of=parts.workload.keys_of,
            prefix=parts.prefix,
            bugs=self._bugs,
        )
        return parts.worker(parts.target, parts.workload, options)

    def _timeout_s(self, worker: int) -> float:
        """Return --timeout, or else a random timeout.

        If all workers timed out at the same moment, none would observe the replies that arrive
        later.
        """
        spec, concern = self._parts.spec, self._parts.concern
        if spec.timeout_s is not None:
            return spec.timeout_s
        minimum = self._parts.workload.least_timeout_s
        minimum += concern.sufficient_timeout_s if concern else 0
        chosen = stream(spec.seed, f"timeout/{worker}").choice(TIMEOUTS_S)
        return max(minimum, spec.min_default_timeout_s, chosen)


def node_number(worker: int, concurrency: int, nodes: int) -> int:
    """Return the number that, modulo `nodes`, selects a worker's node if clients use any node.

    Workers are assigned round-robin both to nodes and to groups of keys (`in_worker_groups`). If
    the two periods have a common factor, all clients of a key may share one node, and would never
    observe a stale read. The assignment then shifts by one node whenever it would repeat.
    """
    groups = max(1, concurrency // WORKERS_PER_KEY)
    return worker if math.gcd(groups, nodes) == 1 else worker + worker // math.lcm(groups, nodes)
