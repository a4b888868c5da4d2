"""Nodes in containers, started either by the run or by the user."""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import docker
import pytest

from harness.environments.dependencies import PACKAGES, package_files, server_files
from harness.environments.docker import image
from harness.environments.docker.containers import addresses_of
from harness.history.schema.reasons import Reason
from harness.redis.binaries import find_server
from tests.environments.conftest import NO_STARTUP_WAIT, WHOLE_PLAN, Refused, RunResult, harness
from tests.environments.plans import (
    OVERTIME,
    lossy_failover,
    sequential_fault_options,
)
from tests.fault_matrix import SECRETS, memorydb_commands
from tests.support.conditions import read_history_bytes, wait_until
from tests.support.dockerd import Engine
from tests.support.exploration import amount
from tests.support.leftovers import differences, snapshot
from tests.support.manual_examples import documented_commands

DOCKER = ("--env", "docker")


def run_in_docker(
    engine: Engine, folder: Path, *options: str, env: dict[str, str] | None = None, **arguments
) -> RunResult:
    whole = {**engine.env, **(env or {})}
    return harness(folder, *DOCKER, *options, prefix=engine.prefix, env=whole, **arguments)


def responds(engine: Engine, container: str) -> bool:
    """Return whether a server in the container replies to PING, even with an error."""
    (host,) = addresses_of(engine.client().containers.get(container))
    argv = [*engine.prefix, "redis-cli", "-h", host, "-p", "6379", "PING"]
    return bool(subprocess.run(argv, capture_output=True, check=False).stdout)


@pytest.fixture
def clean(engine: Engine, tmp_path: Path) -> Iterator[None]:
    """Assert that the test leaves no resources behind, except for images."""
    before = snapshot(client=engine.client(), folders=[tmp_path])
    yield
    assert differences(before, snapshot(client=engine.client(), folders=[tmp_path])) == {}


@pytest.mark.soak
@pytest.mark.usefixtures("clean")
def test_an_image_may_be_a_tar_file_and_containers_lose_their_network(
    engine: Engine, tmp_path: Path
) -> None:
    """The tar file is as `docker save` writes it; the server is found on the image's PATH."""
    binary = find_server("valkey")
    files = {**server_files(binary), "/usr/bin/valkey-server": binary}
    image_name = image.build_if_missing(engine.client(), files, ["ENV PATH=/usr/bin"])
    with (tmp_path / "valkey.tar").open("wb") as file:
        for chunk in engine.client().images.get(image_name).save():
            file.write(chunk)
    result = run_in_docker(
        engine,
        tmp_path,
        "--target",
        "valkey",
        "--image",
        str(tmp_path / "valkey.tar"),
        "--nodes=2",
        *OVERTIME,
        *sequential_fault_options(tmp_path, "disconnect"),
    )
    assert result.code == 0, result.out + result.err
    assert result.effects("disconnect") >= 1


