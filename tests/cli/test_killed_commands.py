"""No run or worker outlives its command, however that command ends.

Each command runs in a folder of its own, which also holds its temporary files. The command's
processes are those that use this folder. `campaigns/test_dask.py` covers remote workers.
"""

import contextlib
import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from harness.cli.commands import COMMANDS
from harness.environments.ports import LOOPBACK
from harness.environments.process_tree import STOPPED_STATES, status
from harness.results import Run
from tests.conftest import processes_using_folder
from tests.support import gated_fault
from tests.support.conditions import closed_port, wait_until
from tests.support.daemon import Daemon
from tests.support.exploration import soak
from tests.support.gated_fault import GatedFault

HARNESS = (sys.executable, "-m", "harness")
SIMULATED = ("--env", "simulated", "--target", "memorydb", "--nemesis", "partition")
WITHOUT_SCENARIO = {
    **dict.fromkeys(
        ("init", "check", "list", "help", "report", "compare", "serve", "export"),
        "starts no process",
    ),
    "doctor": "starts only short probes and cleanup commands",
    **dict.fromkeys(("fault", "heal", "down"), "only sends requests to the database of `up`"),
}


class Workspace:
    """Starts commands in one folder, and finds the processes that they leave."""

    def __init__(self, root: Path) -> None:
        self.fault = GatedFault(root / "fault")
        self.folder = root / "work"
        self.folder.mkdir()
        self._env = {**os.environ, "TMPDIR": str(self.folder), "XDG_STATE_HOME": str(self.folder)}
        self._started: list[Daemon] = []

    def start(self, *argv: str) -> Daemon:
        self._started.append(Daemon(argv, cwd=self.folder, env=self._env, start_new_session=True))
        return self._started[-1]

    def run(self, *arguments: str, code: int = 0) -> None:
        command = self.start(*HARNESS, *arguments)
        assert command.process.wait() == code, command.full_output()

    def has_process(self, text: str) -> bool:
        return any(text in line for line in processes_using_folder(self.folder))

    def has_paused_process(self) -> bool:
        found = (status(pid) for pid in self._pids())
        return any(each is not None and each.state in STOPPED_STATES for each in found)

    def _pids(self) -> list[int]:
        return [int(line.split()[0]) for line in processes_using_folder(self.folder)]

    def has_injected_a_fault(self) -> bool:
        return self._any_file_contains("history.jsonl", b'"start-')

    def is_gated_fault_in_flight(self) -> bool:
        is_guarded = self._any_file_contains("harness-guards-*/*.jsonl", b"begin in flight")
        return is_guarded and bool(self.fault.background_pids())

    def _any_file_contains(self, pattern: str, text: bytes) -> bool:
        with contextlib.suppress(FileNotFoundError):  # campaigns delete the folders of their runs
            return any(text in file.read_bytes() for file in self.folder.rglob(pattern))
        return False

    def wait_until_no_process_is_left(self) -> None:
        wait_until(lambda: not processes_using_folder(self.folder), interval_s=0.1)

    def end_during_gated_fault(self, command: Daemon, end: Callable[[int], None]) -> None:
        """End a command while its fault begins, and verify what it leaves."""
        command.until(self.is_gated_fault_in_flight, "no fault has begun", 60)
        end(command.process.pid)
        self.fault.open_gate()
        self.wait_until_no_process_is_left()
        self.fault.assert_healed_after_one_injection()

    def kill_when(self, command: Daemon, condition: Callable[[], object]) -> None:
        command.until(condition, "the moment to kill it has not come", 60)
        kill(command.process.pid)
        self.wait_until_no_process_is_left()

    def close(self) -> None:
        for command in self._started:
            command.stop()
        for pid in self._pids():
            with contextlib.suppress(ProcessLookupError):
                kill(pid)
        self.fault.reset()


@pytest.fixture
def workspace(tmp_path: Path, redis_server: Path) -> Iterator[Workspace]:
    with contextlib.closing(Workspace(tmp_path)) as made:
        yield made


def kill(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)


def kill_group(pid: int) -> None:
    os.killpg(pid, signal.SIGKILL)


def terminate(pid: int) -> None:
    os.kill(pid, signal.SIGTERM)


