"""Which replies a write concern excuses: only those that may depend on an unconfirmed write."""

import pytest

from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    exemptions_of,
    final,
    read,
    replied_by,
    table,
)

UNCONFIRMED = {"type": "info"}


def judge(workload, steps, write_concern="wait=1", **options):
    return ShortRun(workload, steps, write_concern=write_concern, **options).judge()


def write(at, value, **fields):
    return call(at, "write", value, **fields)


def append(at, element, **fields):
    return call(at, "append", element, [element, None], **fields)


@table(
    "steps, expected",
    {
        "an unconfirmed value is lost": ([write(10, 2, **UNCONFIRMED), read(20, 2)], VALID),
        "an acknowledged value is lost": ([write(10, 2), read(20, 2)], INVALID),
        "a failed write is read": ([write(10, 2, type="fail"), read(20, 2)], INVALID),
        "an invented value is read": ([write(10, 2, **UNCONFIRMED), read(20, 3)], INVALID),
        "nil is read during an unconfirmed write": (
            [write(10, 2, **UNCONFIRMED), read(20, None)],
            INVALID,
        ),
        "a final read showed the value": ([write(10, 2, **UNCONFIRMED), final(2)], INVALID),
        "a stale read that names its role": ([read(20, None, role="primary")], INVALID),
    },
)
def test_a_register_may_revert_only_from_an_unconfirmed_value(steps, expected):
    results = judge("wait", [write(0, 1), *steps, final(1, after=10)])
    assert_check(results, "acknowledged", expected)


@pytest.mark.parametrize(("acknowledged", "expected"), [(22, VALID), (20, INVALID)])
def test_a_read_is_binding_once_its_write_is_acknowledged(acknowledged, expected):
    # The read of 1 overlaps the write of 2, so only the read of 2 can make it stale.
    steps = [write(0, 1), write(10, 2, until=acknowledged), read(15, 2, until=21), final(2)]
    results = judge("wait", [*steps, read(21, 1)])
    assert_check(results, "acknowledged", expected)


REVERTED = [write(0, 1), write(10, 2, **UNCONFIRMED), read(20, 2), final(1)]


@table(
    "options, expected",
    {
        "a write concern": ({}, NOT_REQUIRED),
        "no write concern": ({"write_concern": "none"}, INVALID),
        "a fenced target": ({"promises": ["fenced"]}, INVALID),
        "the user requires the model": ({"consistency": "linearizable"}, INVALID),
    },
)
def test_full_linearizability_is_only_measured_with_a_write_concern(options, expected):
    assert_check(judge("wait", REVERTED, **options), "linearizable", expected, gated=INVALID)


def test_the_ignored_replies_are_counted():
    assert exemptions_of(judge("wait", REVERTED), "acknowledged") == [
        ("write-concern", "unchecked", 1)
    ]


@pytest.mark.parametrize(("later", "expected"), [([], VALID), ([read(30, None)], UNKNOWN)])
def test_ignored_replies_are_evidence_only_if_they_are_correct(later, expected):
    results = judge("wait", [write(10, 2, **UNCONFIRMED), read(20, 2), *later])
    assert_check(results, "acknowledged", expected)


@table(
    "steps, expected",
    {
        "it is lost later": ([read(20, [1, 2]), final([1])], VALID),
        "the read lacks a confirmed element": ([read(20, [2])], INVALID),
        "the read lacks an element that was confirmed during it": (
            [append(15, 3, until=21), read(20, [1, 2], until=22), final([1, 3])],
            VALID,
        ),
        "the read reorders": ([read(15, [1, 2]), read(20, [2, 1])], INVALID),
        "the read has a duplicate": ([read(20, [1, 2, 2])], INVALID),
        "the read has an invented element": ([read(20, [1, 2, 7])], INVALID),
        "the read has a failed append": (
            [append(12, 3, type="fail"), read(20, [1, 2, 3])],
            INVALID,
        ),
        "the read is from the future": ([read(5, [1, 2])], INVALID),
        "a later element of the list is acknowledged": (
            [append(12, 3), read(20, [1, 2, 3]), read(30, [1, 3]), final([1, 3])],
            INVALID,
        ),
        "a later element of the list is unconfirmed too": (
            [append(12, 3, **UNCONFIRMED), read(20, [1, 2, 3]), final([1])],
            VALID,
        ),
    },
)
def test_an_unconfirmed_element_excuses_only_its_own_loss(steps, expected):
    steps = [append(0, 1), append(10, 2, **UNCONFIRMED), read(8, [1], node="n2"), *steps]
    assert_check(judge("sessions", steps), "acknowledged", expected)


