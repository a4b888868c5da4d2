"""End-to-end simulated runs of `redis-model`, including the writes that it retains and loses."""

import asyncio
import gc
import json
from pathlib import Path

import pytest

from harness import pipeline
from harness.checkers.datatypes.set import (
    ELEMENT_DUPLICATED,
    ELEMENT_LOST,
    ELEMENT_NEVER_ADDED,
    FAILED_ADD_VISIBLE,
)
from harness.cli import run_command
from harness.db import TargetOptions
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated import SimulatedEnvironment
from harness.errors import UsageError
from harness.history import read_history
from harness.history.events import FaultBegan, FaultEnded
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.nemesis import catalogue
from harness.pipeline import execute
from harness.points import collect_marks
from harness.results import Run, plan_run
from harness.running.building.assembly import assemble
from harness.running.resolution.resolving import resolved
from harness.simulation.world import World
from harness.spec import Spec
from targets.replicated.redis_model.target import RedisModel
from tests.support.anomaly_scenarios import ANOMALY_SCENARIOS, AnomalyScenario, run_anomaly_scenario
from tests.support.exploration import seeds
from tests.support.fault_plans import LOSSY_FAILOVER

WORKLOADS = ["register", "wait", "replica-reads", "set", "counter"]
DURABLE = {"appendonly": "yes", "appendfsync": "always"}


def run_and_check(folder: Path, *, plan: Plan | None = None, **spec_fields) -> tuple[Results, Run]:
    spec_fields.setdefault("seed", 1)
    spec_fields.setdefault("rate", 100)
    spec = Spec(target="redis-model", environment="simulated", **spec_fields)
    planned_run = plan_run(folder / "results", spec.directory_name)
    execute(spec, planned_run, plan=plan)
    return pipeline.judge(planned_run).results, planned_run


def run_lossy_failover(folder: Path, workload: str, seed: int) -> Results:
    with collect_marks() as reached:
        results, _ = run_and_check(
            folder, workload=workload, plan=LOSSY_FAILOVER, time_limit_s=4, seed=seed
        )
    assert "a replica was promoted that faults separated from its primary" in reached
    return results


@pytest.mark.system
@pytest.mark.parametrize("story", ANOMALY_SCENARIOS, ids=lambda s: s.__name__)
def test_model_reproduces_the_anomalies_of_real_servers(
    tmp_path: Path, story: AnomalyScenario
) -> None:
    env = SimulatedEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))
    env.run(run_anomaly_scenario(env, RedisModel(env, TargetOptions(timeout_s=5.0)), story))


@pytest.mark.system
@pytest.mark.parametrize("workload", WORKLOADS)
def test_without_faults_every_workload_is_valid(tmp_path: Path, workload: str) -> None:
    results, folder = run_and_check(tmp_path, workload=workload, time_limit_s=2)
    assert results.valid is True, results.why
    assert results.claims["coverage"].evidence["unclassified_errors"] == 0
    assert folder.report.exists() is False


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_wait_with_partition_and_failover_finds_the_anomaly(tmp_path: Path, seed: int) -> None:
    results = run_lossy_failover(tmp_path, "wait", seed)
    assert results.valid is False, results.why
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why
    witness = results.claims["linearizable"].evidence["witnesses"][0]
    reads = [o for o in witness["operations"] if o["f"] == "read"]
    assert len({o["node"] for o in reads}) > 1, "the counterexample must read from both primaries"


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_lost_writes_and_stale_reads_are_found(tmp_path: Path, seed: int) -> None:
    results = run_lossy_failover(tmp_path, "set", seed)
    evidence = results.claims["set"].evidence
    assert results.valid is False
    assert 0 < evidence["lost"] < evidence["acknowledged"]
    assert ELEMENT_LOST in evidence["violations"]
    assert (
        not {ELEMENT_NEVER_ADDED, FAILED_ADD_VISIBLE, ELEMENT_DUPLICATED}
        & evidence["violations"].keys()
    )
    partition = Plan(faults=LOSSY_FAILOVER.faults[:1])
    results, _ = run_and_check(
        tmp_path, workload="replica-reads", plan=partition, time_limit_s=3, seed=seed
    )
    assert results.valid is True, results.why
    assert max(node["ms"]["max"] for node in results.claims["staleness"].evidence.values()) > 500
    results = run_lossy_failover(tmp_path, "replica-reads", seed)
    assert results.claims["seen-then-gone"].evidence["gone"] > 0
    assert results.claims["converged"].valid is True, results.claims["converged"].why


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    "fault",
    [
        "slow",
        "lossy",
        "clock-drift",
        "clock-jump",
        "kill",
        "pause",
        "restart",
        "power",
        "power-all",
        "partition-client",
        "partition-one-way",
    ],
)
def test_every_fault_has_an_effect_and_a_durable_primary_loses_nothing(
    tmp_path: Path, fault: str, seed: int
) -> None:
    workload = "ttl" if fault.startswith("clock") else "set"  # clocks affect expiry only
    plan = Plan(faults=(PlannedFault(at_s=0.7, fault=fault, until_s=1.7),))
    results, folder = run_and_check(
        tmp_path, workload=workload, plan=plan, time_limit_s=3, seed=seed, options=DURABLE
    )
    assert results.valid is True, results.why
    assert results.claims["coverage"].evidence["faults"][fault]["effective"] >= 1
    history, _ = read_history(folder.history)
    assert history[-1].f == "end"


