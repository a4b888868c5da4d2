"""`harness compare` follows the pass rule, and matches tests whose names have changed."""

import json
import random
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from starlette.testclient import TestClient

from harness.campaigns.matrix import Cell
from harness.checkers.verdict import Verdict
from harness.cli import run_command
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.results import (
    ApplicationResult,
    FaultCoverage,
    NodeCoverage,
    Results,
    Scope,
    StrictResult,
    UnreachedLimit,
)
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.report.pooled.cells import cell_of
from harness.report.pooled.figures import NOT_LINEARIZABLE
from harness.report.pooled.table import pool_row
from harness.report.regressions import differences
from harness.results import Run, write_json
from harness.results.listing import FAILED_RUNS_FILE, entries
from harness.serve.app import application
from harness.spec import SimulatorConfig, Spec
from harness.verdicts import FAILED, UNKNOWN, Valid, worst
from tests.support.exploration import amount, random_for

OLD, NEW = "0.5.0.dev0", "0.7.0.dev0"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for folder in ("before", "after"):  # two single tests would be compared in any case
        store(folder, target="valkey")


def results(valid: Valid = True, expect: str = "valid") -> Results:
    return Results(valid=valid, why="", expect=expect, claims={"set": Verdict(valid=valid, why="")})


def gated(valid: Valid) -> Results:
    """Return a valid run's results with a gate on a check that is otherwise only measured."""
    found = results()
    found.claims["linearizable"] = Verdict(valid=valid, why="", judged=False)
    return found.with_gate(["linearizable"])


def with_application(*, required: bool = True, **checks: Valid) -> Results:
    found = results()
    for name, valid in checks.items():
        found.claims[name] = Verdict(valid=valid, why="", judged=False, of_application=True)
    failed = False in checks.values()
    found.application = ApplicationResult(
        valid=False if failed else UNKNOWN,
        result="failed" if failed else "unknown",
        headline="",
        why="",
        required=required,
    )
    return found


def store(
    folder: str,
    found: Results | None = None,
    version: str = NEW,
    name: str = "",
    started: str = "",
    **options: Any,
) -> Path:
    found = found or results()
    spec = Spec(**{"workload": "set", "gate": found.gate, "expect": found.expect, **options})
    test = Path(folder, name or spec.directory_name)
    run = Run(test / str(len(list(test.glob("*")))))
    run.path.mkdir(parents=True)
    record = RunRecord(
        spec=spec,
        command="",
        target=TargetInfo(target=spec.target, version=""),
        environment=EnvironmentInfo(environment="local"),
        versions={"consistency-harness": version},
        started=started,
    )
    write_json(run.test, record)
    run.write_results(found)
    return run.path


def store_errors(folder: str, seeds: Sequence[int], *options: str) -> None:
    cells = [Cell("redis", "set", "none", seed, options) for seed in seeds]
    write_json(Path(folder, FAILED_RUNS_FILE), [cell.error_entry("no server") for cell in cells])


def compare(before: str = "before", after: str = "after") -> int:
    return run_command(["compare", before, after])


def compare_both_ways() -> tuple[int, int]:
    return compare(), compare("after", "before")


@pytest.mark.parametrize(
    ("found", "code"),
    [
        (results(), 0),
        (gated(True), 0),
        (gated(False), 1),
        (gated(UNKNOWN), 1),
        (results(True, expect="invalid"), 1),
        (results(False, expect="invalid"), 1),
        (results(False).with_gate(["crashes"]), 1),
        (with_application(stalled=False), 1),
        (with_application(stalled=UNKNOWN), 1),
        (with_application(stalled=False, required=False), 0),
    ],
)
def test_a_new_test_must_be_valid_and_pass(found: Results, code: int) -> None:
    store("after", found)
    assert compare() == code


