"""A limit that only the run's schedule kept is not tested. Times are in ms."""

import pytest
from msgspec.structs import replace

from harness.account.loss_exposures import Exposure
from harness.checkers.health.availability import Availability
from harness.history.record import PlannedFault
from harness.history.results import Verdict
from harness.judging.unreached_limits import _lost_in, with_unreached_limits
from harness.report.advice import next_step
from harness.report.run_summary import summarize
from harness.running.resolution.resolving import workload_of
from harness.spec import APPLICATION
from harness.verdicts import UNKNOWN
from harness.violations.checks import check_limited_by
from tests.support.health_runs import HealthRun, primaries, roles, table
from tests.support.history_builders import MS
from tests.support.judged_runs import HandMadeRun
from tests.support.short_runs import ShortRun, call, event
from tests.support.stub_workloads import stub_workload

REFUSED = "connect: Connection refused"
N1 = {"node": "n1"}
REQUEST = {"requested": True, "command": "a"}
ISOLATED = {"grudge": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}}


def assert_unreached(run, check, remedy):
    """Assert that the check is unknown and names `remedy`, or tests the limit if that is None."""
    results = run.finish().judge()
    verdict = results.claims[check]
    assert verdict.valid == (True if remedy is None else UNKNOWN), verdict.why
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
            None,
        ),
        no_failover_helps_partitioned_clients=(
            [("partition-client", 1000, 4000, {})],
            (1000, 4100),
            None,
        ),
        a_short_delay_needs_no_failover=([("slow", 1000, 4000, N1)], None, None),
        a_harmless_long_fault_tests_no_outage=(
            [("kill", 1000, 4000, N1), ("kill", 5000, 19000)],
            (1000, 4100),
            "pass --hold 15s",
        ),
        a_restart_needs_no_healing=([("restart", 1000, 4000, N1)], (1000, 1200), None),
        nor_does_a_pod=([("delete-pod", 1000, 4000, N1)], None, None),
        nor_does_a_failover=([("failover", 1000, 4000, N1)], None, None),
        nor_does_a_request=([("mine", 1000, 4000, REQUEST)], None, None),
        the_fault_is_never_healed=([("pause", 1000, None, N1)], None, None),
        a_short_fault_hits_a_replica=([("kill", 1000, 4000)], None, "pass --hold 15s"),
        a_long_fault_names_no_node=([("lossy", 1000, 11100, {})], None, None),
        one_of_two_faults_stops_all=(
            [("power-all", 1000, 4000, {"nodes": ["n1", "n2", "n3"]}), ("kill", 5000, 6000)],
            (1000, 4100),
            "pass --hold 15s",
        ),
        no_fault=([], None, None),
    ),
)
def test_downtime(faults, outage, remedy):
    assert_unreached(run_with_outage(faults, outage), "availability", remedy)


@pytest.mark.parametrize(
    ("options", "remedy"),
    **table(
        a_failover_ends_a_brief_outage=({"changes": [(1250, "n2"), (9000, "n1")]}, None),
        an_earlier_failover=({"changes": [(200, "n2"), (400, "n1")]}, "pass --hold 15s"),
        a_later_failover=({"changes": [(9000, "n2")]}, "pass --hold 15s"),
        no_automatic_failover=({"asked": {"survives_node_loss": False}}, None),
        an_unknown_way_to_fail_over=({"asked": {}}, "pass --hold 15s"),
        a_failover_without_a_known_timeout=({"asked": {"fails_over": True}}, "pass --hold 15s"),
        a_single_node=({"nodes": ["n2"]}, None),
        a_storm_has_no_options=({"storm": True}, "keep a fault in effect for 15 s"),
    ),
)
def test_a_brief_outage_during_a_kill(options, remedy):
    run = run_with_outage([("kill", 1000, 4000, N1)], (1000, 1200), **options)
    assert_unreached(run, "availability", remedy)


