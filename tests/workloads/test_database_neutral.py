"""Tests that the database-neutral workloads run on a store that knows no Redis command.

They need no code that translates their operations to commands.
"""

import random
from collections import defaultdict
from typing import Any

import pytest

from harness import Op, WorkloadOptions
from harness.checkers.verdict import Verdict
from harness.generators import Context
from harness.registry import load
from harness.workloads.bank import ACCOUNTS, INITIAL_BALANCE
from harness.workloads.lock import MIN_LEASE_MS
from tests.support.history_builders import Row, overlapping

NAMES = ("set", "counter", "bank", "lock", "queue", "sessions", "replica-reads")
OPERATIONS = 300
WORKERS = 5


class Store:
    """A sequential implementation of the operations in docs/reference/workloads.md."""

    def __init__(self, workload: str) -> None:
        self.workload = workload
        self.lists: dict[int, list[Any]] = defaultdict(list)
        self.balances: dict[int, list[int]] = defaultdict(lambda: [INITIAL_BALANCE] * ACCOUNTS)
        self.leases: dict[int, tuple[int | None, int]] = defaultdict(lambda: (None, 0))

    def invoke(self, f: str, key: int, argument: Any, now_ms: int) -> Any:
        items, (owner, expiry) = self.lists[key], self.leases[key]
        match f:
            case "read":
                return self.read(key)
            case "contains":
                return [argument, argument in items]
            case "pop":
                return items.pop(0) if items else None
            case "transfer":
                return self.transfer(key, argument)
            case "acquire" if now_ms < expiry:
                return [argument[0], None]
            case "acquire":
                self.leases[key] = argument[0], now_ms + MIN_LEASE_MS
                items.append(1)
                return [argument[0], len(items)]
            case "release":
                if held := owner == argument and now_ms < expiry:
                    del self.leases[key]
                return [argument, held]
        items.append(argument)
        return [argument, {"set": True, "counter": sum(items)}.get(self.workload, len(items))]

    def read(self, key: int) -> Any:
        if self.workload == "bank":
            balances = {str(account): each for account, each in enumerate(self.balances[key])}
            return {**balances, "transfers": list(self.lists[key])}
        return (sum if self.workload in ("counter", "lock") else list)(self.lists[key])

    def transfer(self, key: int, request: dict[str, int]) -> dict[str, Any]:
        balances, source, target = self.balances[key], request["from"], request["to"]
        amount = request["amount"] if balances[source] >= request["amount"] else 0
        balances[source] -= amount
        balances[target] += amount
        self.lists[key] += [request["number"]] if amount else []
        return {**request, "amount": amount, "balances": [balances[source], balances[target]]}


def create_workload(name: str) -> Any:
    return load("harness.workloads", name)(WorkloadOptions(nodes=("n1",), concurrency=WORKERS))


def run_and_check(name: str, seed: int, *, wipe_at: int | None = None) -> dict[str, Verdict]:
    """Run a workload sequentially on a `Store`; return the verdict of each check.

    Args:
        wipe_at: The index of the operation before which the store loses all data.
    """
    workload, store, rng, rows = create_workload(name), Store(name), random.Random(seed), []
    generator, everyone = workload.generator(), (1 << WORKERS) - 1
    for i in range(OPERATIONS):
        store = Store(name) if i == wipe_at else store
        context = Context(0, i % WORKERS, i % WORKERS, rng, everyone, everyone, WORKERS)
        op, generator = generator.next(context)
        assert op.how is None
        workload.on_send(op)
        value = [op.value[0], store.invoke(op.f, *op.value, 2 * i)]
        assert workload.malformed(op, value) is None
        generator = generator.update(context, op).update(context, op.completed("ok", value=value))
        rows.append(Row(op.f, "ok", op.value, value, 2 * i, 2 * i + 1, node=op.node))
    assert workload.minimum.keys() <= {row.f for row in rows} <= workload.results.keys()
    recorded = overlapping(rows, final=[(key, store.read(key)) for key in workload.used])
    checkers = workload.claims()
    checkers.pop("converged", None)  # needs final reads at every node
    return {check: checker.check(recorded) for check, checker in checkers.items()}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", NAMES)
def test_a_correct_store_is_valid(name: str, seed: int) -> None:
    found = run_and_check(name, seed)
    assert {check: v.why for check, v in found.items() if v.judged and v.valid is not True} == {}
    assert "loss" not in found or found["loss"].valid is True


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_data_loss_is_found_and_measured(name: str) -> None:
    found = run_and_check(name, 0, wipe_at=OPERATIONS // 3)
    assert any(v.judged and v.valid is False for v in found.values())
    assert "loss" not in found or found["loss"].evidence["lost"] > 0


@pytest.mark.parametrize("name", NAMES)
def test_a_result_of_the_wrong_format_is_rejected(name: str) -> None:
    workload = create_workload(name)
    for f, (_, description) in workload.results.items():
        for value in (None, [7], [7, "1"], [7, ["1", 1]], [7, {}], [7, True], [8, 1]):
            op = Op(0, 0, "invoke", 0, f, [7, None])
            assert workload.malformed(op, value) == f"[7, {description}]"
