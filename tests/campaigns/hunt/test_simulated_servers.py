"""Hunts of real servers in the simulator: their search space, their replays and their outputs."""

import gc
import json
import subprocess
import sys
from collections import Counter
from concurrent.futures import Future
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.campaigns.engine import Executor
from harness.campaigns.hunt import campaign, page
from harness.campaigns.hunt.campaign import STATE, Hunt, HuntOptions, HuntState, Replayed, run_job
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.space import DEFAULT_TIME_LIMIT_S, can_simulate, could_simulate_binaries
from harness.campaigns.outcome import run_one
from harness.checkers.deadlines import Deadline
from harness.cli import run_command
from harness.cli.output.hunts import print_hunt
from harness.environments.simulated_servers import SimulatedServers
from harness.hunting import hunt_config_of
from harness.pipeline import load_checked_run
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.building.plan import ONE_CYCLE_S
from harness.spec import Spec
from targets.replicated.attached import RECONNECT_S
from tests.simulation.real_servers.binaries import VALKEY, binary_named
from tests.support.runs.hunts import (
    RecordingListener,
    SeedOnlyGenerator,
    default_outcome,
    print_verbosely,
    read_page_text,
)

TARGETS = ("redis", "sentinel", "cluster")


def generate(target: str, count: int, **fixed) -> list[Spec]:
    fixed = {"environment": "simulated", "binary": str(binary_named(VALKEY)), **fixed}
    generator = SpecGenerator(target, 1, fixed)
    return [generator.next() for _ in range(count)]


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize(
    ("server", "has_threads"), [("Redis 8.8.0", True), ("Valkey 9.1.0", False)]
)
def test_what_the_simulator_refuses_is_omitted_and_named(target, server, has_threads) -> None:
    hunting = hunt_config_of(target, server=server).simulated
    groups = [*hunting.trials, *hunting.variants]
    assert any("io-threads" in group.options for group in groups) == has_threads
    assert ("io-threads" in hunting.unsimulated.name) != has_threads
    assert "differential" in hunting.lacks
    assert "differential" in hunting.unsimulated.name
    assert not any("differential" in scenario.workloads for scenario in hunting.trials)


@pytest.mark.parametrize(
    ("server", "count"), [("Valkey 9.0.0", 1), ("Redis 8.4.0", 1), ("Redis 8.2.0", 0)]
)
def test_atomic_migrations_meet_failed_forks(server: str, count: int) -> None:
    scenarios = hunt_config_of("cluster", server=server).simulated.trials
    atomic = [each for each in scenarios if each.options.get("moves") == "atomic"]
    assert sum("lacks=forks" in each.nemesis for each in atomic) == count


@pytest.mark.real
@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize(("options", "timeout_s"), [({}, 60), ({"repl-timeout": "200"}, 200)])
def test_a_replica_can_replace_a_dead_link_before_the_deadline_for_recovery(
    target: str, options: dict[str, str], timeout_s: int, tmp_path: Path
) -> None:
    binary = str(binary_named(VALKEY))
    spec = Spec(target=target, environment="simulated", binary=binary, options=options)
    relinks_ms = assemble(spec, tmp_path).target.features.relinks_ms
    assert Deadline.for_recovery(None, relinks_ms).seconds >= timeout_s + RECONNECT_S


@pytest.mark.real
@pytest.mark.parametrize("target", TARGETS)
def test_every_scenario_can_be_planned(target: str, tmp_path: Path) -> None:
    binary = str(binary_named(VALKEY))
    for scenario in hunt_config_of(target, server="Valkey 9.1.0").simulated.trials:
        spec = Spec(
            target=target,
            environment="simulated",
            binary=binary,
            workload=scenario.workloads[0],
            concurrency=6,
            nodes=scenario.nodes,
            nemesis=scenario.nemesis,
            storm=scenario.storm,
            options=dict(scenario.options),
            **scenario.settings,
        )
        assert assemble(spec, tmp_path).plan.faults


@pytest.mark.real
def test_runs_vary_the_network_the_timeouts_and_the_topology() -> None:
    specs = generate("cluster", 20)
    latencies = {spec.env_options["latency"] for spec in specs}
    assert {".." in latency for latency in latencies} == {True, False}
    assert len({spec.env_options["jitter"] for spec in specs}) > 1
    assert {spec.env_options["short-reads"] for spec in specs} == {"no", "yes"}
    assert len({spec.options["cluster-node-timeout"] for spec in specs}) > 1
    assert {spec.options.get("shards", "3") for spec in specs} == {"1", "3"}
    assert (
        min(spec.time_limit_s for spec in specs)
        < ONE_CYCLE_S
        < max(spec.time_limit_s for spec in specs)
    )


@pytest.mark.real
def test_sentinel_runs_use_each_form_of_failover_that_the_server_has() -> None:
    modes = Counter(spec.options["failover"] for spec in generate("sentinel", 20))
    assert min(modes["forced"], modes["coordinated"]) >= 5
    dimensions = hunt_config_of("sentinel", server="Redis 8.8.0").simulated.dimensions
    assert not any("failover" in each.options for variants in dimensions for each in variants)


def test_a_replica_that_joins_a_shard_is_still_unsynchronized_at_the_next_fault() -> None:
    scenarios = hunt_config_of("cluster", server="Redis 8.8.0").simulated.trials
    joining = [s for s in scenarios if "move-replica" in s.nemesis or "membership" in s.nemesis]
    assert joining
    for scenario in joining:
        delay_s = float(scenario.options["repl-diskless-sync-delay"])
        assert delay_s > scenario.settings.get("interval_s", 0)


