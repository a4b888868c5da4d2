"""Tests the formatting of event details."""

import pytest

from harness.wording.details import format_details


@pytest.mark.parametrize(
    ("grudge", "expected_text"),
    [
        ({"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}, "cut n1 | n2 n3"),
        ({"n1": ["n2"]}, "cut n2 > n1"),  # a one-way partition
        ({"n1": ["n2"], "n2": ["n1"], "n3": []}, "cut n1 | n2"),  # n3 reaches both
    ],
)
def test_grudge_is_formatted_as_the_sides_of_the_partition(
    grudge: dict[str, list[str]], expected_text: str
) -> None:
    assert format_details({"kind": "primary", "grudge": grudge}) == f"kind primary, {expected_text}"
