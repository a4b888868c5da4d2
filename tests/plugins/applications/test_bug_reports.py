"""Three public bug reports whose fix is a setting of a library that the tests already install.

`benchmarks/bug_reports.py` reproduces these reports and others, with the reported versions.
"""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from benchmarks.bug_reports import PROGRAMS, Outcome, load_reports, run_report
from tests.conftest import ROOT, skip_unless_available
from tests.support.exploration import soak

REPORTS = load_reports()


def test_every_report_has_a_program_and_a_fix() -> None:
    for name, report in REPORTS.items():
        assert (PROGRAMS / report.program).is_file(), name
        assert report.affected != report.fixed, name


@pytest.mark.parametrize(
    ("code", "failed", "is_named"),
    [
        (1, {"stuck": "the client was stuck on READONLY"}, True),
        (0, {"stuck": "the client was stuck on READONLY"}, False),
        (1, {"stuck": "the client was stuck on MOVED"}, False),
        (1, {"application": "exit code 1: READONLY"}, False),
    ],
)
def test_only_a_finding_about_the_symptom_counts(
    code: int, failed: dict[str, str], is_named: bool
) -> None:
    assert REPORTS["ioredis-144"].is_named_by(Outcome(code, failed, "")) is is_named


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.parametrize("name", ["ioredis-144", soak("redis-py-1210"), soak("ioredis-1314")])
def test_the_bug_is_named_and_its_fix_passes(name: str, nothing_left: Path) -> None:
    report = REPORTS[name]
    if not report.is_python:
        skip_unless_available(
            shutil.which("node") and (ROOT / "node_modules" / "ioredis").is_dir(),
            "ioredis is not installed: make node_modules/installed",
        )
    with ThreadPoolExecutor() as runs:  # both runs mostly wait
        affected = runs.submit(run_report, report, report.affected, None, nothing_left / "affected")
        fixed = runs.submit(run_report, report, report.fixed, None, nothing_left / "fixed")
    assert report.is_named_by(affected.result()), affected.result().output
    accepted = {"lost-items"} if name == "redis-py-1210" else set()  # see lost_pop.toml
    assert set(affected.result().failed) - accepted == {report.check}, affected.result().output
    assert fixed.result().code == 0, fixed.result().output
