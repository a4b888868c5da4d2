"""Runs the operations of generators on workers and the nemesis, and records the history.

The interpreter uses one asyncio loop and has no clock or randomness of its own. `now` and the
seeded random number generators ("streams") are passed in, so the same code runs in virtual time. A
worker that completes an operation calls the generator directly, without a scheduler task. The
stream `workers` chooses the next free worker, and that worker's own stream generates its operation.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable
from typing import Final, Protocol

from harness.generators import Context, Generator, Later, Nothing
from harness.history.operations import NEMESIS, Op, unclassified
from harness.running.execution.client_bugs import describe_crash

# A generator may begin its next phase for the last worker that is asked, and then have operations
# only for the others. Each phase can therefore need another pass over the workers. The limit stops
# an endless cycle of empty phases.
MAX_IDLE_PASSES: Final = 100


class Invoker(Protocol):
    """Performs operations: a client of the system under test, or the nemesis."""

    async def invoke(self, op: Op, /) -> Op:
        """Perform an operation, and return its completion with the type ok, fail or info.

        The call must take a bounded time, and must never perform the operation twice.
        """
        ...

    async def close(self) -> None: ...


# Creates the client of the worker with the given number. Also called to replace a crashed client.
NewClient = Callable[[int], Invoker]
Stream = Callable[[str], random.Random]


def crashed_completion(op: Op, error: Exception) -> Op:
    """Return the completion of an operation whose client raised an unexpected exception."""
    return op.completed("info", error=unclassified(describe_crash(error))[:200])


class GeneratorStuck(Exception):
    """A generator waits for a completion although no operation is outstanding."""


class WorkerGroup:
    """A generator and the workers that perform its operations.

    Attributes:
        all: A bit set of the group's workers.
        free: A bit set of the workers that have no operation in flight.
    """

    def __init__(self, generator: Generator, workers: range) -> None:
        self.generator = generator
        self.all = sum(1 << w for w in workers)
        self.free = self.all
        self.exhausted = False
        self.timer: asyncio.TimerHandle | None = None
        self.sleeping = False  # no worker gets an operation until the timer fires


class Interpreter:
    """Runs the generators of the clients and the nemesis concurrently, until both are exhausted.

    Each invocation and completion is passed to `record`, in order.
    """

    def __init__(
        self,
        generator: Generator,
        concurrency: int,
        new_client: NewClient,
        nemesis: Invoker,
        *,
        faults: Generator | None = None,
        record: Callable[[Op], None],
        now: Callable[[], int],
        stream: Stream,
        first_index: int = 0,
        first_process: int = 0,
        after_faults: Callable[[Generator], None] = lambda faults_left: None,
    ) -> None:
        """Create a client for each worker.

        Args:
            faults: The generator of the nemesis.
            now: Returns the nanoseconds since the start of the run.
            stream: Returns the seeded random number generator with a given name.
            first_process: A multiple of the number of clients, so that a second interpreter in one
                run uses fresh process numbers.
            after_faults: Called with `faults_left` when the nemesis has finished.
        """
        self._clients = WorkerGroup(generator, range(concurrency))
        self._nemesis = WorkerGroup(faults or Nothing(), range(concurrency, concurrency + 1))
        self._invokers = [*(new_client(worker) for worker in range(concurrency)), nemesis]
        self._new_client = new_client
        self._concurrency = concurrency
        self._record = record
        self._after_faults = after_faults
        self._now = now
        self._choice = stream("workers")
        self._streams = [stream(f"client/{worker}") for worker in range(concurrency)]
        self._streams.append(stream("nemesis"))
        self.index = first_index
        # The current process of each worker; the nemesis is the last worker.
        self.processes: list[int | str] = [first_process + i for i in range(concurrency)]
        self.processes.append(NEMESIS)
        # For each worker: the future that it waits on, or an operation dispatched while it was not
        # waiting.
        self._inbox: list[asyncio.Future[Op] | None] = [None] * len(self._invokers)
        self._dispatched: list[Op | None] = [None] * len(self._invokers)
        self._finished: asyncio.Future[None] | None = None

    @property
    def faults_left(self) -> Generator:
        """The generator of the faults that have not been injected."""
        return self._nemesis.generator

    async def run(self) -> None:
        """Run until both generators are exhausted and every operation has completed."""
        self._finished = asyncio.get_running_loop().create_future()
        workers = [asyncio.create_task(self._worker_loop(w)) for w in range(len(self._invokers))]
        for worker in workers:
            worker.add_done_callback(self._worker_ended)
        try:
            self._dispatch_available(self._clients)
            self._dispatch_available(self._nemesis)
            await self._finished
        finally:
            for group in (self._clients, self._nemesis):
                if group.timer is not None:
                    group.timer.cancel()
            for worker in workers:
                worker.cancel()
            await asyncio.gather(*workers, return_exceptions=True)
            for invoker in self._invokers[: self._concurrency]:
                await invoker.close()

    def _worker_ended(self, task: asyncio.Task[None]) -> None:
        if task.cancelled() or self._finished is None or self._finished.done():
            return
        error = task.exception()
        if error is not None:
            self._finished.set_exception(error)

    def _context(self, group: WorkerGroup, worker: int, time: int) -> Context:
        return Context(
            time,
            worker,
            self.processes[worker],
            self._streams[worker],
            group.free,
            group.all,
            self._concurrency,
        )

    # --- dispatching operations

    def _dispatch_available(self, group: WorkerGroup) -> None:
        """Dispatch operations until the generator has none for any free worker."""
        if group.timer is not None:
            if group.sleeping:
                return
            group.timer.cancel()
            group.timer = None
        assert self._finished is not None
        while group.free and not group.exhausted and not self._finished.done():
            if not self._dispatch_next(group):
                break
        if group.exhausted:
            self._finish_if_done()

    def _dispatch_next(self, group: WorkerGroup, passes_left: int = MAX_IDLE_PASSES) -> bool:
        """Dispatch one operation; return False if the generator has none now."""
        untried, wake_at = group.free, None
        group.sleeping = False
        while untried:
            worker = self._choose_free_worker(untried)
            untried &= ~(1 << worker)
            time = self._now()
            ctx = self._context(group, worker, time)
            step = group.generator.next(ctx)
            if step is None:
                group.exhausted = True
                if group is self._nemesis:
                    self._after_faults(group.generator)
                return False
            result, group.generator = step
            if isinstance(result, Op):
                self._dispatch(group, worker, result, time)
                return True
            if isinstance(result, Later):
                wake_at = result.time if wake_at is None else min(wake_at, result.time)
                if result.everyone:
                    group.sleeping = True
                    break
        if wake_at is not None:
            loop = asyncio.get_running_loop()
            group.timer = loop.call_later((wake_at - self._now()) / 1e9, self._on_timer, group)
        elif group.free == group.all:
            if passes_left:
                return self._dispatch_next(group, passes_left - 1)
            raise GeneratorStuck(repr(group.generator)[:500])
        return False

    def _choose_free_worker(self, free: int) -> int:
        """Choose a free worker at random, so that a low rate does not always use the same one."""
        # Fast path: only one bit is set, so there is nothing to choose.
        if free & (free - 1) == 0:
            return free.bit_length() - 1
        # Take the first free worker at or after a random position.
        shift = self._choice.randrange(free.bit_length())
        rotated = free >> shift
        return shift + (rotated & -rotated).bit_length() - 1

    def _on_timer(self, group: WorkerGroup) -> None:
        group.timer = None
        try:
            self._dispatch_available(group)
        except Exception as e:
            if self._finished is not None and not self._finished.done():
                self._finished.set_exception(e)

    def _dispatch(self, group: WorkerGroup, worker: int, op: Op, time: int) -> None:
        group.free &= ~(1 << worker)
        op.index = self.index
        self.index += 1
        self._record(op)
        group.generator = group.generator.update(self._context(group, worker, time), op)
        inbox = self._inbox[worker]
        if inbox is not None:
            inbox.set_result(op)
        else:
            self._dispatched[worker] = op

    def _finish_if_done(self) -> None:
        lanes = (self._clients, self._nemesis)
        assert self._finished is not None
        if not self._finished.done() and all(
            group.exhausted and group.free == group.all for group in lanes
        ):
            self._finished.set_result(None)

    # --- workers

    async def _worker_loop(self, worker: int) -> None:
        group = self._clients if worker < self._concurrency else self._nemesis
        loop = asyncio.get_running_loop()
        while True:
            op = self._dispatched[worker]
            if op is None:
                # A plain future is faster in a simulation, where only sets need a stable hash.
                inbox = self._inbox[worker] = asyncio.Future(loop=loop)
                op = await inbox
                self._inbox[worker] = None
            self._dispatched[worker] = None
            self._complete(group, worker, await self._invoke(worker, op))
            self._dispatch_available(group)

    async def _invoke(self, worker: int, op: Op) -> Op:
        """Perform an operation.

        If a client raises, the outcome is unknown and the client is replaced. An exception in the
        nemesis ends the run.
        """
        invoker = self._invokers[worker]
        if worker == self._concurrency:
            return await invoker.invoke(op)
        try:
            return await invoker.invoke(op)
        except Exception as e:
            with contextlib.suppress(Exception):
                await invoker.close()
            self._invokers[worker] = self._new_client(worker)
            return crashed_completion(op, e)

    def _complete(self, group: WorkerGroup, worker: int, op: Op) -> None:
        op.index = self.index
        self.index += 1
        op.time = time = self._now()
        self._record(op)
        ctx = self._context(group, worker, time)
        group.free |= 1 << worker
        group.generator = group.generator.update(ctx, op)
        # As in Jepsen, a process whose operation is indeterminate never invokes another one,
        # because that operation may still take effect. The worker continues as a new process.
        if op.type == "info" and isinstance(op.process, int):
            self.processes[worker] = op.process + self._concurrency
