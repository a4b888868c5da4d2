"""Coverage, the composition of verdicts, exit codes, JUnit, availability, and performance."""

import sys
from itertools import product
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from harness import Spec, pipeline, plan_run
from harness.checkers.coverage import Coverage
from harness.checkers.health.availability import Availability
from harness.checkers.health.performance import Performance, series
from harness.checkers.verdict import UNKNOWN, Verdict, worst
from harness.errors import UsageError
from harness.history import NEMESIS, History, Op
from harness.history.events import FaultBegan, FaultEnded, operations
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.report.junit import Suite, write_junit
from harness.verdicts import worst_code
from tests.support.check_history import judge
from tests.support.history_builders import make_run_record, sequential_history

SECOND = 1_000_000_000


@pytest.mark.parametrize(("a", "b"), list(product([True, False, UNKNOWN], repeat=2)))
def test_false_outranks_unknown_outranks_true(a, b) -> None:
    order = [False, UNKNOWN, True]
    assert worst([a, b]) == order[min(order.index(a), order.index(b))]


def test_worst_of_no_verdicts_is_unknown() -> None:
    assert worst([]) == UNKNOWN


def test_exit_code_1_outranks_2_outranks_0() -> None:
    assert worst_code([0, 2, 1, 0]) == 1
    assert worst_code([0, 2, 0]) == 2
    assert worst_code([0]) == 0


def make_history(*ops: tuple) -> Recorded:
    return Recorded(History(Op(i, i * SECOND, *op) for i, op in enumerate(ops)))


def reads(n: int) -> list[tuple]:
    return [op for i in range(n) for op in (("invoke", i, "read"), ("ok", i, "read"))]


def fault_events(
    name: str, effective: bool, number: int = 0, skipped: str | None = None
) -> list[tuple]:
    events = [
        FaultBegan(fault=name, number=number, did={"node": "n1"}, skipped=skipped),
        FaultEnded(fault=name, number=number, effective=effective),
    ]
    return [
        (op.type, op.process, op.f, op.value)
        for event in (events if skipped is None else events[:1])
        for op in operations(event, None, 0, 0)
    ]


END = [("invoke", NEMESIS, "end"), ("info", NEMESIS, "end")]


def check_coverage(*ops: tuple, minimum=None, end=True, **options) -> Verdict:
    checker = Coverage(minimum=minimum or {}, **{"faults": (), "final": False, **options})
    return checker.check(make_history(*ops, *(END if end else [])))


def test_coverage_is_valid_with_enough_successes_and_effective_faults() -> None:
    verdict = check_coverage(
        *reads(3), *fault_events("kill", True), minimum={"read": 3}, faults=["kill"]
    )
    assert verdict.valid is True
    assert verdict.evidence["faults"] == {
        "kill": {"injected": 1, "skipped": 0, "failed": 0, "effective": 1}
    }


