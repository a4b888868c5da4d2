"""Parsing of durations, numbers, sizes and lists in option values."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.errors import UsageError
from harness.inputs.quantities import parse_byte_size, parse_duration_s, parse_quantity, split_list


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("30", 30),
        ("30s", 30),
        ("30 s", 30),
        ("500ms", 0.5),
        ("3ms", 0.003),
        ("2m", 120),
        ("1.5h", 5400),
        ("1m30s", 90),
        (".5", 0.5),
        ("1e3", 1000),
        ("100us", 0.0001),
        ("2 Min", 120),
        (7, 7),
        (0.1, 0.1),
    ],
)
def test_duration_accepts_units_and_defaults_to_seconds(text: str | float, found: float) -> None:
    assert parse_duration_s(text, "--x") == found


def test_bare_number_uses_the_default_unit_of_its_option() -> None:
    assert (
        parse_duration_s("15", "--budget", bare="m")
        == parse_duration_s("15m", "--budget", bare="m")
        == 900
    )


@pytest.mark.parametrize(
    "text", ["", "soon", "-1", "inf", "nan", "1,5s", "5x", "s", "1s2", "1.2.3s", "0x10", "٣s"]
)
def test_invalid_duration_error_names_the_option(text: str) -> None:
    with pytest.raises(UsageError, match=r"^--wait .*expected a duration such as 30s"):
        parse_duration_s(text, "--wait")


@given(st.floats(0, 1e6))
def test_durations_round_trip_through_text(value: float) -> None:
    assert parse_duration_s(repr(value), "--x") == parse_duration_s(f"{value!r}s", "--x") == value


@pytest.mark.parametrize(
    ("text", "found"),
    [("500", 500), ("1k", 1000), ("1.5M", 1_500_000), ("10_000", 10_000), ("200/s", 200)],
)
def test_quantity_accepts_suffixes_and_separators(text: str, found: float) -> None:
    assert parse_quantity(text, "--rate") == found


def test_list_accepts_common_separators() -> None:
    assert split_list(" a, b;c  d\n") == ["a", "b", "c", "d"]


def test_byte_size_accepts_decimal_and_binary_units() -> None:
    assert [
        parse_byte_size(text, "--value-size") for text in ("5", "10kB", "64 KiB", "1M", "0")
    ] == [
        5,
        10_000,
        65_536,
        1_000_000,
        0,
    ]
    for text in ("5i", "5ib", "1.5", "-1", "k"):
        with pytest.raises(UsageError, match="expected a size such as"):
            parse_byte_size(text, "--value-size")
