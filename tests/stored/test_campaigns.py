"""The campaigns that a release stored (see `make_campaigns.py`) can be read and resumed."""

from pathlib import Path

import pytest

from harness.campaigns.hunt.campaign import STATE
from harness.campaigns.selftest import Selftest
from harness.cli import run_command
from harness.results import Run
from harness.results.listing import entries
from tests.support.exploration import soak
from tests.support.runs.archives import unpack_archive


@pytest.fixture(params=[soak("0c0fb45c"), soak("9d3ae770"), soak("e2cb4307d"), "4810e0437"])
def results(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    archive = Path(__file__).with_name(f"campaigns-{request.param}.tar.xz")
    return unpack_archive(archive, tmp_path) / "results"


def test_a_matrix_lists_its_run_without_a_verdict(results: Path) -> None:
    (folder,) = results.glob("matrix/*Z")
    (run,) = entries(folder)
    assert (run.test, run.seed, run.verdict) == ("redis-set-none", 1, "error")
    assert "maxmemory" in run.why


def test_a_resumed_selftest_keeps_its_result(results: Path) -> None:
    (folder,) = results.glob("selftest-*")
    (search,) = Selftest(folder, resume=True).results.values()
    assert (search.bug, search.found) == ("commands-lost-by-replicas", True)


@pytest.mark.simulated_servers
def test_a_hunt_of_simulated_servers_can_be_resumed(
    results: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(results.parent)
    (hunt,) = results.glob("hunt/*Z")
    for run in hunt.glob("*/*/test.json"):  # the archive omits the reports, which are large
        Run(run.parent).report.touch()
    assert STATE.read(hunt).simulated_server == "Redis 7.0.15"
    assert run_command(["hunt", "--resume", str(hunt), "--runs", "2", "--at-once", "1"]) == 1
    state = STATE.read(hunt)
    (group,) = state.groups
    assert (group.claim, group.times, group.replays) == ("availability", 1, True)
    # The second run exceeds --max-unavailable only while the harness keeps the server down.
    assert (state.verdicts["invalid"], state.verdicts["unknown"]) == (1, 1)
    (unknown,) = hunt.glob("unknown/*/results.json")
    assert "pass --max-recovery" in Run(unknown.parent).read_results().why
