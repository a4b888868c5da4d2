"""Each kind of failure becomes a folder that works elsewhere, and cites the same failure."""

import errno
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import pipeline
from harness.campaigns.shrinking.candidates import CandidateRunner
from harness.cli.commands import run_command
from harness.errors import HistoryError
from harness.judging.failures import failures
from harness.results import Run
from tests.campaigns.regression_tests import PYTEST
from tests.conftest import require_server_binary
from tests.support.exploration import seeds, soak, soak_except
from tests.support.fault_plans import plan_file
from tests.support.scripted_runs import AZS, fault, partition

ISOLATED = [partition("primary", 0.3, 1.5, "n1", ["n2", "n3"]), fault("failover", 1.0, 1.2)]
PAIR = [partition("one", 0.3, 1.5, "n3", ["n1", "n2"]), fault("failover", 1.0, 1.2, to="n3")]
CUT = [fault("cut-and-kill", 0.3, 1.0, victim="primary")]
LOG_CUT = [partition("log", 0.2, 1.9, "primary", AZS)]
MODEL = "--target redis-model --time-limit 2 --rate 40 --concurrency 4"
MEMORYDB = "--target memorydb --time-limit 2 --option lease-ms=500 --option backoff-ms=800"

# By kind: the options, the faults, the check that fails, and an option that must survive.
FAILURES = {
    "a gate": (
        f"{MODEL} --rate 100 --concurrency 8 --write-concern wait=2 --gate linearizable",
        ISOLATED,
        "linearizable",
        "--gate linearizable",
    ),
    "a limit": (
        f"{MODEL} --workload set --max-unavailable 0.2s --rate 100",
        [fault("pause", 0.3, 1.8, victim="primary")],
        "availability",
        "--max-unavailable",
    ),
    "a confirmed write": (f"{MODEL} --workload set --write-concern wait=1", PAIR, "set", "wait=1"),
}


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def fail(options, faults, seed, command="run"):
    plan = plan_file(Path.cwd(), *faults)
    line = f"{command} --env simulated {options} --seed {seed} --plan {plan}"
    assert run_command(line.split()) == 1
    return Path("results/latest").resolve()


def leading_failure(folder):
    checked = pipeline.load_checked_run(Run(folder))
    first = failures(checked.results, checked.recorded)[0]
    return first.claim, first.id


def minimize_and_move(folder):
    assert run_command(["shrink", str(folder), "--results", "small"]) == 0
    page = Path("small/latest/report.html").read_text()
    assert 'class="principal ' not in page.partition('<details id="statistics">')[0]
    moved = Path(shutil.copytree("small/latest", "sent/folder"))
    notice = page.partition("This run is minimized")[2].partition("</p>")[0]
    companions = [moved / "reproduction.md", *moved.glob("test_*.py")]
    assert [moved / link for link in re.findall(r'href="(.*?)"', notice)] == companions
    for each in "small", "results":
        shutil.rmtree(each)
    Path("plan.json").unlink()
    assert [p.name for p in moved.rglob("*.*") if str(Path.cwd()) in p.read_text()] == []
    return moved


def run_regression_test(folder, old="", new=""):
    (test,) = folder.glob("test_*.py")
    assert old in test.read_text()
    test.write_text(test.read_text().replace(old, new))
    command = [*PYTEST, "-q", "-p", "no:cacheprovider", test]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def assert_each_step_cites(failure, moved, capsys):
    check, violation = failure
    assert leading_failure(moved) == failure
    capsys.readouterr()
    assert run_command(["replay", str(moved)]) == 0
    assert re.match(rf"identical  still fails: .*\[{check}\]", capsys.readouterr().out)
    (moved / "report.html").unlink()
    run_command(["report", str(moved)])
    assert 'class="tag invalid"' in (moved / "report.html").read_text()
    assert "## Steps" in (moved / "reproduction.md").read_text()
    message = f"the violation {violation} of the check {check} still occurs"
    assert message in run_regression_test(moved)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 3))
@pytest.mark.parametrize("kind", soak_except(FAILURES, "a gate"))
def test_a_failure_survives_each_step(kind, seed, capsys):
    options, faults, check, promise = FAILURES[kind]
    original = fail(options, faults, seed)
    assert "harness shrink" in capsys.readouterr().out
    failure = leading_failure(original)
    assert failure[0] == check
    moved = minimize_and_move(original)
    assert promise in Run(moved).read_record().command
    assert_each_step_cites(failure, moved, capsys)


