"""Samples the replicas while the clients write, and compares all nodes after the final reads.

The reader has its own connections and random streams, so it takes no turn from a client and
changes none of their random choices.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from harness.checkers.deadlines import Deadline
from harness.checkers.replication.replica_reads import CONVERGENCE_BOUND_S
from harness.history.event_types.replica_samples import ReplicasSampled, SampledRead
from harness.history.files import LINE_BYTES_MAX
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of
from harness.random_streams import stream
from harness.running.context import RunContext
from harness.running.execution.interpreter import crashed_completion
from harness.running.execution.worker import Worker
from harness.topology import Shard
from harness.workloads.base import SamplesReplicas
from harness.workloads.replica_reads import FINAL_KEYS

# The mean interval between two reads of one replica is the longest that these three limits give.
MIN_INTERVAL_S: Final = 0.1
OPERATIONS_PER_READ: Final = 20  # with --rate
MAX_READS_PER_REPLICA: Final = 3000

ROUND_PAUSE_S: Final = 0.5
# A node that does not reply proves no divergence, so the comparison does not wait long for it.
UNANSWERED_ROUNDS: Final = 4
BATCH_BYTES: Final = LINE_BYTES_MAX - 256  # leaves room for the other fields of an event


def samples_replicas(run: RunContext) -> bool:
    """Return whether the run's workload asks for reads of replicas, and the run may have any."""
    has_replicas = not run.target.leaderless and len(run.env.nodes) > 1
    return has_replicas and isinstance(run.workload, SamplesReplicas)


class ReplicaReader:
    """Reads replicas for a workload that asks for it; see `SamplesReplicas`."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._workers: dict[str, Worker] = {}  # by node, so that a silent node delays no other
        self._reads, self._sampled = run.sampled_reads, run.sampled_keys

    @contextlib.asynccontextmanager
    async def sampling(self) -> AsyncIterator[None]:
        """Read the replicas in the background until the context exits."""
        run, workload = self._run, self._run.workload
        if not samples_replicas(run):
            yield
            return
        assert isinstance(workload, SamplesReplicas)
        tasks = [asyncio.create_task(self._sample(node, workload)) for node in run.env.nodes]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            await self._disconnect()
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def finish(self) -> None:
        """Compare the nodes on the newest sampled keys, and record all reads."""
        if self._sampled and not self._run.recovery_failed:
            self._run.begin("compare-reads", "waiting for the replicas to converge")
            try:
                await self._await_convergence([*self._sampled.values()][-FINAL_KEYS:])
            finally:
                await self._disconnect()
        for batch in _batches(self._reads):
            self._run.note(ReplicasSampled(reads=batch))

    async def _sample(self, node: str, workload: SamplesReplicas) -> None:
        spec = self._run.spec
        rng = stream(spec.seed, f"replica-reader/{node}")
        interval_s = max(
            MIN_INTERVAL_S,
            OPERATIONS_PER_READ / spec.rate if spec.rate else 0,
            spec.time_limit_s / MAX_READS_PER_REPLICA,
        )
        task = asyncio.current_task()
        # A client library may swallow a cancellation that coincides with a reply or a timeout.
        while task is not None and not task.cancelling():
            # Random times keep the share of stale reads independent of any periodic activity.
            await asyncio.sleep(rng.uniform(0, 2 * interval_s))
            op = workload.replica_read()
            if op is None or (shard := self._shard_of(op)) is None or node not in shard.replicas:
                continue
            self._sampled.pop(key_of(op), None)
            self._sampled[key_of(op)] = op
            await self._read(node, op, final=False)

    async def _await_convergence(self, pending: Sequence[Op]) -> None:
        """Repeat reads at all nodes until they agree. The last round begins after the deadline."""
        run = self._run
        deadline = run.now() + Deadline.at_least(CONVERGENCE_BOUND_S, run.spec.max_recovery_s).ns
        rounds = 0
        while True:
            is_last = run.now() >= deadline
            rounds += 1
            silent: set[str] = set()
            unsettled = []
            for op in pending:
                reads = await self._read_everywhere(op, silent)
                differs = len({read.value for read in reads if read.error is None}) > 1
                is_unanswered = not silent.isdisjoint(self._nodes_of(op))
                if differs or (is_unanswered and rounds < UNANSWERED_ROUNDS):
                    unsettled.append(op)
            if is_last or not unsettled:
                return
            pending = unsettled
            await asyncio.sleep(ROUND_PAUSE_S)

    async def _read_everywhere(self, op: Op, silent: set[str]) -> list[SampledRead]:
        """Read a key at its nodes. A node that fails joins `silent`, whose nodes are skipped."""
        reads = []
        for node in self._nodes_of(op):
            if node not in silent:
                reads.append(await self._read(node, op, final=True))
                if reads[-1].error is not None:
                    silent.add(node)
        return reads

    def _shard_of(self, op: Op) -> Shard | None:
        return self._run.target.topology().of_keys(self._run.workload.keys_of(op))

    def _nodes_of(self, op: Op) -> Sequence[str]:
        shard = self._shard_of(op)
        return () if shard is None else shard.nodes

    async def _read(self, node: str, op: Op, *, final: bool) -> SampledRead:
        if node not in self._workers:
            self._workers[node] = self._run.clients.for_sampling()
        sent = self._run.now()
        try:
            done = await self._workers[node].invoke(replace(op, node=node))
        except Exception as e:  # as with any client, a crash is recorded and does not end the run
            done = crashed_completion(op, e)
            with contextlib.suppress(Exception):
                await self._workers.pop(node).close()
        read = SampledRead(
            key=key_of(op),
            node=done.node or node,
            sent=sent,
            replied=self._run.now(),
            value=done.value[1],
            role=done.role,
            error=done.error,
            final=final,
        )
        self._reads.append(read)
        return read

    async def _disconnect(self) -> None:
        while self._workers:
            await self._workers.popitem()[1].close()


def _batches(reads: Sequence[SampledRead]) -> Iterator[list[SampledRead]]:
    """Split reads into batches that each fit in a line of the history."""
    batch: list[SampledRead] = []
    size = 0
    for read in reads:
        length = len(msgspec.json.encode(read)) + 1
        if batch and size + length > BATCH_BYTES:
            yield batch
            batch, size = [], 0
        batch.append(read)
        size += length
    if batch:
        yield batch


async def compare_sampled_keys(run: RunContext) -> None:
    """Record the sampled reads of replicas, after waiting for the replicas to converge."""
    await ReplicaReader(run).finish()
