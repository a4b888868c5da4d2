"""Which primary the harness follows when Sentinels disagree or do not reply."""

import asyncio
from typing import Any

import pytest

from harness.topology import Shard, Topology
from targets.replicated.replication_state import KnownTopology
from targets.replicated.sentinel import Sentinel

Report = dict[str, str] | None


def report(epoch: int, node: str, flags: str = "master") -> Report:
    return {"config-epoch": str(epoch), "ip": node, "port": "6379", "flags": flags}


def primaries_per_round(rounds: list[list[Report]]) -> list[str | None]:
    """Return the primary that the harness follows after each round of Sentinel replies.

    A reply of None stands for a timeout.
    """
    target: Any = Sentinel.__new__(Sentinel)
    target._known = KnownTopology(
        Topology((Shard(name="s1", nodes=("n1", "n2", "n3"), primary="n1"),))
    )
    target._reports, target._attached = {}, None
    target._node_at = lambda address: address[0]
    target.sentinels = [0, 1]

    async def query(replies: list[Report]) -> str | None:
        target._query_sentinel_master = lambda sentinel: asyncio.sleep(0, replies[sentinel])
        (await target._query_sentinels())()
        return target._known.current.shards[0].primary

    return [asyncio.run(query(replies)) for replies in rounds]


OLD, NEW = report(0, "n1"), report(1, "n2")
LEADER = report(1, "n1", "master,failover_in_progress")
CASES = {
    "newest-times-out": ([[OLD, NEW], [OLD, None], [None, None]], ["n2", "n2", "n2"]),
    "later-failover": ([[OLD, NEW], [report(2, "n3"), None]], ["n2", "n3"]),
    "leader-has-old-address": ([[LEADER, NEW], [LEADER, None]], ["n2", "n2"]),
    "leader-dies": ([[LEADER, OLD], [None, NEW]], ["n1", "n2"]),
    "next-failover-begins": (
        [[LEADER, NEW], [None, report(1, "n2", "master,failover_in_progress")]],
        ["n2", "n2"],
    ),
    "configuration-lost": ([[OLD, NEW], [OLD, OLD]], ["n2", "n1"]),
    "no-reply-yet": ([[None, None]], ["n1"]),
}


@pytest.mark.parametrize("case", CASES)
def test_the_newest_report_names_the_primary(case: str) -> None:
    rounds, primaries = CASES[case]
    assert primaries_per_round(rounds) == primaries
    assert primaries_per_round([replies[::-1] for replies in rounds]) == primaries
