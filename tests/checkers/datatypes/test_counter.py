"""The counter checker detects each kind of violation and accepts valid histories."""

from typing import Any

import pytest

from harness.checkers.datatypes import counter as claim
from harness.checkers.datatypes.counter import CounterAccounting
from harness.checkers.verdict import Verdict
from harness.history.schema.reasons import Reason
from tests.support.history_builders import Row, overlapping, sequential_history


def add(amount: int, after: int | None = None, type: str = "ok") -> tuple:
    return "add", type, [0, amount], [0, [amount, after]]


def read_total(n: int) -> tuple:
    return "read", "ok", [0, None], [0, n]


def check_counter(*rows: tuple, final: int) -> Verdict:
    return CounterAccounting().check(sequential_history(*rows, final=[(0, final)]))


@pytest.mark.parametrize("final", [3, 8])
def test_a_counter_between_its_bounds_is_valid(final: int) -> None:
    assert (
        check_counter(add(1, 1), add(2, 3), add(5, type="info"), read_total(3), final=final).valid
        is True
    )


@pytest.mark.parametrize(
    ("rows", "final", "kind"),
    [
        ([add(1, 1), add(2, 3)], 2, claim.INCREMENTS_LOST),
        ([add(1, 1), add(2, 3)], 4, claim.COUNTER_TOO_HIGH),
        ([add(1, 1), add(2, 3), read_total(0)], 3, claim.INCREMENTS_LOST),
        ([add(1, 1), add(2, 3), read_total(4)], 3, claim.COUNTER_TOO_HIGH),
        ([add(1, 1), add(1, 1)], 2, claim.INCREMENTS_LOST),
        ([add(1, 5)], 5, claim.COUNTER_TOO_HIGH),
        (
            [add(1, 1), add(9, type="info"), read_total(10), read_total(1)],
            10,
            claim.COUNTER_DECREASED,
        ),
        ([add(1, 1), add(9, type="info"), add(1, 11), read_total(2)], 11, claim.COUNTER_DECREASED),
    ],
)
def test_each_violation_of_a_counter_is_found(rows: Any, final: int, kind: str) -> None:
    verdict = check_counter(*rows, final=final)
    assert verdict.valid is False
    assert verdict.evidence["violations"][kind] >= 1
    assert "{" not in verdict.why


def test_overlapping_increments_must_not_return_the_same_sum() -> None:
    rows = [
        Row("add", "ok", [0, 1], [0, [1, 1]], 0, 10),
        Row("add", "ok", [0, 1], [0, [1, 1]], 5, 20),
    ]
    verdict = CounterAccounting().check(overlapping(rows, final=[(0, 2)]))
    assert verdict.evidence["violations"] == {claim.DUPLICATE_SUM: 1}


def test_amount_missing_from_the_final_sum_is_reported() -> None:
    verdict = check_counter(add(4, 4), add(5, 9), read_total(9), add(2, type="info"), final=3)
    assert verdict.evidence["missing"] == 6
    assert check_counter(add(4, 4), add(5, 5), final=9).evidence["missing"] == 0


def test_verdict_is_unknown_if_no_increment_was_acknowledged() -> None:
    verdict = check_counter(add(5, type="info"), final=5)
    assert verdict.reasons == (Reason.TOO_FEW_OPERATIONS,)
    assert (verdict.valid, verdict.why) == (
        "unknown",
        "no increment was acknowledged, so there was nothing to check",
    )


def test_failed_additions_do_not_count() -> None:
    assert check_counter(add(1, 1), add(5, type="fail"), final=1).valid is True
    assert check_counter(add(1, 1), add(5, type="fail"), final=6).valid is False


def test_a_counter_without_a_final_read_is_unknown() -> None:
    verdict = check_counter(add(1, 1), ("add", "ok", [1, 1], [1, [1, 1]]), final=1)
    assert (verdict.valid, verdict.reasons) == ("unknown", (Reason.NO_FINAL_READS,))
