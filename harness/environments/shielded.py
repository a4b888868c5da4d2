"""Protects steps such as cleanup from cancellation by Ctrl-C."""

import asyncio
import contextlib
import signal
import threading
from collections.abc import Callable, Coroutine, Iterator
from typing import Any


async def shielded(step: Coroutine[Any, Any, None]) -> None:
    """Run `step` to completion. If the caller is cancelled, defer the cancellation."""
    task = asyncio.ensure_future(step)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await task
        raise


@contextlib.contextmanager
def deferred_interrupts(on_first: Callable[[], object] = lambda: None) -> Iterator[None]:
    """Deliver Ctrl-C only after the block. `on_first` runs in the signal handler."""
    previous, is_interrupted = signal.getsignal(signal.SIGINT), False
    if threading.current_thread() is not threading.main_thread() or not callable(previous):
        yield
        return

    def defer(*_: object) -> None:
        nonlocal is_interrupted
        if not is_interrupted:
            is_interrupted = True
            on_first()

    signal.signal(signal.SIGINT, defer)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)
    if is_interrupted:
        previous(signal.SIGINT, None)


async def cancelled_by_interrupt(step: Coroutine[Any, Any, None]) -> None:
    """Run `step`. Ctrl-C cancels it once, and raises `KeyboardInterrupt` after its cleanup.

    asyncio does this only under Python's default signal handler.
    """
    task = asyncio.ensure_future(step)
    with deferred_interrupts(lambda: task.get_loop().call_soon_threadsafe(task.cancel)):
        try:
            await task
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
