"""The servers' own evidence about a failover that does not happen."""

import pytest

from targets.replicated.cluster.elections import VoteRequests
from targets.replicated.failover_logs import logged_reason

S = 10**9


@pytest.mark.parametrize(
    ("start", "reason"),
    [
        ("FAIL message received from a", "Currently unable to failover: Failover attempt expired."),
        ("Marking node a as failing", "Failover auth denied to b: its master is up"),
        ("+sdown master main", "-failover-abort-no-good-slave master main"),
    ],
)
def test_only_a_reason_for_the_current_outage_is_quoted(start, reason):
    assert logged_reason(f"{start} | {reason} | Connecting to MASTER") == reason
    assert logged_reason(f"{start} | {reason} | {start}") == ""


@pytest.mark.parametrize(
    ("counts", "stands"),
    [([5, 5], False), ([5, 10, 10], True), ([5, 10, 0], False), ([5, *[10] * 9], False)],
)
def test_a_replica_stands_until_it_restarts_or_stops_requesting_votes(counts, stands):
    requests = VoteRequests()
    for second, count in enumerate(counts):
        requests.observe("n4", {"cluster_stats_messages_auth-req_sent": str(count)}, second * S)
    assert requests.standing(["n4", "n5"], 4000, len(counts) * S) == ("n4",) * stands
