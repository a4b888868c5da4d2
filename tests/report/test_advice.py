"""Every command and option that a run suggests is accepted by the real command line."""

import random
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import msgspec
import pytest

from harness.account.blocked_failovers import BlockedFailover, Stage
from harness.checkers.coverage import Coverage
from harness.checkers.durability.interference import excuse_interference
from harness.checkers.health.available_time import low_availability_warning
from harness.checkers.health.longest_outage import BLOCKED
from harness.checkers.scope import scope_of
from harness.cli import run as run_module
from harness.cli.commands import cli
from harness.errors import UsageError
from harness.history import events
from harness.history.operations import History, Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import (
    ApplicationResult,
    CauseRecord,
    Design,
    FailoverRecord,
    NodeCoverage,
    Results,
    Scope,
    Verdict,
    ViolationRecord,
)
from harness.history.schema.reasons import Reason
from harness.judging.expected_loss import expected_loss_warnings
from harness.judging.judge import judge
from harness.registry import names
from harness.report.advice import advice, next_step
from harness.results import Run
from harness.running.building.assembly import RunParts, assemble
from harness.running.context import RunContext
from harness.running.execution.record import build_run_record
from harness.running.resolution.resolving import workload_of
from harness.wording import remedies
from targets.replicated.failover_conditions import TILT
from tests.support.exploration import soak

pytestmark = pytest.mark.slow

TARGETS = (
    "redis",
    "sentinel",
    "cluster",
    "memorydb",
    "etcd",
    "postgres",
    "memorydb --env simulated",
    "redis-model --env simulated",
)
FAULTS = (
    "",
    "--nemesis partition",
    "--nemesis all",
    "--plan plan.json",
    "--nemesis kill,pause --storm",
    "--nemesis slow:delay_ms=5,failover --require-fault slow=2",
    "--nemesis mine,kill --fault-command mine 'begin=true;heal=true;probe=true'",
)
OTHERS = (
    "",
    "",
    "--nodes 1",
    "--keys 5",
    "--max-loss 1",
    "--client-processes 2",
    "--rate 0",
    "--consistency serializable",
    "--write-concern wait=1",
    "--time-limit 3 --interval 2",
    "--bug reads-not-held",
    "--concurrency 1",
)
CLIENTS = ("--application true", "--application true --for 9", "--driver redis-py")
RECOMMENDED = re.compile(
    r"\b(?:pass|increase|decrease|lower|set a|with|or) "
    r"((?:--workload \S+ )?--(?!bug)[a-z-]+)( \d\w*| invalid| \S+=\w+)?"
)
EXAMPLE_VALUES = {"--write-concern": "wait=1", "--interval": "0.2", "--may-lose": "a*"}
FAILOVER = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1, at_risk=1)


class Assembled(Exception):
    """Stops `harness run` just before it would start servers."""


@pytest.fixture(autouse=True)
def folder_with_plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("plan.json").write_text('[{"at_s": 1, "fault": "kill", "until_s": 2}]')


def parts_of(command: str) -> RunParts:
    def stop(spec, folder, *_, **__) -> None:
        raise Assembled(assemble(spec, folder.path))

    with mock.patch.object(run_module, "_execute_run", stop), pytest.raises(Assembled) as stopped:
        cli.main(shlex.split(command)[1:], standalone_mode=False)
    return stopped.value.args[0]


def record_of(options: str) -> RunRecord:
    record = build_run_record(
        RunContext(parts_of(f"harness run --seed 1 {options}"), Run(Path("run")))
    )
    return msgspec.json.decode(msgspec.json.encode(record), type=RunRecord)


def results_of(valid, *failovers: FailoverRecord, reasons=(), check: str = "set") -> Results:
    tested = Scope(operations={"read": 1}, nodes=NodeCoverage(), faults={}, failovers=[*failovers])
    lost = ViolationRecord(claim=check, id="lost-write", kind="lost", sentence="")
    return Results(
        valid=valid,
        why="",
        expect="valid",
        claims={check: Verdict(valid=valid, why="", reasons=reasons)},
        tested=tested,
        violations=[lost] if valid is False else [],
        cause=CauseRecord(design=Design.ALLOWED, by_failover=True) if failovers else None,
    )


def failed_application() -> Results:
    check = Verdict(valid=False, why="", judged=False, of_application=True)
    failed = ApplicationResult(valid=False, result="failed", headline="", why="", checks=["exit"])
    return msgspec.structs.replace(results_of(True), claims={"exit": check}, application=failed)


