"""Runs commands on an engine (the data store) that may be synchronous or asynchronous.

An engine may be another process. Nothing else may then execute in the middle of a transaction,
which `EngineWorkQueue` ensures. For an in-process engine, a coroutine would cost a task and an
event loop iteration per command. Work is therefore written as a generator, and only asynchronous
results are awaited.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from typing import Any

from targets.engine.protocol import Outcome

# A unit of work. It yields each engine call's result, possibly an awaitable, and is sent the
# resolved `Outcome`.
EngineSteps = Generator[Outcome | Awaitable[Outcome], Outcome]


class EngineWorkQueue:
    """Serializes work on an engine, to keep results in order and transactions isolated.

    With a synchronous engine, work completes within `do` and the queue is never busy.
    """

    def __init__(self, failed: Callable[[BaseException], Any]) -> None:
        """Create the queue. `failed` is called with any exception from asynchronous work."""
        self.busy = False
        self._on_error = failed
        self._waiting: list[Callable[[], None]] = []
        self._task: asyncio.Task[None] | None = None

    def do(self, steps: EngineSteps) -> None:
        """Start a unit of work. The queue must not be busy."""
        step = _run_until_awaitable(steps)
        if step is not None:
            self.busy = True
            self._task = asyncio.get_running_loop().create_task(
                self._finish_asynchronously(steps, step)
            )

    def when_free(self, work: Callable[[], None]) -> None:
        """Call `work` now, or when the queue is no longer busy."""
        if self.busy:
            self._waiting.append(work)
        else:
            work()

    @contextlib.asynccontextmanager
    async def exclusive(self) -> AsyncIterator[None]:
        """Wait until the queue is free, and keep it busy for the duration of the context."""
        while self.busy:
            free: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting.append(lambda free=free: free.done() or free.set_result(None))  # type: ignore[misc]
            await free
        self.busy = True
        try:
            yield
        finally:
            self._release()

    async def _finish_asynchronously(
        self, steps: EngineSteps, step: Awaitable[Outcome] | None
    ) -> None:
        try:
            while step is not None:
                step = _run_until_awaitable(steps, await step)
        except Exception as e:
            self._on_error(e)
            raise
        self._release()

    def _release(self) -> None:
        self.busy = False
        waiting, self._waiting = self._waiting, []
        for work in waiting:
            # An earlier callback may have made the queue busy again.
            self.when_free(work)


def _run_until_awaitable(
    steps: EngineSteps, outcome: Outcome | None = None
) -> Awaitable[Outcome] | None:
    """Run `steps` until it yields an awaitable, and return that; None if it has finished."""
    try:
        step = next(steps) if outcome is None else steps.send(outcome)
        while isinstance(step, Outcome):
            step = steps.send(step)
    except StopIteration:
        return None
    return step
