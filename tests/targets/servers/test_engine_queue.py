"""Tests that the queue in front of a command engine keeps order, for sync and async engines."""

import asyncio
from collections.abc import Awaitable

from targets.engine.protocol import Outcome
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue
from tests.simulation.worlds import world


def test_synchronous_engine_never_queues_work() -> None:
    done: list[object] = []

    def work() -> EngineSteps:
        for reply in (1, 2):
            outcome = yield Outcome(reply)
            done.append(outcome.reply)

    queue = EngineWorkQueue(done.append)
    queue.do(work())
    assert done == [1, 2]
    assert not queue.busy
    queue.when_free(lambda: done.append("now"))
    assert done[-1] == "now"


def test_multi_step_work_is_isolated_from_later_requests() -> None:
    order: list[str] = []

    async def main() -> None:
        loop = asyncio.get_running_loop()
        queue = EngineWorkQueue(order.append)

        def delayed_outcome() -> Awaitable[Outcome]:
            future: asyncio.Future[Outcome] = loop.create_future()
            loop.call_later(0.001, future.set_result, Outcome())
            return future

        def work(name: str, steps: int) -> EngineSteps:
            for step in range(steps):
                yield delayed_outcome()
                order.append(f"{name}{step}")

        queue.do(work("a", 3))
        assert queue.busy
        for name in ("b", "c"):
            queue.when_free(lambda name=name: queue.do(work(name, 2)))  # type: ignore[misc]
        while queue.busy:
            await asyncio.sleep(0.001)

    world().run(main())
    assert order == ["a0", "a1", "a2", "b0", "b1", "c0", "c1"]


def test_engine_exception_is_reported() -> None:
    failed: list[BaseException] = []

    async def main() -> None:
        queue = EngineWorkQueue(failed.append)

        async def broken() -> Outcome:
            raise OSError("gone")

        def work() -> EngineSteps:
            yield broken()

        queue.do(work())
        await asyncio.sleep(0.01)
        assert queue.busy, "a failed engine must get no more work"

    world().run(main())
    assert [str(e) for e in failed] == ["gone"]
