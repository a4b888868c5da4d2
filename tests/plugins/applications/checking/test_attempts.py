"""`--max-unavailable` counts the time in which an application tried and failed, not idle time."""

import math
import random
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import pytest

from harness.checkers.health.availability import Availability
from harness.checkers.verdict import Verdict
from harness.history import events
from harness.history.event_types.observations import BlindSpot, Stall, StallsSeen
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.judging.blind_spots import apply_blind_spots
from harness.plugins.applications.checking.attempts import application_attempts
from harness.plugins.applications.checking.program_outages import program_outages
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.history.client_activity import (
    REFUSED,
    CallerOutage,
    ClientActivity,
    unobserved_attempts,
)
from harness.redis.command_table import blocking_time_ns
from tests.support.exploration import seeds
from tests.support.history_builders import MS

READONLY = "READONLY You can't write against a read only replica."


class Sent(NamedTuple):
    """A write, with times in ms."""

    called: int
    returned: int
    type: str = "ok"
    command: str = "INCR k"
    connection: int = 1
    error: str | None = None


def check(
    sent: Sequence[Sent],
    refused: Sequence[tuple[int, int, int]] = (),
    faults: Sequence[tuple[int, int]] = (),
    noted: Sequence[tuple[int, events.EventPayload]] = (),
    steady: bool = False,
) -> Verdict:
    """Check a run of 100 s against a limit of 5 s.

    Args:
        refused: The periods of refused connections, as (since, until, longest pause) in ms.
        faults: The start and the end of each fault, in ms.
        noted: Further events, with their times in ms.
        steady: Whether the harness's own clients sent the writes.
    """
    ops: list[Op] = []
    for number, each in enumerate(sent):
        process, value = number * 1_000_000 + each.connection, ["k", [each.command.split(), None]]
        ops.append(Op(0, each.called * MS, "invoke", process, "write", value))
        ops.append(Op(0, each.returned * MS, each.type, process, "write", value, each.error, "n1"))
    for number, (began, ended) in enumerate(faults):
        ops += events.operations(
            events.FaultBegan(fault="kill", number=number), None, 0, began * MS
        )
        ops += events.operations(
            events.FaultEnded(fault="kill", number=number), None, 0, ended * MS
        )
    outages = [
        CallerOutage(shard="s1", since=since * MS, until=until * MS, idle=idle * MS, cause=REFUSED)
        for since, until, idle in refused
    ]
    ops += events.operations(ClientActivity(outages=outages), None, 0, 100_000 * MS)
    for time, what in noted:
        ops += events.operations(what, None, 0, time * MS)
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    checker = Availability(
        5, outages=partial(program_outages, lambda run: application_attempts(run, lambda op: ["k"]))
    )
    checker, recorded = Availability(5) if steady else checker, Recorded(History(ops))
    return apply_blind_spots({"": checker.check(recorded)}, {"": checker}, recorded)[0][""]


def test_worker_that_hangs_after_an_outage_fails_like_one_that_recovers() -> None:
    before = [Sent(0, 1), Sent(500, 1000, "info", "BZPOPMIN k 5")]
    for after in ([], [Sent(10_100, 10_101)]):
        verdict = check([*before, *after], refused=[(1000, 10_000, 900)], faults=[(1000, 10_000)])
        assert verdict.valid is False
        assert 9 <= verdict.evidence["longest_outage_s"] <= 9.2


@pytest.mark.parametrize(
    ("sent", "valid"),
    [
        ([Sent(10, 60_000, "ok", "BLPOP k 0")], True),
        ([Sent(10, 60_000, "info", "BLPOP k 0")], True),  # the program exited while it waited
        ([Sent(10, 30_020, "ok", "BLPOP k 30")], True),
        ([Sent(10, 60_000, "ok", "BLPOP k 0"), Sent(11, 60_001)], True),  # pipelined
        ([Sent(10, 60_000, "info", "BLPOP k 0"), Sent(11, 60_000, "info")], True),
        ([Sent(10, 60_000, "info", "BLPOP k 1")], False),  # the reply is overdue
        ([Sent(10, 9000, "ok", "BLPOP k 1")], False),
        ([Sent(10, 9000, "ok", "LPOP k")], False),
        ([Sent(t, t + 1, "fail", "BLPOP k 0", 1, READONLY) for t in range(10, 7000, 500)], False),
    ],
)
def test_blocking_counts_only_beyond_its_timeout(sent: list[Sent], valid: bool) -> None:
    verdict = check([Sent(0, 1), *sent])
    assert verdict.valid is valid, verdict.why


