"""Scripted fault plans, for tests that need a specific situation regardless of the seed."""

from pathlib import Path

import msgspec

from harness.history.record import Plan, PlannedFault

# The primary acknowledges writes for a second without its replicas. Then a replica is promoted.
LOSSY_FAILOVER = Plan(
    faults=(
        PlannedFault(at_s=0.5, fault="partition-primary", until_s=2.5),
        PlannedFault(at_s=1.5, fault="failover", until_s=2.5),
    )
)


def plan_file(folder: Path, *faults: PlannedFault) -> str:
    """Write faults to a file, and return the argument for --plan."""
    path = folder / "plan.json"
    path.write_bytes(msgspec.json.encode(faults))
    return str(path)
