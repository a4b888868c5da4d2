"""Runs against Compose projects: with Sentinels, and with an unreachable container network."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments import members
from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.docker.containers import (
    COMPOSE_PROJECT,
    containers_with_labels,
    identify_containers,
)
from harness.environments.docker.engine import RUN_ON_ENGINE_HOST, has_local_gateway
from harness.environments.protocol import EnvironmentOptions
from harness.errors import UsageError
from harness.redis import discovery
from harness.redis.binaries import find_server
from tests.conftest import skip_unless_available
from tests.environments.conftest import RunResult, harness
from tests.environments.plans import (
    OVERTIME,
    application_failover,
    sequential_fault_options,
)
from tests.support.application.shop import SHOP_TEST_COMMAND
from tests.support.conditions import wait_until
from tests.support.dockerd import Engine
from tests.support.environments.compose import (
    server_command,
    start_sentinel_project,
)
from tests.support.exploration import soak
from tests.support.external_servers import certificate
from tests.support.leftovers import differences, snapshot
from tests.support.manual_examples import documented_commands

ROOT = Path(__file__).resolve().parents[2]
SHORT_RUN = ("--workload", "set", "--rate", "200", "--seed", "1")
KILL_PRIMARY_PLAN = [{"at_s": 1, "fault": "kill", "arguments": {"victim": "primary"}, "until_s": 9}]
UNMOUNTED_ROOT_DIRS = ("proc", "sys", "dev", "run", "tmp", "var", "lost+found")


def run_outside_engine_network(
    engine: Engine, folder: Path, image_name: str, *options: str
) -> RunResult:
    """Run the documented `docker run` command from outside the Docker engine's network.

    The harness's own image is replaced by an image into which this machine's directories are
    mounted.
    """
    argv = shlex.split(RUN_ON_ENGINE_HOST.replace("$PWD", str(folder)))[:-1]
    argv = [word.replace("/var/run/docker.sock:", f"{engine.socket}:") for word in argv]
    for path in Path("/").iterdir():
        if path.is_dir() and path.name not in UNMOUNTED_ROOT_DIRS:
            argv += ["--volume", f"{path}:{path}:ro"]
    for path in sorted({ROOT, Path(sys.prefix)}):  # a clone or its environment may be in /tmp
        if path.parts[1] in UNMOUNTED_ROOT_DIRS:
            argv += ["--volume", f"{path}:{path}:ro"]
    argv += ["--entrypoint", sys.executable, image_name, "-m", "harness", "run", *options]
    done = subprocess.run(
        [*argv, "--results", str(folder)],
        capture_output=True,
        text=True,
        env={**os.environ, **engine.env},
        check=False,
    )
    return RunResult(done.returncode, done.stdout, done.stderr)


def test_the_sentinels_replace_a_killed_primary_and_demote_it(
    engine: Engine, tmp_path: Path
) -> None:
    """If the harness also promoted a replica, there would be two primaries."""
    start_sentinel_project(engine, tmp_path)
    (tmp_path / "plan.json").write_text(json.dumps(KILL_PRIMARY_PLAN))
    client = engine.client()
    before = snapshot(client=client)
    options = (
        *SHORT_RUN,
        "--compose-project",
        "watched",
        "--time-limit",
        "10",
        "--plan",
        "plan.json",
        *OVERTIME,
    )
    result = harness(tmp_path, *options, prefix=engine.prefix, env=engine.env)
    assert result.code in (0, 1), result.out + result.err  # unreplicated writes may be lost
    assert "ignoring container watched-cache-1, which no Sentinel monitors" in result.err
    assert result.out.split()[1] == "sentinel"
    assert "1 failover" in result.out
    for claim in ("recovers", "copies", "coverage"):
        assert result.results["claims"][claim]["valid"] is True, result.out
    assert differences(before, snapshot(client=client)) == {}
    # Sentinels can fail over a primary even if their containers are not selected for the test.
    alone = ("--compose-project", "watched", "--label", "com.docker.compose.service=redis")
    result = harness(tmp_path, *alone, "--target", "sentinel", prefix=engine.prefix, env=engine.env)
    assert result.code == 254
    assert "select the Sentinels' containers, pods or hosts too" in result.err
    assert "no Sentinel is running in the selected members" in result.err


@pytest.mark.soak
@pytest.mark.parametrize("tls", [soak(False), True], ids=["plain", "tls"])
def test_a_failover_of_a_compose_project_loses_orders_of_an_application(
    engine: Engine, tmp_path: Path, tls: bool
) -> None:
    """Uses the documented command; the shop's tests connect to the containers via the harness.

    With TLS, the servers' certificate is issued for a different address.
    """
    binary = find_server("redis")
    files, server_tls, client_tls = server_files(binary), [], []
    if tls:
        cert, key = certificate(tmp_path)
        files |= {"/cert.pem": cert, "/key.pem": key}
        server_tls = [
            "--port",
            "0",
            "--tls-port",
            "6379",
            "--tls-cert-file",
            "/cert.pem",
            "--tls-key-file",
            "/key.pem",
            "--tls-ca-cert-file",
            "/cert.pem",
            "--tls-replication",
            "yes",
        ]
        client_tls = ["--tls", "--tls-ca", str(cert), "--tls-cert", str(tmp_path / "client.pem")]
    primary = server_command(binary, "--requirepass", "word", "--masterauth", "word", *server_tls)
    services = {"redis": primary, "replica": [*primary, "--replicaof", "redis", "6379"]}
    engine.compose(image.build_if_missing(engine.client(), files), "shop", services)
    replica = engine.client().containers.get("shop-replica-1")
    wait_until(lambda: b"Finished with success" in replica.logs(), 0.2)
    *_, (_, _, *options) = documented_commands("Your application and your docker-compose.yml")
    assert options[-4:] == [
        "--nemesis",
        "partition-primary,failover",
        "--application",
        "pytest tests/shop",
    ]
    result = harness(
        tmp_path,
        *options[:-4],
        *application_failover(tmp_path, ["replica 1"]),
        "--application",
        SHOP_TEST_COMMAND,
        *client_tls,
        prefix=engine.prefix,
        env={**engine.env, "HARNESS_PASSWORD": "word", "SHOP_DAY_S": "6"},
    )
    kept_writes = result.results["claims"]["kept-writes"]
    assert kept_writes["valid"] is False, result.out + result.err
    assert any("HSET order:{" in each["sentence"] for each in kept_writes["evidence"]["findings"])
    assert result.code == 1


def test_the_harness_runs_in_a_container_if_the_engine_network_is_unreachable(
    engine: Engine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with Docker in a VM, containers are reachable only from the Docker engine's network."""
    skip_unless_available(shutil.which("docker") is not None, "the client of Docker is missing")
    binary = find_server("redis")
    image_name = image.build_if_missing(engine.client(), server_files(binary))
    engine.compose(image_name, "alone", {"redis": server_command(binary)})
    monkeypatch.setattr(members, "STARTUP_TIMEOUT_S", 0)
    monkeypatch.setattr(discovery, "PROBE_TIMEOUT_S", 0.3)
    with pytest.raises(UsageError, match="run the harness there from its Docker image") as refused:
        identify_containers(
            containers_with_labels(engine.client(), [f"{COMPOSE_PROJECT}=alone"]),
            EnvironmentOptions(nodes=1, run_dir=tmp_path),
        )
    assert str(refused.value).endswith(f"{RUN_ON_ENGINE_HOST} run …")
    plan = sequential_fault_options(tmp_path, "partition-client")
    options = "--compose-project", "alone", *plan, *OVERTIME, "-v"
    result = run_outside_engine_network(engine, tmp_path, image_name, *options)
    assert result.code == 0, result.out + result.err
    assert re.search(r"1 of \d+ partition-client faults? had an effect", result.out)


def test_suggested_command_matches_the_docs() -> None:
    assert f"{RUN_ON_ENGINE_HOST} run " in (ROOT / "docs/reference/environments.md").read_text()


def test_a_network_is_local_if_its_gateway_is_a_local_address() -> None:
    assert has_local_gateway(["", "127.0.0.1"])
    assert has_local_gateway([""])  # an internal network has no gateway
    assert not has_local_gateway(["192.0.2.1", "2001:db8::1"])
