"""The check `stuck` with cached addresses and unanswered connection attempts."""

import pytest

from harness.history.schema.reasons import Reason
from harness.plugins.applications.proxy import HANGING
from harness.spec import Spec
from tests.plugins.applications.checking.symptoms.scenario import (
    READONLY,
    Scenario,
    every,
    ns,
    outcome,
)


@pytest.fixture
def run(tmp_path):
    """A run in which n2 replaces n1 at 2 s."""
    run = Scenario(tmp_path)
    run.calls(every(0.2, 0.2, 2), run.connect(0.1), "SET k v")
    run.fault("endpoint-move", 2, 2.1)
    run.promote(2.05, "n2")
    return run


def stuck_verdict(run, recovered, end):
    if recovered < end:
        run.calls(every(0.2, recovered + 0.1, end), run.connect(recovered, "n2"), "SET k v")
    return run.verdicts(end, Spec(application="app", dns_ttl_s=5))["stuck"]


@pytest.mark.parametrize(
    ("until", "end", "expected"),
    [(7, 20, "passed"), (12, 20, "failed"), (20, 20, "failed"), (6, 6, "unknown")],
)
def test_an_address_may_be_cached_for_the_stated_time(run, until, end, expected):
    for time in every(0.2, 2.2, until):
        run.call(time + 0.01, connection := run.connect(time), "SET k v", READONLY)
        run.close(time + 0.02, connection)
    verdict = stuck_verdict(run, until, end)
    assert outcome(verdict) == expected
    assert ("cached the address" in verdict.why) == (expected == "failed")


@pytest.mark.parametrize(("victim", "fails"), [("n1", True), ("n2", False)])
def test_the_database_works_while_only_its_former_primary_is_down(run, victim, fails):
    run.fault("kill", 3, 20, node=victim)
    run.refuse(every(0.2, 3.1, 20))
    assert (outcome(stuck_verdict(run, 20, 20)) == "failed") is fails


def test_a_name_that_moves_back_within_the_cache_time_proves_nothing(run):
    run.calls(every(0.2, 2.2, 5), 1, "SET k v", READONLY)
    run.promote(5, "n1")
    run.calls(every(0.2, 5.1, 20), 1, "SET k v")
    assert outcome(stuck_verdict(run, 20, 20)) == "unknown"


def test_a_client_that_never_reconnects_is_not_said_to_cache(run):
    run.calls(every(0.2, 2.2, 20), 1, "SET k v", READONLY)
    verdict = stuck_verdict(run, 20, 20)
    assert outcome(verdict) == "failed"
    assert "cached" not in verdict.why


@pytest.mark.parametrize(
    ("process", "timeout", "until", "expected", "text"),
    [
        ("n1", 99, 30, "failed", "connect timeout is missing"),
        ("n1", 1, 30, "failed", "cached the address"),
        ("n1", 10, 12, "possible", "at least 9.9 s"),
        ("n1", 1, 7, "passed", ""),
        ("sentinel1", 99, 30, "unknown", "attempts to sentinel1 hung"),
        ("sentinel1", 1, 20, "passed", ""),
    ],
)
def test_unanswered_attempts(run, process, timeout, until, expected, text):
    for time in every(0.1, 2, until):
        run.refuse([time], f"{process}{HANGING}{ns((time - 2) % timeout)}")
    verdict = stuck_verdict(run, until, 30)
    assert outcome(verdict) == expected
    assert verdict.reasons == ((Reason.BLIND_SPOT,) if verdict.valid == "unknown" else ())
    assert text in verdict.why
