"""Runs an operation generator without a real clock, a network or asyncio.

A `Rule` decides the duration and the outcome of each operation.
"""

import heapq
from collections.abc import Callable

from harness.generators import Context, Generator, Later
from harness.history import NEMESIS, Op, OpType
from harness.random_streams import stream
from harness.running.execution.interpreter import MAX_IDLE_PASSES

# Maps an operation to its duration in nanoseconds and its completion type.
Rule = Callable[[Op], tuple[int, OpType]]


def quick(op: Op) -> tuple[int, OpType]:
    """The default rule: every operation completes after 10 ns."""
    return 10, "info" if op.process == NEMESIS else "ok"


def simulate(
    generator: Generator,
    workers: int = 2,
    rule: Rule = quick,
    *,
    seed: int = 0,
    limit: int = 10_000,
    nemesis: bool = False,
    may_draw: bool = False,
) -> list[Op]:
    """Return every invocation and completion. Raise AssertionError if the generator is stuck.

    Args:
        nemesis: Run the generator on the nemesis, as its only worker.
        may_draw: Allow the generator to consume random numbers without returning an operation. A
            `Mix` (a random choice among generators) does so once per operation, when it chooses
            which of its generators to wait for. Set this if the generator's repr does not show its
            `Mix`.
    """
    count = 1 if nemesis else workers
    choice = stream(seed, "workers")
    streams = [stream(seed, f"client/{w}") for w in range(count)]
    processes: list[int | str] = [NEMESIS] if nemesis else [*range(workers)]
    everyone = (1 << count) - 1
    free, time, counter = everyone, 0, 0
    may_draw = may_draw or "Mix(" in repr(generator)
    running: list[tuple[int, int, int, Op, OpType]] = []
    history: list[Op] = []

    def context(worker: int) -> Context:
        return Context(time, worker, processes[worker], streams[worker], free, everyone, count)

    exhausted, idle_passes = False, 0
    while len(history) < limit:
        order = [w for w in range(count) if free >> w & 1]
        choice.shuffle(order)
        wake_time: int | None = None
        invoked = False
        for worker in [] if exhausted else order:
            rng_state = streams[worker].getstate()
            step = generator.next(context(worker))
            if step is None:
                exhausted = True
                break
            result, generator = step
            if isinstance(result, Op):
                assert (result.time, result.process) == (time, processes[worker])
                free &= ~(1 << worker)
                counter += 1
                duration, end = rule(result)
                heapq.heappush(running, (time + duration, counter, worker, result, end))
                history.append(result)
                generator = generator.update(context(worker), result)
                invoked = True
                break
            unchanged = streams[worker].getstate() == rng_state
            assert unchanged or may_draw, "consumed random numbers without returning an operation"
            if isinstance(result, Later):
                assert result.time > time
                wake_time = result.time if wake_time is None else min(wake_time, result.time)
                if result.everyone:
                    break
        is_idle = not (invoked or running or exhausted) and wake_time is None
        idle_passes = idle_passes + 1 if is_idle else 0
        if invoked or 0 < idle_passes <= MAX_IDLE_PASSES:
            continue
        if wake_time is not None and (not running or wake_time <= running[0][0]):
            time = wake_time
            continue
        if not running:
            assert exhausted, f"stuck: {generator}"
            return history
        time, _, worker, done, end = heapq.heappop(running)
        completion = done.completed(end, time=time)
        history.append(completion)
        generator = generator.update(context(worker), completion)
        process = processes[worker]
        if end == "info" and isinstance(process, int):
            processes[worker] = process + workers
        free |= 1 << worker
    return history


def invocations(history: list[Op]) -> list[Op]:
    return [op for op in history if op.type == "invoke"]
