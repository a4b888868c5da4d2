"""A requested failover runs once, and counts only if a new primary is observed."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from harness.cli import run_command
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import Plan, PlannedFault
from harness.nemesis import catalogue, requested_failover
from harness.nemesis.protocol import Effect, Skipped
from harness.nemesis.system import System
from harness.nemesis.user_command import parse_command
from harness.running.building.plan import complete_plan, generate_plan
from harness.spec import Spec
from harness.topology import Shard, Topology
from tests.environments.conftest import run_in_process
from tests.support.environments.replicated_redis import Servers
from tests.support.environments.replicated_redis import servers as servers

REQUEST = "request=echo x >> calls"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(requested_failover, "PROBE_INTERVAL_S", 0.01)


def calls() -> int:
    return Path("calls").read_text().count("x") if Path("calls").exists() else 0


def endpoint(*, anonymous: bool = False, **after_request: Any) -> System[Any, Any]:
    """Return a service with one name, whose shard has other fields once the command has run."""

    def topology() -> Topology:
        fields = {"primary": "n1", "server": "old"} | (after_request if calls() else {})
        return Topology([Shard(nodes=["n1"], anonymous=anonymous, **fields)])

    env = SimpleNamespace(
        simulated=False, nodes=["n1"], now=lambda: 0, control_address=lambda node: ("db.test", 1)
    )
    return System(env, SimpleNamespace(topology=topology, leaderless=False))


def perform(text: str, system: System[Any, Any], **arguments: Any) -> Effect:
    async def steps() -> Effect:
        return await (await catalogue.fault("f", {"f": text}).inject(system, arguments)).heal()

    return asyncio.run(steps())


def plan_of(**fields: Any) -> Plan:
    spec = Spec(fault_commands={"f": REQUEST}, **{"nemesis": "f", **fields})
    return generate_plan(spec, endpoint(), [catalogue.fault("f", spec.fault_commands)])


@pytest.mark.parametrize(
    "text",
    ["request=", "request=a;heal=b", "request=a;probe=", "x;request=a", "request=a;request=b"],
)
def test_malformed_request(text: str) -> None:
    with pytest.raises(UsageError, match="expected 'request=COMMAND'"):
        parse_command("f", text)


def test_an_ordinary_command_may_assign_the_variable_request() -> None:
    assert parse_command("f", "begin=a;request=1;heal=b;probe=c")["begin"] == "a;request=1"


@pytest.mark.parametrize(
    ("fields", "times"),
    [
        ({}, [10]),
        ({"time_limit_s": 1}, [5]),
        ({"time_limit_s": 3600}, [60]),
        ({"storm": True}, [10]),
        ({"workload": "set", "max_loss_s": 10}, [15]),
        ({"nemesis": "f:times=2:timeout=90", "rest_s": 1}, [1, 2.01]),
    ],
)
def test_planned_requests(fields: dict[str, Any], times: list[float]) -> None:
    assert [each.at_s for each in plan_of(**fields).faults] == times


@pytest.mark.parametrize("parameter", ["times=0", "timeout=0s", "timeout=2h", "timeout=soon"])
def test_invalid_parameter(parameter: str) -> None:
    with pytest.raises(UsageError, match=f"--nemesis f: {parameter.partition('=')[0]}"):
        plan_of(nemesis=f"f:{parameter}")


def test_each_entry_of_a_plan_is_one_request() -> None:
    plan = plan_of(nemesis="f:times=2", time_limit_s=1)
    context = Spec(time_limit_s=1), endpoint(), {"f": catalogue.fault("f", {"f": REQUEST})}
    assert complete_plan(plan.faults, *context) == plan
    twice = PlannedFault(at_s=0, fault="f", arguments={"times": 2}, until_s=1)
    with pytest.raises(UsageError, match="each entry is one request"):
        complete_plan([twice], *context)
    with pytest.raises(UsageError, match="two failovers at 5 s"):
        complete_plan([plan.faults[0]] * 2, *context)


def matrix_of_two(*options: str) -> int:
    return run_command(["matrix", "--runs", "2", "--nemesis", "f", "--jobs", "1", *options])


@pytest.mark.parametrize(
    ("option", "code", "runs"),
    [("--fault-command f", 255, 1), ("--fault-command f", 254, 2), ("--option", 255, 2)],
)
def test_a_crashed_run_with_a_request_stops_a_matrix(
    option: str, code: int, runs: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    process = Mock(return_value=(code, "", "failed"))
    monkeypatch.setattr("harness.campaigns.matrix.run_process", process)
    assert (matrix_of_two(*option.split(), REQUEST), process.call_count) == (code, runs)


def test_a_scheduler_gets_no_request(capsys: pytest.CaptureFixture[str]) -> None:
    assert matrix_of_two("--scheduler", "unused", "--fault-command", "f", REQUEST) == 254
    assert "twice" in capsys.readouterr().err


@pytest.mark.parametrize(("anonymous", "source"), [(False, "identity"), (True, "probe")])
def test_confirmed_failover(anonymous: bool, source: str) -> None:
    effect = perform(f"{REQUEST};probe=test -e calls", endpoint(anonymous=anonymous, server="new"))
    assert (effect.effective, effect.measured["confirmed_by"], calls()) == (True, source, 1)


@pytest.mark.parametrize("change", [{}, {"primary": None}, {"primary": "another name"}])
def test_no_new_primary(change: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    async def succeed(*arguments: Any) -> str:  # a real shell might exceed the short timeout
        await asyncio.to_thread(Path("calls").write_text, "x")
        return ""

    monkeypatch.setattr(requested_failover, "run_shell_command", succeed)
    effect = perform(f"{REQUEST};probe=true", endpoint(**change), timeout="250ms")
    assert effect == (
        False,
        {"no_failover": "no new primary appeared within 0.25 s of the request"},
    )


@pytest.mark.parametrize(
    ("probe", "why"),
    [("", "no identity"), (";probe=true", "already succeeds"), (";probe=./absent", "code 127")],
)
def test_unobservable_failover_is_not_requested(probe: str, why: str) -> None:
    with pytest.raises(Skipped, match=why):
        perform(REQUEST + probe, endpoint(anonymous=True))
    assert calls() == 0


def test_refusal_is_quoted() -> None:
    with pytest.raises(EnvironmentFailed, match=r"exit code 254: “Quota 0{400}”"):
        perform("request=printf 'Quota\\n%0400d' 0 >&2; exit 254", endpoint())


def test_cleanup_after_an_interruption_does_not_wait() -> None:
    async def steps() -> Effect:
        pending = await catalogue.fault("f", {"f": REQUEST}).inject(endpoint(), {})
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(pending.heal(), 0.01)
        return await pending.heal()

    assert not asyncio.run(steps()).effective


@pytest.mark.real
def test_nothing_retries_a_refusal(servers: Servers, tmp_path: Path) -> None:
    result = run_in_process(
        tmp_path,
        "--nodes",
        servers.nodes,
        "--fault-command",
        "f",
        f"{REQUEST}; echo Quota; false",
        "--nemesis",
        "f:times=2",
        "--runs",
        "2",
        "--overtime",
        "10",
        "--rest",
        "1",
        "--time-limit",
        "2",
        "--rate",
        "50",
    )
    assert (result.code, calls()) == (2, 1), result.out + result.err
    coverage = result.results["claims"]["coverage"]
    assert "request-failed" in coverage["reasons"]
    assert "“Quota”" in coverage["why"]


@pytest.mark.real
def test_clients_outlast_the_time_limit(servers: Servers, tmp_path: Path) -> None:
    request = f"{REQUEST}; (sleep 2; redis-cli -u redis://$HARNESS_PRIMARY failover) &"
    result = run_in_process(
        tmp_path,
        "--nodes",
        servers.nodes,
        "--fault-command",
        "f",
        request,
        "--rest",
        "2",
        "--nemesis",
        "f:timeout=1m",
        "--time-limit",
        "1",
        "--rate",
        "50",
        "--workload",
        "set",
    )
    assert (result.effects("f"), calls()) == (1, 1), result.out + result.err
    assert servers.roles()[0] == "slave"
    assert result.folder is not None
    ops = [json.loads(line) for line in (result.folder / "history.jsonl").read_text().splitlines()]
    observed = max(op["index"] for op in ops if op["f"] == "stop-f")
    assert any((op["type"], op["f"]) == ("ok", "add") for op in ops[observed:])