@pytest.mark.parametrize(
    ("old", "new", "worse"),
    [
        (gated(True), gated(False), True),
        (gated(True), gated(UNKNOWN), True),
        (gated(False), gated(UNKNOWN), True),
        (gated(UNKNOWN), gated(False), True),
        (gated(False), gated(False), False),
        (gated(UNKNOWN), gated(UNKNOWN), False),
        (gated(UNKNOWN), gated(True), False),
        (results(False, expect="invalid"), results(True, expect="invalid"), True),
        (results(True, expect="invalid"), results(False, expect="invalid"), True),
        (results(False, expect="invalid"), results(False, expect="invalid"), False),
        (with_application(stalled=False, required=False), with_application(stalled=False), True),
        (with_application(stalled=False), with_application(stalled=False, callers=False), True),
        (with_application(stalled=False), with_application(stalled=False), False),
    ],
)
def test_the_command_and_the_page_follow_the_pass_rule(
    old: Results, new: Results, worse: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    before = store("before", old, started="2027-01-01T00:00:00Z")
    after = store("after", new, started="2027-01-02T00:00:00Z")
    assert compare() == worse
    assert not (worse and "redis-set-none: same verdicts" in capsys.readouterr().out)
    client = TestClient(application(Path.cwd(), ["127.0.0.1"]), base_url="http://127.0.0.1")
    page = client.get("/compare", params={"run": [str(after), str(before)]}).text
    assert ("<b>worse:</b>" in page) == worse


# Each way in which a check records its result, with the state that this means.
RECORDED_STATES: list[tuple[str, dict[str, Any]]] = [
    ("held", {}),
    ("held", {"occasions": 2}),
    ("held", {"exemptions": exempt(Excuse.KNOWN_BUG, "violated", 1, ANOMALY)}),
    ("violated", {"valid": False}),
    ("violated", {"strict": StrictResult(valid=False, why="")}),
    ("violated", {"valid": UNKNOWN, "strict": StrictResult(valid=False, why="")}),
    (
        "violated",
        {
            "exemptions": exempt(Excuse.CLOCK_FAULT, "violated", 1, ANOMALY),
            "strict": StrictResult(valid=False, why=""),
        },
    ),
    ("undecided", {"valid": UNKNOWN}),
    ("undecided", {"strict": StrictResult(valid=UNKNOWN, why="")}),
    ("not tested", {"occasions": 0}),
    ("not tested", {"unreached_limit": UnreachedLimit(option="--max-loss", why="", remedy="")}),
    ("not tested", {"valid": UNKNOWN, "reasons": (Reason.NOT_TESTED,)}),
    ("not tested", {"strict": StrictResult(valid=UNKNOWN, why="", reasons=(Reason.NOT_TESTED,))}),
    ("absent", {}),
]


def random_results(rng: random.Random, state: str, fields: dict[str, Any]) -> Results:
    """Return results in which `linearizable` is required, gated or measured, at random."""
    found = results(rng.choice([True, True, False, UNKNOWN]))
    if state != "absent":
        check = Verdict(**{"valid": True, "why": "", "judged": rng.random() < 0.5, **fields})
        found.claims["linearizable"] = check
    found.valid = worst(each.valid for each in found.claims.values() if each.judged)
    return found.with_gate(rng.choice([[], [], ["set"], [*found.claims]]))


@pytest.mark.parametrize("seed", range(amount(3, nightly=30)))
def test_lists_tables_and_comparisons_agree_on_the_state_of_a_check(seed: int) -> None:
    rng, runs = random_for(seed), []
    cells = {"held": "0 of 1", "violated": "1 of 1", "undecided": "unknown"}
    cells |= {"not tested": "not tested", "absent": "not measured"}
    for state, fields in RECORDED_STATES:
        found = random_results(rng, state, fields)
        path = store("runs", found)
        (run,) = entries(path)
        row = pool_row("", [run], path)
        assert cell_of(row, NOT_LINEARIZABLE).text == cells[state]
        assert {n: c.state for n, c in run.checks.items()}.get("linearizable", "absent") == state
        fails = found.exit_codes().get("linearizable") == FAILED
        assert (run.is_violated("linearizable") and run.checks["linearizable"].is_required) == fails
        runs.append((state, fails or "linearizable" in run.failed, *row.samples))
    for old_state, failed_before, old in runs:
        for _ in range(10):
            states, failures, new = zip(*rng.sample(runs, rng.choice([1, 2])), strict=True)
            changed, _ = differences([old], new)
            holds = "held" in states and {"violated", "undecided"}.isdisjoint(states)
            assert ("linearizable now passes" in changed) == (failed_before and holds)
            is_new = any(failures) and old_state != "violated"
            assert ("linearizable now fails" in changed) == is_new


def test_a_new_requirement_is_not_a_new_failure(capsys: pytest.CaptureFixture[str]) -> None:
    found = results()
    found.claims["loss"] = Verdict(valid=False, judged=False, why="")
    store("before", found)
    store("after", found.with_gate(["loss"]))
    assert compare() == 1
    out = capsys.readouterr().out
    assert "loss still fails and is now required" in out
    assert "now fails" not in out


@pytest.mark.parametrize(("effective", "change"), [(1, "now passes"), (0, "is no longer tested")])
def test_a_check_passes_only_if_the_faults_had_an_effect(
    effective: int, change: str, capsys: pytest.CaptureFixture[str]
) -> None:
    store("before", results(False))
    faults = {"kill": FaultCoverage(injected=1, effective=effective)}
    tested = Scope(operations={}, nodes=NodeCoverage(), faults=faults)
    run = Run(store("after", replace(results(), tested=tested)))
    run.write_record(replace(run.read_record(), faults=["kill"]))
    assert compare() == 0
    assert f"valid 0 of 1 -> 1 of 1; set {change}\n" in capsys.readouterr().out


def test_results_under_the_pass_rule_are_compared_by_their_share() -> None:
    for seed, valid in enumerate([True, UNKNOWN]):
        store("before", gated(valid), seed=seed)
    for seed, valid in enumerate([True, UNKNOWN, True, UNKNOWN]):
        store("after", gated(valid), seed=seed)
    assert compare() == 0
    store("after", gated(UNKNOWN), seed=4)
    assert compare() == 0
    store("after", gated(False), seed=5)
    assert compare() == 1


@pytest.mark.parametrize("result", [results, gated])
@pytest.mark.parametrize(
    ("failure", "before", "after", "runs", "is_worse"),
    [
        (False, 1, 2, 2, False),
        (False, 2, 6, 10, False),  # p = 0.085
        (False, 2, 7, 10, True),  # p = 0.035
        (False, 7, 2, 10, False),
        (False, 0, 1, 10, True),  # the check fails only now
        (UNKNOWN, 0, 3, 10, False),  # p = 0.11
        (UNKNOWN, 0, 4, 10, True),  # p = 0.043
        (UNKNOWN, 0, 2, 2, True),  # no run decides any more
    ],
)
def test_chance_is_no_regression(
    result: Any, failure: Valid, before: int, after: int, runs: int, is_worse: bool, capsys: Any
) -> None:
    for folder, count in (("before", before), ("after", after)):
        for seed in range(runs):
            store(folder, result(failure if seed < count else True), seed=seed)
    assert compare() == is_worse
    printed = capsys.readouterr().out
    assert ("chance can explain" in printed) == (after > before and not is_worse)
    assert f"  before  {runs - before} of {runs}" in printed


def test_a_check_that_fails_more_often_is_worse_although_every_run_was_invalid() -> None:
    for folder, count in (("before", 1), ("after", 8)):
        for seed in range(8):
            found = results(False)
            found.claims["crashes"] = Verdict(valid=seed >= count, why="")
            store(folder, found, seed=seed)
    assert compare_both_ways() == (1, 0)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"rate": 30}, {"rate": 50}),
        ({}, {"options": {"appendonly": "yes"}}),
        ({"binary": "/opt/7.0/redis-server"}, {"binary": "/opt/7.2/redis-server"}),
        ({"config": "a.conf"}, {"config": "b.conf"}),
        ({"nemesis": "slow:delay_ms=10"}, {"nemesis": "slow:delay_ms=20"}),
        ({"driver": "redis-py"}, {"driver": "ioredis"}),
        ({"application": "sh a.sh", "workload": ""}, {"application": "sh b.sh", "workload": ""}),
    ],
)
@pytest.mark.parametrize("swapped", [False, True])
def test_tests_that_shared_a_name_are_matched_by_their_options(
    first: dict[str, Any], second: dict[str, Any], swapped: bool
) -> None:
    store("before", results(False), OLD, name="shared", **first)
    store("before", results(True), OLD, name="shared", **second)
    store("after", results(swapped), variant="z", **first)
    store("after", results(not swapped), variant="a", **second)
    assert compare_both_ways() == (swapped, swapped)


