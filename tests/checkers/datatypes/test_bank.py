"""A bank's list of applied transfers: the transfers that it must and must not contain."""

import pytest

from harness.checkers.datatypes import bank
from harness.checkers.datatypes import set as claim
from harness.checkers.datatypes.bank import ListedTransfers
from tests.support.history_builders import sequential_history


def transfer(number: int, type: str = "ok", moved: int = 1) -> tuple:
    request = {"from": 0, "to": 1, "amount": 1, "number": number}
    return "transfer", type, [0, request], [0, {**request, "amount": moved, "balances": [9, 11]}]


def read(*numbers: int) -> tuple:
    return "read", "ok", [0, None], [0, {"0": 9, "1": 11, "transfers": list(numbers)}]


@pytest.mark.parametrize(
    ("rows", "final", "kind"),
    [
        ([transfer(0), transfer(1)], [0, 1], None),
        ([transfer(0), transfer(1, moved=0)], [0], None),
        ([transfer(0), transfer(1, "info")], [0], None),
        ([transfer(0), transfer(1)], [1], claim.ELEMENT_LOST),
        ([transfer(0)], [0, 0], claim.ELEMENT_DUPLICATED),
        ([transfer(0), transfer(1, "fail")], [0, 1], claim.FAILED_ADD_VISIBLE),
        ([transfer(0), transfer(1, moved=0)], [0, 1], claim.FAILED_ADD_VISIBLE),
        ([transfer(0), read(), read(0)], [0], claim.STALE_READ),
    ],
)
def test_each_transfer_is_listed_if_it_took_effect(
    rows: list[tuple], final: list[int], kind: str | None
) -> None:
    last = (0, {"transfers": final})
    verdict = ListedTransfers().check(sequential_history(*rows, final=[last]))
    assert verdict.valid is (kind is None)
    assert list(verdict.evidence.get("violations", {})) == ([] if kind is None else [kind])


def transfer_with_balances(number: int, source: int, balances: list[int], amount: int = 2) -> tuple:
    request = {"from": source, "to": 1 - source, "amount": amount, "number": number}
    return "transfer", "ok", [0, request], [0, {**request, "balances": balances}]


def read_with_balances(first: int, second: int, *numbers: int) -> tuple:
    seen = {"0": first, "1": second, "transfers": list(numbers)}
    return "read", "ok", [0, None], [0, seen]


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        (
            [
                transfer_with_balances(0, 0, [8, 12]),
                read_with_balances(8, 12, 0),
                transfer_with_balances(1, 1, [10, 10]),
                read_with_balances(10, 10, 0, 1),
            ],
            None,
        ),
        (
            [
                transfer_with_balances(0, 0, [8, 12]),
                transfer_with_balances(1, 0, [6, 14]),
                read_with_balances(6, 14, 0, 1),
                read_with_balances(6, 14, 1, 0),
            ],
            bank.TRANSFERS_REORDERED,
        ),
        (
            [
                transfer_with_balances(0, 0, [8, 12]),
                transfer_with_balances(1, 1, [10, 10]),
                transfer_with_balances(2, 0, [8, 12]),
                read_with_balances(8, 12, 2, 1, 0),
            ],
            bank.TRANSFERS_REORDERED,
        ),
        ([transfer_with_balances(0, 0, [8, 12]), read_with_balances(9, 11, 0)], bank.WRONG_BALANCE),
        ([transfer_with_balances(0, 0, [8, 11]), read_with_balances(8, 12, 0)], bank.WRONG_BALANCE),
    ],
)
def test_the_list_determines_the_order_and_the_balances(
    rows: list[tuple], kind: str | None
) -> None:
    last = (0, rows[-1][3][1])
    claim = bank.ListedTransfers({0: 10, 1: 10})
    verdict = claim.check(sequential_history(*rows, final=[last]))
    assert verdict.valid is (kind is None)
    assert list(verdict.evidence.get("violations", {})) == ([] if kind is None else [kind])


def test_transfers_that_were_never_read_are_unknown() -> None:
    initial, recorded = {0: 10, 1: 10}, sequential_history(transfer(0))
    for checker in ListedTransfers(initial), bank.SnapshotBalances(initial, "snapshot-isolation"):
        assert checker.check(recorded).valid == "unknown"
