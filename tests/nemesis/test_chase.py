"""Tests the `chase` fault, and the hunt's scenarios for the recovery of the transaction log."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.outcome import run_one
from harness.judging.checked_run import CheckedRun
from targets.memorydb_py.bugs.hunting import HUNTING, LOG_RECOVERY
from targets.memorydb_py.target import MemoryDB
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, simulate

LIGHT_RUN = {"workload": "counter", "nodes": 1, "rate": 40, "time_limit_s": 9}
RECOVERY_BUGS = ("vote-forgotten", "earlier-term-committed", "directory-not-synced")
SCENARIO_BY_BUG = dict(zip(RECOVERY_BUGS, LOG_RECOVERY, strict=True))


def effect_of(checked: CheckedRun) -> dict[str, Any]:
    ((_, ended),) = checked.recorded.events.faults()
    return ended.what.effect


@pytest.mark.system
@pytest.mark.parametrize(("how", "beyond_tolerance"), [("partition", False), ("pause", True)])
def test_voters_restart_only_beyond_tolerance_and_the_database_recovers(
    tmp_path: Path, how: str, beyond_tolerance: bool
) -> None:
    chase = fault("chase", 1, 7, how=how, isolate_at=["AZ became"], restart_at=["granted"])
    checked = simulate(tmp_path, chase, beyond_tolerance=beyond_tolerance, **LIGHT_RUN)
    assert checked.results.valid is True, checked.results.why
    effect = effect_of(checked)
    assert effect["isolations"] > 5
    assert (effect["restarts"] > 0) == beyond_tolerance


@pytest.mark.system
def test_phrase_that_matches_no_failpoint_gives_unknown_verdict(tmp_path: Path) -> None:
    chase = fault("chase", 1, 3, isolate_at=["a typo"], restart_at=[])
    checked = simulate(tmp_path, chase, **LIGHT_RUN)
    assert effect_of(checked)["failpoints"] == 0
    assert checked.results.valid == "unknown"


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("bug", SCENARIO_BY_BUG)
def test_scenarios_find_a_bug_and_pass_the_correct_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str, seed: int
) -> None:
    scenarios = (SCENARIO_BY_BUG[bug],)
    monkeypatch.setattr(MemoryDB, "hunting", replace(HUNTING, trials=scenarios, first=0))
    generator = SpecGenerator("memorydb", seed, {"bug": bug})
    outcomes = (run_one(generator.next(), tmp_path / str(number)) for number in range(40))
    failed = next(outcome for outcome in outcomes if outcome.violations)
    assert failed.bug_hits
    correct = run_one(replace(failed.spec, bug=None), tmp_path / "correct")
    assert correct.verdict is True, correct.reason
