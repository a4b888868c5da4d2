"""Each extension in `tests/extensions` works as a single file, without changes to the harness.

The workload, checker, fault, model and database of docs/guides/extending.md must each pass on a
correct target and detect a defect. The other extensions are an environment, a minimizer of fault
plans, a report format, a two-shard target, a transaction log, a command engine, a listener and a
run phase.
"""

import gc
import io
from pathlib import Path
from typing import Any

import msgspec
import pytest

from harness import Plan, Results, Run, Spec, pipeline
from harness.cli import run_command
from harness.history.events import FaultBegan, FaultEnded
from harness.history.record import PlannedFault
from harness.report.data import document
from harness.running.building.assembly import assemble
from harness.running.events import PhaseBegan
from harness.topology import slot_of
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.extensions.live_rate import LiveRate
from tests.extensions.plain_text import plain_text
from tests.extensions.search import fails, smaller
from tests.extensions.second_look import PHASES
from tests.extensions.two_shards import halves
from tests.support.exploration import soak
from tests.support.fault_plans import LOSSY_FAILOVER, plan_file

ENVIRONMENT = "tests.extensions.environment:InProcess"
FAULT = "tests.extensions.reset:Reset"
LOW_MEMORY = "tests.extensions.low_memory:LowMemory"
EXAMPLES = Path(__file__).with_name("extensions")


def run_redis_model(results: Path, *arguments: str) -> int:
    return run_command(
        [
            "run",
            "--target",
            "redis-model",
            "--time-limit",
            "3",
            "--rate",
            "100",
            "--results",
            str(results),
            *arguments,
        ]
    )


def run_example(results: Path, arguments: str) -> Results:
    run_command(["run", "--seed", "1", "--results", str(results), *arguments.split()])
    return Run(results / "latest").read_results()


@pytest.mark.system
@pytest.mark.parametrize(
    ("workload", "check"), [("hello:Hello", "linearizable"), ("tickets:Tickets", "unique")]
)
@pytest.mark.parametrize(
    ("target", "valid"),
    [("redis-model", True), ("tests.extensions.faulty_servers:TargetDropsWrites", False)],
)
def test_example_workload_and_checker_detect_dropped_writes(
    tmp_path: Path, workload: str, check: str, target: str, valid: bool
) -> None:
    results = run_example(
        tmp_path,
        f"--target {target} --workload tests.extensions.{workload} "
        "--env simulated --time-limit 3 --rate 200",
    )
    assert (results.valid, results.claims[check].valid) == (valid, valid), results.why


class FlushesUnderMemoryPressure(Redis):
    """A Redis target that discards its data when a memory limit is set."""

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        if command[:3] == ("CONFIG", "SET", "maxmemory") and int(command[3]):
            await super().ask(node, "FLUSHALL")
        return await super().ask(node, *command, timeout_s=timeout_s)


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    ("target", "valid"), [("redis", True), (f"{__name__}:FlushesUnderMemoryPressure", False)]
)
def test_example_fault_exposes_data_loss_under_memory_pressure(
    tmp_path: Path, target: str, valid: bool
) -> None:
    require_server_binary("redis-7.0")
    arguments = {"victim": "primary", "kb": 200}
    fault = PlannedFault(at_s=1, fault=LOW_MEMORY, until_s=1.5, arguments=arguments)
    results = run_example(
        tmp_path,
        f"--target {target} --workload set --plan {plan_file(tmp_path, fault)} "
        "--env simulated --time-limit 4 --rate 200",
    )
    assert (results.valid, results.claims["set"].valid) == (valid, valid), results.why
    events = pipeline.judge(Run(tmp_path / "latest")).recorded.events
    assert [e.what.did for e in events.of(FaultBegan)] == [{"node": "n1", "kb": 200}]
    assert [e.what.effective for e in events.of(FaultEnded)] == [True]


@pytest.mark.real
def test_example_fault_takes_its_parameter_from_the_command_line(tmp_path: Path) -> None:
    require_server_binary("redis-7.0")
    run_example(
        tmp_path,
        f"--target redis --workload set --nemesis {LOW_MEMORY}:kb=200 --time-limit 4 --interval 1",
    )
    plan = Run(tmp_path / "latest").read_record().plan
    assert {fault.arguments["kb"] for fault in plan} == {200}


