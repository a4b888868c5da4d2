"""`Deadline` must behave exactly like `asyncio.timeout`."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable

from harness.running.execution.deadline import Deadline
from tests.simulation.worlds import elapsed_seconds, world

Body = Callable[[], Awaitable[None]]
Limit = Callable[[float, Body], Awaitable[None]]


async def with_deadline(delay_s: float, body: Body) -> None:
    with Deadline(delay_s):
        await body()


async def with_timeout(delay_s: float, body: Body) -> None:
    async with asyncio.timeout(delay_s):
        await body()


def outcome(
    limit: Limit, outer_s: int, inner_s: int, work_s: int, cancel_s: int, on_cancel: str
) -> tuple[str, float, int]:
    """Return how and when a task with two nested limits ends, and its pending cancellations."""
    w = world()

    async def work() -> None:
        try:
            await asyncio.sleep(work_s)
        except asyncio.CancelledError:
            if on_cancel == "fail":
                raise OSError from None
            if on_cancel == "propagate":
                raise

    async def main() -> tuple[str, float, int]:
        task = asyncio.ensure_future(limit(outer_s, lambda: limit(inner_s, work)))
        w.loop.call_later(cancel_s, task.cancel)
        (result,) = await asyncio.gather(task, return_exceptions=True)
        return type(result).__name__, elapsed_seconds(w), task.cancelling()

    return w.run(main())


def test_every_order_of_expiry_completion_and_cancellation_ends_as_with_asyncio() -> None:
    endings = set()
    for case in itertools.product(*[(1, 2)] * 4, ("propagate", "fail", "suppress")):
        expected = outcome(with_timeout, *case)
        assert outcome(with_deadline, *case) == expected, case
        endings.add(expected[0])
    assert endings == {"NoneType", "TimeoutError", "CancelledError", "OSError"}
