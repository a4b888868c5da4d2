"""Run transactions (MULTI and Lua scripts) that read and append to several lists in one slot."""

from __future__ import annotations

from collections.abc import Mapping, Set

from msgspec.structs import replace

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.verdict import Checker
from harness.history.operations import Op
from harness.workloads.transactions import OnGroups


class ListAppend(OnGroups):
    """Claim: the transactions on each group of lists are linearizable. The strongest level of
    isolation that held is measured, and how many transactions are lost."""

    name = "list-append"
    writes = "append"
    minimum: Mapping[str, int] = {"read": 5, "txn": 20, "script": 5}

    def claims(self) -> dict[str, Checker]:
        return {**super().claims(), "loss": LossInSeconds(self)}

    def without(self, op: Op, effects: Set[tuple[str, ...]]) -> Op:
        group, steps = op.value
        kept = [
            [what, k, [v for v in seen if self._effect(group, k, v) not in effects]]
            for what, k, seen in steps
        ]
        return replace(op, value=[group, kept])
