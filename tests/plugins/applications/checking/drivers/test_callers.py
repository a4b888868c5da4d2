"""The recovery of a driver's callers, and their outages under `--max-unavailable`."""

import random
from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest

from harness.checkers.health.availability import Availability
from harness.checkers.verdict import UNKNOWN, Valid
from harness.history import events
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.drivers.callers import (
    CallerOutages,
    Outage,
    driver_attempts,
    outages,
)
from harness.plugins.applications.checking.program_outages import program_outages
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from harness.spec import Spec
from tests.support.exploration import seeds
from tests.support.history_builders import MS
from tests.support.timelines import record_with

END_MS = 20_000


def call(caller: int, called: int, returned: int | None, error: str | None = None) -> DriverCall:
    ended = None if returned is None else returned * MS
    return DriverCall(caller, called * MS, ["INCRBY", "k", "1"], ended, 1, error)


def failing(times: Sequence[int]) -> list[DriverCall]:
    return [call(0, at, at + 1, "gone") for at in times]


def run_of(calls: Sequence[DriverCall], **summary: Any) -> Recorded:
    ordered = sorted(calls, key=lambda each: each.called)
    event = DriverCalled(calls=ordered, **{"until": END_MS * MS, **summary})
    return Recorded(History(events.operations(event, None, 0, (END_MS + 5000) * MS)))


def test_outages_last_from_the_first_failure_to_the_next_reply() -> None:
    calls = [
        call(0, 0, 900),
        call(1, 0, 901),  # while the driver was being started
        call(0, 1000, 1001),
        call(0, 1002, 1100, "gone"),
        call(0, 1101, 1700),
        call(0, 1701, 1702),
        call(1, 1000, 1499),
        call(1, 1500, 2000),
        call(1, 2001, None),
    ]
    assert sorted(outages(calls)) == [
        Outage(0, 1002 * MS, 1700 * MS),
        Outage(1, 1500 * MS, 2000 * MS),
        Outage(1, 2001 * MS, None),
    ]
    verdict = CallerOutages().check(run_of(calls))
    assert verdict.evidence["never"] == [1]
    assert verdict.evidence["longest_s"] == pytest.approx(0.698)


@pytest.mark.parametrize(
    ("calls", "recovered_ms", "valid", "possible"),
    [
        (failing(range(1000, END_MS, 500)), 4000, False, False),
        ([call(0, 1000, None)], 4000, False, False),
        ([call(1, 0, None)], 4000, False, False),  # the first call hangs
        (failing(range(1000, END_MS, 500)), None, UNKNOWN, False),  # the database may be down
        (failing([1000, 19_000]), 4000, True, True),  # a pool may discard an old connection
        (failing(range(1000, END_MS, 500)), 15_000, True, True),
        (failing([19_900]), None, True, False),
        ([*failing(range(1000, 18_000, 500)), call(0, 18_000, 18_001)], 4000, True, False),
    ],
)
def test_only_callers_that_fail_long_after_the_database_recovered_are_stuck(
    calls: list[DriverCall], recovered_ms: int | None, valid: Valid, possible: bool
) -> None:
    recovered = None if recovered_ms is None else recovered_ms * MS
    verdict = CallerOutages().check(run_of([call(0, 0, 1), *calls], recovered=recovered))
    assert (verdict.valid, "possible" in verdict.evidence) == (valid, possible), verdict.why
    assert valid is True or "never got" not in verdict.why, "the headline already says so"
    assert verdict.of_application
    assert not verdict.judged


def test_calls_without_their_summary_are_unknown() -> None:
    verdict = CallerOutages().check(run_of([call(0, 0, 1), call(0, 1000, None)], until=None))
    assert (verdict.valid, verdict.reasons) == ("unknown", ("incomplete-run",))


def test_result_names_the_construction_of_the_client() -> None:
    verdict = CallerOutages().check(run_of([call(0, 0, 1)], client="Redis(host, port)"))
    assert verdict.why.endswith("the client was constructed as Redis(host, port)")


def test_startup_of_the_driver_is_not_an_outage() -> None:
    run = run_of([call(0, 0, 8000), call(1, 0, 8001), call(0, 8002, 8003)])
    assert (
        Availability(1, outages=partial(program_outages, driver_attempts)).check(run).valid is True
    )


@pytest.mark.slow
def test_limit_applies_to_the_caller_with_the_longest_outage() -> None:
    """Each caller fails fast, waits for one slow reply, or hangs, while the others continue."""
    verdicts = set()
    for seed in seeds(60, 1000):
        rng = random.Random(seed)
        calls, longest, proven, is_open = [], 1, 0, False
        for caller in range(rng.randint(1, 4)):
            since = rng.randrange(200, 18_000, 200)
            how = rng.choice(("fails", "fails", "waits", "waits", "hangs"))
            until = END_MS if how == "hangs" else min(since + rng.randrange(200, 8000, 200), 19_000)
            for at in range(0, END_MS, 200):
                if at < since or at > until:
                    calls.append(call(caller, at, at + 1))
                elif how == "fails":
                    calls.append(call(caller, at, at, "gone" if at < until else None))
                elif at == since:
                    calls.append(call(caller, at, until if how == "waits" else None))
            longest = max(longest, until - since)
            proven = max(proven, until - since - (200 if how == "fails" else 0))
            is_open |= how == "hangs"
        verdict = Availability(5, outages=partial(program_outages, driver_attempts)).check(
            run_of(calls)
        )
        assert verdict.evidence["longest_client_outage_s"] == longest / 1000, seed
        assert (verdict.valid is False) == (proven > 5000), seed
        if is_open or longest <= 4800:
            assert (verdict.valid is True) != is_open, seed
        stated = CallerOutages().check(run_of(calls)).evidence
        for bound in ("longest_outage_at_least_s", "longest_outage_at_most_s"):
            assert stated[bound] == verdict.evidence[bound], seed
        verdicts.add(verdict.valid)
    assert verdicts == {True, False, UNKNOWN}


@pytest.mark.parametrize(
    ("limit_s", "returned", "valid"), [(15, None, False), (30, None, "unknown"), (30, 19_000, True)]
)
def test_max_recovery_extends_the_deadline(limit_s, returned, valid) -> None:
    recorded = run_of([call(0, 0, 1), call(0, 1000, returned)], recovered=2000 * MS)
    recorded.record = record_with(Spec(max_recovery_s=limit_s))
    assert CallerOutages().check(recorded).valid == valid
