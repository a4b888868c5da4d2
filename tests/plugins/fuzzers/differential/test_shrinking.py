"""The notation and the minimization of action sequences."""

import asyncio
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.plugins.fuzzers.differential.actions import (
    Action,
    action,
    commands_of,
    moved_to,
    script_of,
)
from harness.plugins.fuzzers.differential.shrinking import Shrinker
from harness.redis.resp import split_line

NOW_MS = 1_800_000_000_000


def shrunk(actions: list[Action], fails) -> list[str]:
    async def replay(candidate) -> bool:
        return fails(commands_of(candidate))

    return list(script_of(asyncio.run(Shrinker(replay, lambda: True).shrink(actions, b"k"))))


@given(st.lists(st.binary(), max_size=4))
def test_a_printed_command_parses_to_its_arguments(arguments: list[bytes]) -> None:
    (line,) = script_of([Action(((b"SET", *arguments),))])
    assert line.isprintable()
    assert split_line(line.encode("ascii")) == (b"SET", *arguments)


def test_a_replay_moves_only_times_near_the_present() -> None:
    commands = action(f"X {NOW_MS + 20} {NOW_MS // 1000 + 1} 4294967296 20").commands
    moved = moved_to(Action(commands, time_ms=NOW_MS), NOW_MS + 5000)
    expected = action(f"X {NOW_MS + 5020} {NOW_MS // 1000 + 6} 4294967296 20")
    assert moved.commands == expected.commands


@pytest.mark.parametrize("seed", range(10))
def test_only_the_needed_commands_and_options_remain(seed: int) -> None:
    rng = random.Random(seed)
    actions = [action(f"INCR {rng.choice('kab')}") for _ in range(100)]
    first, second = sorted(rng.sample(range(100), 2))
    actions[first] = action("MULTI", "DEL b", "SET a v GET KEEPTTL", "EXEC")
    actions[second] = action("COPY a k REPLACE")

    def fails(commands) -> bool:
        assert commands.count((b"MULTI",)) == commands.count((b"EXEC",))
        has_set = any(c[:3] == (b"SET", b"a", b"v") and b"KEEPTTL" in c for c in commands)
        return has_set and any(c[:3] == (b"COPY", b"a", b"k") for c in commands)

    assert shrunk(actions, fails) == ["SET a v KEEPTTL", "COPY a k"]


def test_a_blocking_command_retains_its_timeout() -> None:
    assert shrunk([action("BLPOP k 0 0.2")], bool) == ["BLPOP k 0.2"]
