"""The options that require a check, and those that let a run with a failed check pass."""

import pytest

from harness.checkers.verdict import Verdict
from harness.errors import HistoryError
from harness.history.event_types.observations import BlindSpot
from harness.history.results import Results
from harness.judging import judge
from harness.judging.baseline import Gate, KnownFailure
from harness.spec import Spec
from harness.verdicts import CRASH, USAGE
from tests.support import judged_runs
from tests.support.application_results import results_of
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID, set_run
from tests.support.replicated_runs import change, decided, judge_with, returning

LOSSY = ELEMENTS[1:]
REQUEST = {"mine": "request=a"}
RESULTS = {VALID: True, INVALID: False, UNKNOWN: "unknown"}


def results_with(*, spec=None, **codes):
    """Return the results of a correct run with further checks, which have these exit codes."""
    checkers = {n: returning(Verdict(valid=RESULTS[code], why="")) for n, code in codes.items()}
    return judge_with(set_run(**spec or {}), checkers)


@pytest.mark.parametrize(
    ("a", "b", "expected"),
    [
        (VALID, VALID, (VALID,)),
        (VALID, UNKNOWN, (UNKNOWN, "b")),
        (UNKNOWN, INVALID, (INVALID, "b")),
        (INVALID, VALID, (INVALID, "a")),
    ],
)
def test_the_worst_required_check_decides(a, b, expected):
    results = results_with(a=a, b=b)
    assert decided(results) == expected
    assert (results.valid, results.verdict_exit_code) == (RESULTS[expected[0]], expected[0])


@pytest.mark.parametrize("code", [INVALID, UNKNOWN])
def test_a_measurement_counts_only_if_a_gate_names_it(code):
    measured = Verdict(valid=RESULTS[code], why="", judged=False)
    results = judge_with(set_run(), {"a": returning(measured)})
    assert decided(results) == decided(results.with_gate([])) == (VALID,)
    assert decided(results.with_gate(["a"])) == (code, "a")


@pytest.mark.parametrize(
    ("codes", "gate", "expected"),
    [
        ({"a": INVALID}, ("set",), (VALID,)),
        ({"a": INVALID}, ("set", "a"), (INVALID, "a")),
        ({}, ("a",), (UNKNOWN, "a")),
        ({"judged-keys": UNKNOWN}, ("set",), (UNKNOWN, "judged-keys")),
        ({"error-replies": UNKNOWN}, ("set",), (UNKNOWN, "error-replies")),
    ],
)
def test_a_gate_counts_its_checks_and_those_of_the_evidence(codes, gate, expected):
    assert decided(results_with(spec={"gate": gate}, **codes)) == expected


def test_a_gate_needs_coverage_but_no_evidence_that_is_only_measured():
    run = set_run(gate=("set",))
    measured = Verdict(valid="unknown", why="", judged=False)
    assert decided(judge_with(run, {"error-replies": returning(measured)})) == (VALID,)
    run.event(1000, BlindSpot(observation="logs", what="no logs"))
    assert decided(run.judge()) == (UNKNOWN, "coverage")


@pytest.mark.parametrize(
    ("a", "gate", "code"),
    [
        (INVALID, (), VALID),
        (VALID, (), INVALID),
        (UNKNOWN, (), UNKNOWN),
        (INVALID, ("a",), VALID),
        (INVALID, ("set",), INVALID),
    ],
)
def test_an_expected_violation_must_occur(a, gate, code):
    results = results_with(spec={"expect": "invalid", "gate": gate}, a=a)
    assert (results.exit_code, results.exit_codes()) == (code, {"expected-invalid": code})
    assert gate or results.verdict_exit_code == code


@pytest.mark.parametrize(("valid", "code"), [(True, VALID), (False, INVALID)])
def test_expect_does_not_apply_to_a_gate_on_the_application(valid, code):
    own = Verdict(valid=valid, why="", judged=False, of_application=True)
    results = judge_with(set_run(expect="invalid", gate=("a",)), {"a": returning(own)})
    assert results.exit_code == results.exit_codes()["a"] == code


@pytest.mark.parametrize("claims", [{}, {"a": Verdict(valid=True, why="")}])
def test_a_verdict_that_does_not_follow_from_the_checks_decides(claims):
    results = Results(valid=False, why="", expect="valid", claims=claims)
    assert decided(results) == (INVALID, "verdict")


