"""A check about an event counts its occasions, and every output says when it had none."""

import shlex
import xml.etree.ElementTree as ET

import pytest

from harness.cli.commands import run_command
from harness.history.event_types.redundancy import RedundancySeen
from harness.history.events import StalePrimaryProbes
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from harness.plugins.applications.history.client_activity import QueueActivity
from harness.plugins.applications.history.lock_usage import LockUsage
from harness.plugins.applications.history.session_continuity import SessionContinuity
from harness.report.advice import next_step
from harness.report.pass_rule import describe_gate
from harness.results import Run
from harness.violations.checks import CHECKS
from tests.support.application.judged_runs import ApplicationRun, ClientRun, ns
from tests.support.health_runs import HealthRun, primaries
from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun
from tests.support.scripted_runs import fault, simulate

KILL_PRIMARY = ("kill", 1000, 5000, {"node": "n1", "was_primary": True})
KILL_REPLICA = ("kill", 1000, 5000, {"node": "n3", "was_primary": False})
FAILOVER = primaries((3000, "n2"))
QUEUE = QueueActivity(key="jobs", command="BLPOP", attempts=3, last=ns(39))


def database(*events, faults=(KILL_PRIMARY,), **options):
    return HealthRun(faults=faults, events=events, asked={"fails_over": True}, **options).finish()


def after_a_failover(occurs):
    events = [RedundancySeen(replicas=1), StalePrimaryProbes(asked=int(occurs), count=0, served=[])]
    return database(FAILOVER if occurs else primaries(), *events)


def after_a_requested_failover(occurs):
    effect = {"new_primary_ms": 2000}
    request = ("fo", 1000, 5000, {"requested": True, "command": "true", "effect": effect})
    events = FAILOVER if occurs else primaries(), RedundancySeen(replicas=1)
    return database(*events, faults=[request], fault_commands={"fo": "request=true"})


def after_a_restart(occurs):
    return database(primaries(), faults=[KILL_PRIMARY if occurs else KILL_REPLICA])


def restarted(run, occurs):
    run.event(61_900, primaries())
    run.fault("kill", 20_000, 21_000, node="n1" if occurs else "n3", was_primary=occurs)
    return run


def commits(occurs):
    run = RedisRun("list-append", consistency="read-committed")
    run.operation(10, "txn", [0, [["append", 0, 1]]])
    run.operation(61_001, "read", [0, [["r", 0, None]]], [0, [["r", 0, [1]]]])
    return restarted(run, occurs)


def confirmed_writes(occurs):
    run = RedisRun("wait")
    run.operation(10, "write", [0, 1], everywhere=True)
    run.operation(20, "read", [0, None], [0, 1])
    return restarted(run, occurs)


def expiring_keys(occurs):
    run = RedisRun("ttl")
    for key in range(5):
        run.operation(0, "set", [key, 100])
        run.operation(20, "read", [key, None], [key, key])
        if occurs:
            run.operation(500, "read", [key, None], [key, None])
    return run


def client_under_a_fault(occurs):
    run = ClientRun({"queues": [QUEUE]}, outage=(10, 11) if occurs else None)
    run.event(61_900, SessionContinuity())
    return run


def consumer(occurs):
    return ClientRun({"queues": [QUEUE] if occurs else []})


def lock_holder(occurs):
    return ClientRun({"locks": LockUsage(acquisitions=2, in_use=[(0, ns(20 if occurs else 5))])})


def client_in_a_failover(occurs):
    run = ClientRun()
    if occurs:
        run.fail_over(10_500)
    return run


def client_under_three_faults(occurs):
    run = client_under_a_fault(True)
    for at in (15_000, 20_000) if occurs else (15_000,):
        run.fault("partition", at, at + 1000, node="n1")
    return run


def library(occurs):
    run = ApplicationRun("counter", driver="redis-py")
    run.send(100, "INCRBY k 1", 1)
    calls = [DriverCall(0, ns(0.1), ["INCRBY", "k", "1"], ns(0.102), 1)]
    run.event(61_900, DriverCalled(calls=calls, until=ns(40), recovered=ns(20)))
    if occurs:
        run.fault("slow", 1000, 2000, node="n1")
    return run


RUNS = {
    "fails-over": after_a_failover,
    "one-primary": after_a_failover,
    "redundancy": after_a_requested_failover,
    "recovers": lambda occurs: database(faults=[KILL_REPLICA] if occurs else []),
    "loss": after_a_restart,
    "durable": commits,
    "waited": confirmed_writes,
    "kept-writes": client_in_a_failover,
    "ttl": expiring_keys,
    "callers": library,
    "stale-primary": client_in_a_failover,
    "two-holders": lock_holder,
    "connection-leak": client_under_three_faults,
    **dict.fromkeys(("stalled", "lost-items", "duplicate-deliveries"), consumer),
    **dict.fromkeys(("stuck", "resubscribed", "session-state", "sent-again"), client_under_a_fault),
}
# These checks cannot pass at all without their occasion.
UNKNOWN_WITHOUT = {"ttl", "redirections"}


def test_every_check_with_an_occasion_is_covered():
    assert {name for name, each in CHECKS.items() if each.occasion} == {*RUNS, "redirections"}


