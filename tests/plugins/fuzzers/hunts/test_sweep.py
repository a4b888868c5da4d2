"""A hunt completes the sweep once, across its runs."""

from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.campaigns.hunt import page
from harness.campaigns.hunt.campaign import STATE, HuntOptions, HuntState, facts_of
from harness.campaigns.outcome import RunSummary, SweepCounts
from harness.cli.output.hunts import print_hunt
from harness.plugins.fuzzers.hunts.sweep import MAX_ATTEMPTS, OVERDUE_RUN, PARTS, SweepSchedule
from harness.spec import Spec
from tests.support.runs.hunts import SeedOnlyGenerator, read_page_text, run_hunt

SPEC = Spec(workload="differential", nemesis="none", environment="local")


@pytest.fixture(autouse=True)
def _differential_runs(monkeypatch) -> None:
    monkeypatch.setattr(SeedOnlyGenerator, "next", lambda _: SPEC)


def swept(spec: Spec, tried: int = 25) -> RunSummary:
    part = spec.workload_options["sweep"]
    coverage = SweepCounts(part=part, total=100, planned=25, tried=tried, skipped=0)
    return RunSummary(spec=spec, verdict=True, sweep=None if part == "none" else coverage)


def schedule_for(fixed: list[str]) -> SweepSchedule:
    return SweepSchedule(HuntState(asked=HuntOptions(spec=SPEC, fixed=fixed, simulated=False)))


def resume(folder: Path, jobs: int, answer, runs: int):
    state = STATE.read(folder)
    state.asked = replace(state.asked, runs=runs)
    return run_hunt(folder, jobs, answer, found=state)


@pytest.mark.parametrize("jobs", [1, 3, 6])
def test_only_unfinished_parts_are_repeated(tmp_path: Path, jobs: int) -> None:
    parts = []

    def answer(spec: Spec) -> RunSummary:
        parts.append(part := spec.workload_options["sweep"])
        if (part, parts.count(part)) == ("2/4", 1):
            raise OSError("the worker died")
        return swept(spec, 10 if (part, parts.count(part)) == ("3/4", 1) else 25)

    state = run_hunt(tmp_path, jobs, answer, runs=3)
    assert (state.sweep.tried, state.sweep.total) == (35, 100)
    (fact,) = facts_of(state, details=False)
    assert "--resume" in fact.text
    state = resume(tmp_path, jobs, answer, 10)
    assert (state.sweep.tried, state.sweep.planned) == (100, 100)
    assert Counter(parts) == {"1/4": 1, "2/4": 2, "3/4": 2, "4/4": 1, "none": 4}


def test_a_hunt_of_an_earlier_release_sweeps_when_resumed(tmp_path: Path, capsys) -> None:
    assert (
        run_hunt(tmp_path, 1, lambda _: RunSummary(spec=SPEC, verdict=True), runs=5).sweep is None
    )
    state = resume(tmp_path, 2, swept, 9)
    page.write_page(state, tmp_path)
    print_hunt(state, tmp_path)
    for text in capsys.readouterr().out, read_page_text(tmp_path / page.PAGE):
        assert "100%" in text


def test_a_part_that_always_fails_is_abandoned() -> None:
    schedule = schedule_for([])
    parts = [schedule.apply(SPEC, n, []).workload_options["sweep"] for n in range(13)]
    assert parts == [*PARTS * MAX_ATTEMPTS, "none"]


@pytest.mark.parametrize(
    ("fields", "fixed", "number", "part"),
    [
        ({"nemesis": "kill"}, [], 0, "none"),
        ({"nemesis": "kill"}, [], OVERDUE_RUN, "1/4"),
        ({"nemesis": "kill"}, ["nemesis"], 0, "1/4"),
        ({}, ["time_limit_s"], 0, None),
        ({"workload_options": {"sweep": "all"}}, [], 0, "all"),
        ({"workload": "set"}, [], 0, None),
        ({"environment": "docker"}, [], 0, None),
    ],
)
def test_the_runs_that_get_a_part(fields, fixed, number, part) -> None:
    spec = schedule_for(fixed).apply(replace(SPEC, **fields), number, [])
    assert spec.workload_options.get("sweep") == part
