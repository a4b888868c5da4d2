"""Tests that a node exits and names the invariant when it detects a violation."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from targets.memorydb_py.invariants import VIOLATION_PREFIX
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.tracker import Tracker
from tests.targets.memorydb_py.shards import SHORT, Shards


def commit_leaving_key_dirty(tracker: Tracker) -> Any:
    """Return a faulty `Tracker.commit` that marks the key `a` as uncommitted after each commit."""
    commit = tracker.commit

    def late(position: int) -> None:
        commit(position)
        tracker.dirty[b"a"] = position

    return late


@pytest.mark.system
@pytest.mark.parametrize(
    ("part", "method", "broken", "sentence"),
    [
        (
            lambda node: node.shard.tracker,
            "wait_position",
            lambda tracker: lambda keys: 0,
            "a reply would expose an uncommitted write to a (log entry",
        ),
        (
            lambda node: node.shard.tracker,
            "commit",
            commit_leaving_key_dirty,
            "1 changes are waiting for a commit, but no append to the log is in flight",
        ),
        (
            lambda node: node.shard.lease,
            "_prolong",
            lambda lease: lambda end: lease._prolong_right(end + 10**9),
            "was requested only until",
        ),
        (
            lambda node: node.shard.lease,
            "_prolong",
            lambda lease: lambda end: [lease.relinquish(), lease._prolong_right(end)],
            "given up",
        ),
        (
            lambda node: node.shard.appends,
            "_committed",
            lambda appends: lambda n: [appends._committed_right(each) for each in (n, n - 1)],
            "the number of committed entries decreased from",
        ),
    ],
    ids=["reply", "tracker", "lease", "released lease", "commit"],
)
def test_invariant_violation_stops_node_with_message(
    part: Callable[[Node], Any], method: str, broken: Callable[[Any], Any], sentence: str
) -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        component = part(shards.nodes[primary])
        setattr(component, f"{method}_right", getattr(component, method))
        setattr(component, method, broken(component))
        client.send(*["SET a 1", "GET a"] * 5)
        async with asyncio.timeout(5):
            while shards.processes[primary].state == "running":
                await asyncio.sleep(0.01)
        (message,) = [line for line in shards.lines if VIOLATION_PREFIX in line]
        assert message.startswith(f"{primary} {VIOLATION_PREFIX}")
        assert sentence in message

    Shards("broken", nodes=1, options=SHORT).run(scenario)
