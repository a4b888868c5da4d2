"""A simulated real server gets the same waits, probes and checks as a local one.

Each permitted difference is listed here with its reason.
"""

import re
from pathlib import Path

import pytest
import redis.asyncio

from harness import pipeline
from harness.cli.list_ import find_deployments
from harness.errors import UsageError
from harness.history.record import Plan
from harness.nemesis import catalogue
from harness.plugins.applications.faults.requirement import needs_application
from harness.registry import names
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.context import RunContext
from harness.running.events import PhaseBegan
from harness.running.phases import PHASES
from tests.conftest import ROOT
from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.runs import TOPOLOGIES, fault, spec_for
from tests.support.exploration import soak_except

ENVIRONMENTS = ("local", "simulated")
# The items that only one environment may have, by that environment.
RUN_DIFFERENCES = {
    "local": {"event StallsSeen": "virtual time has no scheduling delay to measure"},
    "simulated": dict.fromkeys(
        ("check global-invariants", "event ReplicationObserved"),
        "polls in real time are too irregular to show the order of the servers' states",
    )
    | dict.fromkeys(
        ("check persistence", "event FileReloaded"),
        "the reload replaces the data and may stop a server, which a user may want to inspect",
    ),
}
FAULT_DIFFERENCES = {
    "local": {"new-address": "a simulated machine keeps its address"},
    "simulated": {"lossy": "the local proxy forwards streams, so it cannot drop a packet"},
}
WORKLOAD_DIFFERENCES = {
    "local": {
        "application": "the user's program runs outside the simulation",
        "differential": "it starts further servers, outside the environment",
    },
    "simulated": {},
}
# The packages that decide what a run on Redis or Valkey does and checks.
SOURCES = (
    "harness/running",
    "harness/judging",
    "harness/checkers",
    "harness/account",
    "harness/nemesis",
    "harness/workloads",
    "harness/redis",
    "harness/plugins",
    "targets/replicated",
)
READERS_OF_SIMULATED = {
    "harness/account/replica_lag.py": "a real machine may stall between two polls",
    "harness/checkers/replication/failover_promises.py": "a real machine may delay the timers",
    "harness/judging/judge.py": "labels latencies as modelled",
    "harness/nemesis/availability.py": "words the reason why a fault is not available",
    "harness/nemesis/clock.py": "only the simulator can stop the CPU's counter",
    "harness/nemesis/damaged_node.py": "the times of files are real, and would differ in a replay",
    "harness/nemesis/move_slots.py": "thousands of empty slots would dominate the cost of the run",
    "harness/nemesis/user_command.py": "a user's command cannot reach a simulated server",
    "harness/redis/database.py": "only a simulation can observe global invariants",
    "harness/plugins/applications/background/daemon.py": "refuses the environment",
    "harness/plugins/fuzzers/differential/workload.py": "refuses the workload",
    "harness/running/building/follow_ups.py": "suggests commands, and changes nothing in the run",
    "harness/running/context.py": "virtual time has no scheduling delay to measure",
    "harness/running/execution/consent.py": "simulated servers always start empty",
    "harness/running/execution/driving.py": "waiting for a dead database costs no real time",
    "harness/running/execution/primaries.py": "endless polling would keep a stuck simulation alive",
    "harness/running/execution/record.py": "converts the times in the servers' logs",
    "harness/running/resolution/resolving.py": "concerns the deliberate bugs of Python models",
    "harness/running/resolution/rules.py": "refuses clients in other processes",
    "targets/replicated/base.py": "observes the states that `global-invariants` needs",
    "targets/replicated/command.py": "refuses --command",
    "targets/replicated/redis_model/target.py": "is a Python model",
    "targets/replicated/sentinel.py": "refuses HAProxy",
    "targets/replicated/vanilla.py": "sets a fixed password, and the settings of simulation.py",
}


def only_in(lists: dict[str, set[str]]) -> dict[str, set[str]]:
    local, simulated = (lists[name] for name in ENVIRONMENTS)
    assert local & simulated
    return {"local": local - simulated, "simulated": simulated - local}


def keys_of(differences: dict[str, dict[str, str]]) -> dict[str, set[str]]:
    return {environment: set(reasons) for environment, reasons in differences.items()}


def observe_run(target: str, environment: str, folder: Path) -> set[str]:
    """Return a run's checks, phases and kinds of events, and the commands that its servers saw."""
    seen = set()

    def note_phase(event: object) -> None:
        if isinstance(event, PhaseBegan):
            seen.add(f"phase {event.phase}: {re.sub(r'[0-9.]+', 'N', event.doing)}")

    async def note_commands(run: RunContext) -> None:
        for node in run.env.nodes:
            host, port = run.env.control_address(node)
            password = run.credentials.password
            async with redis.asyncio.Redis(host=host, port=port, password=password) as client:
                for name in await client.info("commandstats"):
                    seen.add(f"command {name.removeprefix('cmdstat_')}")

    spec = spec_for(binary_named(REDIS_7), target=target, environment=environment, overtime_s=30)
    plan = Plan(faults=(fault("slow", 0.5, 1),))
    run = Run(folder / environment)
    pipeline.execute(spec, run, plan=plan, listeners=[note_phase], phases=(*PHASES, note_commands))
    checked = pipeline.judge(run)
    seen |= {f"check {name}" for name in checked.results.claims}
    return seen | {f"event {type(event.what).__name__}" for event in checked.recorded.events}


@pytest.mark.real
@pytest.mark.parametrize("target", soak_except(TOPOLOGIES, "sentinel"))
def test_a_run_has_the_same_checks_phases_events_and_commands(target: str, tmp_path: Path) -> None:
    seen = {environment: observe_run(target, environment, tmp_path) for environment in ENVIRONMENTS}
    assert {each.split()[0] for each in seen["simulated"]} == {"check", "phase", "event", "command"}
    for environment, items in only_in(seen).items():
        assert items <= RUN_DIFFERENCES[environment].keys(), f"only in {environment}"


@pytest.mark.real
@pytest.mark.parametrize("target", TOPOLOGIES)
def test_the_same_faults_are_available(target: str) -> None:
    binary_named(REDIS_7)
    available = {
        env.name: {
            each.name
            for each in catalogue.all_faults()
            if not needs_application(each) and each.available(database, env) is None
        }
        for database, env in find_deployments(target)[0][target]
        if env.name in ENVIRONMENTS
    }
    assert only_in(available) == keys_of(FAULT_DIFFERENCES)


@pytest.mark.real
@pytest.mark.parametrize("target", TOPOLOGIES)
def test_the_same_workloads_are_available(target: str, tmp_path: Path) -> None:
    binary = binary_named(REDIS_7)

    def is_accepted(workload: str, environment: str) -> bool:
        spec = spec_for(binary, target=target, workload=workload, environment=environment)
        try:
            assemble(spec, tmp_path)
        except UsageError:
            return False
        return True

    available = {
        environment: {name for name in names("harness.workloads") if is_accepted(name, environment)}
        for environment in ENVIRONMENTS
    }
    assert only_in(available) == keys_of(WORKLOAD_DIFFERENCES)


def test_each_module_that_treats_virtual_time_specially_has_a_reason() -> None:
    """A branch that is meant for Python models must ask `runs_models` instead."""
    readers = {
        str(path.relative_to(ROOT))
        for package in SOURCES
        for path in (ROOT / package).rglob("*.py")
        if re.search(r"\.simulated\b", path.read_text(encoding="utf-8"))
    }
    assert readers == READERS_OF_SIMULATED.keys()
