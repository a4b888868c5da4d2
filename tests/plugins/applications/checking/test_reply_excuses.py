"""The replies to an application that `linearizable` leaves to another check, or ignores."""

from msgspec.structs import replace

from harness.history.record import DiscoveredServers
from harness.plugins.applications.history.application import Replayed, ReplayedReply
from harness.topology import Shard
from tests.support.application.judged_runs import (
    ApplicationRun,
)
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, set_aside, table


@table(
    ("later", "how", "gated"),
    {
        "a reply shows the loss": (("GET k", None), None, INVALID),
        "the write was replaced": (("SET k 2",), None, UNKNOWN),
        "the write's reply never arrived": (("GET k", None), "unheard", UNKNOWN),
    },
)
def test_a_lost_write_is_left_to_kept_writes(later, how, gated):
    run = ApplicationRun(may_lose=("k",))
    run.send(8000, "SET k 1", how=how)
    run.fail_over(10_000, lost=1)
    run.send(20_000, *later)
    results = run.judge()
    assert_exit_code(results, "linearizable", VALID, gated=gated)
    if later[0] == "GET k":
        assert set_aside(results, "linearizable") == ({} if how else {"other-check": 1})


@table(
    ("options", "expected"),
    {
        "a replica": ({}, VALID),
        "a replica of a fenced target": ({"promises": ["fenced"]}, INVALID),
        "the primary": ({"role": "primary"}, INVALID),
    },
)
def test_only_a_replica_may_return_a_stale_value(options, expected):
    run = ApplicationRun(promises=options.get("promises", ()))
    run.send(100, "SET anchor 2")
    run.send(200, "GET anchor", "1", role=options.get("role", "replica"))
    run.send(300, "GET anchor", "2")
    results = run.judge()
    assert_exit_code(results, "linearizable", expected)
    assert set_aside(results, "linearizable") == ({} if expected else {"replica": 1})


@table(
    ("traffic", "expected"),
    {
        "an empty database": ({}, INVALID),
        "unknown initial keys": ({"empty": False}, VALID),
        "the key existed": ({"empty": False, "before": {"0": ["k"]}}, VALID),
        "another key existed": ({"empty": False, "before": {"0": ["j"]}}, INVALID),
        "the key existed in another database": ({"empty": False, "before": {"1": ["k"]}}, INVALID),
    },
)
def test_only_a_key_that_may_have_existed_has_an_unknown_value(traffic, expected):
    run = ApplicationRun()
    run.traffic |= traffic
    run.send(100, "GET k", "old")
    assert_exit_code(run.judge(), "linearizable", expected)


@table(
    ("outcome", "second_reply", "expected"),
    {
        "the replay confirms it": ("confirmed", None, INVALID),
        "the replay is inconclusive": ("inconclusive", None, INVALID),
        "the model is wrong": ("model-defect", None, UNKNOWN),
        "the model is wrong, and so is another reply": ("model-defect", "9", INVALID),
    },
)
def test_a_defect_of_the_model_makes_only_its_reply_unknown(outcome, second_reply, expected):
    run = ApplicationRun()
    run.send(100, "GET anchor", "9")
    run.send(200, "GET k", second_reply)
    run.event(61_950, Replayed(operations=1, replies=[ReplayedReply(run.index_at(100), outcome)]))
    assert_exit_code(run.judge(), "linearizable", expected)


@table(
    ("replicas", "is_empty", "environment", "expected"),
    {
        "all replicas": (1, True, "local", VALID),
        "more than exist": (2, True, "local", INVALID),
        "servers that had data": (2, False, "local", VALID),
        "a service": (2, True, "external", VALID),
    },
)
def test_wait_counts_only_the_replicas_of_a_known_topology(
    replicas, is_empty, environment, expected
):
    run = ApplicationRun()
    run.traffic["empty"] = is_empty
    run.record = replace(
        run.record,
        found=DiscoveredServers(shards=[Shard(nodes=["n1", "n2"], primary="n1")]),
        environment=replace(run.record.environment, environment=environment),
    )
    run.send(100, "WAIT 1 100", replicas)
    assert_exit_code(run.judge(), "linearizable", expected)
