"""Known differences occur in exactly the listed versions, and excuse nothing else."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.known_triggers import to_avoid
from harness.redis.client import RedisConnection
from harness.redis.known_bugs import KNOWN_BUGS, Comparison
from harness.redis.probes.known_differences import excuse
from harness.redis.probes.state import StateDifference, differences
from harness.redis.probes.state_reader import StateReader
from harness.redis.version import Version
from targets.engine.models.excluded_commands import is_excluded_command
from tests.support.exploration import soak
from tests.support.live_redis import redis_server
from tests.support.redis_plugin.fake_nodes import KEYS, SETUP_COMMANDS, FakeNode, primary, replica

KNOWN = {known.id: known for known in KNOWN_BUGS}
STREAM = ("XADD x 1-1 a 1", "XADD x 1-2 a 2", "XGROUP CREATE x g 0")
PENDING = (*STREAM, "XCLAIM x g c 0 1-1 FORCE TIME 1")
RECIPES: dict[str, Sequence[str]] = {
    "noack-consumer": (*STREAM, "XREADGROUP GROUP g c NOACK STREAMS x >"),
    "empty-read-consumer": (*STREAM, "XREADGROUP GROUP g c STREAMS x 0"),
    "empty-claim-consumer": (*STREAM, "XCLAIM x g c 0 1-1"),
    "entries-read": (*STREAM, "XREADGROUP GROUP g c COUNT 1 STREAMS x >"),
    "capped-entries-read": (
        *STREAM,
        "XGROUP SETID x g 1-1 ENTRIESREAD 2",
        "XREADGROUP GROUP g c NOACK STREAMS x >",
    ),
    "history-read": (*PENDING, "XREADGROUP GROUP g c STREAMS x 0"),
    "deleted-pending-entry": (*PENDING, "XDEL x 1-1"),
    "xsetid-below-deleted-id": (*STREAM, "XDEL x 1-2", "XSETID x 1-1"),
    "xdelex-deleted-entry": (*PENDING, "XDEL x 1-1", "XDELEX x DELREF IDS 1 1-1"),
    "bitfield-overflow-fail": ("BITFIELD s OVERFLOW FAIL INCRBY u2 100 9",),
}


async def reload_differences(
    connection: RedisConnection, commands: Sequence[Sequence[str]], comparison: Comparison
) -> list[StateDifference]:
    """Execute commands on an empty server, and compare the server with its reloaded file."""
    reader = StateReader("n1", connection.calls)
    await connection.calls(("FLUSHALL",), *commands)
    before = await reader.read_all()
    if comparison == "aof-rewrite":
        await connection.call("BGREWRITEAOF")
        while "aof_rewrite_in_progress:1" in await connection.call("INFO", "persistence"):
            await asyncio.sleep(0.01)
    await connection.call("DEBUG", "RELOAD" if comparison == "rdb" else "LOADAOF")
    return differences(before, await reader.read_all())


async def check_table(port: int) -> None:
    connection = RedisConnection(("127.0.0.1", port), Credentials(), 30.0)
    await connection.open()
    try:
        version = await StateReader("n1", connection.calls).version()
        observed = set()
        for id, recipe in RECIPES.items():
            commands = [line.split() for line in recipe]
            comparison = next(each for each in KNOWN[id].comparisons if each != "replica")
            for each in await reload_differences(connection, commands, comparison):
                observed.add(id)
                known = to_avoid(commands[-1], version) or excuse(
                    each, version, comparison, commands
                )
                assert known is KNOWN[id], (version, id, each.expected, each.actual)
        assert observed == {id for id in RECIPES if KNOWN[id].affects(Version.parse(version))}, (
            version
        )
    finally:
        await connection.close()


@pytest.mark.real
@pytest.mark.parametrize("version", [soak("redis-6.2"), "redis-7.0", "valkey-9.1"])
def test_table_matches_the_real_server(tmp_path: Path, version: str) -> None:
    options = ["--appendonly", "yes", "--aof-use-rdb-preamble", "no"]
    options += [] if version == "redis-6.2" else ["--enable-debug-command", "yes"]
    with redis_server(tmp_path, *options, version=version) as port:
        asyncio.run(check_table(port))


@pytest.mark.real
def test_binary_names_other_databases_and_functions_are_compared(tmp_path: Path) -> None:
    library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"

    async def changes(port: int) -> list[StateDifference]:
        connection = RedisConnection(("127.0.0.1", port), Credentials(), 30.0)
        await connection.open()
        reader = StateReader("n1", connection.calls)
        await connection.calls(("SELECT", 11), ("HSET", b"\xff", b"\xfe", 1), ("SELECT", 0))
        before = await reader.read_all()
        await connection.calls(
            ("SET", "k", 1),
            ("SELECT", 11),
            ("HEXPIRE", b"\xff", 900, "FIELDS", 1, b"\xfe"),
            ("SELECT", 0),
            ("FUNCTION", "LOAD", library),
        )
        after = await reader.read_all()
        await connection.close()
        return differences(before, after)

    with redis_server(tmp_path, version="valkey-9.1") as port:
        assert [(d.db, d.key, d.type, d.aspect) for d in asyncio.run(changes(port))] == [
            (0, "k", "string", "existence"),
            (11, "\xff", "hash", "field-expiry"),
            (-1, "lib", "function", "existence"),
        ]


def differences_of(*nodes: FakeNode) -> list[StateDifference]:
    return differences(*(asyncio.run(StateReader("n", n.calls).read_keys(KEYS)) for n in nodes))


@pytest.mark.parametrize(
    ("version", "comparison", "readers", "is_excused"),
    [
        ("valkey 8.0.1", "replica", ["new"], True),
        ("redis 8.10.0", "replica", ["new"], False),
        ("kvrocks 2.1.0", "replica", ["new"], False),
        ("valkey 8.0.1", "rdb", ["new"], False),
        ("valkey 8.0.1", "replica", ["new NOACK"], False),
        ("valkey 8.0.1", "replica", ["new", "other NOACK"], False),
        ("redis 6.0.9", "replica", ["new", "other NOACK"], True),
    ],
)
def test_excuse_needs_the_version_the_comparison_and_the_command(
    version: str, comparison: Comparison, readers: list[str], is_excused: bool
) -> None:
    drain = "XGROUP SETID x group $"
    reads = [f"XREADGROUP GROUP group {reader} STREAMS x >" for reader in readers]
    (found,) = differences_of(primary(drain, *reads), replica(drain))
    commands = [line.split() for line in (*SETUP_COMMANDS, *reads)]
    assert (excuse(found, version, comparison, commands) is not None) == is_excused


@pytest.mark.parametrize(
    ("version", "avoided", "allowed"),
    [
        ("valkey 8.0.1", "bitfield k overflow fail", "BITFIELD k OVERFLOW SAT"),
        ("valkey 8.0.1", "SORT k BY w ALPHA STORE d", "SORT k BY w ALPHA"),
        ("redis 7.0.15", "ZADD k 5e-324 a", "ZADD k 1e-20 a"),
    ],
)
def test_only_the_triggering_form_is_avoided(version: str, avoided: str, allowed: str) -> None:
    assert to_avoid(avoided.encode().split(), version)
    assert not to_avoid(allowed.split(), version)


@pytest.mark.parametrize("name", ["SORT", "XREVRANGE", "XREAD", "GEOSEARCH"])
def test_whole_commands_are_avoided_only_on_affected_kvrocks(name: str) -> None:
    versions = ["kvrocks 2.14.0", "kvrocks 2.15.0", "redis 7.0.15", ""]
    assert [each for each in versions if to_avoid([name], each)] == versions[:1]


def test_commands_that_only_the_model_excludes_are_not_avoided() -> None:
    for name, version in (("HSETEX", "valkey 9.0.0"), ("GEOSEARCH", "redis 6.2.0")):
        assert is_excluded_command(name, Version.parse(version))
        assert not to_avoid([name], version)


def test_rewrite_may_drop_only_pending_entries_that_were_deleted() -> None:
    for deleted, is_excused in (("XDEL x 1-1", True), ("XDEL x 1-2", False)):
        (found,) = differences_of(primary(deleted), replica(deleted, "XACK x group 1-1"))
        assert (excuse(found, "redis 7.0.15", "aof-rewrite", []) is not None) == is_excused


@pytest.mark.parametrize("fields", ["1 f", "2 f g"])
def test_fields_may_expire_between_two_reads(fields: str) -> None:
    early, late = (node(f"HPEXPIRE h 5 FIELDS {fields}") for node in (primary, replica))
    late.now_ms += 6
    assert not differences_of(early, late)
    assert len(differences_of(primary(), late)) == 1
