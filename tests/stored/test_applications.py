"""Tests that applications that were recorded without positions pass only with evidence.

The release f63831ef recorded the samples on Redis 7.0. Each folder is named after the program (a
cache, counters in scripts, or a queue) and the fault: a failover, or a restart without persistence.
"""

from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.cli import run_command
from harness.plugins.applications.checking.kept_writes import AcknowledgedWritesChecker
from harness.results import Run
from harness.verdicts import UNKNOWN
from tests.support.runs.archives import unpack_archive

pytestmark = pytest.mark.slow
ARCHIVE = Path(__file__).with_name("applications-f63831ef.tar.xz")
WITHOUT_LEDGER = ["stalled", "resubscribed"]
ADDED_LATER = (
    "lost-items",
    "duplicate-deliveries",
    "session-state",
    "connection-leak",
    "two-holders",
)
# The release also counted the writes that the restart lost against `linearizable`.
CORRECTED = {"counter-kill": {"linearizable"}}


def sample(name: str, folder: Path) -> Run:
    return Run(next(unpack_archive(ARCHIVE, folder).glob(f"{name}/*/*Z")))


@pytest.fixture
def undecided(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `kept-writes` unknown, however much it can deduce without positions."""
    check = AcknowledgedWritesChecker.check
    monkeypatch.setattr(
        AcknowledgedWritesChecker, "check", lambda *args: replace(check(*args), valid=UNKNOWN)
    )


@pytest.mark.parametrize("name", ["cache-fo", "cache-kill", "counter-kill", "queue-fo"])
def test_a_check_keeps_its_verdict_or_lacks_its_evidence(name: str, tmp_path: Path) -> None:
    run = sample(name, tmp_path)
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    results = checked.results
    assert results.valid == stored.valid
    lacking = {name for name, check in results.claims.items() if "not-recorded" in check.reasons}
    assert lacking == {
        *WITHOUT_LEDGER,
        *ADDED_LATER,
        *([] if stored.valid is True else ["judged-keys"]),
    }
    assert {results.claims[name].valid for name in lacking} == {UNKNOWN}
    assert (results.application.valid, results.application.checks) == (UNKNOWN, WITHOUT_LEDGER)
    assert any("stored the result application passed" in each for each in results.warnings)
    for check in stored.claims.keys() - lacking - CORRECTED.get(name, set()):
        assert results.claims[check].valid == stored.claims[check].valid, check
    pipeline.report(checked)


def test_the_model_finds_the_writes_that_a_restart_lost(tmp_path: Path) -> None:
    """The application took longer to start than the server took to restart."""
    run = sample("counter-kill", tmp_path)
    (run.path / "results.json").unlink()
    claims = pipeline.recheck_run(run).results.claims
    assert (claims["kept-writes"].valid, claims["linearizable"].valid) == (False, True)


@pytest.mark.usefixtures("undecided")
@pytest.mark.parametrize(("name", "verdict"), [("cache-fo", "invalid"), ("queue-fo", "valid")])
def test_an_undecided_check_is_not_recorded(name: str, verdict: str, tmp_path: Path) -> None:
    run = sample(name, tmp_path)
    stored, checked = run.read_results(), pipeline.recheck_run(run)
    first = run.read_results()
    assert first.valid == UNKNOWN
    for check in ("kept-writes", "judged-keys"):
        assert first.claims[check].valid == UNKNOWN
        assert "not-recorded" in first.claims[check].reasons
        assert "did not record the positions" in first.claims[check].why
    assert any(f"stored the verdict {verdict}" in each for each in first.warnings)
    pipeline.report(checked)
    pipeline.recheck_run(run)
    assert (run.read_results(), run.read_original_results()) == (first, stored)


def test_a_check_without_evidence_fails_a_gate_that_names_it(tmp_path: Path) -> None:
    run = str(sample("queue-fo", tmp_path).path)
    assert run_command(["check", run]) == 0
    assert run_command(["check", run, "--gate", "lost-items"]) == 2
