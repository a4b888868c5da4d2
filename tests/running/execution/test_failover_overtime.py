"""A run in which a primary was down continues until a failover occurs or is overdue."""

from types import SimpleNamespace

import pytest

from harness.campaigns.replay import replay
from harness.cli.commands import run_command
from harness.history.events import FaultBegan, FaultEnded, operations
from harness.nemesis import catalogue
from harness.results import Run
from harness.running.execution.failover_overtime import FailoverGoal
from tests.support.exploration import soak
from tests.support.history_builders import MS
from tests.support.replicated_runs import change, replicated_run

APPLICATION = """sh -c 'redis-cli -u "$REDIS_URL" set k v; sleep 0.2'"""
KILL = ("kill", 1000, 5000)


@pytest.mark.parametrize(
    ("faults", "at", "is_automatic"),
    [
        pytest.param([KILL], 2000, True, id="during a fault"),
        pytest.param([KILL], 999, False, id="before the fault"),
        pytest.param([KILL], 5001, False, id="after healing"),
        pytest.param([("failover", 1900, 2100)], 2000, False, id="requested"),
        pytest.param([KILL, ("failover", 1900, 2100)], 2000, False, id="requested during a fault"),
        pytest.param([KILL, ("failover", 1100, 1900)], 2000, True, id="after an earlier request"),
    ],
)
def test_the_goal_and_the_check_count_the_same_failovers(faults, at, is_automatic):
    routes = SimpleNamespace(changes=[(0, "s1", "n1"), (at * MS, "s1", "n2")])
    kinds = [catalogue.fault(kind) for kind, _, _ in faults]
    goal = FailoverGoal(SimpleNamespace(faults=kinds, primaries=routes))
    run = replicated_run(primaries=((0, "n1"), (at, "n2")))
    change(run, "asked", fails_over=True)
    for number, (kind, began, healed) in enumerate(faults):
        run.fault(kind, began, healed, node="n1")
        ended = FaultEnded(fault=kind, number=number)
        for time, event in ((began, FaultBegan(fault=kind, number=number)), (healed, ended)):
            for op in operations(event, None, 0, time * MS):
                goal.update(op)
    assert goal.is_reached == is_automatic
    assert run.judge().claims["fails-over"].occasions == int(is_automatic)


def short_run(folder, options):
    """Simulate real servers under faults that end long before a failover is due."""
    command = "run --env simulated --workload set --rate 10 --seed 1 --time-limit 3 --hold 0.4"
    command += f" --option appendonly=yes --option appendfsync=always {options}"
    run_command([*command.split(), "--results", str(folder)])
    return Run(folder / "latest")


@pytest.mark.system
@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    ("target", "nemesis", "obstacle"),
    [
        ("sentinel", "kill:victim=primary", "replica-priority=0"),
        soak("sentinel", "power:victim=primary", "quorum=3"),
        soak("sentinel", "partition-primary", "quorum=3"),
        soak("cluster", "pause:victim=primary", "cluster-replica-no-failover=yes"),
    ],
)
def test_a_blocked_failover_fails_a_plain_run(tmp_path, target, nemesis, obstacle):
    options = f"--target {target} --nemesis {nemesis}"
    blocked = short_run(tmp_path / "blocked", f"{options} --option {obstacle}")
    results = blocked.read_results()
    assert (results.exit_code, results.claims["fails-over"].valid) == (1, False)
    assert len(blocked.read_record().overtime_faults) == 1

    healthy = short_run(tmp_path / "healthy", options)
    check = healthy.read_results().claims["fails-over"]
    assert (check.valid, check.occasions) == (True, 1)
    (added,) = healthy.read_record().overtime_faults
    assert added.until_s - added.at_s < 9  # it ends soon after the failover


@pytest.mark.system
@pytest.mark.simulated_servers
@pytest.mark.parametrize(("priority", "code"), [(0, 2), (100, 0)])
def test_a_blocked_failover_does_not_pass_without_the_extra_fault(tmp_path, priority, code):
    options = "--target sentinel --nemesis kill:victim=primary --overtime 0.1 --time-limit 6"
    run = short_run(tmp_path, f"{options} --hold 3 --rate 30 --option replica-priority={priority}")
    assert run.read_results().exit_code == code


@pytest.mark.system
@pytest.mark.simulated_servers
def test_an_extended_run_is_valid_and_replays(tmp_path):
    run = short_run(tmp_path, "--target sentinel --nemesis kill:victim=primary")
    assert run.read_record().overtime_faults
    assert run.read_results().exit_code == 0
    assert replay(run).identical


@pytest.mark.system
@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    "faults",
    ["kill:victim=replica", "kill:victim=all", "kill:victim=primary --hold 4 --time-limit 15"],
)
def test_a_run_that_needs_no_further_failover_gets_no_longer(tmp_path, faults):
    run = short_run(tmp_path, f"--target sentinel --nemesis {faults}")
    assert (run.read_results().exit_code, run.read_record().extended_to_s) == (0, None)


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.parametrize(("priority", "valid"), [(0, False), (100, True)])
@pytest.mark.parametrize(
    "clients",
    [
        ["--application", APPLICATION, "--for", "3s"],
        ["--driver", "redis-py", "--workload", "cache", "--time-limit", "3"],
        ["--client-processes", "2", "--workload", "set", "--rate", "50", "--time-limit", "3"],
    ],
    ids=lambda options: options[0],
)
def test_other_kinds_of_clients_are_extended_too(tmp_path, clients, priority, valid):
    command = "run --target sentinel --nemesis kill:victim=primary --hold 0.4 --seed 1"
    command += f" --option replica-priority={priority} --results {tmp_path}"
    run_command([*command.split(), *clients])
    check = Run(tmp_path / "latest").read_results().claims["fails-over"]
    assert (check.valid, check.occasions) == (valid, int(valid)), check.why
