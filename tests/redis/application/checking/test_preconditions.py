"""Tests that a cheap read predicts a write's reply exactly as executing the write would.

For example, LLEN predicts the reply to LPUSH.
"""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from harness.redis.application.checking.preconditions import preconditions
from targets.engine.models.recorded import RecordedCommands

COMMANDS = st.sampled_from(
    [("LPUSH", "l", "a"), ("RPUSH", "l", "b", "c"), ("LPOP", "l"), ("RPOP", "l"),
     ("INCR", "n"), ("INCRBY", "n", "-3"), ("DECR", "n"), ("DECRBY", "n", "2"),
     ("SADD", "s", "a"), ("SADD", "s", "b"), ("SREM", "s", "a"), ("HSET", "h", "f", "1"),
     ("HSET", "h", "f", "1", "g", "2"), ("HDEL", "h", "f"), ("LPOP", "l", "2")]
)  # fmt: skip
REPLIES = st.integers(-3, 5) | st.sampled_from([None, "a", "b", "c"])


def executed(keyspace: Any, f: str, words: tuple[str, ...], reply: Any) -> bool:
    """Execute a command in the model, and return whether the given reply is possible."""
    return keyspace.execute(f, (words, reply, 0, 1), True)


@given(done=st.lists(COMMANDS, max_size=8), asked=COMMANDS, reply=REPLIES)
def test_a_question_is_answered_as_an_execution_would_be(
    done: list[tuple[str, ...]], asked: tuple[str, ...], reply: Any
) -> None:
    keyspace = RecordedCommands().keyspace()
    for words in done:
        keyspace.execute("write", (words, None, 0, 1), False)
    reads = preconditions("write", asked, reply)
    told = any(executed(keyspace, "read", *each) for each in reads)
    assert not reads or told is executed(keyspace, "write", asked, reply)
