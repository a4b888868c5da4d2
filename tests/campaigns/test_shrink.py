"""A shrunk run still shows its violation, and is minimal."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.campaigns.outcome import Signature, outcome_of
from harness.campaigns.shrinking.candidates import (
    Candidate,
    OperationRanking,
)
from harness.campaigns.shrinking.steps import ddmin, initial_operations, minimize
from harness.campaigns.unexpected import unexpected_violations
from harness.cli.commands import run_command
from harness.history.record import PlannedFault, PlannedOperation
from harness.judging.violations import violations
from harness.results import Run, plan_run
from harness.spec import SimulatorConfig, Spec
from harness.topology import Shard
from tests.support.exploration import seeds
from tests.support.fault_plans import plan_file
from tests.support.scripted_runs import fault, simulate


@pytest.mark.parametrize(
    ("needed", "left"),
    [("", ""), ("a", "a"), ("h", "h"), ("ah", "ah"), ("cde", "cde"), ("abcdefgh", "abcdefgh")],
)
def test_shrunk_result_still_fails_and_is_minimal(needed: str, left: str) -> None:
    tried = []

    def fails(some) -> bool:
        tried.append(some)
        return set(needed) <= set(some)

    assert "".join(ddmin("abcdefgh", fails)) == left
    assert len(tried) < 80


class ScriptedTrials:
    """A fake for the shrinker's trial runs: a reduced run fails if `needs` returns true for it."""

    wanted, by_design = Signature(claim="set", id="lost-write", kind="lost"), False

    def __init__(self, needs: Callable[[Candidate], bool]) -> None:
        self.needs, self.count = needs, 0

    def fails(self, candidate: Candidate) -> bool:
        self.count += 1
        return self.needs(candidate)

    def rank(self, candidate: Candidate) -> OperationRanking | None:
        if not self.fails(candidate):
            return None
        return OperationRanking(operations=candidate.operations or (), min_count=4, end_s=None)


LARGE_CANDIDATE = Candidate(
    spec=Spec(
        target="memorydb",
        environment="simulated",
        nodes=6,
        concurrency=12,
        time_limit_s=10,
        options={"lease-ms": "500", "shards": "3", "snapshots": "60"},
        timeout_s=2.0,
        world=SimulatorConfig(service_ns=5_000, drawn=("nodes",)),
        nemesis="all",
    ),
    faults=tuple(
        PlannedFault(at_s=at, fault=fault, until_s=at + 1, arguments={"victim": victim})
        for at, fault, victim in [(1.0, "kill", "n1"), (3.0, "pause", "n5"), (5.5, "slow", "n2")]
    ),
    operations=tuple(
        PlannedOperation(at_s=n / 20, client=n % 12, f="write", value=[0, n]) for n in range(200)
    ),
)
SHARDS = [
    Shard(name=f"s{n}", slots=(), nodes=[f"n{n}", f"n{n + 3}"], primary=None) for n in (1, 2, 3)
]


def shrink_large_candidate(needs: Callable[[Candidate], bool]) -> tuple[Candidate, int]:
    """Shrink the run `LARGE_CANDIDATE`, treating each reduced run that `needs` accepts as failing.

    Return the smallest such run, and the number of runs that were tried.
    """
    trials = ScriptedTrials(needs)
    found = OperationRanking(operations=LARGE_CANDIDATE.operations or (), min_count=4, end_s=None)
    first = initial_operations(trials, LARGE_CANDIDATE, found)
    assert first is not None
    return minimize(trials, first, SHARDS), trials.count


def written_values(candidate: Candidate) -> list[int]:
    return [each.value[1] for each in candidate.operations or ()]


