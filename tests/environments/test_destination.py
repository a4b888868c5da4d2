"""Every command that injects faults first prints where they go."""

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.ssh import config
from harness.inputs.deployment_options import Place
from harness.running.building.assembly import assemble
from harness.spec import Spec
from tests.environments.conftest import harness
from tests.support.environments.replicated_redis import Servers
from tests.support.environments.replicated_redis import servers as servers
from tests.support.exploration import soak


def destination_of(servers: Servers) -> str:
    return f"destination: servers {servers.nodes.replace(',', ', ')}\n"


@pytest.mark.real
@pytest.mark.parametrize(
    "command",
    [
        "run --json --nemesis copy",
        soak("matrix --json --runs 2 --jobs 1 --nemesis copy --"),
        soak("hunt --runs 1 --workload register --nemesis copy"),
    ],
)
def test_it_is_printed_once_before_the_first_fault(
    command: str, servers: Servers, tmp_path: Path
) -> None:
    log, copy = tmp_path / "stderr", tmp_path / "stderr-at-first-fault"
    begin = f"{shlex.join(['cp', '-n', str(log), str(copy)])} || true; touch on"
    fault = f"begin={begin};heal=rm on;probe=test -e on"
    options = f"{command} --nodes {servers.nodes} --time-limit 1 --interval 0.2 --rate 100"
    options += " --overtime 60"  # until the fault has been injected
    argv = [sys.executable, "-m", "harness", *options.split(), "--fault-command", "copy", fault]
    with log.open("w") as stderr:
        done = subprocess.run(
            argv, cwd=tmp_path, stdout=subprocess.PIPE, stderr=stderr, check=False
        )
    assert log.read_text().count(destination_of(servers)) == 1, log.read_text()
    assert destination_of(servers) in copy.read_text()
    if "--json" in command:
        assert [json.loads(line)["verdict"] for line in done.stdout.splitlines()]


@pytest.mark.real
def test_a_background_database_prints_it(servers: Servers, tmp_path: Path) -> None:
    try:
        started = harness(tmp_path, "--nodes", servers.nodes, "--json", command="up")
    finally:
        harness(tmp_path, command="down")
    assert destination_of(servers) in started.err
    assert json.loads(started.out)["nodes"]


@pytest.mark.system
def test_an_ssh_alias_is_resolved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = "hostname db.invalid\nuser deploy\nport 2222\n"
    monkeypatch.setattr(config, "_run_ssh_g", lambda *_: settings)
    spec = Spec(environment="ssh", place=Place(hosts="alias,root@alias:22"))
    expected = "SSH hosts deploy@db.invalid:2222, root@db.invalid:22"
    assert assemble(spec, tmp_path).env.destination == expected
