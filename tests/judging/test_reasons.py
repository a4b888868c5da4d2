"""Programs read the reason codes and the evidence of a verdict, never its wording."""

import ast
import json
import random
import re
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.checkers.durability.interference import excuse_interference
from harness.history import events
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.results import Results, StrictResult, Verdict
from harness.history.schema.reasons import Reason
from harness.history.schema.requirements import Requirements
from harness.judging import judge
from harness.judging.principal import with_principal_results
from harness.plugins.applications.history.application import TrafficSeen
from harness.report.advice import advice
from harness.results import Run
from tests.stored.make_runs import ARCHIVE
from tests.support.exploration import SEED, amount
from tests.support.runs.archives import SAMPLES, unpack_archive

ROOT = Path(__file__).parents[2]
# Phrases that earlier releases reacted to.
MISLEADING = (
    "the run did not complete; the machine was overloaded; the checker exceeded its time; under "
    "maxmemory-policy; the workload ended; the longest began at 1.000 s"
)


@pytest.fixture(scope="module")
def samples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack_archive(ARCHIVE, tmp_path_factory.mktemp("samples"))


def decisions(results: Results, record) -> list:
    return [
        results.exit_code,
        advice(record, results),
        {name: (check.valid, check.reasons) for name, check in results.claims.items()},
        [replace(each, sentence="") for each in results.violations],
        [each for each in results.principal if all(results.claims[n].judged for n in each.checks)],
    ]


@pytest.mark.slow
def test_rewording_verdicts_changes_no_decision(samples: Path, monkeypatch) -> None:
    rng, run_checker, seen = random.Random(SEED or 1), judge._run_checker, set()
    for name in rng.sample(SAMPLES, amount(8, len(SAMPLES))):
        run = pipeline.recheck_run(Run(samples / name))
        whole = run.recorded
        start = History(whole.history[: rng.randrange(len(whole.history) // 2)])
        for recorded in (whole, Recorded(start, run.record, fenced=whole.fenced)):
            original = judge.judge(recorded, run.record, run.workload)
            seen.add(original.valid)
            reasons = original.claims["coverage"].reasons
            assert recorded is whole or reasons[0] == Reason.INCOMPLETE_RUN, name
            for why in ("reworded", MISLEADING):
                with monkeypatch.context() as patch:
                    patch.setattr(
                        judge, "_run_checker", lambda *a, why=why: replace(run_checker(*a), why=why)
                    )
                    reworded = judge.judge(recorded, run.record, run.workload)
                assert decisions(reworded, run.record) == decisions(original, run.record), name
    assert seen == {True, False, "unknown"}


def matches_wording(node: ast.AST) -> bool:
    """Return whether an expression compares a message with a phrase or a named constant."""
    methods = ("startswith", "endswith", "search", "match", "fullmatch", "partition", "split")
    if isinstance(node, ast.Compare):
        parts = [node.left, *node.comparators]
    elif isinstance(node, ast.Call) and getattr(node.func, "attr", "") in methods:
        parts = [node.func.value, *node.args]
    else:
        return False
    return any(getattr(p, "attr", "") in ("why", "headline", "sentence") for p in parts) and any(
        re.match(r"'.*[a-z]{2}|[A-Z_]+$", ast.unparse(p)) for p in parts
    )


@pytest.mark.slow
def test_no_source_file_matches_the_wording_of_a_result() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for package in ("harness", "targets")
        for path in (ROOT / package).rglob("*.py")
        if re.search(r"\.(why|headline|sentence)\b", source := path.read_text())
        for node in ast.walk(ast.parse(source))
        if matches_wording(node)
    ]
    assert found == [], "use Verdict.reasons or the evidence"


def test_the_manual_lists_every_code() -> None:
    page = (ROOT / "docs/reference/results.md").read_text()
    assert [code for code in Reason if f"| `{code}` |" not in page] == []


@pytest.mark.parametrize(
    ("name", "valid", "why", "reasons", "evidence"),
    [
        (
            "coverage",
            "unknown",
            MISLEADING,
            ("incomplete-run", "overload", "eviction", "budget"),
            {},
        ),
        ("set", False, MISLEADING, (), {}),
        ("availability", False, MISLEADING, (), {"longest_outage_at_s": 1.0}),
        ("converged", True, MISLEADING, (), {"after_faults": False}),
        (
            "coverage",
            "unknown",
            "no add operation succeeded (a verdict needs 20): 30 of 30 attempts ended with: OOM",
            ("too-few-operations",),
            {"always_failed": {"operation": "add", "error": "OOM"}},
        ),
    ],
)
def test_stored_wording_is_upgraded(name, valid, why, reasons, evidence, tmp_path: Path) -> None:
    run, check = Run(tmp_path), {"valid": valid, "why": why}
    run.results.write_text(json.dumps({**check, "expect": "valid", "claims": {name: check}}))
    results = run.read_results()
    assert (results.claims[name].reasons, results.claims[name].evidence) == (reasons, evidence)
    run.results.write_bytes(msgspec.json.encode(results))
    assert run.read_results() == results


@pytest.mark.parametrize("valid", [True, False, "unknown"])
def test_evictions_excuse_the_strict_result_of_a_data_check(valid) -> None:
    evicted = events.operations(events.Evicted(node="n1", keys=9, policy="allkeys-lru"), None, 0, 0)
    check = Verdict(valid=valid, why="", strict=StrictResult(valid=False, why=""))
    checks = {"data": check, "other": check}
    excused = excuse_interference(checks, ["data"], Recorded(History([*evicted])))
    required = excused["data"].as_required()
    assert (required.valid, required.reasons) == ("unknown", (Reason.EVICTION,))
    assert (excused["data"].valid, excused["other"]) == (valid or "unknown", check)
    assert excuse_interference(checks, ["data"], Recorded(History())) == checks


def test_evictions_do_not_excuse_the_checks_of_an_application() -> None:
    seen = (
        events.Evicted(node="n1", keys=9, policy="allkeys-lru"),
        TrafficSeen(connections=1, commands=1),
    )
    ops = [op for n, each in enumerate(seen) for op in events.operations(each, None, 2 * n, 0)]
    checks = {"data": Verdict(valid=False, why="")}
    assert excuse_interference(checks, ["data"], Recorded(History(ops))) == checks


@pytest.mark.slow
@pytest.mark.parametrize("gate", [(), ("linearizable",)])
def test_a_gated_measurement_is_not_called_optional(gate, samples: Path) -> None:
    run = pipeline.recheck_run(Run(samples / next(n for n in SAMPLES if "b-register-" in n)))
    claims = {"linearizable": Verdict(valid=False, why="", judged=False)}
    results = replace(run.results, claims=claims, requirements=Requirements(gate=gate))
    (shown,) = with_principal_results(results, run.workload, claims, run.recorded).principal
    assert ("not required" in shown.text) == (not gate)
