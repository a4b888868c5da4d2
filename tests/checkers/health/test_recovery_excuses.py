"""The conditions under which a late recovery passes the check `recovers`, or leaves it unknown."""

import pytest

from harness.account.attempts import may_have_written
from harness.history import Op
from harness.history.event_types.observations import ServiceExamined
from harness.history.events import Settled, SlotsSeen
from harness.history.operations import CRASHED, LOGIN_REFUSED
from harness.history.schema.reasons import Reason
from tests.support.health_runs import HealthRun, blind, stalled, table
from tests.support.history_builders import MS
from tests.support.judged_runs import HEALED_MS, INVALID, UNKNOWN, VALID, HandMadeRun

LIMIT = {"max_recovery_s": 10}


def took(ms, **fields):
    return Settled(ms=ms, waited_ms=ms, **fields)


LATE = table(
    within_the_default=(took(60_000), {}, VALID),
    beyond_the_default=(took(60_001), {}, VALID),
    within_the_servers_timeout=(took(70_000, usual_ms=70_000), {}, VALID),
    beyond_the_servers_timeout=(took(70_001, usual_ms=70_000), {}, VALID),
    a_short_timeout_does_not_shorten=(took(60_000, usual_ms=1000), {}, VALID),
    within_max_recovery=(took(10_000), LIMIT, VALID),
    beyond_max_recovery=(took(10_001, usual_ms=70_000), LIMIT, INVALID),
    in_time_despite_stalls=(took(10_000, stalled_ms=9000), LIMIT, VALID),
    stalled_for_the_excess=(took(10_100, stalled_ms=100), LIMIT, UNKNOWN),
    stalled_for_less_than_the_excess=(took(10_100, stalled_ms=99), LIMIT, INVALID),
    stalled_for_less_than_a_large_excess=(took(15_000, stalled_ms=4999), LIMIT, INVALID),
    no_access_for_a_tenth=(took(20_000), {**LIMIT, "events": [blind(61_000, 63_000)]}, UNKNOWN),
    no_access_for_less=(took(20_000), {**LIMIT, "events": [blind(61_000, 62_999)]}, INVALID),
    no_access_before_healing=(took(20_000), {**LIMIT, "events": [blind(1000, 60_000)]}, INVALID),
)


@pytest.mark.parametrize(("settled", "options", "code"), **LATE)
def test_a_late_recovery(settled, options, code):
    HealthRun(**options).finish(settled).assert_result("recovers", code)


@pytest.mark.parametrize(
    ("settled", "late_s"),
    [(took(60_000), None), (took(65_000), 65), (took(65_000, usual_ms=70_000), None)],
)
def test_a_recovery_after_the_default_deadline_is_reported(settled, late_s):
    verdict = HealthRun().finish(settled).assert_result("recovers", VALID)
    assert verdict.evidence.get("recovered_after_s") == late_s


ABANDONED = table(
    waited_for_the_limit=({"waited_ms": 10_000}, INVALID, ()),
    stopped_early=({"waited_ms": 9999}, UNKNOWN, (Reason.NOT_RECOVERED,)),
    stalled_for_a_tenth=({"waited_ms": 10_000, "stalled_ms": 1000}, INVALID, ()),
    stalled_for_longer=({"waited_ms": 10_000, "stalled_ms": 1001}, UNKNOWN, (Reason.OVERLOAD,)),
    not_healed=({"waited_ms": 10_000, "unfinished": True}, UNKNOWN, (Reason.HARNESS_PROBLEM,)),
    an_error_outweighs_a_time=({"ms": 100, "waited_ms": 10_000}, INVALID, ()),
)


@pytest.mark.parametrize(("fields", "code", "reasons"), **ABANDONED)
def test_a_recovery_that_the_harness_stopped_waiting_for(fields, code, reasons):
    run = HealthRun(**LIMIT).finish(Settled(**fields), "n2 does not follow")
    assert run.assert_result("recovers", code, coverage=UNKNOWN).reasons == reasons


def test_recovery_from_a_fault_must_have_been_observed():
    HealthRun(faults=[("slow", 1000, 2000)]).finish(None).assert_result("recovers", UNKNOWN)


def examine(run, after=200, service="writes", problems=()):
    examined = ServiceExamined(service=service, since=HEALED_MS * MS, problems=list(problems))
    run.event(HEALED_MS + after, examined)


REFUSED = table(
    briefly_without_a_limit=(2000, {}, INVALID),
    until_max_recovery=(10_000, LIMIT, INVALID),
    for_less_than_max_recovery=(9999, LIMIT, UNKNOWN),
    stalled_for_a_tenth=(10_000, {"events": [stalled((61_000, 62_000))]}, UNKNOWN),
    stalled_for_less=(10_000, {"events": [stalled((61_000, 61_999))]}, INVALID),
)


@pytest.mark.parametrize("settled", [took(100), None])
@pytest.mark.parametrize(("after", "options", "code"), **REFUSED)
def test_a_service_that_is_still_refused(after, options, code, settled):
    run = HealthRun(**options)
    examine(run, 150, "reads")
    examine(run, after, problems=["n1 is read-only"])
    run.finish(settled).assert_result("recovers", code)


def test_an_excused_refusal_does_not_excuse_a_late_recovery():
    run = HealthRun(**LIMIT, events=[stalled((71_000, 79_000))])
    examine(run, 20_000, problems=["n1 is read-only"])
    run.finish(took(10_001)).assert_result("recovers", INVALID)


