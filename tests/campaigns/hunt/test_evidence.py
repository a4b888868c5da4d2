"""A hunt of real servers keeps its evidence, limits minimization, and reports its gaps."""

import asyncio
from pathlib import Path

import pytest

from harness import pipeline
from harness.campaigns.engine import IN_PROCESS
from harness.campaigns.hunt import campaign, page
from harness.campaigns.hunt.campaign import STATE, Hunt, HuntOptions, HuntState, Minimized
from harness.campaigns.outcome import RunFailure, RunSummary, Signature
from harness.campaigns.shrinking.real_trials import ReproductionRate
from harness.campaigns.workers import pack
from harness.cli import run_command
from harness.cli.output import screen
from harness.cli.output.hunts import HuntProgress, print_hunt
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import Plan
from harness.redis.probes.command_usage import CommandUsage
from harness.results import Run
from harness.spec import Spec
from tests.support.runs.hunts import (
    RecordingListener,
    SeedOnlyGenerator,
    print_verbosely,
    read_page_text,
)
from tests.support.scripted_runs import operation


@pytest.fixture(scope="module")
def files(tmp_path_factory) -> bytes:
    """The archive of a run with one planned operation."""
    run = Run(tmp_path_factory.mktemp("archive") / "run")
    spec = Spec(target="redis-model", environment="simulated", workload="set", time_limit_s=0.1)
    pipeline.run(spec, run, plan=Plan(operations=(operation(0, 0, "add", [0, 1]),)))
    run.report.unlink()
    (run.path / "plan.json").write_text("[]")
    return pack(run.path)


