"""An application that must pass keeps running after the faults, so that a stall can be proven."""

import asyncio
import shlex
import sys
import time
from types import SimpleNamespace

import pytest

import harness
from harness import pipeline
from harness.environments.protocol import TrafficCounts
from harness.history.events import Healed, Settled
from harness.history.record import Plan, PlannedFault
from harness.plugins.applications.running import phase
from harness.spec import Spec

OBSERVATION_S = 0.1
# After its first lost connection, the program stops consuming and only produces.
DEAD_WORKER = """
import os, time, redis

client = redis.Redis.from_url(os.environ["REDIS_URL"])
server = client.info()["run_id"]
while True:
    time.sleep(0.05)
    try:
        client.rpush("jobs", "job")
        if client.info()["run_id"] == server:
            client.lpop("jobs")
    except redis.RedisError:
        pass
"""


def run_service(monkeypatch, spec, *, injects=True, heal_error=None):
    """Run a program that never exits. Return the times at which it was healed and stopped."""
    times = {}

    async def program():
        try:
            await asyncio.Event().wait()
        finally:
            times["stopped"] = time.monotonic()

    async def heard():
        return TrafficCounts(commands=1, writes=1)

    async def inject(*_):
        return injects

    async def heal_once(_):
        if heal_error is not None:
            raise heal_error
        await asyncio.sleep(OBSERVATION_S)
        times["healed"] = time.monotonic()

    for name, value in (
        ("inject", inject),
        ("heal_once", heal_once),
        ("OBSERVATION_S", OBSERVATION_S),
        ("report_progress", lambda *_: asyncio.sleep(0)),
    ):
        monkeypatch.setattr(phase, name, value)
    run = SimpleNamespace(
        spec=spec,
        faults=(),
        now=time.monotonic_ns,
        begin=lambda *_: None,
        tell=print,
        parts=SimpleNamespace(plan=Plan(), has_generated_plan=False),
    )
    env, service = SimpleNamespace(heard=heard), SimpleNamespace(run=program)
    asyncio.run(phase._ApplicationRun(run, env, service).run())
    return times


@pytest.mark.parametrize("must_pass", [False, True])
@pytest.mark.parametrize("length", ["repeat_s", "time_limit_s"])
@pytest.mark.parametrize("injects", [False, True])
def test_only_a_service_that_must_pass_is_observed_after_a_fault(
    monkeypatch, must_pass, length, injects
):
    spec = Spec(application="app", application_must_pass=must_pass, **{length: 0.1})
    times = run_service(monkeypatch, spec, injects=injects)
    if must_pass and injects and length == "repeat_s":
        assert times["stopped"] - times["healed"] >= OBSERVATION_S
    else:
        assert list(times) == ["stopped"]


def test_error_while_healing_stops_the_program(monkeypatch):
    spec = Spec(application="app", application_must_pass=True, repeat_s=0.1)
    with pytest.raises(OSError, match="cannot heal"):
        run_service(monkeypatch, spec, heal_error=OSError("cannot heal"))


def run_program(spec, *, first_write_s, exits):
    """Run a program that reads at once, and writes later. Return the duration of the phase."""
    began = time.monotonic()

    async def program():
        await asyncio.sleep(0.01 if exits else 3600)
        return 0

    async def heard():
        return TrafficCounts(commands=1, writes=int(time.monotonic() - began >= first_write_s))

    run = SimpleNamespace(
        spec=spec,
        faults=(),
        now=time.monotonic_ns,
        tell=print,
        parts=SimpleNamespace(plan=Plan(), has_generated_plan=False),
    )
    env, service = SimpleNamespace(heard=heard), SimpleNamespace(run=program, output_tail=list)
    asyncio.run(phase._ApplicationRun(run, env, service).run())
    return time.monotonic() - began


@pytest.mark.parametrize(
    ("length", "first_write_s", "exits", "startup_s", "least_s"),
    [
        pytest.param("repeat_s", 0.2, False, 3600, 0.3, id="for-counts-from-the-first-write"),
        pytest.param(
            "repeat_s", 3600, False, 0.2, 0.2, id="a-service-that-never-writes-is-stopped"
        ),
        pytest.param("repeat_s", 3600, True, 3600, 0.1, id="a-reader-is-not-repeated-beyond-for"),
        pytest.param("time_limit_s", 3600, False, 3600, 0.1, id="a-time-limit-is-a-deadline"),
    ],
)
def test_the_wait_for_the_first_write(
    monkeypatch, length, first_write_s, exits, startup_s, least_s
):
    """A phase that waits for too long fails with the test's timeout."""
    monkeypatch.setattr(phase, "STARTUP_S", startup_s)
    monkeypatch.setattr(phase, "inject", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(phase, "report_progress", lambda *_: asyncio.sleep(0))
    spec = Spec(application="app", **{length: 0.1})
    assert run_program(spec, first_write_s=first_write_s, exits=exits) >= least_s


@pytest.mark.real
def test_worker_that_dies_in_the_last_fault_fails(redis_server, tmp_path):
    spec = Spec(
        application=shlex.join([sys.executable, "-c", DEAD_WORKER]),
        application_must_pass=True,
        repeat_s=2,
        nodes=1,
        options={"appendonly": "yes", "appendfsync": "always"},
    )
    kill = PlannedFault(at_s=1, until_s=2, fault="kill", arguments={"victim": "primary"})
    run = harness.plan_run(tmp_path, "dead-worker")
    results = pipeline.run(spec, run, plan=Plan(faults=[kill]))
    # The program also loses a job if the kill falls between the logging of an LPOP and its reply.
    failed = set(results.application.checks) - {"lost-items"}
    assert (results.valid, failed, results.exit_code) == (True, {"stalled"}, 1)
    events = pipeline.load_checked_run(run).recorded.events
    assert (len(events.of(Healed)), len(events.of(Settled))) == (1, 1)


@pytest.mark.parametrize(("gate", "is_observed"), [("stalled", True), ("linearizable", False)])
def test_a_gate_on_a_client_side_check_adds_the_observation(monkeypatch, gate, is_observed):
    times = run_service(monkeypatch, Spec(application="app", gate=(gate,), repeat_s=0.1))
    assert ("healed" in times) is is_observed


def test_the_observation_outlasts_the_users_deadline(monkeypatch):
    monkeypatch.setattr("harness.checkers.deadlines.OBSERVATION_MARGIN_S", 0.05)
    spec = Spec(application="app", application_must_pass=True, repeat_s=0.1, max_recovery_s=0.3)
    times = run_service(monkeypatch, spec)
    assert times["stopped"] - times["healed"] > 0.3
