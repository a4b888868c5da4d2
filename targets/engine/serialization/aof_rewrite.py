"""Commands that rebuild a state, like an AOF rewrite to a rewritten append-only file."""

from collections import deque

from harness.redis.resp import Command, number_text
from targets.engine.serialization.rdb import dump
from targets.engine.state import State
from targets.engine.values import Hash, Set, SortedSet, Value

MEMBERS_PER_COMMAND = 1000


def rewrite_commands(state: State) -> list[Command]:
    """Return the commands that rebuild `state` in an empty database."""
    commands: list[Command] = []
    for key, value in state.values.items():
        name, args = _creating_command(value)
        # An even step, so that field-value and score-member pairs are never split.
        step = 2 * MEMBERS_PER_COMMAND
        for start in range(0, len(args), step):
            commands.append((name, key, *args[start : start + step]))
        if key in state.expires:
            commands.append((b"PEXPIREAT", key, b"%d" % state.expires[key]))
    return commands


def _creating_command(value: Value) -> tuple[bytes, list[bytes]]:
    """Return the name of the command that creates a value, and its arguments after the key."""
    if isinstance(value, bytes):
        return b"SET", [value]
    if isinstance(value, deque):
        return b"RPUSH", list(value)
    if isinstance(value, Set):
        return b"SADD", list(value)
    if isinstance(value, Hash):
        return b"HSET", [arg for pair in value.items() for arg in pair]
    if isinstance(value, SortedSet):
        return b"ZADD", [arg for m, s in value.scores.items() for arg in (number_text(s), m)]
    return b"RESTORE", [b"0", dump(value)]
