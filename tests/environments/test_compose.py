"""Runs against Compose projects: with Sentinels, and with an unreachable container network."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.docker.containers import COMPOSE_PROJECT, containers_with_labels
from harness.environments.docker.engine import RUN_ON_ENGINE_HOST, has_local_gateway
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.redis import discovery
from harness.redis.binaries import find_server
from tests.conftest import require
from tests.environments.conftest import RunResult, harness
from tests.environments.test_docker import commands
from tests.support.dockerd import Engine
from tests.support.exploration import soak
from tests.support.external_servers import certificate
from tests.support.leftovers import differences, snapshot
from tests.test_shop import TESTS

ROOT = Path(__file__).resolve().parents[2]
SHORT = ("--workload", "set", "--rate", "200", "--seed", "1")
WATCH = """SENTINEL MONITOR shop {host} 6379 2
SENTINEL SET shop down-after-milliseconds 1000
SENTINEL SET shop failover-timeout 6000
"""
KILL = [{"at_s": 1, "fault": "kill", "arguments": {"victim": "primary"}, "until_s": 5.5}]
NOT_THE_MACHINES = ("proc", "sys", "dev", "run", "tmp", "var", "lost+found")


def server(binary: Path, *more: str) -> list[str]:
    return [str(binary), "--protected-mode", "no", "--appendonly", "yes", "--appendfsync", "always",
            "--dir", "/tmp", "--repl-diskless-sync-delay", "0", *more]  # fmt: skip


def with_sentinels(engine: Engine, folder: Path) -> None:
    """Start a primary, two replicas, three Sentinels, and a cache that no Sentinel monitors.

    The services connect by IP address, because resolving a dead container's name would block them.
    """
    (folder / "sentinel.conf").write_text("port 26379\n")
    binary = find_server("redis")
    files = {**server_files(binary), "/etc/sentinel.conf": folder / "sentinel.conf"}
    sentinel = [str(binary), "/etc/sentinel.conf", "--sentinel"]
    replicas, sentinels = ("replica-a", "replica-b"), ("sentinel-1", "sentinel-2", "sentinel-3")
    services = dict.fromkeys(("redis", *replicas, "cache"), tuple(server(binary)))
    services |= dict.fromkeys(sentinels, tuple(sentinel))
    engine.compose(image.ensure(engine.client(), files), "watched", services)

    def tell(service: str, commands: str, port: int = 6379) -> None:
        cli = [*engine.prefix, str(binary).replace("redis-server", "redis-cli")]
        argv = [*cli, "-h", at[service], "-p", str(port)]
        subprocess.run(argv, input=commands, text=True, check=True, capture_output=True)

    at = {}
    for service in services:
        container = engine.client().containers.get(f"watched-{service}-1")
        networks = container.attrs["NetworkSettings"]["Networks"]
        at[service] = networks["watched_default"]["IPAddress"]
    for replica in replicas:
        tell(replica, f"REPLICAOF {at['redis']} 6379\n")
    # A Sentinel that misses a replica does not poll again for 10 s.
    tell("redis", "SET ready 1\nWAIT 2 10000\n")
    for service in sentinels:
        tell(service, WATCH.format(host=at["redis"]), 26379)


def run_outside_engine_network(engine: Engine, folder: Path, made: str, *options: str) -> RunResult:
    """Run the documented `docker run` command from outside the engine's network.

    The project's image is replaced by an image into which this machine's directories are mounted.
    """
    words = shlex.split(RUN_ON_ENGINE_HOST.replace("$PWD", str(folder)))[:-1]
    words = [word.replace("/var/run/docker.sock:", f"{engine.socket}:") for word in words]
    for path in Path("/").iterdir():
        if path.is_dir() and path.name not in NOT_THE_MACHINES:
            words += ["--volume", f"{path}:{path}:ro"]
    for path in sorted({ROOT, Path(sys.prefix)}):  # a clone or its environment may be in /tmp
        if path.parts[1] in NOT_THE_MACHINES:
            words += ["--volume", f"{path}:{path}:ro"]
    words += ["--entrypoint", sys.executable, made, "-m", "harness", "run", *options]
    done = subprocess.run([*words, "--results", str(folder)], capture_output=True, text=True,
                          env={**os.environ, **engine.env}, check=False)  # fmt: skip
    return RunResult(done.returncode, done.stdout, done.stderr)


def test_the_sentinels_replace_a_killed_primary_and_demote_it(
    engine: Engine, tmp_path: Path
) -> None:
    """If the harness also promoted a replica, there would be two primaries."""
    with_sentinels(engine, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(KILL))
    client = engine.client()
    before = snapshot(client=client)
    options = (*SHORT, "--compose-project", "watched", "--time-limit", "6", "--plan", "plan.json")
    ran = harness(tmp_path, *options, prefix=engine.prefix, env=engine.env)
    assert ran.code in (0, 1), ran.out + ran.err  # unreplicated writes may be lost
    assert "ignoring container watched-cache-1, which no Sentinel monitors" in ran.err
    assert "--target sentinel" in ran.out
    assert "1 failover" in ran.out
    for claim in ("recovers", "copies", "coverage"):
        assert ran.results["claims"][claim]["valid"] is True, ran.out
    assert differences(before, snapshot(client=client)) == {}
    # Sentinels can still fail over a primary when their containers are not selected.
    alone = ("--compose-project", "watched", "--label", "com.docker.compose.service=redis")
    ran = harness(tmp_path, *alone, "--target", "sentinel", prefix=engine.prefix, env=engine.env)
    assert ran.code == 254
    assert "a failover may happen without the harness" in ran.err
    assert "no Sentinel is running in these containers" in ran.err


@pytest.mark.parametrize("tls", [soak(False), True], ids=["plain", "tls"])
def test_a_failover_of_a_compose_project_loses_orders_of_an_application(
    engine: Engine, tmp_path: Path, tls: bool
) -> None:
    """Uses the documented command; the shop's tests connect to the containers via the harness.

    With TLS, the servers' certificate is issued for a different address.
    """
    binary = find_server("redis")
    files, secured, trusting = server_files(binary), [], []
    if tls:
        cert, key = certificate(tmp_path)
        files |= {"/cert.pem": cert, "/key.pem": key}
        secured = ["--port", "0", "--tls-port", "6379", "--tls-cert-file", "/cert.pem",
                   "--tls-key-file", "/key.pem", "--tls-ca-cert-file", "/cert.pem",
                   "--tls-replication", "yes"]  # fmt: skip
        trusting = ["--tls", "--tls-ca", str(cert), "--tls-cert", str(tmp_path / "client.pem")]
    primary = server(binary, "--requirepass", "word", "--masterauth", "word", *secured)
    services = {"redis": primary, "replica": [*primary, "--replicaof", "redis", "6379"]}
    engine.compose(image.ensure(engine.client(), files), "shop", services)
    *_, (_, _, *options) = commands("Your application and your docker-compose.yml")
    assert options[-2:] == ["--application", "pytest tests/shop"]
    ran = harness(tmp_path, *options[:-1], TESTS, "--seed", "1", *trusting, prefix=engine.prefix,
                  env={**engine.env, "HARNESS_PASSWORD": "word", "SHOP_DAY_S": "6"})  # fmt: skip
    kept = ran.results["claims"]["kept-writes"]
    assert kept["valid"] is False, ran.out + ran.err
    assert any("HSET order:{" in each["sentence"] for each in kept["evidence"]["findings"])
    assert ran.code == 1


def test_the_harness_runs_beside_an_engine_that_is_out_of_reach(
    engine: Engine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with Docker in a virtual machine, containers are reachable only from the engine's
    network.
    """
    require(shutil.which("docker") is not None, "the client of Docker is missing")
    binary = find_server("redis")
    made = image.ensure(engine.client(), server_files(binary))
    engine.compose(made, "alone", {"redis": server(binary)})
    monkeypatch.setattr(discovery, "STARTUP_TIMEOUT_S", 0)
    monkeypatch.setattr(discovery, "PROBE_TIMEOUT_S", 0.3)
    with pytest.raises(UsageError, match="run the harness there from its Docker image") as refused:
        discovery.find(
            containers_with_labels(engine.client(), [f"{COMPOSE_PROJECT}=alone"]),
            None,
            Credentials(),
        )
    assert str(refused.value).endswith(f"{RUN_ON_ENGINE_HOST} run …")
    options = ("--compose-project", "alone", "--time-limit", "3", "--nemesis", "partition-client")
    ran = run_outside_engine_network(engine, tmp_path, made, *SHORT, *options)
    assert ran.code == 0, ran.out + ran.err
    assert "1 of 1 partition-client fault had an effect" in ran.out


def test_suggested_command_matches_the_docs() -> None:
    assert f"{RUN_ON_ENGINE_HOST} run " in (ROOT / "docs" / "environments.md").read_text()


def test_a_network_ends_where_its_gateway_is() -> None:
    assert has_local_gateway(["", "127.0.0.1"])
    assert has_local_gateway([""])  # an internal network has no gateway
    assert not has_local_gateway(["192.0.2.1", "2001:db8::1"])
