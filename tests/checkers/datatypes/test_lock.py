"""Locks: fencing tokens and mutual exclusion."""

from typing import Any

import pytest

from harness.checkers.datatypes import lock as claim
from harness.checkers.datatypes.lock import FencingTokens, LinearizableLeases, MutualExclusion
from tests.support.history_builders import (
    Row,
    acquire_row,
    overlapping,
    release_row,
    sequential_history,
)

LEASE_MS = 100


def acquire(owner: int, token: int | None) -> tuple:
    return "acquire", "ok", [0, [owner, None]], [0, [owner, token]]


def check_tokens(*rows: tuple, last: int | None) -> Any:
    return FencingTokens().check(
        sequential_history(*rows, final=None if last is None else [(0, last)])
    )


def test_increasing_tokens_are_valid() -> None:
    assert check_tokens(acquire(1, 1), acquire(2, None), acquire(3, 4), last=4).valid is True
    assert check_tokens(acquire(2, None), last=0).valid == "unknown"
    assert check_tokens(acquire(1, 1), acquire(2, 2), last=None).valid == "unknown"


@pytest.mark.parametrize(
    ("rows", "last", "kind"),
    [
        ([acquire(1, 2), acquire(2, 1)], 2, claim.TOKEN_NOT_INCREASING),
        ([acquire(1, 1), acquire(2, 1)], 1, claim.TOKEN_NOT_INCREASING),
        ([acquire(1, 5)], 4, claim.GRANT_FORGOTTEN),
    ],
)
def test_each_violation_of_fencing_tokens_is_found(rows: Any, last: int, kind: str) -> None:
    verdict = check_tokens(*rows, last=last)
    assert verdict.evidence["violations"] == {kind: 1}
    assert "{" not in verdict.why


def test_overlapping_grants_may_have_any_order_but_no_equal_tokens() -> None:
    def check_overlapping_grants(one: int, other: int) -> Any:
        rows = [
            Row("acquire", "ok", [0, [1, None]], [0, [1, one]], 0, 10),
            Row("acquire", "ok", [0, [2, None]], [0, [2, other]], 5, 20),
        ]
        return FencingTokens().check(overlapping(rows, final=[(0, 2)]))

    assert check_overlapping_grants(2, 1).valid is True
    assert check_overlapping_grants(2, 2).evidence["violations"] == {claim.TOKEN_GRANTED_TWICE: 1}


@pytest.mark.parametrize(
    ("rows", "valid"),
    [
        ([acquire_row(1, 1, 0, 10), acquire_row(2, 2, 20, 30)], False),
        ([acquire_row(1, 1, 0, 10), acquire_row(2, 2, 20, 99)], False),
        # The first holder's lease may have expired by the second grant.
        ([acquire_row(1, 1, 0, 10), acquire_row(2, 2, 20, 100)], True),
        ([acquire_row(1, 1, 0, 10), release_row(1, 12, 15), acquire_row(2, 2, 20, 30)], True),
        (
            [acquire_row(1, 1, 0, 10), release_row(1, 12, None, "info"), acquire_row(2, 2, 20, 30)],
            True,
        ),
        (
            [acquire_row(1, 1, 0, 10), release_row(1, 12, 15, "fail"), acquire_row(2, 2, 20, 30)],
            False,
        ),
        ([acquire_row(1, 1, 0, 10), release_row(2, 12, 15), acquire_row(2, 2, 20, 30)], False),
        ([acquire_row(1, 1, 0, 10), release_row(1, 29, 40), acquire_row(2, 2, 20, 30)], True),
        ([acquire_row(1, 1, 0, 10), release_row(1, 31, 40), acquire_row(2, 2, 20, 30)], False),
        ([acquire_row(1, 1, 0, 50), acquire_row(2, 2, 20, 60)], False),
        ([acquire_row(1, 1, 0, 50), release_row(1, 55, 58), acquire_row(2, 2, 20, 60)], True),
        ([acquire_row(1, 2, 0, 50), release_row(2, 30, 35), acquire_row(2, 1, 20, 25)], True),
    ],
)
def test_a_lock_has_one_holder_while_a_lease_lasts(rows: Any, valid: bool) -> None:
    recorded = overlapping(rows, final=[(0, 2)])
    verdict = MutualExclusion(LEASE_MS).check(recorded)
    assert verdict.valid is valid
    if not valid:
        (finding,) = verdict.evidence["findings"]
        assert len(finding["rows"]) == 2
        assert LinearizableLeases(LEASE_MS).check(recorded).valid is False