# The last fault ends at 20 s, so the limit is reached at 30 s.
FAULTS = [("slow", 1000, 2000), ("slow", 10_000, 20_000)]
UNPROBED = table(
    a_write_at_the_limit=({"write": (20_001, 30_000)}, VALID),
    a_later_write=({"write": (20_001, 30_001)}, UNKNOWN),
    a_write_from_the_fault=({"write": (20_000, 21_000)}, UNKNOWN),
    a_failed_write=({"write": (20_001, 21_000, "no primary")}, UNKNOWN),
    only_a_read=({"read": 21_000}, UNKNOWN),
    a_write_to_one_of_several_shards=(
        {"write": (20_001, 21_000), "events": [SlotsSeen(owners={"n1": "0-16383=s1"})]},
        UNKNOWN,
    ),
    a_test_write_at_the_limit=({"faults": [("slow", 1000, 50_200)], "examined": "writes"}, VALID),
    a_later_test_write=({"faults": [("slow", 1000, 50_199)], "examined": "writes"}, UNKNOWN),
    only_a_test_read=({"faults": [("slow", 1000, 50_200)], "examined": "reads"}, UNKNOWN),
    a_test_write_without_faults=({"faults": [], "examined": "writes"}, VALID),
    neither_a_test_write_nor_faults=({"faults": []}, UNKNOWN),
    no_limit=({"max_recovery_s": None}, VALID),
    the_target_probes_writes=({"asked": {}}, VALID),
)


@pytest.mark.parametrize(("row", "code"), **UNPROBED)
def test_a_limit_needs_a_write_if_the_target_only_reports_readiness(row, code):
    options = {**LIMIT, "faults": FAULTS, "asked": {"unchecked": ["await_writes"]}, **row}
    write, read, service = (options.pop(name, None) for name in ("write", "read", "examined"))
    run = HealthRun(**options)
    if write:
        run.write(*write)
    if read:
        run.read(read)
    if service:
        examine(run, service=service)
    assert run.finish().judge().exit_codes()["recovers"] == code


def failing_writes(times=(30_001, 31_000, 32_000, 33_000), error="no primary", **options):
    """One client's writes fail at `times`, and only the harness's test write succeeds."""
    success, read = options.pop("success", None), options.pop("read", None)
    clients = options.pop("clients", [100] * len(times))
    run = HealthRun(**{**LIMIT, "faults": FAULTS, "concurrency": 10, **options})
    for at, client in zip(times, clients, strict=True):
        run.write(at, error=error, process=client)
    if success:
        run.write(success)
    if read:
        run.read(read)
    examine(run)
    return run.finish()


STILL_FAILING = table(
    three_repeated_failures=({}, INVALID),
    one_is_within_the_limit=({"times": (30_000, 31_000, 32_000, 33_000)}, VALID),
    each_worker_may_fail_once=({"clients": [100, 100, 100, 101]}, VALID),
    a_worker_keeps_its_allowance=({"clients": [100, 110, 120, 130]}, INVALID),
    a_write_succeeded_first=({"success": 20_001}, VALID),
    a_write_from_the_fault=({"success": 20_000}, INVALID),
    a_write_succeeded_later=({"success": 34_000}, INVALID),
    a_read_succeeded_first=({"read": 21_000}, INVALID),
    the_client_crashed=({"error": CRASHED}, VALID),
    the_login_was_refused=({"error": LOGIN_REFUSED}, VALID),
    no_fault=({"faults": []}, VALID),
    stalled_for_the_excess=({"events": [stalled((21_000, 24_000))]}, UNKNOWN),
    stalled_for_less=({"events": [stalled((21_000, 23_999))]}, INVALID),
)


@pytest.mark.parametrize(("options", "code"), **STILL_FAILING)
def test_writes_that_still_fail_before_the_clients_stop(options, code):
    failing_writes(**options).assert_result("recovers", code)


@pytest.mark.parametrize(("success", "code"), [(85_000, VALID), (None, INVALID)])
def test_the_default_deadline_fails_only_clients_that_never_wrote_again(success, code):
    run = failing_writes((80_001, 81_000, 82_000, 83_000), success=success, max_recovery_s=None)
    assert run.assert_result("recovers", code).evidence.get("recovered_after_s") == (success and 65)


@pytest.mark.parametrize(("found", "code"), [(1, VALID), (3, INVALID)])
def test_only_a_compare_and_set_that_matched_ends_the_failures(found, code):
    run = HandMadeRun(workload="register", concurrency=10, **LIMIT)
    run.operation(100, "write", [0, found])
    run.fault("kill", 10_000, 20_000, node="n3")
    run.operation(20_001, "cas", [0, [1, 2]], [0, [1, 2, found]])
    for at in (30_001, 31_000, 32_000, 33_000):
        run.operation(at, "write", [0, 4], type="fail", error="no primary", process=100)
    examine(run)
    run.finish()
    assert run.judge().exit_codes()["recovers"] == code


@pytest.mark.parametrize(
    ("found", "wrote", "expected"),
    [
        (1, None, True),
        (3, None, False),
        (3, lambda op: None, True),
        (3, lambda op: True, True),
        (1, lambda op: False, False),
    ],
)
def test_a_success_without_an_effect_shows_no_recovery(found, wrote, expected):
    assert may_have_written(Op(0, 0, "ok", 0, "cas", [0, [1, 2, found]]), wrote) is expected


def test_the_problem_that_prevented_a_recovery_is_its_cause():
    run = HealthRun(**LIMIT).finish(Settled(waited_ms=10_000), "a replica is loading")
    assert run.judge().claims["recovers"].evidence["cause"] == "a replica is loading"
