"""Each command accepts each option that selects a system, or rejects it with the reason."""

import contextlib
import json
import shlex
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import pytest
import redis

from harness.campaigns.hunt.campaign import HuntState
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.space import DRY_RUN_FOLDER
from harness.cli import hunt, run_command
from harness.environments.ports import LOOPBACK
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.verdicts import USAGE
from tests.conftest import require_server_binary
from tests.support.exploration import soak
from tests.support.external_servers import send_command
from tests.support.live_redis import redis_server
from tests.support.runs.warm import run_warm

WORKS = "works"
STORED = "works on a run that was made with the option, and refuses the option itself"
NO_PROGRAM = "refused: the user starts the program"
NO_WORKLOAD = "refused: there is no workload"
NOT_SIMULATED = "refused, and so is a run that was made with the option"

COMMANDS = ("run", "hunt", "matrix", "up", "shrink", "check")
TABLE = {
    "--target": (WORKS, WORKS, WORKS, WORKS, STORED, STORED),
    "--binary": (WORKS, WORKS, WORKS, WORKS, WORKS, STORED),
    "--command": (WORKS, WORKS, WORKS, WORKS, STORED, STORED),
    "--nodes": (WORKS, WORKS, WORKS, WORKS, NOT_SIMULATED, STORED),
    "--application": (WORKS, WORKS, WORKS, NO_PROGRAM, NOT_SIMULATED, STORED),
    "--driver": (WORKS, WORKS, WORKS, NO_WORKLOAD, NOT_SIMULATED, STORED),
}
REASONS = {
    ("up", NO_PROGRAM): "only starts the database: start your program after",
    ("up", NO_WORKLOAD): "runs no workload: use `harness run --driver`",
    ("shrink", STORED): "reads the target from a stored run",
    ("shrink", NOT_SIMULATED): "pass the run folder of a `harness run`",
    ("check", STORED): "reads stored histories and does not contact a database",
}
EXPECTED = {
    (command, option): cell
    for option, row in TABLE.items()
    for command, cell in zip(COMMANDS, row, strict=True)
}
ONE_SECOND = ("--time-limit", "1", "--rate", "200")

Harness = Callable[..., tuple[int, str]]


def options_with_outcome(command: str, *cells: str) -> list[str]:
    return [option for option in TABLE if EXPECTED[command, option] in cells]


def working_options(command: str, *sample: str) -> list[object]:
    """Return the options that a command accepts. Those outside `sample` are tested nightly."""
    return [each if each in sample else soak(each) for each in options_with_outcome(command, WORKS)]


@pytest.fixture
def harness(
    nothing_left: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Harness:
    """Runs a command line in a scratch folder, and returns its exit code and its output."""
    monkeypatch.chdir(nothing_left)
    monkeypatch.setenv("XDG_STATE_HOME", str(nothing_left / "state"))
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)

    def call(*arguments: str) -> tuple[int, str]:
        code = run_command(list(arguments))
        return code, "".join(capsys.readouterr())

    return call


@dataclass
class System:
    """The arguments that select a system under test, and a probe of whether it was used."""

    arguments: tuple[str, str]
    was_used: Callable[[], bool]

    @property
    def workload(self) -> tuple[str, ...]:
        """The workload arguments: `set` has no rare operation that a 1 s run could miss."""
        return () if self.arguments[0] == "--application" else ("--workload", "set")

    @property
    def limits(self) -> tuple[str, ...]:
        """The time and rate limits; none for an application, which exits when it is done."""
        if self.arguments[0] == "--driver":  # does not support overtime
            return ONE_SECOND
        return (*ONE_SECOND, "--overtime", "60") if self.workload else ()


@pytest.fixture
def system(option: str, nothing_left: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[System]:
    folder = nothing_left
    used = folder / "used"

    def wrapper_script(name: str, command: str) -> str:
        """Return a wrapper script that records its start, unless it is run with --version."""
        path = folder / name
        record = f'[ "$1" = --version ] || touch {shlex.quote(str(used))}'
        path.write_text(f'#!/bin/sh\n{record}\nexec {command} "$@"\n')
        path.chmod(0o755)
        return str(path)

    def results_contain(text: str) -> bool:
        return any(text in path.read_text() for path in folder.glob("results/**/*.json"))

    with contextlib.ExitStack() as stack:
        binary = shlex.quote(str(require_server_binary("redis-7.0")))
        if option == "--target":
            valkey = wrapper_script(
                "valkey-server", shlex.quote(str(require_server_binary("valkey-9.1")))
            )
            monkeypatch.setenv("HARNESS_VALKEY_SERVER", valkey)
            yield System((option, "valkey"), used.exists)
        elif option == "--binary":
            yield System((option, wrapper_script("redis-server", binary)), used.exists)
        elif option == "--command":
            command = wrapper_script("mydb", binary) + " --bind {host} --port {port}"
            yield System((option, command), used.exists)
        elif option == "--nodes":
            port = stack.enter_context(redis_server(folder / "server"))
            before = send_command(port, "INFO")["total_commands_processed"]
            yield System(
                (option, f"{LOOPBACK}:{port}"),
                lambda: send_command(port, "INFO")["total_commands_processed"] > before + 20,
            )
        elif option == "--application":
            (folder / "orders").write_text("INCR orders\nGET orders\n" * 20)
            client = 'redis-cli -h "$REDIS_HOST" -p "$REDIS_PORT" <orders'
            yield System((option, wrapper_script("shop", client)), used.exists)
        else:
            yield System((option, "redis-py"), lambda: results_contain('"redis-py"'))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "option"), [pair for pair, cell in EXPECTED.items() if cell != WORKS]
)
def test_a_refusal_says_what_to_do_instead(command: str, option: str, harness: Harness) -> None:
    code, output = harness(command, option, "anything")
    assert code == USAGE
    assert output.startswith(f"harness: {option}: ")
    assert REASONS[command, EXPECTED[command, option]].format(option=option) in output


