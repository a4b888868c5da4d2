"""Tests cold keys, which a run writes once and then reads until its end."""

import random

from harness.generators import Context, Generator, Nothing
from harness.history.operations import Op
from harness.redis.bindings.cold_keys import FIRST_BATCH, ColdKeys
from harness.workloads.base import WorkloadOptions
from harness.workloads.values import Values


def generate_invocations(generator: Generator, steps: int = 3000) -> list[Op]:
    """Return the invocations of one client."""
    ctx = Context(0, 0, 0, random.Random(1), 1, 1, 1)
    invocations: list[Op] = []
    for _ in range(steps):
        step = generator.next(ctx)
        if step is not None:
            assert isinstance(step[0], Op)
            invocations.append(step[0])
            generator = step[1].update(ctx, step[0])
    return invocations


def make_cold_keys(keys: int, **options: object) -> ColdKeys:
    return ColdKeys(WorkloadOptions(nodes=("n1",), concurrency=1, keys=keys, **options))


def test_each_batch_is_written_once_and_all_are_read() -> None:
    """A failed write must not be repeated with the same data.

    The check of the transaction log could not distinguish it from the later write.
    """
    done = generate_invocations(make_cold_keys(200).mix_into(Nothing()))
    assert [op.value[0] for op in done if op.f == "write"] == [FIRST_BATCH + i for i in range(4)]
    assert {op.value[0] for op in done if op.f == "read"} == {FIRST_BATCH + i for i in range(4)}


def test_a_hundred_thousand_keys_are_written_by_a_few_hundred_operations() -> None:
    old = make_cold_keys(100_000)
    written = [op for op in generate_invocations(old.mix_into(Nothing())) if op.f == "write"]
    names = [name for op in written for name in old.names(op.value[0])]
    assert len(written) <= 200
    assert len(names) == len(set(names)) == 100_000


def test_batches_of_long_values_are_small() -> None:
    assert len(make_cold_keys(100, values=Values(size=10_000)).names(FIRST_BATCH)) == 6


def test_zero_keys_generate_no_operations() -> None:
    assert generate_invocations(make_cold_keys(0).mix_into(Nothing())) == []