@pytest.mark.parametrize("name", RUNS)
def test_a_check_with_its_occasion(name):
    check = RUNS[name](True).judge().claims[name]
    assert (check.valid, check.occasion) == (True, CHECKS[name].occasion), check.why
    assert check.occasions >= 1
    assert "not tested" not in check.why + check.brief


@pytest.mark.parametrize("name", RUNS)
def test_a_check_without_its_occasion(name):
    results = RUNS[name](False).judge()
    check = results.claims[name]
    if name in UNKNOWN_WITHOUT:
        assert check.valid == "unknown"
        return
    clause = f"not tested: the run saw no {CHECKS[name].occasion}"
    assert (check.valid, check.occasions) == (True, 0), check.why
    assert check.why.startswith(clause)
    assert check.brief.startswith(clause)
    gated = results.with_gate([name])
    assert gated.exit_codes()[name] == UNKNOWN
    assert name == "fails-over" or f"{name} was {clause}" in describe_gate(gated, UNKNOWN)


@pytest.mark.simulated_servers
@pytest.mark.parametrize("occurs", [True, False])
def test_redirections_need_a_change_of_role(occurs, tmp_path):
    faults = [fault("failover", at, at + 0.5) for at in (1, 3, 5)] if occurs else []
    options = {"target": "redis", "workload": "blocking", "time_limit_s": 7, "rate": 20, "seed": 1}
    run = simulate(tmp_path, *faults, **options)
    check = run.results.claims["redirections"]
    assert (check.valid, bool(check.occasions)) == (True if occurs else "unknown", occurs)


@pytest.mark.parametrize(
    ("faults", "events", "code"),
    [
        ([KILL_PRIMARY], [FAILOVER], VALID),
        ([KILL_PRIMARY], [primaries((5001, "n2"))], UNKNOWN),  # only after the healing
        ([KILL_PRIMARY, ("failover", 2000, 4000)], [FAILOVER], UNKNOWN),  # on request
        ([KILL_REPLICA], [primaries()], UNKNOWN),
        ([], [primaries()], UNKNOWN),
    ],
)
def test_the_gate_needs_an_automatic_failover(faults, events, code):
    results = database(*events, faults=faults).judge()
    assert results.exit_codes()["fails-over"] == VALID
    gated = results.with_gate(["fails-over"])
    assert gated.exit_codes()["fails-over"] == code
    assert ("kill:victim=primary" in gated.gated_claims["fails-over"].why) is (code == UNKNOWN)


def test_a_tolerated_loss_has_tested_the_check():
    run = HealthRun(events=[primaries()], max_loss_s=60)
    run.write(1000)
    run.elements.pop()
    run.write(2000)
    assert not run.finish().judge().claims["loss"].is_untested


SENTINEL = ["run", "--target", "sentinel", "--env", "simulated", "--rate", "30", "--seed", "1"]
DURABLE = ["--option", "appendonly=yes", "--option", "appendfsync=always"]


@pytest.mark.system
@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    ("options", "code"),
    [
        (["--nemesis", "kill:victim=primary"], 0),
        (["--nemesis", "kill:victim=primary", "--option", "replica-priority=0"], 1),
        (["--nemesis", "kill:victim=primary", "--overtime", "2"], 2),
        (["--nemesis", "kill:victim=replica"], 2),
    ],
)
def test_overtime_provokes_the_failover_of_a_gate(options, code, tmp_path):
    short = ["--time-limit", "4", "--hold", "0.3", "--gate", "fails-over"]
    assert run_command([*SENTINEL, *DURABLE, *options, *short, "--results", str(tmp_path)]) == code


@pytest.mark.system
def test_every_output_says_that_a_check_was_not_tested(tmp_path, capsys):
    def run(folder, nemesis, code):
        arguments = ["run", "--target", "redis-model", "--env", "simulated", "--workload", "set"]
        arguments += ["--nemesis", nemesis, "--time-limit", "3", "--rate", "100", "--seed", "1"]
        arguments += ["--gate", "loss", "--results", str(tmp_path / folder), *DURABLE]
        outputs = [
            "--junit",
            str(tmp_path / "junit.xml"),
            "--summary",
            str(tmp_path / folder) + ".md",
        ]
        assert run_command([*arguments, *outputs]) == code
        return capsys.readouterr().out

    assert "not tested: the run" not in run("before", "kill:victim=primary", 0)
    log, clause = run("after", "slow", 2), "not tested: the run saw no failover or restart"
    assert f"loss was {clause}" in log
    assert f"loss: {clause}" in log
    assert "Not tested: loss" in (tmp_path / "after.md").read_text()
    assert clause in (tmp_path / "after/latest/report.html").read_text()
    (unknown,) = ET.parse(tmp_path / "junit.xml").findall(".//testcase[@name='loss']/*[@message]")
    assert clause in unknown.get("message")
    assert run_command(["compare", str(tmp_path / "before"), str(tmp_path / "after")]) == 1
    assert "loss is no longer tested" in capsys.readouterr().out
    after = Run(tmp_path / "after/latest")
    command = shlex.split(next_step(after.read_record(), after.read_results()).command)
    run_command([*command[1:], "--time-limit", "3", "--results", str(tmp_path / "advised")])
    assert Run(tmp_path / "advised/latest").read_results().claims["loss"].occasions != 0
