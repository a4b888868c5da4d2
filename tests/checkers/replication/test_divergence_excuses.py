"""When the comparison of replicas with their primary proves a difference, a match, or nothing."""

import pytest

from harness.history.event_types.observations import Stall, StallsSeen
from harness.history.events import Difference, ReplicasCompared
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS, HEALED_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    exemptions_of,
    final,
    table,
)

DIVERGED = "replica-diverged"
DIFFERENCE = {
    "differences": [Difference(key="k", primary="n1", node="n2", at_primary="1", at_node="2")],
    "count": 1,
}
WAITED = {"since": HEALED_MS * MS}  # the database has no offsets, so the wait ended by a deadline


def shard(at=END_MS, **fields):
    matching = {"keys": 1, "held": 1, "primary": "n1", "replicas": ["n2"], "looks": 1}
    return event(at, ReplicasCompared(**matching | fields))


def stall(ms):
    return event(END_MS, StallsSeen(stalls=[Stall(HEALED_MS * MS, (HEALED_MS + ms) * MS)]))


def judge(steps, **options):
    return ShortRun("register", [call(0, "write", 1), final(1), *steps], **options).judge()


@table(
    "shards, expected",
    {
        "a match": ([shard()], VALID),
        "a difference": ([shard(**DIFFERENCE)], DIVERGED),
        "a difference that was only counted": ([shard(**DIFFERENCE), shard(count=1)], DIVERGED),
        "a difference in the second shard": ([shard(), shard(**DIFFERENCE)], DIVERGED),
        "a difference and an error": ([shard(error="timeout"), shard(**DIFFERENCE)], DIVERGED),
        "a difference besides a known bug": ([shard(excused={"bug": 1}, **DIFFERENCE)], DIVERGED),
        "a difference on an empty primary": ([shard(held=0, **DIFFERENCE)], DIVERGED),
        "an error in one shard": ([shard(), shard(error="timeout")], UNKNOWN),
        "an error without replicas": ([shard(replicas=[], looks=0, error="timeout")], UNKNOWN),
        "an empty primary": ([shard(held=0)], UNKNOWN),
        "one of two primaries is empty": ([shard(held=0), shard()], VALID),
        "one of two replicas was removed": ([shard(gone=["n3"])], VALID),
        "one of two shards has no replica": ([shard(replicas=[], looks=0), shard()], VALID),
        "a late expiry": ([shard(late=1, late_ms=2000)], VALID),
    },
)
def test_a_comparison_needs_keys_and_replies(shards, expected):
    assert_check(judge(shards), "copies", expected)


@pytest.mark.parametrize("fields", [{"gone": ["n2"]}, {"looks": 0}])
def test_the_comparison_is_not_required_without_replicas(fields):
    assert_check(judge([shard(replicas=[], **fields)]), "copies", NOT_REQUIRED, gated=UNKNOWN)


@pytest.mark.parametrize(("compares", "expected"), [(True, UNKNOWN), (False, NOT_REQUIRED)])
def test_a_missing_comparison_counts_only_if_it_was_planned(compares, expected):
    assert_check(judge([], record={"compares": compares}), "copies", expected, gated=UNKNOWN)


def test_a_known_bug_passes_a_gate_and_is_reported():
    results = judge([shard(excused={"bug": 3})])
    assert_check(results, "copies", VALID)
    assert exemptions_of(results, "copies") == [("known-bug", "violated", 1)]


@table(
    "steps, max_recovery_s, expected",
    {
        "the default deadline": ([shard(120_000, **DIFFERENCE, **WAITED)], None, DIVERGED),
        "at the user's deadline": ([shard(80_000, **DIFFERENCE, **WAITED)], 20, DIVERGED),
        "just before it": ([shard(79_999, **DIFFERENCE, **WAITED)], 20, UNKNOWN),
        "before it, at equal offsets": ([shard(79_999, **DIFFERENCE)], 20, DIVERGED),
        "only a matching shard had to wait": (
            [shard(79_000, **WAITED), shard(79_999, **DIFFERENCE)],
            20,
            DIVERGED,
        ),
        "a long stall": ([shard(80_000, **DIFFERENCE, **WAITED), stall(2000)], None, UNKNOWN),
        "a shorter stall": ([shard(80_000, **DIFFERENCE, **WAITED), stall(1999)], None, DIVERGED),
        "a stall at equal offsets": ([shard(80_000, **DIFFERENCE), stall(2000)], None, DIVERGED),
    },
)
def test_a_difference_may_be_lag_only_if_no_offset_refutes_that(steps, max_recovery_s, expected):
    assert_check(judge(steps, max_recovery_s=max_recovery_s), "copies", expected)


@pytest.mark.parametrize(("differing", "gated"), [(0, VALID), (1, INVALID)])
def test_different_consumers_are_only_measured(differing, gated):
    results = judge([shard(groups=1, consumers_count=differing)])
    assert_check(results, "consumers", NOT_REQUIRED, gated=gated)