@pytest.mark.system
def test_clock_faults_do_not_undo_each_other(tmp_path: Path) -> None:
    victim = {"victim": "primary"}
    plan = Plan(
        faults=(
            PlannedFault(at_s=0.5, fault="clock-drift", until_s=2, arguments=victim),
            PlannedFault(at_s=1, fault="clock-jump", until_s=2, arguments=victim | {"ms": 5000}),
        )
    )
    results, folder = run_and_check(tmp_path, workload="ttl", plan=plan, time_limit_s=4)
    assert results.valid is True, results.why
    events = Recorded(read_history(folder.history)[0]).events
    requested_ms = [
        e.what.did["clock_ms"] for e in events.of(FaultBegan) if e.what.fault == "clock-jump"
    ]
    ended = events.of(FaultEnded)
    assert requested_ms
    assert [
        e.what.effect["ahead_ms"] for e in ended if e.what.fault == "clock-jump"
    ] == requested_ms
    drifts = [e.what.effect["ahead_ms"] for e in ended if e.what.fault == "clock-drift"]
    assert drifts
    assert all(abs(ahead) < 1000 for ahead in drifts), "a jump must not be measured as drift"


@pytest.mark.parametrize("workload", ["set", "register"])
def test_faults_that_nothing_depends_on_are_refused(tmp_path: Path, workload: str) -> None:
    with pytest.raises(UsageError, match="cannot cause a violation"):
        run_and_check(tmp_path, workload=workload, nemesis="clock-drift,clock-jump")


@pytest.mark.system
def test_a_power_loss_loses_unsynced_writes_and_a_kill_does_not(tmp_path: Path) -> None:
    options = {"appendonly": "yes", "appendfsync": "no"}
    spec_fields = {"workload": "set", "time_limit_s": 2, "options": options}
    kill = PlannedFault(at_s=1, fault="kill", until_s=1.3, arguments={"victim": "primary"})
    killed, _ = run_and_check(tmp_path, plan=Plan(faults=(kill,)), **spec_fields)
    assert killed.valid is True, killed.why
    power = PlannedFault(at_s=1, fault="power-all", until_s=1.3)
    powerless, _ = run_and_check(tmp_path, plan=Plan(faults=(power,)), **spec_fields)
    assert powerless.claims["set"].evidence["lost"] > 0


@pytest.mark.system
def test_time_is_virtual_and_nodes_log_their_roles(tmp_path: Path) -> None:
    _, folder = run_and_check(tmp_path, workload="set", time_limit_s=600, rate=0.2, nodes=2)
    history, _ = read_history(folder.history)
    assert 590e9 <= history[-1].time < 610e9
    assert "role: primary" in (folder.path / "logs/n1/n1.log").read_text()
    assert "role: replica of n1" in (folder.path / "logs/n2/n2.log").read_text()


@pytest.mark.system
def test_node_that_crashes_makes_the_run_unknown(tmp_path: Path) -> None:
    class Fragile(RedisModel):
        def spec(self, node: str):
            original = super().spec(node)
            main = original.main
            assert main is not None

            async def main_that_crashes(host) -> None:
                async with asyncio.timeout(3 if host.name == "n3" else None):
                    await main(host)

            return type(original)(name=node, node=node, main=main_that_crashes)

    import sys

    sys.modules["fragile"] = type(sys)("fragile")
    sys.modules["fragile"].Fragile = Fragile  # type: ignore[attr-defined]
    spec = Spec(
        target="fragile:Fragile", environment="simulated", workload="set", time_limit_s=4, rate=50
    )
    planned_run = plan_run(tmp_path, spec.directory_name)
    execute(spec, planned_run)
    results = pipeline.judge(planned_run).results
    assert results.valid == "unknown"
    assert Reason.SERVER_ERROR in results.claims["coverage"].reasons
    assert results.why.count("n3 exited unexpectedly with code 1") == 1
    assert "n3 logged 'Traceback" in results.why


