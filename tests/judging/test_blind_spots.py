"""A blind spot makes exactly those passed checks unknown that rely on its kind of observation."""

from types import SimpleNamespace

import pytest

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import (
    LOGS,
    OBSERVATIONS,
    OPERATIONS,
    TIMING,
    BlindSpot,
)
from harness.history.results import Results, StrictResult
from harness.history.schema.reasons import Reason
from harness.judging.blind_spots import apply_blind_spots
from harness.plugins.applications.checking.connections import RetriedWritesChecker
from harness.plugins.applications.checking.result import with_application_result
from harness.plugins.applications.checking.symptoms.continuity import ConnectionLeak
from harness.spec import Spec
from tests.support.exploration import amount, random_for
from tests.support.timelines import timeline


def apply(checker, valid, *spots):
    recorded = timeline(*((0, spot) for spot in spots))
    verdicts, warnings = apply_blind_spots(
        {"c": Verdict(valid=valid, why="")}, {"c": checker}, recorded
    )
    return verdicts["c"], warnings


def test_only_a_pass_changes_and_every_blind_spot_is_reported():
    rng, kinds = random_for("blind spots"), sorted(OBSERVATIONS - {TIMING})
    for _ in range(amount(200)):
        needed, missing = (rng.sample(kinds, rng.randrange(4)) for _ in range(2))
        valid = rng.choice([True, False, UNKNOWN])
        spots = [BlindSpot(observation=kind, what=f"no {kind}") for kind in missing]
        verdict, warnings = apply(SimpleNamespace(relies_on=needed), valid, *spots)
        assert verdict.valid == (UNKNOWN if valid and {*needed} & {*missing} else valid)
        assert verdict.reasons == ((Reason.BLIND_SPOT,) if verdict.valid != valid else ())
        assert all(spot.what in verdict.why or spot.what in warnings for spot in spots)


def test_a_checker_without_a_declaration_fails_closed():
    for kind, expected in ((OPERATIONS, UNKNOWN), ("of a later release", UNKNOWN), (LOGS, True)):
        assert apply(object(), True, BlindSpot(observation=kind, what=""))[0].valid == expected


def test_a_checker_can_ignore_an_interval():
    checker = SimpleNamespace(could_hide=lambda spot, recorded: spot.until > 5)
    for until, expected in ((5, True), (6, UNKNOWN)):
        spot = BlindSpot(observation=OPERATIONS, what="", until=until)
        assert apply(checker, True, spot)[0].valid == expected


def test_a_passed_measurement_is_unknown_only_once_it_is_required():
    recorded = timeline((0, BlindSpot(observation=OPERATIONS, what="a gap")))
    unknown = StrictResult(valid=UNKNOWN, why="a gap", reasons=(Reason.BLIND_SPOT,))
    failed = StrictResult(valid=False, why="")
    for strict, expected in ((None, unknown), (failed, failed)):
        measured = Verdict(valid=True, why="fine", judged=False, strict=strict)
        verdicts, warnings = apply_blind_spots({"c": measured}, {"c": object()}, recorded)
        assert verdicts["c"] == Verdict(valid=True, why="fine", judged=False, strict=expected)
        assert warnings == ["a gap"]


@pytest.mark.parametrize("checker", [RetriedWritesChecker, ConnectionLeak])
@pytest.mark.parametrize(
    ("fail_on", "possible", "code"), [((), [], 0), (("c",), [], 2), (("c",), ["a finding"], 1)]
)
def test_a_check_that_only_warns_needs_evidence_under_fail_on(checker, fail_on, possible, code):
    recorded = timeline((0, BlindSpot(observation=OPERATIONS, what="a gap")))
    evidence = {"possible": possible}
    passed = Verdict(valid=True, why="", judged=False, of_application=True, evidence=evidence)
    claims, _ = apply_blind_spots({"c": passed}, {"c": checker()}, recorded)
    results = Results(valid=True, why="", expect="valid", claims=claims)
    spec = Spec(application="app", application_must_pass=True, fail_on=fail_on)
    assert with_application_result(results, spec).exit_code == code
