"""Writes around the recorder are a blind spot on servers that the run started."""

import sys
import time

import pytest

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.history.schema.reasons import Reason
from harness.plugins.applications.running import bypass, monitor_observer
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.support.exploration import soak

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
        soak("redis", ("MONITOR",), "GET other", None),
        ("redis", ("MONITOR",), "SET other 1", "set"),
        soak("memorydb", (), "GET other", None),
        soak("memorydb", (), "SET other 1", "set"),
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
        target="redis",
        nodes=1,
        without=("MONITOR",),
        application=f"{sys.executable} {program}",
        time_limit_s=60,
    )
    results = pipeline.run(spec, plan_run(tmp_path / "results", "bypass"))
    assert results.valid == "unknown"
    assert any(Reason.BLIND_SPOT in check.reasons for check in results.claims.values())
    assert "writes that bypass the recorder could not be detected" in results.why


AFTER_RESTART = """
import contextlib, os, pathlib, time, redis
recorded = redis.Redis.from_url(os.environ["REDIS_URL"])
first = recorded.info()["process_id"]
recorded.pipeline().sadd("s", 1).sadd("s", 2).execute()
while True:
    with contextlib.suppress(redis.RedisError):
        if recorded.info()["process_id"] != first and recorded.set("k", 0):
            break
    time.sleep(0.05)
{application}
pathlib.Path({done!r}).touch()
"""


@pytest.mark.parametrize("command", ["GET other", "LPUSH other 1"])
@pytest.mark.parametrize(
    ("target", "without"),
    [
        ("redis", ()),
        pytest.param("redis", ("MONITOR",), marks=pytest.mark.soak),
        pytest.param("memorydb", (), marks=pytest.mark.soak),
    ],
)
def test_a_direct_write_after_a_restart_is_detected(
    tmp_path, monkeypatch, target, without, command
):
    """The harness observes the new process only after the application's last command."""
    require_server_binary("redis-7.0", "valkey-9.1")
    program, done = tmp_path / "app.py", tmp_path / "done"
    application = APPLICATION.format(command=command) + "recorded.lpush('mine', 1)"
    program.write_text(AFTER_RESTART.format(application=application, done=str(done)))
    observer = monitor_observer._NodeObserver
    copy_output = observer._copy_monitor_output

    def copy_late(self, server):
        while self.was_accepted and not done.exists() and not self.stopping.is_set():
            time.sleep(0.01)
        return copy_output(self, server)

    monkeypatch.setattr(observer, "_copy_monitor_output", copy_late)
    monkeypatch.setattr(bypass, "POLL_INTERVAL_S", 600)
    spec = Spec(
        target=target,
        nodes=1,
        without=without,
        application=f"{sys.executable} {program}",
        time_limit_s=60,
    )
    kill = PlannedFault(at_s=0.5, fault="kill", arguments={"victim": "primary"}, until_s=1)
    plan = Plan(faults=(kill,))
    results = pipeline.run(spec, plan_run(tmp_path / "results", "bypass"), plan=plan)
    assert done.exists()
    if command.startswith("GET"):
        assert "others" not in results.claims
    else:
        assert results.valid is not True
        assert results.claims["others"].evidence["written"] == {"n1": {"lpush": 1}}


DIRECT = """
import os, pathlib, time, redis
recorded = redis.Redis.from_url(os.environ["REDIS_URL"])
host, port = recorded.client_info()["laddr"].split(":")
direct = redis.Redis(host, int(port))
"""
GAPS = {
    "killed": "recorded.client_kill_filter(_type='normal')",
    "suspended": "recorded.set('large', 'x' * 1_000_000)",
}


def run_program(tmp_path, source, plan=None, **options):
    require_server_binary("redis-7.0", "valkey-9.1")
    program = tmp_path / "app.py"
    program.write_text(DIRECT + source)
    application = f"{sys.executable} {program}"
    spec = Spec(target="redis", nodes=1, application=application, time_limit_s=60, **options)
    return pipeline.run(spec, plan_run(tmp_path / "results", "bypass"), plan=plan)


def assert_only_a_write_is_unknown(results, command):
    assert results.claims["application"].valid is True
    if command == "get":
        assert results.valid is True, results.why
    else:
        assert results.valid == "unknown"
        assert results.claims["others"].evidence["written"] == {"n1": {"incrby": 1}}


@pytest.mark.parametrize("command", ["get", "incr"])
@pytest.mark.parametrize("gap", GAPS)
def test_a_direct_write_while_monitor_is_disconnected_is_detected(
    tmp_path, monkeypatch, gap, command
):
    done, observer = tmp_path / "done", monitor_observer._NodeObserver
    copy_output = observer._copy_monitor_output

    def copy_late(self, server):
        while self.was_accepted and not done.exists() and not self.stopping.is_set():
            time.sleep(0.01)
        return copy_output(self, server)

    monkeypatch.setattr(observer, "_copy_monitor_output", copy_late)
    source = f"""
recorded.incr("n")
{GAPS[gap]}
direct.{command}("other")
recorded.incr("n")
pathlib.Path({str(done)!r}).touch()
"""
    assert_only_a_write_is_unknown(run_program(tmp_path, source), command)


@pytest.mark.parametrize("command", ["get", "incr"])
def test_a_direct_write_just_before_a_kill_is_detected(tmp_path, monkeypatch, command):
    monkeypatch.setattr(bypass, "POLL_INTERVAL_S", 600)
    monkeypatch.setattr(bypass, "MAX_FAULT_DELAY_S", 10)  # the machine may be busy
    source = f"""
direct.{command}("other")
direct.close()
recorded.set("k", 1)
recorded.get("k")
time.sleep(1.5)
"""
    kill = PlannedFault(at_s=0.3, fault="kill", arguments={"victim": "primary"}, until_s=0.6)
    options = {"without": ("MONITOR",), "may_lose": ("k",)}
    results = run_program(tmp_path, source, Plan(faults=(kill,)), **options)
    assert_only_a_write_is_unknown(results, command)


def test_monitor_is_suspended_for_large_values_and_then_resumes(tmp_path):
    source = """
def is_monitored():
    return any("O" in each["flags"] for each in direct.client_list())

def wait_for_monitor():
    while not is_monitored():
        time.sleep(0.01)

for _ in range(2):
    wait_for_monitor()
    sent = direct.info()["total_net_output_bytes"]
    recorded.set("large", "x" * 4_000_000)
    wait_for_monitor()
    assert direct.info()["total_net_output_bytes"] - sent < 2_000_000
assert len(recorded.get("large")) == 4_000_000
"""
    results = run_program(tmp_path, source)
    assert results.claims["application"].valid is True
    assert results.valid is True, results.why
