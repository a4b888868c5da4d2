"""Tests that the transactional workloads detect servers that break the rules of transactions.

The workloads are `rw-register` and `list-append`.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from harness.generators import Context
from harness.history.results import Results
from harness.redis.bindings.transaction_commands import (
    DISCARDED,
    RENAME,
    VALUE_RANGE,
    send_in_pipeline,
)
from harness.redis.bindings.transactions import SLOW_ONE_IN, WITH_ERROR, RedisRwRegister
from harness.redis.client import WrongReply
from harness.redis.resp import Error
from harness.workloads.base import WorkloadOptions
from harness.workloads.rw_register import RwRegister
from targets.engine.protocol import Outcome
from targets.memorydb_py.node.execution import Execution
from targets.servers.transactions import Transactions
from tests.support.exploration import seeds
from tests.support.generated_commands import InProcessConnection
from tests.support.scripted_runs import operation, simulate

HELD = "held for 100 ms"
# One scenario for each rule of transactions. Each scenario uses its own group of keys.
SCRIPT = [
    operation(0.1, 0, "script", [0, [["w", 0, 1]]], how="error"),
    operation(0.2, 0, "txn", [1, [["w", 0, 1], ["w", 1, 2]]], how=WITH_ERROR),
    # Write skew, unless the write of the second watched key aborts the first transaction.
    operation(0.3, 0, "watched", [2, [["r", 0, None], ["r", 1, None], ["w", 2, 1]]], how=HELD),
    operation(0.35, 1, "txn", [2, [["r", 2, None], ["w", 1, 2]]]),
    # The key that was watched before DISCARD changes while the client pauses before EXEC.
    operation(0.5, 0, "txn", [3, [["w", 0, SLOW_ONE_IN]]], how=DISCARDED),
    operation(0.53, 1, "txn", [3, [["w", 0, 1]]]),
    # Write skew, unless RENAME aborts the first transaction.
    operation(0.7, 0, "watched", [4, [["r", 1, None], ["w", 2, 1]]], how=HELD),
    operation(0.75, 1, "txn", [4, [["r", 2, None], ["w", 1, RENAME * VALUE_RANGE + 1]]]),
    # A write of another key must not abort the transaction.
    operation(0.9, 0, "watched", [5, [["r", 0, None], ["w", 0, 1]]], how=HELD),
    operation(0.95, 1, "txn", [5, [["w", 1, 2]]]),
]


def run_scenarios(folder: Path, seed: int) -> Results:
    return simulate(
        folder, operations=SCRIPT, workload="rw-register", time_limit_s=1.2, timeout_s=2, seed=seed
    ).results


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_a_correct_server_passes_the_scenarios(tmp_path: Path, seed: int) -> None:
    claims = run_scenarios(tmp_path, seed).claims
    for claim in ("log-audit", "linearizable", "replies", "aborts"):
        assert claims[claim].valid is True, claims[claim].why
    assert claims["aborts"].evidence["aborted"] == 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1))
def test_the_workload_generates_the_operations_of_the_scenarios(seed: int) -> None:
    def shape(op: Any) -> tuple[Any, ...]:
        """Return an operation's structure, without its keys and exact values."""
        steps = op.value[1]
        reads = sum(kind == "r" for kind, _, _ in steps)
        return (
            op.f,
            op.how,
            reads,
            [value // VALUE_RANGE for kind, _, value in steps if kind == "w"],
        )

    generator = RedisRwRegister(WorkloadOptions(nodes=("n1",), concurrency=1)).generator()
    context, missing = Context(0, 0, 0, random.Random(seed), 1, 1, 1), list(map(shape, SCRIPT))
    for _ in range(30_000):
        op, generator = generator.next(context)
        missing = [each for each in missing if each != shape(op)]
    assert not missing


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("workload", [RwRegister, RedisRwRegister])
def test_every_anomaly_can_arise_without_a_claim(workload: type[RwRegister], seed: int) -> None:
    missing = {
        "r0 w1": "write skew",
        "r0 w0": "lost update",
        "w0 w0": "intermediate read",
        "w0 r0": "internal inconsistency",
        "r0 r0": "non-repeatable read",
        "w0 r1": "circular information flow",
    }
    generator = workload(WorkloadOptions(nodes=("n1",), concurrency=1)).generator()
    context = Context(0, 0, 0, random.Random(seed), 1, 1, 1)
    for _ in range(30_000):
        op, generator = generator.next(context)
        if op.f == "txn":
            missing.pop(" ".join(f"{kind}{k}" for kind, k, _ in op.value[1][:2]), None)
        if not missing:
            break
    assert not missing


def failed_scripts_are_not_logged(original: Callable[..., int]) -> Callable[..., int]:
    """Wrap `Execution.log_outcome` so that the writes of a script that fails are not logged."""

    def settle(execution: Execution, session: Any, outcome: Outcome) -> int:
        if isinstance(outcome.reply, Error):
            outcome.effects = []
        return original(execution, session, outcome)

    return settle


def nothing_is_logged_after_an_error(original: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Outcome.add` so that a transaction's writes after its first error are not logged."""

    def add(combined: Outcome, other: Outcome) -> None:
        combined.reply = combined.reply or isinstance(other.reply, Error)
        if combined.reply is not True:
            original(combined, other)

    return add


def only_the_first_key_is_watched(original: Callable[..., None]) -> Callable[..., None]:
    def watch(transactions: Transactions, session: Any, keys: Sequence[bytes], ms: int) -> None:
        if not session.watched:
            original(transactions, session, list(keys)[:1], ms)

    return watch


def keys_stay_watched_after_discard(original: Callable[..., None]) -> Callable[..., None]:
    def discard(transactions: Transactions, session: Any) -> Any:
        watched, session.watched = session.watched, {}
        reply = original(transactions, session)
        session.watched = watched
        return reply

    return discard


def a_rename_is_no_change(original: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Transactions.touch` so that RENAME does not abort transactions that watch its keys."""

    def touch(transactions: Transactions, keys: Any) -> None:
        names = list(keys)
        if len(names) == 1 or not any(name.endswith(b"-") for name in names):
            original(transactions, names)

    return touch


def any_write_ends_every_watch(original: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Transactions.touch` so that any write aborts every transaction that watches a key."""

    def touch(transactions: Transactions, keys: Any) -> None:
        original(transactions, list(transactions.watchers))

    return touch


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("broken", "owner", "method", "claim"),
    [
        (failed_scripts_are_not_logged, Execution, "log_outcome", "log-audit"),
        (nothing_is_logged_after_an_error, Outcome, "add", "log-audit"),
        (only_the_first_key_is_watched, Transactions, "watch", "linearizable"),
        (keys_stay_watched_after_discard, Transactions, "discard", "replies"),
        (a_rename_is_no_change, Transactions, "touch", "linearizable"),
        (any_write_ends_every_watch, Transactions, "touch", "aborts"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_server_that_breaks_a_transaction_rule_is_detected(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    broken: Any,
    owner: Any,
    method: str,
    claim: str,
    seed: int,
) -> None:
    monkeypatch.setattr(owner, method, broken(getattr(owner, method)))
    assert run_scenarios(tmp_path, seed).claims[claim].valid is False


class ReplySwappingConnection(InProcessConnection):
    """A connection that swaps two adjacent replies of a pipeline.

    Args:
        first: The position of the earlier reply, counted from the end. None swaps nothing.
    """

    def __init__(self, first: int | None) -> None:
        super().__init__()
        self._first = first

    def _handle_command(self, command: tuple[bytes, ...]) -> Any:
        known = {b"ECHO": lambda: command[1].decode(), b"PING": lambda: "PONG"}
        if command[0] == b"BLPOP":
            return None
        return known[command[0]]() if command[0] in known else super()._handle_command(command)

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        found = await super().calls(*commands)
        if self._first is not None:
            i = len(found) - self._first
            found[i], found[i + 1] = found[i + 1], found[i]
        return found


def test_pipeline_replies_in_order_are_accepted() -> None:
    sent = send_in_pipeline(
        ReplySwappingConnection(None), "own", [("SET", "k", "1")], is_durable=True
    )  # type: ignore[arg-type]
    assert asyncio.run(sent) == ["OK"]


@pytest.mark.parametrize("first", [2, 3, 4, 6, 7, 8, 9, 10, 12])
def test_pipeline_replies_out_of_order_are_rejected(first: int) -> None:
    sent = send_in_pipeline(
        ReplySwappingConnection(first), "own", [("SET", "k", "1")], is_durable=True
    )  # type: ignore[arg-type]
    with pytest.raises(WrongReply):
        asyncio.run(sent)
