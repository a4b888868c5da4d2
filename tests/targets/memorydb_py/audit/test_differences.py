"""Tests finding and describing keys that differ between a log replay and a node's data."""

import random

import pytest

from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.memorydb_py.audit.differences import (
    MAX_EXCERPT_CHARS,
    KeyDiffer,
    engine_contents,
    excerpts_at_difference,
)
from targets.memorydb_py.entries import check_applied
from tests.support.command_shapes import RandomCommands
from tests.support.exploration import seeds


def engine_with(*commands: str | tuple[bytes, ...]) -> PythonEngine:
    populated = PythonEngine()
    for command in commands:
        arguments = command.encode().split() if isinstance(command, str) else command
        check_applied(populated.apply([arguments]))
    return populated


def describe_differences(held: PythonEngine, logged: PythonEngine) -> list[tuple[str, str, str]]:
    """Return (key, a node's value, the value after a log replay) for each key that differs."""
    differences, contents = KeyDiffer(logged, PythonEngine), engine_contents(held)
    found = [
        differences.describe_difference("n1", key, contents)
        for key in differences.differing_keys(contents)
    ]
    return [(each.key, each.held, each.logged) for each in found]


@pytest.mark.parametrize(
    ("held", "logged", "here", "there"),
    [
        (["SET k 1"], ["SET k 2"], "string 1", "string 2"),
        (["SET k 1"], [], "string 1", "nothing"),
        ([], ["RPUSH k a b"], "nothing", "list [a, b]"),
        (["RPUSH k a b"], ["RPUSH k b a"], "list [a, b]", "list [b, a]"),
        (["SADD k b a"], ["HSET k b a"], "set [a, b]", "hash [[b, a]]"),
        (["ZADD k 1.5 a"], ["ZADD k 2 a"], "zset [[a, 1.5]]", "zset [[a, 2]]"),
        (
            ["SET k 1", "PEXPIREAT k 9000000000000"],
            ["SET k 1"],
            "string 1, expires at 9000000000000 ms",
            "string 1",
        ),
        (
            ["XADD k 1-0 a b"],
            ["XADD k 1-0 a c"],
            "stream [[1-0, [a, b]]]",
            "stream [[1-0, [a, c]]]",
        ),
        (
            [(b"SET", b"k", b"a b")],
            [(b"SET", b"k", b"\xff\n")],
            'string "a b"',
            r'string "\\xff\n"',
        ),
        ([(b"SET", b"k", b"")], ["SET k \u202e"], 'string ""', r'string "\u202e"'),
    ],
)
def test_differing_key_is_reported_with_both_values(
    held: list[str], logged: list[str], here: str, there: str
) -> None:
    same = "SET other 1"
    assert describe_differences(engine_with(same, *held), engine_with(*logged, same)) == [
        ("k", here, there)
    ]


def test_difference_invisible_to_reads_is_reported_by_digest() -> None:
    one, other = (engine_with("XADD k 1-0 a b", f"XGROUP CREATE k g {at}") for at in ("0", "1-0"))
    ((key, here, there),) = describe_differences(one, other)
    assert key == "k"
    assert here != there
    assert here.endswith("of stream [[1-0, [a, b]]]")


def test_long_values_are_shown_from_where_they_differ() -> None:
    here, there = excerpts_at_difference("a" * 1000 + "b" * 1000, "a" * 1000 + "c")
    assert (here[:21], there) == ("…" + "a" * 20, "…" + "a" * 20 + "c")
    assert here[21:] == "b" * (MAX_EXCERPT_CHARS - 20) + "…"
    assert excerpts_at_difference("a" * 1000, "nothing") == (
        "a" * MAX_EXCERPT_CHARS + "…",
        "nothing",
    )


@pytest.mark.parametrize(
    ("one", "other"), [("SADD k a b", "SADD k b a"), ("HSET k a 1 b 2", "HSET k b 2 a 1")]
)
def test_insertion_order_of_members_is_not_a_difference(one: str, other: str) -> None:
    assert engine_with(one).recreated(b"k") != engine_with(other).recreated(b"k")
    assert describe_differences(engine_with(one), engine_with(other)) == []


@pytest.mark.parametrize("seed", seeds(2))
def test_datasets_with_equal_digests_have_no_differing_keys(seed: int) -> None:
    """One dataset comes from random commands; the other recreates its keys in reverse order."""
    rng, now = random.Random(seed), 10**12
    shapes, context = RandomCommands(rng, lambda: now), Context(now, rng)
    original = PythonEngine()
    for step in range(6000):
        if step >= 3000 and len(original.keys) > 5:  # deletions may have left only a few keys
            break
        command = tuple(word.encode() for word in shapes.draw())
        if command[0].upper() not in (b"FLUSHALL", b"FLUSHDB"):
            original.execute(command, context)
    recreated = PythonEngine()
    for key in sorted(original.keys, reverse=True):
        check_applied(recreated.apply([original.recreated(key)]))
    assert len(original.keys) > 5
    assert recreated.digest() == original.digest()
    assert describe_differences(original, recreated) == []
