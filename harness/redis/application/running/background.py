"""Tasks that run alongside the user's program: fault injection and progress reports."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from harness.environments.protocol import ServesApplications
from harness.generators import Context, Generator, Later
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


async def inject(run: RunContext, faults: Generator, over: asyncio.Event) -> None:
    """Inject and heal the faults of a generator until it is exhausted or the program has ended."""
    began, rng = run.now(), stream(run.spec.seed, "nemesis")
    while not over.is_set():
        context = Context(run.now() - began, 0, NEMESIS, rng, 1, 1, 1)
        step = faults.next(context)
        if step is None:
            return
        action, faults = step
        if isinstance(action, Later):
            await wait((action.time - context.time) / 1e9, over)
        elif isinstance(action, Op):
            done = await run.perform(action.f, action.value)
            faults = faults.update(context, done)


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
