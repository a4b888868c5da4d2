"""Pauses a simulated process between queueing a piece of work and executing it.

Callbacks take almost no virtual time, so a pause at a random time nearly always finds a process
idle. A real process is often stopped with a request that it has read but not executed, and then
continues with stale assumptions, such as a lease that it checked before the pause.
"""

import asyncio
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import Any

from harness.random_streams import stream
from harness.simulation.loop import SimulatedLoop
from harness.simulation.process import PROCESS, Process
from harness.simulation.world import World

MAX_DEFERRAL_S = 0.005  # a timer up to this long defers work; a longer timer is a timeout
# A seed selects kinds of work, not occurrences, so that frequent work does not crowd out rare work.
SELECTED_PERCENT = 25
SELECTIVE_SHARE = 0.75  # after this share of the wait, any work is accepted


async def pause_when_busy(world: World, process: Process, seed: int, wait_s: float) -> str | None:
    """Implement `CanPauseWhenBusy.pause_when_busy`."""
    loop = world.loop
    paused: asyncio.Future[str] = loop.create_future()
    selective_until = loop.now_ns + round(SELECTIVE_SHARE * wait_s * 1e9)

    def pause(work: str) -> None:
        if not paused.done():
            world.pause(process)
            paused.set_result(work)

    def on_queued(work: str) -> None:
        if loop.now_ns >= selective_until or stream(seed, work).randrange(100) < SELECTED_PERCENT:
            # This runs after the current callback, and before the work.
            loop.events.call_soon(pause, work, context=Context())

    try:
        with _watch_queue(loop, process, on_queued):
            async with asyncio.timeout(wait_s):
                return await paused
    except TimeoutError:
        world.pause(process)
        return None


@contextmanager
def _watch_queue(
    loop: SimulatedLoop, process: Process, on_queued: Callable[[str], None]
) -> Iterator[None]:
    """Call `on_queued` with the name of each piece of work that a process is about to queue.

    The loop's methods are wrapped only for this block, because they are the simulator's hot path.
    """
    soon, later = loop.call_soon, loop.call_later

    def report(callback: Any, context: Context | None) -> None:
        owner = PROCESS.get() if context is None else context.get(PROCESS)
        if owner is process and (work := _name_of_work(callback)):
            on_queued(work)

    def call_soon(callback: Any, *args: Any, context: Context | None = None) -> asyncio.Handle:
        # A task whose `asyncio.sleep` ends has been idle.
        if sys._getframe(1).f_code.co_name != "_set_result_unless_cancelled":
            report(callback, context)
        return soon(callback, *args, context=context)

    def call_later(
        delay: float, callback: Any, *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        if delay <= MAX_DEFERRAL_S:
            report(callback, context)
        return later(delay, callback, *args, context=context)

    vars(loop).update(call_soon=call_soon, call_later=call_later)
    try:
        yield
    finally:
        vars(loop).update(call_soon=soon, call_later=later)


def _name_of_work(callback: Any) -> str | None:
    """Return the function that a callback runs or resumes.

    Returns None for asyncio's own callbacks, which differ between Python versions, and for the
    simulator's.
    """
    callback = getattr(callback, "func", callback)
    if isinstance(task := getattr(callback, "__self__", None), asyncio.Task):
        callback = task.get_coro()
        frame = getattr(callback, "cr_frame", None)
        module = frame and frame.f_globals.get("__name__")
    else:
        module = getattr(callback, "__module__", None)
    if not module or module.startswith(("asyncio.", f"{__package__}.")):
        return None
    return getattr(callback, "__qualname__", None)
