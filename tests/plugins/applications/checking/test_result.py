"""The application's result, and its effect on the headline and the exit code."""

import itertools

import msgspec
import pytest

from harness.errors import UsageError
from harness.history import History
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.judging.baseline import Gate, KnownFailure
from harness.judging.headline import MAX_HEADLINE_CHARS, with_headlines
from harness.plugins.applications.checking.result import with_application_result
from harness.plugins.applications.client_kind import check_fail_on
from harness.spec import APPLICATION, Spec
from harness.verdicts import UNKNOWN
from harness.violations.checks import checks_that_warn
from tests.conftest import ROOT
from tests.support.application_results import GUIDE, client_check, exit_check, results_of
from tests.support.exploration import random_for, seeds

VALUES = (True, False, UNKNOWN)
REQUIRED = Spec(application="app", application_must_pass=True)


@pytest.mark.parametrize(
    ("repeat_s", "ended", "result", "code"),
    [
        (None, {"code": 0, "runs": 1}, "passed", 0),
        (None, {"code": 3, "runs": 1, "failed": 1}, "failed", 1),
        (None, {"code": -9, "runs": 1, "failed": 1}, "failed", 1),
        (None, {"stopped": True, "unfinished_s": 60}, "unknown", 2),
        (60, {"stopped": True, "unfinished_s": 60}, "stopped", 0),
        (60, {"code": 0, "runs": 9, "longest_s": 7, "unfinished_s": 6}, "passed", 0),
        (60, {"code": 0, "runs": 2, "longest_s": 7, "unfinished_s": 46}, "stopped", 0),
        (60, {"code": 1, "runs": 9, "failed": 1, "stopped": True}, "failed", 1),
    ],
)
def test_result_follows_from_how_the_program_ended(repeat_s, ended, result, code):
    results = results_of(REQUIRED, True, application=exit_check(repeat_s, **ended))
    assert (results.valid, results.application.result, results.exit_code) == (True, result, code)
    assert ("passed" in results.headline) == (code == 0)
    may_hang = result == "stopped" and "runs" in ended
    assert ["last run hung" in each for each in results.warnings] == [True] * may_hang


@pytest.mark.parametrize("valid", [True, UNKNOWN])
def test_a_warning_fails_and_is_accepted_by_its_id(valid):
    checks = {"stalled": client_check(valid, "why", "possible: idle"), "stuck": client_check(True)}
    spec = Spec(application="app", fail_on=("stalled", "stuck"))
    results = results_of(spec, True, **checks)
    assert (results.valid, results.exit_code, results.warnings) == (True, 1, [])
    assert results.application.checks == ["stalled"]
    assert "--fail-on stalled" in results.application.why
    for accepted, code in ("stalled", 0), ("stuck", 1):
        assert Gate(baseline=[KnownFailure(claim=accepted)]).outcome(spec, results).code == code


def test_other_warnings_pass_and_keep_their_baseline_entry():
    spec = Spec(application="app", fail_on=("stuck",))
    checks = {"stalled": client_check(True, "why", "possible: idle")}
    results = results_of(spec, True, stuck=client_check(True, "why"), **checks)
    outcome = Gate(baseline=[KnownFailure(claim="stalled")]).outcome(spec, results)
    assert (outcome.code, outcome.notes) == (0, [])
    assert results_of(spec, True, **checks).exit_codes()["stuck"] == 2  # it did not run


def test_fail_on_is_validated():
    with pytest.raises(UsageError, match="did you mean 'sent-again'"):
        check_fail_on(Spec(application="app", fail_on=("send-again",)))
    with pytest.raises(UsageError, match="--fail-on requires --application"):
        Spec(fail_on=("stalled",))


def test_output_of_a_stopped_program_is_labelled_or_omitted():
    assert exit_check(stopped=True, output=["error"]).why.endswith("; last output: error")
    assert "error" not in exit_check(60, stopped=True, output=["error"]).why


