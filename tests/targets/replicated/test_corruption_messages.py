"""Tests that the harness recognizes a Redis server's messages about corrupted data."""

import random
from pathlib import Path

import pytest
import redis

from harness.environments.ports import LOOPBACK, PortReservations
from targets.replicated.vanilla import Vanilla
from tests.conftest import require_server_binary
from tests.support.daemon import Daemon, redis_process
from tests.support.exploration import soak

pytestmark = pytest.mark.real
FLIPS = 6


def server_output(binary: Path, folder: Path, port: int, *options: str) -> str:
    """Run a server until it exits, and return its output."""
    daemon = Daemon([binary, "--port", str(port), "--dir", folder, *options], cwd=folder)
    try:
        daemon.process.wait(20)
        return daemon.full_output()
    finally:
        daemon.stop()


@pytest.mark.parametrize("version", [soak("redis-6.2"), "redis-7.0", "valkey-9.1"])
def test_a_damaged_snapshot_is_noticed(version: str, tmp_path: Path) -> None:
    """Redis detects a flipped bit while it loads the list, long before it verifies the checksum."""
    binary, reserved = require_server_binary(version), PortReservations()
    port = reserved.take()
    first = redis_process(binary, tmp_path, port)
    with redis.Redis(LOOPBACK, port) as client:
        for i in range(100):
            client.rpush(f"l{i}", *range(20))
        client.save()
    first.stop()
    file = tmp_path / "dump.rdb"
    original, rng = file.read_bytes(), random.Random(1)
    for _ in range(FLIPS):
        damaged = bytearray(original)
        damaged[rng.randrange(200, len(original) - 20)] ^= 1 << rng.randrange(8)
        file.write_bytes(damaged)
        output = server_output(binary, tmp_path, port)
        assert any(text in output for text in Vanilla.damage), output
    reserved.close()


@pytest.mark.parametrize("version", [soak("redis-6.2"), "redis-7.0", "valkey-9.1"])
def test_a_damaged_command_in_the_append_only_file_is_noticed(version: str, tmp_path: Path) -> None:
    binary, reserved = require_server_binary(version), PortReservations()
    port = reserved.take()
    first = redis_process(binary, tmp_path, port, "--appendonly", "yes", "--appendfsync", "always")
    with redis.Redis(LOOPBACK, port) as client:
        client.set("key", "value")
        client.set("key", "value")
    first.stop()
    (file,) = (
        f for f in tmp_path.rglob("appendonly.aof*") if f.is_file() and b"value" in f.read_bytes()
    )
    original = file.read_bytes()
    name = next(name for name in (b"SET", b"set") if name in original)
    for text, other in ((name, b"SED"), (b"$5", b"?5")):
        file.write_bytes(original.replace(text, other, 1))
        output = server_output(binary, tmp_path, port, "--appendonly", "yes")
        assert any(text in output for text in Vanilla.damage), output
    reserved.close()
