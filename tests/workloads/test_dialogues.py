"""Dialogues in whole runs: right servers are explained, and deliberate bugs are not."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from harness import campaign
from harness.checkers.claims.dialogues import WRONG
from harness.checkers.claims.durable import EARLY
from harness.errors import UsageError
from harness.history.record import Results
from harness.points import listening
from harness.results import plan_run
from harness.spec import Spec
from harness.workloads.command_server import _ahead_ms
from tests.simulation.worlds import world

SIMULATED = {"target": "memorydb", "environment": "simulated", "time_limit_s": 3.0,
             "options": {"lease-ms": "200", "backoff-ms": "350"}}  # fmt: skip


def run(folder: Path, **given) -> Results:
    spec = Spec(workload="dialogues", concurrency=30, **given)
    made = plan_run(folder, spec.directory_name)
    campaign.execute(spec, made)
    return campaign.judge(made).results


@pytest.mark.parametrize(
    ("bug", "nemesis", "kind"),
    [("deletions-not-tracked", "slow-disk", EARLY), ("lease-not-checked", "partition-log", WRONG)],
)
def test_a_bug_is_found_and_its_absence_too(
    tmp_path: Path, bug: str, nemesis: str, kind: str
) -> None:
    """Slow disks lose nothing, so nothing but the time of a reply shows the first one."""
    given = {**SIMULATED, "nemesis": nemesis, "interval_s": 1.0, "rest_s": 0.3, "seed": 1}
    assert kind in run(tmp_path, bug=bug, **given).claims["dialogues"].evidence["violations"]
    right = run(tmp_path, **given)
    assert right.valid is True, right.why
    assert right.claims["dialogues"].evidence["replies"] > 500


def test_a_slow_answer_to_time_does_not_set_the_clock_back() -> None:
    """It took 80 ms in dialogues, all, seed 401815, and right replies to PTTL were called wrong."""

    class Far:
        def __init__(self) -> None:
            self.ways_back = [0.08, 0.02, 0.0]

        async def call(self, *command) -> list[int]:
            now = asyncio.get_running_loop().time() + 5
            await asyncio.sleep(self.ways_back.pop(0))
            return [int(now), int(now % 1 * 1e6)]

    async def ask() -> float:
        return await _ahead_ms(Far())

    assert world().run(ask()) == pytest.approx(5000, abs=0.01)


def test_scripts_get_the_primary_no_long_lease_before_those_with_loops(tmp_path: Path) -> None:
    """With one, no other node could take over for the rest of a short run."""
    with listening() as reached:
        run(tmp_path, **SIMULATED | {"time_limit_s": 1.5})
    assert "long work waited for a longer lease" not in reached
    with listening() as reached:
        run(tmp_path, **SIMULATED | {"time_limit_s": 2.1})
    assert "long work waited for a longer lease" in reached


@pytest.mark.parametrize("given", [{"timeout_s": 1.0}, {"write_concern": "wait=1"}], ids=str)
def test_what_dialogues_have_no_use_for_is_refused(tmp_path: Path, given: dict) -> None:
    with pytest.raises(UsageError, match="--workload dialogues"):
        run(tmp_path, **SIMULATED, **given)


@pytest.mark.real
def test_a_real_server_is_explained(tmp_path: Path, any_server: Path) -> None:
    results = run(tmp_path, target="redis", binary=str(any_server), time_limit_s=4.0, seed=1)
    assert results.valid is True, results.why
    assert results.claims["dialogues"].evidence["replies"] > 500
