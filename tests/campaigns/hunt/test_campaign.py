"""A hunt (a fuzzing campaign) executes the same runs regardless of their completion order.

It also loses no results.
"""

import json
from concurrent.futures import BrokenExecutor
from pathlib import Path

import pytest

from harness.campaigns.engine import Executor
from harness.campaigns.hunt.campaign import LOG, STATE, Hunt, HuntOptions, HuntState
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.outcome import RunSummary, Signature
from harness.errors import UsageError
from harness.spec import Spec
from tests.support.runs.hunts import (
    RecordingListener,
    ScriptedExecutor,
    default_outcome,
    run_hunt,
)


def read_seeds_by_run(folder: Path) -> dict[int, int]:
    """Return the seed of each run by its number."""
    lines = [json.loads(line) for line in (folder / LOG).read_text().splitlines()]
    assert len(lines) == len({line["number"] for line in lines})
    return {line["number"]: line["outcome"]["spec"]["seed"] for line in lines}


@pytest.mark.slow
def test_hunt_is_independent_of_worker_count_and_completion_order(tmp_path: Path) -> None:
    one = run_hunt(tmp_path / "one", count=1)
    many = run_hunt(tmp_path / "many", count=6, seed=1)
    assert read_seeds_by_run(tmp_path / "one") == read_seeds_by_run(tmp_path / "many")
    assert sorted(read_seeds_by_run(tmp_path / "one")) == list(range(30))
    assert one.verdicts == many.verdicts == {"valid": 20, "invalid": 10, "unknown": 0}
    assert [(group.what, group.times) for group in many.groups] == [
        ("linearizable: a write is lost", 10)
    ]
    assert many.exit_code == 1


