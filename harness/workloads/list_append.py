"""Run transactions that read and append to several lists."""

from __future__ import annotations

from harness.workloads.transactions import TransactionWorkload


class ListAppend(TransactionWorkload):
    """Claim: the transactions on each group of lists are linearizable. The strongest level of
    isolation that held is measured."""

    name = "list-append"
    writes = "append"
