"""The comparison of replies: broken servers fail it, and their correct twins pass."""

import asyncio
import random
from unittest.mock import AsyncMock, Mock

import pytest

from harness.plugins.fuzzers.differential.actions import commands_of
from harness.plugins.fuzzers.differential.connection import (
    _INCOMPLETE,
    ExtraReply,
    NoReply,
    Pipeline,
    _TreeParser,
)
from harness.plugins.fuzzers.differential.generation import Grammar
from harness.plugins.fuzzers.differential.replies import Lockstep, ServerClock, _RealServer
from harness.plugins.fuzzers.differential.reply_rules import ReplyRules
from harness.plugins.fuzzers.differential.rounds import Source, reply_round
from harness.plugins.fuzzers.server_info import loop_ms, model_of
from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, Error, Members, encode, parse_tree

NOW_MS = 1_800_000_000_000


def words(line):
    return tuple(line.encode().split())


def tree(reply):
    return parse_tree(encode(reply, 3 if isinstance(reply, Members) else 2), 0)[0]


def server_of(version, *, with_bugs=False, instead=None):
    """Return a model that stands in for a server, and that may execute other commands."""
    server = model_of(version).correct_server(lambda: NOW_MS + int(loop_ms()))
    if with_bugs:
        server._state.bugs.fixed = frozenset()
    execute, table = server._execute, {words(a): words(b) for a, b in (instead or {}).items()}
    server._execute = lambda command: execute(table.get(command, command))
    return server


def compare(server, version, commands, *, jumps=()):
    jumps = iter((0, *jumps))

    async def time_ms():
        return NOW_MS + int(loop_ms()) + next(jumps, 0)

    async def run():
        model, clock = server_of(version), ServerClock(time_ms)
        await clock.measure()
        lockstep = Lockstep(server, model, clock, version, model.bugs_met)
        if isinstance(commands, str):
            await lockstep.execute_all(list(map(words, commands.split(";"))))
        else:
            for each in commands:
                await lockstep.execute(each)
        await lockstep.flush()
        return lockstep.totals

    return asyncio.run(run())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_two_correct_servers_agree(seed) -> None:
    actions = reply_round(Source(Grammar(), ["redis 7.0.15"], 1), random.Random(seed), b"", NOW_MS)
    totals = compare(server_of("redis 7.0"), "redis 7.0.15", commands_of(actions))
    assert (totals.mismatches, totals.known) == ({}, {})
    assert totals.compared > 100


@pytest.mark.parametrize(
    ("setup", "sent", "executed", "family"),
    [
        ("RPUSH k a b", "RPOP k 0", "RPOP k 1", "LPOP"),
        ("RPUSH k a b", "LSET k 0 x", "LSET k 1 x", "LSET"),
        ("SET k v EX 5000", "SET k w KEEPTTL", "SET k w", "SET"),
        ("SET k v", "PEXPIRE k 5000000", "EXPIRE k 5000000", "EXPIRE"),
        ("HSET k f v", "HEXPIRE k 5000 FIELDS 1 f", "HEXPIRE k 9000 FIELDS 1 f", "HEXPIRE"),
        ("XADD k 1 f v", "XGROUP CREATE k g 0", "XGROUP CREATE k g $", "XGROUP CREATE"),
        ("RPUSH l 1 2", "SORT l STORE k", "SORT l DESC STORE k", "SORT"),
        ("SADD k a; SADD l b", "SRANDMEMBER k", "SRANDMEMBER l", "SRANDMEMBER"),
        ("SET k v; SET l v; PEXPIRE k 1", "STRLEN k", "STRLEN l", "STRLEN"),
    ],
)
def test_a_defect_is_blamed_on_its_command_only(setup, sent, executed, family) -> None:
    script, version = f"{setup}; {sent}; COPY k other; PERSIST other; DEL k", "redis 8.8.0"
    totals = compare(server_of(version, instead={sent: executed}), version, script)
    assert [each.aspect for each in totals.mismatches] == [f"result of {family}"]
    assert not compare(server_of(version), version, script).mismatches


@pytest.mark.parametrize(
    ("setup", "sent", "executed"),
    [
        ("SET k text", "INCR k", "EXISTS absent"),
        ("SET k v", "SET k v NX XX", "SET k v"),
        ("SET k text", "GETRANGE k 0 -100", "GET k"),
        ("HSET k a 1 b 2; HPEXPIRE k 1 FIELDS 1 a", "HDEL k c", "EXISTS k"),
    ],
)
def test_no_rule_excuses_an_unrelated_reply(setup, sent, executed) -> None:
    server = server_of("redis 7.4", instead={sent: executed})
    totals = compare(server, "redis 7.4.0", f"{setup}; {sent}; DEL k")
    assert (list(totals.mismatches.values()), totals.known) == ([setup.count(";") + 2], {})


def test_a_defect_in_a_repeated_setup_is_not_blamed_on_a_later_command() -> None:
    setup = {f"SET k{n} a": f"SET k{n} b" for n in range(100)}
    server = server_of("redis 7.0", instead=setup)
    totals = compare(server, "redis 7.0.15", ";".join([*setup, "GET k99"]))
    assert {each.aspect for each in totals.mismatches} == {"result of SET"}


STREAM = "XADD k 1 f v; XADD k 2 f v; XADD k 3 f v"
READ_ONE = f"{STREAM}; XGROUP CREATE k g 0; XREADGROUP GROUP g c COUNT 1 STREAMS k >"