@pytest.fixture
def hunt(tmp_path: Path, monkeypatch, files: bytes):
    """Starts or resumes a real hunt. `fields(n)` scripts the outcome of run n, which takes 10 s."""

    def run(fields, shrunk: bytes | None = None, **options) -> HuntState:
        def isolated(job, *args):
            if job is campaign.shrink_job:
                return Minimized(shrunk, ReproductionRate(3, 4), wall_s=args[3])
            scripted = {"verdict": True, **fields(args[0].seed // 1000 - 1)}
            return RunSummary(spec=args[0], cpu_s=2, wall_s=10, **scripted), files

        monkeypatch.setattr(campaign, "isolated", isolated)
        asked = HuntOptions(spec=Spec(), fixed=[], simulated=False, **options)
        state = STATE.read(tmp_path) if (tmp_path / STATE.name).exists() else HuntState(asked=asked)
        state.asked = asked
        Hunt(state, tmp_path, SeedOnlyGenerator(), RecordingListener()).run(IN_PROCESS)
        return STATE.read(tmp_path)

    return run


def failing(**commands: str) -> dict:
    """Return the fields of an outcome with one failure per cause, and its reproduction if any."""
    failures = [
        RunFailure(Signature(claim="c", id="c", kind="c", cause=cause), cause, text.split(), text)
        for cause, text in commands.items()
    ]
    return {"verdict": False, "violations": [("c", "c")], "failures": failures}


@pytest.mark.system
def test_each_group_keeps_ten_runs_across_a_resume(hunt, tmp_path: Path) -> None:
    hunt(lambda n: failing(a=""), runs=9)
    state = hunt(lambda n: failing(a="", b=""), runs=12)
    kept = [len([*tmp_path.glob(f"{g.folder}/found*/report.html")]) for g in state.groups]
    assert [(g.headline, g.times) for g in state.groups] == [("a", 12), ("b", 3)]
    assert kept == [10, 3]
    assert state.cpu_s - state.overhead_cpu_s == pytest.approx(24, abs=0.1)


@pytest.mark.system
@pytest.mark.parametrize("terminal", [False, True])
def test_equal_reproductions_are_merged_and_shown(hunt, tmp_path, capsys, monkeypatch, terminal):
    runs = {0: failing(a="SAVE", b="SAVE", d="FLUSHALL"), 1: failing(b="SAVE")}
    state = hunt(lambda n: runs.get(n, {}), runs=70)
    assert [(g.times, g.merged) for g in state.groups] == [(2, {"c-b": "c: b"}), (1, {})]
    assert not state.shrinking_s
    monkeypatch.setattr(screen, "is_terminal", lambda *_, **__: terminal)
    page.write_page(state, tmp_path)
    print_verbosely(state, tmp_path)
    for text in (capsys.readouterr().out, read_page_text(tmp_path / page.PAGE)):
        for part in ("FLUSHALL", "seen as c: b", "including local servers", "a=2"):
            assert part in text


@pytest.mark.system
def test_groups_that_shrink_to_the_same_run_stay_merged(hunt, files: bytes) -> None:
    for runs in (130, 200):
        state = hunt(lambda n: {} if n else failing(a="", b=""), files, runs=runs)
        (group,) = state.groups
        assert (group.merged, group.rate) == ({"c-b": "c: b"}, ReproductionRate(3, 4))
        assert state.shrinking_s == 300


@pytest.mark.system
def test_minimization_gets_a_fifth_of_the_time(hunt) -> None:
    for runs, minimized in ((59, 0), (61, 1), (119, 1), (121, 2)):
        state = hunt(lambda n: {} if n else failing(a="", b="", d=""), runs=runs)
        assert sum(group.rate is not None for group in state.groups) == minimized
        assert state.shrinking_s <= (state.shrinking_s + 10 * runs) / 5


@pytest.mark.system
def test_minimization_ends_within_the_time_limit(hunt) -> None:
    assert not hunt(lambda n: {} if n else failing(a=""), runs=70, for_s=49).shrinking_s
    assert 0 < hunt(lambda n: {}, runs=70, for_s=120).shrinking_s <= 120


@pytest.mark.system
def test_gaps_and_unknown_reasons_accumulate(hunt) -> None:
    runs = [
        {"faults": ["kill"], "unused_commands": ["GET", "MOVE"], "known_bugs": ["a (redis 1)"]},
        {"verdict": "unknown", "error": "no port is free", "faults": ["pause"]},
        {"verdict": "unknown", "headline": "Inconclusive: n1 and n3 stalled for 2.5 s: a"},
        {"verdict": "unknown", "headline": "Inconclusive: n2 stalled for 7 s; b"},
        {"faults": [], "unused_commands": ["MOVE", "SET"]},
    ]
    hunt(runs.__getitem__, runs=3)
    state = hunt(runs.__getitem__, runs=5)
    assert state.unexercised.by_kind() == {
        "workload": ["set"],
        "fault": ["pause"],
        "setting": ["a=2"],
        "command": ["MOVE"],
    }
    assert state.known_bugs == ["a (redis 1)"]
    assert [*state.unknown_reasons.items()] == [
        ("a node stalled for N s", 2),
        ("no port is free", 1),
    ]


@pytest.mark.system
def test_first_unknown_run_with_each_reason_is_stored(hunt, tmp_path: Path) -> None:
    reasons = ["n1 stalled", "n2 stalled", "1 reply does not match the model"]
    for runs in (2, 3):  # a resumed hunt must find the reports again
        state = hunt(lambda n: {"verdict": "unknown", "headline": reasons[n]}, runs=runs)
    page.write_page(state, tmp_path)
    for seed in (1000, 3000):
        link = f'<a href="unknown/{seed}/report.html">report of seed {seed}</a>'
        assert link in (tmp_path / page.PAGE).read_text()
    stored = tmp_path.glob("unknown/*/report.html")
    assert sorted(int(report.parent.name) // 1000 - 1 for report in stored) == [0, 2]


@pytest.mark.parametrize(
    ("environment", "error", "is_returned"),
    [("local", "", True), ("local", "no port is free", False), ("simulated", "", True)],
)
def test_worker_returns_the_files_of_a_checked_unknown_run(
    monkeypatch, environment: str, error: str, is_returned: bool
) -> None:
    spec = Spec(environment=environment)
    outcome = RunSummary(spec=spec, verdict="unknown", error=error)
    monkeypatch.setattr(campaign, "run_one", lambda *_: outcome)
    monkeypatch.setattr(campaign, "pack", lambda _: b"files")
    assert bool(campaign.run_job(spec)[1]) == is_returned


@pytest.mark.system
def test_output_labels_known_bugs_and_the_elapsed_time(hunt, tmp_path, capsys) -> None:
    state, lines = hunt(lambda _: {"known_bugs": ["a (redis 1)"]}, runs=1), []
    HuntProgress(lines.append, tmp_path).on_progress(state, 0)
    assert lines[-1] == "1 run: 1 valid; waiting for the next result"
    print_verbosely(state, tmp_path)
    assert "excused or avoided:\n            - a (redis 1)" in capsys.readouterr().out


def test_command_statistics_survive_restarts_and_outages() -> None:
    polls = ["cmdstat_get:calls=0\r\ncmdstat_set:calls=12", None, "cmdstat_acl|log:calls=1", None]

    async def ask(node, *command, timeout_s):
        if command == ("COMMAND",):
            return [["get"], ["set"], ["acl", *[0] * 8, [["acl|log"], ["acl|cat"]]]]
        if (reply := polls.pop()) is None:
            raise EnvironmentFailed("down")
        return reply

    usage = CommandUsage(ask)
    results = [asyncio.run(usage.unused(["n1"])) for _ in range(4)]
    assert (results[0], results[-1]) == (None, ["ACL CAT", "GET"])


@pytest.mark.system
def test_the_summary_explains_invalid_runs_without_a_group(hunt, tmp_path, capsys) -> None:
    runs = [{"verdict": False}, {}, failing(a=""), {"verdict": False}]
    hunt(runs.__getitem__, runs=2)
    print_hunt(hunt(runs.__getitem__, runs=4), tmp_path)
    assert "2 runs with only losses or anomalies that the design allows" in capsys.readouterr().out


def test_runs_on_a_fixed_port_do_not_overlap(tmp_path, monkeypatch, capsys) -> None:
    def workers(at_once, *_, **__):
        raise UsageError(f"jobs: {at_once}")

    monkeypatch.setattr("harness.cli.hunt.workers", workers)
    run_command(["hunt", "--env", "local", "--port", "7000", "--results", str(tmp_path)])
    assert "jobs: 1" in capsys.readouterr().err
