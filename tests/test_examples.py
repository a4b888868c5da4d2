"""The commands at the top of each example's test file have the verdicts that they state."""

import itertools
import json
import os
import re
import shlex
import shutil
import subprocess
import sys

import pytest

from harness.history.record import PlannedFault
from harness.redis.binaries import VARIABLE
from harness.results import Run
from tests.conftest import ROOT, require_server_binary, skip_unless_available
from tests.repository.pages import blocks
from tests.support.command_lines import resolve_command_line
from tests.support.fault_plans import plan_file
from tests.support.runs.warm import run_warm
from tests.support.verdicts import assert_valid_unless_overloaded

DEBIAN_PATH = f"/usr/bin:{os.environ['PATH']}"  # client libraries are installed for that Python
# Only `make nightly` installs these servers.
# By test file: the server, the client's library, and a pattern for the expected violation.
NIGHTLY = {
    "galera": ("mariadbd", "pymysql", "stale read"),
    "mariadb": ("mariadbd", "pymysql", "non-repeatable read"),
    "mongodb": ("mongod", "pymongo", "lost write"),
    "nats": ("nats-server", "socket", "lost write"),
    "rabbitmq": ("rabbitmq-server", "pika", "lost|not linearizable"),
    "zookeeper": ("/usr/share/zookeeper/bin/zkServer.sh", "kazoo", "stale read"),
}
# These examples need a module that no package provides, so they are only resolved.
NEVER_RUN = ("redisraft", "redisraft-2020")
# The guides run designs.toml and etcd.toml, and redis/test_compatibility.py the others.
RUN_ELSEWHERE = ("designs", "etcd", "fakeredis", "kvrocks", "twemproxy")
FILES = {file.stem: file for file in sorted(ROOT.glob("examples/**/*.toml"))}
IN_CI = sorted(FILES.keys() - {*NIGHTLY, *NEVER_RUN, *RUN_ELSEWHERE, "etcd-faults"})
# In CI, this plan replaces the random faults of an example.
POWER_FAILURES = [PlannedFault(at_s=at_s, fault="power", until_s=at_s + 0.5) for at_s in (1, 3)]


def commands(examples):
    for example in examples:
        found = re.findall(r"(?m)^# (valid|invalid): (harness .*)", FILES[example].read_text())
        assert {verdict for verdict, _ in found} == {"valid", "invalid"}, (
            f"{example}: state a `valid:` and an `invalid:` command"
        )
        for number, (verdict, command) in enumerate(found):
            marks = [] if number < 2 else [pytest.mark.soak]
            name = f"{example}-{number}-{verdict}"
            yield pytest.param(example, verdict, command, marks=marks, id=name)


def run(folder, command):
    argv = [sys.executable, "-m", *shlex.split(command), "--seed", "1", "--results", folder]
    return run_warm(argv, cwd=ROOT)


def assert_verdict(folder, command, verdict, violation=None):
    done = run(folder, command)
    assert done.returncode == (verdict == "invalid"), done.stdout + done.stderr
    assert verdict == "valid" or re.search(violation, done.stdout), done.stdout


@pytest.mark.real
@pytest.mark.parametrize(("example", "verdict", "command"), [*commands(IN_CI)])
def test_a_command_has_its_stated_verdict(
    nothing_left, monkeypatch, request, example, verdict, command
):
    monkeypatch.setenv("PATH", DEBIAN_PATH)
    if not request.node.get_closest_marker("soak"):
        command += f" --plan {plan_file(nothing_left, *POWER_FAILURES)}"
    assert_verdict(nothing_left, f"{command} --overtime 60", verdict, "lost write")


@pytest.mark.soak
@pytest.mark.real
def test_a_cell_of_the_etcd_matrix_is_valid(nothing_left):
    skip_unless_available(shutil.which("etcd"), "etcd is not installed")
    cell = "--workload set --nemesis kill --runs 1 --time-limit 2 --overtime 60"
    done = run(nothing_left, f"harness matrix examples/etcd-faults.toml {cell}")
    assert "set under kill" in done.stdout, done.stdout + done.stderr
    (folder,) = {each.resolve().parent for each in nothing_left.rglob("results.json")}
    assert_valid_unless_overloaded(folder)
    results = Run(folder).read_results()
    assert done.returncode == results.exit_code, done.stdout + done.stderr
    assert results.tested.faults["kill"].effective > 0


@pytest.mark.slow
@pytest.mark.parametrize("example", [*NIGHTLY, *NEVER_RUN])
def test_an_example_that_ci_cannot_run_is_accepted(example):
    assert resolve_command_line(["run", str(FILES[example])])["specs"]


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.timeout(400)
@pytest.mark.parametrize(("example", "verdict", "command"), [*commands(NIGHTLY)])
def test_a_further_server_has_its_verdict(nothing_left, monkeypatch, example, verdict, command):
    server, library, violation = NIGHTLY[example]
    monkeypatch.setenv("PATH", DEBIAN_PATH)
    skip_unless_available(shutil.which(server), f"{server} is not installed")
    imported = subprocess.run(["python3", "-c", f"import {library}"], check=False)
    skip_unless_available(imported.returncode == 0, f"{library} is not installed")
    assert_verdict(nothing_left, command, verdict, violation)


def compare_designs(folder, seed):
    """Return the output of the README's comparison, and its pairs of ranked variants."""
    argv = [sys.executable, "-m", "harness", "matrix", "examples/designs.toml", "--runs", "20"]
    argv += ["--seed", str(seed), "--results", folder]
    output = run_warm(argv, cwd=ROOT).stdout
    (file,) = folder.glob("matrix/2*/comparison.json")
    return output, {
        (scenario["title"], figure, ahead, behind)
        for scenario in json.loads(file.read_text())["scenarios"]
        for figure, ranking in scenario["rankings"].items()
        for better, worse in itertools.combinations(ranking["tiers"], 2)
        for ahead, behind in itertools.product(better, worse)
    }


@pytest.mark.real
@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_the_readme_quotes_the_designs_and_other_seeds_reverse_no_ranking(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE["redis"], str(require_server_binary("redis-7.0")))
    output, ranked = compare_designs(tmp_path / "first", 1)
    (quoted,) = (each.text for each in blocks("README.md") if "Safety and outages" in each.text)
    assert [line for line in quoted.splitlines() if line not in {*output.splitlines(), "…"}] == []
    _, again = compare_designs(tmp_path / "second", 21)
    assert ranked & again
    assert not ranked & {(title, figure, b, a) for title, figure, a, b in again}