def test_external_programs_cannot_run_among_simulated_models(tmp_path: Path) -> None:
    env = SimulatedEnvironment(EnvironmentOptions(nodes=1, run_dir=tmp_path))
    target = RedisModel(env, TargetOptions())
    program = type(target.spec("n1"))(name="n1", node="n1", argv=["true"])

    async def main() -> None:
        with pytest.raises(UsageError, match="is an external program"):
            await env.start(program)
        nonsense = type(program)(name="n1", node="n1", main=lambda host: None)
        with pytest.raises(UsageError, match="must be an async function"):
            await env.start(nonsense)

    env.run(main())


def test_options_that_the_model_does_not_know_are_refused(tmp_path: Path) -> None:
    def usage_error(**spec_fields) -> str:
        with pytest.raises(UsageError) as e:
            execute(
                Spec(target="redis-model", environment="simulated", **spec_fields),
                Run(tmp_path / "run"),
            )
        return str(e.value)

    assert "--option maxmemory: unknown option for redis-model" in usage_error(
        options={"maxmemory": "1"}
    )
    assert "--option appendfsync=often: expected always" in usage_error(
        options={"appendfsync": "often"}
    )
    assert "--binary" in usage_error(binary="/bin/true")


def run_simulated_command(*arguments: str) -> int:
    return run_command(["run", "--env", "simulated", "--target", "redis-model", *arguments])


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["--port", "7000"], "--port does not apply to --env simulated"),
        (["--user", "me"], "--user applies only to servers that are already running"),
        (["--nodes", "h:1"], "--nodes h:1: --env simulated starts its own nodes"),
        (["--password", "x"], "--password is not supported by target redis-model"),
        (["--nemesis", "flood"], "unknown fault 'flood'"),
    ],
)
def test_usage_error_is_reported_in_one_line(words, reason, tmp_path, capsys) -> None:
    assert run_simulated_command("--results", str(tmp_path / "r"), *words) == 254
    err = capsys.readouterr().err
    assert reason in err
    assert err.count("\n") == 1


def test_fault_that_the_local_environment_lacks_is_rejected(tmp_path, capsys) -> None:
    expected = "inject packet loss; the fault is available with --env docker, netns, "
    code = run_command(
        ["run", "--target", "redis-model", "--nemesis", "lossy", "--results", str(tmp_path / "r")]
    )
    assert code == 254
    assert expected in capsys.readouterr().err


def test_trace_is_refused_outside_of_simulated_runs(tmp_path, capsys) -> None:
    assert run_command(["run", "--trace", "--results", str(tmp_path / "r")]) == 254
    assert "--trace requires --env simulated" in capsys.readouterr().err


# --- Settings that the seed chooses


def randomized_spec(seed: int, **spec_fields) -> Spec:
    return resolved(
        Spec(target="redis-model", environment="simulated", nemesis="all", seed=seed, **spec_fields)
    )


def planned_fault_kinds(seed: int, tmp_path: Path, **spec_fields) -> list[str]:
    return assemble(randomized_spec(seed, **spec_fields), tmp_path).plan.kinds


@pytest.mark.slow
def test_seeds_generate_different_settings_and_every_kind_of_fault(tmp_path: Path) -> None:
    specs = [randomized_spec(seed) for seed in range(300)]
    assert len({(spec.nodes, spec.world) for spec in specs}) > 290
    assert len({spec.nodes for spec in specs}) >= 5
    plans = [planned_fault_kinds(seed, tmp_path) for seed in range(100)]
    possible = {f.name for f in catalogue.all_faults() if f.traits.in_all} - {
        "wipe",
        "damage",
        "upgrade",
        "pause-lease",
        "split-and-kill",
        "membership",
        "move-slots",
        "move-and-kill",
        "delete-pod",
        "evict",
    }
    assert {kind for plan in plans for kind in plan} == possible
    assert any(len(plan) == 1 for plan in plans)
    assert any(len(plan) > 5 for plan in plans)


@pytest.mark.system
def test_random_settings_are_in_the_record_but_not_in_the_command(tmp_path: Path) -> None:
    results, folder = run_and_check(tmp_path, workload="set", nemesis="all", time_limit_s=3, seed=5)
    test = json.loads(folder.test.read_text())
    assert test["spec"]["world"]["drawn"] == ["nodes"]
    assert test["spec"]["nodes"] == len(list((folder.path / "logs").iterdir()))
    assert "--nodes" not in test["command"]
    assert "--interval" not in test["command"]
    assert test["faults"]
    assert set(test["faults"]) == {fault["fault"] for fault in test["plan"]}
    assert results.claims["coverage"].evidence["faults"].keys() == set(test["faults"])


