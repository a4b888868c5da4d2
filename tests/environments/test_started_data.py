"""A server that the user's own command starts may hold data, which needs the same consent."""

import json
import re
import sys
from pathlib import Path

import pytest

from harness import Spec, pipeline
from harness.cli.commands import run_command
from harness.errors import DataAtRisk, UsageError
from harness.inputs.description_file import read_description
from harness.plugins.applications.background.database import Database
from harness.results import Run
from harness.running.execution import earlier_files
from harness.running.execution.starting import prepare, start
from tests.support.external_servers import Servers, send_command

pytestmark = pytest.mark.real

# A database that cannot count its keys, and appends to the file in its last argument.
OPAQUE_SERVER = """
import socket, sys
log = open(sys.argv[3], "a")
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    listener.accept()[0].close()
"""


def save_keys(folder: Path, binary: Path, *commands: str) -> Path:
    """Return the snapshot of a server that has executed `commands`, in a directory of its own."""
    folder.mkdir()
    servers = Servers(folder.parent, binary)
    try:
        servers.start(port := servers.ports.take(), "--dir", str(folder))
        for command in (*commands, "SAVE"):
            send_command(port, *command.split())
    finally:
        servers.close()
    return folder / "dump.rdb"


def begin(folder: Path, **fields) -> None:
    run = Run(folder / f"run{len(list(folder.glob('run*')))}")
    pipeline.execute(Spec(**{"nodes": 1, **fields}), run, phases=(start, prepare))


def command(binary: Path, directory: Path | str, more: str = "") -> str:
    return f"{binary} --bind {{host}} --port {{port}} --dir {directory} {more}"


def test_a_risk_needs_consent_only_if_the_command_loads_data(tmp_path, redis_server) -> None:
    snapshot = save_keys(tmp_path / "own", redis_server, "SET a 1", "MOVE a 3")
    saved, program = snapshot.read_bytes(), command(redis_server, snapshot.parent)
    for fields, risk in [
        ({"workload": "differential"}, "differential sends FLUSHALL"),
        ({"nemesis": "kill"}, "kill can stop a server"),
    ]:
        with pytest.raises(DataAtRisk, match=f"1 existing key .{risk}"):
            begin(tmp_path, program=program, **fields)
        begin(tmp_path, program=program, disposable=True, **fields)
        begin(tmp_path, program=command(redis_server, "{dir}"), **fields)
    begin(tmp_path, program=program, workload="set", nemesis="pause")
    assert snapshot.read_bytes() == saved


def test_a_script_as_the_binary_may_load_data(tmp_path, redis_server) -> None:
    snapshot, script = save_keys(tmp_path / "own", redis_server, "SET a 1"), tmp_path / "server"
    script.write_text(
        f'#!/bin/sh\n[ "$1" != --version ] || exec {redis_server} --version\n'
        f'exec {redis_server} "$@" --dir {snapshot.parent}\n'
    )
    script.chmod(0o755)
    with pytest.raises(DataAtRisk, match="differential sends FLUSHALL"):
        begin(tmp_path, binary=str(script), workload="differential")


def test_data_that_is_still_loading_counts(tmp_path, redis_server) -> None:
    snapshot = save_keys(tmp_path / "own", redis_server, "MSET a 1 b 2 c 3", "SWAPDB 0 1")
    slowly = "--key-load-delay 300000 --loading-process-events-interval-bytes 1024"
    with pytest.raises(DataAtRisk, match="3 existing keys"):
        begin(tmp_path, program=command(redis_server, snapshot.parent, slowly), nemesis="kill")


def test_a_workload_does_not_overwrite_keys_with_its_prefix(tmp_path, redis_server) -> None:
    snapshot = save_keys(tmp_path / "own", redis_server, "SET h:r0 mine")
    with pytest.raises(DataAtRisk, match="keys that begin with 'h:'"):
        begin(tmp_path, program=command(redis_server, snapshot.parent))


@pytest.mark.parametrize("follows", ["", "[--replicaof {primary_host} {primary_port}]"])
def test_a_node_with_data_does_not_become_a_replica(tmp_path, redis_server, follows) -> None:
    (tmp_path / "n1").mkdir()
    snapshot = save_keys(tmp_path / "n2", redis_server, "SET a 1")
    saved = snapshot.read_bytes()
    program = command(redis_server, tmp_path / "{node}", f"--repl-diskless-sync-delay 0 {follows}")
    with pytest.raises(DataAtRisk, match="a replica discards its own data"):
        begin(tmp_path, program=program, nodes=2)
    refused = pytest.raises(UsageError, match="a replica discards its own data")
    with refused, Database(Spec(program=program, nodes=2), tmp_path / "fixture"):
        pass
    assert snapshot.read_bytes() == saved


def test_a_hunt_is_refused_before_its_first_run(tmp_path, redis_server, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    snapshot = save_keys(tmp_path / "own", redis_server, "SET a 1")
    saved, program = snapshot.read_bytes(), command(redis_server, snapshot.parent)
    assert run_command(["hunt", "--nodes", "1", "--runs", "1", "--command", program]) == 254
    assert "a hunt may choose one that sends FLUSHALL" in capsys.readouterr().err
    assert snapshot.read_bytes() == saved


@pytest.mark.parametrize(
    ("file", "table", "is_refused"),
    [
        ("{dir}/log", "", False),
        ("{here}/new", "", False),
        ("{here}/old/log", "", True),
        ("{here}/old/log", 'ignore-files = ["log"]', False),
        ("{dir}/log", 'data-dirs = ["{here}/old"]', True),
        ("{here}/var/log/db/db.log", "", False),
        ("{here}/var/log/db/db.log", 'data-dirs = ["{here}/var/log/db"]', True),
        ("{here}/var/log/db/topic/0.log", "", True),
    ],
)
def test_earlier_files_are_the_data_of_a_database_that_counts_no_keys(
    tmp_path, monkeypatch, file, table, is_refused
) -> None:
    monkeypatch.chdir(tmp_path)
    below_tmp_path = re.escape(str(tmp_path)) + earlier_files.SYSTEM_LOG.pattern
    monkeypatch.setattr(earlier_files, "SYSTEM_LOG", re.compile(below_tmp_path))
    for old in map(Path, ("old/log", "var/log/db/db.log", "var/log/db/topic/0.log")):
        old.parent.mkdir(parents=True)
        old.write_text("a record")
    Path("server.py").write_text(OPAQUE_SERVER)
    argv = json.dumps([sys.executable, "{here}/server.py", "{host}", "{port}", file])
    Path("test.toml").write_text(f'driver = "true"\n[database]\nstart = {argv}\n{table}\n')
    fields = {"database": read_description("test.toml"), "driver": "true", "nemesis": "kill"}
    if is_refused:
        with pytest.raises(DataAtRisk, match=r"the data in \S*(old/log|\.log),"):
            begin(tmp_path, **fields)
    begin(tmp_path, disposable=is_refused, **fields)
