"""Run transactions that read and append to several lists."""

from __future__ import annotations

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.verdict import Checker
from harness.workloads.transactions import TransactionWorkload


class ListAppend(TransactionWorkload):
    """Claim: the transactions on each group of lists are linearizable. The strongest level of
    isolation that held and data loss are measured."""

    name = "list-append"
    writes = "append"

    def claims(self) -> dict[str, Checker]:
        return {**super().claims(), "loss": LossInSeconds(self)}