@pytest.mark.parametrize(
    ("ops", "options", "why", "code"),
    [
        (
            reads(2),
            {"minimum": {"read": 3}},
            ("only 2 read operations succeeded (a verdict needs 3)"),
            Reason.TOO_FEW_OPERATIONS,
        ),
        ([], {"minimum": {"read": 1}}, "no read operation succeeded", Reason.TOO_FEW_OPERATIONS),
        (
            fault_events("kill", False),
            {"faults": ["kill"]},
            "kill had no effect (1 injected)",
            Reason.INEFFECTIVE_FAULTS,
        ),
        ([], {"faults": ["pause"]}, "pause had no effect (0 injected)", Reason.INEFFECTIVE_FAULTS),
        (  # reports why healing failed, not why another kill was skipped
            [
                *fault_events("kill", False, 1, skipped="no node is running"),
                *fault_events("kill", False, 2)[:2],
                ("invoke", NEMESIS, "stop-kill", {"number": 2}),
                ("info", NEMESIS, "stop-kill", {"number": 2}, "n1 does not start"),
            ],
            {"faults": ["kill"]},
            "(1 injected, 1 skipped): n1 does not start",
            Reason.INEFFECTIVE_FAULTS,
        ),
        (
            fault_events("kill", False, skipped="no node is running"),
            {"faults": ["kill"]},
            "kill had no effect (0 injected, 1 skipped): no node is running",
            Reason.INEFFECTIVE_FAULTS,
        ),
        (reads(1), {"final": True}, "ended before the final reads", Reason.NO_FINAL_READS),
        (reads(1), {"end": False}, "the run did not complete", Reason.INCOMPLETE_RUN),
        (
            [("invoke", NEMESIS, "settle"), ("info", NEMESIS, "settle", None, "n2 is not up")],
            {},
            "stopped waiting for it to recover: n2 is not up",
            Reason.NOT_RECOVERED,
        ),
        (
            [("invoke", 0, "read"), ("ok", 0, "read", 1, None, "n2", "replica")],
            {"minimum": {"read": 1}},
            "no read operation succeeded",
            Reason.TOO_FEW_OPERATIONS,
        ),
        (
            [("invoke", NEMESIS, "final"), ("info", NEMESIS, "final"), *reads(3)],
            {"minimum": {"read": 1}},
            "no read operation succeeded",
            Reason.TOO_FEW_OPERATIONS,
        ),
        (
            [
                ("invoke", NEMESIS, "final"),
                ("info", NEMESIS, "final"),
                ("invoke", 0, "read", ["k", None]),
                ("fail", 0, "read", ["k", None]),
            ],
            {"final": True},
            "no final read succeeded for 1 key",
            Reason.NO_FINAL_READS,
        ),
        (
            [
                (
                    "invoke",
                    NEMESIS,
                    "exit",
                    {"process": "n2", "what": "ended by itself with code 1"},
                ),
                ("info", NEMESIS, "exit", {"process": "n2", "what": "ended by itself with code 1"}),
            ],
            {},
            "n2 ended by itself with code 1",
            Reason.SERVER_ERROR,
        ),
    ],
)
def test_a_run_without_coverage_is_unknown(ops, options, why, code) -> None:
    verdict = check_coverage(*ops, **options)
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (code,)
    assert why in verdict.why


def reads_with_errors(*errors: str | None) -> list[tuple]:
    """Return one read for each error. A read whose error is None succeeds."""
    return [
        op
        for i, error in enumerate(errors)
        for op in (("invoke", i, "read"), ("fail" if error else "ok", i, "read", None, error))
    ]


def test_an_unknown_run_names_its_most_frequent_error() -> None:
    """Errors that differ only in a port number count as the same error."""
    errors = ["connect: port 1", "timeout", "timeout", "connect: port 25", "connect: port 3", None]
    for options in ({"minimum": {"read": 2}}, {"min_ok": 2}):
        why = check_coverage(*reads_with_errors(*errors), **options).why
        assert why.startswith("only 1 ")
        assert why.endswith(": 3 of 6 attempts ended with: connect: port 1")
    final = [
        ("invoke", NEMESIS, "final"),
        ("info", NEMESIS, "final"),
        ("invoke", 0, "read", ["k", None]),
        ("fail", 0, "read", ["k", None], "no primary"),
    ]
    assert (
        "for 1 key: 1 of 1 attempt ended with: no primary" in check_coverage(*final, final=True).why
    )


def test_too_few_attempts_are_reported_once() -> None:
    why = check_coverage(*reads(2), minimum={"read": 3, "write": 1}).why
    assert why.startswith(
        "only 2 read operations succeeded (a verdict needs 3), no write operation succeeded (a "
        "verdict needs 1)"
    )
    assert why.count("no more operations were attempted") == 1


def test_the_measurements_of_an_ineffective_fault_are_reported() -> None:
    probe = FaultEnded(fault="away", effect={"probe": "`ping` took more than 9 s"})
    began = operations(FaultBegan(fault="away"), None, 0, 0)
    ops = [(o.type, o.process, o.f, o.value) for o in (*began, *operations(probe, None, 0, 0))]
    why = check_coverage(*ops, faults=["away"]).why
    assert why == "the fault away had no effect (1 injected): the probe `ping` took more than 9 s"


