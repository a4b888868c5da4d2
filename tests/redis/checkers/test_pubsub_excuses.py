"""The anomalies of Pub/Sub that only a transaction log rules out, and the limits of each rule."""

from msgspec.structs import replace

from harness.history.record import DiscoveredServers
from harness.topology import Shard
from tests.support.judged_runs import FINAL_MS, INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import (
    RedisRun,
    assert_exit_code,
    set_aside,
    table,
)


class Messages(RedisRun):
    """A run on the shard of n1 and n2. If `is_sharded`, n3 is a second shard."""

    def __init__(self, *, is_sharded=False, final=(), **options):
        super().__init__("messages", **options)
        shards = [Shard(name="s1", nodes=["n1", "n2"], primary="n1")]
        shards += [Shard(name="s2", nodes=["n3"], primary="n3")] * is_sharded
        self.record = replace(self.record, found=DiscoveredServers(shards=shards))
        self.operation(FINAL_MS + 1, "read", [0, None], [0, list(final)])

    def publish(self, number, at, f="publish", **fields):
        self.operation(at, f, [0, number], how="PUBLISH", **fields)
        self._operations[-2].node = None

    def listen(self, heard, since=0, until=100, *, node="n1", by="PSUBSCRIBE *", **result):
        """Add a subscription that is certainly active from `since + 1` to `until - 1`."""
        lasted_us = round((until - since - 1) * 1000)
        result = {"since": lasted_us, "until": lasted_us, "heard": heard, **result}
        self.operation(since, "listen", [0, 1], [0, {by: result}], until=until, node=node)


def assert_anomaly(run, expected):
    """Assert that `messages` finds a violation, a permitted anomaly, or nothing."""
    results = run.judge()
    code, gated = {
        "violation": (INVALID, INVALID),
        "permitted": (VALID, INVALID),
        "none": (VALID, VALID),
    }[expected]
    assert_exit_code(results, "messages", code, gated=gated)
    assert ("no-log" in set_aside(results, "messages")) == (expected == "permitted")


@table(
    ("subscription", "expected"),
    {
        "every message": ({"heard": [0, 2]}, "none"),
        "a missed message": ({"heard": [0]}, "permitted"),
        "a subscription that outlived its slot": ({"heard": [0, 2], "kept": True}, "permitted"),
        "a duplicate": ({"heard": [0, 2, 2]}, "violation"),
        "an invented message": ({"heard": [0, 2, 4]}, "violation"),
        "a message after unsubscribing": ({"heard": [0, 2], "late": [2]}, "violation"),
        "another channel": ({"heard": [0, 2], "by": "SUBSCRIBE b"}, "violation"),
        "another kind of channel": ({"heard": [0, 2], "by": "SSUBSCRIBE a"}, "violation"),
    },
)
def test_a_target_without_a_log_may_miss_messages(subscription, expected):
    run = Messages()
    run.publish(0, 10)
    run.publish(2, 20)
    run.listen(**subscription)
    assert_anomaly(run, expected)


def test_a_target_with_a_log_may_not_miss_messages():
    run = Messages(promises=["log"])
    run.publish(0, 10)
    run.publish(2, 20)
    run.listen([0])
    assert_exit_code(run.judge(), "messages", INVALID)


@table(
    ("publication", "expected"),
    {
        "an indeterminate message": ({"type": "info"}, "none"),
        "a refused message": ({"type": "fail"}, "violation"),
        "an aborted transaction": ({"f": "publish-in-vain"}, "violation"),
        "a lost transaction": ({"f": "publish-exec"}, "permitted"),
        "a lost script": ({"f": "publish-script"}, "permitted"),
    },
)
def test_only_a_lost_message_may_be_delivered_without_being_committed(publication, expected):
    run = Messages()
    run.publish(0, 10, **publication)
    run.listen([0])
    assert_anomaly(run, expected)


@table(
    ("second", "node", "is_sharded", "expected"),
    {
        "one publisher": ({}, "n1", False, "violation"),
        "one publisher, at a replica": ({}, "n2", False, "violation"),
        "one publisher, at its node in a cluster": ({}, "n1", True, "violation"),
        "one publisher, across the cluster bus": ({}, "n2", True, "none"),
        "two publishers": ({"process": 101}, "n1", False, "none"),
        "two publishing nodes": ({"node": "n2"}, "n1", False, "none"),
    },
)
def test_only_the_order_of_one_publisher_is_required(second, node, is_sharded, expected):
    run = Messages(is_sharded=is_sharded)
    run.publish(0, 10, process=100)
    run.publish(2, 20, **{"process": 100, **second})
    run.listen([2, 0], node=node)
    assert_anomaly(run, expected)


@table(
    ("publication", "subscription", "expected"),
    {
        "published as the subscription began": ({"at": 31}, {}, "none"),
        "published just after": ({"at": 31.001}, {}, "permitted"),
        "acknowledged as the subscription ended": ({"at": 58}, {}, "none"),
        "acknowledged just before": ({"at": 57.999}, {}, "permitted"),
        "never acknowledged": ({"at": 40, "type": "info"}, {}, "none"),
        "refused": ({"at": 40, "type": "fail"}, {}, "none"),
        "aborted": ({"at": 40, "f": "publish-in-vain"}, {}, "none"),
        "a replica, which may lag": ({"at": 40}, {"node": "n2"}, "none"),
        "another channel": ({"at": 40}, {"by": "SUBSCRIBE b"}, "none"),
    },
)
def test_a_message_is_missed_only_within_a_subscription(publication, subscription, expected):
    run = Messages()
    run.publish(0, 10)
    run.listen([0], 0, 20)
    run.publish(2, **publication)
    run.listen([], 30, 60, **subscription)
    assert_anomaly(run, expected)


@table(
    ("since", "expected"),
    {"with the reply": (11, "none"), "after the reply": (11.001, "permitted")},
)
def test_a_later_subscription_must_not_receive_a_message(since, expected):
    run = Messages()
    run.publish(0, 10)
    run.listen([0], since)
    assert_anomaly(run, expected)


@table(
    ("heard", "node", "expected"),
    {
        "a suffix": ([2, 4], "n2", "none"),
        "a gap": ([0, 4], "n2", "permitted"),
        "another order": ([2, 0, 4], "n2", "permitted"),
        "a gap in another shard": ([0, 4], "n3", "none"),
    },
)
def test_the_final_list_orders_the_messages_of_a_shard(heard, node, expected):
    run = Messages(is_sharded=True, final=[0, 2, 4])
    for number in 0, 2, 4:
        run.publish(number, 10 + number, "publish-exec")
    run.listen(heard, 20, node=node)
    assert_anomaly(run, expected)


def test_a_run_without_a_received_message_is_unknown():
    run = Messages()
    run.publish(0, 10)
    run.listen([], 20)
    assert_exit_code(run.judge(), "messages", UNKNOWN)
