"""The operations that are generated while a consensus group has no leader."""

import random

from harness.generators import Context
from harness.running.execution.read_first import OUTAGE_FAILURES, ReadFirst
from harness.workloads.set import SetOps


def test_most_outages_end_with_reads_of_the_last_acknowledged_key() -> None:
    generator, time = ReadFirst(SetOps(reads_percent=0, elements=4)), 0

    def perform(outcome: str, count: int) -> list:
        nonlocal generator, time
        ops = []
        for _ in range(count):
            time += 10_000_000
            ctx = Context(time, 0, 0, random.Random(time), 1, 1, 1)
            op, generator = generator.next(ctx)
            generator = generator.update(ctx, op).update(ctx, op.completed(outcome))
            ops.append(op)
        return ops

    writes = []
    for _ in range(4):
        _, *served = perform("ok", 10)
        assert {op.f for op in served} == {"add"}
        outage = perform("fail", OUTAGE_FAILURES + 100)[OUTAGE_FAILURES:]
        assert all(op.value[0] == served[-1].value[0] for op in outage if op.f == "read")
        writes.append(sum(op.f == "add" for op in outage))
    assert writes == [2, 2, 2, 100]