@pytest.mark.parametrize(
    ("command", "seconds"),
    [
        ("blpop a b 1.5", 1.5),
        ("BLMPOP 2 1 a LEFT", 2),
        ("BLMOVE a b LEFT RIGHT 0", math.inf),
        ("XREADGROUP GROUP block streams BLOCK 250 STREAMS s >", 0.25),
        ("XREADGROUP GROUP g c STREAMS block 5", 0),
        ("XREAD BLOCK 0 STREAMS s $", math.inf),
        ("BLPOP a soon", 0),
        ("BLPOP a nan", 0),
        ("BLPOP a -1", 0),
        ("BLMPOP", 0),
    ],
)
def test_blocking_time(command: str, seconds: float) -> None:
    assert blocking_time_ns(command.split()) == seconds * 1e9


@pytest.mark.parametrize(("error", "valid"), [(READONLY, False), ("MOVED 1 h:1", True)])
def test_healthy_connection_does_not_hide_one_that_is_refused(error: str, valid: bool) -> None:
    times = range(0, 8000, 200)
    failing = [Sent(t + 50, t + 51, "fail", connection=2, error=error) for t in times]
    verdict = check([*(Sent(t, t + 1) for t in times), *failing])
    assert verdict.valid is valid
    assert valid or "outage of connection 2 lasted at least 7.800 s" in verdict.why


def test_pause_between_two_faults_is_idle_but_slow_retries_are_not() -> None:
    faults = [(1000, 3000), (7000, 9000)]
    assert check([Sent(0, 1)], [(1000, 9000, 4000)], faults).valid is True
    assert check([Sent(0, 1)], [(1000, 9000, 1500)], faults).valid is False
    retries = [Sent(t, t + 1, "fail", error=READONLY) for t in range(1000, 9000, 1500)]
    assert check([Sent(0, 1), *retries], faults=faults).valid is False


def test_pause_after_the_last_fault_is_idle() -> None:
    sent = [Sent(0, 1), Sent(1500, 1501, "fail", error=READONLY), Sent(60_000, 60_001, "info")]
    assert check(sent, faults=[(1000, 3000)]).valid is True


@pytest.mark.parametrize(("healed", "longest_s"), [(8200, 7.501), (4500, 3.001)])
def test_backoff_counts_while_the_fault_lasts(healed: int, longest_s: float) -> None:
    retries = [Sent(t, t + 1, "fail", error=READONLY) for t in (1000, 2000, 4000, 8000)]
    verdict = check([Sent(0, 1), *retries, Sent(8500, 8501)], faults=[(1000, healed)])
    assert verdict.evidence["longest_outage_s"] == longest_s


def test_outage_is_the_longest_period_of_failures_whatever_the_idle_time() -> None:
    """Each fault makes the program fail for a known time. It then writes, blocks or is idle."""
    verdicts = set()
    for seed in seeds(200):
        rng = random.Random(seed)
        sent, refused, faults, at, longest = [Sent(0, 1)], [], [], 2000, 0
        for connection in range(2, rng.randint(3, 5)):
            length, calm = rng.randrange(200, 7000, 200), rng.randint(3000, 20_000)
            end = at + length
            faults.append((at, end))
            longest = max(longest, length)
            if rng.random() < 0.5:
                refused.append((at, end, 200))
            else:
                times = range(at, end + 1, 200)
                sent += [Sent(t, t, "fail", "INCR k", connection, READONLY) for t in times]
            sent += rng.choice(
                [
                    [],
                    [Sent(end + 1500, end + 1501)],
                    [Sent(end + 10, end + calm, "info", "BLPOP k 0", connection + 10)],
                    [Sent(end + 10, end + calm - 1100, "ok", "BLPOP k 0", connection + 10)],
                ]
            )
            at = end + calm
        verdict = check(sent, refused, faults)
        assert verdict.evidence["longest_outage_s"] == longest / 1000, seed
        assert verdict.valid is (longest <= 5000), seed
        verdicts.add(verdict.valid)
    assert verdicts == {True, False}


