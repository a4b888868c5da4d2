"""Tests the Python engine through the `Engine` protocol, and tests command tables."""

import random

import pytest

from harness.redis.resp import BadSyntax, ConflictingOptions, Error, RefusedInScript, encode
from targets.engine.parsing import integer
from targets.engine.protocol import (
    Context,
    DigestEngine,
    DirectStringAccess,
    Engine,
    RdbLoadingEngine,
)
from targets.engine.python import PythonEngine
from targets.engine.table import Table, find, merged, unknown_command_error

NOW = 1_700_000_000_000


def parse_command(text: str) -> tuple[bytes, ...]:
    return tuple(text.encode().split())


def make_context(now: int = NOW, deny: Error | None = None, **options) -> Context:
    return Context(now, random.Random(0), deny, **options)


def test_an_outcome_has_effects_reads_and_writes() -> None:
    engine = PythonEngine()
    done = engine.execute(parse_command("SET a 1 PX 10"), make_context())
    assert done.effects == [(b"SET", b"a", b"1", b"PXAT", b"%d" % (NOW + 10))]
    assert (list(done.reads), list(done.writes)) == ([b"a"], [b"a"])
    first, reads = done.effects, done.reads
    assert engine.execute(parse_command("MGET a b"), make_context()).reply == [b"1", None]
    assert first == [(b"SET", b"a", b"1", b"PXAT", b"%d" % (NOW + 10))], "the list was reused"
    assert list(reads) == [b"a"]
    assert engine.execute(parse_command("DBSIZE"), make_context()).whole


def test_reading_an_expired_key_deletes_it() -> None:
    engine = PythonEngine()
    engine.execute(parse_command("SET a 1 PX 10"), make_context())
    assert engine.keys.due(NOW + 9, 5) == []
    assert engine.keys.due(NOW + 10, 5) == [b"a"]
    denied = engine.execute(
        parse_command("GET a"), make_context(NOW + 10, Error("READONLY no"), mask=False)
    )
    assert (denied.reply, denied.effects) == (b"1", [])
    assert engine.execute(parse_command("EXISTS a"), make_context(NOW + 10)).effects == [
        (b"DEL", b"a")
    ]
    assert b"a" not in engine.keys


def test_effects_of_one_engine_can_be_applied_by_another() -> None:
    one, other = PythonEngine(), PythonEngine()
    for text in ("SET a 1", "RPUSH l x y", "ZADD z 1 m", "SPOP l", "INCRBYFLOAT a 0.5"):
        assert other.apply(one.execute(parse_command(text), make_context()).effects).reply is None
    assert one.digest() == other.digest()
    wrong = other.apply([(b"INCR", b"l")])
    assert isinstance(wrong.reply, Error)
    assert wrong.reply.code == "WRONGTYPE"


def test_writes_use_up_the_byte_budget_of_a_context() -> None:
    engine, limited = PythonEngine(), make_context(room=20)
    assert engine.execute(parse_command("SET a 1234567890"), limited).reply == b"OK"
    refused = engine.execute(parse_command("SET b 1234567890"), limited)
    assert isinstance(refused.reply, Error)
    assert b"b" not in engine.keys


def test_string_view_reflects_writes_and_clearing() -> None:
    engine = PythonEngine()
    values, expiring = engine.strings()
    for _ in range(2):
        for text in ("SET a 1", "SET e 1 PX 10", "RPUSH l x"):
            engine.execute(parse_command(text), make_context())
        assert values[b"a"] == b"1"
        assert type(values[b"l"]) is not bytes
        assert [key in expiring for key in (b"a", b"e", b"l", b"none")] == [0, 1, 0, 0]
        engine.clear()
        assert not values


def test_the_python_engine_has_every_capability() -> None:
    engine: Engine = PythonEngine()
    assert isinstance(engine, DirectStringAccess)
    assert isinstance(engine, RdbLoadingEngine)
    assert isinstance(engine, DigestEngine)


def test_clearing_an_engine_keeps_its_scripts() -> None:
    engine = PythonEngine()
    sha = engine.execute((b"SCRIPT", b"LOAD", b"return 7"), make_context()).reply
    engine.execute(parse_command("SET a 1"), make_context())
    engine.clear()
    assert len(engine.keys) == 0
    assert engine.execute((b"EVALSHA", sha, b"0"), make_context()).reply == 7


def test_errors_carry_their_code() -> None:
    engine = PythonEngine()
    assert isinstance(
        engine.execute(parse_command("SET a 1 NONSENSE"), make_context()).reply, BadSyntax
    )
    assert BadSyntax().code == "ERR"
    with pytest.raises(Error, match="ERR value is not an integer"):
        integer(b"+1")


@pytest.mark.parametrize("kind", [Error, BadSyntax, ConflictingOptions, RefusedInScript])
def test_every_kind_of_error_can_be_encoded(kind):
    assert encode([kind("ERR no")]) == b"*1\r\n-ERR no\r\n"


def test_tables_are_merged_and_refuse_duplicates() -> None:
    one: Table = Table()
    one.command("GET", 2, "readonly")(lambda: None)
    one.container("OBJECT", lambda: None, lambda: None)
    one.command("OBJECT|FREQ", 3)(lambda: None)
    whole = merged([one])
    assert find(whole, parse_command("get a")) is one[b"GET"]
    assert find(whole, parse_command("object freq a")) is one[b"OBJECT|FREQ"]
    assert find(whole, parse_command("object nothing")) is None
    assert "Try OBJECT HELP" in str(unknown_command_error(whole, parse_command("object nothing")))
    assert "unknown command 'nothing'" in str(
        unknown_command_error(whole, parse_command("nothing a"))
    )
    with pytest.raises(ValueError, match="GET is defined twice"):
        merged([one, {b"GET": one[b"GET"]}])
