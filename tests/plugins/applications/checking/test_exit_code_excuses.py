"""The conditions under which an application's exit passes --application-must-pass."""

import pytest

from harness.history.event_types.observations import LOGIN, PROGRAM_LOGIN_REFUSED
from harness.plugins.applications.history.application import ApplicationEnded
from tests.support.health_runs import blind, table
from tests.support.judged_runs import INVALID, UNKNOWN, VALID, HandMadeRun

EXPIRED = blind(1000, 2000, where=LOGIN, what=f"{PROGRAM_LOGIN_REFUSED}: WRONGPASS")
RENEWED = {"password_command": "token"}


def assert_result(code, ended, *events, **spec):
    """Assert the exit code of a run whose only requirement is the check `application`."""
    options = {"application": "./suite", "application_must_pass": True, "gate": ("application",)}
    run = HandMadeRun(workload="application", **options, **spec)
    for event in [*events, *([] if ended is None else [ApplicationEnded(**ended)])]:
        run.event(5000, event)
    run.finish()
    results = run.judge()
    assert results.exit_code == results.exit_codes()["application"] == code, results.exit_codes()


EXITS = table(
    success=({"code": 0}, [], {}, VALID),
    failure=({"code": 1}, [], {}, INVALID),
    a_signal=({"code": -9}, [], {}, INVALID),
    a_failure_in_a_repetition=({"code": 1, "stopped": True}, [], {"repeat_s": 9}, INVALID),
    stopped_at_the_time_limit=({"stopped": True}, [], {}, UNKNOWN),
    stopped_as_planned=({"stopped": True}, [], {"repeat_s": 9}, VALID),
    no_exit_was_recorded=(None, [], {}, UNKNOWN),
    its_password_expired=({"code": 1}, [EXPIRED], RENEWED, UNKNOWN),
    success_although_its_password_expired=({"code": 0}, [EXPIRED], RENEWED, VALID),
    its_password_was_fixed=({"code": 1}, [EXPIRED], {}, INVALID),
    only_the_harness_was_refused=({"code": 1}, [blind(1000, 2000, where=LOGIN)], RENEWED, INVALID),
)


@pytest.mark.parametrize(("ended", "events", "spec", "code"), **EXITS)
def test_exits(ended, events, spec, code):
    assert_result(code, ended, *events, **spec)


@pytest.mark.parametrize(
    ("longest_s", "unfinished_s", "code"),
    [(1, 6, VALID), (1, 6.001, INVALID), (10, 20, VALID), (10, 20.001, INVALID)],
)
def test_a_long_last_repetition_fails_only_on_request(longest_s, unfinished_s, code):
    ended = {"code": 0, "stopped": True, "longest_s": longest_s, "unfinished_s": unfinished_s}
    assert_result(VALID, ended, repeat_s=60)
    assert_result(code, ended, repeat_s=60, fail_on=("application",))
