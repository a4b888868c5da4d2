"""Compares the Python command engine with a live Redis 7.0.

Replies, replicated writes ("effects") and the command table must match.
"""

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import hiredis
import pytest

from harness.redis.resp import encode
from targets.engine.commands import COMMANDS as TABLE
from targets.engine.introspection.documentation import argument_specs, synopses
from targets.engine.state import State
from tests.support.command_shapes import EXCLUDED_COMMANDS, SHAPES, RandomCommands
from tests.support.engine import execute
from tests.support.exploration import seeds
from tests.support.live_redis import Redis, redis_server
from tests.support.redis_plugin.engine_comparison import (
    Comparison,
)
from tests.support.redis_plugin.engine_comparison import redis as redis
from tests.support.redis_plugin.engine_comparison import shared_port as shared_port

COMMANDS_PER_SEED = 4000


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    with redis_server(tmp_path, "--repl-diskless-sync", "no") as number:
        yield number


def test_every_command_has_an_argument_template_or_is_excluded() -> None:
    known = {name.decode() for name, entry in TABLE.items() if not entry.container}
    assert known == set(SHAPES) | EXCLUDED_COMMANDS, known ^ (set(SHAPES) | EXCLUDED_COMMANDS)


@pytest.mark.real
@pytest.mark.parametrize("seed", seeds(1, nightly=10))
def test_replies_effects_and_state_match_redis(port: int, seed: int) -> None:
    """The writes that the engine replicates must equal the replication stream of Redis."""
    comparison = Comparison(port, seed)
    shapes = RandomCommands(random.Random(f"{seed}/shapes"), comparison.now_ms)
    for _ in range(COMMANDS_PER_SEED):
        comparison.step(shapes.draw())
    comparison.end()


COMMANDS_WITH_INVALID_ARGUMENTS = [
    "ZUNION 2 l z AGGREGATE", "ZUNIONSTORE d 2 l z FOO", "ZINTERCARD 2 l z FOO", "ZDIFF 1 l FOO",
    "ZUNION 2 z y AGGREGATE", "ZINTERCARD 3 l", "ZUNION 3 l", "ZINTERCARD 0 l", "ZUNION x l",
    "ZINTERCARD x l", "SINTERCARD 3 l", "SINTERCARD 0 l", "BLMPOP -1 2 l l RIGHT COUNT 0",
    "BZMPOP x 2 z z MIN COUNT 0", "BZMPOP x 2 z z MIN", "BLMPOP x 0 l RIGHT",
]  # fmt: skip


@pytest.mark.real
@pytest.mark.parametrize("command", COMMANDS_WITH_INVALID_ARGUMENTS)
def test_arguments_are_validated_in_the_same_order_as_in_redis(redis: Redis, command: str) -> None:
    state = State()
    redis.call("RPUSH", "l", "a")
    execute(state, (b"RPUSH", b"l", b"a"), 0, random.Random(0))
    expected = redis.call(*command.split())
    got = execute(state, tuple(command.encode().split()), 0, random.Random(0), may_block=True)
    assert encode(got.reply) == expected


@pytest.mark.real
def test_sort_is_compared_independently_of_an_earlier_overflow(port: int) -> None:
    comparison = Comparison(port, 0)
    for command in ("RPUSH l 1.5", f"XADD s {'9' * 20} f v", "SORT_RO l"):
        reply = comparison.step(command.split())
    assert reply == b"*1\r\n$3\r\n1.5\r\n"
    comparison.end()


EDGE_CASES = [
    "ZADD g 0.5 west -inf at180 -inf too",
    "GEOPOS g at180 west",
    "GEODIST g at180 west",
    "GEORADIUSBYMEMBER_RO g at180 10 KM DESC",
    "GEORADIUSBYMEMBER_RO g west 10 KM DESC",
    "ZADD z -0 a",
    "ZSCORE z a",
    "ZINTERSTORE z 1 z WEIGHTS -2",
    "ZRANGE z 0 -1 WITHSCORES",
    "SET k 12",
    "BITCOUNT k -2 -100 x",
    "BITCOUNT k -100 -2 x",
    "BITCOUNT k -2 -100 BIT x",
]


@pytest.mark.real
def test_edge_case_replies_match_redis(redis: Redis) -> None:
    state = State()
    for command in EDGE_CASES:
        expected = redis.call(*command.split())
        got = execute(state, tuple(command.encode().split()), 0, random.Random(0))
        assert encode(got.reply) == expected, command


def _docs_by_name(docs: Any) -> dict[str, Any]:
    """Convert a COMMAND DOCS reply from hiredis to dicts by command name, with subcommands."""
    found = {}
    for name, doc in zip(docs[::2], docs[1::2], strict=True):
        fields = dict(zip(doc[::2], doc[1::2], strict=True))
        found |= {name.upper(): fields} | _docs_by_name(fields.get("subcommands", []))
    return found


def _normalize_argument_doc(argument: Any) -> dict[str, Any]:
    """Return an argument's COMMAND DOCS without versions, and with only value arguments named."""
    fields = (
        argument
        if isinstance(argument, dict)
        else dict(zip(argument[::2], argument[1::2], strict=True))
    )
    named = fields["type"] not in ("oneof", "block", "pure-token")
    return {
        "type": fields["type"],
        "token": fields.get("token"),
        "flags": sorted(map(str, fields.get("flags", []))),
        "name": fields["name"].replace(" ", "-") if named else None,
        "arguments": [_normalize_argument_doc(each) for each in fields.get("arguments", [])],
    }


@pytest.mark.real
def test_command_docs_match_redis(redis: Redis) -> None:
    """Compare the documented arguments of each command.

    XINFO STREAM is excluded, because its argument block is documented in a simpler form.
    """
    reader = hiredis.Reader(encoding="utf-8")
    reader.feed(redis.call("COMMAND", "DOCS"))
    docs = _docs_by_name(reader.gets())
    for name in sorted(synopses()):
        if name != "XINFO|STREAM":
            engine_arguments = [
                _normalize_argument_doc(argument) for argument in argument_specs(name)
            ]
            redis_arguments = [
                _normalize_argument_doc(argument) for argument in docs[name].get("arguments", [])
            ]
            assert engine_arguments == redis_arguments, name
    table = {name.decode() for name, known in TABLE.items() if not known.container}
    node_commands = (
        "FCALL",
        "FUNCTION",
        "MEMORY|DOCTOR",
        "MEMORY|MALLOC",
        "MEMORY|PURGE",
        "MEMORY|STA",
    )
    assert table == {name for name in synopses() if not name.startswith(node_commands)}


@pytest.mark.real
def test_command_info_matches_redis(redis: Redis) -> None:
    """Arity, flags and key positions equal those in COMMAND INFO."""
    for name, entry in TABLE.items():
        lines = redis.call("COMMAND", "INFO", name).split(b"\r\n")
        arity = int(lines[lines.index(name.lower()) + 1][1:])
        assert entry.arity == arity, name
        start = lines.index(name.lower()) + 2
        count = int(lines[start][1:])
        flags = {w[1:].decode() for w in lines[start + 1 : start + 1 + count]}
        keys = tuple(int(w[1:]) for w in lines[start + 1 + count : start + 4 + count])
        assert keys == entry.keys, name
        assert flags == set(entry.flags), name