def test_shrinking_removes_everything_irrelevant() -> None:
    candidate, trials = shrink_large_candidate(lambda part: {30, 130} <= set(written_values(part)))
    assert written_values(candidate) == [30, 130]
    assert (candidate.faults, candidate.spec.nodes, candidate.spec.concurrency) == ((), 1, 1)
    assert candidate.spec.options == {}
    assert (candidate.spec.timeout_s, candidate.spec.world, candidate.spec.nemesis) == (
        None,
        None,
        "none",
    )
    assert candidate.spec.time_limit_s < 1
    assert trials < 100


def test_shrinking_keeps_the_required_options_shards_and_nodes() -> None:
    def needs(candidate: Candidate) -> bool:
        return candidate.spec.options.get("shards") == "3" and candidate.spec.node_count > 4

    candidate, _ = shrink_large_candidate(lambda part: 7 in written_values(part) and needs(part))
    assert written_values(candidate) == [7]
    assert (candidate.spec.nodes, candidate.spec.options) == (5, {"shards": "3"})
    candidate, _ = shrink_large_candidate(lambda part: part.spec.options.get("snapshots") == "60")
    assert (candidate.spec.nodes, candidate.spec.options) == (1, {"snapshots": "60"})


def test_fault_follows_its_renamed_node_when_shards_are_removed() -> None:
    """n5 is the second node of its shard, so it becomes n2 when only that shard remains."""

    def needs(candidate: Candidate) -> bool:
        nodes, victims = (
            candidate.spec.node_count,
            {f.arguments["victim"] for f in candidate.faults},
        )
        return victims >= ({"n2"} if nodes < 3 else {"n5"}) and nodes > 1

    candidate, _ = shrink_large_candidate(needs)
    assert [(f.fault, f.arguments) for f in candidate.faults] == [("pause", {"victim": "n2"})]
    assert (candidate.spec.nodes, candidate.spec.options) == (2, {})


def test_shrinking_moves_the_fault_earlier_and_keeps_required_delays() -> None:
    def needs(candidate: Candidate) -> bool:
        begins = [fault.at_s for fault in candidate.faults if fault.fault == "pause"]
        return any(
            each.at_s > begin + 0.4 for each in candidate.operations or () for begin in begins
        )

    candidate, _ = shrink_large_candidate(needs)
    assert len(candidate.operations or ()) == len(candidate.faults) == 1
    assert candidate.faults[0].at_s < 0.1
    assert 0.4 < candidate.operations[0].at_s - candidate.faults[0].at_s < 1


def test_shrinking_keeps_the_required_clients() -> None:
    def needs(candidate: Candidate) -> bool:
        return len({each.client for each in candidate.operations or ()}) > 2

    candidate, _ = shrink_large_candidate(needs)
    assert sorted(each.client for each in candidate.operations or ()) == [0, 1, 2]
    assert candidate.spec.concurrency == 3


def test_shrinking_keeps_a_client_number_that_the_failure_depends_on() -> None:
    """The last two of every four clients are sticky: they stay with a partitioned primary."""
    candidate, _ = shrink_large_candidate(
        lambda part: any(each.client % 4 > 1 for each in part.operations or ())
    )
    assert [each.client for each in candidate.operations or ()] == [2]
    assert candidate.spec.concurrency == 3