@pytest.mark.parametrize(
    ("codes", "known", "allow_unknown", "code"),
    [
        ({"a": INVALID}, "a", False, VALID),
        ({"a": INVALID}, "b", False, INVALID),
        ({"a": INVALID}, "b", True, INVALID),
        ({"a": UNKNOWN}, "a", False, UNKNOWN),
        ({"a": UNKNOWN}, "b", True, VALID),
        ({"a": INVALID, "b": INVALID}, "a", False, INVALID),
        ({"a": INVALID, "b": INVALID}, "*", False, VALID),
        ({"a": INVALID, "b": UNKNOWN}, "a", False, UNKNOWN),
        ({"a": INVALID, "b": UNKNOWN}, "a", True, VALID),
    ],
)
def test_a_baseline_accepts_failures_and_allow_unknown_the_rest(codes, known, allow_unknown, code):
    record, results = set_run().record, results_with(**codes)
    gate = Gate(baseline=[KnownFailure(claim=known)], allow_unknown=allow_unknown)
    assert gate.outcome(record.spec, results).code == code
    applied = gate.applied_to(record, results)
    assert applied.allow_unknown == (allow_unknown and UNKNOWN in codes.values())
    assert {*applied.known} == {n for n in codes if codes[n] == INVALID and known in (n, "*")}


@pytest.fixture(scope="module")
def failed_results():
    return results_with(a=INVALID)


@pytest.mark.parametrize(
    ("entry", "spec", "code"),
    [
        ({"target": "red*"}, {}, VALID),
        ({"target": "memorydb"}, {}, INVALID),
        ({"workload": "set"}, {}, VALID),
        ({"workload": "queue"}, {}, INVALID),
        ({"variant": "a[1]?*"}, {"variant": "a[1]? b"}, VALID),
        ({"variant": "a?"}, {"variant": "ab"}, INVALID),
        ({"variant": "a"}, {}, INVALID),
        ({"nemesis": "pause,kill"}, {"nemesis": "kill,pause"}, VALID),
        ({"nemesis": "kill"}, {"nemesis": "kill,pause"}, INVALID),
        ({"nemesis": "pause,kill"}, {"nemesis": "kill"}, INVALID),
        ({"nemesis": "kill*"}, {"nemesis": "kill,pause"}, VALID),
        ({"nemesis": "kill"}, {"nemesis": "kill:victim=primary"}, VALID),
        ({"nemesis": "kill:victim=primary"}, {"nemesis": "kill:victim=primary"}, VALID),
        ({"nemesis": "kill:victim=primary"}, {"nemesis": "kill:victim=n2"}, INVALID),
        ({"nemesis": "kill:victim=primary"}, {"nemesis": "kill"}, INVALID),
        ({}, None, VALID),  # a history file
        ({"target": "redis"}, None, INVALID),
        ({"workload": "set"}, None, INVALID),
        ({"nemesis": "kill"}, None, INVALID),
        ({"variant": "a"}, None, INVALID),
    ],
)
def test_a_baseline_entry_applies_only_to_the_runs_that_it_names(entry, spec, code, failed_results):
    spec = None if spec is None else judged_runs.HandMadeRun(**spec).record.spec
    gate = Gate(baseline=[KnownFailure(claim="a", **entry)])
    assert gate.outcome(spec, failed_results).code == code


def test_a_baseline_does_not_accept_the_absence_of_an_expected_violation():
    results = results_with(spec={"expect": "invalid"})
    assert Gate(baseline=[KnownFailure(claim="*")]).outcome(None, results).code == INVALID


@pytest.mark.parametrize(
    ("final", "spec", "expected"),
    [
        (LOSSY, {}, (INVALID, "linearizable", "set")),
        (LOSSY, {"max_loss_s": 100}, (VALID,)),
        ([], {"max_loss_s": 0.01}, (INVALID, "loss")),
        (LOSSY, {"max_loss_s": 100, "consistency": "linearizable"}, (INVALID, "linearizable")),
        (ELEMENTS, {"max_p99_s": 1e-6}, (INVALID, "performance")),
        (ELEMENTS, {"require_ok": 1000}, (UNKNOWN, "coverage")),
        (ELEMENTS, {"require_faults": {"kill": 1}}, (UNKNOWN, "coverage")),
    ],
)
def test_options_require_and_waive_checks(final, spec, expected):
    assert decided(set_run(final, **spec).judge()) == expected


