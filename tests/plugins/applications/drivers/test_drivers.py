"""Workloads that run through a client library, using built-in or user-supplied driver programs."""

import asyncio
import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
from click.testing import CliRunner

import harness
from harness.cli.commands import cli
from harness.environments.ports import LOOPBACK
from harness.errors import UsageError
from harness.history.record import Plan, PlannedFault
from harness.history.results import Results
from harness.plugins.applications.checking.drivers.driver import APPLIED_TWICE, REPLY_INVENTED
from harness.plugins.applications.drivers import BUILT_IN
from harness.plugins.applications.drivers.calls import COMMANDS
from harness.plugins.applications.drivers.protocol import Driver, DriverReply
from harness.plugins.applications.drivers.python import redis_py_client
from harness.plugins.applications.running.program import Program
from harness.plugins.applications.running.variables import DATABASE_VARIABLES
from harness.spec import Spec
from tests.conftest import ROOT, skip_unless_available
from tests.support.exploration import soak_except
from tests.support.external_servers import send_command
from tests.support.live_redis import redis_server
from tests.support.runs.sentinel import one_failover as one_failover

CARELESS_DRIVER = shlex.join(
    [sys.executable, str(Path(__file__).parents[3] / "drivers" / "careless.py")]
)
# A fake ioredis package that echoes its URL and each command. It has only the methods that the
# driver program calls.
FAKE_IOREDIS = """
exports.Redis = class {
  constructor(url) { this.url = url; }
  on() {}
  async call(...words) {
    if (words[0] === "FAIL") throw new Error("no");
    return [this.url, ...words];
  }
};
"""


def run_with_driver(folder: Path, driver: str, time_limit_s: float = 2, **options) -> Results:
    plan = options.pop("plan", Plan())
    spec = Spec(driver=driver, time_limit_s=time_limit_s, seed=1, **options)
    return harness.run(spec, harness.plan_run(folder, "driver"), plan=plan)


@pytest.mark.real
@pytest.mark.parametrize("workload", soak_except(sorted(COMMANDS.keys() - {"cache"}), "queue"))
def test_correct_driver_is_valid(workload: str, nothing_left: Path) -> None:
    results = run_with_driver(nothing_left, "redis-py", workload=workload)
    assert results.valid is True, results.why
    assert results.claims["driver"].evidence["calls"] > 300
    assert results.claims["callers"].evidence == {
        "longest_s": 0,
        "never": [],
        "errors": {},
        "client": "Redis(host, port)",
        "longest_outage_at_least_s": 0,
        "longest_outage_at_most_s": 0,
    }


