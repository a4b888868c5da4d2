"""Checks the calibration table itself, because most of its rows run only nightly."""

import re
import tomllib

import pytest

from tests.calibration.runs import INVALID, UNKNOWN
from tests.calibration.store import driver, faulty_nodes
from tests.calibration.systems import Change, description
from tests.calibration.table import ROWS, SAMPLE


def test_rows_and_twins_have_distinct_names() -> None:
    names = {row.name for row in ROWS}
    assert len(names) == len(ROWS) >= 34
    assert names > SAMPLE
    twins = {row.scenario.name: row.scenario for row in ROWS}
    assert [row.name for row in ROWS if row.scenario != twins[row.scenario.name]] == []


def test_each_row_differs_from_its_twin_and_must_not_pass() -> None:
    for row in ROWS:
        correct = tomllib.loads(description(row.scenario.setup))
        faulty = tomllib.loads(description(row.scenario.setup, row.defect))
        assert row.defect != Change(), row.name
        assert (faulty != correct) == bool(row.defect.edits), row.name
        assert row.verdict in (INVALID, UNKNOWN), row.name


def test_faults_end_before_the_time_limit() -> None:
    for row in ROWS:
        for fault in row.scenario.plan:
            assert 0 < fault["at_s"] < fault["until_s"] < row.scenario.seconds, row.name


@pytest.mark.parametrize(
    ("option", "module", "bases"),
    [
        (
            "node",
            faulty_nodes,
            {
                "Node",
                "FaultyFollower",
                "AltersPolls",
                "AnnouncesTrimming",
                "RepairsValues",
                "StopsOnDamage",
            },
        ),
        ("client", driver, {"Client"}),
    ],
)
def test_rows_select_exactly_the_faulty_classes(option, module, bases) -> None:
    selected = re.findall(rf"{option}=(\w+)", " ".join(row.defect.options for row in ROWS))
    classes = {name for name, value in vars(module).items() if isinstance(value, type)}
    assert set(selected) == classes - bases