@pytest.mark.parametrize(
    ("outage", "why"),
    [
        ((1000, 4100), "every outage ended when the harness healed a fault"),
        (None, "kill never affected a primary for longer than the limit"),
    ],
)
def test_the_reason_why_downtime_was_not_tested(outage, why):
    results = run_with_outage([("kill", 1000, 4000, N1)], outage).finish().judge()
    assert [each.why for each in results.unreached_limits] == [why]


def test_an_exceeded_limit_was_tested():
    results = run_with_outage([("kill", 1000, 15_000, N1)], (1000, 15_100)).finish().judge()
    assert (results.claims["availability"].valid, results.unreached_limits) == (False, [])


@pytest.mark.parametrize("kind", ["kill", "pause"])
@pytest.mark.parametrize(
    ("options", "healed", "outage", "valid"),
    **table(
        a_quick_restart=({}, 6000, (1000, 6100), True),
        a_slow_restart=({}, 6000, (1000, 16_500), False),
        a_long_wait_and_a_timely_restart=({}, 6000, (1000, 15_500), UNKNOWN),
        the_wait_alone_is_too_long=({}, 12_000, (1000, 12_100), UNKNOWN),
        the_wait_is_nearly_too_long=({}, 10_900, (1000, 11_000), UNKNOWN),
        writes_were_refused_before_and_after=({}, 2000, (200, 11_600), False),
        the_user_chose_the_wait=({"hold_s": 5}, 6000, (1000, 15_500), False),
        the_user_wrote_the_plan=({"nemesis": "none", "plan": "p"}, 6000, (1000, 15_500), False),
        a_program_passed_the_plan=({"nemesis": "none"}, 6000, (1000, 15_500), False),
        a_replica_could_take_over=({"nodes": ["n1", "n2"]}, 6000, (1000, 15_500), False),
    ),
)
def test_our_schedule_is_no_outage_of_a_single_server(kind, options, healed, outage, valid):
    options = {"nemesis": kind, "nodes": ["n1"], **options}
    run = run_with_outage([(kind, 1000, healed, N1)], outage, **options)
    check = run.finish().judge().claims["availability"]
    assert check.valid == valid, check.why
    assert check.why.startswith("not tested: the harness itself kept") is (valid == UNKNOWN)


@pytest.mark.parametrize("gate", [(), ("availability",)])
def test_the_next_step_of_a_single_server_limits_its_recovery(gate):
    options = {"nemesis": "kill", "nodes": ["n1"], "gate": gate}
    run = run_with_outage([("kill", 1000, 12_000, N1)], (1000, 12_100), **options)
    command = next_step(run.record, run.finish().judge()).command
    assert "--max-recovery 10" in command
    assert "--max-unavailable" not in command
    assert ("--gate recovers" in command) is bool(gate)


def test_a_victim_that_the_user_chose_tests_the_limit():
    aimed = {"nemesis": "kill:victim=replica"}
    assert_unreached(run_with_outage([("kill", 1000, 11_100)], None, **aimed), "availability", None)


@pytest.mark.parametrize(
    ("until", "changes", "valid"),
    [(4000, [], UNKNOWN), (4000, [(3000, "n2")], True), (9000, [], True)],
)
def test_a_fault_must_outlast_the_timeouts_of_a_configuration(until, changes, valid):
    options = {"config": "redis.conf", "asked": {"configured_hold_s": 8}}
    run = HealthRun(faults=[("kill", 1000, until, N1)], events=[primaries(*changes)], **options)
    planned = PlannedFault(fault="kill", at_s=1, until_s=until / 1000, arguments={})
    run.record = replace(run.record, plan=[planned])
    coverage = run.finish().judge().claims["coverage"]
    assert coverage.valid == valid
    assert ("to test --config, pass --hold 8s" in coverage.why) is (valid == UNKNOWN)


def run_with_outage(faults, outage, changes=(), nodes=("n1", "n2", "n3"), **options):
    options = {"asked": {"failover_timeout_ms": 1000}, "time_limit_s": 40} | options
    options |= {"events": [primaries(*changes)], "fault_commands": {"mine": "request=a"}}
    run = HealthRun(faults=faults, max_unavailable_s=10, **options)
    run.record = replace(run.record, nodes=[*nodes])
    for at in range(100, 20_000, 100):
        run.write(at, error=REFUSED if outage and outage[0] <= at < outage[1] else None)
    return run


