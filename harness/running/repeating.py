"""The operations of a plan as a generator: those of an earlier run, or some of them.

Each has its own time, so leaving one out does not move the others.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from harness.generators import (
    NANOS,
    PENDING,
    Context,
    Generator,
    Later,
    Step,
    invocation,
)
from harness.history.operations import Op
from harness.history.record import PlannedOperation
from harness.workloads.base import Workload


class Repeated(msgspec.Struct, frozen=True):
    """Operations at their times, or as soon as their client is free. `left`: by client, in order of
    time. `asked`: returns the value of an invocation that is made now, given a recorded one."""

    left: Mapping[int, Sequence[PlannedOperation]]
    asked: Callable[[str, Any], Any]

    def next(self, ctx: Context, /) -> Step:
        if not self.left:
            return None
        its = self.left.get(ctx.worker)
        if its is None:
            return PENDING, self
        first, due = its[0], round(its[0].at_s * NANOS)
        if due > ctx.time:
            return Later(due), self
        left = {**self.left, ctx.worker: its[1:]}
        if not its[1:]:
            del left[ctx.worker]
        value = self.asked(first.f, first.value)
        return invocation(ctx, first.f, value, node=first.node, how=first.how), Repeated(
            left, self.asked
        )

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


def repeated(operations: Sequence[PlannedOperation], workload: Workload) -> Generator:
    """Return the generator of the operations of a plan."""
    by_client: dict[int, list[PlannedOperation]] = {}
    for each in sorted(operations, key=lambda its: its.at_s):
        by_client.setdefault(each.client, []).append(each)
    asked = workload.asked_now
    return Repeated(by_client, asked)