@pytest.mark.real
@pytest.mark.parametrize("option", working_options("run", "--target", "--nodes", "--application"))
def test_run_uses_the_system_and_check_and_shrink_handle_the_result(
    option: str, system: System, harness: Harness
) -> None:
    code, output = harness(
        "run", *system.arguments, *system.workload, *system.limits, "--seed", "1"
    )
    assert code == 0, output
    assert system.was_used()

    assert EXPECTED["check", option] == STORED
    code, output = harness("check", "results/latest")
    assert (code, output.split()[0]) == (0, "valid"), output

    code, output = harness("shrink", "results/latest")
    assert code == USAGE
    is_accepted = EXPECTED["shrink", option] != NOT_SIMULATED
    assert ("no check failed" if is_accepted else "servers that the harness starts") in output


@pytest.mark.system
def test_shrink_works_on_a_simulated_target(harness: Harness) -> None:
    Path("plan.json").write_text(
        '[{"at_s": 0.1, "fault": "partition-primary", "until_s": 0.9},'
        ' {"at_s": 0.5, "fault": "failover", "until_s": 0.9}]'
    )
    code, output = harness(
        "run",
        "--target",
        "redis-model",
        "--env",
        "simulated",
        "--workload",
        "set",
        "--plan",
        "plan.json",
        *ONE_SECOND,
        "--seed",
        "1",
    )
    assert code == 1, output
    code, output = harness("shrink", "results/latest")
    assert code == 0, output
    assert "\ninvalid  redis-model set" in output


@pytest.mark.real
@pytest.mark.parametrize("option", working_options("hunt", "--nodes"))
def test_hunt_uses_the_selected_system(option: str, system: System, harness: Harness) -> None:
    """The hunt has no faults, because a random fault may have no effect within a second."""
    code, output = harness(
        "hunt",
        *system.arguments,
        *system.workload,
        *system.limits,
        "--nemesis",
        "none",
        "--seed",
        "1",
        "--runs",
        "1",
        "--at-once",
        "1",
    )
    assert code == 0, output
    assert ": 1 valid" in output
    assert system.was_used()


@pytest.mark.real
@pytest.mark.parametrize("option", working_options("hunt", "--command"))
def test_a_hunt_generates_runs_that_suit_the_system(
    option: str, system: System, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hunt chooses the faults and workloads. Its runs are planned, but not started."""
    specs: list[Spec] = []

    def plan_only(
        found: HuntState, folder: Path, generator: SpecGenerator, _: object, **_options: object
    ) -> mock.Mock:
        specs.extend(generator.next() for _ in range(24))
        return mock.Mock(go=lambda _: found)

    monkeypatch.setattr(hunt, "Hunt", plan_only)
    _, output = harness("hunt", *system.arguments, "--seed", "1", "--at-once", "1")
    assert specs, output
    field = {"--command": "program", "--nodes": "addresses"}.get(option, option[2:])
    for spec in specs:
        assert getattr(spec, field) == system.arguments[1]
        parts = assemble(spec, DRY_RUN_FOLDER)
        assert not any(fault.available(parts.target, parts.env) for fault in parts.faults), spec
    assert len({spec.nemesis for spec in specs}) > 1
    if option not in ("--application", "--driver"):  # these determine the workload
        assert len({spec.workload for spec in specs}) > 1


@pytest.mark.real
@pytest.mark.parametrize("option", working_options("matrix", "--driver"))
def test_matrix_uses_the_selected_system(option: str, system: System, harness: Harness) -> None:
    code, output = harness("matrix", *system.arguments, *system.workload, *system.limits)
    assert (code, output.split()[0]) == (0, "valid"), output
    assert system.was_used()


@pytest.mark.real
@pytest.mark.parametrize("option", working_options("up", "--command"))
def test_up_uses_the_selected_system(option: str, system: System, harness: Harness) -> None:
    # `up` needs its own process, because it exits and leaves the database running.
    up = [sys.executable, "-m", "harness", "up", *system.arguments, "--json"]
    started = run_warm(up)
    assert started.returncode == 0, started.stderr
    try:
        variables = json.loads(started.stdout)["variables"]
        with redis.Redis.from_url(variables["REDIS_URL"]) as client:
            assert [client.incr("orders") for _ in range(20)] == [*range(1, 21)]
            assert client.get("orders") == b"20"
    finally:
        code, output = harness("down")
    assert code == 0, output
    assert system.was_used()
