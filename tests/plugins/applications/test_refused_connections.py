"""An application's refused connections are observed although the nodes announce shared ports."""

import json
import sys
from pathlib import Path

import pytest

from harness import pipeline
from harness.plugins.applications.proxy import refusals
from harness.results import plan_run
from harness.spec import Spec

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]
# Finds the primary in a reply, and then either keeps writing to it or stays idle.
APPLICATION = """
import os, sys, time, redis
def call(address, *words):
    connection = redis.Connection(host=address[0], port=int(address[1]), socket_timeout=5,
                                  decode_responses=True)
    connection.send_command(*words)
    return connection.read_response()
if sentinels := os.environ.get("REDIS_SENTINELS"):
    primary = call(sentinels.split(",")[0].split(":"), "SENTINEL", "get-master-addr-by-name",
                   os.environ["REDIS_SENTINEL_MASTER"])
else:
    primary = min(call((os.environ["REDIS_HOST"], os.environ["REDIS_PORT"]), "CLUSTER SLOTS"))[2]
call(primary, "SET", "b", "first")
for number in range(50):
    time.sleep(0.1)
    try:
        if sys.argv[1] == "True":
            call(primary, "SET", "b", number)
    except redis.RedisError:
        pass
"""


@pytest.mark.parametrize("target", ["sentinel", pytest.param("cluster", marks=pytest.mark.soak)])
@pytest.mark.parametrize("retries", [True, pytest.param(False, marks=pytest.mark.soak)])
def test_only_the_applications_attempts_count(tmp_path: Path, target: str, retries: bool) -> None:
    if (observer := refusals._observe_resets(0)) is None:
        pytest.skip("needs CAP_NET_RAW")
    observer.close()
    (program := tmp_path / "app.py").write_text(APPLICATION)
    kill = {"at_s": 0.3, "fault": "kill", "arguments": {"victim": "n1"}, "until_s": 30}
    (plan := tmp_path / "plan.json").write_text(json.dumps([kill]))
    spec = Spec(
        target=target,
        plan=str(plan),
        max_unavailable_s=1,
        time_limit_s=60,
        seed=1,
        application=f"{sys.executable} {program} {retries}",
    )
    verdict = pipeline.run(spec, plan_run(tmp_path / "results", "refused")).claims["availability"]
    assert verdict.valid is (not retries), verdict.why
    assert (verdict.evidence["longest_outage_s"] > 1) == retries
