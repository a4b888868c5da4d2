"""What the harness does while another program uses the database: faults, and lines of progress."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from harness.environments.protocol import ServesApplications
from harness.generators import Context, Generator, Later
from harness.history.operations import NEMESIS, Op
from harness.running.context import RunContext
from harness.running.events import Going
from harness.streams import stream

TELL_S: Final = 1.0  # between two lines of progress


async def wait(seconds: float, over: asyncio.Event) -> None:
    """Wait for so long, or until the program has ended."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await over.wait()


async def inject(run: RunContext, faults: Generator, over: asyncio.Event) -> None:
    """Have the nemesis perform what a generator says, until the program has ended."""
    began, rng = run.now(), stream(run.spec.seed, "nemesis")
    while not over.is_set():
        context = Context(run.now() - began, 0, NEMESIS, rng, 1, 1, 1)
        step = faults.next(context)
        if step is None:
            return
        answer, faults = step
        if isinstance(answer, Later):
            await wait((answer.time - context.time) / 1e9, over)
        elif isinstance(answer, Op):
            done = await run.perform(answer.f, answer.value)
            faults = faults.update(context, done)


async def tell(run: RunContext, env: ServesApplications, over: asyncio.Event) -> None:
    """Tell how far the program is, now and then."""
    while not over.is_set():
        await wait(TELL_S, over)
        heard = await env.heard()
        active = ", ".join(ended.fault for ended in run.nemesis.healing())
        run.emit(
            Going(
                f"{run.now() / 1e9:3.0f} s  {heard.commands} commands, {heard.writes} possible "
                f"writes  {active or 'no fault'}"
            )
        )