@pytest.mark.parametrize("read", [1, 2])
@pytest.mark.parametrize(("model", "legal"), [("highest:Highest", 2), ("cell:Cell", 1)])
def test_example_models_accept_only_one_value(
    tmp_path: Path, model: str, legal: int, read: int
) -> None:
    path = tmp_path / "history.edn"
    path.write_text(
        "".join(
            f"{{:type :{kind}, :process 0, :f :{f}, :value {value}}}\n"
            for f, value in (("write", 2), ("write", 1), ("read", read))
            for kind in ("invoke", "ok")
        )
    )
    code = run_command(["check", "--model", f"tests.extensions.{model}", str(path)])
    assert code == (0 if read == legal else 1)


@pytest.mark.system
@pytest.mark.parametrize(("quorum", "valid"), [(2, True), (1, False)])
def test_example_database_is_linearizable_only_with_a_majority_quorum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, quorum: int, valid: bool
) -> None:
    monkeypatch.syspath_prepend(EXAMPLES)
    results = run_example(
        tmp_path,
        f"--target paxos:Paxos --option quorum={quorum} --nemesis partition,kill "
        "--env simulated --time-limit 4 --interval 1 --rate 50",
    )
    assert (results.valid, results.claims["linearizable"].valid) == (valid, valid), results.why


