"""Starts Compose projects that support disk and clock faults."""

from __future__ import annotations

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.preload.control import library_path
from harness.redis.binaries import find_server
from tests.support.dockerd import Engine

DURABLE = ("--option", "appendonly=yes", "--option", "appendfsync=always")


def start_preloaded_project(engine: Engine, project: str) -> None:
    """Start a Compose project with the volume and variables that load the preload library."""
    binary = find_server("redis")
    server = [str(binary), "--protected-mode", "no", "--dir", "/data", "--appendonly", "yes",
              "--appendfsync", "always", "--repl-diskless-sync-delay", "0",
              "--enable-debug-command", "yes"]  # fmt: skip
    replica_command = [*server, "--replicaof", "a", "6379"]
    engine.compose(
        image.build_if_missing(engine.client(), server_files(binary)), project,
        {"a": server, "b": replica_command, "c": replica_command},
        volumes=[f"{library_path()}:/libharness-preload.so:ro", "/data"],
        environment={"LD_PRELOAD": "/libharness-preload.so", "HARNESS_DATA": "/data"},
    )  # fmt: skip
    engine.until_replicated(f"{project}-a-1", replicas=2)
