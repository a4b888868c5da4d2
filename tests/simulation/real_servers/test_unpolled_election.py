"""A successor restarts between two polls, so no poll sees the process that won the election."""

from pathlib import Path

import pytest

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.primary_changes import PrimaryChanges
from harness.campaigns.unexpected import unexpected_violations, unjudged_violations
from harness.history.event_types.replication_polls import ReplicationPolled
from harness.history.results import Design
from tests.simulation.real_servers.binaries import REDIS_8, binary_named
from tests.simulation.real_servers.runs import failed_checks, fault, run_on
from tests.support.runs.real import DURABLE

pytestmark = pytest.mark.simulated_servers

# Each poll waits for the paused primary n2, which leaves time for an election and a restart of n5
# before the next poll. When n2 resumes, it acknowledges the writes that it received while paused.
ELECTION_BEFORE_RESTART = (
    fault("pause", 1.5, 5.5, victim="n2"),
    fault("restart", 4.9, 5.0, victim="n5"),
)


def test_an_election_that_only_the_routes_show_explains_the_loss(tmp_path: Path) -> None:
    checked = run_on(
        binary_named(REDIS_8),
        tmp_path,
        *ELECTION_BEFORE_RESTART,
        target="cluster",
        workload="counter",
        options={**DURABLE, "cluster-node-timeout": "1000"},
        concurrency=20,
        rate=100,
        time_limit_s=6,
    )
    recorded = checked.recorded
    _, restart = Faults.of(recorded)
    (failover,) = Primaries.of(recorded).failovers
    assert (failover.old, failover.new) == ("n2", "n5")
    assert failover.time < restart.began

    replies = [each for e in recorded.events.of(ReplicationPolled) for each in e.what.replies]
    first_as_primary = next(each for each in replies if each.node == "n5" and each.is_primary)
    assert first_as_primary.asked > restart.injected
    assert not first_as_primary.parent, "the restart erases the id that n5 followed"

    assert "counter" in failed_checks(checked)
    (promotion,) = PrimaryChanges.of(recorded).changes
    assert (promotion.old, promotion.new) == ("n2", "n5")
    assert promotion.time <= failover.time
    cause = checked.results.cause
    assert (cause.design, cause.events) == (Design.ALLOWED, [str(promotion)])
    assert not unexpected_violations(checked)
    # A duplicate sum names no missing write, so the restart remains a candidate for it.
    assert not any(each.type.missing for each in unjudged_violations(checked))
