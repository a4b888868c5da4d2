"""Runs each defect of the calibration table, and each correct twin."""

from pathlib import Path

import pytest

from tests.calibration.runs import UNKNOWN, VALID, Row, Scenario, run
from tests.calibration.table import ROWS, SAMPLE
from tests.support.skip_summary import OVERLOADED

pytestmark = pytest.mark.real
# On a starved machine, the correct verdict on a missed deadline is unknown.
DEADLINE_CHECKS = {"recovers", "responsive", "fails-over", "copies"}
TWINS = {row.scenario.name: row.scenario for row in ROWS}
SAMPLED_TWINS = {row.scenario.name for row in ROWS if row.name in SAMPLE}


def cases(items, sample):
    return [
        pytest.param(each, id=each.name, marks=[] if each.name in sample else pytest.mark.soak)
        for each in items
    ]


@pytest.mark.parametrize("row", cases(ROWS, SAMPLE))
def test_defect_gets_its_verdict(nothing_left: Path, row: Row) -> None:
    verdict, checks, reasons, output = run(nothing_left, row.scenario, row.defect)
    is_excused = checks.get(row.check) == UNKNOWN and "overloaded" in reasons[row.check]
    if is_excused and row.check in DEADLINE_CHECKS and verdict == UNKNOWN != row.verdict:
        pytest.skip(f"{OVERLOADED}: {reasons[row.check]}")
    assert (verdict, checks.get(row.check)) == (row.verdict, row.verdict), output


@pytest.mark.parametrize("twin", cases(TWINS.values(), SAMPLED_TWINS))
def test_twin_is_valid(nothing_left: Path, twin: Scenario) -> None:
    verdict, checks, _, output = run(nothing_left, twin)
    assert verdict == VALID, output
    # A check that did not run would pass every twin.
    assert {checks.get(row.check) for row in ROWS if row.scenario == twin} == {VALID}, output
