"""Which balances a bank may return, depending on the isolation level that the database claims.

Each of the three accounts starts with 10, and every transfer moves money from account 0 to 1.
"""

import pytest

from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import NOT_REQUIRED, ShortRun, assert_check, call, read, table

WRONG, IMPOSSIBLE, FUNDS = "wrong-balance", "impossible-balance", "wrong-funds-check"
LAST = FINAL_MS + 10_000


def transfer(at, number, amount, balances=None, *, refused=False, **fields):
    request = {"from": 0, "to": 1, "amount": amount, "number": number}
    reply = request | {"amount": 0 if refused else amount}
    return call(
        at, "transfer", request, reply | ({"balances": balances} if balances else {}), **fields
    )


def balances(at, moved, transfers):
    return read(at, {"0": 10 - moved, "1": 10 + moved, "2": 10, "transfers": transfers})


def judge(steps, level=None):
    return ShortRun("bank", [transfer(0, 1, 3, [7, 13]), *steps], consistency=level).judge()


@table(
    "steps, expected",
    {
        "correct": ([balances(LAST, 3, [1])], VALID),
        "a wrong balance in a read": ([balances(LAST, 2, [1])], WRONG),
        "a wrong balance in a transfer": (
            [transfer(10, 2, 1, [9, 11]), balances(LAST, 4, [1, 2])],
            WRONG,
        ),
        "a lost transfer": ([balances(LAST, 0, [])], "element-lost"),
        "an indeterminate transfer is absent": (
            [transfer(10, 2, 1, type="info"), balances(LAST, 3, [1])],
            VALID,
        ),
        "an indeterminate transfer is listed": (
            [transfer(10, 2, 1, type="info"), balances(LAST, 4, [1, 2])],
            VALID,
        ),
        "it is applied, but not listed": (
            [transfer(10, 2, 1, type="info"), balances(LAST, 4, [1])],
            WRONG,
        ),
        "a refused transfer is absent": (
            [transfer(10, 2, 8, refused=True), balances(LAST, 3, [1])],
            VALID,
        ),
        "a refused transfer is listed": (
            [transfer(10, 2, 8, refused=True), balances(LAST, 11, [1, 2])],
            "failed-add-visible",
        ),
        "a failed read": ([balances(LAST, 3, [1]), read(LAST + 5, None, type="fail")], VALID),
    },
)
def test_the_listed_transfers_determine_the_balances(steps, expected):
    results = judge(steps)
    assert_check(results, "transfers", expected)
    assert_check(results, "linearizable", VALID if expected == VALID else INVALID)


@pytest.mark.parametrize(("until", "expected"), [(21, VALID), (20, "transfers-reordered")])
def test_only_concurrent_transfers_may_be_listed_in_any_order(until, expected):
    steps = [transfer(10, 2, 1, until=until), transfer(20, 3, 1), balances(LAST, 5, [1, 3, 2])]
    assert_check(judge(steps), "transfers", expected)


@table(
    "amount, seen, expected",
    {
        "the current balances": (8, [7, 13], VALID),
        "stale balances": (11, [10, 10], INVALID),
        "a balance that is too low": (7, [6, 13], INVALID),
    },
)
def test_a_refusal_must_rest_on_the_current_balances(amount, seen, expected):
    steps = [transfer(10, 2, amount, seen, refused=True), balances(LAST, 3, [1])]
    assert_check(judge(steps), "linearizable", expected)


@pytest.mark.parametrize("sees_it", [balances(20, 4, [1, 2]), transfer(20, 3, 1, [5, 15])])
def test_a_loss_is_not_blamed_on_the_operation_that_saw_an_indeterminate_transfer(sees_it):
    results = judge([transfer(10, 2, 1, type="info"), sees_it, balances(LAST, 3, [1])])
    assert_check(results, "linearizable", INVALID, alone=False)
    assert "read 0: 7, 1: 13" in results.claims["linearizable"].why


def test_without_a_final_read_any_indeterminate_transfer_may_have_taken_effect():
    steps = [balances(5, 3, [1]), transfer(10, 2, 1, type="info"), transfer(20, 3, 1, [5, 15])]
    assert_check(judge(steps), "linearizable", VALID, alone=False)


