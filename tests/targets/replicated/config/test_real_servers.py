"""Real servers have a production file's settings, and touch nothing that the file names."""

import contextlib
import socket
from pathlib import Path

import pytest

from harness.environments.ports import PortReservations
from harness.errors import UsageError
from harness.redis.client.replies import pairs_to_dict
from targets.replicated.config.directives import canonical_name
from targets.replicated.vanilla import Redis, Vanilla
from tests.conftest import require_server_binary
from tests.support.daemon import Daemon
from tests.support.external_servers import send_command
from tests.support.runs.real import run_and_check

pytestmark = pytest.mark.real
SHORT = {"time_limit_s": 1, "overtime_s": 60, "rate": 100, "workload": "set"}
SETTINGS = r"""
MaxMemory 1GB
"appendfsync" 'no'
save 900 1
include {folder}/*.part
save "300 10"
include {folder}/*.part
min-slaves-max-lag 7
notify-keyspace-events "\x4bE"
client-output-buffer-limit slave 1g 64mb 6
client-output-buffer-limit pubsub 1m 1k 5
"""
COMMON = """
port {port}
daemonize yes
dir {folder}
logfile {folder}/log
pidfile {folder}/pid
unixsocket {folder}/socket
requirepass s3cret
aclfile {folder}/acl
"""
SERVER = """
SlaveOf 127.0.0.1 {port}
replica-announce-port {port}
cluster-announce-bus-port {port}
cluster-config-file {folder}/nodes
masterauth s3cret
rename-command CONFIG s3cret
rename-command FLUSHALL ""
appendonly yes
repl-diskless-sync-delay 0
cluster-node-timeout 5000
"""
SENTINEL = """
sentinel monitor main 127.0.0.1 {port} 2
sentinel known-replica main 127.0.0.1 {port}
sentinel announce-port {port}
sentinel auth-pass main s3cret
sentinel notification-script main {folder}/script
sentinel parallel-syncs main 4
"""


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def direct_settings(binary: Path, file: Path) -> dict[str, str]:
    """Return the settings of a server that reads the file itself."""
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(contextlib.closing(PortReservations())).take()
        server = Daemon([binary, file, "--bind", "127.0.0.1", "--port", str(port)], cwd=file.parent)
        stack.callback(server.stop)
        server.until(lambda: send_command(port, "PING"), "it is not ready")
        return send_command(port, "CONFIG GET", "*")


@pytest.mark.parametrize("version", ["redis-7.0", "valkey-9.1"])
def test_settings_equal_those_of_a_server_that_reads_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str
) -> None:
    binary, file = require_server_binary(version), tmp_path / "redis.conf"
    file.write_text(SETTINGS.format(folder=tmp_path))
    (tmp_path / "a.part").write_bytes(b"hz 20\r\nsave 60 5\r\n")
    replies, start = [], Vanilla.start

    async def start_and_query(target: Vanilla) -> None:
        await start(target)
        replies.append(pairs_to_dict(await target.ask("n1", "CONFIG", "GET", "*")))

    monkeypatch.setattr(Vanilla, "start", start_and_query)
    _, run = run_and_check(
        tmp_path, target="redis", nodes=1, binary=str(binary), config=str(file), **SHORT
    )
    direct = direct_settings(binary, file)
    different = {canonical_name(name) for name in direct if direct[name] != replies[0][name]}
    listed = {each.name for each in run.read_record().target.replaced}
    assert different <= listed
    assert listed == {
        "bind",
        "port",
        "dir",
        "daemonize",
        "protected-mode",
        "enable-debug-command",
        "replica-announce-ip",
        "replica-announce-port",
    }


@pytest.mark.parametrize("target", ["sentinel", "cluster", "redis"])
def test_a_production_file_is_harmless(tmp_path: Path, target: str) -> None:
    folder, results_folder = tmp_path / "production", tmp_path / "results"
    folder.mkdir()
    (folder / "acl").write_text("user default off\nuser app on >s3cret ~app:* +@read\n")
    (folder / "dump.rdb").write_text("data")
    (folder / "script").write_text(f"#!/bin/sh\ntouch {folder}/ran\n")
    (folder / "script").chmod(0o755)
    texts = {"config": SERVER} | ({"sentinel_config": SENTINEL} if target == "sentinel" else {})
    with socket.create_server(("127.0.0.1", 0)) as listener:
        for name, text in texts.items():
            port = listener.getsockname()[1]
            (folder / name).write_text((COMMON + text).format(folder=folder, port=port))
        before, files = contents(folder), {name: str(folder / name) for name in texts}
        given = {"options": {"include": files["config"]}} if target == "redis" else files
        _, run = run_and_check(results_folder, target=target, nodes=3, **given, **SHORT)
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
    assert contents(folder) == before
    assert not [path for path, data in contents(results_folder).items() if b"s3cret" in data]
    assert target != "redis" or Redis.plain_servers(run.read_record()) is None
    info = run.read_record().target
    assert {"slaveof", "dir", "requirepass"} <= {each.name for each in info.replaced}
    expected = {
        "sentinel": {"down-after-milliseconds": "30000", "parallel-syncs": "4"},
        "cluster": {"cluster-node-timeout": "5000", "min-replicas-max-lag": "10"},
        "redis": {"appendonly": "yes", "min-replicas-max-lag": "2"},
    }
    assert expected[target].items() <= info.common_settings.items()


@pytest.mark.parametrize(
    ("target", "field"),
    [("redis", "config"), ("cluster", "config"), ("sentinel", "sentinel_config")],
)
def test_the_servers_refusal_names_the_users_line(tmp_path: Path, target: str, field: str) -> None:
    file = tmp_path / "bad.conf"
    file.write_text("# comment\n\nloglevel 'very loud'\n")
    with pytest.raises(UsageError, match=r"bad\.conf:3: the server refuses loglevel: .*verbose"):
        run_and_check(tmp_path, target=target, nodes=3, **{field: str(file)}, **SHORT)