def test_declared_clock_error_shortens_the_guaranteed_lease() -> None:
    rows = [acquire_row(1, 1, 0, 10), acquire_row(2, 2, 20, 85)]
    assert MutualExclusion(LEASE_MS).check(overlapping(rows)).valid is False
    assert MutualExclusion(LEASE_MS).check(overlapping(rows, clock_error_ms=20)).valid is True
    nothing = MutualExclusion(LEASE_MS).check(overlapping(rows, clock_error_ms=LEASE_MS))
    assert nothing.valid == "unknown"
    assert nothing.why.startswith("the servers' clocks may have been wrong by more than the")


@pytest.mark.parametrize(
    ("rows", "last", "valid"),
    [
        ([acquire_row(1, 1, 0, 10), acquire_row(2, 2, 100, 120)], 2, True),
        # A token that was never granted.
        ([acquire_row(1, 1, 0, 10), acquire_row(2, 3, 100, 120)], 3, False),
        (
            [acquire_row(1, 1, 0, 10), acquire_row(2, None, 20, 30), acquire_row(3, 2, 200, 210)],
            2,
            True,
        ),
        (
            [acquire_row(1, 1, 0, 10), acquire_row(2, 2, 111, 115), acquire_row(3, None, 30, 31)],
            2,
            True,
        ),
        # The second acquire is refused although the first lease has expired.
        (
            [acquire_row(1, 1, 0, 10), acquire_row(2, None, 111, 115), acquire_row(3, 2, 120, 130)],
            2,
            False,
        ),
        (
            [
                acquire_row(1, 1, 0, 10),
                release_row(1, 20, 30),
                release_row(1, 40, 50),
                acquire_row(2, 2, 60, 70),
            ],
            2,
            False,
        ),
        (
            [
                acquire_row(1, 1, 0, 10),
                release_row(1, 20, 30, held=False),
                acquire_row(2, 2, 200, 210),
            ],
            2,
            False,
        ),
        (
            [
                acquire_row(1, 1, 0, 10),
                release_row(1, 105, 120, held=False),
                acquire_row(2, 2, 200, 210),
            ],
            2,
            True,
        ),
        (
            [acquire_row(1, 1, 0, 10), release_row(1, 120, 125), acquire_row(2, 2, 200, 210)],
            2,
            False,
        ),
        (
            [
                acquire_row(1, 1, 0, 10),
                acquire_row(2, None, 20, None, "info"),
                acquire_row(3, 3, 300, 310),
            ],
            3,
            True,
        ),
    ],
)
def test_every_reply_about_a_lease_is_checked(rows: Any, last: int, valid: bool) -> None:
    recorded = overlapping(rows, final=[(0, last)])
    assert LinearizableLeases(LEASE_MS).check(recorded).valid is valid


@pytest.mark.parametrize(
    ("attempts", "valid"),
    [
        ([(500, None), (900, 2)], True),
        ([(50, 2)], False),
        ([(500, 1)], False),
        ([(500, None), (900, None)], "unknown"),
    ],
    ids=["late", "early", "same token", "never"],
)
def test_leases_with_a_minimum_ttl_must_end_but_not_early(attempts: Any, valid: Any) -> None:
    recorded = overlapping(
        [
            Row(*acquire(owner, token), at_ms, at_ms + 1)
            for owner, (at_ms, token) in enumerate([(0, 1), *attempts])
        ]
    )
    assert LinearizableLeases(LEASE_MS, may_end_late=True).check(recorded).valid == valid
    assert LinearizableLeases(LEASE_MS).check(recorded).valid is False


@pytest.mark.parametrize(("released_at", "valid"), [(205, "unknown"), (300, True)])
def test_a_grant_before_the_release_proves_an_expiry(released_at: int, valid: Any) -> None:
    release = release_row(1, released_at, None, "info")
    recorded = overlapping([acquire_row(1, 1, 0, 10), acquire_row(2, 2, 200, 210), release])
    assert LinearizableLeases(LEASE_MS, may_end_late=True).check(recorded).valid == valid
