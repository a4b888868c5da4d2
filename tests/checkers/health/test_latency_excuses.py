"""The conditions under which slow operations pass --max-p99, or leave it unknown."""

import pytest

from tests.support.health_runs import HealthRun, stalled, table
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

ROWS = table(
    at_the_limit=(100, {}, {}, VALID),
    above_the_limit=(101, {}, {}, INVALID),
    a_failure_was_not_executed=(101, {"error": "refused"}, {}, VALID),
    a_timeout_counts=(101, {"error": "timeout", "type": "info"}, {}, INVALID),
    stalled_for_the_excess=(150, {}, {"events": [stalled((1010, 1060))]}, UNKNOWN),
    stalled_for_less=(150, {}, {"events": [stalled((1010, 1059))]}, INVALID),
    stalled_at_another_time=(150, {}, {"events": [stalled((2000, 3000))]}, INVALID),
)


@pytest.mark.parametrize(("took", "outcome", "options", "code"), **ROWS)
def test_one_slow_write(took, outcome, options, code):
    run = HealthRun(max_p99_s=0.1, **options)
    run.write(1000, 1000 + took, **outcome)
    run.finish().assert_result("performance", code)


@pytest.mark.parametrize(("writes", "code"), [(100, INVALID), (101, VALID)])
def test_the_slowest_percent_of_each_kind_is_ignored(writes, code):
    run = HealthRun(max_p99_s=0.1)
    for number in range(writes - 21):
        run.write(100 + 2 * number)
    run.write(1000, 2000)
    run.finish().assert_result("performance", code)


@pytest.mark.parametrize("failures", [0, 1])
def test_a_limit_needs_an_executed_operation(failures):
    run = HealthRun(adds=0, reads=0, max_p99_s=0.1)
    for at in range(failures):
        run.write(at, error="refused")
    assert run.finish(final_read=False).judge().exit_codes()["performance"] == UNKNOWN


def test_the_brief_of_a_passed_check_names_the_limit_that_it_tested():
    checks = HealthRun(max_p99_s=1).finish().judge().claims
    assert checks["performance"].brief == "the p99 latency is within --max-p99"