@pytest.mark.parametrize(
    ("until", "writes", "refused", "valid"),
    [
        (None, [], [], "unknown"),
        (None, [4000, 8000], [], True),  # the application exits before the bound is reached again
        (4000, [11_000], [], True),
        (5800, [6500], [], "unknown"),
        (4000, [7000], [(4000, 6900, 0)], "unknown"),  # neither part exceeds the bound alone
        (2000, [9000], [(2000, 8900, 0)], False),
    ],
)
def test_a_blind_interval_matters_if_it_could_exceed_the_bound(until, writes, refused, valid):
    spot = unobserved_attempts("n1", 1000 * MS, until and until * MS)
    sent = [Sent(time, time + 1) for time in (0, *writes)]
    assert check(sent, refused, noted=[(12_000, ApplicationEnded()), (13_000, spot)]).valid == valid


def test_stored_marks_of_unobserved_refusals_end_with_the_next_write():
    activity = ClientActivity(unobserved={"n1": 5, "n2": 20}, writes={"n2": [(9, 19)]})
    recorded = Recorded(History(events.operations(activity, None, 0, 30)))
    spots = [event.what for event in recorded.events.of(BlindSpot)]
    assert [(each.since, each.until) for each in spots] == [(5, 9), (20, None)]


@pytest.mark.parametrize("steady", [False, True])
@pytest.mark.parametrize(
    ("slow", "stalled_ms", "valid"),
    [
        ([1000], 2000, "unknown"),
        ([1000], 500, False),
        ([1000, 9000], 2000, False),
        ([], 6000, "unknown"),
        ([], 2000, True),
    ],
)
def test_stalls_can_explain_or_hide_an_outage(slow, stalled_ms, valid, steady):
    sent = [Sent(0, 1), *(Sent(time, time + 6000) for time in slow), Sent(20_000, 20_001)]
    stalls = StallsSeen(stalls=[Stall(2000 * MS, (2000 + stalled_ms) * MS)])
    verdict = check(sent, noted=[(30_000, stalls)], steady=steady)
    assert verdict.reasons == ((Reason.OVERLOAD,) if valid == "unknown" else ())
    assert (verdict.valid, "overloaded" in verdict.why) == (valid, valid == "unknown")


@pytest.mark.parametrize(
    ("steady", "stop"), [(True, events.FinalBegan()), (False, ApplicationEnded())]
)
def test_an_outage_that_is_open_when_the_clients_stop_passes_no_limit(steady, stop):
    sent = [Sent(0, 1), Sent(1000, 60_000, "info"), Sent(60_000, 60_001)]
    verdict = check(sent, noted=[(3000, stop)], steady=steady)
    assert (verdict.valid, verdict.reasons) == ("unknown", ("not-recovered",))
    assert verdict.evidence["longest_outage_s"] == 2
    assert verdict.evidence["longest_outage_at_most_s"] is None


@pytest.mark.parametrize(
    ("command", "valid"), [("EVAL script 1 k", False), ("LPOP k", False), ("INCR other", True)]
)
def test_after_a_refusal_only_a_known_write_ends_the_outage(command: str, valid: bool) -> None:
    times = range(1000, 12_000, 500)
    refused = [Sent(at, at + 1, "fail", connection=at, error="OOM no memory") for at in times]
    served = [Sent(at + 100, at + 101, command=command) for at in times]
    assert check([Sent(0, 1), *refused, *served, Sent(12_000, 12_001)]).valid is valid
