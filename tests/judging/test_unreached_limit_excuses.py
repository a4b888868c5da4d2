"""A limit that only the run's schedule kept is not tested. Times are in ms."""

import pytest
from msgspec.structs import replace

from harness.report.run_summary import summarize
from tests.support.health_runs import HealthRun, primaries, table

REFUSED = "connect: Connection refused"
N1 = {"node": "n1"}
ISOLATED = {"grudge": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}}


def assert_unreached(run, check, remedy):
    """Assert that the check passes and names `remedy`, or tests the limit if that is None."""
    results = run.finish().judge()
    verdict = results.claims[check]
    assert verdict.valid is True, verdict.why
    assert verdict.is_untested is (remedy is not None), verdict.why
    if remedy is not None:
        assert verdict.why.startswith("not tested: ")
        assert verdict.unreached_limit.remedy.startswith(remedy)
        assert remedy in summarize(run.record, results).untested[0]


@pytest.mark.parametrize(
    ("faults", "outage", "remedy"),
    **table(
        healing_ends_the_outage=([("kill", 1000, 4000, N1)], (1000, 4100), "pass --hold 15s"),
        the_database_ends_it=([("kill", 1000, 4000, N1)], (1000, 3000), None),
        a_brief_error_is_no_recovery=([("kill", 1000, 4000, N1)], (1000, 1200), "pass --hold 15s"),
        the_outage_begins_late=([("kill", 1000, 13000, N1)], (8000, 13100), "pass --hold 22s"),
        no_outage_in_a_short_fault=([("pause", 1000, 10900, N1)], None, "pass --hold 15s"),
        no_outage_in_a_long_fault=([("partition", 1000, 11100, ISOLATED)], None, None),
        the_long_fault_hits_a_replica=([("kill", 1000, 11100)], None, "aim the fault"),
        only_one_kind_is_long=(
            [("partition", 1000, 11100, ISOLATED), ("kill", 12000, 13000)],
            None,
            "pass --hold 15s",
        ),
        nothing_survives_the_fault=(
            [("power-all", 1000, 4000, {"nodes": ["n1", "n2", "n3"]})],
            (1000, 4100),
            "choose a database and a fault that allow a failover",
        ),
        a_harmless_long_fault_tests_no_outage=(
            [("kill", 1000, 4000, N1), ("kill", 5000, 19000)],
            (1000, 4100),
            "pass --hold 15s",
        ),
        a_restart_needs_no_healing=([("restart", 1000, 4000, N1)], (1000, 1200), None),
        no_fault=([], None, None),
    ),
)
def test_downtime(faults, outage, remedy):
    options = {"events": [primaries()], "asked": {"failover_timeout_ms": 1000}}
    run = HealthRun(faults=faults, max_unavailable_s=10, time_limit_s=40, **options)
    run.record = replace(run.record, nodes=["n1", "n2", "n3"])
    for at in range(100, 20_000, 100):
        run.write(at, error=REFUSED if outage and outage[0] <= at < outage[1] else None)
    assert_unreached(run, "availability", remedy)


def run_with_loss(faults, lost, refused=(0, 0), changes=(), **spec):
    """Return a run in which the writes of the interval `lost` are missing at the end."""
    events = [primaries(*changes)]
    run = HealthRun(adds=0, reads=0, faults=faults, events=events, max_loss_s=5, **spec)
    for at in range(0, 20_000, 100):
        node = next((node for since, node in reversed(changes) if since <= at), "n1")
        run.write(at, error="NOREPLICAS" if refused[0] <= at < refused[1] else None, served_by=node)
    run.elements = [(at, each) for at, each in run.elements if not lost[0] <= at < lost[1]]
    for at in range(20_000, 20_010, 2):
        run.read(at)
    return run


FAILOVER = [(11_000, "n2")]


@pytest.mark.parametrize(
    ("options", "remedy"),
    **table(
        everything_is_lost_after_a_short_uptime=(
            {"faults": [("kill", 3000, 4000, N1)], "lost": (0, 3000), "refused": (3000, 4000)},
            "pass --rest 10s",
        ),
        older_writes_are_retained=(
            {"faults": [("kill", 3000, 4000, N1)], "lost": (2000, 3000), "refused": (3000, 4000)},
            None,
        ),
        a_long_uptime=(
            {"faults": [("kill", 5100, 6000, N1)], "lost": (4000, 5100), "refused": (5100, 6000)},
            None,
        ),
        a_short_partition=(
            {
                "faults": [("partition", 8000, 12_000, ISOLATED)],
                "lost": (8000, 11_000),
                "changes": FAILOVER,
            },
            "pass --hold 8s",
        ),
        a_long_partition=(
            {
                "faults": [("partition", 8000, 13_100, ISOLATED)],
                "lost": (8000, 11_000),
                "changes": FAILOVER,
            },
            None,
        ),
        the_isolated_primary_stops_by_itself=(
            {
                "faults": [("partition", 8000, 12_000, ISOLATED)],
                "lost": (8000, 9000),
                "refused": (9000, 11_000),
                "changes": FAILOVER,
            },
            None,
        ),
        a_forced_failover_ends_the_window=(
            {
                "faults": [
                    ("partition", 8000, 19_000, ISOLATED),
                    ("failover", 10_900, 19_000, {"old": "n1", "new": "n2"}),
                ],
                "lost": (8000, 11_000),
                "changes": FAILOVER,
            },
            "pass --interval 10s",
        ),
        a_harmless_restart_does_not_test_the_partition=(
            {
                "faults": [("kill", 6000, 6500, N1), ("partition", 8000, 12_000, ISOLATED)],
                "lost": (8000, 11_000),
                "refused": (6000, 6500),
                "changes": FAILOVER,
            },
            "pass --hold 8s",
        ),
        the_election_outlasts_the_partition=(
            {
                "faults": [("partition", 8000, 9500, ISOLATED)],
                "lost": (10_000, 11_000),
                "changes": FAILOVER,
            },
            "pass --hold 8s",
        ),
        a_plan_has_no_options=(
            {
                "faults": [("kill", 3000, 4000, N1)],
                "lost": (0, 3000),
                "refused": (3000, 4000),
                "plan": "plan.json",
            },
            "let the primary run for 10 s",
        ),
        nothing_could_lose_a_write=(
            {
                "faults": [("kill", 3000, 4000, {"node": "n3", "was_primary": False})],
                "lost": (0, 0),
            },
            "add a fault",
        ),
    ),
)
def test_loss(options, remedy):
    assert_unreached(run_with_loss(**options), "loss", remedy)