def run_with_loss(faults, lost, refused=(0, 0), changes=(), idle_until=0, **spec):
    """Return a run in which the writes of the interval `lost` are missing at the end."""
    events = [primaries(*changes)]
    run = HealthRun(adds=0, reads=0, faults=faults, events=events, max_loss_s=5, **spec)
    for at in range(idle_until, 20_000, 100):
        node = next((node for since, node in reversed(changes) if since <= at), "n1")
        run.write(at, error="NOREPLICAS" if refused[0] <= at < refused[1] else None, served_by=node)
    run.elements = [(at, each) for at, each in run.elements if not lost[0] <= at < lost[1]]
    for at in range(20_000, 20_010, 2):
        run.read(at)
    return run


FAILOVER = [(11_000, "n2")]
SENTINELS = {"failover_timeout_ms": 3000}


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
        the_primary_stays_until_the_healing=(
            {
                "faults": [("partition", 8000, 11_000, ISOLATED)],
                "lost": (8000, 11_000),
                "changes": FAILOVER,
            },
            "pass --hold 8s",
        ),
        a_short_partition_loses_nothing=(
            {
                "faults": [("partition", 8000, 12_000, ISOLATED)],
                "lost": (0, 0),
                "changes": FAILOVER,
            },
            None,
        ),
        no_write_was_sent_before_the_restart=(
            {"faults": [("kill", 50, 1000, N1)], "lost": (0, 0), "refused": (50, 1000)},
            "pass --rest 10s",
        ),
        a_refused_write_is_not_retained=(
            {"faults": [("kill", 3000, 4000, N1)], "lost": (0, 3000), "refused": (2500, 4000)},
            "pass --rest 10s",
        ),
        a_short_partition_causes_no_failover=(
            {"faults": [("partition", 8000, 9000, ISOLATED)], "lost": (0, 0), "asked": SENTINELS},
            "pass --hold 9s",
        ),
        nor_does_a_long_one=(
            {"faults": [("partition", 8000, 17_000, ISOLATED)], "lost": (0, 0), "asked": SENTINELS},
            "add a fault",
        ),
        no_partition_would=(
            {"faults": [("partition", 8000, 9000, ISOLATED)], "lost": (0, 0)},
            "add a fault",
        ),
        both_restarts_lose_everything=(
            {
                "faults": [("kill", 2000, 2001, N1), ("kill", 4000, 4001, N1)],
                "lost": (0, 4000),
            },
            "pass --rest 10s",
        ),
        only_the_later_restart_does=(
            {"faults": [("kill", 2050, 2060, N1), ("kill", 4050, 4060, N1)], "lost": (1500, 4050)},
            "pass --rest 10s",
        ),
        only_the_earlier_restart_does=(
            {"faults": [("kill", 2050, 2060, N1), ("kill", 4050, 4060, N1)], "lost": (0, 2050)},
            "pass --rest 10s",
        ),
        an_idle_period_is_no_loss=(
            {"faults": [("kill", 50, 60, N1), ("kill", 4050, 4060, N1)], "lost": (0, 0)},
            None,
        ),
        the_loss_outlasts_the_partition=(
            {
                "faults": [("partition", 8000, 10_500, ISOLATED)],
                "lost": (8000, 11_000),
                "changes": FAILOVER,
            },
            "pass --hold 8s",
        ),
        it_stops_only_as_the_partition_ends=(
            {
                "faults": [("partition", 8000, 11_000, ISOLATED)],
                "lost": (8000, 10_800),
                "refused": (10_800, 11_000),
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


PARTITION = ("partition", 8000, 12_000, ISOLATED)
SHORT = {
    "rest": {"faults": [("kill", 3000, 4000, N1)], "lost": (0, 3000), "refused": (3000, 4000)},
    "hold": {"faults": [PARTITION], "lost": (8000, 11_000), "changes": FAILOVER},
    "interval": {
        "faults": [PARTITION, ("failover", 10_900, 12_000, {"old": "n1", "new": "n2"})],
        "lost": (8000, 11_000),
        "changes": FAILOVER,
    },
}


@pytest.mark.parametrize(
    ("option", "spec", "remedy"),
    [
        ("rest", {"hold_s": 2}, "pass --rest 10s --time-limit 63s"),
        ("rest", {"time_limit_s": 57}, "pass --rest 10s"),
        ("hold", {"rest_s": 5}, "pass --hold 8s --time-limit 60s"),
        ("interval", {}, "pass --interval 10s --time-limit 99s"),
        ("interval", {"rest_s": 5}, "pass --interval 10s --time-limit 78s"),
    ],
)
def test_the_remedy_leaves_time_for_three_cycles(option, spec, remedy):
    """A cycle takes up to 1.4 times its rests, its hold, and 5 s."""
    results = run_with_loss(**SHORT[option], **spec).finish().judge()
    assert [each.remedy for each in results.unreached_limits] == [remedy]


def test_a_tested_limit_and_a_failed_check_keep_their_reasons():
    results = run_with_outage([("kill", 1000, 4000, N1)], (1000, 3000)).finish().judge()
    assert not results.claims["availability"].why.startswith(("not tested", ";"))
    results = run_with_outage([("kill", 1000, 15_000, N1)], (1000, 15_100)).finish().judge()
    assert results.claims["availability"].unreached_limit is None


def test_a_run_without_faults_has_no_unreached_limit_on_downtime():
    run = run_with_outage([("restart", 1000, 4000, N1)], None)
    assert run.finish().judge().claims["availability"].unreached_limit is None


def unreached_after(run, *, checks=None, checkers=None, workload=None, **fields):
    """Return the unreached limits of a run whose checks, workload or record were replaced."""
    results = run.finish().judge()
    passed = {n: replace(c, valid=True, unreached_limit=None) for n, c in results.claims.items()}
    record = replace(run.recorded.record, **fields)
    found = with_unreached_limits(
        passed if checks is None else checks,
        {"availability": Availability(10)} if checkers is None else checkers,
        workload or workload_of(run.recorded.record),
        run.recorded,
        record,
    )
    return [each.unreached_limit for each in found.values() if each.unreached_limit]


@pytest.mark.parametrize(
    ("options", "remedies"),
    **table(
        a_check_is_absent=({"checks": {}}, []),
        a_user_replaced_the_check=({"checkers": {"availability": object()}}, []),
        an_old_record_names_no_failover=({"asked": None}, ["pass --hold 15s"]),
    ),
)
def test_downtime_of_an_unusual_run(options, remedies):
    run = run_with_outage([("kill", 1000, 4000, N1)], (1000, 4100))
    assert [each.remedy[:15] for each in unreached_after(run, **options)] == remedies


def test_a_loss_check_may_be_absent():
    assert unreached_after(run_with_loss(**SHORT["rest"]), checks={}) == []


def test_an_old_record_names_no_failover_timeout():
    run = run_with_loss([("partition", 8000, 9000, ISOLATED)], (0, 0))
    (limit,) = unreached_after(run, asked=None)
    assert limit.remedy.startswith("add a fault")


def test_unknown_losses_leave_a_short_uptime_untested():
    run = run_with_loss([("kill", 3000, 4000, N1)], (2000, 3000), (3000, 4000))
    (limit,) = unreached_after(run, workload=stub_workload(reads=("read",)))
    assert limit.remedy.startswith("pass --rest 10s")


def test_a_database_in_the_background_has_no_options():
    run = run_with_loss(**SHORT["rest"])
    spec = replace(run.record.spec, workload=APPLICATION)
    checks = dict.fromkeys([check_limited_by("max_loss_s", spec)], Verdict(valid=True, why=""))
    (limit,) = unreached_after(run, checks=checks, spec=spec)
    assert limit.remedy == "let the primary run for 10 s before a fault"


def test_the_reason_is_the_schedule_that_cut_a_loss_short():
    """The restart after 4.5 s of uptime found an idle client, so it shows nothing."""
    faults = [("kill", 4500, 4600, N1), PARTITION]
    run = run_with_loss(faults, (8000, 11_000), changes=FAILOVER, idle_until=4600)
    (limit,) = run.finish().judge().unreached_limits
    assert limit.why == "no partition that caused a failover lasted longer than 4.0 s"


def test_reads_do_not_show_that_writes_were_retained():
    run = run_with_loss([("kill", 3000, 4000, N1)], (0, 0), idle_until=4000)
    run.read(1000)
    assert_unreached(run, "loss", "pass --rest 10s")


@pytest.mark.parametrize(
    "fields", [{"type": "info", "error": "timeout"}, {"served_by": "n2"}], ids=["open", "elsewhere"]
)
def test_only_the_primarys_acknowledged_writes_show_that_it_retained_some(fields):
    run = run_with_loss(**SHORT["rest"])
    run.operation(1050, "add", [1, 1], **fields)
    assert unreached_after(run) != []


@pytest.mark.parametrize(("repeat_s", "suffix"), [(57, ""), (56, " --for 57s")])
def test_an_application_is_repeated_for_three_cycles(repeat_s, suffix):
    run = run_with_loss(**SHORT["rest"])
    options = {"workload": APPLICATION, "application": "true", "repeat_s": repeat_s}
    spec = replace(run.record.spec, **options, time_limit_s=10)
    checks = dict.fromkeys([check_limited_by("max_loss_s", spec)], Verdict(valid=True, why=""))
    (limit,) = unreached_after(run, checks=checks, spec=spec)
    assert limit.remedy == f"pass --rest 10s{suffix}"


def test_a_long_fault_may_hit_the_primary_if_none_is_known():
    run = HealthRun(faults=[("kill", 1000, 11_100)], max_unavailable_s=10)
    for at in range(100, 20_000, 400):
        run.write(at)
    assert_unreached(run, "availability", None)


LOST_WRITES = table(
    before_the_exposure=("rest", 500, "n1", False),
    during_it=("rest", 1500, "n1", True),
    on_another_node=("rest", 1500, "n2", False),
    after_the_restart=("rest", 2500, "n1", False),
    before_the_demotion=("hold", 2500, "n1", True),
    after_the_demotion=("hold", 3500, "n1", False),
)


@pytest.mark.parametrize(("set_by", "at", "node", "is_exposed"), **LOST_WRITES)
def test_a_partition_exposes_writes_until_the_next_demotion(set_by, at, node, is_exposed):
    reports = roles((0, "n1", "replica"), (400, "n1", "primary"), (3000, "n1", "replica"))
    recorded = ShortRun(
        "set", [call(at, "add", 1, served_by=node), event(9000, reports)]
    ).recorded()
    exposure = Exposure("n1", 1000 * MS, 2000 * MS, set_by)
    assert bool(_lost_in(exposure, recorded.pairs, recorded)) is is_exposed


@pytest.mark.parametrize(
    ("healed", "changes", "remedy"), [(11_105, [], None), (4005, [(4100, "n2")], "pass --hold 15s")]
)
def test_a_single_error_at_the_healing_is_no_outage(healed, changes, remedy):
    run = run_with_outage([("kill", 1000, healed, N1)], None, changes)
    run.write(healed - 2, error=REFUSED)
    run.write(healed + 15)
    assert_unreached(run, "availability", remedy)


def test_a_write_that_the_addressed_primary_refused_is_not_retained():
    run = run_with_loss(**SHORT["rest"])
    HandMadeRun.operation(run, 1050, "add", [0, 777], type="fail", node="n1")
    assert unreached_after(run) != []


def test_the_brief_of_a_tested_limit_on_loss_has_its_figures():
    run = run_with_loss([("kill", 5100, 6000, N1)], (4000, 5100), (5100, 6000))
    brief = run.finish().judge().claims["loss"].brief
    assert brief == "11 of 191 acknowledged writes lost, within --max-loss"
