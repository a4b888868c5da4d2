"""Programs that count their own lost writes agree with the report, on a real server."""

import shlex
import sys

import pytest

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.results import Run
from harness.spec import Spec
from tests.support.exploration import soak

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("redis_server")]

# It waits for each kill, so that a slow machine changes only the counts.
PROGRAM = """
import os, sys, time, redis
from redis.backoff import NoBackoff
from redis.retry import Retry

kind, kills, ledger = sys.argv[1], int(sys.argv[2]), sys.argv[3]
r = redis.Redis.from_url(os.environ["REDIS_URL"], retry=Retry(NoBackoff(), 0), protocol=2)
write, read = {
    "queue": (lambda n: r.rpush("jobs", n), lambda: r.lrange("jobs", 0, -1)),
    "schedule": (lambda n: r.zadd("due", {n: n}), lambda: r.zrange("due", 0, -1)),
    "orders": (lambda n: r.hset("orders", n, "paid"), lambda: r.hkeys("orders")),
}[kind]
acknowledged, number, streak, processes = set(), 0, 0, set()
while len(processes) <= kills or streak < 20:
    number += 1
    try:
        write(number)
        acknowledged.add(number)
        streak += 1
        if streak == 1:
            processes.add(r.info("server")["run_id"])
        if streak == 10:
            r.save() if kind == "schedule" else r.bgsave()
    except redis.RedisError:
        streak = 0
    time.sleep(0.01)
open(ledger, "w").write(str(len(acknowledged - set(map(int, read())))))
"""
SNAPSHOTS, DURABLE = {"save": "3600 1"}, {"appendonly": "yes", "appendfsync": "always"}
CASES = [(kind, kills) for kind in ("queue", "schedule", "orders") for kills in (1, 2, 3, 4)]


def run_program(folder, kind, kills, options):
    (folder / "program.py").write_text(PROGRAM)
    command = [sys.executable, folder / "program.py", kind, kills, folder / "ledger"]
    spec = Spec(nodes=1, seed=1, options=options, application=shlex.join(map(str, command)))
    times = [2.5 * number for number in range(1, kills + 1)]
    plan = Plan(faults=tuple(PlannedFault(at_s=t, fault="kill", until_s=t + 0.1) for t in times))
    results = pipeline.run(spec, Run(folder / "run"), plan=plan)
    return results, int((folder / "ledger").read_text())


@pytest.mark.parametrize(
    ("kind", "kills"), [each if each == ("queue", 2) else soak(*each) for each in CASES]
)
def test_the_writes_since_each_snapshot_are_reported_as_lost(tmp_path, kind, kills):
    results, lost = run_program(tmp_path, kind, kills, SNAPSHOTS)
    assert results.claims["kept-writes"].evidence["writes"]["lost"] == lost > 0
    assert results.claims["linearizable"].valid is True


@pytest.mark.parametrize(
    ("kind", "kills"), [each if each == ("queue", 1) else soak(*each) for each in CASES]
)
def test_a_durable_server_loses_nothing(tmp_path, kind, kills):
    results, lost = run_program(tmp_path, kind, kills, DURABLE)
    assert (results.valid, lost) == (True, 0), results.why
