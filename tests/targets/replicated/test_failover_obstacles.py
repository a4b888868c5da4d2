"""An obstacle to a failover is named only if the servers' replies establish it."""

import asyncio
from itertools import chain

import pytest

from targets.replicated.failover_obstacles import of_cluster, of_sentinels
from targets.replicated.sentinel_status import query_failover_status

SILENT = {"flags": "slave,s_down"}
BARRED = {"flags": "slave", "slave-priority": "0"}


def observe(replicas, state, hidden):
    """Return the conditions of a single Sentinel, and whether it reports a permanent reason."""
    primary = {"flags": "master,s_down,o_down", "quorum": "1", "failover-state": state}
    primary |= {"down-after-milliseconds": "500", "failover-timeout": "9000"}
    primary["num-slaves"] = str(len(replicas) + hidden)
    replies = {
        "sentinel": "sentinel_tilt:0",
        "MASTER": [*chain(*primary.items())],
        "REPLICAS": [[*chain(*each.items())] for each in replicas],
        "SENTINELS": [],
    }

    async def send(_sentinel, _command, subcommand, *_):
        return replies[subcommand]

    status, poll = asyncio.run(query_failover_status(send, "m", ["sentinel1"]))
    found = of_sentinels(poll, running=1, down_after_ms=500, down_ms=5000)
    return [each.condition for each in found], status.is_permanent


@pytest.mark.parametrize(
    ("replicas", "state", "announced", "hidden"),
    [
        ([], "wait_start", "no-replica", []),
        ([SILENT], "wait_start", "no-replica", []),
        ([BARRED], "wait_start", "priority", []),
        ([{"flags": "slave,s_down,promoted"}], "wait_promotion", "no-replica", ["promotion"]),
    ],
)
def test_a_replica_that_is_not_announced_may_be_eligible(replicas, state, announced, hidden):
    assert observe(replicas, state, hidden=0) == ([announced], announced == "priority")
    assert observe(replicas, state, hidden=1) == (hidden, False)


@pytest.mark.parametrize(
    ("timeout_ms", "longest_ms"), [(500, 1500), (2000, 3000), (15_000, 22_500)]
)
def test_a_cluster_detects_a_silent_primary_within_one_and_a_half_timeouts(timeout_ms, longest_ms):
    cluster = {"has_replica": True, "voters": 2, "primaries": 3, "timeout_ms": timeout_ms}
    assert [e.condition for e in of_cluster([], down_ms=longest_ms, **cluster)] == ["node-timeout"]
    assert of_cluster([], down_ms=longest_ms + 1, **cluster) == []
