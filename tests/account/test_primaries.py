"""The count of failovers."""

import random

import pytest

from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.generators import seconds
from harness.history import events
from tests.support.exploration import seeds
from tests.support.timelines import timeline


@pytest.mark.parametrize("seed", seeds(10))
def test_only_a_replacement_by_another_node_is_a_failover(seed):
    rng, current = random.Random(seed), {"a": "a0", "b": "b0"}
    changes, expected = [(0, *each) for each in current.items()], []
    for time in map(seconds, range(3, 90, 3)):
        shard = rng.choice("ab")
        node = f"{shard}{rng.randrange(3)}"
        changes += [(time - 1, shard, None), (time, shard, node)]
        if node != current[shard]:
            expected.append((shard, current[shard], node, time))
        current[shard] = node
    abandoned = events.NodeRole(since=seconds(10), node="a9", role="primary")
    recorded = timeline(
        *((99, events.Primaries(changes=changes[i : i + 20])) for i in range(0, len(changes), 20)),
        (99, events.RolesSeen(changes=[abandoned])),
    )
    assert Primaries.of(recorded).failovers == expected
    drawn = [(each.new, each.time) for each in PrimaryChanges.of(recorded).followed.values()]
    assert drawn == [each[2:] for each in expected]
