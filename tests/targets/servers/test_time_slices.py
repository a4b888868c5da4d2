"""Tests that client sessions share the event loop, with a time budget for each iteration."""

import asyncio
from collections.abc import Callable

import pytest

from targets.memorydb_py.thresholds import DEFAULTS
from targets.servers.session import SessionScheduler


class Workers:
    """Workers whose commands advance a fake clock.

    Attributes:
        done: The worker and the loop iteration of each executed command.
    """

    def __init__(self) -> None:
        self.now = 0
        self.turn = 0
        self.done: list[tuple[str, int]] = []
        self.turns = SessionScheduler(lambda: self.now)

    def worker(self, name: str, commands: int, ns: int) -> Callable[[], bool]:
        remaining = commands

        def work() -> bool:
            nonlocal remaining
            while remaining:
                remaining -= 1
                self.now += ns
                self.done.append((name, self.turn))
                if self.turns.over():
                    break
            return remaining > 0

        return work

    async def finish(self, commands: int) -> None:
        while len(self.done) < commands:
            self.turn += 1
            await asyncio.sleep(0)


def test_workers_share_one_time_slice_per_loop_iteration() -> None:
    async def main() -> None:
        workers = Workers()
        for name in "abc":
            workers.turns.run_or_enqueue(workers.worker(name, 40, DEFAULTS.quantum_ns // 2))
        await workers.finish(120)
        per_turn = [sum(turn == each for _, turn in workers.done) for each in range(workers.turn)]
        assert max(per_turn) <= DEFAULTS.slice_ns // (DEFAULTS.quantum_ns // 2)
        early = [name for name, _ in workers.done[:60]]
        assert all(early.count(name) == 20 for name in "abc")

    asyncio.run(main())


def test_other_workers_wait_for_the_next_iteration_after_a_long_command() -> None:
    async def main() -> None:
        workers = Workers()
        workers.turns.run_or_enqueue(workers.worker("first", 1, 1))
        await workers.finish(1)
        workers.turns.run_or_enqueue(workers.worker("long", 1, DEFAULTS.slice_ns))
        workers.turns.run_or_enqueue(workers.worker("next", 1, 1))
        assert workers.done[-1][0] == "long"
        await workers.finish(3)

    asyncio.run(main())


def test_short_requests_are_executed_at_once() -> None:
    async def main() -> None:
        workers = Workers()
        workers.turns.run_or_enqueue(workers.worker("first", 1, 1))
        await workers.finish(1)
        for count in range(2, 100):
            workers.turns.run_or_enqueue(workers.worker("short", 1, 1))
            assert len(workers.done) == count

    asyncio.run(main())


def test_failing_worker_does_not_block_the_others() -> None:
    async def main() -> None:
        workers = Workers()

        def fail() -> bool:
            raise ValueError("on purpose")

        asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)
        workers.turns.run_or_enqueue(fail)
        workers.turns.run_or_enqueue(workers.worker("next", 1, 1))
        await workers.finish(1)
        with pytest.raises(ValueError, match="on purpose"):
            workers.turns.run_or_enqueue(fail)
        workers.turns.run_or_enqueue(workers.worker("last", 1, 1))
        assert workers.done[-1][0] == "last"

    asyncio.run(main())
