"""Checks a generated program as an `--application` run."""

import shlex
import sys
from pathlib import Path
from typing import Final

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.results import Run
from harness.spec import Spec

ROOT: Final = Path(__file__).parents[4]
FAILOVER_AT_S: Final = 0.3
FAILOVER_PROGRAM_DURATION_S: Final = 1.5  # a program with a failover is spread over this time


def has_failover(seed: int) -> bool:
    return seed % 3 == 0


def check_program(target: str, binary: str | None, seed: int, folder: Path) -> Results:
    """Run and check the program of a seed. Every third seed has a lossless failover."""
    failover = has_failover(seed)
    seconds = FAILOVER_PROGRAM_DURATION_S if failover else 0
    command = [sys.executable, "-S", "-m", f"{__package__}.client", str(seed), str(seconds)]
    spec = Spec(
        target=target,
        binary=binary,
        nodes=2 if failover else 1,
        seed=seed,
        application=shlex.join(command),
        application_variables={"PYTHONPATH": str(ROOT)},
        time_limit_s=120,
        keep_values=True,
    )
    # Both Redis' FAILOVER and the reference MemoryDB's planned failover wait for the replica to
    # catch up, so no write is lost.
    fault = "failover" if target == "memorydb" else "server-failover"
    planned = PlannedFault(at_s=FAILOVER_AT_S, fault=fault, until_s=FAILOVER_AT_S + 0.1)
    return pipeline.run(spec, Run(folder), plan=Plan(faults=(planned,)) if failover else None)
