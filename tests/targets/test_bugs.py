"""Deliberate bugs: each can be planted and taken out again, and what it does is counted."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from harness import campaign
from harness.cli.commands import run_command
from harness.cli.selftest import row
from harness.errors import UsageError
from harness.history.record import Results
from harness.hunt.selftest import Task, hunt
from harness.results import plan_run
from harness.spec import Spec
from targets.bugs import Bug, Logged, Planted, plant
from targets.memorydb_py.bugs import BUGS as OF_MEMORYDB
from targets.replicated.redis_model.bugs import BUGS as OF_REDIS_MODEL

EVERY = {**OF_MEMORYDB, **OF_REDIS_MODEL}


@pytest.mark.parametrize("bug", EVERY.values(), ids=EVERY)
def test_a_bug_replaces_a_method_until_it_is_taken_out(bug: Bug) -> None:
    right = vars(bug.owner)[bug.method]
    take_out = plant(bug, lambda: None)
    assert vars(bug.owner)[bug.method] is not right
    take_out()
    assert vars(bug.owner)[bug.method] is right
    assert bug.about.endswith(".")


def run(folder: Path, **given) -> Results:
    given = {"seed": 1, **given}
    spec = Spec(environment="simulated", time_limit_s=8, rate=200, **given)
    made = plan_run(folder, spec.directory_name)
    campaign.execute(spec, made)
    return campaign.judge(made).results


def test_a_write_that_was_answered_too_early_is_found_lost(tmp_path: Path) -> None:
    given = {"target": "memorydb", "nemesis": "cut-and-kill", "interval_s": 2.4}
    results = run(tmp_path, bug="reply-before-commit", **given)
    assert results.valid is False
    assert results.claims["linearizable"].valid is False
    assert results.bug_hits > 100
    assert any("the bug reply-before-commit was planted" in text for text in results.warnings)
    results = run(tmp_path, **given)
    assert results.valid is True, results.why
    assert results.bug_hits is None


def test_only_stubborn_clients_see_a_primary_that_serves_for_too_long(tmp_path: Path) -> None:
    given = {"target": "memorydb", "nemesis": "partition-log", "interval_s": 2.4}
    bug = {"bug": "lease-not-checked", "clients": "stubborn"}
    found = next(s for s in range(8) if run(tmp_path, **given, **bug, seed=s).valid is False)
    assert run(tmp_path, **given, clients="stubborn", seed=found).valid is True


@pytest.mark.parametrize(
    ("bug", "workload", "nemesis", "claim"),
    [
        ("wait-counts-what-was-sent", "wait", "partition,failover", "waited"),
        ("transactions-survive-demotion", "rw-register", "failover", "replies"),
        ("wrong-resynchronization", "set", "reset", "copies"),
    ],
)
def test_what_redis_keeps_is_found_broken(
    tmp_path: Path, bug: str, workload: str, nemesis: str, claim: str
) -> None:
    """Also under faults in which asynchronous replication loses writes by design."""
    given = {"target": "redis-model", "workload": workload, "nemesis": nemesis, "interval_s": 1.6}
    given["concurrency"] = 30
    found = next(
        s for s in range(4) if run(tmp_path, **given, seed=s, bug=bug).claims[claim].valid is False
    )
    assert run(tmp_path, **given, seed=found).claims[claim].valid is True


def test_a_process_logs_its_hits_ever_more_rarely() -> None:
    lines: list[str] = []
    hit = Logged("some-bug", lines.append)
    for _ in range(1000):
        hit()
    assert len(lines) < 20
    told = Planted(OF_MEMORYDB, "reads-not-held", simulated=False)
    assert 500 <= told.hits(["before\n" + "\n".join(lines), None]) <= 1000
    assert told.argv == ["--bug", "reads-not-held"]


@pytest.mark.parametrize(
    ("target", "bug", "said"),
    [("redis", "reads-not-held", "target redis has none"),
     ("memorydb", "no-such-bug", "memorydb has reply-before-commit, reads-not-held")],
)  # fmt: skip
def test_unknown_bugs_are_refused(tmp_path: Path, target: str, bug: str, said: str) -> None:
    with pytest.raises(UsageError, match=said):
        run(tmp_path, target=target, bug=bug)


def test_a_run_that_is_invalid_without_the_bug_does_not_count_for_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A bug whose own code failed was found, as no node served any more."""
    uncounted = OF_MEMORYDB["reads-not-held"]._replace(broken=lambda right, hit, *given: 0)
    monkeypatch.setitem(OF_MEMORYDB, "reads-not-held", uncounted)
    outcome = hunt(Task("memorydb", "reads-not-held", 0, 60.0, tmp_path))
    assert (outcome.found, outcome.accused, outcome.hits) == (False, True, 0)
    assert "invalid, but not by the bug: harness run " in row(outcome)


def test_nor_does_one_that_is_invalid_for_another_reason_while_the_bug_has_effects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def harmless(right, hit, *given):
        hit()
        return right(*given)

    bug = OF_MEMORYDB["reads-not-held"]._replace(broken=harmless)
    monkeypatch.setitem(OF_MEMORYDB, "reads-not-held", bug)
    take_out = plant(OF_MEMORYDB["reply-before-commit"], lambda: None)
    try:
        outcome = hunt(Task("memorydb", "reads-not-held", 0, 60.0, tmp_path))
    finally:
        take_out()
    assert (outcome.found, outcome.accused) == (False, True)
    assert outcome.hits > 0


def test_selftest_hunts_bugs_and_goes_on_where_it_ended(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = ["selftest", "reply-before-commit", "--seed", "1", "--at-once", "1",
            "--results", str(tmp_path)]  # fmt: skip
    assert run_command(argv) == 0
    row = capsys.readouterr().out.splitlines()[2]
    assert row.startswith("| `reply-before-commit` | yes | ")
    outcomes = tmp_path / "selftest-memorydb-1" / "selftest.jsonl"
    (hunt,) = map(json.loads, outcomes.read_text().splitlines())
    assert hunt["hits"] > 0
    assert "--bug reply-before-commit" in hunt["command"]
    assert run_command([*argv, "--resume"]) == 0
    assert capsys.readouterr().out.splitlines()[2] == row
    assert len(outcomes.read_text().splitlines()) == 1
    assert run_command(["selftest", "no-such-bug", "--results", str(tmp_path)]) == 254
