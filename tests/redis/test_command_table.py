"""The command table agrees with real servers and with the engine, and learns new commands."""

import os
import random

import pytest

from harness.plugins.fuzzers.server_info import model_of
from harness.redis.command_table import (
    BUNDLED_FILE,
    COMMANDS,
    UNKNOWN,
    WRITING_SCRIPTS,
    CommandTable,
    command_entries,
    timeout_position,
)
from tests.conftest import skip_unless_available
from tools.command_table import format_table, query_commands


def entry(name, flags, key_at=1):
    """Return an entry of COMMAND for a command with one key."""
    spec = [
        *("flags", []),
        *("begin_search", ["type", "index", "spec", ["index", key_at]]),
        *("find_keys", ["type", "range", "spec", ["lastkey", 0, "keystep", 1, "limit", 0]]),
    ]
    return [name, -2, flags, key_at, key_at, 1, [], [], [spec], []]


def assert_fallback_agrees(binary):
    reply = query_commands(str(binary))
    entries, reported = dict(command_entries(reply)), CommandTable().with_reply(reply)
    assert len(reported) == len(entries) > 200
    for name, each in entries.items():
        if len(each) > 9:
            bundled = COMMANDS[name]
            assert bundled.may_write == (b"write" in each[2] or name in WRITING_SCRIPTS), name
            assert bundled.keys == reported[name].keys, name
            assert bundled.flags >= reported[name].flags, name


@pytest.mark.real
def test_the_fallback_agrees_with_the_installed_servers(any_server):
    assert_fallback_agrees(any_server)


@pytest.mark.real
def test_the_fallback_agrees_with_redis_8():
    skip_unless_available("REDIS_8" in os.environ, "set REDIS_8 to a redis-server 8.8")
    assert_fallback_agrees(os.environ["REDIS_8"])


@pytest.mark.parametrize("version", ["redis-7.0", "redis-8.8", "valkey-9.1"])
def test_the_engine_agrees_with_the_table(version):
    model = model_of(version)
    _, reply = model.command_docs()
    engine, differences = CommandTable().with_reply(reply), []
    assert len(engine) > 150
    for name, (_, arity, *_) in command_entries(reply):
        # Either of the first two arguments may be `numkeys`.
        args = [*name.split("|"), *("2" if at < 2 else f"k{at}" for at in range(10))]
        if name.startswith("XREAD"):
            args[1:5] = ["GROUP", "g", "c", "STREAMS"] if "GROUP" in name else ["STREAMS"]
        args = args[:arity] if arity > 0 else args
        keys = {args[at] for at in COMMANDS[name].key_positions(args)}
        if flags := (engine[name].flags ^ COMMANDS[name].flags) - {"incomplete"}:
            differences.append((name, flags))
        # The engine routes a shard channel like a key.
        if set(model.keys_of(args)) != keys and name != "SPUBLISH":
            differences.append((name, model.keys_of(args), keys))
    assert not differences
    assert COMMANDS.with_reply(reply) == COMMANDS


def test_the_bundled_file_is_in_the_generated_format():
    assert format_table(COMMANDS) == BUNDLED_FILE.read_bytes()


@pytest.mark.parametrize("fields", [6, 7, 10])
def test_a_new_read_command_is_learned_from_the_server(fields):
    args = (b"hpeek", b"option", b"k")
    facts = COMMANDS.with_reply([entry("hpeek", ["readonly"], 2)[:fields]]).find(args)
    assert (facts.flags, facts.key_positions(args)) == ({"readonly"}, [2])
    assert COMMANDS.find(args).may_write


def test_a_new_subcommand_is_learned_from_the_server():
    container = ["xinfo", -2, [], 0, 0, 0, [], [], [], [entry("xinfo|new", ["readonly"], 2)]]
    assert COMMANDS.find(["XINFO", "new", "k"]) == UNKNOWN
    assert not COMMANDS.with_reply([container]).find(["XINFO", "new", "k"]).may_write


@pytest.mark.parametrize(("name", "flag"), [("get", "write"), ("set", "readonly")])
def test_a_disagreement_is_resolved_conservatively(name, flag):
    args = (name, "a", "b")
    facts = COMMANDS.with_reply([entry(name, [flag], 2)]).find(args)
    assert (facts.flags, facts.key_positions(args)) == ({"write"}, [1, 2])


@pytest.mark.parametrize(
    "reply", [None, "OK", ValueError(), [None, [], 1], [["new"]], [["new", *[1] * 9]]]
)
def test_a_malformed_reply_leaves_the_fallback(reply):
    assert COMMANDS.with_reply(reply) == COMMANDS


@pytest.mark.parametrize(
    "command",
    [
        "MSET k1 v k2 v",
        "BLPOP k1 k2 77",
        "BLMPOP 77 2 k1 k2 LEFT",
        "MSETEX 2 k1 v k2 v EX 1",
        "ZUNIONSTORE k1 2 k2 k3 WEIGHTS 1 2",
        "EVAL script 0 a",
        "xread count 1 block 77 streams k1 k2 0 0",
        "XREADGROUP GROUP block streams NOACK BLOCK 77 STREAMS k1 >",
        "XREADGROUP GROUP block c STREAMS k1 >",
        "GEORADIUS k1 0 0 1 m STORE k2",
        "OBJECT encoding k1",
        "SPUBLISH channel message",
        "WAIT 1 77",
    ],
)
def test_keys_and_timeouts_are_located(command):
    args = command.split()
    assert COMMANDS.find(args).key_positions(args) == [i for i, a in enumerate(args) if a[0] == "k"]
    assert timeout_position(args) == (args.index("77") if "77" in args else None)


def test_exactly_the_blocking_commands_have_a_timeout():
    timed = {name for name in COMMANDS if timeout_position([name, "BLOCK", 1, 1])}
    assert timed == COMMANDS.named("blocking")


def test_positions_in_malformed_commands_stay_in_range():
    rng = random.Random(0)
    pool = [b"-1", b"2", b"9" * 30, b"\xff", b"", b"STREAMS", b"BLOCK", b"KEYS", b"STORE"]
    for name, facts in COMMANDS.items():
        for count in range(9):
            args = [name, *rng.choices(pool, k=count)]
            assert {*facts.key_positions(args), timeout_position(args)} <= {
                None,
                *range(1, count + 1),
            }
