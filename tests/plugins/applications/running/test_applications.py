"""Starting, stopping and reporting on a user's application that serves as the workload."""

import asyncio
import json
import os
import re
import shlex
import sys
import time
from pathlib import Path
from urllib.parse import quote, quote_plus

import pytest
from click.testing import CliRunner

from harness import pipeline
from harness.cli.commands import cli
from harness.cli.run import make_spec
from harness.db import Features, TargetOptions
from harness.environments.protocol import PRIMARY
from harness.errors import UsageError
from harness.history import History, Op, read_history
from harness.history.events import Doubt, operations
from harness.history.recorded import Recorded
from harness.history.recorder import Recorder
from harness.inputs.redaction import Redactor
from harness.plugins.applications.checking.exit_code import ExitCode
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.running.program import Program
from harness.plugins.applications.running.variables import DATABASE_VARIABLES, variables
from harness.results import Run
from harness.spec import Spec
from harness.topology import Shard, Topology

STARTS_CHILD_PROCESS = """
import subprocess, sys, time
child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"])
print("\\x1b[31mstarted\\x1b[0m", child.pid, flush=True)
time.sleep(float(sys.argv[1]))
print("===== 1 failed, 2 passed =====")
sys.exit(7)
"""


def make_program(folder: Path, *arguments: str, **variables: str) -> Program:
    """Return an application that starts a child process.

    The callback that registers and unregisters its process group for cleanup only logs its calls,
    in the file `guarded`.
    """
    (folder / "app.py").write_text(STARTS_CHILD_PROCESS)

    async def guard(pid: int, on: bool) -> None:
        with (folder / "guarded").open("a") as file:
            file.write(f"{pid} {on}\n")

    command = " ".join([sys.executable, str(folder / "app.py"), *arguments])
    return Program(command, folder / "logs" / "application.log", variables, guard)