def test_a_missing_part_of_a_shared_name_is_worse(capsys: pytest.CaptureFixture[str]) -> None:
    for rate in (30, 50, 70):
        store("before", version=OLD, rate=rate, options={"requirepass": "hunter2"})
    for rate in (30, 70):
        store("after", variant=f"rate={rate}", rate=rate, options={"requirepass": "(redacted)"})
    assert compare_both_ways() == (1, 0)
    printed = capsys.readouterr().out
    assert "redis-set-none (as in redis-set-none/1): only in before" in printed
    assert "hunter2" not in printed


@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        ({"requirepass": "a"}, {"requirepass": "(redacted)"}, 0),
        ({"user": "app on >a ~*"}, {"user": "app on >(redacted) ~*"}, 0),
        ({"user": "app on >a ~*"}, {"user": "app off >(redacted) ~*"}, 1),
        ({"requirepass": "a"}, {"requirepass": "${HARNESS_SECRET_REQUIREPASS}"}, 0),
        ({"requirepass": "a"}, {"requirepass": "b"}, 1),
        ({}, {"requirepass": "(redacted)"}, 1),
    ],
)
def test_a_redacted_secret_matches_any_value(
    old: dict[str, str], new: dict[str, str], code: int
) -> None:
    store("before", version=OLD, options=old)
    store("after", variant="hidden", options=new)
    assert compare_both_ways() == (code, code)


