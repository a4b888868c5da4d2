"""Tests that a cheap read predicts a write's reply exactly as executing the write would.

For example, LLEN predicts the reply to LPUSH.
"""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from harness.plugins.applications.checking.preconditions import preconditions
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.history.recorded_commands import RecordedCommand

COMMANDS = st.sampled_from(
    [
        ("LPUSH", "l", "a"),
        ("RPUSH", "l", "b", "c"),
        ("LPOP", "l"),
        ("RPOP", "l"),
        ("INCR", "n"),
        ("INCRBY", "n", "-3"),
        ("DECR", "n"),
        ("DECRBY", "n", "2"),
        ("SADD", "s", "a"),
        ("SADD", "s", "b"),
        ("SREM", "s", "a"),
        ("HSET", "h", "f", "1"),
        ("HSET", "h", "f", "1", "g", "2"),
        ("HDEL", "h", "f"),
        ("LPOP", "l", "2"),
    ]
)
REPLIES = st.integers(-3, 5) | st.sampled_from([None, "a", "b", "c"])


def is_reply_possible(keyspace: Any, f: str, arguments: tuple[str, ...], reply: Any) -> bool:
    """Execute a command in the model, and return whether the given reply is possible."""
    return keyspace.execute(f, RecordedCommand(arguments, reply, 0, 1), True)


@given(setup=st.lists(COMMANDS, max_size=8), command=COMMANDS, reply=REPLIES)
def test_preconditions_agree_with_executing_the_command(
    setup: list[tuple[str, ...]], command: tuple[str, ...], reply: Any
) -> None:
    keyspace = RecordedCommands().keyspace()
    for arguments in setup:
        keyspace.execute("write", RecordedCommand(arguments, None, 0, 1), False)
    reads = preconditions("write", command, reply)
    precondition_holds = any(is_reply_possible(keyspace, "read", *each) for each in reads)
    assert not reads or precondition_holds is is_reply_possible(keyspace, "write", command, reply)