@table(
    "steps, expected",
    {
        "a stale snapshot": ([balances(10, 0, []), balances(LAST, 3, [1])], VALID),
        "a torn snapshot": ([balances(10, 0, [1]), balances(LAST, 3, [1])], WRONG),
        "the whole balance is moved": ([transfer(10, 2, 7), balances(LAST, 10, [1, 2])], VALID),
        "an overdraft": ([transfer(10, 2, 8), balances(LAST, 11, [1, 2])], FUNDS),
        "a justified refusal": ([transfer(10, 2, 8, refused=True), balances(LAST, 3, [1])], VALID),
        "an unjustified refusal": (
            [transfer(10, 2, 7, refused=True), balances(LAST, 3, [1])],
            FUNDS,
        ),
        "a refusal that saw the current balances": (
            [transfer(10, 2, 8, [7, 13], refused=True), balances(LAST, 3, [1])],
            VALID,
        ),
        "a refusal that saw other balances": (
            [transfer(10, 2, 8, [7, 10], refused=True), balances(LAST, 3, [1])],
            FUNDS,
        ),
        "no read": ([], UNKNOWN),
        "no read lists a transfer": ([balances(10, 0, [])], UNKNOWN),
        "a read lists an unknown transfer": ([balances(LAST, 3, [1, 7])], UNKNOWN),
        "two orders": (
            [transfer(10, 2, 1), balances(20, 4, [1, 2]), balances(LAST, 4, [2, 1])],
            UNKNOWN,
        ),
    },
)
def test_snapshot_isolation_allows_only_stale_balances(steps, expected):
    assert_check(judge(steps, "snapshot-isolation"), "transfers", expected, alone=False)


LOST_UPDATE = [transfer(10, 2, 1, [9, 11]), balances(LAST, 1, [1, 2])]
DIRTY_READ = [transfer(10, 2, 1, type="fail"), balances(20, 4, [1]), balances(LAST, 3, [1])]


@table(
    "steps, level, expected, gated",
    {
        "a lost update is forbidden": (LOST_UPDATE, "snapshot-isolation", WRONG, WRONG),
        "a lost update is allowed": (LOST_UPDATE, "read-committed", NOT_REQUIRED, WRONG),
        "a dirty read is forbidden": (DIRTY_READ, "read-committed", IMPOSSIBLE, IMPOSSIBLE),
        "a dirty read is allowed": (DIRTY_READ, "read-uncommitted", NOT_REQUIRED, WRONG),
        "an invented balance": (
            [balances(LAST, 2, [1])],
            "read-uncommitted",
            IMPOSSIBLE,
            IMPOSSIBLE,
        ),
        "an invented balance in a transfer": (
            [transfer(10, 2, 1, [4, 16]), balances(LAST, 3, [1, 2])],
            "read-committed",
            IMPOSSIBLE,
            IMPOSSIBLE,
        ),
        "the balance of an indeterminate transfer": (
            [transfer(10, 2, 1, type="info"), balances(LAST, 4, [1])],
            "read-committed",
            NOT_REQUIRED,
            WRONG,
        ),
        "the balance of a refused transfer": (
            [transfer(10, 2, 8, refused=True), balances(LAST, 11, [1])],
            "read-committed",
            IMPOSSIBLE,
            IMPOSSIBLE,
        ),
        "correct balances": ([balances(LAST, 3, [1])], "read-committed", NOT_REQUIRED, VALID),
        "no read": ([], "read-committed", NOT_REQUIRED, UNKNOWN),
        "a failed read": (
            [read(10, None, type="info"), balances(LAST, 3, [1])],
            "read-committed",
            NOT_REQUIRED,
            VALID,
        ),
    },
)
def test_a_weaker_level_allows_only_balances_that_transfers_can_write(
    steps, level, expected, gated
):
    assert_check(judge(steps, level), "transfers", expected, gated=gated, alone=bool(steps))


@pytest.mark.parametrize(
    ("level", "expected"), [("serializable", VALID), ("strong-session-serializable", INVALID)]
)
def test_the_lists_must_satisfy_the_claimed_level(level, expected):
    stale = read(20, {"0": 7, "1": 13, "2": 10, "transfers": [1]}, process=99)
    steps = [transfer(10, 2, 1, process=99), stale, balances(LAST, 4, [1, 2])]
    assert_check(judge(steps, level), "consistency", expected)


def test_balances_are_unknown_without_a_commit():
    run = ShortRun("bank", [transfer(0, 1, 3, type="info")], consistency="snapshot-isolation")
    assert_check(run.judge(), "transfers", UNKNOWN)