@pytest.mark.soak
@pytest.mark.real
def test_transactions_reach_every_shard_at_each_load(tmp_path: Path) -> None:
    """With fewer clients, many faults hit only empty shards, and their runs are unknown."""
    for spec in generate("cluster", 2, workload="list-append", nemesis="none", nodes=6):
        outcome = run_one(replace(spec, time_limit_s=1.0), tmp_path / str(spec.seed))
        operations = load_checked_run(Run(Path(outcome.folder))).recorded.table.examples()
        assert len({pair.outcome.node for pair in operations if pair.type == "ok"}) == 3


@pytest.mark.real
def test_the_users_choices_are_not_varied() -> None:
    given = {"env_options": {"latency": "2ms"}, "options": {"cluster-node-timeout": "900"}}
    for spec in generate("cluster", 8, nodes=6, **given):
        assert (spec.env_options["latency"], spec.options["cluster-node-timeout"]) == ("2ms", "900")
        assert (spec.nodes, spec.options.get("shards", "3")) == (6, "3")
    for spec in generate("cluster", 4, max_recovery_s=20.0):
        assert "latency" not in spec.env_options
        assert "cluster-node-timeout" not in spec.options
        assert spec.time_limit_s >= DEFAULT_TIME_LIMIT_S


@pytest.mark.real
def test_hunts_stay_in_real_time_and_suggest_the_simulator(tmp_path: Path, capsys) -> None:
    spec = Spec(target="sentinel", binary=str(binary_named(VALKEY)))
    assert not can_simulate(spec)
    print_hunt(HuntState(asked=HuntOptions(spec=spec, fixed=[], simulated=False)), tmp_path)
    assert "--env simulated" in " ".join(capsys.readouterr().out.split())
    assert not could_simulate_binaries(Spec(target="valkey", workload="differential"))
    assert not could_simulate_binaries(Spec(target="memorydb"))


class BinariesGenerator(SeedOnlyGenerator):
    simulates_binaries = True


@pytest.mark.parametrize("is_identical", [True, False])
def test_a_group_is_replayed_once_and_counts_in_any_case(is_identical, tmp_path, capsys) -> None:
    replays = []

    def submit(call) -> Future:
        future: Future = Future()
        if call.args[0] is campaign.replay_job:
            replays.append(call)
            future.set_result(Replayed(is_identical, cpu_s=1.0))
        else:
            future.set_result((default_outcome(call.args[1]), b""))
        return future

    state = HuntState(
        asked=HuntOptions(spec=Spec(), fixed=[], simulated=True, runs=9, shrinks=False)
    )
    for _ in range(2):  # the second hunt resumes the first
        hunt = Hunt(state, tmp_path, BinariesGenerator(), RecordingListener())
        state = hunt.run(Executor(submit, lambda: 1))
    assert len(replays) == 1
    assert [(group.times, group.replays) for group in state.groups] == [(3, is_identical)]
    assert state.exit_code == 1
    print_verbosely(state, tmp_path)
    page.write_page(state, tmp_path)
    for text in " ".join(capsys.readouterr().out.split()), read_page_text(tmp_path / page.PAGE):
        assert f"failing run was {'' if is_identical else 'not '}identical" in text


@pytest.mark.real
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # an escape abandons the clients
def test_an_escape_is_an_unknown_run(monkeypatch: pytest.MonkeyPatch) -> None:
    async def escape(self: SimulatedServers, process: str, **_) -> None:
        self.abort(process, "made an unknown system call")

    monkeypatch.setattr(SimulatedServers, "kill", escape)
    (spec,) = generate("redis", 1, nemesis="kill", time_limit_s=3.0)
    outcome, _ = run_job(spec)
    gc.collect()
    assert (outcome.verdict, outcome.violations, outcome.crashed) == ("unknown", [], False)
    assert "made an unknown system call" in outcome.error


@pytest.mark.real
@pytest.mark.soak
def test_a_finding_replays_and_has_a_minimized_regression_test(tmp_path, monkeypatch, capsys):
    binary_named(VALKEY)
    monkeypatch.chdir(tmp_path)
    plan = [  # a replica is promoted while the isolated primary still acknowledges writes
        {"at_s": 0.5, "fault": "partition-primary", "until_s": 2},
        {"at_s": 1.5, "fault": "failover", "until_s": 1.8},
    ]
    Path("loss.json").write_text(json.dumps(plan))
    line = (
        "hunt --target valkey --env simulated --workload set --plan loss.json --time-limit 2.5 "
        "--rate 20 --concurrency 3 --max-loss 0s --runs 1 --seed 1 --jobs 1"
    )
    assert run_command(line.split()) == 1
    assert "1 simulated run of Valkey 9.1" in capsys.readouterr().out
    folder = STATE.find("", Path("results"))
    group = STATE.read(folder).groups[0]
    assert (group.replays, group.shrunk) == (True, True)
    assert "Unmodified Valkey 9.1" in read_page_text(folder / page.PAGE)
    assert run_command(["replay", str(folder / group.folder / "shrunk")]) == 0
    (test,) = (folder / group.folder).glob("test_*.py")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", test], capture_output=True, text=True, check=False
    )
    assert "1 failed" in done.stdout
    assert "invalid" in done.stdout
