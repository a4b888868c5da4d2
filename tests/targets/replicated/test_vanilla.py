"""Tests that the harness recognizes a Redis server's messages about corrupted data."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
import redis

from harness.environments.ports import LOOPBACK, Ports
from targets.replicated.vanilla import Vanilla
from tests.conftest import server
from tests.support.daemon import Daemon, redis_process

pytestmark = pytest.mark.real
FLIPS = 6


def server_output(binary: Path, folder: Path, port: int, *options: str) -> str:
    """Run a server until it exits, and return its output."""
    made = Daemon([binary, "--port", str(port), "--dir", folder, *options], cwd=folder)
    try:
        made.process.wait(20)
        return made.full_output()
    finally:
        made.stop()


@pytest.mark.parametrize("version", ["redis-6.2", "redis-7.0", "valkey-9.1"])
def test_a_damaged_snapshot_is_noticed(version: str, tmp_path: Path) -> None:
    """Redis detects a flipped bit while it loads the list, long before it verifies the checksum."""
    binary, reserved = server(version), Ports()
    port = reserved.take()
    first = redis_process(binary, tmp_path, port)
    with redis.Redis(LOOPBACK, port) as client:
        for i in range(100):
            client.rpush(f"l{i}", *range(20))
        client.save()
    first.stop()
    file = tmp_path / "dump.rdb"
    whole, drawn = file.read_bytes(), random.Random(1)
    for _ in range(FLIPS):
        damaged = bytearray(whole)
        damaged[drawn.randrange(200, len(whole) - 20)] ^= 1 << drawn.randrange(8)
        file.write_bytes(damaged)
        said = server_output(binary, tmp_path, port)
        assert any(text in said for text in Vanilla.damage), said
    reserved.close()


@pytest.mark.parametrize("version", ["redis-6.2", "redis-7.0", "valkey-9.1"])
def test_a_damaged_command_in_the_log_is_noticed(version: str, tmp_path: Path) -> None:
    binary, reserved = server(version), Ports()
    port = reserved.take()
    first = redis_process(binary, tmp_path, port, "--appendonly", "yes", "--appendfsync", "always")
    with redis.Redis(LOOPBACK, port) as client:
        client.set("key", "value")
        client.set("key", "value")
    first.stop()
    (file,) = (
        f for f in tmp_path.rglob("appendonly.aof*") if f.is_file() and b"value" in f.read_bytes()
    )
    whole = file.read_bytes()
    name = next(name for name in (b"SET", b"set") if name in whole)
    for text, other in ((name, b"SED"), (b"$5", b"?5")):
        file.write_bytes(whole.replace(text, other, 1))
        said = server_output(binary, tmp_path, port, "--appendonly", "yes")
        assert any(text in said for text in Vanilla.damage), said
    reserved.close()
