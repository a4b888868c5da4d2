"""The interpreter: outcomes, retired processes, waiting, and errors."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

from harness.generators import (
    PENDING,
    Context,
    Delay,
    Generator,
    Limit,
    Nothing,
    On,
    Once,
    Phases,
    Repeat,
    TimeLimit,
    rate,
    seconds,
)
from harness.history import NEMESIS, History, Op
from harness.random_streams import stream
from harness.running.execution.interpreter import GeneratorStuck, Interpreter
from tests.support.exploration import seeds


class ScriptedInvoker:
    """An invoker that completes each operation by calling `act`, after an optional delay."""

    def __init__(self, act: Callable[[Op], Op], delay_s: float = 0.0) -> None:
        self.act, self.delay_s, self.closed = act, delay_s, False

    async def invoke(self, op: Op, /) -> Op:
        await asyncio.sleep(self.delay_s)
        return self.act(op)

    async def close(self) -> None:
        self.closed = True


def interpret(generator: Generator, clients: list[ScriptedInvoker], **options) -> History:
    history = History()
    nemesis = ScriptedInvoker(lambda op: op.completed("info"))

    async def main() -> None:
        loop = asyncio.get_running_loop()
        start = loop.time()
        await Interpreter(
            generator,
            len(clients),
            clients.__getitem__,
            nemesis,
            record=history.append,
            now=lambda: int((loop.time() - start) * 1e9),
            stream=partial(stream, 0),
            **options,
        ).run()

    asyncio.run(main())
    return history


def complete_ok(op: Op) -> Op:
    return op.completed("ok")


def reads(n: int) -> Generator:
    return Limit(Repeat(lambda rng: ("read", None)), n)


def test_every_invocation_completes_in_order_of_time() -> None:
    history = interpret(reads(50), [ScriptedInvoker(complete_ok) for _ in range(3)])
    assert [op.index for op in history] == list(range(100))
    assert [op.time for op in history] == sorted(op.time for op in history)
    assert all(p.type == "ok" for p in history.pairs())


def test_an_unknown_outcome_retires_the_process() -> None:
    history = interpret(reads(4), [ScriptedInvoker(lambda op: op.completed("info"))] * 2)
    processes = [op.process for op in history if op.type == "invoke"]
    assert len(set(processes)) == 4
    assert {p % 2 for p in processes} == {0, 1}


def test_workers_run_at_the_same_time() -> None:
    history = interpret(reads(6), [ScriptedInvoker(complete_ok, 0.05) for _ in range(3)])
    assert history[-1].time < 0.2e9
    assert [op.type for op in history[:3]] == ["invoke"] * 3


def test_the_nemesis_runs_concurrently_with_the_clients() -> None:
    history = interpret(reads(5), [ScriptedInvoker(complete_ok)], faults=Once("start-kill"))
    assert [p.type for p in history.nemesis_pairs()] == ["info"]
    assert len(history.pairs()) == 5


def test_no_operation_is_invoked_before_its_time() -> None:
    history = interpret(Delay(reads(2), seconds(0.1)), [ScriptedInvoker(complete_ok)])
    assert [op.f for op in history] == ["read"] * 4
    assert history[2].time - history[0].time >= 0.1e9


def test_operations_are_invoked_at_the_requested_rate() -> None:
    generator = TimeLimit(rate(200, Repeat(lambda rng: ("read", None))), seconds(0.5))
    history = interpret(generator, [ScriptedInvoker(complete_ok) for _ in range(5)])
    assert 60 < len(history.pairs()) < 140


def test_an_error_of_the_recorder_ends_the_run() -> None:
    def record_to_full_disk(op: Op) -> None:
        raise OSError("disk full")

    async def main() -> None:
        generator = reads(5)
        await Interpreter(
            generator,
            1,
            lambda w: ScriptedInvoker(complete_ok),
            ScriptedInvoker(complete_ok),
            record=record_to_full_disk,
            now=lambda: 0,
            stream=partial(stream, 0),
        ).run()

    with pytest.raises(OSError, match="disk full"):
        asyncio.run(main())


def crash(op: Op) -> Op:
    raise KeyError("odd")


def test_a_client_that_crashes_is_replaced_and_its_process_retired() -> None:
    clients: list[ScriptedInvoker] = []

    def new_client(worker: int) -> ScriptedInvoker:
        clients.append(ScriptedInvoker(complete_ok if clients else crash))
        return clients[-1]

    history = History()

    async def main() -> None:
        await Interpreter(
            reads(3),
            1,
            new_client,
            ScriptedInvoker(complete_ok),
            record=history.append,
            now=lambda: 0,
            stream=partial(stream, 0),
        ).run()

    asyncio.run(main())
    assert [(op.process, op.type) for op in history if op.type != "invoke"] == [
        (0, "info"),
        (1, "ok"),
        (1, "ok"),
    ]
    assert "unclassified: the client crashed: " in str(history[1].error)
    assert "KeyError" in str(history[1].error)
    assert [client.closed for client in clients] == [True, True]


def test_a_bug_in_the_nemesis_ends_the_run() -> None:
    async def main() -> None:
        await Interpreter(
            Nothing(),
            1,
            lambda w: ScriptedInvoker(complete_ok),
            ScriptedInvoker(crash),
            faults=Once("start-kill"),
            record=lambda op: None,
            now=lambda: 0,
            stream=partial(stream, 0),
        ).run()

    with pytest.raises(KeyError):
        asyncio.run(main())


def test_generator_pending_with_no_operation_in_flight_is_an_error() -> None:
    class AlwaysPending:
        def next(self, ctx: Context, /):
            return PENDING, self

        def update(self, ctx: Context, op: Op, /):
            return self

    with pytest.raises(GeneratorStuck):
        interpret(AlwaysPending(), [ScriptedInvoker(complete_ok)])


@pytest.mark.parametrize("workers", [2, 3, 5])
@pytest.mark.parametrize("seed", seeds(3))
def test_a_phase_may_be_for_workers_that_were_already_asked(seed, workers) -> None:
    rng = stream(seed, "phases")
    parts = [(rng.randrange(workers), rng.randrange(3)) for _ in range(12)]
    generator = Phases(tuple(On(1 << worker, reads(count)) for worker, count in parts))
    history = interpret(generator, [ScriptedInvoker(complete_ok)] * workers)
    invoked = [op.process for op in history if op.type == "invoke"]
    assert invoked == [worker for worker, count in parts for _ in range(count)]


def test_a_second_interpreter_continues_with_fresh_processes() -> None:
    history = interpret(
        reads(3), [ScriptedInvoker(complete_ok)] * 2, first_index=10, first_process=4
    )
    assert history[0].index == 10
    assert {op.process for op in history} <= {4, 5}
    assert NEMESIS not in {op.process for op in history}
