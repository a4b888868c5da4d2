"""Which writes a fault could have lost. If a failover risked none, --max-loss was not tested."""

import pytest

from harness.checkers.durability.write_risk import RiskWindow, risk_windows
from harness.history.events import LagSeen
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS, UNKNOWN, VALID
from tests.support.short_runs import (
    ShortRun,
    assert_check,
    call,
    event,
    fault,
    final,
    primaries,
    read,
    table,
)

FAILOVER = primaries((0, "n1"), (10_000, "n2"))


def lag(samples):
    times = [at * MS for at in samples]
    return event(END_MS, LagSeen(times=times, behind={"n2": [*samples.values()]}))


def partition(began, healed, link):
    return fault("partition", began, healed, effect={"by_link": {link: 1, "n3>n1": 1}})


def judge(acknowledged, steps, **options):
    """Check a run in which n2 replaces n1 at 10 s, and retains the only write."""
    steps = [call(acknowledged - 1, "add", 1), FAILOVER, *steps, final([1])]
    return ShortRun("set", steps, max_loss_s=1, **options).judge()


@table(
    "steps, at_risk_from",
    {
        "no lag": ([], 9000),
        "a lag since 5 s": ([lag({0: 0, 5000: 30})], 4000),
        "a lag that ended": ([lag({0: 0, 5000: 30, 6000: 0})], 9000),
        "a pause of the replica": ([fault("pause", 5000, 9000, node="n2")], 4000),
        "a pause that ended earlier": ([fault("pause", 5000, 8999, node="n2")], 9000),
        "a pause of another replica": ([fault("pause", 5000, 9000, node="n3")], 9000),
        "a pause after the failover": ([fault("pause", 11_000, 12_000, node="n2")], 9000),
        "a pause that caused no lag": ([fault("pause", 5000, 9000, node="n2"), lag({0: 0})], 9000),
        "two pauses in a row": (
            [fault("pause", 3000, 4000, node="n2"), fault("pause", 5000, 9000, node="n2")],
            2000,
        ),
        "a partition from the primary": ([partition(5000, 9000, "n1>n2")], 4000),
        "a partition from another replica": ([partition(5000, 9000, "n3>n2")], 9000),
    },
)
@pytest.mark.parametrize(("offset", "expected"), [(0, VALID), (-1, UNKNOWN)])
def test_a_write_is_at_risk_from_a_second_before_the_lag(steps, at_risk_from, offset, expected):
    assert_check(judge(at_risk_from + offset, steps), "coverage", expected)


@table(
    "steps, expected",
    {
        "a later write failed": ([call(5000, "add", 2, type="fail")], VALID),
        "a later read failed": ([read(5000, None, type="fail")], UNKNOWN),
        "an earlier write failed": ([call(50, "add", 2, type="fail")], UNKNOWN),
        "a write failed after the failover": ([call(10_001, "add", 2, type="fail")], UNKNOWN),
        "the replica never caught up": ([lag({5000: 30})], VALID),
    },
)
def test_an_old_write_is_at_risk_if_it_was_the_last_before_an_outage(steps, expected):
    assert_check(judge(100, steps), "coverage", expected)


@table(
    "step, volatile, expected",
    {
        "it restarted empty": (fault("kill", 5000, 5100, node="n2"), "no AOF", VALID),
        "it has persistence": (fault("kill", 5000, 5100, node="n2"), None, UNKNOWN),
        "it caught up afterwards": (fault("kill", 500, 600, node="n2"), "no AOF", UNKNOWN),
        "it was killed later": (fault("kill", 11_000, 11_100, node="n2"), "no AOF", UNKNOWN),
        "it was only paused": (fault("pause", 5000, 5100, node="n2"), "no AOF", UNKNOWN),
        "another replica was killed": (fault("kill", 5000, 5100, node="n3"), "no AOF", UNKNOWN),
    },
)
def test_every_write_is_at_risk_if_the_promoted_replica_was_erased(step, volatile, expected):
    results = judge(100, [step, lag({1000: 0, 5000: 30})], record={"volatile": volatile})
    assert_check(results, "coverage", expected)


def window(node, *times):
    return RiskWindow(node, *(round(at * MS) for at in times))


STABLE = primaries((0, "n1"))
AFTER_END = END_MS + 1 + 1 / MS  # 1 ns after the last event
PROBED = {"confirmed_by": "probe", "new_primary_ms": 3000}


@table(
    "steps, expected",
    {
        "a kill of the primary": (
            [STABLE, fault("kill", 5000, 6000, node="n1")],
            [window("n1", 0, 6000, 5000)],
        ),
        "a kill of a replica": ([STABLE, fault("kill", 5000, 6000, node="n2")], []),
        "a kill of unknown nodes": (
            [STABLE, fault("kill", 5000, 6000)],
            [window("n1", 0, 6000, 5000)],
        ),
        "a kill without known primaries": (
            [fault("kill", 5000, 6000, node="n2")],
            [window(None, 0, 6000, 5000)],
        ),
        "a kill that led to a failover": (
            [FAILOVER, fault("kill", 9500, 10_000, nodes=["n1", "n2"])],
            [window("n1", 8500, AFTER_END, 10_000)],
        ),
        "a pause of the primary": ([STABLE, fault("pause", 5000, 6000, node="n1")], []),
        "a migration": ([STABLE, fault("move-slots", 5000, 6000)], [window(None, 0, 6000, 5000)]),
        "a failover that only a probe confirmed": (
            [STABLE, fault("failover", 5000, 9000, effect=PROBED)],
            [window(None, 4000, 8000, 8000)],
        ),
        "a failover that was observed too": (
            [FAILOVER, fault("failover", 7000, 11_000, effect=PROBED)],
            [window("n1", 9000, AFTER_END, 10_000)],
        ),
        "a kill of several replicas": ([STABLE, fault("kill", 5000, 6000, nodes=["n2", "n3"])], []),
        "a pause without known primaries": ([fault("pause", 5000, 6000, node="n1")], []),
    },
)
def test_the_windows_in_which_an_application_may_have_lost_writes(steps, expected):
    assert risk_windows(ShortRun("set", steps).recorded(), {"read"}) == expected
