"""The database-neutral worker: whatever a user's client does, an operation gets a sound outcome."""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from harness import Client, Op, WorkloadOptions
from harness.client import WrongReply
from harness.generators import Context
from harness.registry import load
from tests.running.execution.workers import CAS, NODES, READ, WRITE, make_worker, perform

TXN = ("txn", [7, [["r", 0, None], ["append", 0, 1]]])


class RejectedError(Exception):
    pass


def make_client_class(invoke: Callable[[Op], Awaitable[Any]]) -> type[Client]:
    class Mine(Client):
        async def invoke(self, op: Op) -> Op:
            return await invoke(op)

        def is_definite(self, error: Exception) -> bool:
            return isinstance(error, RejectedError | TimeoutError | WrongReply)

    return Mine


def client_class_returning(result: Callable[[Op], Any]) -> type[Client]:
    async def invoke(op: Op) -> Any:
        return result(op)

    return make_client_class(invoke)


ACCEPTING_CLIENT = client_class_returning(lambda op: op.completed("ok"))
ERRORS = [
    OSError("reset"),
    RuntimeError("no leader"),
    TimeoutError(),
    SystemExit(3),
    asyncio.CancelledError(),
    WrongReply("get", 1, "text"),
]


@pytest.mark.parametrize("error", [*ERRORS, RejectedError()], ids=repr)
def test_a_write_that_raised_is_fail_only_if_the_error_is_definite(error: BaseException) -> None:
    async def invoke(op: Op) -> Op:
        raise error

    write, read = perform(make_worker(make_client_class(invoke)), WRITE, READ)
    assert write.type == ("fail" if isinstance(error, RejectedError) else "info")
    assert read.type == "fail"
    assert write.error
    assert write.is_wrong_reply == isinstance(error, WrongReply)


def test_a_timeout_is_never_definite() -> None:
    (done,) = perform(make_worker(make_client_class(lambda op: asyncio.sleep(60))), WRITE)
    assert (done.type, done.error) == ("info", "timeout")


@pytest.mark.parametrize("where", ["__init__", "open", "close"])
@pytest.mark.parametrize("error", [*ERRORS, None], ids=repr)
def test_an_error_or_a_hang_outside_invoke_never_makes_a_write_indeterminate(
    where: str, error: BaseException | None
) -> None:
    def fail(*_: Any) -> Any:
        if error is None and where != "__init__":
            return asyncio.sleep(60)
        raise error or ValueError()

    (done,) = perform(make_worker(type("Mine", (ACCEPTING_CLIENT,), {where: fail})), WRITE)
    assert done.type == ("ok" if where == "close" else "fail")


def test_a_client_is_reused_until_it_raises_and_is_closed_once() -> None:
    log = []

    class Mine(Client):
        async def open(self) -> None:
            log.append("open")

        async def invoke(self, op: Op) -> Op:
            log.append(op.f)
            if op.f == "cas":
                raise OSError
            return op.completed("ok")

        async def close(self) -> None:
            log.append("close")

    perform(make_worker(Mine), WRITE, CAS, WRITE)
    assert log == ["open", "write", "cas", "close", "open", "write", "close"]


@pytest.mark.parametrize(
    ("call", "value"),
    [
        (READ, 5),
        (READ, [8, 5]),
        (READ, [7, "5"]),
        (READ, [7, object()]),
        (WRITE, [7, 2]),
        (CAS, [7, True]),
        (CAS, [7, [1, 2, "1"]]),
        (TXN, [7, []]),
        (TXN, TXN[1]),
        (TXN, [7, [["r", 0, ["1"]], ["append", 0, 1]]]),
        (TXN, TXN[1][1]),
    ],
)
def test_a_malformed_result_is_an_error_of_the_client(call: tuple[str, Any], value: Any) -> None:
    kind = client_class_returning(lambda op: op.completed("ok", value=value))
    with pytest.raises(TypeError, match=r"Mine\.invoke\(\)"):
        perform(make_worker(kind, "list-append" if call is TXN else "register"), call)


@pytest.mark.parametrize("result", [lambda op: None, lambda op: op, lambda op: op.completed("yes")])
def test_a_client_must_return_a_completion(result: Callable[[Op], Any]) -> None:
    with pytest.raises(TypeError, match=r"must return op\.completed"):
        perform(make_worker(client_class_returning(result)), WRITE)


def test_a_client_may_fill_in_the_steps_and_return_tuples() -> None:
    def fill(op: Op) -> Op:
        op.value[1][0][2] = (4, 5)
        return op.completed("ok", value=tuple(op.value))

    (done,) = perform(make_worker(client_class_returning(fill), "list-append"), TXN)
    assert done.value == [7, [["r", 0, [4, 5]], ["append", 0, 1]]]
    assert TXN[1][1][0][2] is None


def test_workers_spread_over_the_nodes_only_if_the_database_is_leaderless() -> None:
    def nodes(**options: Any) -> list[str | None]:
        return [
            perform(make_worker(ACCEPTING_CLIENT, number=n, **options), WRITE)[0].node
            for n in range(4)
        ]

    assert nodes(primary=None, leaderless=True) == ["n1", "n2", "n3", "n1"]
    assert nodes(primary="n2") == ["n2"] * 4
    assert nodes(primary=None) == [None] * 4


@pytest.mark.parametrize(
    ("name", "kinds"),
    [
        ("register", {"read", "write", "cas"}),
        ("list-append", {"read", "txn"}),
        ("rw-register", {"read", "txn"}),
    ],
)
def test_a_neutral_workload_generates_only_its_documented_operations(
    name: str, kinds: set[str]
) -> None:
    workload = load("harness.workloads", name)(
        WorkloadOptions(nodes=NODES, concurrency=1, leaderless=True)
    )
    generator, context = workload.generator(), Context(0, 0, 0, random.Random(1), 1, 1, 1)
    seen = []
    for node in itertools.islice(itertools.cycle(NODES), 500):
        op, generator = generator.next(context)
        generator = generator.update(context, op.completed("ok", node=node))
        seen.append((op.f, op.how))
    assert set(seen) == {(f, None) for f in kinds}
    assert set(workload.minimum) == kinds


@pytest.mark.parametrize(("wait_s", "type"), [(0, "info"), (1.5, "info"), (2, "ok")])
def test_a_timeout_outlasts_a_deliberate_wait(wait_s: float, type: str) -> None:
    class Waits(Client):
        async def invoke(self, op: Op) -> Op:
            await asyncio.sleep(2)
            return op.completed("ok")

    (done,) = perform(make_worker(Waits, wait_of=lambda op: round(wait_s * 1e9)), WRITE)
    assert done.type == type