def test_ignoring_the_only_reply_of_a_second_primary_does_not_make_stale_reads_count():
    steps = [
        *(append(0, 1), read(5, [1]), read(7, [1], node="n3"), append(10, 2, **UNCONFIRMED)),
        replied_by("n2", read(20, [1, 2])),
        read(30, [], node="n1", role="primary"),
    ]
    assert_check(judge("sessions", steps), "acknowledged", VALID)


def txn(at, f, *steps, **fields):
    request = [[kind, key, None if kind == "r" else value] for kind, key, value in steps]
    return call(at, f, request, [[*step] for step in steps], **fields)


@table(
    "observer, expected",
    {
        "a read": (txn(20, "read", ("r", 0, 2)), VALID),
        "an acknowledged write": (txn(20, "txn", ("r", 0, 2), ("w", 2, 9)), INVALID),
        "a read of both keys": (txn(20, "read", ("r", 0, 2), ("r", 1, 1)), VALID),
        "a read that lacks a confirmed key": (
            txn(20, "read", ("r", 0, 2), ("r", 1, None)),
            INVALID,
        ),
        "a read with an overwritten key": (txn(20, "read", ("r", 0, 2), ("r", 1, 7)), INVALID),
    },
)
def test_a_transaction_that_writes_confirms_what_it_read(observer, expected):
    steps = [
        txn(0, "txn", ("w", 1, 7)),
        txn(2, "txn", ("w", 0, 1), ("w", 1, 1)),
        txn(10, "txn", ("w", 0, 2), **UNCONFIRMED),
        observer,
        txn(FINAL_MS + 1, "read", ("r", 0, 1), ("r", 1, 1)),
    ]
    assert_check(judge("rw-register", steps), "acknowledged", expected)


def add(at, amount, total=None, **fields):
    return call(at, "add", amount, [amount, total], **fields)


@table(
    "steps, expected",
    {
        "it includes an unconfirmed add": ([add(10, 2, **UNCONFIRMED), read(20, 3)], VALID),
        "that add began during the read": (
            [read(20, 3, until=30), add(29, 2, **UNCONFIRMED)],
            VALID,
        ),
        "that add began after the read": ([read(20, 3), add(29, 2, **UNCONFIRMED)], INVALID),
        "that add failed": ([add(10, 2, type="fail"), read(20, 3)], INVALID),
        "that add was to another key": (
            [add(10, 2, key=1, **UNCONFIRMED), read(20, 3), final(0, key=1)],
            INVALID,
        ),
        "an acknowledged add included it": ([add(10, 2, **UNCONFIRMED), add(20, 1, 4)], INVALID),
        "it precedes every add to its key": (
            [read(20, 2, key=1), add(29, 2, key=1, **UNCONFIRMED), final(2, key=1)],
            INVALID,
        ),
    },
)
@pytest.mark.parametrize("check", ["acknowledged", "counter"])
def test_a_sum_may_shrink_only_by_unconfirmed_increments(check, steps, expected):
    assert_check(judge("counter", [add(0, 1, 1), *steps, final(1)]), check, expected)


@pytest.mark.parametrize(
    ("write_concern", "expected"), [("wait=1", VALID), ("none", "counter-decreased")]
)
def test_a_counter_reports_the_decrease_that_it_excuses(write_concern, expected):
    steps = [add(0, 1, 1), add(10, 2, **UNCONFIRMED), read(20, 3), final(1)]
    results = judge("counter", steps, write_concern)
    assert_check(results, "counter", expected)
    excused = [("write-concern", "violated", 1)] if expected == VALID else []
    assert exemptions_of(results, "counter") == excused