def test_a_compose_project_is_tested_without_changing_it(engine: Engine, tmp_path: Path) -> None:
    """Runs the documented commands on containers with Compose's labels, names and network.

    Short plans replace the random faults of those commands.
    """
    client = engine.client()
    binary = find_server("redis")
    server = [
        str(binary),
        "--protected-mode",
        "no",
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--dir",
        "/tmp",
        "--repl-diskless-sync-delay",
        "0",
    ]
    replica_command = [*server, "--replicaof", "redis", "6379", "--repl-timeout", "10"]
    engine.compose(
        image.build_if_missing(client, server_files(binary)),
        "shop",
        {"redis": server, "replica-a": replica_command, "replica-b": replica_command},
    )
    # Unrelated containers of the project. One is on another network and is removed on exit.
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": "app"}
    client.networks.create("shop_front", labels=labels)
    client.containers.run(
        image.build_if_missing(client, server_files(binary)),
        entrypoint=[str(binary)],
        detach=True,
        command=["--port", "0", "--unixsocket", "/tmp/own"],
        name="shop-app-run-1",
        network="shop_front",
        labels=labels,
        remove=True,
    )
    engine.until_replicated("shop-redis-1", replicas=2)
    before = snapshot(client=client)
    doctor, plain, faults, failover = documented_commands("Your docker-compose.yml as it is")
    assert doctor == ["harness", "doctor"]
    result = harness(tmp_path, command="doctor", prefix=engine.prefix, env=engine.env)
    assert "yes  --env docker" in result.out
    program = *NO_STARTUP_WAIT, WHOLE_PLAN
    run = partial(harness, tmp_path, prefix=engine.prefix, env=engine.env, program=program)
    assert faults == [*plain, "--nemesis", "partition-one-way,kill"]
    assert failover == [*plain, "--workload", "wait", "--nemesis", "partition,failover"]
    result = run(*plain[2:], *sequential_fault_options(tmp_path, "partition-one-way", "kill"))
    assert result.code == 0, result.out + result.err
    assert result.effects("partition-one-way") >= 1
    assert result.effects("kill") >= 1
    assert differences(before, snapshot(client=client)) == {}
    # The final read of a set shows the loss. In so short a run, `wait` may overwrite all evidence.
    result = run(*plain[2:], "--workload", "set", *lossy_failover(tmp_path))
    assert result.code == 1, result.out + result.err
    assert "(shop-redis-1)" in (result.folder / "test.json").read_text()
    assert differences(before, snapshot(client=client)) == {}
    # Cleanup also reverts a failover.
    container = client.containers.get("shop-redis-1")
    cli = str(binary).replace("redis-server", "redis-cli")
    host = container.attrs["NetworkSettings"]["Networks"]["shop_default"]["IPAddress"]
    role = subprocess.run(
        [*engine.prefix, cli, "-h", host, "ROLE"], capture_output=True, text=True, check=True
    )
    assert role.stdout.startswith("master"), role.stdout


def test_a_replica_that_rejects_the_login_is_an_error(engine: Engine, tmp_path: Path) -> None:
    """Skipping the replica would silently test less than the user asked for."""
    binary = find_server("redis")
    server = [str(binary), "--protected-mode", "no", "--repl-diskless-sync-delay", "0"]
    replica_command = [*server, "--replicaof", "redis", "6379", "--requirepass", "a"]
    cache = [*server, "--requirepass", "b"]
    engine.compose(
        image.build_if_missing(engine.client(), server_files(binary)),
        "locked",
        {"cache": cache, "redis": server, "replica": replica_command},
    )
    engine.until_replicated("locked-redis-1", replicas=1)
    where = {"prefix": engine.prefix, "env": engine.env, "program": NO_STARTUP_WAIT}
    result = harness(tmp_path, "--compose-project", "locked", **where)
    assert result.code == 254
    assert "locked-replica-1 rejects the credentials that locked-redis-1 accepts" in result.err


def test_disconnect_removes_and_restores_all_networks_of_a_container(
    engine: Engine, tmp_path: Path
) -> None:
    """The containers also use the log driver `none`, so their logs cannot be read."""
    client = engine.client()
    binary = find_server("redis")
    server = [
        str(binary),
        "--protected-mode",
        "no",
        "--dir",
        "/tmp",
        "--repl-diskless-sync-delay",
        "0",
    ]
    replica_command = [*server, "--replicaof", "redis", "6379"]
    image_name = image.build_if_missing(client, server_files(binary))
    engine.compose(
        image_name,
        "two",
        {"redis": server, "replica": replica_command},
        log_config=docker.types.LogConfig(type="none"),
    )
    second = client.networks.create("two_second")
    for name in ("two-redis-1", "two-replica-1"):
        second.connect(name, aliases=[f"{name}-on-the-second"])
    before = snapshot(client=client)
    result = run_in_docker(
        engine,
        tmp_path,
        "--compose-project",
        "two",
        *sequential_fault_options(tmp_path, "disconnect"),
    )
    assert result.code == 0, result.out + result.err
    assert result.effects("disconnect") >= 1
    assert differences(before, snapshot(client=client)) == {}