def suggested_commands(record: RunRecord) -> Iterator[str]:
    """Yield the commands of all verdicts, and a command for each option in a sentence."""
    spec = record.spec
    loss = results_of(False, FAILOVER, check="kept-writes" if spec.is_recorded else "set")
    unknown = results_of("unknown", reasons=(Reason.OVERLOAD, Reason.BUDGET))
    empty = judge(Recorded(History([]), record), record, workload_of(record))
    outage = Verdict(valid=True, why="", evidence={"available": 0.1})
    sentences = [
        *expected_loss_warnings(loss, record, fenced=False),
        *empty.warnings,
        *(check.why for check in empty.claims.values()),
        remedies.less_load(spec),
        low_availability_warning(outage, faults=bool(record.faults), spec=spec),
    ]
    outcomes = [
        results_of(True),
        loss,
        results_of(False, check="availability"),
        unknown,
        msgspec.structs.replace(loss, by_settings=True),
        results_of("unknown", reasons=(Reason.INCOMPLETE_RUN,)),
        results_of("unknown", reasons=(Reason.EVICTION,)),
        *([failed_application()] if spec.is_recorded else []),
    ]
    for results in outcomes:
        for each in advice(record, results):
            sentences.append(each.text)
            if each.command.startswith("harness run"):
                yield each.command
    for flag, value in RECOMMENDED.findall("\n".join(sentences)):
        assert not (flag == "--interval" and spec.plan), "a plan ignores the option"
        assert not (flag == "--rate" and spec.application), "an application ignores the option"
        base = record.command
        if flag.startswith("--workload"):
            base = base.replace(f"--workload {spec.workload}", "")
        # The invented failover is impossible on one node, and so is waiting for a replica.
        if flag != "--write-concern" or spec.node_count > 1:
            yield f"{base} {flag} {value or EXAMPLE_VALUES.get(flag, 40)}"


@pytest.mark.parametrize(
    ("runs", "target"),
    [
        # The sample for Redis is costly, and the test of rare cases covers that target in CI.
        *(soak(2, target) if target == "redis" else (2, target) for target in TARGETS),
        *(soak(46, target) for target in TARGETS),
    ],
)
def test_every_suggestion_resolves(target: str, runs: int) -> None:
    rng = random.Random(f"{target} {runs}")
    clients = [*(f"--workload {name}" for name in names("harness.workloads")), *CLIENTS] * 20
    rng.shuffle(clients)
    tested = 0
    for client in clients:
        try:
            options = f"--target {target} {client} {rng.choice(FAULTS)} {rng.choice(OTHERS)}"
            record = record_of(options)
        except UsageError:
            continue
        for command in set(suggested_commands(record)):
            try:
                parts_of(command)
            except UsageError as e:
                pytest.fail(f"{options} suggests {command}: {e}")
        if (tested := tested + 1) == runs:
            break
    assert tested >= min(runs, 3)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--target redis --nemesis kill", "--option appendonly=yes"),
        ("--target redis-model --env simulated --nemesis kill", "--option appendonly=yes"),
        ("--application true", "--application-must-pass"),
        ("--driver redis-py", "--application-must-pass"),
    ],
)
def test_every_suggestion_resolves_in_rare_cases(options: str, expected: str) -> None:
    """The random runs of `test_every_suggestion_resolves` need not reach this advice."""
    record = record_of(options)
    commands = set(suggested_commands(record))
    assert any(expected in command for command in commands)
    for command in commands:
        parts_of(command)
    interrupted = next_step(record, results_of("unknown", reasons=(Reason.INCOMPLETE_RUN,)))
    assert (interrupted.command, "ended early" in interrupted.text) == (record.command, True)


@pytest.mark.parametrize(
    ("options", "results", "expected"),
    [
        ("--nemesis partition", results_of(True), "--nemesis partition,failover "),
        ("--target memorydb", results_of(True), "--nemesis partition-primary "),
        ("--target memorydb --nemesis partition", results_of(True, FAILOVER), "replica-reads"),
        ("--nodes 1", results_of(True), "--nemesis kill "),
        ("--nemesis kill", results_of("unknown"), "--time-limit 60"),
        ("--nemesis kill --application true", results_of("unknown"), "--for 30"),
    ],
)
def test_the_first_step_fills_the_largest_gap(
    options: str, results: Results, expected: str
) -> None:
    record = record_of(options)
    with mock.patch(
        "harness.inputs.entry_points.EntryPoint.load",
        side_effect=AssertionError("a class was loaded"),
    ):
        step = next_step(record, results)
        assert step == advice(record, results)[0]
    assert expected in step.command


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        (["OOM command not allowed"] * 30, "Remove the memory limit"),
        ([None] * 30, "more time will not help"),
        ([None] * 3, "Try a longer run"),
        (["timeout", "connection refused"] * 15, "Try a longer run"),
    ],
)
def test_a_longer_run_is_not_suggested_if_every_attempt_fails_alike(errors, expected: str) -> None:
    record = record_of("--workload set --nodes 1 --option maxmemory=1100kb")
    history = History()
    for i, error in enumerate(errors):
        history.append(Op(2 * i, i, "invoke", 0, "add", [0, i]))
        history.append(Op(2 * i + 1, i, "fail", 0, "add", [0, i], error=error))
    history.extend(events.operations(events.Ended(), None, len(history), len(history)))
    check = Coverage(minimum={"add": 20}, faults=[], final=False).check(Recorded(history))
    results = results_of("unknown")
    results.claims["coverage"] = msgspec.structs.replace(check, why="reworded")
    assert expected in next_step(record, results).text


