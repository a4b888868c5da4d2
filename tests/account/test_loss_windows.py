"""Loss windows whose length is known by construction."""

import random

import pytest

from harness.account.loss_windows import LossWindows
from harness.generators import seconds
from harness.history.events import FaultBegan, FaultEnded, NodeRole, ProcessEnded, RolesSeen
from tests.support.exploration import seeds
from tests.support.timelines import timeline


def fault(name, node="n1", effective=True):
    began = FaultBegan(fault=name, number=1, did={"node": node, "nodes": [node]})
    ended = FaultEnded(fault=name, number=1, effective=effective)
    return lambda at: ([(at, began), (50, ended)], [])


def error(text, node="n1"):
    return lambda at: ([], [(at, at, node, text)])


def role(name):
    return lambda at: (
        [(99, RolesSeen(changes=[NodeRole(since=seconds(at), node="n1", role=name)]))],
        [],
    )


def both(first, second):
    return lambda at: (first(at)[0], second(at)[1])


def crash(at):
    return [(99, ProcessEnded(process="n1", what="crashed", at=seconds(at)))], []


REFUSED = error("connect: Connection refused", node=None)
PROOFS = [
    *map(fault, ["kill", "pause", "power", "restart"]),
    *map(error, ["NOREPLICAS", "READONLY", "MISCONF", "CLUSTERDOWN", "EXECABORT", "not leader"]),
    role("replica"),
    both(role(None), REFUSED),
    crash,
]
NO_PROOFS = [
    fault("kill", "n3"),
    fault("pause", effective=False),
    fault("unplug"),
    role(None),
    REFUSED,
    *map(error, ["timeout", "WATCH abort", "MOVED 1 n3", "connection: reset"]),
    error("READONLY", "n3"),
    both(fault("command"), error("READONLY")),
]


@pytest.mark.parametrize("seed", seeds(8))
def test_a_window_ends_at_a_proof_or_the_successor_but_not_before_the_last_loss(seed):
    rng = random.Random(seed)
    for evidence in (*PROOFS, *NO_PROOFS):
        refused, first, last, stopped = sorted(rng.sample(range(1, 40), 4))
        successor = rng.choice([None, rng.randrange(1, 60), 60])
        events, requests = evidence(stopped)
        requests += [(refused, refused, "n1", "NOREPLICAS")]  # the lost writes refute it
        requests += [(time - 0.1, time, "n1", None) for time in (first, last)]
        recorded = timeline(*events, requests=requests)
        window = LossWindows.of(recorded).measure(
            recorded.table.succeeded(), successor and (seconds(successor), "n2")
        )
        ends = [*filter(None, [successor, evidence in PROOFS and stopped])]
        assert window == (max(last, min(ends, default=0)) - first, last - first, bool(ends))


@pytest.mark.parametrize(("name", "window_s"), [("kill", 0), ("pause", 9)])
def test_a_late_acknowledgement_refutes_a_pause_but_not_a_kill(name, window_s):
    recorded = timeline(*fault(name)(2)[0], requests=[(1, 51, "n1", None)])
    assert LossWindows.of(recorded).measure(recorded.pairs, (seconds(60), "n2")).seconds == window_s


@pytest.mark.parametrize(
    ("evidence", "down_s"),
    [(fault("kill"), 47), (fault("pause"), 47), (fault("kill", "n3"), 0), (fault("unplug"), 0)],
)
def test_downtime_between_lost_writes_does_not_count(evidence, down_s):
    recorded = timeline(*evidence(3)[0], requests=[(t - 0.1, t, "n1", None) for t in (1, 52)])
    window = LossWindows.of(recorded).measure(recorded.pairs, (seconds(53), "n2"))
    assert window == (52 - down_s, 51 - down_s, True)


@pytest.mark.parametrize(("silent_at", "window_s"), [(0.5, 0), (9, 8), (70, 0)])
def test_idle_time_counts_until_an_unannounced_restart(silent_at, window_s):
    recorded = timeline(*role(None)(silent_at)[0], requests=[(0.9, 1, "n1", None)])
    assert LossWindows.of(recorded).measure(recorded.pairs, (seconds(60), "n1")).seconds == window_s