@pytest.mark.real
@pytest.mark.parametrize(("how", "kind"), [("twice", APPLIED_TWICE), ("lies", REPLY_INVENTED)])
def test_driver_errors_are_distinguished_from_server_errors(
    how: str, kind: str, nothing_left: Path
) -> None:
    results = run_with_driver(nothing_left, f"{CARELESS_DRIVER} {how}")
    assert results.valid is False
    counted = results.claims["driver"].evidence
    assert counted["violations"] == {kind: counted["calls"] // 10}
    others = {name: claim.valid for name, claim in results.claims.items() if name != "driver"}
    assert set(others.values()) == {True}, others
    report = nothing_left / "driver" / "latest" / "report.html"
    assert (
        "The client library violated a guarantee; no violation was found in the database"
        in report.read_text()
    )


PASSWORD_LEAKING_DRIVER = """
import json, os, sys
print("to " + os.environ["REDIS_URL"], flush=True)
print(json.dumps({"client": "connect(" + os.environ["REDIS_URL"] + ")"}), flush=True)
for line in sys.stdin:
    asked = json.loads(line)
    told = json.dumps(os.environ["REDIS_PASSWORD"]) + " " + os.environ["REDIS_URL"]
    print(json.dumps({"id": asked["id"], "error": "cannot reach " + told}), flush=True)
print("my input has ended", file=sys.stderr, flush=True)
"""


def test_driver_output_hides_the_password_and_driver_exits_on_eof(tmp_path: Path) -> None:
    secret = 'pa"ss\\w0rd'
    variables = {"REDIS_PASSWORD": secret, "REDIS_URL": f"redis://:{quote(secret)}@h"}
    log = tmp_path / "driver.log"

    async def guard(pid: int, on: bool) -> None:
        pass

    async def main() -> DriverReply:
        program = Program(
            shlex.join([sys.executable, "-c", PASSWORD_LEAKING_DRIVER]), log, variables, guard
        )
        async with program.started(talks=True) as process:
            driver = Driver(process, program.log)
            listening = asyncio.create_task(driver.listen())
            reply = await driver.call(1, ["GET", "k"])
            listening.cancel()
        assert driver.client == "connect(redis://:(redacted)@h)"
        assert process.returncode == 0, "the driver must exit on EOF, without being killed"
        return reply

    reply = asyncio.run(main())
    assert reply.error == 'cannot reach "(redacted)" redis://:(redacted)@h'
    assert log.read_text() == "to redis://:(redacted)@h\nmy input has ended\n"


@pytest.mark.real
def test_external_servers_keep_only_their_original_data(nothing_left: Path) -> None:
    (nothing_left / "data").mkdir()
    with redis_server(nothing_left / "data") as port:
        send_command(port, "SET", "theirs", "1")
        results = run_with_driver(
            nothing_left, "redis-py", workload="set", nodes=f"{LOOPBACK}:{port}"
        )
        assert results.valid is True, results.why
        assert send_command(port, "KEYS", "*") == ["theirs"]


@pytest.mark.real
def test_driver_finds_the_new_primary_after_a_failover(
    nothing_left: Path, one_failover: dict
) -> None:
    kill = PlannedFault(at_s=0.5, fault="kill", arguments={"victim": "primary"}, until_s=2)
    results = run_with_driver(
        nothing_left,
        "redis-py",
        target="sentinel",
        plan=Plan(faults=(kill,)),
        rate=50,
        options=one_failover,
    )
    evidence = results.claims["callers"].evidence
    assert evidence["never"] == []
    assert evidence["client"].startswith("Sentinel(sentinels, socket_timeout=0.1)")
    history, _ = harness.read_history(harness.Run(nothing_left / "driver" / "latest").history)
    assert len({op.node for op in history if op.type == "ok" and op.f == "write"}) == 2


@pytest.mark.real
@pytest.mark.parametrize(
    ("program", "why"),
    [
        ("import sys; sys.exit('install it')", "the driver program exited: install it"),
        ("import sys; print(sys.stdin.readline())", "which is not a reply to a pending call"),
        ("print('{}')", "program printed '{}', which is not a reply to a pending call"),
    ],
)
def test_program_that_violates_the_driver_protocol_is_rejected(
    program: str, why: str, nothing_left: Path
) -> None:
    with pytest.raises(UsageError, match="--driver") as refused:
        run_with_driver(nothing_left, shlex.join([sys.executable, "-c", program]), nodes=1)
    assert why in str(refused.value)


def send_to_driver(
    driver: str, folder: Path, *lines: dict, **variables: str
) -> tuple[list[dict], str]:
    """Send JSON lines to a built-in driver program, and return its replies and its stderr."""
    skip_unless_available(shutil.which(BUILT_IN[driver][0]), f"no {BUILT_IN[driver][0]} on PATH")
    env = {name: text for name, text in os.environ.items() if not name.startswith("REDIS_")}
    done = subprocess.run(
        BUILT_IN[driver],
        cwd=folder,
        env=env | variables,
        capture_output=True,
        text=True,
        input="".join(json.dumps(line) + "\n" for line in lines),
        check=False,
        timeout=60,
    )
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr


@pytest.mark.real
@pytest.mark.parametrize("driver", BUILT_IN)
def test_driver_refuses_to_start_without_redis_url(driver: str, tmp_path: Path) -> None:
    replies, errors = send_to_driver(
        driver, tmp_path, {"id": 1, "key": "k", "command": ["GET", "k"]}
    )
    assert replies == []
    assert errors == "REDIS_URL is not set\n"


@pytest.mark.real
def test_driver_package_is_loaded_from_the_working_directory(tmp_path: Path) -> None:
    url = "redis://127.0.0.1:1"
    replies, errors = send_to_driver("ioredis", tmp_path, REDIS_URL=url)
    assert (replies, errors.strip()) == (
        [],
        "the package ioredis is not installed in this folder; run `npm install ioredis`",
    )
    (tmp_path / "node_modules" / "ioredis").mkdir(parents=True)
    (tmp_path / "node_modules" / "ioredis" / "index.js").write_text(FAKE_IOREDIS)
    requests = [{"id": 1, "key": "k", "command": ["GET", "k"]}, {"id": 2, "command": ["FAIL"]}]
    replies, _ = send_to_driver("ioredis", tmp_path, *requests, REDIS_URL=url)
    assert replies == [
        {"client": "new Redis(url)"},
        {"id": 1, "value": [url, "GET", "k"]},
        {"id": 2, "error": "Error: no"},
    ]


@pytest.mark.parametrize(
    ("from_url", "construction", "retries"),
    [(False, "Redis(host, port)", True), (True, "Redis.from_url(url)", False)],
)
def test_only_the_readme_construction_of_redis_py_retries(
    from_url: bool, construction: str, retries: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The manual describes this difference, so notice if a release of redis-py removes it."""
    for name in DATABASE_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("REDIS_URL", f"redis://{LOOPBACK}:1")  # nothing connects to this address
    monkeypatch.setenv("REDIS_HOST", LOOPBACK)
    monkeypatch.setenv("REDIS_PORT", "1")
    client, reported = redis_py_client(from_url=from_url)
    assert reported == construction
    assert (client.connection_pool.make_connection().retry.get_retries() > 0) is retries


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (["--workload", "bank"], "choose from: set, queue, counter, lock"),
        (["--workload", "register"], "choose from: set, queue, counter, lock"),
        (["--application", "ls"], "--driver and --application cannot be combined"),
        (["--env", "simulated"], "cannot connect to its servers"),
    ],
)
def test_unsupported_driver_options_are_rejected(
    given: list[str], why: str, tmp_path: Path
) -> None:
    arguments = ["run", "--driver", "redis-py", "--results", str(tmp_path), *given]
    done = CliRunner().invoke(cli, arguments)
    assert isinstance(done.exception, UsageError)
    assert why in str(done.exception)


def test_printed_command_includes_the_driver() -> None:
    spec = Spec(driver="./mine --fast", seed=1)
    arguments = shlex.split(spec.command())
    assert arguments[arguments.index("--driver") + 1] == "./mine --fast"
    assert arguments[arguments.index("--workload") + 1] == "counter"
    assert spec.directory_name == "redis-counter-mine-none"


@pytest.mark.real
def test_cache_workload_is_unknown_for_a_driver_without_a_cache(nothing_left):
    results = run_with_driver(nothing_left, "redis-py", workload="cache")
    assert results.valid == "unknown"
    assert "enable client-side caching" in results.claims["fresh-cache"].why


@pytest.mark.soak
@pytest.mark.real
def test_node_redis_cache_stays_fresh_while_the_reference_fails_over(nothing_left, monkeypatch):
    skip_unless_available((ROOT / "node_modules" / "redis").is_dir(), "no node-redis: npm install")
    monkeypatch.chdir(ROOT)
    plan = Plan(faults=(PlannedFault(at_s=0.5, fault="failover", until_s=1),))
    results = run_with_driver(
        nothing_left,
        "node-redis",
        target="memorydb",
        workload="cache",
        plan=plan,
        time_limit_s=8,
        rate=100,
    )
    assert results.tested.faults["failover"].effective == 1
    claim = results.claims["fresh-cache"]
    assert claim.valid is True, claim.why
