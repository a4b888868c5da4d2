"""When the slot owners and the routes that nodes report after healing may still be wrong."""

import pytest

from harness.history.events import RoutesSeen, SlotsRepaired, SlotsSeen
from tests.support.judged_runs import END_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, event, final, table

AGREED = {"n1": "0-16383=s1", "n2": "0-16383=s1"}
DISAGREE = {"owners": AGREED | {"n2": "0-16383=s2"}}
UNOWNED, MOVING, STRAYS = {"unowned": 1}, {"moving": ["0 of s1"]}, {"strays": {"n1": 1}}
WRONG = {"wrong": ["n2 redirects to a replica"], "count": 1}


def judge(*events, **spec):
    steps = [call(0, "write", 1), final(1), *(event(END_MS, each) for each in events)]
    return ShortRun("register", steps, **spec).judge()


def slots(**fields):
    return SlotsSeen(**{"owners": AGREED, "after_ms": 30_000} | fields)


def routes(**fields):
    return RoutesSeen(**{"nodes": ["n1", "n2"], "after_ms": 30_000} | fields)


@pytest.mark.parametrize("problem", [DISAGREE, UNOWNED, MOVING])
@table(
    "fields, max_recovery_s, expected",
    {
        "two failovers during the queries": ({"changes": 2}, None, INVALID),
        "three failovers": ({"changes": 3}, None, UNKNOWN),
        "the harness's own migration": ({"by_hand": ["0"]}, None, UNKNOWN),
        "at the user's deadline": ({"after_ms": 40_000}, 40, INVALID),
        "just before it": ({"after_ms": 39_999}, 40, UNKNOWN),
        "the user does not extend the deadline": ({"after_ms": 29_999}, 30, INVALID),
    },
)
def test_slot_owners_may_need_more_time(problem, fields, max_recovery_s, expected):
    results = judge(slots(**problem, **fields), max_recovery_s=max_recovery_s)
    assert_check(results, "slots", expected)


@table(
    "events, expected",
    {
        "agreement": ([slots()], VALID),
        "agreement despite failovers": ([slots(changes=3)], VALID),
        "agreement in the last query": ([slots(**UNOWNED), slots()], VALID),
        "agreement after a repair": (
            [SlotsRepaired(since=0, until=1, slots=1, node="n1"), slots()],
            INVALID,
        ),
        "a silent node": ([slots(owners=AGREED | {"n2": None})], UNKNOWN),
        "stray keys, despite failovers and the deadline": ([slots(changes=3, **STRAYS)], INVALID),
        "no key counts": ([slots(strays={"n1": None})], UNKNOWN),
        "stray keys on another node": ([slots(strays={"n1": None, "n2": 1})], INVALID),
    },
)
def test_more_time_does_not_change_these_results(events, expected):
    assert_check(judge(*events, max_recovery_s=40), "slots", expected)


@table(
    "seen, max_recovery_s, expected",
    {
        "correct": (routes(), None, VALID),
        "correct despite failovers": (routes(unsteady=True), None, VALID),
        "wrong": (routes(**WRONG), None, INVALID),
        "wrong during failovers": (routes(unsteady=True, **WRONG), None, UNKNOWN),
        "wrong at the user's deadline": (routes(after_ms=40_000, **WRONG), 40, INVALID),
        "wrong just before it": (routes(after_ms=39_999, **WRONG), 40, UNKNOWN),
        "wrong, and another node is silent": (routes(silent=["n3"], **WRONG), None, INVALID),
        "a silent node": (routes(silent=["n3"]), None, UNKNOWN),
        "no node": (routes(nodes=[]), None, UNKNOWN),
    },
)
def test_routes_must_lead_to_the_primaries(seen, max_recovery_s, expected):
    assert_check(judge(seen, max_recovery_s=max_recovery_s), "routes", expected)
