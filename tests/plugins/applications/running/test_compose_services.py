"""Applications that are services of a Compose project, and connect by service name."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.docker.containers import COMPOSE_PROJECT, COMPOSE_SERVICE, addresses_of
from harness.history.schema.reasons import Reason
from harness.redis.binaries import find_server
from tests.environments.conftest import NO_STARTUP_WAIT, Refused, RunResult, harness
from tests.environments.conftest import refused as refused
from tests.support.conditions import wait_until
from tests.support.dockerd import Engine
from tests.support.environments.compose import server_command, start_sentinel_project
from tests.support.exploration import soak

# One connection, whose loss ends the program with exit code 1.
WRITER = "$CLI -h redis -r -1 -i 0.02 incr orders"
SERVICE = ("--application-service", "app", "--seed", "1")


def redis_cli() -> Path:
    return find_server("redis").with_name("redis-cli")


def query(engine: Engine, container: str, *command: str) -> str:
    (host,) = addresses_of(engine.client().containers.get(container))
    argv = [*engine.prefix, str(redis_cli()), "-h", host, *command]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def start_servers(
    engine: Engine, *settings: str, names: tuple[str, ...] = ("redis",), **options
) -> None:
    binary = find_server("redis")
    name = image.build_if_missing(engine.client(), server_files(binary))
    engine.compose(name, "shop", dict.fromkeys(names, server_command(binary, *settings)), **options)
    for each in names:
        engine.until_replicated(f"shop-{each}-1", replicas=0)


def start_service(engine: Engine, script: str, project: str = "shop", restart: str = "no"):
    files = {**server_files(redis_cli()), **server_files(Path("/bin/sh"))}
    return engine.client().containers.run(
        image.build_if_missing(engine.client(), files),
        ["-c", script],
        entrypoint="/bin/sh",
        labels={COMPOSE_PROJECT: project, COMPOSE_SERVICE: "app"},
        network=f"{project}_default",
        environment={"CLI": str(redis_cli())},
        restart_policy={"Name": restart},
        detach=True,
        dns=["127.0.0.1"],
    )


def run(
    engine: Engine,
    folder: Path,
    seconds: int,
    fault: dict,
    project: str = "shop",
    target: str = "redis",
    *,
    disposable: bool = False,
) -> RunResult:
    (folder / "plan.json").write_text(json.dumps([{"at_s": 0.5, "until_s": 1.5, **fault}]))
    options = ("--compose-project", project, "--for", str(seconds), "--plan", "plan.json")
    where = {"prefix": engine.prefix, "env": engine.env, "program": NO_STARTUP_WAIT}
    consent = ["--disposable"] * disposable
    result = harness(folder, *SERVICE, *options, *consent, "--target", target, **where)
    print(result.out, result.err)
    return result


def is_diverted(engine: Engine) -> bool:
    return b"harness_services" in subprocess.check_output([*engine.prefix, "nft", "list", "tables"])


def writes_directly(engine: Engine, container) -> bool:
    container.reload()
    clients = query(engine, "shop-redis-1", "client", "list")
    is_connected = any(f" addr={host}:" in clients for host in addresses_of(container))
    return container.status == "running" and is_connected


@pytest.mark.parametrize("durable", [False, soak(True)], ids=["volatile", "durable"])
def test_a_scaled_service_that_restarts_loses_writes_unless_the_server_is_durable(
    engine: Engine, tmp_path: Path, durable: bool
) -> None:
    start_servers(engine, "--appendonly", "yes" if durable else "no", "--save", "")
    containers = [start_service(engine, WRITER, restart=policy) for policy in ("always", "no")]
    kill = {"fault": "kill", "arguments": {"victim": "primary"}}
    result = run(engine, tmp_path, 5, kill, disposable=True)  # the service has written
    assert result.results["claims"]["kept-writes"]["valid"] is durable
    assert result.code == (0 if durable else 1)
    assert result.results["claims"]["application"]["valid"] is False  # the kill crashed it
    assert not is_diverted(engine)
    wait_until(lambda: all(writes_directly(engine, each) for each in containers), 0.2)


@pytest.mark.soak
def test_a_service_follows_the_sentinels(engine: Engine, tmp_path: Path) -> None:
    start_sentinel_project(engine, tmp_path)
    discover = "set -- $($CLI -h sentinel-1 -p 26379 sentinel get-master-addr-by-name shop)"
    script = f"while :; do {discover}; $CLI -h $1 -p $2 -r 10 -i 0.05 incr orders; done"
    start_service(engine, script, "watched")
    result = run(engine, tmp_path, 10, {"fault": "partition-primary", "until_s": 9}, "watched")
    assert result.results["claims"]["kept-writes"]["valid"] is False


@pytest.mark.soak
def test_a_service_follows_cluster_redirections_and_suffers_command_faults(
    engine: Engine, tmp_path: Path
) -> None:
    start_servers(engine, "--cluster-enabled", "yes", names=("a", "b", "c"))
    nodes = [f"{addresses_of(each)[0]}:6379" for each in engine.client().containers.list()]
    query(engine, "shop-a-1", "--cluster", "create", *nodes, "--cluster-yes")
    start_service(engine, "while :; do i=$((i+1)); $CLI -c -h a -r 5 -i 0.02 incr order:$i; done")
    # Newer engines do not pass bridged packets to the IP firewall. This affects only the namespace.
    setting = [*engine.prefix, "sysctl", "--ignore"]
    subprocess.run([*setting, "net.bridge.bridge-nf-call-iptables=0"], check=True)
    try:
        result = run(
            engine,
            tmp_path,
            4,
            {"fault": "command", "arguments": {"action": "delay"}},
            target="cluster",
        )
    finally:
        subprocess.run([*setting, "net.bridge.bridge-nf-call-iptables=1"], check=True)
    assert (result.code, result.effects("command")) == (0, 1)


def test_the_service_connects_directly_after_the_harness_is_killed(
    engine: Engine, tmp_path: Path
) -> None:
    start_servers(engine)
    container = start_service(engine, WRITER)
    argv = [*engine.prefix, sys.executable, *NO_STARTUP_WAIT, "run", "--compose-project", "shop"]

    def is_recorded() -> bool:
        before = query(engine, "shop-redis-1", "get", "orders")
        diverted = is_diverted(engine) and not writes_directly(engine, container)
        return diverted and query(engine, "shop-redis-1", "get", "orders") != before

    env = {**os.environ, **engine.env, "TMPDIR": str(tmp_path)}
    with subprocess.Popen([*argv, *SERVICE], cwd=tmp_path, env=env) as process:
        try:
            wait_until(is_recorded, 0.3)
        finally:
            process.kill()
    wait_until(lambda: not any(tmp_path.glob("harness-guards-*/*")), 0.2)
    wait_until(lambda: not is_diverted(engine) and writes_directly(engine, container), 0.2)


def test_rare_writes_through_a_published_port_are_a_blind_spot(
    engine: Engine, tmp_path: Path
) -> None:
    start_servers(engine, ports={6379: 7400})
    (subnet,) = engine.client().networks.get("shop_default").attrs["IPAM"]["Config"]
    start_service(engine, WRITER)
    start_service(engine, f"$CLI -h {subnet['Gateway']} -p 7400 -r -1 -i 1 incr visits")
    result = run(engine, tmp_path, 2, {"fault": "pause"})
    assert result.code == 2
    assert Reason.BLIND_SPOT in result.reasons()
    assert "these unchecked writes may be the application's" in result.out


def test_a_service_needs_a_project(refused: Refused) -> None:
    code, line = refused(*SERVICE)
    assert code == 254
    assert "Compose project" in line
