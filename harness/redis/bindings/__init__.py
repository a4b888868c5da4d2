"""The Redis commands for the database-neutral workloads: one subclass for each workload."""

from harness.checkers.durability.ledger import TraceableWorkload
from harness.checkers.verdict import Checker
from harness.redis.checkers.log_audit import LogAudit
from harness.workloads.base import WorkloadOptions


def log_claims(workload: TraceableWorkload, options: WorkloadOptions) -> dict[str, Checker]:
    """Return the check `log-audit` if the database has a transaction log, else no checks."""
    return {"log-audit": LogAudit(workload)} if "log" in options.promises else {}
