"""Run transactions that read and write several registers."""

from harness.workloads.transactions import TransactionWorkload


class RwRegister(TransactionWorkload):
    """Checks that the transactions on each group of registers are linearizable.

    If the database claims an isolation level, that level and durability are checked instead.
    The workload also measures the strongest isolation level that held.
    """

    name = "rw-register"
    writes = "w"
