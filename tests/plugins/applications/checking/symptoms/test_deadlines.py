"""How --max-recovery changes the client-side checks that rest on a deadline."""

import pytest

from harness.redis.resp import encode
from harness.spec import Spec
from tests.plugins.applications.checking.symptoms.scenario import (
    JOB,
    NULL,
    ONE,
    READONLY,
    Scenario,
    every,
    outcome,
)

pytestmark = pytest.mark.slow

END, STEP = 32, 0.25


def stalled(run, until):
    consumer = run.connect(0)
    run.calls(every(0.1, 0.01, 2), consumer, "LPOP q", NULL)
    run.fault("reset", 2, drops=[consumer])
    run.calls(every(STEP, 2.1, END), run.connect(2.05), "RPUSH q job", ONE)
    run.calls(every(STEP, until, END), run.connect(until - 0.01), "LPOP q", JOB)


def resubscribed(run, until):
    first, second = run.connect(0), run.connect(until - 0.01)
    confirmation = encode([b"subscribe", b"news", 1])
    run.call(0.01, first, "SUBSCRIBE news", confirmation)
    run.fault("reset", 2, drops=[first])
    run.calls(every(STEP, 2.1, until), run.connect(2.05), "PUBLISH news hi", ONE)
    if until < END:
        run.call(until, second, "SUBSCRIBE news", confirmation)


def stale_primary(run, until, reply=ONE):
    run.connect(0, "sentinel1")
    old = run.connect(0)
    run.calls(every(STEP, 0.1, 2), old, "INCR a", ONE)
    run.fault("endpoint-move", 2)
    run.promote(2, "n2")
    run.calls(every(STEP, 2.1, until), old, "INCR a", reply)
    run.calls(every(STEP, until, END), run.connect(until - 0.01, "n2"), "INCR a", ONE)


def stuck(run, until):
    stale_primary(run, until, READONLY)


@pytest.mark.parametrize("symptom", [stalled, resubscribed, stale_primary, stuck])
@pytest.mark.parametrize(
    ("until", "expected"),
    [
        (4, "passed passed passed passed passed"),
        (17, "failed failed failed possible possible"),
        (27, "failed failed failed failed possible"),
        (END, "failed failed failed failed unknown"),
    ],
)
def test_a_symptom_passes_only_if_it_ends_within_the_deadline(tmp_path, symptom, until, expected):
    run, name = Scenario(tmp_path), symptom.__name__.replace("_", "-")
    symptom(run, until)
    for limit, result in zip([None, 1, 12, 20, 60], expected.split(), strict=True):
        verdict = run.verdicts(END, spec=Spec(max_recovery_s=limit))[name]
        assert outcome(verdict) == result, (limit, verdict.why)
        if result != "passed":
            assert verdict.basis == verdict.evidence["symptoms"][0]["basis"] == "deadline"
            assert "--max-recovery" in verdict.why
            assert limit in (None, 1) or f" {limit} s" in verdict.why


def test_a_long_symptom_that_ended_does_not_hide_a_short_open_symptom(tmp_path):
    run = Scenario(tmp_path)
    stuck(run, 17)
    run.calls(every(STEP, END, END + 6), other := run.connect(0), "DEL b", READONLY)
    run.call(1, other, "DEL b", ONE)
    assert outcome(run.verdicts(END + 6, spec=Spec(max_recovery_s=60))["stuck"]) == "unknown"
