"""No secret reaches a stored file or an output, and a repetition takes its secrets again."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest
import redis

from harness.cli import run_command
from harness.cli.arguments import Argument
from harness.cli.resumed_secrets import export_secrets
from harness.verdicts import USAGE
from tests.support import live_redis
from tests.support.exploration import soak, soak_except
from tests.support.secrets import CANARY, files_with_a_secret, harness

APPLICATION = """
import os, sys, time, redis
print(sys.argv, {name: value for name, value in os.environ.items() if "Zq7" in value})
client = redis.Redis.from_url(os.environ["REDIS_URL"])
for number in range(60):
    client.set(f"key:{number}", number)
    time.sleep(0.05)
sys.exit(1)
"""
# The history stores the last 200 characters of the output, so that limit falls inside a secret.
FAULT_SCRIPT = """
set -x
env | grep Zq7
: "$@" $FROM_FILE
touch active
set +x
printf '%s%0180d' "$CI_JOB_TOKEN" 0
"""
FIXTURE_TEST = """
import pytest

FAULT = "begin=echo $CI_JOB_TOKEN; false --token Zq7" + "CanaryFault;heal=true;probe=true"

@pytest.mark.harness_target(target="redis", nodes=1, fault_command=[("bad", FAULT)])
def test_failing_fault(harness_database):
    with harness_database.fault("bad"):
        pass