# The servers expect to be killed, so they do not close their sockets when their tasks are
# cancelled. The resulting warnings are ignored.
@pytest.mark.real
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_custom_environment_runs_a_workload_and_rejects_unsupported_faults(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_redis_model(tmp_path, "--env", ENVIRONMENT, "--workload", "set") == 0
    record = Run(tmp_path / "latest").read_record()
    assert record.environment.environment == "in-process"
    assert "--env tests.extensions.environment:InProcess" in record.command
    assert run_redis_model(tmp_path, "--env", ENVIRONMENT, "--nemesis", "all") == 254
    assert "no fault is available in the in-process environment" in capsys.readouterr().err
    assert run_redis_model(tmp_path, "--env", ENVIRONMENT, "--nemesis", "kill") == 254
    assert "the in-process environment cannot kill processes" in capsys.readouterr().err
    gc.collect()  # otherwise the servers' warnings appear in the next test


@pytest.mark.real
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_custom_environment_accepts_only_its_declared_options(tmp_path: Path, capsys) -> None:
    env = ("--env", ENVIRONMENT, "--workload", "set")
    assert run_redis_model(tmp_path, *env, "--env-option", "host=127.0.0.2") == 0
    run = Run(tmp_path / "latest")
    assert "--env-option host=127.0.0.2" in run.read_record().command
    assert pipeline.judge(run).results.valid is True
    assert run_redis_model(tmp_path, *env, "--env-option", "hose=127.0.0.2") == 254
    assert (
        f"hose: unknown option for --env {ENVIRONMENT} (available: host" in capsys.readouterr().err
    )
    assert run_redis_model(tmp_path, "--env", "simulated", "--env-option", "host=here") == 254
    assert "for --env simulated (available: latency, jitter, zones)" in capsys.readouterr().err
    gc.collect()


@pytest.mark.system
def test_custom_fault_is_injected_and_replayed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    simulated = ("--env", "simulated", "--seed", "5", "--workload", "set")
    assert run_redis_model(tmp_path, *simulated, "--nemesis", f"{FAULT},partition-client") == 0
    run = Run((tmp_path / "latest").resolve())
    assert set(run.read_record().faults) == {FAULT, "partition-client"}
    ended = [e.what for e in pipeline.judge(run).recorded.events.of(FaultEnded)]
    assert any(what.fault == FAULT and what.effective for what in ended)
    assert run_command(["replay", str(run.path)]) == 0
    capsys.readouterr()
    assert run_redis_model(tmp_path, "--env", ENVIRONMENT, "--nemesis", FAULT) == 254
    assert "the environment can't reset connections" in capsys.readouterr().err


SIMULATED = Spec(
    target="redis-model", environment="simulated", workload="set", time_limit_s=3, rate=100, seed=1
)


@pytest.mark.system
def test_custom_listener_prints_the_rate_every_second(tmp_path: Path) -> None:
    output = io.StringIO()
    run = Run(tmp_path / "run")
    pipeline.execute(SIMULATED, run, listeners=[LiveRate(output)])
    lines = output.getvalue().splitlines()
    seconds = [int(line.split()[2]) for line in lines if " s " in line]
    assert len(seconds) >= 2
    assert all(50 < each < 150 for each in seconds[:2]), "the rate is 100"
    phases = [line.removeprefix("-- ") for line in lines if line.startswith("-- ")]
    assert phases[:3] == ["start", "drive", "heal"]
    assert phases[-1] == "stop"


@pytest.mark.system
def test_listener_error_is_reported_without_stopping_the_run(tmp_path: Path) -> None:
    messages: list[str] = []

    def failing_listener(event: object) -> None:
        raise RuntimeError("no paper")

    run = Run(tmp_path / "run")
    results = pipeline.run(SIMULATED, run, say=messages.append, listeners=[failing_listener])
    assert results.valid is True, results.why
    (message,) = [text for text in messages if "paper" in text]
    assert message.startswith(
        "an event listener raised an exception and was removed: tests/test_extensions.py:"
    )


@pytest.mark.system
def test_custom_phase_runs_at_its_position(tmp_path: Path) -> None:
    events: list[object] = []
    run = Run(tmp_path / "run")
    results = pipeline.run(SIMULATED, run, phases=PHASES, listeners=[events.append])
    names = [each.phase for each in events if isinstance(each, PhaseBegan)]
    assert names.index("count-keys") == names.index("heal") + 1
    assert results.valid is True, results.why


@pytest.mark.system
def test_a_search_removes_faults_from_a_failing_plan(tmp_path: Path) -> None:
    harmless = PlannedFault(at_s=0.1, fault="pause", until_s=0.3, arguments={"victim": "replica 1"})
    plan = Plan(faults=(harmless, *LOSSY_FAILOVER.faults))
    assert fails(SIMULATED, plan, tmp_path)
    minimized = smaller(SIMULATED, plan, tmp_path)
    assert minimized.faults in (plan.faults[1:], plan.faults[2:]), (
        "a failover alone may lose writes"
    )
    assert fails(SIMULATED, minimized, tmp_path)
    assert not fails(SIMULATED, Plan(), tmp_path)


@pytest.mark.system
def test_report_data_can_be_rendered_as_plain_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = (
        "--env",
        "simulated",
        "--workload",
        "wait",
        "--seed",
        "1",
        "--time-limit",
        "4",
        "--plan",
        plan_file(tmp_path, *LOSSY_FAILOVER.faults),
    )
    assert run_redis_model(tmp_path, *arguments) == 1
    capsys.readouterr()
    checked = pipeline.judge(Run(tmp_path / "latest"))
    shown = document(checked.record, checked.results, checked.recorded)
    text = plain_text(msgspec.json.decode(msgspec.json.encode(shown)))
    assert text.startswith("INVALID: redis-model wait")
    assert "invalid   linearizable: key " in text
    assert "failover: n2 was promoted" in text
    assert "process" in text
    assert " s  settle" in text
    assert "p95 of write at its worst" in text
    page = (tmp_path / "latest" / "report.html").read_text()
    for claim in shown.claims:
        assert claim.name in page


def nodes_by_shard(run: Run) -> dict[str, set[str]]:
    """Return the nodes that answered operations on the keys of each shard."""
    shards, found = halves(("n1", "n2", "n3", "n4")), {}
    for pair in pipeline.judge(run).recorded.pairs:
        if pair.type == "ok" and pair.done is not None and pair.done.node is not None:
            slot = slot_of(f"h:s{pair.done.value[0]}")
            (shard,) = (shard.name for shard in shards if shard.serves(slot))
            found.setdefault(shard, set()).add(pair.done.node)
    return found


@pytest.mark.system
def test_operations_and_faults_are_routed_to_the_right_simulated_shard(tmp_path: Path) -> None:
    """Operations follow the shard of their key, also after a failover of that shard alone.

    A fault selects its victim by a role that includes the shard, such as `replica 1 of s2`.
    """
    plan = tmp_path / "plan.json"
    plan.write_text(
        '[{"at_s": 1, "fault": "failover", "arguments": {"to": "replica 1 of s2"}, "until_s": 2},'
        ' {"at_s": 3, "fault": "pause", "arguments": {"victim": "replica 1 of s1"}, "until_s": 4}]'
    )
    arguments = (
        "run",
        "--target",
        "tests.extensions.two_shards:TwoModels",
        "--env",
        "simulated",
        "--nodes",
        "4",
        "--workload",
        "set",
        "--seed",
        "3",
        "--time-limit",
        "8",
        "--rate",
        "300",
        "--results",
        str(tmp_path),
    )
    run_command([*arguments, "--plan", str(plan)])
    run = Run((tmp_path / "latest").resolve())
    assert nodes_by_shard(run) == {"s1": {"n1"}, "s2": {"n3", "n4"}}
    began = [e.what for e in pipeline.judge(run).recorded.events.of(FaultBegan)]
    assert [(what.did or {}).get("new") for what in began if what.fault == "failover"] == ["n4"]
    assert [(what.did or {}).get("node") for what in began if what.fault == "pause"] == ["n2"]
    plan.write_text(
        '[{"at_s": 1, "fault": "pause", "arguments": {"victim": "primary of s3"}, "until_s": 2}]'
    )
    assert run_command([*arguments, "--plan", str(plan)]) == 254


def test_planned_faults_use_shard_qualified_roles(tmp_path: Path) -> None:
    spec = Spec(
        target="tests.extensions.two_shards:TwoModels",
        environment="simulated",
        nodes=4,
        nemesis="partition,kill",
        workload="set",
        time_limit_s=60.0,
    )
    victims: set[str] = set()
    for seed in range(10):
        for fault in assemble(msgspec.structs.replace(spec, seed=seed), tmp_path).plan.faults:
            victims |= {str(fault.arguments.get("victim"))} | set(fault.arguments.get("grudge", ()))
    roles = {f"{role} of {s}" for role in ("primary", "replica 1") for s in ("s1", "s2")}
    assert roles <= victims
    assert not victims & {"primary", "replica 1"}


@pytest.mark.simulated_servers
def test_two_redis_servers_with_half_of_the_slots_each(tmp_path: Path) -> None:
    """No write is lost while replicas are paused; each server answers for its own slots only."""
    require_server_binary("redis-7.0")
    pause = PlannedFault(at_s=0.5, fault="pause", until_s=2, arguments={"victim": "n4"})
    code = run_command(
        [
            "run",
            "--target",
            "tests.extensions.two_shards:TwoServers",
            "--nodes",
            "4",
            "--workload",
            "set",
            "--plan",
            plan_file(tmp_path, pause),
            "--time-limit",
            "8",
            "--env",
            "simulated",
            "--seed",
            "1",
            "--rate",
            "200",
            "--results",
            str(tmp_path),
        ]
    )
    assert code == 0
    assert nodes_by_shard(Run(tmp_path / "latest")) == {"s1": {"n1"}, "s2": {"n3"}}


@pytest.mark.system
@pytest.mark.parametrize("nemesis", ["kill", soak("pause"), soak("partition-client,pause-lease")])
def test_reference_is_valid_on_a_custom_log(tmp_path: Path, nemesis: str) -> None:
    """With a custom transaction log, MemoryDB nodes fail over and the `log-audit` check passes."""
    arguments = (
        "run",
        "--target",
        "tests.extensions.memory_log:MemoryLogDB",
        "--env",
        "simulated",
        "--option",
        "snapshots=0",
        "--workload",
        "register",
        "--nemesis",
        nemesis,
        "--seed",
        "4",
        "--time-limit",
        "10",
        "--rate",
        "50",
        "--keys",
        "20",
        "--results",
        str(tmp_path),
    )
    assert run_command(list(arguments)) == 0
    run = Run((tmp_path / "latest").resolve())
    results = pipeline.judge(run).results
    assert results.claims["linearizable"].valid is True
    assert results.claims["log-audit"].valid is True
    assert results.claims["log-audit"].evidence["entries"] > 100
    assert run_command(["replay", str(run.path)]) == 0


@pytest.mark.soak
@pytest.mark.real
def test_reference_is_valid_with_an_engine_in_another_process(
    nothing_left: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shard whose nodes execute commands in a redis-server fails over and is linearizable."""
    require_server_binary("redis-7.0")
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).resolve().parents[1]))
    kill = PlannedFault(at_s=1, fault="kill", until_s=4, arguments={"victim": "primary"})
    code = run_command(
        [
            "run",
            "--target",
            "tests.extensions.remote_engine:RemoteEngineDB",
            "--workload",
            "tests.extensions.remote_engine:GetAndSet",
            "--option",
            "snapshots=0",
            "--plan",
            plan_file(nothing_left, kill),
            "--time-limit",
            "6",
            "--rate",
            "100",
            "--overtime",
            "60",
            "--results",
            str(nothing_left),
        ]
    )
    checked = pipeline.judge(Run(nothing_left / "latest"))
    assert code == 0, checked.results.why
    ended = [e.what for e in checked.recorded.events.of(FaultEnded)]
    assert any(what.effective for what in ended)
    logs = (Run(nothing_left / "latest").path / "logs").glob("n*/*")
    promotions = sum(log.read_text().count("role: primary from") for log in logs)
    assert promotions > 1, "another node took over"
