"""`harness hunt`: its output, its stored files and its usage errors."""

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from harness.campaigns.hunt.campaign import HuntState
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.regression_test import _options_of
from harness.cli import hunt
from harness.cli.commands import run_command
from harness.formats.folders import find_history_files
from harness.hunting import hunt_config_of
from harness.results import Run
from harness.spec import Spec
from tests.campaigns.regression_tests import PYTEST
from tests.support.exploration import soak

BUG = "reply-before-commit"
HUNT = [
    "hunt",
    "--target",
    "memorydb",
    "--bug",
    BUG,
    "--workload",
    "register",
    "--nemesis",
    "cut-and-kill",
    "--time-limit",
    "3",
    "--rate",
    "100",
    "--seed",
    "1",
]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def pytest_passes(test: Path) -> bool:
    done = subprocess.run(
        [*PYTEST, "-q", test],
        cwd=test.parent,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode in (0, 1), done.stdout + done.stderr
    return "1 passed" in done.stdout


@pytest.mark.system
def test_violation_is_shrunk_into_a_regression_test_and_hunt_continues(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command([*HUNT, "--runs", "1", "--at-once", "1"]) == 1
    output, progress = capsys.readouterr()
    (hunt,) = (folder / "results" / "hunt").iterdir()
    stored = json.loads((hunt / "hunt.json").read_text())
    (group,) = stored["groups"]
    headline = "linearizable: writes are lost"
    assert f"found     {headline}; see " in progress
    assert output.startswith("invalid     1 new failure\n")
    assert f"failed      {headline} [" in output
    assert "again       harness run --target memorydb" in output
    assert (group["times"], group["shrunk"]) == (1, True)
    assert f'{group["folder"]}/shrunk/report.html">minim' in (hunt / "index.html").read_text()

    first, small = (Run(hunt / group["folder"] / which) for which in ("found", "shrunk"))
    assert first.read_record().spec.bug == small.read_record().spec.bug == BUG
    assert small.read_record().spec.concurrency < first.read_record().spec.concurrency
    (test,) = (hunt / group["folder"]).glob("test_*.py")
    assert f'href="../{test.name}"' in small.report.read_text()
    copied = folder / "tests" / test.name
    copied.parent.mkdir()
    copied.with_suffix(".json").write_bytes(test.with_suffix(".json").read_bytes())
    copied.write_text(test.read_text())
    assert not pytest_passes(copied)
    copied.write_text(test.read_text().replace(f'    bug="{BUG}",\n', ""))
    assert pytest_passes(copied), "the regression test passes without the bug"

    assert run_command(["hunt", "--resume", "--runs", "2"]) == 1
    stored = json.loads((hunt / "hunt.json").read_text())
    assert sum(stored["verdicts"].values()) == 2
    assert len((hunt / "runs.jsonl").read_text().splitlines()) == 2
    assert run_command(["hunt", "--resume", str(hunt), "--seed", "3"]) == 254


@pytest.mark.system
def test_a_hunt_of_a_correct_target_finds_no_violation(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = [
        "--target",
        "memorydb",
        "--workload",
        "set",
        "--nemesis",
        "none",
        "--time-limit",
        "1",
    ]
    fixed = ["--rate", "100", "--seed", "1"]
    assert run_command(["hunt", *options, *fixed, "--runs", "2", "--at-once", "1"]) == 0
    assert "2 valid" in capsys.readouterr().out


CRASHING_TARGET_SOURCE = """
import asyncio
from dataclasses import replace
from targets.replicated.redis_model.target import RedisModel

class Fragile(RedisModel):
    started = False

    async def start(self):
        await super().start()
        self.started = True  # on a slow network that takes seconds

    def spec(self, node):
        made = super().spec(node)

        async def falls_over(host):
            async with asyncio.timeout(None) as timeout, asyncio.TaskGroup() as tasks:
                tasks.create_task(made.main(host))
                while node == "n3" and not self.started:
                    await asyncio.sleep(0.1)
                if node == "n3":
                    timeout.reschedule(asyncio.get_running_loop().time() + 2)

        return replace(made, main=falls_over)
"""


@pytest.mark.system
def test_a_run_in_which_a_node_crashed_is_kept(
    folder: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path])  # the command adds the folder to the path
    (folder / "falling.py").write_text(CRASHING_TARGET_SOURCE)
    options = [
        "--target",
        "falling:Fragile",
        "--env",
        "simulated",
        "--workload",
        "set",
        "--nemesis",
        "none",
        "--nodes",
        "3",
        "--time-limit",
        "4",
        "--rate",
        "50",
    ]
    assert run_command(["hunt", *options, "--seed", "1", "--runs", "1", "--at-once", "1"]) == 2
    assert "a process exited unexpectedly in 1 run" in capsys.readouterr().out
    (report,) = folder.glob("results/hunt/*/crashed/*/report.html")
    assert "n3 exited unexpectedly" in report.read_text()


@pytest.mark.parametrize(
    ("args", "expected_error"),
    [
        (["--target", "mars"], "unknown target 'mars'"),
        (
            ["--target", "memorydb", "--bug", "no-such-bug", "--runs", "1"],
            "unknown bug 'no-such-bug'",
        ),
        (["--resume"], "no hunt found in results/hunt"),
        (["--resume", "."], "cannot read hunt.json"),
        (["--runs", "0"], "--runs"),
    ],
)
def test_wrong_usage_is_a_one_line_error(
    args: list[str], expected_error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(["hunt", *args]) == 254
    err = capsys.readouterr().err
    assert expected_error in err
    assert err.count("\n") == 1


def test_a_generated_regression_test_preserves_each_option() -> None:
    command = [
        "harness",
        "run",
        "--target",
        "redis",
        "--tls",
        "--option",
        "a=1",
        "--option",
        'b="',
        "--fault-command",
        "mine",
        "begin=x",
        "--plan",
        "/a/plan.json",
    ]
    assert _options_of(shlex.join(command)) == {
        "target": '"redis"',
        "tls": "True",
        "option": '["a=1", "b=\\""]',
        "fault_command": '[("mine", "begin=x")]',
        "plan": '"/a/plan.json"',
    }


COMMAND = "--command 'BINARY --bind {host} --port {port}'"


@pytest.mark.real
@pytest.mark.parametrize(
    ("options", "environment"),
    [
        ("--target redis", "local"),
        soak("--target redis --binary BINARY", "local"),
        soak("--target valkey --binary BINARY", "local"),
        soak("--target sentinel", "local"),
        soak("--target cluster --binary BINARY", "local"),
        (COMMAND, "local"),
        soak(f"{COMMAND} --env local", "local"),
        ("--target memorydb --application true", "local"),
        ("--target memorydb", "simulated"),
        ("--target redis-model", "simulated"),
    ],
)
def test_a_hunt_plans_runs_in_an_environment_that_suits_its_target(
    monkeypatch: pytest.MonkeyPatch, redis_server: Path, options: str, environment: str
) -> None:
    specs: list[Spec] = []

    def plan_only(found: HuntState, *_: object) -> HuntState:
        generator = SpecGenerator(found.asked.spec.target, 1, found.asked.fixed_values)
        specs.extend(generator.next() for _ in range(3))
        return found

    monkeypatch.setattr(hunt, "_hunt_with_workers", plan_only)
    arguments = shlex.split(options.replace("BINARY", str(redis_server)))
    run_command(["hunt", "--at-once", "1", *arguments])
    assert [spec.environment for spec in specs] == [environment] * 3
    assert not any(spec.options for spec in specs if spec.program)


def test_the_expected_failures_of_redis_do_not_apply_to_a_custom_server() -> None:
    assert hunt_config_of("redis").fails_by_design("set", ["kill"], {})
    assert not hunt_config_of("redis", "mydb --port {port}").fails_by_design("set", ["kill"], {})


@pytest.mark.slow
def test_a_hunt_of_external_servers_generates_no_server_options(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("targets.replicated.vanilla.discover_replicas", lambda given, _: given)
    options = {"environment": "external", "addresses": "/nonexistent/redis.sock"}
    assert SpecGenerator("redis", 1, options).next().options == {}


@pytest.mark.soak
@pytest.mark.system
def test_other_commands_accept_a_results_folder_with_a_hunt_and_a_matrix(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command([*HUNT, "--runs", "1", "--no-shrink", "--at-once", "1"]) == 1
    matrix = "--target redis-model -- --env simulated --time-limit 1 --rate 200"
    assert run_command(["matrix", *matrix.split()]) == 0
    (state,) = folder.glob("results/matrix/2*/matrix.json")
    state.with_name("failed.json").write_text("[]")
    (found,) = folder.glob("results/hunt/2*/*/found")
    # as shrinking a failing run leaves it
    found.with_name("test_linearizable.json").write_text('{"plan": []}')
    capsys.readouterr()
    assert run_command(["check", "--json", "results"]) == 1
    assert len(capsys.readouterr().out.splitlines()) == 2
    assert len(find_history_files(folder / "results", "edn")) == 2
    assert run_command(["compare", "results", "results"]) == 0
    assert run_command(["report", str(found)]) == 0


def test_a_history_named_like_a_hunt_file_is_not_skipped(folder: Path) -> None:
    line = '{"process": 0, "type": "invoke", "f": "write", "value": 1}'
    for name, text in {"hunt.json": f"[{line}]", "runs.jsonl": line}.items():
        (folder / name).write_text(text)
    assert [path.name for path in find_history_files(folder)] == ["hunt.json", "runs.jsonl"]