def test_the_stored_form_of_a_secret_matches_its_value() -> None:
    options: dict[str, Any] = {
        "workload": "",
        "application": "app --password 'correct horse' --url redis://me:hunter2@db",
        "application_variables": {"API_KEY": "0123456789"},
        "options": {"requirepass": "hunter2", "user": "app on >hunter2 ~*"},
    }
    store("before", version=OLD, **options)
    run = Run(store("after", variant="hidden", **options))
    run.write_record(run.read_record())
    assert compare_both_ways() == (0, 0)


def test_tests_that_differ_only_in_a_secret_are_matched_in_order() -> None:
    store("before", results(False), OLD, options={"requirepass": "b"})
    store("before", results(True), OLD, options={"requirepass": "a"})
    store("after", results(True), variant="hidden #1", options={"requirepass": "(redacted)"})
    assert compare() == 1
    store("after", results(False), variant="hidden #2", options={"requirepass": "(redacted)"})
    assert compare_both_ways() == (0, 0)


def test_tests_that_differ_in_nothing_stored_are_compared_together() -> None:
    for label, valid in (("a", True), ("b", False)):
        store("before", results(valid), OLD)
        store("after", results(valid), variant=label)
    assert compare_both_ways() == (0, 0)
    store("after", results(False), variant="c")
    assert compare() == 1


def test_seeds_holds_and_the_place_of_the_checkout_may_differ() -> None:
    simulated: dict[str, Any] = {"nemesis": "all", "world": SimulatorConfig(drawn=("nodes",))}
    for name in ("a", "b"):
        for seed in (1, 2):
            binary = f"/job1/{name}/server"
            store("before", version=OLD, binary=binary, seed=seed, nodes=2 + seed, **simulated)
        store("after", variant=name, binary=f"/job2/{name}/server", hold_s=3, nodes=6, **simulated)
    assert compare_both_ways() == (0, 0)


def test_a_replaced_binary_is_a_missing_test() -> None:
    for version in ("7.0", "7.2"):
        store("before", version=OLD, binary=f"/opt/{version}/server")
    for version in ("7.2", "8.0"):
        store("after", variant=version, binary=f"/opt/{version}/server")
    assert compare() == 1


@pytest.mark.parametrize(("version", "code"), [("0.6.0.dev0", 0), (NEW, 1)])
def test_only_a_release_can_change_a_label(version: str, code: int) -> None:
    store("before", version=version, variant="first")
    store("after", variant="second")
    assert compare() == code


def test_a_workload_that_the_first_release_named_differently_is_matched() -> None:
    options = {"workload": "rw-register", "timeout_s": 1.0}
    run = Run(store("before", version="0.1.0", name="redis-transactions-none", **options))
    record = json.loads(run.test.read_text())
    record["format"], record["spec"]["workload"] = 1, "transactions"
    run.test.write_text(json.dumps(record))
    store("after", workload="rw-register")
    assert compare_both_ways() == (0, 0)


@pytest.mark.parametrize("failed_seeds", [(2,), (1, 2)])
def test_runs_that_did_not_start_are_matched_without_options(failed_seeds: tuple[int, ...]) -> None:
    for seed in (1, 2):
        for rate in (30, 50):
            store("after", variant=f"rate={rate}", rate=rate, seed=seed)
            if rate == 30 or seed not in failed_seeds:
                store("before", version=OLD, rate=rate, seed=seed)
    store_errors("before", failed_seeds)
    assert compare_both_ways() == (0, 1)


def test_tests_with_the_same_name_are_all_compared() -> None:
    for nemesis, valid in (("kill", False), ("pause", True)):
        store("before", name="shared", nemesis=nemesis)
        store("after", results(valid), name="shared", nemesis=nemesis)
    assert compare() == 1
