"""Which replies show that a node served as the primary although it was not."""

import pytest

from harness.history.events import (
    PrimariesAtStart,
    PrimaryRead,
    StalePrimaryProbes,
    StalePrimaryRead,
)
from harness.history.operations import wrong_reply
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    final,
    read,
    table,
)

SEVERAL, BY_REPLICA = "several-primaries", "answered-by-replica"
STALE_READ = StalePrimaryRead(old="n1", new="n2", since=1, time=2, how="GET")


def judge(*steps, **options):
    return ShortRun("register", [call(0, "write", 1), final(1), *steps], **options).judge()


@table(
    "middle, last, expected",
    {
        "another node within one term": (("n2", "1", 10, 20), ("n1", "1"), SEVERAL),
        "it began before the first read ended": (("n2", "1", 9, 20), ("n1", "1"), VALID),
        "it ended after the last read began": (("n2", "1", 10, 21), ("n1", "1"), VALID),
        "the first node was elected again": (("n2", "2", 10, 20), ("n1", "3"), VALID),
        "a third node followed": (("n2", "1", 10, 20), ("n3", "1"), VALID),
        "the same node": (("n1", "1", 10, 20), ("n1", "1"), VALID),
    },
)
def test_two_primaries_must_provably_overlap(middle, last, expected):
    reads = [
        PrimaryRead(node=node, term=term, sent=sent, replied=replied)
        for node, term, sent, replied in [("n1", "1", 0, 10), middle, (*last, 20, 30)]
    ]
    results = judge(event(10, PrimariesAtStart(shard="s1", reads=reads)))
    assert_check(results, "one-primary", expected)


@pytest.mark.parametrize(("served", "expected"), [([], VALID), ([STALE_READ], "split-brain")])
def test_an_old_primary_must_serve_no_read(served, expected):
    probes = StalePrimaryProbes(asked=1, count=len(served), served=served)
    assert_check(judge(event(10, probes)), "one-primary", expected)


@table(
    "step, promises, expected, gated",
    {
        "fenced, a replica": (read(10, 1, role="replica"), ["fenced"], BY_REPLICA, BY_REPLICA),
        "fenced, the primary": (read(10, 1, role="primary"), ["fenced"], VALID, VALID),
        "fenced, no role": (read(10, 1), ["fenced"], NOT_REQUIRED, UNKNOWN),
        "fenced, only a read of a named replica": (
            read(10, 1, role="replica", node="n2"),
            ["fenced"],
            NOT_REQUIRED,
            UNKNOWN,
        ),
        "not fenced, a stale replica": (read(10, None, role="replica"), [], NOT_REQUIRED, VALID),
        "not fenced, no role": (read(10, 1), [], NOT_REQUIRED, VALID),
    },
)
def test_only_a_fenced_target_must_refuse_operations_at_replicas(step, promises, expected, gated):
    assert_check(judge(step, promises=promises), "demoted", expected, gated=gated)


@pytest.mark.parametrize("options", [{"protocol": ""}, {"info": {"missing": {"ROLE": []}}}])
@pytest.mark.parametrize(("role", "gated"), [(None, UNKNOWN), ("replica", VALID)])
def test_clients_that_query_no_roles_cannot_count_replies_of_replicas(options, role, gated):
    assert_check(judge(read(10, 1, role=role), **options), "demoted", NOT_REQUIRED, gated=gated)


@pytest.mark.parametrize(
    ("error", "expected"), [("timeout", VALID), (wrong_reply("SET returned 7"), INVALID)]
)
def test_only_a_malformed_reply_is_a_violation(error, expected):
    assert_check(judge(call(10, "write", 2, type="info", error=error)), "replies", expected)


def test_a_run_without_replies_is_unknown():
    results = ShortRun("register", [call(0, "write", 1, type="info")]).judge()
    assert_check(results, "replies", UNKNOWN)
