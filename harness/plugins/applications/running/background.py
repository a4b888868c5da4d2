"""Tasks that run alongside the user's program: fault injection and progress reports."""

import asyncio
import contextlib
from typing import Final

from harness.environments.protocol import ServesApplications
from harness.generators import Context, Generator, Later
from harness.history.events import was_skipped
from harness.history.operations import NEMESIS, Op
from harness.random_streams import stream
from harness.running.context import RunContext
from harness.running.events import StatusUpdate

PROGRESS_INTERVAL_S: Final = 1.0


async def wait(seconds: float, over: asyncio.Event) -> None:
    """Wait for `seconds`, or until the event `over` signals that the program has ended."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await over.wait()


async def inject(run: RunContext, faults: Generator, over: asyncio.Event) -> bool:
    """Inject and heal the faults of a generator until it is exhausted or `over` is set.

    Returns whether the nemesis performed an operation that it did not skip.
    """
    began, rng = run.now(), stream(run.spec.seed, "nemesis")
    has_injected = False
    while not over.is_set():
        context = Context(run.now() - began, 0, NEMESIS, rng, 1, 1, 1)
        step = faults.next(context)
        if step is None:
            break
        action, faults = step
        if isinstance(action, Later):
            await wait((action.time - context.time) / 1e9, over)
        elif isinstance(action, Op):
            done = await run.perform(action.f, action.value)
            faults = faults.update(context, done)
            has_injected = has_injected or not was_skipped(done)
    return has_injected


async def report_progress(run: RunContext, env: ServesApplications, over: asyncio.Event) -> None:
    """Emit the program's command counts and the active faults at regular intervals."""
    while not over.is_set():
        await wait(PROGRESS_INTERVAL_S, over)
        counts = await env.heard()
        active = ", ".join(ended.fault for ended in run.nemesis.faults_to_heal())
        run.emit(
            StatusUpdate(
                f"{run.now() / 1e9:3.0f} s  {counts.commands} commands, {counts.writes} possible "
                f"writes  {active or 'no fault'}"
            )
        )
