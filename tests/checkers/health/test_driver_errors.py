"""The errors of a driver program are counted, and are not attributed to the database."""

import pytest

from harness.checkers.health.driver_errors import DriverErrors, count_driver_errors
from harness.history.events import FaultBegan, FaultEnded, operations
from harness.history.operations import DRIVER_FAILED, DRIVER_TIMED_OUT, History
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.judging.judge import judge
from harness.spec import Spec
from harness.workloads.register import Register
from tests.support.history_builders import MS, Row, overlapping


def history_with_error(error: str, call: int, ret: int) -> Recorded:
    successes = [Row("write", "ok", [0, at], [0, at], at, at + 1) for at in (0, 5000)]
    return overlapping([*successes, Row("write", "info", [0, 1], None, call, ret, error)])


@pytest.mark.parametrize("prefix", ["", "connect: "])
@pytest.mark.parametrize(
    ("call", "ret", "outside"),
    [
        (10, 900, True),
        (900, 1100, False),
        (900, 2100, False),
        (1900, 2100, False),
        (2100, 3000, True),
    ],
)
def test_an_unanswered_request_is_suspect_unless_it_overlaps_a_fault(
    prefix: str, call: int, ret: int, outside: bool
) -> None:
    ops = list(history_with_error(prefix + DRIVER_TIMED_OUT, call, ret).history)
    ops += operations(FaultBegan(fault="kill", number=0), None, len(ops), 1000 * MS)
    ops += operations(FaultEnded(fault="kill", number=0), None, len(ops), 2000 * MS)
    errors = count_driver_errors(Recorded(History(sorted(ops, key=lambda op: op.time))))
    (warning,) = errors.warnings()
    assert warning.startswith("the driver program left 1 request unanswered")
    assert ("1 outside any fault" in warning) is errors.may_explain_outages is outside


def test_a_few_timeouts_after_faults_are_reported_but_do_not_explain_outages() -> None:
    errors = DriverErrors(failed=0, unanswered=50, outside_faults=6)
    assert "50 requests unanswered, 6 outside any fault" in errors.warnings()[0]
    assert not errors.may_explain_outages


@pytest.mark.parametrize("error", [DRIVER_FAILED, DRIVER_TIMED_OUT, "no leader"])
def test_only_errors_of_the_database_are_attributed_to_it(error: str) -> None:
    record = RunRecord(
        spec=Spec(rate=77),
        command="",
        started="",
        target=TargetInfo(target="custom", version=""),
        environment=EnvironmentInfo(environment="local"),
        versions={},
    )
    results = judge(history_with_error(error, 10, 4000), record, Register())
    text = "\n".join([*results.warnings, results.claims["availability"].why])
    assert "tested little" in text
    assert "--rate 77 was not reached" in text
    for blame in ("server logs", "one CPU"):
        assert (blame in text) is (error == "no leader")
    assert ("the driver program may be the cause" in text) is (error != "no leader")
    assert ("1 request unanswered" in text) is (error == DRIVER_TIMED_OUT)
