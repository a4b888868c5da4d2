"""Tests that deliberate bugs can be enabled, disabled and detected.

Also tests the count of how often a bug's faulty code takes effect ("hits").
"""

import json
from pathlib import Path

import msgspec
import pytest

from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.selftest import BugSearch, find_bug
from harness.cli.commands import run_command
from harness.cli.selftest import markdown_row
from harness.errors import UsageError
from harness.judging.checked_run import CheckedRun
from harness.spec import Spec
from targets.bugs import ActiveBug, Bug, BugHitLogger, enable_bug
from targets.memorydb_py.bugs import BUGS as OF_MEMORYDB
from targets.replicated.redis_model.bugs import BUGS as OF_REDIS_MODEL
from tests.support.exploration import seeds
from tests.support.scripted_runs import AZS, NODES, fault, operation, partition, simulate

ALL_BUGS = {**OF_MEMORYDB, **OF_REDIS_MODEL}


@pytest.mark.parametrize("bug", ALL_BUGS.values(), ids=ALL_BUGS)
def test_bug_replaces_a_method_until_it_is_disabled(bug: Bug) -> None:
    original = vars(bug.owner)[bug.method]
    disable_bug = enable_bug(bug, lambda: None)
    assert vars(bug.owner)[bug.method] is not original
    disable_bug()
    assert vars(bug.owner)[bug.method] is original
    assert bug.about.endswith(".")


# The primary is partitioned from the log, receives a write and a read of it, and is killed. Nothing
# overwrites the key, so the final read shows whether the write was lost.
CRASH = fault("cut-and-kill", 0.7, 1.0, victim="primary")
UNCOMMITTED_WRITE = (
    operation(0.1, 0, "write", [0, 1]),
    operation(0.2, 1, "read", [0, None]),
    operation(0.8, 0, "write", [0, 2]),
    operation(0.85, 1, "read", [0, None]),
)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_write_acknowledged_before_commit_is_detected_as_lost(tmp_path: Path, seed: int) -> None:
    def outcomes_of_writes(checked: CheckedRun) -> list[str]:
        return [p.type for p in checked.recorded.pairs if p.invoke.f == "write"]

    options = {"operations": UNCOMMITTED_WRITE, "time_limit_s": 2.5, "keys": 0, "seed": seed}
    broken = simulate(tmp_path, CRASH, bug="reply-before-commit", **options)
    assert outcomes_of_writes(broken) == ["ok", "ok"]
    results = broken.results
    assert results.valid is False
    assert results.claims["linearizable"].valid is False
    assert results.claims["log-audit"].valid is False
    assert results.bug_hits == 2
    assert any("the bug reply-before-commit was enabled" in text for text in results.warnings)
    correct = simulate(tmp_path, CRASH, **options)
    assert outcomes_of_writes(correct) == ["ok", "info"]
    assert correct.results.valid is True, correct.results.why
    assert correct.results.bug_hits is None


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_only_sticky_clients_observe_a_stale_primary(tmp_path: Path, seed: int) -> None:
    """All clients read before the failover. After it, one writes and all read again."""
    reads = [operation(at, client, "read", [0, None]) for at in (0.2, 1.65) for client in range(9)]
    script = [*reads, operation(1.6, 9, "write", [0, 1])]

    def is_linearizable(clients: str, bug: str | None) -> object:
        checked = simulate(
            tmp_path,
            partition("log", 0.4, 2, "primary", AZS),
            operations=script,
            seed=seed,
            time_limit_s=2,
            clients=clients,
            bug=bug,
            keys=0,
        )
        assert [p.type for p in checked.recorded.pairs if p.invoke.f == "write"] == ["ok"]
        return checked.results.claims["linearizable"].valid

    assert is_linearizable("stubborn", "lease-not-checked") is False
    assert is_linearizable("following", "lease-not-checked") is True
    assert is_linearizable("stubborn", None) is True


# By bug: the workload, the property that the bug violates, the faults and the operations.
REDIS_BUG_SCENARIOS = {
    # The replicas lack the write when WAIT returns, and one of them is promoted.
    "wait-counts-what-was-sent": (
        "wait",
        "waited",
        [partition("primary", 0.3, 1.0, "n1", NODES[1:]), fault("failover", 0.6, 1.0, to="n2")],
        [
            operation(0.1, 0, "write", [0, 1]),
            operation(0.4, 0, "write", [0, 3]),
            operation(0.8, 1, "read", [0, None]),
        ],
    ),
    # A transaction that writes a multiple of 6 pauses for 50 ms before EXEC.
    "transactions-survive-demotion": (
        "rw-register",
        "replies",
        [fault("failover", 0.5, 1.0, to="n2")],
        [operation(0.48, 0, "txn", [0, [["w", 0, 6]]])],
    ),
    # The write is the first command that the replica lacks when it reconnects.
    "wrong-resynchronization": (
        "set",
        "copies",
        [partition("one", 0.3, 0.6, "n2", ["n1", "n3"]), fault("reset", 0.5, 0.6, victim="n2")],
        [operation(0.1, 0, "add", [0, 1]), operation(0.35, 0, "add", [0, 2])],
    ),
}


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("bug", REDIS_BUG_SCENARIOS)
def test_bugs_that_break_redis_guarantees_are_detected(tmp_path: Path, bug: str, seed: int) -> None:
    """Each bug is detected even though asynchronous replication may lose writes by design."""
    workload, claim, faults, script = REDIS_BUG_SCENARIOS[bug]
    options = {"target": "redis-model", "workload": workload, "time_limit_s": 1.5, "seed": seed}
    broken = simulate(tmp_path, *faults, operations=script, bug=bug, **options).results
    assert broken.bug_hits
    assert broken.claims[claim].valid is False
    correct = simulate(tmp_path, *faults, operations=script, **options).results
    assert correct.claims[claim].valid is True