def is_running(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False


@pytest.mark.skipif(not Path("/proc/self/stat").exists(), reason="looks at processes in /proc")
@pytest.mark.parametrize("exits", [True, False], ids=["by-itself", "cancelled"])
def test_stopping_an_application_stops_its_children(tmp_path: Path, exits: bool) -> None:
    application = make_program(tmp_path, "0" if exits else "60", REDIS_PASSWORD="2 passed")

    async def main() -> int | None:
        running = asyncio.create_task(application.run())
        if not exits:
            while not application.output_tail() and not running.done():
                await asyncio.sleep(0.01)
            running.cancel()
        try:
            return await running
        except asyncio.CancelledError:
            return None

    assert asyncio.run(main()) == (7 if exits else None)
    output = application.output_tail()
    assert output[0].startswith("started ")
    assert not exits or output[1] == "1 failed, (redacted)"
    child = int(output[0].split()[1])
    deadline = time.monotonic() + 60
    while is_running(child) and time.monotonic() < deadline:
        time.sleep(0.01)
    assert not is_running(child)
    guarded = [line.split()[1] for line in (tmp_path / "guarded").read_text().splitlines()]
    assert guarded == ["True", "False"]


def test_application_does_not_inherit_variables_of_another_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = (Path(__file__).parents[4] / "docs/reference/application-reference.md").read_text()
    documented = set(re.findall(r"`(REDIS_\w+)`", page))
    assert len(documented) > 8
    for name in {*documented, *DATABASE_VARIABLES}:
        monkeypatch.setenv(name, "/other/ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", "/other/bundle.pem")
    monkeypatch.setenv("NODE_EXTRA_CA_CERTS", "/my/own.pem")
    monkeypatch.setenv("REDIS_TIMEOUT", "3")
    log = tmp_path / "log"

    async def guard(pid: int, on: bool) -> None:
        pass

    assert asyncio.run(Program("env", log, {"REDIS_URL": "ours"}, guard).run()) == 0
    env = dict(line.split("=", 1) for line in log.read_text().splitlines() if "=" in line)
    assert {name: env[name] for name in {*documented, *DATABASE_VARIABLES} if name in env} == {
        "REDIS_URL": "ours"
    }
    assert "SSL_CERT_FILE" not in env
    assert (env["NODE_EXTRA_CA_CERTS"], env["REDIS_TIMEOUT"]) == ("/my/own.pem", "3")


SECRET = 'pa"ss\\w0rd é&/ %25<'


@pytest.mark.parametrize(
    "printed",
    [
        SECRET,
        repr(SECRET),
        json.dumps(SECRET),
        json.dumps(SECRET, ensure_ascii=False),
        json.dumps(SECRET).replace("/", "\\/").replace("<", "\\u003C"),
        quote(SECRET, safe=""),
        quote(SECRET, safe="/&<").lower(),
        quote_plus(SECRET),
    ],
)
def test_password_is_redacted_in_every_escaped_form(printed: str) -> None:
    assert Redactor(SECRET).redact_text(f"to {printed}!").strip("to !'\"") == "(redacted)"
    assert Redactor(None).redact_text(printed) == printed


PRINTS_PASSWORD_IN_CHUNKS = """
import os, sys, time
secret = os.environ["REDIS_PASSWORD"]
print("begun\\nat ", end="", flush=True)
while not os.path.exists(sys.argv[1]):
    time.sleep(0.01)
for part in (secret[:3], secret[3:], "\\n", "x" * 500, secret, "\\n"):
    print(part, end="", flush=True)
    time.sleep(0.05)
time.sleep(60)
"""


def test_log_never_contains_the_password_while_the_program_runs(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(PRINTS_PASSWORD_IN_CHUNKS)
    log = tmp_path / "log"

    async def guard(pid: int, on: bool) -> None:
        pass

    async def main() -> set[str]:
        application = Program(
            f"{sys.executable} {tmp_path / 'app.py'} {tmp_path / 'seen'}",
            log,
            {"REDIS_PASSWORD": "s3cret"},
            guard,
        )
        seen = set()
        async with application.started(), asyncio.timeout(60):
            while (text := log.read_text()).count("\n") < 3:
                seen.add(text)
                if text:
                    (tmp_path / "seen").touch()
                await asyncio.sleep(0.01)
        return seen

    seen = asyncio.run(main())
    assert "begun\n" in seen, "complete lines must be logged immediately"
    assert not [text for text in seen if "s3c" in text]
    assert log.read_text() == f"begun\nat (redacted)\n{'x' * 500}(redacted)\n"


@pytest.mark.parametrize("command", ["", "'open", "no-such-program-here tests"])
def test_invalid_command_is_rejected_before_anything_starts(command: str) -> None:
    with pytest.raises(UsageError, match="--application"):
        Program(command, Path(os.devnull), {}, None)


class StubDeployment:
    """A stub of both a target and its environment.

    It has just the members needed to compute an application's environment variables.
    """

    features = Features()
    options = TargetOptions()
    application_login = None
    trusted = None

    def topology(self) -> Topology:
        return Topology([Shard(nodes=["n1", "n2"], primary="n2")])

    def public_address(self, process: str) -> tuple[str, int]:
        return "127.0.0.1", {PRIMARY: 7000, "n2": 7002}[process]


def test_placeholders_in_application_variables_are_expanded() -> None:
    stub = StubDeployment()
    found = variables(stub, stub, {"CACHE": "{url}/1", "AT": "{host} {port} {{}}"})
    assert found == {
        "REDIS_URL": "redis://127.0.0.1:7000",
        "REDIS_HOST": "127.0.0.1",
        "REDIS_PORT": "7000",
        "CACHE": "redis://127.0.0.1:7000/1",
        "AT": "127.0.0.1 7000 {}",
    }
    for text in ("{sentinels}", "{", "{0}", "{port.x}"):
        with pytest.raises(UsageError, match="available placeholders"):
            variables(stub, stub, {"CACHE": text})


def test_buffered_events_are_merged_with_later_recorded_events(tmp_path: Path) -> None:
    def op(time: int, kind: str, process: int | str) -> Op:
        return Op(0, time, kind, process, "write")

    async def main(name: str, *, interrupted: bool) -> list[tuple[int, int]]:
        recorder = Recorder(tmp_path / name)
        for each in operations(Doubt(what="before"), None, 0, 1):
            recorder(each)
        recorder.hold()
        recorder.note(Doubt(what="first"), 5)
        recorder.note(Doubt(what="last"), 20)
        if not interrupted:
            recorder.release([op(3, "invoke", 0), op(7, "ok", 0), op(30, "invoke", 1)])
            recorder.note(Doubt(what="after"), 40)
        recorder.close()
        history, _ = read_history(tmp_path / name)
        return [(each.index, each.time) for each in history]

    all_times = [1, 1, 3, 5, 5, 7, 20, 20, 30, 40, 40]
    assert asyncio.run(main("whole", interrupted=False)) == list(enumerate(all_times))
    assert asyncio.run(main("cut", interrupted=True)) == list(enumerate([1, 1, 5, 5, 20, 20]))


@pytest.mark.parametrize(
    ("ended", "expected_reason"),
    [
        (
            ApplicationEnded(code=1, runs=1, failed=1, seconds=3.5, output=["a", "b", "1 failed"]),
            "the application ended with exit code 1 after 3.5 s: b | 1 failed",
        ),
        (
            ApplicationEnded(code=0, runs=9, stopped=True, seconds=60),
            ("0 of 9 runs of the application failed in 60 s"),
        ),
        (
            ApplicationEnded(code=-9, runs=9, failed=2, stopped=True, seconds=60),
            "2 of 9 runs of the application failed in 60 s, the first with signal SIGKILL",
        ),
        (
            ApplicationEnded(stopped=True, seconds=600),
            "the application was still running after 600 s and was stopped",
        ),
    ],
)
def test_application_exit_status_is_reported_but_not_checked(
    ended: ApplicationEnded, expected_reason: str
) -> None:
    verdict = ExitCode().check(Recorded(History(operations(ended, None, 0, 0))))
    assert (verdict.judged, verdict.why) == (False, expected_reason)


@pytest.mark.parametrize(
    "more",
    [
        [],
        ["--for", "90"],
        ["--time-limit", "30"],
        ["--application-variable", "CACHE_URL={url}/1"],
    ],
    ids=" ".join,
)
def test_printed_command_reproduces_the_spec_of_an_application_run(
    more: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    specs: list[Spec] = []

    def capture_spec(*args, **options) -> Spec:
        specs.append(make_spec(*args, **options))
        raise UsageError("enough")

    monkeypatch.setattr("harness.cli.run.make_spec", capture_spec)
    arguments = ["run", "--application", "pytest 'my tests'", "--seed", "1", *more]
    for _ in range(2):
        CliRunner().invoke(cli, arguments)
        arguments = shlex.split(specs[-1].command())[1:]
    first, again = specs
    assert first == again
    assert first.application == "pytest 'my tests'"
    assert first.time_limit_s == {"--for": 90, "--time-limit": 30}.get(more[0] if more else "", 600)


@pytest.mark.parametrize(
    "given",
    [
        {"repeat_s": 5.0},
        {"application_variables": {"A": "b"}},
        {"application": "pytest", "workload": "set"},
    ],
)
def test_options_that_contradict_each_other_are_refused(given) -> None:
    with pytest.raises(UsageError, match="--application"):
        Spec(**given)


def test_interrupted_check_is_not_restarted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a long run, checking again would delay the user's exit by minutes."""
    checked_runs: list[Run] = []

    def judge(folder: Run, say: object, **options) -> None:
        checked_runs.append(folder)
        raise KeyboardInterrupt

    monkeypatch.setattr(pipeline, "execute", lambda *given, **named: None)
    monkeypatch.setattr(pipeline, "judge", judge)
    (tmp_path / "history.jsonl").touch()
    with pytest.raises(KeyboardInterrupt):
        pipeline.run(Spec(), Run(tmp_path))
    assert len(checked_runs) == 1