def hang_up(pid: int) -> None:
    os.killpg(pid, signal.SIGHUP)


# --- a scenario for each command


def kill_run(workspace: Workspace) -> None:
    options = ["--nodes", "1", "--runs", "3", "--client-processes", "2", *workspace.fault.options]
    workspace.end_during_gated_fault(workspace.start(*HARNESS, "run", *options), kill)


def kill_run_with_application(workspace: Workspace) -> None:
    command = workspace.start(
        *HARNESS,
        "run",
        "--nodes",
        "2",
        "--nemesis",
        "pause",
        "--interval",
        "1",
        "--rest",
        "0",
        "--application",
        "sh -c 'redis-cli -u $REDIS_URL set a 1; sleep 600 & sleep 600'",
    )
    workspace.kill_when(command, workspace.has_paused_process)


def kill_run_with_password_command(workspace: Workspace) -> None:
    with closed_port() as port:
        options = ["--nodes", f"{LOOPBACK}:{port}", "--password-command", "sleep 600 | cat"]
        command = workspace.start(*HARNESS, "run", *options)
        workspace.kill_when(command, lambda: workspace.has_process("harness-lifeline"))


def kill_matrix(workspace: Workspace, end: Callable[[int], None] = kill) -> None:
    options = ["--nodes", "1", "--runs", "2", "--jobs", "1", *workspace.fault.options]
    workspace.end_during_gated_fault(workspace.start(*HARNESS, "matrix", *options), end)
    assert len([*workspace.folder.rglob("report.html")]) == 1, "an interrupted run has a report"


def kill_real_hunt(workspace: Workspace, end: Callable[[int], None] = kill) -> None:
    options = ["--nodes", "1", "--jobs", "1", "--seed", "1", *workspace.fault.options]
    workspace.end_during_gated_fault(workspace.start(*HARNESS, "hunt", *options), end)


def kill_simulated_hunt(workspace: Workspace) -> None:
    # The run must outlast the test. It has few faults, because planning each one takes CPU time.
    timing = ["--time-limit", "1h", "--rest", "0", "--interval", "10min"]
    options = [*SIMULATED, *timing, "--jobs", "1", "--seed", "1"]
    workspace.kill_when(workspace.start(*HARNESS, "hunt", *options), workspace.has_injected_a_fault)


def kill_selftest(workspace: Workspace) -> None:
    command = workspace.start(*HARNESS, "selftest", "none", "--target", "redis-model")
    workspace.kill_when(command, workspace.has_injected_a_fault)


def kill_shrink(workspace: Workspace) -> None:
    plan = [
        {"at_s": 0.1, "fault": gated_fault.NAME, "until_s": 0.6},
        {"at_s": 1.2, "fault": "kill", "until_s": 1.3},  # Redis has not saved the elements
    ]
    (workspace.folder / "plan.json").write_text(json.dumps(plan))
    workspace.fault.open_gate()
    workspace.run(
        "run",
        "--workload",
        "set",
        "--nodes",
        "1",
        "--time-limit",
        "2",
        "--beyond-tolerance",
        "--plan",
        "plan.json",
        "--fault-command",
        gated_fault.NAME,
        workspace.fault.commands,
        code=1,
    )
    workspace.fault.reset()
    workspace.end_during_gated_fault(workspace.start(*HARNESS, "shrink", "results/latest"), kill)


def kill_replay(workspace: Workspace) -> None:
    workspace.run("run", *SIMULATED, "--time-limit", "4", "--seed", "1", "--rate", "100")
    # A different trace makes the command start a second replay in a child process.
    run = Run(workspace.folder / "results" / "latest")
    run.write_hashes(msgspec.structs.replace(run.read_hashes(), trace="different"))
    command = workspace.start(*HARNESS, "replay", str(run.path))
    workspace.kill_when(command, lambda: workspace.has_process("harness.campaigns.replay"))
    (folder,) = workspace.folder.glob("harness-replay-*")
    assert not Run(folder / "third").hashes.exists(), "the second replay ran to its end"


def kill_demo(workspace: Workspace) -> None:
    workspace.kill_when(workspace.start(*HARNESS, "demo"), workspace.has_injected_a_fault)


