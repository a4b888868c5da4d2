"""Tests the encoding of numbers as stored values.

Each value must decode to its number, and a damaged value must not.
"""

import contextlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.redis.client import WrongReply
from harness.workloads.values import BLOCK, PERIOD, Values
from tests.support.exploration import amount, seeds

VALUES = Values(seed=1)
LONG = next(n for n in range(PERIOD) if len(str(VALUES.stored(n))) > 10_000)


def reply(values: Values, number: int) -> str:
    """Return the reply of a server that stores the value for `number`."""
    stored = values.stored(number)
    return str(stored) if isinstance(stored, int) else stored.decode("latin-1")


sizes = st.one_of(st.none(), st.integers(0, 300), st.sampled_from([10_000, 1_000_000]))


@settings(max_examples=amount(50))
@given(seed=st.integers(0, 9), size=sizes, number=st.integers(-5, 10**9))
def test_a_value_is_mapped_back_to_its_number(seed: int, size: int | None, number: int) -> None:
    values = Values(seed, size)
    answered = reply(values, number)
    assert values.number("GET", answered) == number
    assert reply(Values(seed, size), number) == answered
    if size is not None:
        assert len(answered) == max(size, len(str(number)))


@settings(max_examples=amount(200))
@given(
    number=st.sampled_from([n for n in range(PERIOD) if isinstance(VALUES.stored(n), bytes)]),
    place=st.integers(0, 10**6),
    how=st.sampled_from(["cut", "altered", "doubled", "of another"]),
)
def test_a_damaged_value_is_a_wrong_reply(number: int, place: int, how: str) -> None:
    whole = reply(VALUES, number)
    at = place % len(whole)
    other = reply(VALUES, LONG if number != LONG else LONG + PERIOD)
    damaged = {
        "cut": whole[:at],
        "altered": f"{whole[:at]}{chr(ord(whole[at]) ^ 1)}{whole[at + 1 :]}",
        "doubled": whole + whole,
        "of another": str(number) + other[len(str(LONG)) :] + ".",
    }[how]
    # A stored value is a number plus an optional payload. Truncation may leave a smaller number
    # without a payload, which is a valid value.
    with contextlib.suppress(WrongReply):
        assert VALUES.number("GET", damaged) != number


def test_values_include_every_kind_and_size_of_payload() -> None:
    for seed in seeds(20):
        values = Values(seed)
        replies = [reply(values, n) for n in range(200)]
        assert any("\0" in v for v in replies)
        assert any("\r\n" in v for v in replies)
        assert any(v.isascii() is False and _is_utf8(v) for v in replies)
        assert any(not _is_utf8(v) for v in replies)
        payloads = [len(v) - len(str(n)) for n, v in enumerate(replies)]
        *_, short, medium, long = sorted(payloads[:BLOCK])
        assert 64 <= short <= 1_000 <= medium <= 8_000 <= long <= 100_000
        assert all(1_000 <= max(payloads[n : n + BLOCK]) <= 8_000 for n in (BLOCK, 2 * BLOCK))
        assert sum(v.isdecimal() for v in replies) > 180


def _is_utf8(text: str) -> bool:
    try:
        text.encode("latin-1").decode()
    except UnicodeDecodeError:
        return False
    return True


def test_error_describes_how_a_value_is_damaged() -> None:
    intact = reply(VALUES, LONG)
    with pytest.raises(
        WrongReply,
        match=rf"{LONG} as it was written, but the reply is truncated \(1024 of {len(intact)}",
    ):
        VALUES.number("GET", intact[:1024])
    with pytest.raises(WrongReply, match="is different from byte 99 on"):
        VALUES.number("GET", intact[:99] + intact[100:])


def test_long_values_in_log_entries_are_shortened_for_the_history() -> None:
    entry = (
        3,
        [["SET", "h:r1", reply(VALUES, LONG)], ["SET", "h:r2", "7"], ["SET", "a", "x" * 500]],
    )
    ((n, commands),) = VALUES.shorten_log_entries([entry])
    assert (n, commands[0], commands[1]) == (3, ["SET", "h:r1", str(LONG)], ["SET", "h:r2", "7"])
    assert len(commands[2][2]) < 200
    assert "500 bytes" in commands[2][2]


def test_collection_size_is_capped_for_large_values() -> None:
    assert Values().cap_collection_size(200) == 200
    assert Values(size=0).cap_collection_size(200) == 200
    assert Values(size=10_000).cap_collection_size(200) == 6
    assert Values(size=10**7).cap_collection_size(200) == 4
