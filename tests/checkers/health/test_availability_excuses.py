"""The conditions under which an outage passes --max-unavailable, or leaves it unknown."""

import pytest

from harness.history.event_types.observations import CONNECTION_ATTEMPTS, LOGIN, LOGS, TIMING
from harness.history.schema.reasons import Reason
from tests.support.health_runs import HealthRun, blind, stalled, table
from tests.support.judged_runs import INVALID, UNKNOWN, VALID


def writes(successes=(), failures=(), slow=None, limit_s=1, **options):
    """A write succeeds at 1 s. Further writes take 1 ms, except for the interval `slow`."""
    run = HealthRun(max_unavailable_s=limit_s, **options)
    for at in (1000, *successes):
        run.write(at)
    for at in failures:
        run.write(at, error="no primary")
    if slow:
        run.write(*slow)
    return run


LENGTHS = table(
    idle_clients=({"successes": [9000]}, VALID),
    successes_1_s_apart=({"failures": [1100, 1300], "successes": [1999]}, VALID),
    successes_further_apart=({"failures": [1100, 1300], "successes": [2000]}, UNKNOWN),
    failures_1_s_apart=({"failures": [1100, 2101], "successes": [2200]}, UNKNOWN),
    failures_further_apart=({"failures": [1100, 2102], "successes": [2200]}, INVALID),
    a_success_in_between=({"failures": [1100, 2102], "successes": [1600, 2200]}, VALID),
    a_wait_of_1_s=({"slow": (1100, 2100)}, VALID),
    a_longer_wait=({"slow": (1100, 2101)}, INVALID),
    a_wait_within_a_tiny_limit=({"slow": (1100, 1120), "limit_s": 0.02}, VALID),
    a_wait_beyond_a_tiny_limit=({"slow": (1100, 1121), "limit_s": 0.02}, INVALID),
    a_short_outage_hides_no_other=(
        {"failures": [1100, 1300, 1600, 1800], "successes": [1500, 2600]},
        UNKNOWN,
    ),
)


@pytest.mark.parametrize(("options", "code"), **LENGTHS)
def test_a_limit_is_decided_only_outside_the_bounds_of_an_outage(options, code):
    writes(**options).finish().assert_result("availability", code)


def test_an_outage_is_only_measured_without_a_limit():
    results = writes([9000], [1100, 8000], limit_s=None).finish().judge()
    assert (results.exit_code, results.claims["availability"].judged) == (VALID, False)


def test_an_outage_that_never_ends_is_unknown():
    run = writes([59_700], [59_800, 59_900]).finish(settled=None)
    assert run.assert_result("availability", UNKNOWN).reasons == (Reason.NOT_RECOVERED,)


def test_a_limit_needs_an_attempt_to_write():
    run = HealthRun(adds=0, max_unavailable_s=1).finish()
    assert run.judge().exit_codes()["availability"] == UNKNOWN


def login(since, until):
    return blind(since, until, where=LOGIN)


# A write waits from 2 s to 3.5 s, which exceeds the limit by 500 ms.
EXCESS = table(
    stalled_for_the_excess=([stalled((2100, 2600))], UNKNOWN),
    stalled_for_less=([stalled((2100, 2599))], INVALID),
    stalls_are_added=([stalled((2100, 2350), (3000, 3250))], UNKNOWN),
    stalled_at_other_times=([stalled((1100, 2000), (3500, 4400))], INVALID),
    no_access_for_a_tenth=([blind(2100, 2250)], UNKNOWN),
    no_access_for_less=([blind(2100, 2249)], INVALID),
    gaps_are_added=([blind(2100, 2175), blind(3000, 3075)], UNKNOWN),
    overlapping_gaps_for_a_tenth=([blind(2150, 2250), blind(2100, 2200)], UNKNOWN),
    overlapping_gaps_for_less=([blind(2150, 2249), blind(2100, 2200)], INVALID),
    gaps_within_a_gap=([blind(2100, 2249), blind(2110, 2120), blind(2130, 2140)], INVALID),
    no_access_mostly_before=([blind(1000, 2149)], INVALID),
    no_access_from_the_start=([blind(None, 2150)], UNKNOWN),
    no_access_at_the_end=([blind(3500, 4000)], UNKNOWN),
    no_access_after_the_end=([blind(3501, 4000)], INVALID),
    no_access_before_the_end=([blind(3400, 3499)], INVALID),
    no_access_until_the_run_ends=([blind(3499, None)], UNKNOWN),
    another_kind_of_blind_spot=([blind(2000, 3500, LOGS)], INVALID),
    locked_out_for_the_excess=([login(3000, 3500)], UNKNOWN),
    locked_out_for_less=([login(3001, 3500)], INVALID),
    locked_out_and_without_access=([login(3400, 3500), blind(9000, 9100)], UNKNOWN),
)


