"""The operations that excuse an element's absence from a consumer's pending entries."""

from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, table
from tests.support.verdicts import violation_ids

# The consumers c0 and c2 hold their entries, whereas c1 reads with NOACK.


def pop(consumer, element=1, type="ok"):
    return "pop", None, element if type == "ok" else None, {"how": consumer, "type": type}


def ack(type="ok"):
    return "ack", 1, [1, True] if type == "ok" else 1, {"type": type}


def claim(type="ok"):
    return "claim", [1, "c2", None], [1, "c2", True if type == "ok" else None], {"type": type}


def look(consumer, times):
    return "look", [1, None, None], [1, consumer, times], {}


def judge(*steps, held, read="ok"):
    """Check sequential steps on the stream 0, to which entry 1 was added and which ends empty.

    Args:
        held: The pending entries by consumer at the end.
        read: The outcome of the operation that reads them; None if there is no such operation.
    """
    run = RedisRun("stream")
    run.operation(0, "push", [0, 1], [0, [1, 1]])
    # Another stream gives the other checks the evidence that they need.
    run.operation(1000, "push", [1, 9], [1, [9, 1]])
    run.operation(1010, "pop", [1, None], [1, 9], how="c1")
    run.operation(FINAL_MS + 3, "read", [1, None], [1, []])
    for number, (f, request, reply, fields) in enumerate(steps, 1):
        run.operation(10 * number, f, [0, request], [0, reply], **fields)
    run.operation(FINAL_MS + 1, "read", [0, None], [0, []])
    if read:
        reply = [list(each) for each in held.items()] if read == "ok" else None
        run.operation(FINAL_MS + 5, "kept", [0, None], [0, reply], type=read)
    return run.judge()


@table(
    ("steps", "violation"),
    {
        "popped": ([pop("c0")], "held-element-lost"),
        "popped with NOACK": ([pop("c1")], None),
        "acknowledged": ([pop("c0"), ack()], None),
        "perhaps acknowledged": ([pop("c0"), ack("info")], None),
        "not acknowledged": ([pop("c0"), ack("fail")], "held-element-lost"),
        "not claimed": ([pop("c0"), claim("fail")], "held-element-lost"),
        "perhaps popped with NOACK": ([pop("c1", type="info")], None),
        "perhaps popped by a consumer": ([pop("c0", type="info")], "untaken-element-lost"),
        "not popped": ([pop("c1", type="fail")], "untaken-element-lost"),
    },
)
def test_an_element_may_be_gone_only_if_something_removed_it(steps, violation):
    results = judge(*steps, held={})
    expected = INVALID if violation else VALID
    assert_exit_code(results, "kept", expected, gated=expected or UNKNOWN)
    assert violation_ids(results.claims["kept"]) == ({violation} if violation else set())


@table(
    ("steps", "violation"),
    {
        "it popped the element": ([pop("c2")], None),
        "it may have popped the element": ([pop("c2", type="info")], None),
        "another may have": ([pop("c0", type="info")], "held-element-never-taken"),
        "another did": ([pop("c0")], "held-by-wrong-consumer"),
        "it claimed the element": ([pop("c0"), claim()], None),
        "it may have claimed the element": ([pop("c0"), claim("info")], None),
        "its claim failed": ([pop("c0"), claim("fail")], "held-by-wrong-consumer"),
        "it may have acknowledged the element": ([pop("c2"), ack("info")], None),
        "it acknowledged the element": ([pop("c2"), ack()], "held-by-wrong-consumer"),
    },
)
def test_a_consumer_holds_only_what_it_may_have_taken(steps, violation):
    results = judge(*steps, held={"c2": [1]})
    assert_exit_code(results, "kept", INVALID if violation else VALID)
    assert violation_ids(results.claims["kept"]) == ({violation} if violation else set())


@table(
    ("step", "read", "expected"),
    {
        "a held element, and a failed read": (pop("c0"), "fail", UNKNOWN),
        "no held element": (pop("c1"), "fail", VALID),
        "a run that attempts no such read": (pop("c0"), None, VALID),
    },
)
def test_held_elements_need_a_final_read(step, read, expected):
    assert_exit_code(judge(step, held={}, read=read), "kept", expected, gated=UNKNOWN)


@table(
    ("steps", "expected"),
    {
        "the claimer": ([claim(), look("c2", 2)], VALID),
        "the previous owner": ([claim(), look("c0", 1)], INVALID),
        "the previous delivery count": ([claim(), look("c2", 1)], INVALID),
        "the previous owner after an indeterminate claim": ([claim("info"), look("c0", 1)], VALID),
        "the claimer after an indeterminate claim": ([claim("info"), look("c2", 2)], VALID),
        "nobody after an indeterminate claim": ([claim("info"), look(None, None)], INVALID),
        "the claimer before its claim": ([look("c2", 2), claim()], INVALID),
    },
)
def test_an_entry_is_pending_for_an_owner_that_is_possible(steps, expected):
    assert_exit_code(judge(pop("c0"), *steps, held={"c2": [1]}), "deliveries", expected)


def test_deliveries_without_a_claim_are_untested():
    results = judge(pop("c0"), look("c0", 1), held={"c0": [1]})
    assert_exit_code(results, "deliveries", VALID, gated=UNKNOWN)
