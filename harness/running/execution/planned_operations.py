"""A generator that replays the client operations listed in a plan.

Each operation has its own time, so removing one does not shift the others.
"""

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


class PlanReplayer(msgspec.Struct, frozen=True):
    """Emits each operation at its planned time, or as soon as its client is free.

    Attributes:
        left: The remaining operations of each client, in order of time.
        adapt_value: Converts a recorded value to the value for an invocation that is made now.
    """

    left: Mapping[int, Sequence[PlannedOperation]]
    adapt_value: Callable[[str, Any], Any]

    def next(self, ctx: Context, /) -> Step:
        if not self.left:
            return None
        queue = self.left.get(ctx.worker)
        if queue is None:
            return PENDING, self
        first, due = queue[0], round(queue[0].at_s * NANOS)
        if due > ctx.time:
            return Later(due), self
        left = {**self.left, ctx.worker: queue[1:]}
        if not queue[1:]:
            del left[ctx.worker]
        value = self.adapt_value(first.f, first.value)
        return invocation(ctx, first.f, value, node=first.node, how=first.how), PlanReplayer(
            left, self.adapt_value
        )

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


def replay_operations(operations: Sequence[PlannedOperation], workload: Workload) -> Generator:
    """Return the generator of the operations of a plan."""
    by_client: dict[int, list[PlannedOperation]] = {}
    for each in sorted(operations, key=lambda operation: operation.at_s):
        by_client.setdefault(each.client, []).append(each)
    adapt_value = workload.asked_now
    return PlanReplayer(by_client, adapt_value)
