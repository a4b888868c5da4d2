"""Run transactions that read and append to several lists."""

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.verdict import Checker
from harness.workloads.base import with_protocol_claims
from harness.workloads.transactions import TransactionWorkload


class ListAppend(TransactionWorkload):
    """Checks that the transactions on each group of lists are linearizable.

    If the database claims an isolation level, that level and durability are checked instead.
    The workload also measures data loss and the strongest isolation level that held.
    """

    name = "list-append"
    writes = "append"

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        return {**super().claims(), "loss": LossInSeconds(self)}
