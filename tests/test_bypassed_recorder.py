"""Writes around the recorder are a blind spot on servers that the run started."""

import sys

import pytest

from harness import pipeline
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary

pytestmark = pytest.mark.real
APPLICATION = """
import os, redis
recorded = redis.Redis.from_url(os.environ["REDIS_URL"])
for i in range(30):
    recorded.set("k", i)
    recorded.eval("return redis.call('INCR', KEYS[1])", 1, "n")
host, port = recorded.client_info()["laddr"].split(":")
direct = redis.Redis(host, int(port))
direct.get("k")
direct.execute_command(*{command!r}.split())
"""


@pytest.mark.parametrize(
    ("target", "without", "command", "written"),
    [
        ("redis", (), "GET other", None),
        ("redis", (), "INCR other", "incr"),
        ("redis", ("MONITOR",), "GET other", None),
        ("redis", ("MONITOR",), "SET other 1", "set"),
        ("memorydb", (), "GET other", None),
        ("memorydb", (), "SET other 1", "set"),
        pytest.param("memorydb", (), "INCR other", "incr", marks=pytest.mark.soak),
        pytest.param("memorydb", (), "DEL {a}1 {a}2", "del", marks=pytest.mark.soak),
    ],
)
def test_one_direct_write_makes_the_run_unknown(tmp_path, target, without, command, written):
    require_server_binary("redis-7.0", "valkey-9.1")
    program = tmp_path / "app.py"
    program.write_text(APPLICATION.format(command=command))
    spec = Spec(
        target=target, without=without, application=f"{sys.executable} {program}", time_limit_s=60
    )
    results = pipeline.run(spec, plan_run(tmp_path / "results", "bypass"))
    assert results.claims["application"].valid is True
    if written is None:
        assert results.valid is True, results.why
        assert "others" not in results.claims
    else:
        assert results.valid == "unknown"
        assert [*results.claims["others"].evidence["written"].values()] == [{written: 1}]


def test_a_run_that_cannot_detect_direct_writes_is_unknown(tmp_path):
    require_server_binary("redis-7.0", "valkey-9.1")
    program = tmp_path / "app.py"
    program.write_text(APPLICATION.format(command="ACL SETUSER default -command"))
    spec = Spec(
        target="redis", nodes=1, without=("MONITOR",), application=f"{sys.executable} {program}",
        time_limit_s=60,
    )  # fmt: skip
    results = pipeline.run(spec, plan_run(tmp_path / "results", "bypass"))
    assert results.valid == "unknown"
    assert "writes that bypass the recorder could not be detected" in results.why
