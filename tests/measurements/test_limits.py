"""Every workload with each limit that it accepts: a healthy server passes, an outage never does."""

import shlex
import sys
from typing import NamedTuple

import pytest

from harness import pipeline
from harness.errors import UsageError
from harness.history.record import Plan
from harness.registry import names
from harness.results import plan_run
from harness.spec import Spec
from tests.support.scripted_runs import fault


class Limit(NamedTuple):
    """The check that applies a limit, and a value in seconds that a healthy server meets."""

    check: str
    seconds: float


LIMITS = {
    "max_unavailable_s": Limit("availability", 0.2),
    "max_p99_s": Limit("performance", 0.09),
    "max_loss_s": Limit("loss", 1),
    "max_recovery_s": Limit("recovers", 5),
}
# `--max-degraded` concerns a provider's replicas after a requested failover, and no workload.
OTHER_LIMITS = {"max_degraded_s"}
WORKLOADS = names("harness.workloads")  # so that a new workload has all cases
REAL_TIME_ONLY = {"application", "differential"}
LOW, NORMAL = 5, 100
# Writes, runs a script that only reads, and blocks on an empty list.
APPLICATION = """
import contextlib, os, sys, time, redis
client, until = redis.Redis.from_url(os.environ["REDIS_URL"]), time.monotonic() + float(sys.argv[2])
while time.monotonic() < until:
    for command in ["INCR n"] * 9 + ["EVAL return(redis.call('EXISTS',KEYS[1])) 1 n"] * 2:
        with contextlib.suppress(redis.RedisError):
            client.execute_command(*command.split())
        time.sleep(1 / float(sys.argv[1]))
    with contextlib.suppress(redis.RedisError):
        client.blpop("empty", 0.3)
"""


class Scenario(NamedTuple):
    """A run for each workload.

    Attributes:
        limits: The limits to set, as far as the workload accepts them.
        options: Further fields of `Spec`.
        in_ci: The workloads that CI runs. The others run nightly.
        faults: The fault plan. With a fault, no limit may pass.
    """

    limits: dict[str, float]
    options: dict
    in_ci: tuple[str, ...]
    faults: tuple = ()


HEALTHY = {name: limit.seconds for name, limit in LIMITS.items()}
# The latencies of simulated servers are modelled, so they do not accept --max-p99.
SIMULATED = {name: seconds for name, seconds in HEALTHY.items() if name != "max_p99_s"}
REFUSING = {"min-replicas-to-write": "1", "min-replicas-max-lag": "1"}
SCENARIOS = {
    "low-rate": Scenario(SIMULATED, {"rate": LOW, "time_limit_s": 12}, ("blocking", "set")),
    "normal-rate": Scenario(SIMULATED, {"rate": NORMAL, "time_limit_s": 3}, ("list-append",)),
    "two-clients": Scenario(
        SIMULATED, {"rate": NORMAL, "time_limit_s": 6, "concurrency": 2}, ("blocking", "queue")
    ),
    # Beside CI's other tests, a real server's latency can exceed a limit.
    "real-time-low-rate": Scenario(
        HEALTHY, {"rate": LOW, "time_limit_s": 5, "environment": "local"}, ()
    ),
    "real-time-normal-rate": Scenario(
        HEALTHY, {"rate": NORMAL, "time_limit_s": 3, "environment": "local"}, ()
    ),
    # The isolated primary refuses writes from at most 2 s after the partition began.
    "refused-writes": Scenario(
        {"max_unavailable_s": 1.5},
        {"rate": 40, "time_limit_s": 8, "options": REFUSING},
        ("commands", "dialogues", "messages"),
        (fault("partition-primary", 1, 6),),
    ),
    "paused-server": Scenario(
        {"max_unavailable_s": 0.4},
        {"rate": 40, "time_limit_s": 3},
        ("queue",),
        (fault("pause", 1, 1.8, victim="n1"),),
    ),
}


def accepts(workload: str, limit: str) -> bool:
    program = {"application": "true"} if workload == "application" else {}
    try:
        Spec(target="redis", workload=workload, **program, **{limit: 1})
    except UsageError:
        return False
    return True


def cases():
    for name, scenario in SCENARIOS.items():
        for workload in WORKLOADS:
            is_real = workload in REAL_TIME_ONLY or "environment" in scenario.options
            marks = [pytest.mark.real]
            if not is_real:
                marks = [pytest.mark.system, pytest.mark.simulated_servers]
            marks += [] if workload in scenario.in_ci else [pytest.mark.soak]
            yield pytest.param(scenario, workload, marks=marks, id=f"{name}-{workload}")


def test_the_table_has_every_limit():
    limits = {f for f in Spec.__struct_fields__ if f.startswith("max_") and f.endswith("_s")}
    assert limits == LIMITS.keys() | OTHER_LIMITS


@pytest.mark.parametrize(("scenario", "workload"), [*cases()])
def test_a_limit_measures_the_server_and_not_the_workload(scenario, workload, tmp_path):
    limits = {name: value for name, value in scenario.limits.items() if accepts(workload, name)}
    environment = "local" if workload in REAL_TIME_ONLY else "simulated"
    fields = {"environment": environment, "seed": 1, **limits, **scenario.options}
    if workload == "application":
        fields.pop("concurrency", None)
        arguments = fields.pop("rate"), fields["time_limit_s"]
        fields["application"] = shlex.join(
            [sys.executable, "-c", APPLICATION, *map(str, arguments)]
        )
    spec = Spec(target="redis", workload=workload, **fields)
    run = plan_run(tmp_path, spec.directory_name)
    pipeline.execute(spec, run, plan=Plan(faults=scenario.faults))
    checks = pipeline.judge(run).results.claims

    for name in limits:
        is_recorded_loss = name == "max_loss_s" and workload == "application"
        check = checks["kept-writes" if is_recorded_loss else LIMITS[name].check]
        if scenario.faults:
            assert check.valid is not True, check.why
        elif name == "max_loss_s":  # only a fault can test it
            assert check.valid == "unknown", check.why
        elif spec.environment == "simulated":
            assert check.valid is True, check.why
        else:  # an overloaded machine makes a limit unknown
            assert check.valid is not False, check.why
            assert "known to have written" not in check.why