@pytest.mark.parametrize("seed", seeds(15))
def test_random_faults_suit_the_number_of_nodes(seed: int, tmp_path: Path) -> None:
    plan = planned_fault_kinds(seed, tmp_path, time_limit_s=10.0, nodes=1)
    assert "failover" not in plan
    assert set(plan) - {"clock-drift", "clock-jump"}, "clock faults alone would be harmless"
    spec = randomized_spec(seed, time_limit_s=10.0)
    assert spec.nodes is not None
    assert spec.nodes >= 2, "WAIT needs a replica"


def test_explicit_settings_are_not_randomized() -> None:
    spec = randomized_spec(0, nodes=2, interval_s=0.7)
    assert (spec.nodes, spec.interval_s) == (2, 0.7)
    assert "--nodes 2" in spec.command()
    assert "--interval 0.7" in spec.command()


@pytest.mark.system
def test_read_ratio_follows_the_simulator_configuration(tmp_path: Path) -> None:
    shares = []
    for seed in (1, 2, 3, 4):
        _, folder = run_and_check(
            tmp_path, workload="set", nemesis="all", time_limit_s=2, seed=seed
        )
        history, _ = read_history(folder.history)
        invoked = [op.f for op in history if op.type == "invoke" and op.process != "nemesis"]
        wanted = json.loads(folder.test.read_text())["spec"]["world"]["reads_percent"]
        share = 100 * (invoked.count("read") + invoked.count("contains")) / len(invoked)
        assert abs(share - wanted) < 12
        shares.append(wanted)
    assert len(set(shares)) > 1


@pytest.mark.system
def test_report_of_a_simulated_run_shows_replay_command_and_random_settings(tmp_path: Path) -> None:
    code = run_simulated_command(
        "--nemesis",
        "all",
        "--seed",
        "4",
        "--time-limit",
        "2",
        "--rate",
        "50",
        "--workload",
        "set",
        "--results",
        str(tmp_path),
    )
    assert code in (0, 1, 2)
    page = (tmp_path / "latest" / "report.html").read_text()
    assert "harness replay" in page
    assert "parameters chosen by the seed" in page
    assert "client hosts" in page
    assert "Real servers are not deterministic" not in page


def test_run_uses_the_randomly_chosen_settings(tmp_path: Path) -> None:
    for seed in (1, 2, 3):
        assembled = assemble(randomized_spec(seed), tmp_path / "run")
        world, env = assembled.spec.world, assembled.env
        assert world is not None
        assert isinstance(env, SimulatedEnvironment)
        assert env.world.seed == str(seed)
        assert env.world.service_ns == world.service_ns
        assert len(env.client_hosts) == world.client_hosts
        link = env.world.network.link("n1", "n2")
        assert link.bytes_per_s == world.bytes_per_s
        assert len(env.nodes) == assembled.spec.nodes
    worlds = [randomized_spec(seed).world for seed in range(100)]
    for field in ("reads_percent", "client_hosts", "service_ns", "high_ns"):
        assert len({getattr(world, field) for world in worlds}) >= 4, field


@pytest.mark.system
def test_latest_link_points_to_the_newest_run_and_replaces_no_user_file(tmp_path: Path) -> None:
    """A replay's folder, or a folder that the user named, gets no `latest` link.

    Such a folder is not part of a series of runs.
    """
    (tmp_path / "latest").write_text("a file of the user's")
    spec = Spec(target="redis-model", environment="simulated", workload="set", time_limit_s=0.1)
    pipeline.execute(spec, Run(tmp_path / "mine" / "run"))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["latest", "mine"]
    assert [path.name for path in (tmp_path / "mine").iterdir()] == ["run"]
    run = plan_run(tmp_path, "named")
    pipeline.execute(spec, run)
    assert (tmp_path / "named" / "latest").resolve() == run.path
    assert (tmp_path / "latest").read_text() == "a file of the user's"


@pytest.mark.soak
@pytest.mark.system
def test_a_finished_simulation_that_ran_scripts_can_be_freed(tmp_path):
    """The cached Lua interpreter outlives a run, and must not refer to that run's servers."""
    spec = Spec(target="memorydb", environment="simulated", seed=1, time_limit_s=0.3)
    gc.collect()
    before = sum(isinstance(each, World) for each in gc.get_objects())
    execute(spec, Run(tmp_path / "run"))
    history, _ = read_history(Run(tmp_path / "run").history)
    assert any(op.f == "cas" and op.type == "ok" for op in history)  # `cas` is a script
    gc.collect()
    assert sum(isinstance(each, World) for each in gc.get_objects()) <= before
