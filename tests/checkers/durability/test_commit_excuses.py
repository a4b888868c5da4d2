"""When a final read that lacks a commit proves a loss, although the claimed model allows lag."""

import pytest

from tests.support.judged_runs import FINAL_MS, UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, table

LOST = "commit-lost"
DEADLINE_MS = 10_000  # after the final reads began


def txn(at, *steps, **fields):
    request = [[kind, key, None if kind == "r" else value] for kind, key, value in steps]
    return call(at, "txn", request, [[*step] for step in steps], **fields)


def last(value, after=DEADLINE_MS, list_key=0, **fields):
    request, reply = [["r", list_key, None]], [["r", list_key, value]]
    return call(FINAL_MS + after, "read", request, reply, **fields)


def judge(workload, steps, **spec):
    return ShortRun(workload, steps, consistency="read-committed", **spec).judge()


APPEND = txn(10, ("append", 0, 1))


@table(
    "steps, expected",
    {
        "present": ([APPEND, last([1], 1)], VALID),
        "absent at the deadline": ([APPEND, last([])], LOST),
        "absent just before it": ([APPEND, last([], DEADLINE_MS - 1)], UNKNOWN),
        "present when read again": ([APPEND, last([], 1), last([1])], VALID),
        "absent when read again": ([APPEND, last([1], 1), last([])], LOST),
        "absent at a replica": ([APPEND, last([1], 1), last([], role="replica")], VALID),
        "one of two is absent": ([APPEND, txn(20, ("append", 0, 2)), last([2])], LOST),
        "an indeterminate append is absent": (
            [APPEND, txn(20, ("append", 0, 2), type="info"), last([1])],
            VALID,
        ),
        "one key lags, and another lost a commit": (
            [APPEND, txn(20, ("append", 1, 2)), last([], 1), last([], list_key=1)],
            LOST,
        ),
        "a key has no final read": ([APPEND, txn(20, ("append", 1, 2)), last([1])], UNKNOWN),
        "it was read only during the run": ([APPEND, txn(20, ("r", 0, [1]))], UNKNOWN),
        "no commit": ([txn(10, ("append", 0, 1), type="info"), last([1])], UNKNOWN),
    },
)
def test_a_list_must_have_every_commit_by_the_deadline(steps, expected):
    assert_check(judge("list-append", steps), "durable", expected)


@pytest.mark.parametrize(("after", "expected"), [(2000, LOST), (1999, UNKNOWN)])
def test_max_recovery_sets_the_deadline(after, expected):
    results = judge("list-append", [APPEND, last([], after)], max_recovery_s=2)
    assert_check(results, "durable", expected)


@table(
    "second, value, expected",
    {
        "the newer value": (txn(30, ("w", 0, 2)), 2, VALID),
        "nil": (txn(30, ("w", 0, 2)), None, LOST),
        "the same client wrote later": (txn(30, ("w", 0, 2), process=99), 1, LOST),
        "another client wrote later": (txn(20, ("w", 0, 2)), 1, UNKNOWN),
        "another client wrote concurrently": (txn(19, ("w", 0, 2)), 1, VALID),
        "that client had read the value": (txn(19, ("r", 0, 1), ("w", 0, 2)), 1, LOST),
        "an indeterminate write may be the last": (txn(0, ("w", 0, 2), type="info"), 2, VALID),
    },
)
def test_a_register_proves_a_loss_only_if_the_model_orders_the_writes(second, value, expected):
    steps = [txn(10, ("w", 0, 1), until=20, process=99), second, last(value)]
    assert_check(judge("rw-register", steps), "durable", expected)