def test_a_longer_run_is_not_suggested_if_the_database_did_not_recover() -> None:
    reasons = Reason.NOT_RECOVERED, Reason.TOO_FEW_OPERATIONS
    results = results_of("unknown", reasons=reasons, check="coverage")
    record = record_of("--nemesis kill")
    assert "did not recover" in next_step(record, results).text
    assert not any("--time-limit 60" in each.command for each in advice(record, results))


@pytest.mark.parametrize("nodes", [1, 3])
def test_partitions_are_suggested_only_for_several_nodes(nodes: int) -> None:
    steps = advice(record_of(f"--nodes {nodes} --nemesis kill"), results_of(True))
    assert any("kill,partition" in each.command for each in steps) is (nodes > 1)


@pytest.mark.parametrize(("seconds", "expected"), [(16, "clocks"), (2, "Try a longer run")])
def test_a_longer_run_is_not_suggested_if_a_failover_was_blocked(seconds, expected: str) -> None:
    record = record_of("--target sentinel --time-limit 30")
    results = results_of("unknown", reasons=(Reason.TOO_FEW_OPERATIONS,))
    stage = Stage(primary="n1", seconds=seconds, obstacles=(TILT.obstacle(),))
    evidence = {BLOCKED: msgspec.to_builtins(BlockedFailover(stages=[stage]))}
    results.claims["fails-over"] = Verdict(valid=True, why="", evidence=evidence)
    assert expected in next_step(record, results).text


@pytest.mark.parametrize("limit", ["--option maxmemory=4mb", ""])
def test_evictions_get_advice_about_the_memory_limit(limit: str) -> None:
    record = record_of(f"--nodes 1 {limit}")
    evicted = events.operations(events.Evicted(node="n1", keys=9, policy="allkeys-lru"), None, 0, 0)
    lost = {"set": Verdict(valid=False, why="")}
    reasons = excuse_interference(lost, ["set"], Recorded(History([*evicted])))["set"].reasons
    step = next_step(record, results_of("unknown", reasons=reasons))
    assert step.text.startswith("Evicted keys")
    assert bool(step.command) is bool(limit)
    assert "maxmemory" not in step.command


def test_advice_omits_the_settings_that_a_run_already_has() -> None:
    text = "Pass --option appendonly=yes"
    record = msgspec.structs.replace(
        record_of("--target redis-model --option appendonly=yes --application true --max-loss 1"),
        volatile=text,
        sooner=text,
        remedies=[text],
        suggested_options=None,
    )
    for check in ("kept-writes", "availability"):
        results = msgspec.structs.replace(results_of(False, check=check), by_settings=True)
        assert not any(re.search("appendonly|--max-", a.text) for a in advice(record, results))


def test_a_loss_limit_is_suggested_with_a_workload_that_supports_it() -> None:
    record = record_of("--workload list-append --plan plan.json")
    (warning,) = expected_loss_warnings(results_of(False, FAILOVER), record, fenced=False)
    assert "pass --workload set --max-loss TIME to tolerate" in warning
    assert "--nemesis" not in record.command


@pytest.mark.parametrize("primary", ["n1", None])
def test_failovers_are_listed_even_without_a_leader(primary: str | None) -> None:
    record = record_of("--nemesis kill")
    seen = events.operations(events.Primaries(changes=[(0, "s1", primary)]), None, 0, 0)
    scope = scope_of(Recorded(History([*seen]), record), workload_of(record), record.nodes)
    assert (scope.failovers, scope.leaderless) == ([], primary is None)


def test_every_suggested_request_mentions_the_quota() -> None:
    record = record_of("--nemesis mine --fault-command mine request=true")
    for results in results_of(True, FAILOVER), results_of("unknown", reasons=(Reason.OVERLOAD,)):
        steps = advice(record, results)
        assert all(("quota" in step.text) == ("request=" in step.command) for step in steps)
        assert not any("another seed" in step.text for step in steps)


def test_a_refused_request_outranks_overload() -> None:
    record = record_of("--nemesis mine --fault-command mine request=false")
    results = results_of("unknown", reasons=(Reason.OVERLOAD, Reason.REQUEST_FAILED))
    assert "not retried" in next_step(record, results).text