def test_run_is_shrunk_even_if_its_operations_cannot_be_scripted() -> None:
    def needs(candidate: Candidate) -> bool:
        pauses = any(fault.fault == "pause" for fault in candidate.faults)
        return candidate.operations is None and pauses and candidate.spec.concurrency > 4

    candidate = minimize(ScriptedTrials(needs), replace(LARGE_CANDIDATE, operations=None), SHARDS)
    assert [fault.fault for fault in candidate.faults] == ["pause"]
    assert candidate.spec.concurrency == 5
    assert candidate.spec.time_limit_s < 2


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_shrunk_run_shows_the_same_violation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], seed: int
) -> None:
    """The writes that the primary acknowledges while it is partitioned are lost. The resets are
    irrelevant."""
    plan = plan_file(
        tmp_path,
        fault("reset", 0.2, 0.3, victim="n2"),
        fault("cut-and-kill", 0.7, 1.4, victim="primary"),
        fault("reset", 2.2, 2.3, victim="n3"),
    )
    spec = Spec(
        target="memorydb",
        environment="simulated",
        plan=plan,
        seed=seed,
        rate=200,
        workload="set",
        bug="reply-before-commit",
        time_limit_s=2.5,
        concurrency=8,
        options={"lease-ms": "500", "backoff-ms": "800"},
    )
    run = plan_run(tmp_path, spec.directory_name)
    before = pipeline.run(spec, run)
    assert before.claims["set"].valid is False
    assert run_command(["shrink", str(run.path), "--results", str(tmp_path)]) == 0
    out = capsys.readouterr().out
    small = Run((tmp_path / "latest").resolve())
    record = small.read_record()
    assert [fault.fault for fault in record.plan] == ["cut-and-kill"]
    assert record.operations is not None
    assert 0 < len(record.operations) <= 30
    assert record.spec.concurrency <= 3
    assert "after " in out
    assert "invalid" in out
    story = small.read_results().claims["set"].transcript
    assert story
    assert "".join(f"    {line}\n" for line in story) + "  design  Nothing in the target's" in out
    assert "performance" not in out
    assert small.report.exists()
    assert run_command(["replay", str(small.path)]) == 0
    # The recorded command reproduces the shrunk run.
    again = small.command_to_repeat(record).split()[1:]
    assert run_command([*again, "--results", str(tmp_path / "again")]) == 1
    repeated = (tmp_path / "again" / "latest" / "history.jsonl").read_bytes()
    assert repeated == small.history.read_bytes()


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_shrinking_ignores_expected_failures(tmp_path: Path, seed: int) -> None:
    """Otherwise a real bug could shrink to a run without persistence, which fails by design."""
    checked = simulate(
        tmp_path,
        fault("power-all", 0.7, 1.0),
        target="redis-model",
        time_limit_s=2,
        workload="set",
        rate=100,
        options={"appendonly": "no"},
        seed=seed,
    )
    assert violations(checked.results, checked.recorded)
    assert not unexpected_violations(checked)


@pytest.mark.system
def test_shrinking_and_hunting_both_expect_losses_in_an_automatic_failover(tmp_path: Path) -> None:
    checked = simulate(
        tmp_path,
        fault("partition-primary", 0.3, 1.2),
        fault("failover", 0.8, 1.0),
        target="redis-model",
        time_limit_s=2,
        workload="set",
        rate=100,
        seed=1,
    )
    assert violations(checked.results, checked.recorded)
    # With Sentinel or Cluster, the servers fail over although the plan has only the partition.
    checked.record.faults[:] = ["partition-primary"]
    assert not outcome_of(checked).signatures
    assert not unexpected_violations(checked)


@pytest.mark.system
def test_a_valid_run_has_nothing_to_shrink(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    spec = Spec(target="redis-model", environment="simulated", workload="set", time_limit_s=1)
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.run(spec, run)
    assert run_command(["shrink", str(run.path)]) == 254
    assert "no check failed in this run" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("operation", "reason"),
    [
        ({"at_s": 1.5, "client": 0, "f": "read"}, "operation 1 (read): at_s must be between 0"),
        ({"at_s": 0, "client": 9, "f": "read"}, "operation 1 (read): client must be at least 0"),
        ({"at_s": 0, "f": "read"}, "missing required field `client`"),
    ],
)
def test_invalid_operations_in_a_plan_are_rejected(
    operation: dict[str, object], reason: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"format": 2, "plan": [], "operations": [operation]}))
    arguments = [
        "run",
        "--env",
        "simulated",
        "--target",
        "redis-model",
        "--time-limit",
        "1",
        "--concurrency",
        "2",
        "--plan",
        str(plan),
        "--results",
        str(tmp_path),
    ]
    assert run_command(arguments) == 254
    assert reason in capsys.readouterr().err
