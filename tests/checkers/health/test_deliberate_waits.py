"""The limits apply to a scenario's requests, and to the time beyond a wait. Times are in ms."""

import pytest
from msgspec.structs import replace

from harness.checkers.health.availability import Availability
from harness.checkers.health.performance import Performance
from harness.history.operations import Pair
from tests.support.history_builders import MS
from tests.support.short_runs import ShortRun, call, table


def writes(*rows):
    """Return a history of writes, each (sent, acknowledged, value) or with a type as well."""
    steps = [
        call(sent, "add", value, until=until, type=[*type, "ok"][0])
        for sent, until, value, *type in rows
    ]
    return ShortRun("set", steps).recorded()


def first_ms(pair, type="ok"):
    return Pair(pair.invoke, replace(pair.done, time=pair.invoke.time + MS, type=type))


SLOW = (0, 1, 1), (100, 2100, 2), (2200, 2201, 3)


@table(
    "wait_ms, is_valid, count",
    {"no wait": (0, False, None), "too short": (1899, False, 1), "long enough": (1900, True, 1)},
)
def test_latency_beyond_a_wait(wait_ms, is_valid, count):
    check = Performance(0.1, wait_of=lambda op: wait_ms * MS * (op.value[1] == 2))
    verdict = check.check(writes(*SLOW))
    assert (verdict.valid, verdict.evidence.get("deliberate_waits")) == (is_valid, count)


@pytest.mark.parametrize(("type", "is_valid"), [("ok", False), ("fail", True)])
def test_latency_of_the_requests_that_a_scenario_executed(type, is_valid):
    def requests(pair):
        return [first_ms(pair), Pair(pair.invoke, replace(pair.done, type=type))]

    assert Performance(0.1, timed_requests=requests).check(writes(*SLOW)).valid is is_valid


@table(
    "options, is_valid",
    {
        "the whole operation": ({}, False),
        "its part at the primary": ({"primary_part": first_ms}, True),
        "it has no such part": (
            {"primary_part": lambda pair: None if pair.value[1] == 2 else pair},
            True,
        ),
        "the requests replace that part": (
            {"primary_part": first_ms, "timed_requests": lambda pair: [pair]},
            False,
        ),
    },
)
def test_availability_of_the_parts_of_an_operation(options, is_valid):
    assert Availability(1.5, **options).check(writes(*SLOW)).valid is is_valid


@table(
    "results, is_recognized",
    {
        "one is known to have written": ({1: True, 2: None}, True),
        "all are known not to": ({1: False, 2: False}, True),
        "one may have written": ({1: False, 2: None}, False),
    },
)
def test_a_limit_needs_recognized_writes(results, is_recognized):
    check = Availability(1.5, wrote=lambda op: results[op.value[1]])
    verdict = check.check(writes((0, 1, 1), (2, 3, 2)))
    assert (verdict.valid is True) is is_recognized
    assert ("not measured for writes" not in verdict.why) is is_recognized