def test_exit_code_for_every_combination_of_results_and_options():
    flags = (False, True)
    for verdict, own, required, expects_invalid, allow_unknown, known in itertools.product(
        VALUES, VALUES, flags, flags, flags, (None, "stalled", "kept-writes")
    ):
        expect = "invalid" if expects_invalid else "valid"
        spec = Spec(application="app", application_must_pass=required, expect=expect)
        results = results_of(spec, verdict, stalled=client_check(own))
        baseline = [KnownFailure(claim=known)] if known else []
        outcome = Gate(allow_unknown=allow_unknown, baseline=baseline).outcome(spec, results)
        forgiven = None if expects_invalid else known
        fails = (verdict is expects_invalid and forgiven != "kept-writes") or (
            required and own is False and forgiven != "stalled"
        )
        undecided = verdict == UNKNOWN or (required and own == UNKNOWN)
        assert outcome.code == (1 if fails else 2 if undecided and not allow_unknown else 0)
        assert results.valid == verdict
        assert not outcome.absent


@pytest.mark.parametrize("seed", seeds(20))
def test_result_is_the_worst_check_and_the_headline_names_its_symptom(seed):
    rng = random_for(seed)
    checks = {
        name: client_check(
            rng.choice([True, *VALUES]),
            f"{name} symptom " + "x" * rng.choice([0, 60, 400]),
            *[f"possible: {name}"] * rng.randrange(2),
        )
        for name in rng.sample([APPLICATION, "stalled", "stuck", "resubscribed"], rng.randint(1, 4))
    }
    results = results_of(REQUIRED, rng.choice(VALUES), **checks)
    application = results.application
    found = [check.valid for check in checks.values()]
    assert application.valid == next(each for each in (False, UNKNOWN, True) if each in found)
    severity = [True, UNKNOWN, False].index
    if severity(application.valid) <= severity(results.valid):
        sentences = ["About the database", application.headline]
    elif results.valid is True:
        sentences = [application.headline, "The database is valid: about the database"]
    else:
        sentences = [application.headline, "About the database"]
    assert results.headline == ". ".join(sentences)
    assert len(application.headline) < MAX_HEADLINE_CHARS
    if application.valid is not True:
        worst = [name for name, check in checks.items() if check.valid == application.valid]
        first = next((name for name in worst if name != APPLICATION), APPLICATION)
        assert f": {first} symptom" in application.headline
    possible = [f"{text} [{n}]" for n in checks for text in checks[n].evidence["possible"]]
    assert results.warnings == [f"{text} (see {GUIDE})" for text in possible]
    assert msgspec.json.decode(msgspec.json.encode(results), type=Results) == results


def test_library_that_duplicates_a_call_fails_and_can_be_expected_to():
    spec = Spec(driver="redis-py", application_must_pass=True, expect="invalid")
    twice = Verdict(valid=False, why="a call took effect twice")
    results = results_of(spec, False, driver=twice, callers=client_check(True))
    assert results.headline == "About the database. The client library failed"
    assert (results.application.checks, results.exit_code) == (["driver"], 0)


def test_result_without_any_check_is_absent_or_unknown_if_required():
    assert results_of(Spec(), True).application is None
    assert results_of(Spec(workload=APPLICATION), True).application is None
    required = results_of(Spec(workload=APPLICATION, application_must_pass=True), True)
    assert (required.application.result, required.exit_code) == ("unknown", 2)


@pytest.mark.parametrize(
    ("name", "evidence", "headline"),
    [
        ("loss", {}, "No violations found"),
        ("loss", {"lost": 1200}, "1,200 lost writes were tolerated; no other violations found"),
        ("kept-writes", {"tolerated": 1}, "1 lost write was tolerated; no other violations found"),
        (
            "kept-writes",
            {"tolerated": 2, "lost_unconfirmed": 3},
            "2 lost writes were tolerated and 3 unconfirmed writes were lost; "
            "no other violations found",
        ),
    ],
)
def test_headline_of_a_valid_run_admits_lost_writes(name, evidence, headline):
    claims = {name: Verdict(valid=True, why="", evidence=evidence)}
    results = Results(valid=True, why="", expect="valid", claims=claims)
    results = with_application_result(with_headlines(results, Recorded(History())), Spec())
    assert results.headline == headline


@pytest.mark.parametrize("page", ["application-reference.md", "checks.md"])
def test_the_reference_lists_every_check_that_can_warn(page):
    text = (ROOT / "docs/reference" / page).read_text()
    assert [name for name in {*checks_that_warn()} - {APPLICATION} if f"`{name}`" not in text] == []