def test_one_effective_fault_of_a_kind_is_enough() -> None:
    ops = [*fault_events("kill", False, 1), *fault_events("kill", True, 2)]
    assert check_coverage(*ops, faults=["kill"]).valid is True


def test_a_random_fault_kind_that_was_always_skipped_does_not_matter() -> None:
    skipped = fault_events("kill", False, 1, skipped="no node is running")
    pause, kinds = fault_events("pause", True, 2), ["kill", "pause"]
    assert check_coverage(*skipped, *pause, faults=kinds, random_faults=True).valid is True
    assert check_coverage(*skipped, *pause, faults=kinds).valid == UNKNOWN
    assert check_coverage(*skipped, faults=["kill"], random_faults=True).valid == UNKNOWN
    assert (
        check_coverage(*fault_events("kill", False), *pause, faults=kinds, random_faults=True).valid
        == UNKNOWN
    )


def test_a_fault_that_could_not_be_injected_is_counted_as_failed() -> None:
    broke = [
        ("invoke", NEMESIS, "start-kill", {"number": 1}),
        ("info", NEMESIS, "start-kill", None, "EnvironmentFailed: no"),
    ]
    verdict = check_coverage(*broke, faults=["kill"])
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.INEFFECTIVE_FAULTS,)
    assert "kill had no effect (0 injected, 1 failed)" in verdict.why


def test_the_end_of_a_fault_is_not_matched_to_a_skipped_one() -> None:
    ops = [
        *fault_events("kill", False, 1, skipped="no node is running"),
        *fault_events("kill", True, 2),
        *fault_events("kill", False, 3),
    ]
    verdict = check_coverage(*ops, faults=["kill"])
    assert verdict.valid is True
    assert verdict.evidence["faults"]["kill"] == {
        "injected": 2,
        "skipped": 1,
        "failed": 0,
        "effective": 1,
    }
    spans = make_history(*ops).events.faults()
    assert [(b.what.number, e and e.what.number) for b, e in spans] == [(1, None), (2, 2), (3, 3)]


def test_unclassified_errors_are_counted() -> None:
    verdict = check_coverage(("invoke", 0, "read"), ("info", 0, "read", None, "unclassified: odd"))
    assert verdict.evidence["unclassified_errors"] == 1


def test_availability_measures_windows_and_recoveries() -> None:
    ops = [
        ("invoke", 0, "read"),
        ("ok", 0, "read"),
        ("invoke", 0, "read"),
        ("fail", 0, "read"),
        ("invoke", NEMESIS, "start-kill"),
        ("info", NEMESIS, "start-kill"),
        ("invoke", NEMESIS, "stop-kill"),
        ("info", NEMESIS, "stop-kill"),
        ("invoke", 0, "read"),
        ("ok", 0, "read"),
        ("invoke", NEMESIS, "heal"),
        ("info", NEMESIS, "heal"),
    ]
    verdict = Availability().check(make_history(*ops))
    # The window starts at the first failed attempt, not at the last success.
    assert verdict.evidence["windows"][1] == {"from": 2 * SECOND, "to": 9 * SECOND}
    assert verdict.evidence["recoveries"] == [{"after": "kill", "time": 6 * SECOND, "ms": 3000.0}]


def test_performance_measures_successful_operations() -> None:
    verdict = Performance().check(make_history(*reads(4)))
    assert verdict.evidence["latency_ms"]["read"]["p50"] == 1000.0
    time_series = series(make_history(*reads(4)).pairs, buckets=4)
    assert sum(time_series["rate"]["ok"].values()) * time_series["width_s"] == pytest.approx(4)


def test_the_rate_does_not_count_the_time_of_healing() -> None:
    healed = [("invoke", NEMESIS, "heal"), ("info", NEMESIS, "heal")]
    verdict = Performance().check(make_history(*reads(4), *healed, *reads(20)))
    assert verdict.evidence["ops_per_s"] == pytest.approx(4 / 8, abs=0.1)