def test_bug_hits_are_logged_at_growing_intervals() -> None:
    lines: list[str] = []
    hit = BugHitLogger("some-bug", lines.append)
    for _ in range(1000):
        hit()
    assert len(lines) < 20
    active_bug = ActiveBug(OF_MEMORYDB, "reads-not-held", simulated=False)
    assert 500 <= active_bug.hits(["before\n" + "\n".join(lines), None]) <= 1000
    assert active_bug.argv == ["--bug", "reads-not-held"]


@pytest.mark.parametrize(
    ("target", "bug", "expected_error"),
    [
        ("redis", "reads-not-held", "target redis has no deliberate bugs"),
        ("memorydb", "no-such-bug", "unknown bug 'no-such-bug'.*harness list bugs"),
    ],
)
def test_unknown_bugs_are_refused(
    tmp_path: Path, target: str, bug: str, expected_error: str
) -> None:
    with pytest.raises(UsageError, match=expected_error):
        simulate(tmp_path, target=target, bug=bug)


@pytest.fixture(params=seeds(1))
def scripted_hunt(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> BugSearch:
    """A search for the deliberate bug `reads-not-held`, limited to one scripted run.

    In that run, the primary is partitioned from the log and killed.
    """
    plan = tmp_path / "plan.json"
    plan.write_bytes(msgspec.json.encode({"plan": [CRASH], "operations": UNCOMMITTED_WRITE}))
    spec = Spec(
        target="memorydb",
        environment="simulated",
        bug="reads-not-held",
        seed=request.param,
        plan=str(plan),
        time_limit_s=2.5,
        keys=0,
        options={"lease-ms": "500", "backoff-ms": "800"},
    )
    specs = [spec]
    monkeypatch.setattr(SpecGenerator, "next", lambda draws: specs.pop())
    # These tests change the reference, so a control run's result holds only within one test.
    monkeypatch.setattr("harness.campaigns.selftest._simulated_controls", {})
    return BugSearch("memorydb", "reads-not-held", request.param, 60.0)


@pytest.mark.system
@pytest.mark.parametrize(("bug", "is_reported"), [("directory-not-synced", False), ("none", True)])
def test_the_observer_counts_only_without_a_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str, is_reported: bool
) -> None:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        bug="directory-not-synced",
        seed=1,
        rate=100,
        workload="counter",
        time_limit_s=1.5,
        options={"snapshots": "5"},
    )
    monkeypatch.setattr(SpecGenerator, "next", lambda _: spec)
    result = find_bug(BugSearch("memorydb", bug, 1, budget_s=0.01), tmp_path)
    assert result.hits > 0
    assert result.claims == (["global-invariants"] if is_reported else [])


@pytest.mark.system
def test_invalid_run_without_bug_hits_does_not_count_as_a_detection(
    scripted_hunt: BugSearch, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise an unrelated failure would count as a detection of the bug."""
    uncounted = OF_MEMORYDB["reads-not-held"]._replace(broken=lambda right, hit, *given: 0)
    monkeypatch.setitem(OF_MEMORYDB, "reads-not-held", uncounted)
    outcome = find_bug(scripted_hunt, tmp_path)
    assert (outcome.found, outcome.accused, outcome.hits) == (False, True, 0)
    assert "invalid for a reason other than the bug: harness run " in markdown_row(outcome)


@pytest.mark.system
def test_unrelated_violation_does_not_count_as_detecting_the_bug(
    scripted_hunt: BugSearch, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def harmless(original, hit, *args):
        hit()
        return original(*args)

    bug = OF_MEMORYDB["reads-not-held"]._replace(broken=harmless)
    monkeypatch.setitem(OF_MEMORYDB, "reads-not-held", bug)
    disable_bug = enable_bug(OF_MEMORYDB["reply-before-commit"], lambda: None)
    try:
        outcome = find_bug(scripted_hunt, tmp_path)
    finally:
        disable_bug()
    assert (outcome.found, outcome.accused) == (False, True)
    assert outcome.hits > 0


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_selftest_finds_bugs_and_can_be_resumed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], seed: int
) -> None:
    """The search is random, but its first run partitions and then kills the primary.

    That first run found the bug with 8 of 8 measured seeds, in at most 3.2 s of CPU time.
    """
    argv = [
        "selftest",
        "reply-before-commit",
        "--seed",
        str(seed),
        "--at-once",
        "1",
        "--budget",
        "60s",
        "--results",
        str(tmp_path),
    ]
    assert run_command(argv) == 0
    row = capsys.readouterr().out.splitlines()[2]
    assert row.startswith("| `reply-before-commit` | yes | ")
    outcomes = tmp_path / f"selftest-memorydb-{seed}" / "selftest.jsonl"
    (hunt,) = map(json.loads, outcomes.read_text().splitlines())
    assert hunt["hits"] > 0
    assert "--bug reply-before-commit" in hunt["command"]
    assert run_command([*argv, "--resume"]) == 0
    assert capsys.readouterr().out.splitlines()[2] == row
    assert len(outcomes.read_text().splitlines()) == 1
    assert run_command(["selftest", "no-such-bug", "--results", str(tmp_path)]) == 254
