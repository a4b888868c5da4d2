"""No finding affects the result of a program that handles faults correctly."""

from pathlib import Path

import pytest

from harness.history.results import Results, Verdict
from tests.plugins.applications.healthy.__main__ import main, summarize
from tests.plugins.applications.healthy.audited import AUDITED
from tests.plugins.applications.healthy.programs import PROGRAMS
from tests.plugins.applications.healthy.runner import FAULTS, outcome_of, scenario_of
from tests.support.exploration import seeds, soak

RUNS = 60


@pytest.mark.parametrize("first", seeds(3))
def test_the_runs_cover_every_program_and_every_fault_on_every_target(first: int) -> None:
    scenarios = [scenario_of(seed) for seed in range(first, first + RUNS)]
    assert {each.program for each in scenarios} == set(PROGRAMS)
    for target, faults in FAULTS.items():
        on_target = [each for each in scenarios if each.target == target]
        assert [each for each in faults if each not in [s.faults for s in on_target]] == []


def test_only_failed_checks_of_the_application_count_as_findings() -> None:
    def check(valid, **evidence) -> Verdict:
        return Verdict(valid=valid, why="w", evidence=evidence, judged=False, of_application=True)

    claims = {
        "kept-writes": Verdict(valid=False, why="lost"),
        "stuck": check(False),
        "resubscribed": check("unknown"),
        "stalled": check(True, possible=["possible: p"]),
    }
    outcome = outcome_of(Results(valid=False, why="lost", expect="valid", claims=claims))
    assert (outcome.findings, outcome.unknown) == (["stuck: w"], ["resubscribed: w"])
    assert summarize([outcome]).splitlines() == [
        "1 runs: 1 with findings, 1 with unknown application checks, 1 with warnings",
        "database: 0 valid, 0 unknown, 1 invalid, 0 error",
    ]


@pytest.mark.real
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("program", "runs"),
    [(None, 1), soak(None, RUNS), *(soak(program, 3) for program in AUDITED)],
)
def test_healthy_programs_have_no_findings(tmp_path: Path, program: str | None, runs: int) -> None:
    """Without a program, each run's seed selects one."""
    options = [f"--runs={runs}", f"--seed={seeds(1)[0]}", "--jobs=2", f"--results={tmp_path}"]
    assert main([*options, "--programs", program] if program else options) == 0