@pytest.mark.parametrize(("events", "code"), **EXCESS)
def test_the_harness_may_explain_the_excess(events, code):
    run = writes(slow=(2000, 3500), events=events).finish()
    assert run.judge().exit_codes()["availability"] == run.judge().exit_code == code


@pytest.mark.parametrize(("until", "code"), [(2150, UNKNOWN), (2149, INVALID)])
def test_lost_access_explains_an_excess_of_less_than_a_tenth(until, code):
    writes(slow=(2000, 3050), events=[blind(2100, until)]).finish().assert_result(
        "availability", code
    )


@pytest.mark.parametrize(("until", "code"), [(6100, VALID), (6101, INVALID)])
def test_a_stall_excuses_only_its_own_outage(until, code):
    run = writes([3600], slow=(2000, 3500), events=[stalled((2100, 2600))])
    run.write(5100, until)
    run.finish().assert_result("availability", code or UNKNOWN)


OUTAGE = {"slow": (2000, 2600)}
HIDDEN = table(
    a_stall_of_1_s=({"events": [stalled((5000, 6000))]}, VALID),
    a_longer_stall=({"events": [stalled((5000, 6001))]}, UNKNOWN),
    the_longest_of_several=(
        {"events": [stalled((3000, 3100), (5000, 6001), (7000, 7100))]},
        UNKNOWN,
    ),
    a_stall_before_the_clients_start=({"events": [stalled((-3000, -100), (5000, 6001))]}, UNKNOWN),
    a_stall_after_the_clients_stop=({"events": [stalled((5000, 6001), (61_000, 70_000))]}, UNKNOWN),
    only_before_the_clients_start=({"events": [stalled((-3000, -100))]}, VALID),
    only_after_the_clients_stop=({"events": [stalled((61_000, 70_000))]}, VALID),
    a_success_during_the_stall=({"events": [stalled((5000, 6500))], "successes": [5700]}, VALID),
    a_stall_extends_an_outage_to_1_s=({**OUTAGE, "events": [stalled((1600, 2000))]}, VALID),
    a_stall_extends_an_outage_further=({**OUTAGE, "events": [stalled((1599, 2000))]}, UNKNOWN),
    a_shorter_stall_extends_it_to_1_s=(
        {**OUTAGE, "events": [stalled((1600, 2000), (5000, 5900))]},
        VALID,
    ),
    a_shorter_stall_extends_it_further=(
        {**OUTAGE, "events": [stalled((1599, 2000), (5000, 5900))]},
        UNKNOWN,
    ),
    a_stall_near_an_outage=({**OUTAGE, "events": [stalled((1100, 1999))]}, VALID),
    a_stall_long_after_an_outage=({**OUTAGE, "events": [stalled((5000, 5500))]}, VALID),
    locked_out_for_1_s=({"events": [login(5000, 6000)]}, VALID),
    locked_out_for_longer=({"events": [login(5000, 6001)]}, UNKNOWN),
    attempts_on_a_broken_route_are_seen=({"events": [blind(5000, 9000)]}, VALID),
    unseen_attempts_may_be_retried=(
        {"slow": (3000, 3200), "events": [blind(1900, 2000, CONNECTION_ATTEMPTS)]},
        UNKNOWN,
    ),
    unseen_attempts_long_before=(
        {"slow": (3001, 3200), "events": [blind(1900, 2000, CONNECTION_ATTEMPTS)]},
        VALID,
    ),
    unseen_until_the_end=({"events": [blind(58_999, None, TIMING)]}, UNKNOWN),
    unseen_for_the_last_second=({"events": [blind(59_000, 70_000, TIMING)]}, VALID),
)


@pytest.mark.parametrize(("options", "code"), **HIDDEN)
def test_a_blind_spot_matters_if_a_longer_outage_fits_into_it(options, code):
    run = writes(**options)
    run.write(59_999)  # the clients run until the faults are healed
    run.finish().assert_result("availability", code)