def kill_bench(workspace: Workspace) -> None:
    command = workspace.start(*HARNESS, "bench", "--servers", "redis", "--keys", "100")
    workspace.kill_when(command, lambda: "writing 100 keys" in command.full_output())


def kill_up_during_startup(workspace: Workspace) -> None:
    command = workspace.start(*HARNESS, "up")
    workspace.kill_when(command, lambda: workspace.has_process("harness.environments.guard"))


def kill_client_of_up(workspace: Workspace) -> None:
    """The database survives both `harness up` and a killed `harness fault`."""
    commands = ["--fault-command", gated_fault.NAME, workspace.fault.commands]
    workspace.run("up", "--nodes", "1", *commands)
    command = workspace.start(*HARNESS, "fault", gated_fault.NAME)
    command.until(workspace.is_gated_fault_in_flight, "no fault has begun")
    kill_group(command.process.pid)
    workspace.fault.open_gate()
    workspace.run("heal")
    workspace.start(*HARNESS, "down")
    workspace.wait_until_no_process_is_left()
    workspace.fault.assert_healed_after_one_injection()


SCENARIOS: dict[str, list[Callable[[Workspace], None]]] = {
    "run": [kill_run, kill_run_with_application, kill_run_with_password_command],
    "matrix": [kill_matrix],
    "hunt": [kill_real_hunt, kill_simulated_hunt],
    "selftest": [kill_selftest],
    "shrink": [kill_shrink],
    "replay": [kill_replay],
    "demo": [kill_demo],
    "bench": [kill_bench],
    "up": [kill_up_during_startup, kill_client_of_up],
}
# These scenarios need a finished run first, or repeat a command in another environment.
NIGHTLY = kill_shrink, kill_replay, kill_simulated_hunt


def test_every_command_has_a_scenario_or_a_reason() -> None:
    assert sorted([*SCENARIOS, *WITHOUT_SCENARIO]) == sorted(COMMANDS)


@pytest.mark.real
@pytest.mark.parametrize(
    "scenario",
    [soak(each) if each in NIGHTLY else each for some in SCENARIOS.values() for each in some],
)
def test_killed_command_leaves_no_process(
    workspace: Workspace, scenario: Callable[[Workspace], None]
) -> None:
    scenario(workspace)


@pytest.mark.real
@pytest.mark.parametrize("end", [kill_group, soak(terminate), hang_up])
@pytest.mark.parametrize("scenario", [kill_matrix, soak(kill_real_hunt)])
def test_other_signals_leave_no_process(
    workspace: Workspace, scenario: Callable[..., None], end: Callable[[int], None]
) -> None:
    scenario(workspace, end)


# --- the pytest plugin

MARKED_TEST = """
import pytest

@pytest.mark.harness(
    nodes=1, workload="set", rate=20, time_limit=200, interval=1, rest=0, nemesis={name!r},
    fault_command={{{name!r}: {commands!r}}},
)
def test_marked(): ...
"""
# The forked process outlives pytest, as a `multiprocessing` worker can.
FORKING_TEST = """
import os, pathlib, time, pytest

@pytest.mark.harness_target(nodes=2)
def test_forking(harness_database):
    with harness_database.fault("pause n2"):
        if os.fork() == 0:
            ready = pathlib.Path("forked").absolute()
            os.chdir("/")
            ready.write_text(str(os.getpid()))
        time.sleep(600)
"""


@pytest.mark.real
def test_run_of_a_marker_stops_when_pytest_is_killed(workspace: Workspace) -> None:
    text = MARKED_TEST.format(name=gated_fault.NAME, commands=workspace.fault.commands)
    (workspace.folder / "test_sample.py").write_text(text)
    workspace.end_during_gated_fault(workspace.start(sys.executable, "-m", "pytest"), kill)


@pytest.mark.real
def test_database_of_a_fixture_stops_when_pytest_is_killed(workspace: Workspace) -> None:
    (workspace.folder / "test_sample.py").write_text(FORKING_TEST)
    command = workspace.start(sys.executable, "-m", "pytest")
    try:
        workspace.kill_when(command, (workspace.folder / "forked").exists)
    finally:
        with contextlib.suppress(ProcessLookupError):
            kill_group(command.process.pid)
