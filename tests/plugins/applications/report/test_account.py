"""Tests the report's table of writes and items."""

from harness.history.results import Results, Verdict
from harness.plugins.applications.report.account import Account, accounts


def accounts_of(writes, items):
    claims = {
        "kept-writes": Verdict(valid=True, why="", evidence=writes),
        "lost-items": Verdict(valid=True, why="", evidence=items),
    }
    return accounts(Results(valid=True, why="", expect="valid", claims=claims))


def test_each_account_has_its_total_and_outcomes():
    found = accounts_of(
        {"writes": {"acknowledged": 3, "kept": 3, "lost": 0}},
        {"items": {"added": 2, "lost_in_delivery": 2}},
    )
    assert found == [
        Account(heading="acknowledged writes", total=3, outcomes={"kept": 3, "lost": 0}),
        Account(heading="queued items", total=2, outcomes={"lost in delivery": 2}),
    ]


def test_absent_and_empty_accounts_are_omitted():
    assert accounts_of({}, {"items": {"added": 0, "received": 0}}) == []
