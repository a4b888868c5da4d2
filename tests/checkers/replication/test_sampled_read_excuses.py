"""Which values a sampled read of a replica may return, and when the replicas must agree."""

import pytest

from harness.history.event_types.replica_samples import ReplicasSampled, SampledRead
from harness.history.operations import wrong_reply
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS, HEALED_MS, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    final,
    table,
)

NEVER_WRITTEN, DIFFERENT = "replica-value-never-written", "replica-values-not-converged"
DEADLINE_MS = HEALED_MS + 30_000


def sample(replied, value, node="n2", key=0, **fields):
    return SampledRead(
        key=key, node=node, sent=(replied - 5) * MS, replied=replied * MS, value=value, **fields
    )


def last(node, value, replied=DEADLINE_MS, **fields):
    return sample(replied, value, node, final=True, **fields)


def judge(samples, steps=(), value=1, promises=("replica-convergence",), **spec):
    """Check a run that writes 1 at first, and whose primary has `value` at the end."""
    sampled = event(END_MS, ReplicasSampled(reads=samples))
    steps = [call(0, "write", 1), *steps, final(value), sampled]
    return ShortRun("register", steps, promises=promises, **spec).judge()


@table(
    "write, value, expected",
    {
        "an earlier write": (call(50, "write", 2), 2, VALID),
        "a write that began as the read ended": (call(100, "write", 2), 2, VALID),
        "a write from the future": (call(101, "write", 2), 2, NEVER_WRITTEN),
        "an indeterminate write": (call(100, "write", 2, type="info"), 2, VALID),
        "an indeterminate future write": (call(101, "write", 2, type="info"), 2, NEVER_WRITTEN),
        "a write that the primary refused": (call(100, "write", 2, type="fail"), 1, VALID),
        "a refused write from the future": (call(101, "write", 2, type="fail"), 1, NEVER_WRITTEN),
        "a refused write of another value": (call(50, "write", 3, type="fail"), 1, NEVER_WRITTEN),
        "a refused write to another key": (
            call(50, "write", 2, key=1, type="fail"),
            1,
            NEVER_WRITTEN,
        ),
        "a write of another value": (call(50, "write", 3), 3, NEVER_WRITTEN),
        "a write to another key": (call(50, "write", 2, key=1), 1, NEVER_WRITTEN),
        "a compare-and-set": (call(50, "cas", [1, 2]), 2, VALID),
        "a comparison that matched": (call(50, "cas", [1, 2], [1, 2, 1]), 2, VALID),
        "a comparison that failed": (call(50, "cas", [7, 2], [7, 2, 1]), 1, NEVER_WRITTEN),
    },
)
def test_a_replica_may_return_only_a_value_that_was_already_sent(write, value, expected):
    assert_check(judge([sample(100, 2)], [write], value), "node-values", expected)


def test_the_first_of_two_refused_writes_explains_a_value():
    writes = [call(at, "write", 2, type="fail") for at in (50, 150)]
    assert_check(judge([sample(100, 2)], writes), "node-values", VALID)


@table(
    "samples, expected, gated",
    {
        "nil and a value": ([sample(50, None), sample(60, 1)], VALID, VALID),
        "only nil": ([sample(50, None)], NOT_REQUIRED, UNKNOWN),
        "only the primary's value": ([sample(50, 1, role="primary")], NOT_REQUIRED, UNKNOWN),
        "a replica's value too": ([sample(50, 1, role="primary"), sample(60, 1)], VALID, VALID),
        "a timeout": ([sample(50, 1), sample(60, None, error="timeout")], VALID, VALID),
        "a malformed reply": (
            [sample(50, 1), sample(60, None, error=wrong_reply("GET returned a list"))],
            NEVER_WRITTEN,
            NEVER_WRITTEN,
        ),
    },
)
def test_the_values_count_only_if_a_replica_returned_one(samples, expected, gated):
    assert_check(judge(samples), "node-values", expected, gated=gated)


@table(
    "samples, expected, gated",
    {
        "equal": ([last("n1", 1), last("n2", 1)], VALID, VALID),
        "different at the deadline": ([last("n1", 1), last("n2", None)], DIFFERENT, DIFFERENT),
        "different just before it": (
            [last("n1", 1, DEADLINE_MS - 1), last("n2", None)],
            NOT_REQUIRED,
            UNKNOWN,
        ),
        "equal when read again": (
            [last("n1", 1), last("n2", None), last("n2", 1, DEADLINE_MS + 9)],
            VALID,
            VALID,
        ),
        "different in a read that is not final": (
            [last("n1", 1), last("n2", 1), sample(DEADLINE_MS + 9, None)],
            VALID,
            VALID,
        ),
        "no reply": ([last("n1", 1), last("n2", None, error="timeout")], NOT_REQUIRED, UNKNOWN),
        "a reply to the second attempt": (
            [last("n1", 1), last("n2", None, error="timeout"), last("n2", 1, DEADLINE_MS + 9)],
            VALID,
            VALID,
        ),
        "nil everywhere": ([last("n1", None), last("n2", None)], NOT_REQUIRED, UNKNOWN),
        "no final read": ([sample(50, 1)], NOT_REQUIRED, UNKNOWN),
    },
)
def test_the_last_samples_must_agree_by_the_deadline(samples, expected, gated):
    assert_check(judge(samples), "converged", expected, gated=gated)


@pytest.mark.parametrize(
    ("promises", "expected"),
    [([], NOT_REQUIRED), (["replica-convergence"], DIFFERENT), (["replica-prefixes"], DIFFERENT)],
)
def test_convergence_is_required_only_if_the_target_promises_it(promises, expected):
    results = judge([last("n1", 1), last("n2", None)], promises=promises)
    assert_check(results, "converged", expected, gated=DIFFERENT)
    assert results.claims["converged"].has_unguaranteed_violation == (not promises)
