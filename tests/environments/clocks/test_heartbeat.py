"""A run finds a heartbeat that waits for the wall clock, and passes its monotonic twin."""

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.calibration.runs import INVALID, VALID, Outcome, Scenario, run
from tests.calibration.systems import Change
from tests.support.exploration import soak_except

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux", reason="the library is for Linux"),
]
STORE = Path(__file__).with_name("heartbeat_store.py")
FAULTS: dict[str, tuple[str, dict[str, Any]]] = {
    "jump-back": ("clock-jump", {"ms": -60_000}),
    "jump-forward": ("clock-jump", {"ms": 60_000}),
    "slow": ("clock-drift", {"ppm": -900_000}),
    "fast": ("clock-drift", {"ppm": 900_000}),
    "freeze": ("clock-freeze", {"ms": 1500, "corrected": False}),
    "corrected-freeze": ("clock-freeze", {"ms": 1500, "corrected": True}),
}


def run_store(folder: Path, clock: str, fault: str) -> Outcome:
    @contextmanager
    def system(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
        (folder / "store.toml").write_text(f"""
            concurrency = 1
            rate = 50
            timeout = "5s"

            [database]
            workloads = ["set"]
            start = {json.dumps([sys.executable, "-S", str(STORE), clock])}
            embedded-processes = 1
            ready = {{ driver = "ping" }}
        """)
        yield [str(folder / "store.toml")]

    name, arguments = FAULTS[fault]
    plan = [{"fault": name, "at_s": 0.2, "until_s": 2.7, "arguments": arguments}]
    defects = [Change()] if clock == "wall" else []
    return run(folder, Scenario("heartbeat", "set", 3, plan, system=system), *defects)


def test_a_jump_back_silences_a_heartbeat_on_the_wall_clock(nothing_left: Path) -> None:
    outcome = run_store(nothing_left, "wall", "jump-back")
    assert (outcome.verdict, outcome.checks["set"]) == (INVALID, INVALID), outcome.output
    assert "the heartbeat is silent" in (nothing_left / "latest/logs/n1/n1.log").read_text()


@pytest.mark.parametrize("fault", soak_except(FAULTS, "jump-back"))
def test_a_heartbeat_on_the_monotonic_clock_survives(nothing_left: Path, fault: str) -> None:
    outcome = run_store(nothing_left, "monotonic", fault)
    assert outcome.verdict == VALID, outcome.output
