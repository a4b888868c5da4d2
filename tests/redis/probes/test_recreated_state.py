"""A client that restores a lost function library or consumer group reveals the loss."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import redis.exceptions as rx

from harness.checkers.durability.recreated_state import CreatedOnce
from harness.history.events import Primaries
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.bindings.transactions import RedisTransactions
from harness.redis.client import RedisConnection
from harness.redis.client.write_concern import WriteConcern, with_write_concern
from harness.redis.workloads.stream import GROUP, Stream
from tests.support.histories.summaries import with_events
from tests.support.scripted_runs import operation, simulate

CALLS = [operation(n / 2, 0, "script", [0, [["w", 0, n]]], how="FCALL") for n in (1, 2)]
READS = [operation(n * 1.5, 0, "pop", [0, None], how="c1") for n in (0, 1)]


@pytest.mark.system
@pytest.mark.parametrize(
    ("is_lost", "ending"), [(False, "ok"), (True, "ok"), (True, "timeout"), (True, "error")]
)
@pytest.mark.parametrize(
    ("workload", "binding", "operations"),
    [("rw-register", RedisTransactions, CALLS), ("stream", Stream, READS)],
)
def test_lost_state_is_a_violation(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    workload: str,
    binding: Any,
    operations: Any,
    is_lost: bool,
    ending: str,
) -> None:
    apply, creations = binding.apply, []

    async def apply_and_lose(self: Any, connection: RedisConnection, op: Op) -> Op:
        done = await apply(self, connection, op)
        if is_lost and done.created_state:
            creations.append(done)
            if len(creations) > 1 and ending == "timeout":
                await asyncio.sleep(3600)
            if len(creations) > 1 and ending == "error":
                raise rx.ReadOnlyError("READONLY")
            destroy = "XGROUP", "DESTROY", self.keys_of(op)[0], GROUP
            await connection.call(*(destroy if binding is Stream else ("FUNCTION", "FLUSH")))
        return done

    monkeypatch.setattr(binding, "apply", apply_and_lose)
    run = simulate(tmp_path, operations=operations, workload=workload, time_limit_s=3, seed=1)
    assert run.results.claims["retained"].valid is not is_lost


@pytest.mark.parametrize(
    ("order", "first_outcome", "second_shard", "is_valid"),
    [
        ((0, 0, 1, 1), "ok", "s1", False),
        ((0, 1, 0, 1), "ok", "s1", True),
        ((0, 0, 1, 1), "info", "s1", True),
        ((0, 0, 1, 1), "ok", "s2", True),
    ],
)
def test_only_an_earlier_acknowledged_load_in_the_shard_counts(
    order: tuple[int, ...], first_outcome: Any, second_shard: str, is_valid: bool
) -> None:
    ops = [Op(at, at, "invoke", process, "script", [0, []]) for at, process in enumerate(order)]
    for at, process in enumerate(order):
        if process in order[:at]:
            outcome = "ok" if process else first_outcome
            ops[at] = ops[at].completed(outcome, node=f"n{process}", created_state=("lib",))
    primaries = Primaries(changes=[(0, "s1", "n0"), (1, second_shard, "n1")])
    recorded = with_events(Recorded(History(ops)), (9, primaries))
    assert CreatedOnce("function library", per_shard=True).check(recorded).valid is is_valid


def test_a_failed_wait_retains_the_created_state() -> None:
    async def create(_: RedisConnection, op: Op) -> Op:
        return op.completed("ok", created_state=("g",))

    connection: Any = SimpleNamespace(call=lambda *_: asyncio.sleep(0, 0))
    apply = with_write_concern(create, WriteConcern(replicas=1), frozenset())
    done = asyncio.run(apply(connection, Op(0, 0, "invoke", 0, "pop", [0, None])))
    assert (done.type, done.created_state) == ("info", ("g",))


@pytest.mark.parametrize(
    ("primaries", "expected"),
    [([(0, "s", "n0"), (12, "s", "n1")], "unknown"), ([(0, "s", "n1"), (5, "s", "n0")], True)],
)
def test_an_unconfirmed_repair_is_unknown_except_on_a_stale_primary(
    primaries: Any, expected: Any
) -> None:
    ops = [Op(at, 10 + at, "invoke", at // 2, "pop", [0, None]) for at in range(4)]
    ops[1] = ops[1].completed("ok", node="n0", created_state=("g",))
    ops[3] = ops[3].completed("info", node="n1", created_state=("g",))
    recorded = with_events(Recorded(History(ops)), (20, Primaries(changes=primaries)))
    assert CreatedOnce("consumer group", concern=True).check(recorded).valid == expected
