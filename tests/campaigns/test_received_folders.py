"""A run's folder supplies no program, unless the user names it."""

import hashlib
import json
import shutil
import sys
from pathlib import Path

import pytest

from consistency_harness.pytest_plugin import _original_binary
from harness import pipeline
from harness.campaigns.stored_inputs import restore_inputs
from harness.cli.commands import run_command
from harness.errors import UsageError
from harness.results import Run
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.support.fault_plans import plan_file
from tests.support.scripted_runs import fault, partition

SCRIPT = '#!/bin/sh\ntouch "$0.ran"\n'
SIMULATED = {
    "environment": "simulated",
    "simulated": True,
    "binaries": {
        "versions_by_sha256": {hashlib.sha256(SCRIPT.encode()).hexdigest(): "Redis 7.0.15"},
        "latency_ns": 1,
        "jitter_ns": 1,
    },
}


def write_script(path, text=SCRIPT):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """The current folder, with a program `server`."""
    monkeypatch.chdir(write_script(tmp_path / "sent" / "server").parent)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    return Path.cwd()


def store(folder, environment=SIMULATED, binary_name="redis-server", **spec):
    target = {"target": "redis", "version": "Redis 7.0.15", "binary": binary_name}
    record = {"format": 2, "spec": {"target": "redis", **spec}, "command": "", "target": target}
    (folder / "test.json").write_text(json.dumps(record | {"environment": environment}))
    return Run(folder)


def restored_binary(run, binary=None):
    return restore_inputs(run, run.path, binary).record.spec.binary


@pytest.mark.parametrize("environment", [SIMULATED, {"environment": "local"}])
@pytest.mark.parametrize("binary", ["./server", "../sent/server", "../link", "n1=./server", "./sh"])
def test_a_server_inside_the_folder_must_be_named(binary, environment, folder):
    (folder.parent / "link").symlink_to(folder / "server")
    (folder / "sh").symlink_to("/bin/sh")
    run = store(folder, environment, binary=binary)
    with pytest.raises(UsageError, match=r"inside the run's folder.*--binary"):
        restored_binary(run)
    assert restored_binary(run, binary) == binary


def test_an_identical_server_elsewhere_is_used(folder, monkeypatch):
    installed = write_script(folder.parent / "bin" / "server")
    assert restored_binary(store(folder, binary=str(installed))) == str(installed)
    monkeypatch.setenv("PATH", f".:{installed.parent}")
    assert restored_binary(store(folder, binary="./server")) == str(installed)


def test_the_recorded_name_of_the_server_is_no_path(folder):
    with pytest.raises(UsageError, match="inside the run's folder"):
        restored_binary(store(folder, binary_name=str(folder / "server")))


def test_the_folder_of_a_hunts_group_counts(folder):
    (folder / "again.txt").touch()
    (folder / "shrunk").mkdir()
    with pytest.raises(UsageError, match="inside the run's folder"):
        restored_binary(store(folder / "shrunk", binary="./server"))
    (folder / "shrunk/repeat").mkdir()
    with pytest.raises(UsageError, match="inside the run's folder"):
        restored_binary(store(folder / "shrunk/repeat", binary="./server"))


@pytest.mark.parametrize(
    "spec",
    [
        {"options": {"upgrade-to": "/bin/sh,./server"}},
        {"options": {"loadmodule": "server argument"}},
        {"program": "sh 'server' {port}"},
        {"fault_commands": {"mine": "begin=true&&./server;heal=true"}},
        {"driver": "./server"},
        {"database": {"file": "lost.toml", "name": "db", "start": ["{here}/server"]}},
    ],
    ids=lambda spec: next(iter(spec)),
)
def test_other_options_name_no_file_inside_the_folder(spec, folder):
    run = store(folder, {"environment": "local"}, **spec)
    with pytest.raises(UsageError, match=r"names \S*server, which is inside the run's folder"):
        restored_binary(run)
    (folder / "server").unlink()
    assert restored_binary(run) is None


def test_a_regression_test_uses_the_stored_path_only_outside_its_folder(folder):
    (folder / "shrunk").mkdir()
    installed = write_script(folder.parent / "bin" / "server")
    for stored, used in (installed, installed), ("./server", "server"):
        store(folder / "shrunk", binary=str(stored))
        assert _original_binary(folder, "shrunk", "server") == used


@pytest.mark.system
@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_a_module_inside_the_folder_must_be_named(command, folder, monkeypatch, capsys):
    spec = Spec(target="redis-model", environment="simulated", time_limit_s=0.2, rate=20)
    pipeline.run(spec, Run(folder / "run"))
    monkeypatch.chdir(folder / "run")
    monkeypatch.setattr(sys, "path", [*sys.path, str(Path.cwd())])
    Path("sent_module.py").write_text("open('imported', 'w').close()")
    record = json.loads(Path("test.json").read_text())
    record["spec"]["workload"] = record["asked"]["classes"]["workload"] = "sent_module:Workload"
    Path("test.json").write_text(json.dumps(record))
    assert run_command([command, "."]) == 254
    assert "add its folder to PYTHONPATH" in capsys.readouterr().err
    assert not Path("imported").exists()
    monkeypatch.setenv("PYTHONPATH", ".")
    run_command([command, "."])
    del sys.modules["sent_module"]
    assert Path("imported").exists()


@pytest.mark.simulated_servers
def test_shrink_takes_the_server_that_the_user_names(folder, capsys):
    server = require_server_binary("redis-7.0")
    faults = partition("primary", 0.1, 0.5, "n1", ["n2", "n3"]), fault("failover", 0.3, 0.4)
    line = f"run --env simulated --binary {server} --workload set --time-limit 0.6 --rate 20"
    assert run_command(f"{line} --seed 1 --plan {plan_file(folder, *faults)}".split()) == 1
    shutil.copytree("results/latest", folder, dirs_exist_ok=True)
    store_as = json.loads(Path("test.json").read_text())
    store_as["spec"]["binary"], store_as["target"]["binary"] = "./server", "server"
    Path("test.json").write_text(json.dumps(store_as))
    assert run_command(["replay", "."]) == run_command(["shrink", "."]) == 254
    assert capsys.readouterr().err.count("pass a server that you trust as --binary") == 2
    assert run_command(["shrink", ".", "--binary", str(server), "-v"]) == 0
    out = capsys.readouterr().out
    assert "it is expected, and no bug" in out
    assert "performance" in out
    assert not Path("server.ran").exists()
