"""Starts Compose projects with Sentinels, or with support for disk and clock faults."""

import subprocess
from pathlib import Path

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.preload.control import library_path
from harness.redis.binaries import find_server
from tests.support.conditions import wait_until
from tests.support.dockerd import Engine

MONITOR_COMMANDS = """SENTINEL MONITOR shop {host} 6379 {quorum}
SENTINEL SET shop down-after-milliseconds {down_after_ms}
SENTINEL SET shop failover-timeout 6000
"""
# One Sentinel asks for votes long before the others would. Simultaneous candidates could split the
# vote, after which the Sentinels pause for 12 s.
CANDIDATE, VOTER = {"quorum": 1, "down_after_ms": 1000}, {"quorum": 2, "down_after_ms": 5000}
DURABLE = ("--option", "appendonly=yes", "--option", "appendfsync=always")


def start_preloaded_project(engine: Engine, project: str) -> None:
    """Start a Compose project with the volume and variables that load the preload library."""
    binary = find_server("redis")
    server = [
        str(binary),
        "--protected-mode",
        "no",
        "--dir",
        "/data",
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--repl-diskless-sync-delay",
        "0",
        "--enable-debug-command",
        "yes",
    ]
    replica_command = [*server, "--replicaof", "a", "6379"]
    engine.compose(
        image.build_if_missing(engine.client(), server_files(binary)),
        project,
        {"a": server, "b": replica_command, "c": replica_command},
        volumes=[f"{library_path()}:/libharness-preload.so:ro", "/data"],
        environment={"LD_PRELOAD": "/libharness-preload.so", "HARNESS_DATA": "/data"},
    )
    engine.until_replicated(f"{project}-a-1", replicas=2)


def server_command(binary: Path, *more: str) -> list[str]:
    return [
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
        *more,
    ]


def start_sentinel_project(engine: Engine, folder: Path) -> None:
    """Start a primary, two replicas, three Sentinels, and a cache that no Sentinel monitors.

    The services connect by IP address, because resolving a dead container's name would block them.
    """
    (folder / "sentinel.conf").write_text("port 26379\n")
    binary = find_server("redis")
    files = {**server_files(binary), "/etc/sentinel.conf": folder / "sentinel.conf"}
    sentinel = [str(binary), "/etc/sentinel.conf", "--sentinel"]
    replicas, sentinels = ("replica-a", "replica-b"), ("sentinel-1", "sentinel-2", "sentinel-3")
    services = dict.fromkeys(("redis", *replicas, "cache"), tuple(server_command(binary)))
    services |= dict.fromkeys(sentinels, tuple(sentinel))
    engine.compose(image.build_if_missing(engine.client(), files), "watched", services)

    def send_commands(service: str, commands: str, port: int = 6379) -> str:
        cli = [*engine.prefix, str(binary).replace("redis-server", "redis-cli")]
        argv = [*cli, "-h", addresses[service], "-p", str(port)]
        return subprocess.check_output(argv, input=commands, text=True)

    addresses = {}
    for service in services:
        container = engine.client().containers.get(f"watched-{service}-1")
        networks = container.attrs["NetworkSettings"]["Networks"]
        addresses[service] = networks["watched_default"]["IPAddress"]
    for replica in replicas:
        send_commands(replica, f"REPLICAOF {addresses['redis']} 6379\n")
    # A Sentinel that misses a replica does not poll again for 10 s.
    send_commands("redis", "SET ready 1\nDEL ready\nWAIT 2 10000\n")
    for service, settings in zip(sentinels, (CANDIDATE, VOTER, VOTER), strict=True):
        send_commands(service, MONITOR_COMMANDS.format(host=addresses["redis"], **settings), 26379)
    # A failover needs Sentinels that know each other.
    wait_until(
        lambda: all("slaves=2,sentinels=3" in send_commands(s, "INFO\n", 26379) for s in sentinels),
        0.2,
    )
