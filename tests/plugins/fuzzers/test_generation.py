"""Tests the calls that the shared generator produces for the workloads with a model."""

import random
import re

import pytest

from harness.plugins.fuzzers.commands.generator import LONG_TTLS, CommandGenerator
from harness.plugins.fuzzers.commands.workload import KEYS_PER_GROUP
from harness.plugins.fuzzers.known_triggers import avoidable_divergences
from harness.plugins.fuzzers.server_info import model_of, modelled_commands
from harness.redis.known_bugs import EMPTY_READ_CONSUMER, NEGATIVE_LIMIT_OFFSET
from targets.engine.models.excluded_commands import avoided_bugs

KEYS = [f"k{i}" for i in range(KEYS_PER_GROUP)]


def generates(pattern: str, server: str = "redis 8.8", calls: int = 20_000) -> bool:
    """Return whether one of several calls of a command, on absent keys, matches a pattern."""
    model, rng = model_of(server), random.Random(1)
    (command,) = (c for c in modelled_commands(model) if c.words == (pattern.split()[0],))
    generator = CommandGenerator(model, [command], boundaries=True)
    generated = (
        generator.generate(rng, (), KEYS, reads=not command.writes, time_ms=0, times=LONG_TTLS)
        for _ in range(calls)
    )
    return any(re.fullmatch(pattern, " ".join(map(str, each.words))) for each in generated)


@pytest.mark.slow
@pytest.mark.parametrize(
    "pattern",
    [
        r"LPOP \w+ 0",
        r"LPOP \w+ -9223372036854775808",
        r"XREAD .* \+",
        r"LRANGE .* 4294967296",
        r"ZADD .* -inf .*",
        r"XDEL .*-18446744073709551615",
        r"EXPIRE \w+ 0",
        r"GEODIST .* km",
    ],
)
def test_boundary_values_are_generated(pattern: str) -> None:
    assert generates(pattern)


@pytest.mark.slow
def test_no_count_makes_a_server_repeat_members_without_end() -> None:
    assert not generates(r"SRANDMEMBER \w+ -\d{4,}", calls=1000)


@pytest.mark.slow
@pytest.mark.parametrize(("server", "is_affected"), [("redis 7.4", True), ("redis 8.8", False)])
def test_a_known_bug_is_avoided_only_on_affected_versions(server: str, is_affected: bool) -> None:
    avoided = avoided_bugs(model_of(server).version)
    assert (NEGATIVE_LIMIT_OFFSET in avoided) is is_affected
    assert EMPTY_READ_CONSUMER not in avoided
    assert generates("ZRANGEBYSCORE .* LIMIT -.*", server, calls=500) is not is_affected


@pytest.mark.parametrize(
    ("server", "has_preamble", "acknowledges"),
    [("redis 7.0", True, False), ("redis 8.8", True, True), ("redis 8.8", False, False)],
)
def test_no_read_of_a_group_triggers_a_known_divergence(server, has_preamble, acknowledges) -> None:
    model, rng = model_of(server), random.Random(1)
    avoided = avoidable_divergences(model.version, has_preamble=has_preamble)
    commands = [c for c in modelled_commands(model) if c.words == ("XREADGROUP",)]
    generator = CommandGenerator(model, commands, avoided=avoided)
    calls = (
        generator.generate(rng, (), KEYS, reads=False, time_ms=0, times=LONG_TTLS).words
        for _ in range(100)
    )
    reads = [each for each in calls if each[:2] == ["XREADGROUP", "GROUP"] and "STREAMS" in each]
    assert reads
    assert any("NOACK" not in each for each in reads) is acknowledges