@pytest.mark.parametrize("lost", [True, False])
def test_volatile_settings_explain_only_data_loss(lost: bool) -> None:
    """Running without persistence does not explain a replica that never resumes replication."""
    rows = [("add", "ok", [1, 7], [1, 7])]
    recorded = sequential_history(*rows, final=[(1, [] if lost else [7])])
    acknowledged = recorded.history[1].time
    killed = operations(FaultBegan(fault="kill", did={"node": "n1"}), None, 0, acknowledged)
    restarted = operations(FaultEnded(fault="kill"), None, 0, acknowledged + 1)
    ops = sorted([*recorded.history, *killed, *restarted], key=lambda op: op.time)
    recorded = Recorded(History([replace(op, index=i) for i, op in enumerate(ops)]))
    at = len(recorded.history)
    for type, error in (("invoke", None), ("info", "n3 does not follow")):
        waited = {"waited_ms": 70_000}
        recorded.history.append(Op(at, at * SECOND, type, NEMESIS, "settle", waited, error))
    run_record = replace(make_run_record(), faults=["kill"], volatile="it runs without persistence")
    checked = judge(Recorded(recorded.history, run_record), run_record)
    assert checked.valid is False
    assert checked.by_settings is lost
    assert (
        checked.why.startswith("the target's settings allow data loss when a node is killed: set: ")
        is lost
    )
    assert ("recovers: the database did not recover" in checked.why) is not lost


def make_results(valid, expect="valid") -> Results:
    witnesses = [{"sentence": "gone", "words": ["w 1", "r 1"]}] if valid is False else []
    claim = Verdict(valid=valid, why="because \x00 <b>", evidence={"witnesses": witnesses})
    measured = Verdict(valid=False, why="stale", judged=False)
    return Results(valid=valid, why="why", expect=expect, claims={"c": claim, "m": measured})


@pytest.mark.parametrize(
    ("valid", "expect", "code"),
    [
        (True, "valid", 0),
        (False, "valid", 1),
        (UNKNOWN, "valid", 2),
        (True, "invalid", 1),
        (False, "invalid", 0),
        (UNKNOWN, "invalid", 2),
    ],
)
def test_exit_code_depends_on_the_verdict_and_the_expected_verdict(valid, expect, code) -> None:
    assert make_results(valid, expect).exit_code == code


@pytest.mark.parametrize(
    ("made", "failures", "errors"),
    [
        (make_results(True), 0, 0),
        (make_results(False), 1, 0),
        (make_results(UNKNOWN), 0, 1),
        (make_results(False, "invalid"), 0, 0),
        (make_results(True, "invalid"), 1, 0),
    ],
)
def test_junit_has_a_case_per_claim(tmp_path: Path, made, failures, errors) -> None:
    write_junit(tmp_path / "j.xml", [Suite(name="a", results=made)])
    suite = ET.parse(tmp_path / "j.xml").getroot()[0]
    assert (suite.get("failures"), suite.get("errors")) == (str(failures), str(errors))
    assert suite.get("tests") == str(len(suite.findall("testcase"))) == "1"


def test_junit_failures_carry_the_witness(tmp_path: Path) -> None:
    write_junit(tmp_path / "j.xml", [Suite(name="a", results=make_results(False))])
    text = ET.parse(tmp_path / "j.xml").getroot().findtext(".//failure")
    assert text is not None
    assert text.splitlines()[-3:] == ["gone", "w 1", "r 1"]


@pytest.mark.system
def test_a_verdict_does_not_depend_on_the_current_code_of_the_target(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "passing.py").write_text(
        "from targets.replicated.redis_model.target import RedisModel\n"
        "class Mine(RedisModel):\n    'Mine.'\n    promises = frozenset({'fenced'})\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    run = plan_run(tmp_path / "results", "mine")
    spec = Spec(target="passing:Mine", environment="simulated", time_limit_s=2, seed=1, rate=100)
    before = pipeline.run(spec, run)
    sys.modules.pop("passing")
    (tmp_path / "passing.py").unlink()
    with pytest.raises(UsageError, match="passing"):
        pipeline.run(spec, plan_run(tmp_path / "results", "again"))
    assert pipeline.judge(run).results == before
