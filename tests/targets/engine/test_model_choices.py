"""The model follows a command that leaves a choice to the server if the reply shows the choice."""

from __future__ import annotations

import pytest

from targets.engine.model_recorded import RecordedCommands

TIMES = 1000, 1001


@pytest.mark.parametrize(
    ("bounds", "removed", "left"),
    [("- +", 3, 0), ("- +", None, 0), ("[b [c", 3, None), ("[a (b", 0, 3), ("[a (b", 1, None),
     ("[a (b", None, None)],
)  # fmt: skip
def test_a_lexical_range_of_different_scores_is_known_if_empty_or_unbounded(bounds, removed, left):
    """`removed`: the reply, if it was seen. `left`: the members that remain, if that is known."""
    keyspace = RecordedCommands.of("Redis 7.0.15").keyspace()
    assert keyspace.run(("ZADD", "k", "1", "c", "2", "a", "3", "b"), 3, True, TIMES)
    command = ("ZREMRANGEBYLEX", "k", *bounds.split())
    assert keyspace.run(command, removed, removed is not None, TIMES)
    assert (b"k" in keyspace.unknown) is (left is None)
    if left is not None:
        assert keyspace.run(("ZCARD", "k"), left, True, TIMES)
        assert not keyspace.run(("ZCARD", "k"), left + 1, True, TIMES)
