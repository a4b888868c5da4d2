"""A database that breaks a limit fails with the default schedule, and with the printed remedy."""

import json
import shlex

import pytest

from harness.report.advice import next_step
from harness.results import Run
from tests.support.exploration import soak
from tests.support.runs.command_line import run_in_subprocess

pytestmark = pytest.mark.simulated_servers

VOLATILE = "--nodes 1 --workload set --nemesis kill --max-loss 3s --gate loss"
NO_PROMOTION = (
    "--target sentinel --option replica-priority=0 --option appendonly=yes --nemesis kill "
    "--max-unavailable 6s --gate availability"
)


def run(folder, options):
    arguments = f"run --env simulated --rate 20 --seed 1 --junit junit.xml {options}".split()
    return run_in_subprocess(folder, *arguments)


@pytest.mark.parametrize(
    "options", [f"{VOLATILE} --time-limit 15", soak(VOLATILE), soak(NO_PROMOTION)]
)
def test_the_default_schedule_reaches_the_limit(tmp_path, options):
    code, out, _ = run(tmp_path, options)
    assert code == 1, out


@pytest.mark.parametrize(
    ("options", "short", "check"),
    [
        (VOLATILE, "--rest 1 --time-limit 8", "loss"),
        soak(NO_PROMOTION.replace("kill", "kill:victim=primary"), "--hold 2", "availability"),
    ],
)
def test_the_remedy_for_a_short_schedule_tests_the_limit(tmp_path, options, short, check):
    code, out, err = run(tmp_path, f"{options} {short}")
    results = json.loads((tmp_path / "results/latest/results.json").read_text())
    limit = results["claims"][check]["unreached_limit"]
    assert code == 2, out
    page, junit = tmp_path / "results/latest/report.html", tmp_path / "junit.xml"
    for output in (out, err.splitlines()[-1], page.read_text(), junit.read_text()):
        assert "not tested" in output
        assert limit["remedy"] in output
    command = next_step(*stored(tmp_path)).command
    assert command in " ".join(out.replace("\\\n", " ").split())
    code, out, _ = run_in_subprocess(tmp_path, *shlex.split(command)[1:])
    assert code == 1, out


def stored(folder):
    latest = Run(folder / "results/latest")
    return latest.read_record(), latest.read_results()
