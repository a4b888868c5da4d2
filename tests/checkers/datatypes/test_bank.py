"""A bank's list of applied transfers: the transfers that it must and must not contain."""

from __future__ import annotations

import pytest

from harness.checkers.datatypes import bank
from harness.checkers.datatypes import set as claim
from harness.checkers.datatypes.bank import ListedTransfers
from tests.support.claims import sequential_history


def transfer(number: int, type: str = "ok", moved: int = 1) -> tuple:
    asked = {"from": 0, "to": 1, "amount": 1, "number": number}
    return "transfer", type, [0, asked], [0, {**asked, "amount": moved, "balances": [9, 11]}]


def read(*numbers: int) -> tuple:
    return "read", "ok", [0, None], [0, {"0": 9, "1": 11, "transfers": list(numbers)}]


@pytest.mark.parametrize(
    ("rows", "final", "kind"),
    [
        ([transfer(0), transfer(1)], [0, 1], None),
        ([transfer(0), transfer(1, moved=0)], [0], None),
        ([transfer(0), transfer(1, "info")], [0], None),
        ([transfer(0), transfer(1)], [1], claim.LOST),
        ([transfer(0)], [0, 0], claim.TWICE),
        ([transfer(0), transfer(1, "fail")], [0, 1], claim.FAILED),
        ([transfer(0), transfer(1, moved=0)], [0, 1], claim.FAILED),
        ([transfer(0), read(), read(0)], [0], claim.STALE),
    ],
)
def test_each_transfer_is_listed_if_it_took_effect(
    rows: list[tuple], final: list[int], kind: str | None
) -> None:
    last = (0, {"transfers": final})
    verdict = ListedTransfers().check(sequential_history(*rows, final=[last]))
    assert verdict.valid is (kind is None)
    assert list(verdict.evidence.get("violations", {})) == ([] if kind is None else [kind])


def moved(number: int, giver: int, balances: list[int], amount: int = 2) -> tuple:
    asked = {"from": giver, "to": 1 - giver, "amount": amount, "number": number}
    return "transfer", "ok", [0, asked], [0, {**asked, "balances": balances}]


def whole(first: int, second: int, *numbers: int) -> tuple:
    seen = {"0": first, "1": second, "transfers": list(numbers)}
    return "read", "ok", [0, None], [0, seen]


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ([moved(0, 0, [8, 12]), whole(8, 12, 0), moved(1, 1, [10, 10]), whole(10, 10, 0, 1)], None),
        ([moved(0, 0, [8, 12]), moved(1, 0, [6, 14]), whole(6, 14, 0, 1), whole(6, 14, 1, 0)],
         bank.ORDER),
        ([moved(0, 0, [8, 12]), moved(1, 1, [10, 10]), moved(2, 0, [8, 12]), whole(8, 12, 2, 1, 0)],
         bank.ORDER),
        ([moved(0, 0, [8, 12]), whole(9, 11, 0)], bank.BALANCES),
        ([moved(0, 0, [8, 11]), whole(8, 12, 0)], bank.BALANCES),
    ],
)  # fmt: skip
def test_the_list_determines_the_order_and_the_balances(
    rows: list[tuple], kind: str | None
) -> None:
    last = (0, rows[-1][3][1])
    claim = bank.ListedTransfers({0: 10, 1: 10})
    verdict = claim.check(sequential_history(*rows, final=[last]))
    assert verdict.valid is (kind is None)
    assert list(verdict.evidence.get("violations", {})) == ([] if kind is None else [kind])