"""
OUTPUTS = ["--junit", "junit.xml", "--summary", "summary.md"]
COMMANDS = {
    "run": ["run", "--seed", "1", *OUTPUTS],
    "matrix": ["matrix", *OUTPUTS],
    "hunt": ["hunt", "--seed", "1", "--runs", "1", "--no-shrink"],
}


def programs(inputs: Path):
    """Return the options for an application and a fault that print every secret that they get."""
    (inputs / "application.py").write_text(APPLICATION)
    (inputs / "fault.sh").write_text(FAULT_SCRIPT)
    application = [sys.executable, str(inputs / "application.py"), f"--api-key={CANARY}Argument"]
    begin = f"FROM_FILE=$(cat {inputs}/known) sh {inputs}/fault.sh --password {CANARY}Fault"
    return [
        "--application",
        shlex.join(application),
        "--application-must-pass",
        "--application-variable",
        f"DB_PASSWORD={CANARY}Variable",
        "--application-variable",
        f"QUEUE_URL=amqp://app:{CANARY}Url@queue",
        "--nemesis",
        "noisy",
        "--interval",
        "0.3",
        "--fault-command",
        "noisy",
        f"begin={begin};heal=rm -f active;probe=ls active || ! env",
    ]


def assert_no_secret_is_stored(folder, command, options):
    inherited = {"CI_JOB_TOKEN": f"{CANARY}Inherited{'9' * 20}"}
    inherited["HARNESS_SENTINEL_PASSWORD"] = f"{CANARY}Sentinel"
    done = harness(folder, *COMMANDS[command], *options, **inherited)
    assert done.returncode == 1, done.stdout + done.stderr
    run = next(folder.rglob("history.jsonl")).parent
    assert "(redacted)" in (run / "history.jsonl").read_text()
    assert "(redacted)" in (run / "logs" / "application.log").read_text()
    # Neither command gets a secret.
    assert harness(folder, "check", run, "--json").returncode == 1
    assert harness(folder, "report", run).returncode == 0
    assert files_with_a_secret(folder) == []


@pytest.mark.real
@pytest.mark.usefixtures("redis_server")
def test_published_outputs_show_only_the_templates_among_variables(tmp_path):
    options = ["--nodes", "1", "--application", "false", "--application-must-pass"]
    options += [f"--application-variable={each}" for each in (f"ODD={CANARY}", "CACHE={url}/1")]
    done = harness(tmp_path, *COMMANDS["run"], *options)
    assert done.returncode == 1, done.stdout + done.stderr
    for path in "junit.xml", "summary.md", "results/latest/report.html":
        text = (tmp_path / path).read_text()
        assert ("ODD=" in text, "CACHE={url}/1" in text, CANARY in text) == (True, True, False)


@pytest.fixture
def folders(tmp_path):
    for name in ("inputs", "outputs"):
        (tmp_path / name).mkdir()
    return tmp_path / "inputs", tmp_path / "outputs"


@pytest.mark.real
@pytest.mark.usefixtures("redis_server")
@pytest.mark.parametrize("command", soak_except(COMMANDS, "run"))
def test_servers_that_the_harness_starts(folders, command):
    inputs, outputs = folders
    known = "Login", "Rule", "Name", "Key", "File", "Bob"
    (inputs / "known").write_text(" ".join(CANARY + each for each in known))
    (inputs / "redis.conf").write_text(f"requirepass {CANARY}File\nuser bob on >{CANARY}Bob\n")
    options = [
        "--target",
        "redis",
        "--nodes",
        "1",
        "--password",
        f"{CANARY}Login",
        "--config",
        inputs / "redis.conf",
        "--option",
        f"user=alice on >{CANARY}Rule ~* +@all",
        "--option",
        f"rename-command=LOLWUT {CANARY}Name",
        "--option",
        f"tls-key-file-pass={CANARY}Key",
    ]
    assert_no_secret_is_stored(outputs, command, [*options, *programs(inputs)])


@pytest.mark.real
@pytest.mark.parametrize(
    ("source", "command"),
    [
        soak("url", "run"),
        ("url", "matrix"),
        soak("url", "hunt"),
        soak("command", "run"),
        soak("command", "matrix"),
        soak("command", "hunt"),
    ],
)
def test_existing_servers(folders, command, source):
    inputs, outputs = folders
    password = f"{CANARY}Login"
    (inputs / "known").write_text(password)
    with live_redis.redis_server(inputs) as port:
        with redis.Redis("127.0.0.1", port) as client:
            client.config_set("requirepass", password)
        login = {
            "url": ["--nodes", f"redis://:{password}@127.0.0.1:{port}"],
            "command": ["--nodes", f"127.0.0.1:{port}", "--password-command", f"echo {password}"],
        }
        assert_no_secret_is_stored(outputs, command, [*login[source], *programs(inputs)])


@pytest.mark.real
@pytest.mark.usefixtures("redis_server")
def test_a_server_that_quotes_its_refused_setting(tmp_path):
    option = f"user=alice on >{CANARY}Rule no-such-rule"
    done = harness(tmp_path, "run", "--target", "redis", "--nodes", "1", "--option", option)
    assert done.returncode > 2
    assert "(redacted " in "".join(log.read_text() for log in tmp_path.rglob("n1.log"))
    assert files_with_a_secret(tmp_path) == []


@pytest.mark.real
@pytest.mark.usefixtures("redis_server")
@pytest.mark.parametrize("command", [soak("matrix"), "hunt"])
def test_resuming_takes_the_secrets_again(tmp_path, command, monkeypatch, capsys):
    secrets = ["--option", f"user=alice on >{CANARY}Rule", "--password", f"{CANARY}Login"]
    test = ["--target", "redis", "--nodes", "1", "--workload", "set", "--nemesis", "none"]
    limits = ["--time-limit", "1", "--rate", "100", "--runs", "1", "--jobs", "1", "--seed", "1"]
    harness(tmp_path, command, *test, *limits, *secrets)
    monkeypatch.chdir(tmp_path)

    def resuming(*options):
        """Leave one run to do, and return the arguments that resume the command."""
        runs = []
        if command == "hunt":
            runs = ["--runs", len(next(tmp_path.rglob("runs.jsonl")).read_text().splitlines()) + 1]
        else:
            for results in list(tmp_path.rglob("results.json")):
                results.unlink()
        return [command, *map(str, runs), *options, "--resume"]

    def refusal(*options):
        assert run_command(resuming(*options)) == USAGE
        out, err = capsys.readouterr()
        assert CANARY not in out + err
        return err

    assert "set HARNESS_PASSWORD" in refusal()
    assert "set HARNESS_SECRET_USER" in refusal(*secrets[2:])
    assert "--resume reuses" in refusal(*secrets, "--option", "hz=20")
    assert harness(tmp_path, *resuming(*secrets)).returncode == 0
    variables = {"HARNESS_PASSWORD": f"{CANARY}Login", "HARNESS_SECRET_USER": f"{CANARY}Rule"}
    assert harness(tmp_path, *resuming(), **variables).returncode == 0
    assert files_with_a_secret(tmp_path) == []


def test_resuming_matches_each_secret_with_its_own_option():
    stored = [
        "--application=a --token ${HARNESS_SECRET_A}",
        "--application=b --token ${HARNESS_SECRET_B}",
    ]
    given = [Argument("--application", (text,)) for text in ("b --token two", "a --token one")]
    given.append(Argument("--nodes", ("redis://:login@127.0.0.1:1",)))
    with click.Context(click.Command("resume")):
        export_secrets(given, stored)
        names = "HARNESS_SECRET_A", "HARNESS_SECRET_B", "HARNESS_PASSWORD"
        assert [os.environ[name] for name in names] == ["one", "two", "login"]


@pytest.mark.real
@pytest.mark.usefixtures("redis_server")
def test_the_database_of_a_pytest_fixture(tmp_path):
    (tmp_path / "test_fixture.py").write_text(FIXTURE_TEST)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--tb=line", "--basetemp=folders"],
        cwd=tmp_path,
        env=os.environ | {"CI_JOB_TOKEN": f"{CANARY}Inherited"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "(redacted)" in done.stdout
    assert CANARY not in done.stdout + done.stderr


@pytest.mark.system
def test_a_replay_needs_no_password(tmp_path):
    login = {"HARNESS_PASSWORD": f"{CANARY}Login"}
    test = [
        "--target",
        "memorydb",
        "--env",
        "simulated",
        "--seed",
        "1",
        "--time-limit",
        "5",
        "--rate",
        "100",
    ]
    assert harness(tmp_path, "run", *test, **login).returncode == 0
    assert harness(tmp_path, "replay", "results/latest").returncode == 0
    assert harness(tmp_path, "replay", "results/latest", **login).returncode == 0
    assert files_with_a_secret(tmp_path) == []


@pytest.mark.system
def test_a_secret_that_an_earlier_release_stored_is_not_shown(tmp_path):
    test = [
        "--target",
        "redis-model",
        "--env",
        "simulated",
        "--seed",
        "1",
        "--time-limit",
        "5",
        "--rate",
        "100",
    ]
    assert harness(tmp_path, "run", *test).returncode == 0
    path = tmp_path / "results" / "latest" / "test.json"
    record = json.loads(path.read_text())
    record["spec"]["options"] = record["target"]["options"] = {"user": f"alice >{CANARY}Rule"}
    record["command"] += f" --option 'user=alice >{CANARY}Rule'"
    path.write_text(json.dumps(record))
    assert harness(tmp_path, "check", "results/latest", "--json").returncode == 0
    assert harness(tmp_path, "report", "results/latest").returncode == 0
    assert {Path(each).name for each in files_with_a_secret(tmp_path)} == {"test.json"}
