"""A command that fails inside a script has no effect, although the script's trace shows it."""

import pytest

from harness.plugins.applications.models.recorded import RecordedCommands
from targets.engine.serialization import rdb

TIMES = 1000, 1001
READ = b"XREADGROUP GROUP g c BLOCK 10 STREAMS s >"


def keyspace_with_stream(server: str):
    keyspace = RecordedCommands.of(server).keyspace()
    assert keyspace.run(("XADD", "s", "1-1", "f", "v"), "1-1", True, TIMES)
    assert keyspace.run(("XGROUP", "CREATE", "s", "g", "0"), "OK", True, TIMES)
    return keyspace


@pytest.mark.parametrize(
    ("server", "command", "delivered"),
    [
        ("Redis 7.0.15", READ, 0),
        ("Redis 7.0.15", READ.lower(), 0),
        ("Redis 7.0.15", b"XREADGROUP GROUP g BLOCK STREAMS s >", 1),
        ("Redis 7.2.0", READ, 1),
        ("Valkey 9.1.0", READ, 1),
    ],
)
def test_scripts_may_pass_block_since_redis_7_2(server, command, delivered):
    keyspace = keyspace_with_stream(server)
    keyspace.apply(tuple(command.split()), TIMES)
    assert not keyspace.unknown
    assert keyspace.run(("XACK", "s", "g", "1-1"), delivered, True, TIMES)


@pytest.mark.parametrize(
    ("options", "unknown"),
    [(b"IDLETIME 1 FREQ 2", False), (b"REPLACE FREQ 2 IDLETIME 1", False), (b"NEWOPTION", True)],
)
def test_only_an_unknown_option_of_restore_makes_the_key_unknown(options, unknown):
    keyspace = keyspace_with_stream("Redis 7.0.15")
    keyspace.apply((b"RESTORE", b"s", b"0", rdb.dump(b"value"), *options.split()), TIMES)
    assert bool(keyspace.unknown) is unknown
    assert keyspace.run(("XLEN", "s"), 1, True, TIMES)
