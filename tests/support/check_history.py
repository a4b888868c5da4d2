"""Checks a history that a test has built, as if a run of its workload had recorded it."""

from collections.abc import Sequence

from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.judge import judge as judge_recorded
from harness.running.resolution.resolving import complete_record, workload_of


def judge(recorded: Recorded, record: RunRecord, warnings: Sequence[str] = ()) -> Results:
    record = complete_record(record)
    return judge_recorded(recorded, record, workload_of(record), warnings)
