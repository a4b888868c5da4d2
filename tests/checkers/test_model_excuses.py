"""When a check of a consistency model has too little evidence, or gives up its search."""

import pytest

from harness.checkers.linearizability import checker as linearizability
from harness.checkers.linearizability.outcome import Budget
from harness.history.schema.reasons import Reason
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.short_runs import NOT_REQUIRED, ShortRun, assert_check, call, final, read, table


def write(at, value, **fields):
    return call(at, "write", value, **fields)


@table(
    "steps, expected",
    {
        "a write is read": ([write(0, 1), final(1)], VALID),
        "an indeterminate write is read": ([write(0, 1, type="info"), final(1)], VALID),
        "only nil is read": ([write(0, 1, type="info"), final(None)], UNKNOWN),
        "only one of two keys shows a write": ([write(0, 1), final(1), final(None, key=1)], VALID),
        "nothing is read": ([write(0, 1)], UNKNOWN),
        "nothing succeeds": ([write(0, 1, type="info")], UNKNOWN),
        "only a replica shows the write": ([write(0, 1), read(10, 1, role="replica")], UNKNOWN),
        "a failed write is read": ([write(0, 1, type="fail"), final(1)], INVALID),
        "a client misses its own write": (
            [write(0, 1, process=99), final(None, process=99)],
            INVALID,
        ),
        "it misses that write at a replica": (
            [write(0, 1, process=99), read(10, None, process=99, role="replica"), final(1)],
            VALID,
        ),
    },
)
@pytest.mark.parametrize(
    ("model", "check"),
    [(None, "linearizable"), ("sequential", "consistency"), ("causal", "consistency")],
)
def test_a_model_holds_only_if_the_primary_showed_a_write(model, check, steps, expected):
    results = ShortRun("register", steps, consistency=model).judge()
    assert_check(results, check, expected, alone=model is None)


def append(at, element, **fields):
    return call(at, "txn", [["append", 0, element]], **fields)


def read_list(at, elements, **fields):
    return call(at, "read", [["r", 0, None]], [["r", 0, elements]], **fields)


STALE = [append(0, 1), read_list(10, []), read_list(20, [1])]


@table(
    "steps, claimed, strongest",
    {
        "a current read": ([append(0, 1), read_list(10, [1])], VALID, VALID),
        "a stale read": (STALE, VALID, INVALID),
        "a stale read at a replica": (
            [append(0, 1), read_list(10, [], role="replica"), read_list(20, [1])],
            VALID,
            VALID,
        ),
        "an aborted read": ([append(0, 1, type="fail"), read_list(10, [1])], INVALID, INVALID),
        "no commit": ([append(0, 1, type="info")], UNKNOWN, UNKNOWN),
    },
)
def test_only_the_claimed_isolation_level_is_required(steps, claimed, strongest):
    results = ShortRun("list-append", steps, consistency="serializable").judge()
    assert_check(results, "consistency", claimed, alone=False)
    assert_check(results, "isolation", NOT_REQUIRED, gated=strongest, alone=False)


@pytest.mark.parametrize(("other_key", "expected"), [(1, UNKNOWN), (7, INVALID)])
def test_an_exhausted_budget_is_unknown_unless_another_key_has_a_violation(
    other_key, expected, monkeypatch
):
    monkeypatch.setattr(linearizability, "default_budget", lambda *_: Budget(configurations=20))
    # Repeated values need a search, and the first order that it tries is wrong.
    writes = [write(i, i % 6, until=100) for i in range(12)]
    reads = [read(200 + 2 * i, i % 2) for i in range(3)]
    steps = [*writes, *reads, write(0, 1, key=1), final(other_key, key=1)]
    results = ShortRun("register", steps).judge()
    assert_check(results, "linearizable", expected)
    assert (Reason.BUDGET in results.claims["linearizable"].reasons) == (expected == UNKNOWN)