@table(
    "outcome, later, expected",
    {
        "unconfirmed and lost": ("info", [final([1])], VALID),
        "unconfirmed and stale": ("info", [read(30, [1]), final([1, 2])], VALID),
        "acknowledged and lost": ("ok", [final([1])], "element-lost"),
        "acknowledged and stale": ("ok", [read(30, [1]), final([1, 2])], "element-stale-read"),
        "failed": ("fail", [final([1])], "failed-add-visible"),
    },
)
def test_a_set_may_lack_only_unconfirmed_elements(outcome, later, expected):
    steps = [call(0, "add", 1), call(10, "add", 2, type=outcome), read(20, [1, 2]), *later]
    results = judge("set", steps)
    assert_check(results, "set", expected)
    if expected == VALID:
        assert exemptions_of(results, "set") == [("write-concern", "violated", 1)]
        assert_check(results, "seen-then-gone", NOT_REQUIRED, gated=INVALID)


@table(
    "steps, expected, exemptions",
    {
        "an unconfirmed pop may have been undone": (
            [call(20, "pop", **UNCONFIRMED), call(30, "pop"), final([2])],
            VALID,
            [("write-concern", "violated", 1)],
        ),
        "it took effect": (
            [call(20, "pop", **UNCONFIRMED), call(30, "pop"), final([])],
            VALID,
            [("write-concern", "held", 1)],
        ),
        "no pop explains the empty queue": ([call(30, "pop"), final([2])], INVALID, []),
    },
)
def test_a_protected_check_evaluates_the_replies_that_it_ignores(steps, expected, exemptions):
    first = [call(0, "push", 1), call(2, "push", 2), call(4, "pop", None, 1)]
    results = judge("queue", [*first, *steps])
    assert_check(results, "queue", expected, alone=False)
    assert exemptions_of(results, "queue") == exemptions


def test_an_acknowledged_add_confirms_the_increments_in_its_sum():
    steps = [add(10, 2, **UNCONFIRMED), add(20, 1, 3), final(1)]
    assert_check(judge("counter", steps), "counter", "counter-decreased")


@pytest.mark.parametrize(
    ("popped", "expected"), [([call(4, "pop", None, 1)], INVALID), ([], VALID)]
)
@pytest.mark.parametrize("check", ["acknowledged", "queue"])
def test_an_empty_pop_counts_once_a_pop_has_confirmed_the_last_open_push(check, popped, expected):
    other_queue = [call(0, "push", 9, key=1), call(2, "pop", None, 9, key=1), final([], key=1)]
    steps = [call(0, "push", 1, **UNCONFIRMED), *popped, call(10, "push", 2), call(20, "pop")]
    results = judge("queue", [*other_queue, *steps, final([2])])
    assert_check(results, check, expected, alone=False)


def test_an_acknowledged_pop_is_never_ignored():
    steps = [call(0, "push", 1), call(2, "push", 2, **UNCONFIRMED), call(4, "pop", None, 1)]
    assert_check(judge("queue", [*steps, final([])]), "queue", VALID, alone=False)


def test_an_unknown_result_is_not_required_if_a_protected_check_covers_the_property():
    results = judge("queue", [call(0, "push", 1, **UNCONFIRMED), final([])])
    assert_check(results, "acknowledged", NOT_REQUIRED, gated=UNKNOWN, alone=False)


@pytest.mark.parametrize(("outcome", "expected"), [("info", VALID), ("fail", INVALID)])
def test_an_unconfirmed_transfer_may_explain_a_refusal(outcome, expected):
    def transfer(at, number, amount, result, **fields):
        request = {"from": 0, "to": 1, "amount": amount, "number": number}
        return call(at, "transfer", request, request | result, **fields)

    refusal = transfer(20, 3, 1, {"amount": 0, "balances": [0, 20]})
    steps = [transfer(0, 1, 3, {}), transfer(10, 2, 7, {}, type=outcome), refusal]
    last = final({"0": 7, "1": 13, "2": 10, "transfers": [1]})
    assert_check(judge("bank", [*steps, last]), "acknowledged", expected)