@pytest.mark.system
def test_a_gate_that_failed_shows_the_commands(capsys):
    fail(*FAILURES["a gate"][:2], seed=0)
    out = capsys.readouterr().out
    assert re.match(r"(valid|unknown) \(but the gate failed\)", out)
    assert re.search(r"s  n1 was partitioned from n2 and n3", out)
    assert re.search(r"s  n1 \(primary\)  .*WAIT 2 500 → ", out)
    assert re.search(r"s  n[23] \(primary\)  (WATCH \S+ )?(GET|EVAL) ", out)


@pytest.mark.system
@pytest.mark.parametrize(
    ("bug", "options", "faults"),
    [
        soak("reply-before-commit", "--workload set --rate 60 --concurrency 3", CUT),
        soak("reads-not-held", "--rate 300", CUT),
        soak("lease-not-checked", "--rate 200 --clients stubborn", LOG_CUT),
    ],
)
def test_a_hunts_regression_test_passes_once_the_bug_is_gone(bug, options, faults, capsys):
    fail(f"{MEMORYDB} --bug {bug} {options} --runs 1 --jobs 1 --no-shrink", faults, 0, "hunt")
    found = next(Path("results/hunt").glob("2*/*/found"))
    failure = leading_failure(found)
    moved = minimize_and_move(found)
    assert_each_step_cites(failure, moved, capsys)
    assert "1 passed" in run_regression_test(moved, f'    bug="{bug}",\n')


CRASHING_FAULT = """
from harness.nemesis.protocol import Effect
from harness.redis.faults import admin_commands

class Crash(admin_commands.DebugSleep):
    name = "crashing:Crash"

    async def inject(self, system, arguments):
        try:
            await admin_commands.send_admin_command(system, "n3", "DEBUG", "SEGFAULT")
        except Exception:
            pass  # a server that crashes does not reply
        return admin_commands.CompletedFault({"node": "n3", "ms": 1}, Effect(True, {"took_ms": 1}))
"""


@pytest.mark.soak
@pytest.mark.simulated_servers
def test_a_crash_survives_each_step(monkeypatch, capsys):
    Path("crashing.py").write_text(CRASHING_FAULT)
    monkeypatch.syspath_prepend(Path.cwd())
    options = f"--target redis --binary {require_server_binary('redis-7.0')} --time-limit 1"
    options += " --rate 20 --concurrency 2 --option crash-memcheck-enabled=no"
    original = fail(options, [fault("crashing:Crash", 0.2, 0.3, ms=1, victim="n3")], 0)
    failure = leading_failure(original)
    assert failure[0] == "crashes"
    assert_each_step_cites(failure, minimize_and_move(original), capsys)


@pytest.mark.simulated_servers
@pytest.mark.soak
def test_the_regression_test_of_a_servers_bug_passes_on_a_server_without_it(capsys):
    """Redis reuses the votes of an earlier CLUSTER FAILOVER, whereas Valkey holds an election."""
    redis, valkey = require_server_binary("redis-7.0"), require_server_binary("valkey-9.1")
    nodes = enumerate(["n2", "n1", "n2"])
    faults = [fault("server-failover", 0.2 + 0.6 * n, 0.7 + 0.6 * n, to=to) for n, to in nodes]
    options = f"--target cluster --binary {redis} --nodes 3 --option shards=1 --workload set"
    options += " --option cluster-node-timeout=1000 --env-option latency=2ms"
    original = fail(f"{options} --rate 200 --time-limit 2.5", faults, 0)
    failure = leading_failure(original)
    moved = minimize_and_move(original)
    assert "requested with CLUSTER FAILOVER" in (moved / "reproduction.md").read_text()
    assert_each_step_cites(failure, moved, capsys)
    run_command(["replay", str(moved), "--binary", str(valkey)])
    assert "\ndifferent  no longer fails" in capsys.readouterr().out
    binary = f"binary={json.dumps(str(valkey))}"
    assert "1 passed" in run_regression_test(moved, f'binary="{redis.name}"', binary)


@pytest.mark.system
def test_ctrl_c_saves_the_smallest_run_so_far(monkeypatch):
    original, rank = fail(*FAILURES["a confirmed write"][:2], seed=0), CandidateRunner.rank

    def interrupted(self, candidate):
        if self.latest_failing is not None:
            raise KeyboardInterrupt
        return rank(self, candidate)

    monkeypatch.setattr(CandidateRunner, "rank", interrupted)
    assert run_command(["shrink", str(original), "--results", "small"]) == 130
    assert leading_failure(Path("small/latest")) == leading_failure(original)


@pytest.mark.system
def test_a_full_disk_ends_the_minimization(monkeypatch, capsys):
    original = fail(*FAILURES["a confirmed write"][:2], seed=0)

    def execute(*args, **kwargs):
        raise HistoryError("cannot write") from OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(pipeline, "execute", execute)
    assert run_command(["shrink", str(original), "--results", "small"]) > 2
    assert "this machine failed a trial" in capsys.readouterr().err
