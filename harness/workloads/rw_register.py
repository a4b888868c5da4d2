"""Run transactions that read and write several registers."""

from __future__ import annotations

from harness.workloads.transactions import TransactionWorkload


class RwRegister(TransactionWorkload):
    """Claim: the transactions on each group of registers are linearizable. The strongest level of
    isolation that held is measured."""

    name = "rw-register"
    writes = "w"
