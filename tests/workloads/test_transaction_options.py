"""Tests that --workload-option shapes the generated transactions."""

import random
from collections import Counter, defaultdict
from pathlib import Path

import msgspec
import pytest

from harness.errors import UsageError
from harness.generators import Context
from harness.history.files import LINE_BYTES_MAX
from harness.history.operations import Op
from harness.plugins.applications.background.options import spec_from_options
from harness.redis.bindings.transactions import RedisListAppend
from harness.running.building.assembly import assemble
from harness.workloads.base import Workload, WorkloadOptions
from harness.workloads.list_append import ListAppend
from tests.support.exploration import seeds
from tests.support.scripted_runs import simulate


def generate(kind: type[Workload], seed: int, options: dict[str, str]) -> list[Op]:
    workload = kind(WorkloadOptions(nodes=("n1",), concurrency=1, workload_options=options))
    generator, context = workload.generator(), Context(0, 0, 0, random.Random(seed), 1, 1, 1)
    ops = []
    for _ in range(1000):
        op, generator = generator.next(context)
        ops.append(op)
    return ops


@pytest.mark.parametrize("seed", seeds(1))
def test_each_option_has_its_effect(seed: int) -> None:
    options = {"keys": "5", "skew": "1", "length": "7", "reads": "10", "writes-per-key": "6"}
    ops = generate(ListAppend, seed, options)
    transactions = [op.value for op in ops if op.f == "txn"]
    assert 850 < len(transactions) < 950
    assert {len(op.value[1]) for op in ops if op.f == "read"} == {5}
    assert {len(steps) for _, steps in transactions} == set(range(1, 8))
    uses = Counter(k for _, steps in transactions for _, k, _ in steps)
    assert sorted(uses) == list(range(5))
    assert 3.5 < uses[0] / uses[4] < 7
    expected_group, writes = 0, Counter[int]()
    for group, steps in transactions:
        assert group == expected_group
        writes.update(k for kind, k, _ in steps if kind != "r")
        if max(writes.values()) >= 6:
            expected_group, writes = group + 1, Counter()


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("options", [{"keys": "16"}, {"length": "16", "skew": "4"}, {}], ids=str)
def test_results_fit_into_a_history_line(seed: int, options: dict[str, str]) -> None:
    lists = defaultdict(list)
    for op in generate(RedisListAppend, seed, {"reads": "1", **options}):
        group, steps = op.value
        for step in steps:
            if step[0] == "r":
                step[2] = list(lists[group, step[1]])
            else:
                lists[group, step[1]].append(step[2])
        assert len(msgspec.json.encode(op)) < LINE_BYTES_MAX


@pytest.mark.parametrize(
    ("workload", "option", "message"),
    [
        ("list-append", "keys=1", "an integer from 2 to 16"),
        ("rw-register", "length=2.5", "an integer from 1 to 16"),
        ("list-append", "skew=nan", "a number from 0 to 4"),
        ("list-append", "size=1", "available: keys, skew"),
        ("register", "keys=2", "unknown option for --workload register"),
    ],
)
def test_bad_options_are_refused(tmp_path: Path, workload: str, option: str, message: str) -> None:
    spec, _ = spec_from_options(
        {"target": "memorydb", "env": "simulated", "workload": workload, "workload_option": option}
    )
    assert f"--workload-option {option}" in spec.command()
    with pytest.raises(UsageError, match=message):
        assemble(spec, tmp_path)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
def test_a_correct_server_passes_a_custom_shape(tmp_path: Path, workload: str, seed: int) -> None:
    options = {"keys": "6", "skew": "0.5", "length": "12", "writes-per-key": "8"}
    run = simulate(tmp_path, workload=workload, workload_options=options, time_limit_s=1, seed=seed)
    assert run.results.valid is True
