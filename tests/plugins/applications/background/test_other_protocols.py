"""`harness up` and the fixture's database, for described clusters and for other protocols."""

import json
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from harness import ProcessSpec, db
from harness.errors import UsageError
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.background.options import spec_from_options
from harness.results import Run
from tests.conftest import ROOT, skip_unless_available
from tests.support.conditions import wait_until
from tests.support.exploration import soak
from tests.support.runs.background import Harness, start_database
from tests.support.runs.background import harness as harness

pytestmark = pytest.mark.real

ECHO_SERVER = """
import os, socket, sys
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    with listener.accept()[0] as client:
        while data := client.recv(99):
            if data == b"crash":
                print("panic: requested", flush=True)
                os._exit(2)
            client.send(data)
"""


class Echo(db.Database):
    def process(self, node: str) -> ProcessSpec:
        argv = [sys.executable, "-c", ECHO_SERVER, *map(str, self.env.control_address(node))]
        return ProcessSpec(name=node, node=node, argv=argv)


@pytest.fixture
def echo_file(tmp_path: Path) -> Path:
    """A test file for two echo servers, with a driver that `harness up` must ignore."""
    (tmp_path / "echo.py").write_text(ECHO_SERVER)
    start = json.dumps([sys.executable, "{here}/echo.py", "{host}", "{port}"])
    file = tmp_path / "echo.toml"
    file.write_text(
        f'nodes = 2\ndriver = "absent"\n[database]\nstart = {start}\ncrash-patterns = "^panic"\n'
    )
    return file


def echo(address: str, data: bytes) -> bytes:
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=20) as client:
        client.sendall(data)
        return client.recv(99)


def check_down(harness: Harness) -> None:
    down = harness("down", "-v")
    assert down.returncode == 2, down.stdout + down.stderr
    for text in ("no operations were recorded", "valid     crashes", "valid     recovers"):
        assert text in down.stdout


def test_an_unrecorded_database_is_never_valid(harness: Harness, echo_file: Path) -> None:
    details = start_database(harness, str(echo_file), "--application-must-pass")
    first, second = details["variables"]["DATABASE_NODES"].split(",")
    assert harness("fault", "kill", "n1").returncode == 0
    with pytest.raises(ConnectionError):
        echo(first, b"a")
    assert echo(second, b"b") == b"b"
    check_down(harness)
    recheck = harness("check", "results/latest")
    assert recheck.returncode == 2
    assert "The application's result is unknown" in recheck.stdout


def test_a_crash_of_an_unrecorded_database_is_invalid(harness: Harness, echo_file: Path) -> None:
    echo(start_database(harness, str(echo_file))["nodes"]["n2"]["address"], b"crash")
    down = harness("down")
    assert down.returncode == 1, down.stdout + down.stderr
    assert "invalid   crashes" in down.stdout


@pytest.mark.parametrize("described", [True, soak(False)])
def test_the_fixture_forwards_any_protocol_unchanged(
    tmp_path: Path, echo_file: Path, described: bool
) -> None:
    options = {"database": echo_file} if described else {"target": f"{__name__}:Echo"}
    spec, _ = spec_from_options({**options, "nodes": 1})
    with Database(spec, tmp_path / "run") as database:
        endpoint = "{DATABASE_HOST}:{DATABASE_PORT}".format(**database.variables)
        for byte in b"-+*$\0":  # a Redis parser would wait for the end of the line
            assert echo(endpoint, bytes([byte])) == bytes([byte])
        with pytest.raises(UsageError, match="only on Redis commands"), database.fault("command"):
            pass


@pytest.mark.parametrize("loses", [False, True])
def test_a_described_redis_server_with_few_commands_is_checked(
    harness: Harness, tmp_path: Path, loses: bool
) -> None:
    start = ["redis-server", "--bind", "{host}", "--port", "{port}", "--save", ""]
    for name in ("SELECT", "TYPE", "PTTL", "INFO", "ROLE", "TIME", "MONITOR", "COMMAND", "KEYS"):
        start += ["--rename-command", name, ""]
    file = tmp_path / "few.toml"
    file.write_text(f'nodes = 1\n[database]\nprotocol = "redis"\nstart = {json.dumps(start)}\n')
    url = start_database(harness, str(file))["variables"]["REDIS_URL"]
    with redis.Redis.from_url(url) as client:
        assert client.set("stock", 7)
    if loses:
        assert harness("fault", "kill", "n1").returncode == 0
    down = harness("down")
    assert down.returncode == int(loses), down.stdout + down.stderr
    assert "TYPE" in down.stdout


def test_a_stale_read_is_a_violation_if_no_node_is_a_replica(
    harness: Harness, tmp_path: Path
) -> None:
    file = tmp_path / "unreplicated.toml"
    start = "redis-server --bind {host} --port {port}"
    file.write_text(f'nodes = 2\n[database]\nprotocol = "redis"\nstart = "{start}"\n')
    nodes = start_database(harness, str(file))["nodes"]
    with redis.Redis.from_url(f"redis://{nodes['n1']['address']}") as writer:
        assert writer.set("stock", 7)
    with redis.Redis.from_url(f"redis://{nodes['n2']['address']}") as reader:
        assert reader.get("stock") is None
        assert reader.set("stock", 7)  # the final reads agree, so only the GET can be at fault
    down = harness("down")
    assert down.returncode == 1, down.stdout + down.stderr
    results = Run(tmp_path / "shop" / "results" / "latest").read_results()
    assert results.claims["kept-writes"].evidence["violations_by_id"] == {
        "application-write-lost": 1
    }


@pytest.mark.parametrize(
    "etcd",
    [soak("--target=etcd"), str(ROOT / "examples" / "etcd.toml")],
    ids=["built-in", "described"],
)
def test_the_address_of_etcd_follows_its_leader(harness: Harness, etcd: str) -> None:
    skip_unless_available(shutil.which("etcdctl") is not None, "etcdctl is not on PATH")
    variables = start_database(harness, etcd)["variables"]

    def etcdctl(*arguments: str) -> list[str]:
        argv = ["etcdctl", "--endpoints={DATABASE_HOST}:{DATABASE_PORT}".format(**variables)]
        done = subprocess.run([*argv, *arguments], capture_output=True, text=True, check=False)
        return done.stdout.split()

    wait_until(lambda: etcdctl("put", "stock", "7") == ["OK"])
    assert harness("fault", "kill", "primary").returncode == 0
    wait_until(lambda: etcdctl("get", "stock") == ["stock", "7"])
    assert harness("heal").returncode == 0
    check_down(harness)


@pytest.mark.soak
def test_the_address_of_postgres_follows_a_failover(tmp_path: Path) -> None:
    psycopg = pytest.importorskip("psycopg")
    url = "postgresql://{DATABASE_USERNAME}:{DATABASE_PASSWORD}@{DATABASE_HOST}:{DATABASE_PORT}"
    with Database(spec_from_options({"target": "postgres"})[0], tmp_path) as database:
        url = url.format(**database.variables) + "/postgres"
        with psycopg.connect(url) as client:
            client.execute("CREATE TABLE stock AS SELECT 7 AS n")
        with database.fault("failover"):
            assert database.primary() == "n2"
        with psycopg.connect(url) as client:
            assert client.execute("UPDATE stock SET n = n + 1 RETURNING n").fetchall() == [(8,)]