@pytest.mark.parametrize(
    ("spec", "check"),
    [
        ({"consistency": "linearizable"}, "linearizable"),
        ({"max_loss_s": 0}, "loss"),
        ({"max_unavailable_s": 100}, "availability"),
        ({"max_recovery_s": 100}, "recovers"),
        ({"max_degraded_s": 100, "fault_commands": REQUEST}, "redundancy"),
        ({"max_p99_s": 100}, "performance"),
        ({"require_ok": 1}, "coverage"),
        ({"require_faults": {"kill": 1}}, "coverage"),
    ],
)
def test_each_option_requests_its_check(spec, check):
    assert list(set_run(**spec).judge().requirements.requested) == [check]


@pytest.mark.parametrize(("promises", "is_required"), [([], False), (["replica-prefixes"], True)])
def test_a_promise_of_the_target_requires_its_check(promises, is_required):
    run = judged_runs.HandMadeRun(workload="replica-reads")
    change(run, "asked", promises=promises)
    run.finish()
    assert ("replica-prefixes" in run.judge().requirements.guaranteed) == is_required


def test_a_requested_check_that_did_not_run_is_unknown():
    run = set_run(max_degraded_s=100, fault_commands=REQUEST)
    assert decided(run.judge()) == (UNKNOWN, "redundancy")


@pytest.mark.parametrize(
    ("write_concern", "promises", "guaranteed"),
    [
        ("none", [], "linearizable"),
        ("wait=1", [], "acknowledged"),
        ("wait=1", ["fenced"], "linearizable"),
    ],
)
def test_a_write_concern_replaces_linearizability(write_concern, promises, guaranteed):
    run = judged_runs.HandMadeRun(workload="register", write_concern=write_concern)
    change(run, "asked", promises=promises)
    run.finish()
    required = run.judge().requirements
    assert {"linearizable", "acknowledged"}.intersection(required.guaranteed) == {guaranteed}
    assert bool(required.tolerated) == (guaranteed == "acknowledged")


@pytest.mark.parametrize(
    ("nemesis", "expected"), [("kill", (UNKNOWN, "coverage")), ("all", (VALID,))]
)
def test_a_requested_fault_that_did_not_fit_leaves_the_run_unknown(nemesis, expected):
    run = set_run(nemesis=nemesis)
    run.fault("pause", 1000, 2000, node="n2")
    change(run, no_room=["kill"])
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("effective", "expected"), [(True, (VALID,)), (False, (UNKNOWN, "coverage"))]
)
def test_a_planned_fault_needs_an_effect(effective, expected):
    run = set_run()
    run.fault("pause", 1000, 2000, node="n2", effective=effective)
    assert decided(run.judge()) == expected


class Raising:
    def __init__(self, error):
        self._error = error

    def check(self, recorded):
        raise self._error


@pytest.fixture
def collecting_errors(monkeypatch):
    monkeypatch.setattr(judged_runs, "judge", lambda *run: judge.judge(*run, errors=[]))


@pytest.mark.usefixtures("collecting_errors")
@pytest.mark.parametrize("checker", [Raising(KeyError("a bug")), returning(True)])
@pytest.mark.parametrize("spec", [{}, {"gate": ("set",)}, {"expect": "invalid"}])
def test_nothing_excuses_an_exception_in_a_checker(checker, spec):
    results = judge_with(set_run(**spec), {"a": checker})
    gate = Gate(baseline=[KnownFailure(claim="*")], allow_unknown=True)
    assert results.valid == "unknown"
    assert gate.outcome(None, results).code == results.exit_codes()["a"] in (USAGE, CRASH)


@pytest.mark.usefixtures("collecting_errors")
def test_a_damaged_history_has_no_verdict():
    with pytest.raises(HistoryError):
        judge_with(set_run(), {"a": Raising(HistoryError("a line is missing"))})


@pytest.mark.parametrize(
    ("valid", "evidence", "code"),
    [
        (True, {}, VALID),
        (True, {"untested": "no connection broke"}, UNKNOWN),
        (True, {"untested": "no connection broke", "possible": ["a retry"]}, INVALID),
        ("unknown", {"possible": ["a retry"]}, INVALID),
        (False, {"untested": "no connection broke"}, INVALID),
    ],
)
def test_fail_on_needs_a_run_that_could_have_warned(valid, evidence, code):
    own = Verdict(valid=valid, why="", evidence=evidence, judged=False, of_application=True)
    spec = Spec(application="app", fail_on=("sent-again",))
    results = results_of(spec, True, **{"sent-again": own})
    assert results.exit_code == results.application_exit_code == code
