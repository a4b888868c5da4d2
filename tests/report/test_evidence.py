"""A report shows the details of a violation as phrases and tables, never as JSON."""

from typing import Any

import pytest

from harness.report.evidence import MAX_ROWS, Table, evidence_rows, evidence_tables
from harness.violations import TYPES


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (["n1", "n2"], "n1, n2"),
        ([], "none"),
        (None, "none"),
        (False, "no"),
        (["SET", "a", "1"], "SET a 1"),
        ([[1, 2], [3]], "(1, 2), (3)"),
        ({"my_key": {"p50": 0.5}}, "my_key: (p50: 0.5)"),
        (list(range(MAX_ROWS + 3)), ", ".join(map(str, range(MAX_ROWS))) + ", and 3 more"),
    ],
)
def test_values_are_formatted_as_phrases(value: Any, text: str) -> None:
    assert evidence_rows({"waited_ms": value}) == [("waited (ms)", text)]


def test_records_are_formatted_as_tables() -> None:
    evidence = {
        "keys": 3,
        "recoveries": [{"after": "kill", "time": 741_000_000}, {"after": "pause", "ms": 1.5}],
        "latency_ms": {"read": {"p50": 1}, "write": {"p50": 2}},
        "findings": [{"shown": "elsewhere"}],
    }
    assert evidence_tables(evidence) == {
        "recoveries": Table(
            columns=["after", "time", "ms"], rows=[["kill", "0.741 s", ""], ["pause", "", "1.5"]]
        ),
        "latency (ms)": Table(columns=["name", "p50"], rows=[["read", "1"], ["write", "2"]]),
    }


def test_long_tables_are_truncated_and_wide_tables_are_transposed() -> None:
    long, wide = evidence_tables(
        {"long": [{"a": 1}] * (MAX_ROWS + 2), "wide": [dict.fromkeys("abcdefg", 0)]}
    ).values()
    assert (len(long.rows), long.omitted) == (MAX_ROWS, 2)
    assert wide.rows == [[name, "0"] for name in "abcdefg"]


@pytest.mark.parametrize("id", ["write-not-logged", "a-type-of-a-plugin"])
def test_violations_are_counted_in_the_wording_of_the_page(id: str) -> None:
    evidence = {"violations": {"stored text": 2}, "violations_by_id": {id: 2}}
    wording = TYPES[id].many if id in TYPES else "stored text"
    assert evidence_tables(evidence)["violations"].rows == [[wording, "2"]]