@pytest.mark.parametrize(
    ("bug", "version", "script"),
    [
        (known_bugs.LAG_AFTER_TRIM, "redis 7.4.0", f"{READ_ONE}; XTRIM k MAXLEN 1"),
        (known_bugs.LAG_AFTER_DELETE, "redis 7.4.0", f"{READ_ONE}; XDEL k 1 2"),
        (
            known_bugs.LAST_ENTRY_AFTER_DELETE,
            "redis 7.4.0",
            f"{STREAM}; XDEL k 3; XREAD STREAMS k +",
        ),
        (known_bugs.POP_OF_ABSENT_LIST, "redis 6.2.6", "LPOP k 2"),
        (known_bugs.POP_OF_NO_MEMBERS, "redis 6.2.6", "SET k v; ZPOPMIN k 0"),
    ],
)
def test_a_known_bug_is_counted_only_if_it_occurs_in_an_affected_version(bug, version, script):
    def totals(claimed, *, with_bugs=True):
        found = compare(server_of(version, with_bugs=with_bugs), claimed, script)
        return len(found.mismatches), list(found.known)

    assert totals(version) == (0, [bug.label])
    assert totals(version, with_bugs=False) == (0, [])
    assert totals("redis 8.8.0") == (1, [])


@pytest.mark.parametrize(
    ("line", "expected", "same", "different"),
    [
        ("GET k", Error("ERR a"), Error("WRONGTYPE b"), None),
        ("LPOP k 1", NIL_ARRAY, NIL_ARRAY, None),
        ("SMEMBERS k", Members([b"a", b"b"]), Members([b"b", b"a"]), [b"a", b"b"]),
        ("HGETALL k", [*words("a 1 b 2")], [*words("b 2 a 1")], [*words("a 2 b 1")]),
        ("ZSCORE k m", b"0.1", b"0.10000000000000001", b"0.1001"),
        ("ZSCORE k m", b"1e+17", b"100000000000000000", b"100000000000000016"),
        ("ZRANGE k 0 0", [b"7"], [b"7"], [b"007"]),
        ("PTTL k", 5, 0, -1),
        ("TTL k", 100, 99, 90),
        ("XPENDING k g - + 1", [[b"1", b"c", 0, 1]], [[b"1", b"c", 9, 1]], [[b"1", b"c", 0, 2]]),
    ],
)
def test_only_the_specified_part_of_a_reply_counts(line, expected, same, different) -> None:
    rules = ReplyRules(words(line), slack_ms=50)
    assert rules.difference(tree(expected), tree(same)) is None
    assert rules.difference(tree(expected), tree(different)) is not None


@pytest.mark.parametrize("extra", [Error("ERR"), None, 1])
def test_an_extra_reply_is_not_taken_for_wrong_replies(extra) -> None:
    def call(*replies):
        node = Mock()
        node.writer.another().is_missing.return_value = True  # a server without ECHO
        node.writer.another().calls = AsyncMock(return_value=list(map(tree, replies)))
        return asyncio.run(_RealServer(node).calls(words("INCR k")))

    assert call(1, None, b"none") == [tree(1)]
    with pytest.raises(ExtraReply):
        call(1, extra, None)


def test_an_impossible_array_length_interrupts_only_its_pipeline() -> None:
    connection = Pipeline(None, None, 1)
    connection._streams = Mock(), Mock()
    connection._parser = Mock(gets=Mock(side_effect=MemoryError))
    with pytest.raises(NoReply, match="more elements"):
        asyncio.run(connection.receive(1))


def test_a_typed_reply_may_arrive_in_pieces() -> None:
    reply, parser = [b"$1\r\nb\r\n", NIL_ARRAY, [1, b""]], _TreeParser()
    for byte in encode(reply):
        assert parser.gets() is _INCOMPLETE
        parser.feed(bytes([byte]))
    assert parser.gets() == tree(reply)


@pytest.mark.parametrize("jump_ms", [0, 600_000])
def test_only_a_jump_of_the_clock_explains_a_short_ttl(jump_ms):
    version, command = "redis 7.0.15", "SET k v EX 1000"
    server = server_of(version, instead={command: "SET k v EX 400"})
    assert bool(compare(server, version, command, jumps=[jump_ms]).mismatches) == (not jump_ms)


@pytest.mark.parametrize(
    ("bug", "command", "field", "explained", "other"),
    [
        ("NEGATIVE_LIMIT_OFFSET", "ZRANGE", "", [b"a"], []),
        ("NEGATIVE_LIMIT_OFFSET", "ZRANGE", "", [b"a"], 1),
        ("NEGATIVE_LIMIT_OFFSET", "ZRANGESTORE", "", 1, 0),
        ("LAG_AFTER_TRIM", "XINFO GROUPS", "lag", 2, None),
        ("CLAIM_OF_DELETED_ENTRY", "XCLAIM", "", [None], 1),
        ("CLAIM_OF_DELETED_ENTRY", "XINFO STREAM", "pel-count", 1, NIL_ARRAY),
        ("POP_OF_ZERO_ELEMENTS", "LPOP", "", NIL_ARRAY, [b"a"]),
        ("POP_OF_ABSENT_LIST", "LPOP", "", None, NIL_ARRAY),
        ("EXPIRY_OVERFLOW", "EXPIRE", "", 1, Error("ERR other")),
        ("INFINITE_INCREMENT", "PTTL", "", -1, -10),
        ("RANGE_BEFORE_STRING", "GETRANGE", "", b"\xff", b"ten bytes!"),
        ("EXPIRED_FIELD_COUNTED", "HDEL", "", 1, 10),
    ],
)
def test_a_known_bug_explains_only_its_own_replies(bug, command, field, explained, other) -> None:
    explains = getattr(known_bugs, bug).explains
    assert explains(command, encode(explained, 2), field)
    assert not explains(command, encode(other, 2), field)
