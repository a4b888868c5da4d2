"""A stored run leads with the failure that its campaign reports, in every later command."""

import html
import os
import re
import shlex
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.campaigns.hunt.groups import FailureGroups
from harness.campaigns.leading import failing_spec
from harness.campaigns.outcome import RunFailure, RunSummary, Signature
from harness.campaigns.workers import pack
from harness.cli import run_command
from harness.history.results import Results, Verdict
from harness.judging.failures import failures
from harness.judging.headline import violation_headline
from harness.judging.violations import violations
from harness.results import Run
from harness.spec import Spec
from tests.outputs.store import ARCHIVE
from tests.support.runs.archives import unpack_archive


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("stored")
    unpack_archive(ARCHIVE, folder)
    for path in folder.rglob("*"):
        os.utime(path)  # the archive has the year 1970, which `pack` cannot store
    return folder


def first_screen(run: Run) -> tuple[str, str]:
    """Return the colour and the heading of a report."""
    page = run.report.read_text()
    found = re.search(r'(?s)class="head" style="--mark: var\(--(\w+).*?<h1>(.*?)</h1>', page)
    return found[1], html.unescape(found[2])


@pytest.mark.parametrize("name", ["memorydb-bug", "partitioned-pair"])
def test_each_group_of_one_run_opens_its_own_failure(name: str, stored: Path, tmp_path: Path):
    """The groups include later violations, and those of checks that the run only measures."""
    checked = pipeline.judge(Run(stored / name))
    claims = {n: replace(c, judged=True) for n, c in checked.results.claims.items()}
    found = violations(replace(checked.results, claims=claims), checked.recorded)
    latest = [*{Signature.of(each): each for each in found}.values()]
    assert len(latest) > 1
    reported = [
        RunFailure(Signature.of(v), violation_headline(v, checked.recorded), start_ns=v.start_ns)
        for v in latest
    ]
    outcome = RunSummary(spec=checked.record.spec, verdict=False, failures=reported)
    groups = FailureGroups(tmp_path).add(0, outcome, 0, pack(checked.run.path))
    for group, violation in zip(groups, latest, strict=True):
        run = Run(tmp_path / group.folder / "found")
        screen = first_screen(run)
        assert screen[0] == "invalid"
        assert group.headline[:30] in screen[1]
        again = pipeline.load_checked_run(run)
        first = failures(again.results, again.recorded)[0]
        assert first.as_leading() == violation.as_leading()
        if not checked.results.claims[group.claim].judged:
            assert shlex.split(group.command)[-2:] == ["--gate", group.claim]
    assert run_command(["check", str(run.path)]) == 1
    assert run_command(["report", str(run.path)]) == 0
    assert first_screen(run) == screen


@pytest.mark.parametrize(
    ("options", "check", "gate"),
    [
        ({"expect": "invalid"}, "set", ()),
        ({"gate": ("loss",)}, "set", ()),
        ({"gate": ("loss", "set")}, "set", ("loss", "set")),
        ({}, "global-invariants", ("global-invariants",)),
    ],
)
def test_no_option_lets_the_reported_failure_pass(options, check: str, gate) -> None:
    claims = {
        "set": Verdict(valid=False, why=""),
        "global-invariants": Verdict(valid=False, why="", judged=False),
    }
    results = Results(valid=False, why="", expect="valid", claims=claims)
    spec = failing_spec(Spec(workload="set", **options), results, check)
    assert (spec.expect, spec.gate) == ("valid", gate)