def fail_with_signatures(*signatures: Signature, with_ids: bool = True):
    """Return a function that gives successive runs an invalid outcome with these violations.

    A `Signature` holds the properties of a violation by which a hunt groups equivalent failures.
    """

    def answer(spec: Spec) -> RunSummary:
        signature = signatures[spec.seed // 1000 % len(signatures)]
        return RunSummary(
            spec=spec,
            verdict=False,
            violations=[(signature.claim, signature.kind)],
            signatures=[signature] if with_ids else [],
        )

    return answer


AT_THE_END = Signature(
    claim="linearizable",
    id="lost-write",
    kind="acknowledged writes are missing from the last reads",
)
AFTER_FAILOVER = Signature(
    claim="linearizable",
    id="lost-write",
    kind="a new or restarted primary lacks what was there before",
)
UNEXPLAINED = "no order of the operations explains the answers"
DUPLICATED = Signature(claim="linearizable", id="duplicated-write", kind=UNEXPLAINED)
ABORTED = Signature(claim="linearizable", id="aborted-read", kind=UNEXPLAINED)


def test_failures_are_grouped_by_id_and_cause(tmp_path: Path) -> None:
    crashes = [Signature(claim="crashes", id="crash", kind="crash", cause=c) for c in "ab"]
    answer = fail_with_signatures(AT_THE_END, AFTER_FAILOVER, DUPLICATED, ABORTED, *crashes)
    found = run_hunt(tmp_path, answer=answer, runs=12)
    assert {group.folder: group.times for group in found.groups} == {
        "linearizable-lost-write": 4,
        "linearizable-duplicated-write": 2,
        "linearizable-aborted-read": 2,
        "crashes-crash-a": 2,
        "crashes-crash-b": 2,
    }


def test_a_hunt_without_ids_is_resumed_with_its_groups(tmp_path: Path) -> None:
    """Release c9740fa9 stored no violation ids, and grouped failing runs by kind of violation."""
    signatures = AT_THE_END, AFTER_FAILOVER, DUPLICATED, ABORTED
    before = run_hunt(tmp_path, answer=fail_with_signatures(*signatures, with_ids=False), runs=8)
    stored = json.loads((tmp_path / STATE.name).read_text())
    stored["asked"]["runs"] = 16
    for group in stored["groups"]:
        del group["id"], group["cause"], group["by_kind"]
    (tmp_path / STATE.name).write_text(json.dumps(stored))
    after = run_hunt(tmp_path, answer=fail_with_signatures(*signatures), found=STATE.read(tmp_path))
    assert "linearizable-no-order-of-the-operations-explains-the-answers" in {
        group.folder for group in before.groups
    }
    assert [(g.folder, g.kind, g.times) for g in after.groups] == [
        (g.folder, g.kind, 2 * g.times) for g in before.groups
    ]
    assert {group.id for group in after.groups} == {"lost-write", "not-linearizable"}
    assert len({group.what for group in after.groups}) == 3


def run_guided_hunt(
    folder: Path, count: int, runs: int, reaches: bool = True, **fixed_settings
) -> dict[int, object]:
    """Run a coverage-guided hunt with fake runs, and return the runs by number.

    The specs come from the real generator. Each run reports the names of its faults as its code
    coverage.
    """

    def answer(spec: Spec) -> RunSummary:
        return RunSummary(spec=spec, verdict=True, reached=spec.nemesis.split(",") * reaches)

    folder.mkdir(exist_ok=True)
    found = HuntState(asked=HuntOptions(spec=Spec(), fixed=[], simulated=True, runs=runs))
    with ScriptedExecutor(count, answer, count) as executor:
        Hunt(
            found,
            folder,
            SpecGenerator("memorydb" if fixed_settings else "redis-model", 3, fixed_settings),
            RecordingListener(),
        ).run(Executor(executor.submit, lambda: count))
    lines = map(json.loads, (folder / LOG).read_text().splitlines())
    return {line["number"]: line["outcome"]["spec"] for line in lines}


@pytest.mark.system
def test_guided_runs_are_the_same_on_any_number_of_workers_and_after_resuming(tmp_path) -> None:
    alone = run_guided_hunt(tmp_path / "alone", 1, 160)
    assert run_guided_hunt(tmp_path / "many", 30, 160) == alone
    run_guided_hunt(tmp_path / "resumed", 5, 120)
    assert run_guided_hunt(tmp_path / "resumed", 3, 160) == alone
    assert run_guided_hunt(tmp_path / "blind", 1, 160, reaches=False) != alone


@pytest.mark.soak
@pytest.mark.system
def test_guided_runs_are_deterministic_when_last_scenarios_are_rejected(tmp_path: Path) -> None:
    assert run_guided_hunt(tmp_path / "many", 64, 70, nodes=1) == run_guided_hunt(
        tmp_path / "one", 1, 70, nodes=1
    )


def test_killed_hunt_resumes_without_losing_results(tmp_path: Path) -> None:
    """The last line of the hunt's log is truncated, and an earlier run is missing from the log."""
    whole, killed = tmp_path / "whole", tmp_path / "killed"
    run_hunt(whole)
    run_hunt(killed, runs=12)
    lines = (killed / LOG).read_text().splitlines()
    intact_lines = [line for line in lines if json.loads(line)["number"] != 5][:-1]
    (killed / LOG).write_text("\n".join([*intact_lines, lines[0][:40]]))
    executed_seeds: list[int] = []

    def counted(spec: Spec) -> RunSummary:
        executed_seeds.append(spec.seed)
        return default_outcome(spec)

    found = STATE.read(killed)
    assert found.asked.runs == 12
    found.asked = HuntOptions(spec=Spec(), fixed=[], simulated=True, runs=30, shrinks=False)
    done = run_hunt(killed, answer=counted, found=found)
    assert len(executed_seeds) == 30 - len(intact_lines)
    assert read_seeds_by_run(killed) == read_seeds_by_run(whole)
    assert done.verdicts == STATE.read(whole).verdicts
    assert done.groups[0].times == 10
    commands = (killed / done.groups[0].folder / "again.txt").read_text().splitlines()
    assert len(commands) == 10


def test_run_that_always_crashes_its_worker_counts_as_unknown(tmp_path: Path) -> None:
    def dying(spec: Spec) -> RunSummary:
        if spec.seed // 1000 == 3:
            raise BrokenExecutor("its process ended: SIGKILL")
        return default_outcome(spec)

    found = run_hunt(tmp_path, answer=dying, runs=5)
    assert found.verdicts == {"valid": 4, "invalid": 0, "unknown": 1}
    assert found.error == "BrokenExecutor: its process ended: SIGKILL"


def test_hunt_stops_at_its_budget(tmp_path: Path) -> None:
    assert run_hunt(tmp_path / "a", runs=None, for_s=6.0, count=1).runs == 6
    first = run_hunt(tmp_path / "b", until_invalid=True, count=1)
    assert (first.runs, first.groups[0].number, first.groups[0].spent_s) == (3, 2, 3.0)


def test_hunt_aborts_only_if_every_run_is_rejected(tmp_path: Path) -> None:
    def reject_run(spec: Spec) -> RunSummary:
        raise UsageError("--option x: no such option")

    with pytest.raises(UsageError, match="no such option"):
        run_hunt(tmp_path / "a", answer=reject_run)

    def reject_one_run(spec: Spec) -> RunSummary:
        return reject_run(spec) if spec.seed // 1000 == 4 else default_outcome(spec)

    found = run_hunt(tmp_path / "b", answer=reject_one_run, count=1, runs=5)
    assert found.verdicts == {"valid": 3, "invalid": 1, "unknown": 1}


def test_hunt_with_only_unknown_runs_exits_with_2(tmp_path: Path) -> None:
    def unknown(spec: Spec) -> RunSummary:
        return RunSummary(spec=spec, verdict="unknown", error="it did not start")

    assert run_hunt(tmp_path, answer=unknown, runs=3).exit_code == 2


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        (None, "cannot read hunt.json"),
        ("{", "is not a valid state file"),
        ('{"format": 2, "asked": {"spec": {}, "fixed": [], "simulated": true}}', "update harness"),
    ],
)
def test_folder_without_a_readable_hunt_state_is_rejected(
    tmp_path: Path, text: str | None, expected_error: str
) -> None:
    if text is not None:
        (tmp_path / STATE.name).write_text(text)
    with pytest.raises(UsageError, match=expected_error):
        STATE.read(tmp_path)
