"""A real run in which one restart breaks a program's worker, script and subscription."""

from __future__ import annotations

import shlex
import sys

import pytest

import harness
from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.spec import Spec

pytestmark = pytest.mark.real

# One loop produces, consumes with a script, calls a second script, and publishes. After its first
# lost connection, the careless variant stops consuming, and neither reloads nor resubscribes.
PROGRAM = """
import os, sys, time
import redis

client = redis.Redis.from_url(os.environ["REDIS_URL"])
careless, failed, rounds_left = sys.argv[1] == "careless", False, 70


def set_up():
    subscriber = redis.Redis.from_url(os.environ["REDIS_URL"]).pubsub()
    subscriber.psubscribe("news:*")
    return subscriber, client.script_load("return redis.call('INCR', KEYS[1])")


subscriber, count = set_up()
server = client.info()["run_id"]
while rounds_left:
    time.sleep(0.1)
    try:
        if (current := client.info()["run_id"]) != server:
            if not careless:
                subscriber, count = set_up()
            server, failed = current, True
        rounds_left -= failed
        client.rpush("jobs", "job")
        if not (failed and careless):
            client.eval("return redis.call('LPOP', KEYS[1])", 1, "jobs")
        client.publish("news:1", "hello")
        client.evalsha(count, 1, "hits")
    except redis.RedisError:
        pass
"""


@pytest.mark.parametrize(
    ("variant", "expected"),
    [("careless", {"stalled", "stuck", "resubscribed"}), ("careful", set())],
)
def test_a_restart_reveals_a_careless_client(tmp_path, variant, expected):
    spec = Spec(
        application=shlex.join([sys.executable, "-c", PROGRAM, variant]),
        options={"appendonly": "yes", "appendfsync": "always"},
        may_lose=("jobs",),  # the kill can fall between a pop and its reply
        time_limit_s=90,
    )
    kill = PlannedFault(at_s=1.5, until_s=2, fault="kill", arguments={"victim": "primary"})
    results = pipeline.run(spec, harness.plan_run(tmp_path, variant), plan=Plan(faults=[kill]))
    assert results.valid is True, results.why
    assert {name for name, each in results.claims.items() if each.valid is False} == expected
