"""A run leaves an existing deployment as it was, or reports what changed."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import Spec, pipeline
from harness.environments.dependencies import server_files
from harness.environments.docker import clean, image
from harness.environments.docker.addresses import AddressKeeper, count_free_below
from harness.environments.docker.containers import addresses_of, networks_of
from harness.errors import DataAtRisk
from harness.history.schema.deployment import DeploymentState, ProcessState
from harness.results import Run
from harness.running.context import RunContext
from harness.running.execution.preservation import describe_changes
from harness.running.execution.starting import prepare, start
from tests.support import external_servers
from tests.support.dockerd import Engine
from tests.support.exploration import soak
from tests.support.external_servers import Servers, addresses, send_command

COMMAND = "begin=true;heal=true;probe=true"


@pytest.fixture
def servers(tmp_path: Path, redis_server: Path) -> Iterator[Servers]:
    started = Servers(tmp_path, redis_server)
    yield started
    started.close()


def run_around(action, ports: list[int], folder: Path, target: str = "redis", **fields):
    """Return the comparison of a run in which `action` takes the place of clients and faults."""

    async def act(run: RunContext) -> None:
        await asyncio.to_thread(action)

    spec = Spec(
        target=target,
        environment="external",
        addresses=addresses(ports),
        nemesis="own",
        fault_commands={"own": COMMAND},
        **fields,
    )
    return pipeline.run(spec, Run(folder / "run"), phases=(start, prepare, act)).deployment


@pytest.mark.real
@pytest.mark.parametrize(
    ("options", "survivors"),
    [
        (("--save", "3600 1"), 2),
        (("--appendonly", "yes", "--rename-command", "CONFIG", ""), 2),
        ((), 0),
        (("--save", "3600 1", "--rename-command", "BGSAVE", ""), 0),
    ],
)
def test_a_kill_needs_consent_and_follows_a_save(servers, tmp_path, options, survivors) -> None:
    port = servers.ports.take()
    servers.start(port, *options)
    send_command(port, "MSET", "a", 1, b"\xff", 2)

    def restart() -> None:
        servers.stop(port)
        servers.start(port, *options)
        servers.wait(lambda at: send_command(at, "MSET", "new", 1, "keys", 2), port, "loading")

    with pytest.raises(DataAtRisk, match="own can stop a server"):
        run_around(restart, [port], tmp_path / "refused")
    found = run_around(restart, [port], tmp_path, disposable=True)
    assert "erase 2 existing keys" in found.at_risk
    assert found.after.keys == survivors
    if not survivors:
        assert found.changes == ["the number of existing keys went from 2 to 0"]
        assert "2 → 0" in (tmp_path / "run" / "report.html").read_text()


@pytest.mark.real
@pytest.mark.parametrize(("target", "replicas"), [("sentinel", 8), ("cluster", 3)])
def test_an_empty_deployment_is_compared_without_warnings(tmp_path, redis_server, target, replicas):
    deploy = external_servers.cluster if target == "cluster" else external_servers.sentinels
    with deploy(tmp_path, redis_server) as ports:
        found = run_around(lambda: None, ports, tmp_path, target)
    assert (found.after.keys, found.warnings) == (0, [])
    assert sum(each.replicas for each in found.after.processes.values()) == replicas


@pytest.mark.real
@pytest.mark.skipif(sys.platform != "linux", reason="needs setsid")
@pytest.mark.parametrize("dialogue", ["run n", soak("run y"), "hunt n"])
def test_a_terminal_is_asked_once_before_any_fault(servers, tmp_path, dialogue) -> None:
    (command, answer), port = dialogue.split(), servers.ports.take()
    servers.start(port)
    send_command(port, "SET", "a", 1)
    user, terminal = os.openpty()
    os.write(user, f"{answer}\n".encode())
    done = subprocess.run(
        [
            "setsid",
            "--wait",
            "--ctty",
            sys.executable,
            "-m",
            "harness",
            command,
            "--runs",
            "2",
            "--nodes",
            addresses([port]),
            "--time-limit",
            "1",
            "--nemesis",
            "own",
            "--fault-command",
            "own",
            "begin=touch began;heal=true;probe=true",
        ],
        stdin=terminal,
        stderr=terminal,
        cwd=tmp_path,
        timeout=60,
        check=False,
    )
    shown = os.read(user, 1 << 16).decode()
    os.close(user)
    os.close(terminal)
    assert shown.count("Continue? [y/N]") == 1, shown
    assert (tmp_path / "began").exists() == (answer == "y") == (done.returncode != 254)


def test_changes_name_the_old_and_the_new_value() -> None:
    old = ProcessState(address="a:1", role="primary", replicas=2)
    before = DeploymentState(processes={"n1": old, "n2": ProcessState()}, keys=5)
    after = DeploymentState(processes={"n1": ProcessState(address="b:1", replicas=0), "n2": old})
    assert describe_changes(before, before) == []
    assert describe_changes(before, after) == [
        "5 existing keys could not be counted again",
        "n1 has address b:1 (was a:1), role unknown (was primary), replica count 0 (was 2)",
    ]


@pytest.mark.parametrize(
    ("pool", "free"),
    [
        ({}, 7),
        ({"Gateway": "10.0.0.254"}, 8),
        ({"Gateway": "10.0.0.1", "AuxiliaryAddresses": {"a": "10.0.0.2"}}, 6),
        ({"Gateway": "10.0.0.1", "IPRange": "10.0.0.8/29"}, 1),
    ],
)
def test_free_addresses_exclude_reserved_and_used_ones(pool: dict, free: int) -> None:
    pools = [{"Subnet": "fd00::/64"}, {"Subnet": "10.0.0.0/24", **pool}]
    network = {"IPAM": {"Config": pools}, "Containers": {"a": {"IPv4Address": "10.0.0.9/24"}}}
    assert count_free_below(network, "10.0.0.10") == free


def test_containers_return_to_their_addresses(engine: Engine) -> None:
    client, tail = engine.client(), "/usr/bin/tail"
    # Another test may have cached the placeholders' image, which is removed with them.
    client.images.remove(image.build_if_missing(client, server_files(Path("/usr/bin/sleep"))))
    services = dict.fromkeys(("setup", "a", "b", "app"), (tail, "-f", "/dev/null"))
    names = engine.compose(image.build_if_missing(client, server_files(Path(tail))), "p", services)
    setup, a, b, app = map(client.containers.get, names)
    nodes, others = {c.id: networks_of(c) for c in (b, a)}, {app.id: networks_of(app)}

    def state() -> tuple:
        everything = client.containers.list(all=True)
        return {c.name: addresses_of(c) for c in everything}, {i.id for i in client.images.list()}

    def kill(*containers) -> None:
        for each in containers:
            each.kill()
            each.wait()

    before = state()
    kill(a, app)
    app.start()  # at the address of `a`
    AddressKeeper(client, nodes | others).bring_back(a)
    assert state() == before

    kill(setup)  # leaves a gap below all other addresses
    before = state()
    kill(b)
    client.networks.get("p_default").disconnect(a)
    assert clean.restore(client, "unused", nodes, others) == []
    assert state() == before
