"""A silent node is a finding only if neither a fault nor the harness explains the silence."""

import random

import pytest

from harness.checkers.health.hangs import Responsive
from harness.checkers.verdict import UNKNOWN
from harness.generators import seconds
from harness.history.events import FaultBegan, FaultEnded, Healed, NodeRole, RolesSeen
from harness.history.operations import DRIVER_TIMED_OUT
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.spec import Spec
from tests.support.exploration import seeds
from tests.support.timelines import record_with, stalls, timeline


def failures(times, error="timeout", node="n1"):
    return [(time, time + 1, node, error) for time in times]


def pause(start, end, **effect):
    return [(start, FaultBegan(fault="pause")), (end, FaultEnded(fault="pause", effect=effect))]


HANG = failures(range(3, 10))
CASES = {
    "a hang": (HANG, [], False),
    "while another node serves": ([*HANG, (6, 6.1, "n2", None)], [], False),
    "reconnections time out": (
        [HANG[0], *failures(range(4, 10), "connect: timeout", None)],
        [],
        False,
    ),
    "a short pause": (failures(range(3, 7)), [], True),
    "a reply in between": ([*HANG, (6, 6.1, "n1", None)], [], True),
    "errors are replies": (failures(range(3, 10), "no quorum"), [], True),
    "rare requests": (failures(range(3, 15, 3)), [], True),
    "during a fault": (HANG, pause(4, 10), True),
    "still recovering": (HANG, pause(2.5, 2.9), True),
    "recovered before": (HANG, pause(1, 1.5), False),
    "a fault outlasts its healing": (HANG, pause(1, 1.5, lingers_ms=9000), True),
    "a lingering fault is over": (HANG, pause(1, 1.5, lingers_ms=800), False),
    "before a fault": (HANG, pause(9, 10), False),
    "a stalled harness": (HANG, [(20, stalls((4, 9)))], UNKNOWN),
    "a stall at another time": (HANG, [(20, stalls((11, 19)))], False),
    "short timeouts": ([(t, t + 0.5, "n1", "timeout") for t in range(3, 10)], [], UNKNOWN),
    "a silent driver": (failures(range(3, 10), DRIVER_TIMED_OUT), [], UNKNOWN),
}


@pytest.mark.parametrize(("requests", "events", "valid"), CASES.values(), ids=CASES)
def test_timeouts(requests, events, valid):
    recorded = timeline(*events, (20, Healed()), requests=[(2, 2.1, "n1", None), *requests])
    assert Responsive().check(recorded).valid == valid


@pytest.mark.parametrize(("back_at", "valid"), [([7], True), ([9], True), ([], False)])
def test_a_replica_without_clients_is_judged_by_its_role_queries(back_at, valid):
    roles = [(0, "replica"), (3, None), *((time, "replica") for time in back_at)]
    seen = RolesSeen(changes=[NodeRole(since=seconds(t), node="n2", role=r) for t, r in roles])
    assert Responsive().check(timeline((20, Healed()), (21, seen))).valid == valid


def test_max_recovery_allows_only_a_hang_that_ends_by_itself_in_time():
    for seed in seeds(60):
        rng = random.Random(seed)
        end, limit = rng.randrange(4, 25), rng.randrange(30) + 0.5
        ending = rng.choice(["never", "by itself", "after a fault"])
        requests = [(2, 2.1, "n1", None), *failures(range(3, end))]
        requests += [] if ending == "never" else [(end + 0.3, end + 0.4, "n1", None)]
        events = pause(end + 0.1, end + 0.2) if ending == "after a fault" else []
        recorded = timeline(*events, (40, Healed()), requests=requests)
        recorded.record = record_with(Spec(max_recovery_s=limit))
        verdict, lasted = Responsive().check(recorded), end - 3
        expected = lasted < 5 or (lasted < limit and (ending == "by itself" or UNKNOWN))
        assert verdict.valid == expected, seed
        assert verdict.reasons == ((Reason.INSUFFICIENT_EVIDENCE,) if expected == "unknown" else ())
        assert expected is True or (verdict.basis == "deadline" and "--max-recovery" in verdict.why)


@pytest.mark.parametrize(("received", "valid"), [([], False), ([1], True)])
def test_an_empty_poll_does_not_show_that_a_node_replied(received, valid):
    requests = [(6, 6.1, "n1", None), (2, 2.1, "n1", None), *HANG]
    history = timeline((20, Healed()), requests=requests).history
    for op in history:
        if op.process == 0:
            op.f, op.value = "poll", [0, received]
    assert Responsive().check(Recorded(history)).valid is valid


@pytest.mark.parametrize(
    "requests",
    [[*HANG, (6, 6.1, "n1", "no quorum")], failures(range(3, 10), node="n2")],
    ids=["an error between timeouts", "a node that never served"],
)
def test_a_hang_is_an_unbroken_silence_after_a_success(requests):
    recorded = timeline((20, Healed()), requests=[(2, 2.1, "n1", None), *requests])
    assert Responsive().check(recorded).valid is True
