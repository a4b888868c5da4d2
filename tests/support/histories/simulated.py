"""Records the history of a short simulated run of each workload."""

from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from harness import pipeline
from harness.history.recorded import Recorded
from harness.results import Run
from harness.spec import SimulatorConfig, Spec
from tests.checkers.recorded.oracle import ORACLES, is_valid_history

# Operations take long enough to overlap.
WORLD = SimulatorConfig(low_ns=500_000, high_ns=5_000_000)
WORKLOADS = sorted([*ORACLES, "commands"])
# Checks that are not compared with the oracle. The oracle does not know how long and in which order
# clients wait, and it ignores the failed operations that `aborts` checks.
SKIPPED_CLAIMS = {"aborts", "log-audit", "isolation", "loss", "staleness", "served"}


@cache
def recorded_run(workload: str, seed: int, time_s: float = 0.8) -> Recorded:
    """Return the history of a short simulated run."""
    clients = 1 if workload == "commands" else 5
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        seed=seed,
        time_limit_s=time_s,
        concurrency=clients,
        rate=200,
        world=WORLD,
    )
    with TemporaryDirectory() as folder:
        run = Run(Path(folder) / "run")
        pipeline.execute(spec, run)
        checked = pipeline.judge(run)
        assert checked.results.valid is not False, checked.results.why
        pairs = checked.recorded.pairs
        assert is_valid_history(workload, pairs, pairs)
        return checked.recorded
