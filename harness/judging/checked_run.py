"""A run with its history and its results, as the steps of the pipeline pass it on."""

from dataclasses import dataclass

from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.results import Run
from harness.workloads.base import Workload


@dataclass(frozen=True)
class CheckedRun:
    """A checked run, with the data that its report needs.

    Attributes:
        error: The first exception of a checker, which has made only its own check unknown.
        revealed: The same run with the secrets that its files lack, if this process knows any.
            It must never be stored or shown.
    """

    run: Run
    record: RunRecord
    recorded: Recorded
    results: Results
    workload: Workload
    error: Exception | None = None
    revealed: CheckedRun | None = None