@pytest.mark.soak
def test_a_run_whose_containers_are_removed_ends_with_a_verdict(
    engine: Engine, tmp_path: Path
) -> None:
    """Simulates `docker compose down` during the run."""
    client = engine.client()
    binary = find_server("redis")
    image_name = image.build_if_missing(client, server_files(binary))
    names = engine.compose(image_name, "gone", {"redis": [str(binary), "--protected-mode", "no"]})
    options = ("--compose-project", "gone", "--time-limit=6", "--keys=1", "--timeout=0.2")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(run_in_docker, engine, tmp_path, *options)
        wait_until(lambda: b'"ok"' in read_history_bytes(tmp_path))
        client.containers.get(names[0]).remove(force=True)
    result = running.result()
    assert result.code == 2, result.out + result.err
    assert Reason.UNEXPECTED_EVENT in result.reasons()
    assert "the log file of n1 was deleted" in result.out


@pytest.mark.soak
def test_the_log_of_memorydb_in_existing_containers_is_audited(
    engine: Engine, tmp_path: Path
) -> None:
    client = engine.client()
    changes = [f"ENV PYTHONPATH={PACKAGES}", *(f"ENV {n}={v!r}" for n, v in SECRETS.items())]
    engine.compose(
        image.build_if_missing(client, package_files(), changes), "memorydb", memorydb_commands(3)
    )
    wait_until(lambda: all(responds(engine, f"memorydb-n{i}-1") for i in (1, 2, 3)), 0.3)
    # A soak run adds a second run, whose transaction log starts with the entries of the first.
    for fault in ("partition-az", "pause")[: amount(1, 2)]:
        result = run_in_docker(
            engine,
            tmp_path,
            "--target",
            "memorydb",
            "--compose-project",
            "memorydb",
            *sequential_fault_options(tmp_path, fault),
            *OVERTIME,
            env=SECRETS,
            program=(*NO_STARTUP_WAIT, WHOLE_PLAN),
        )
        assert result.code == 0, result.out + result.err
        assert result.effects(fault) >= 1
        assert result.results["claims"]["log-audit"]["valid"] is True


@pytest.mark.soak
def test_control_path_survives_all_partitions(engine: Engine, tmp_path: Path) -> None:
    program = [
        sys.executable,
        "-m",
        "tests.environments.admin_connections",
        "docker",
        str(tmp_path),
    ]
    done = subprocess.run(
        [*engine.prefix, *program],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, **engine.env},
        timeout=100,
    )
    assert done.stdout == "the control path is free\n", done.stderr


@pytest.mark.parametrize(
    ("options", "expected_error"),
    [
        (("--label", "nobody=has-it"), "no running container has the label nobody=has-it"),
        (("--image", "no.such.registry/image:1"), "not available locally, and cannot be pulled"),
        (
            ("--compose-project", "p", "--image", "redis"),
            "--image cannot be used with",
        ),
        (("--hosts", "a,b,c"), "--hosts cannot be used with --env docker"),
        (("--port", "7000"), "--port does not apply to --env docker"),
    ],
)
def test_invalid_options_are_a_one_line_error(
    options: tuple[str, ...], expected_error: str, engine: Engine, refused: Refused, monkeypatch
) -> None:
    monkeypatch.setenv("DOCKER_HOST", engine.env["DOCKER_HOST"])
    code, line = refused(*DOCKER, *options)
    assert code == 254, line
    assert expected_error in line


@pytest.mark.real
def test_the_error_for_a_missing_engine_suggests_a_fix(tmp_path: Path) -> None:
    result = harness(tmp_path, *DOCKER, env={"DOCKER_HOST": f"unix://{tmp_path}/none.sock"})
    assert result.code == 254
    assert "cannot connect to Docker; start dockerd, or set DOCKER_HOST" in result.err
    assert len(result.error_lines()) == 1
