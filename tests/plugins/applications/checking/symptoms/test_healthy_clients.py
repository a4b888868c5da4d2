"""Random clients under random faults: a correct client never fails, and a broken client does."""

import random

import pytest

from tests.plugins.applications.checking.symptoms.scenario import (
    NOSCRIPT,
    NULL,
    ONE,
    READONLY,
    Scenario,
    every,
    outcome,
)
from tests.support.exploration import seeds

END = 40


def random_outages(rng, run, until):
    """Add kills with or without a promotion, and return (start, end, new primary) of each."""
    outages, time, primary = [], rng.uniform(2, 6), "n1"
    while (back := time + rng.uniform(0.2, 6)) < until:
        run.fault("kill", time, back + rng.choice([0, 1]))
        primary = rng.choice(["n1", "n2", "n3"])
        run.promote(back, primary)
        outages.append((time, back, primary))
        time = back + rng.uniform(1.1, 8)
    return outages


def client(rng, run, outages, times, command, reply, *, quits=False):
    """Send a command at each time. After a kill, reconnect, perhaps first to the old primary."""
    node, pending = "n1", list(outages)
    connection = run.connect(0)
    for time in times:
        while pending and pending[0][0] <= time + 0.01:
            if connection is not None:
                run.close(pending[0][0] + 0.005, connection, by=b"s")
            if quits:
                return
            connection, (_, back, primary) = None, pending.pop(0)
        if connection is None:
            if time < back:
                run.refuse([time], node)
                continue
            if node != primary and rng.random() < 0.5:
                run.call(time, run.connect(time, node), command, READONLY)
            node, connection = primary, run.connect(time, primary)
            if command.startswith("EVALSHA"):
                run.call(time, connection, command, NOSCRIPT)
        run.call(time + 0.002, connection, command, reply)


def random_times(rng):
    """Return a steady, a sparse or a bursty schedule that lasts until the end."""
    period, burst = rng.choice([(1, 1), (rng.uniform(1, 7), 0.2), (rng.uniform(2, 7), 1)])
    return [time for start in every(period, 0.1, END) for time in every(0.2, start, start + burst)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(25))
def test_clients_that_reconnect_never_fail(tmp_path, seed):
    rng, run = random.Random(seed), Scenario(tmp_path)
    run.connect(0, "sentinel1")
    outages = random_outages(rng, run, END)
    for command, reply in [("LPOP q", NULL), ("RPUSH q 1", ONE), ("EVALSHA a 0", ONE)]:
        client(rng, run, outages, random_times(rng), command, reply)
    failed = [each.why for each in run.verdicts(END).values() if outcome(each) == "failed"]
    assert not failed


@pytest.mark.parametrize("seed", seeds(10))
def test_a_steady_consumer_that_quits_at_a_fault_always_fails(tmp_path, seed):
    rng, run = random.Random(seed), Scenario(tmp_path)
    outages = random_outages(rng, run, END - 10)
    client(rng, run, outages, every(rng.uniform(0.1, 0.5), 0.1, END), "LPOP q", NULL, quits=True)
    client(rng, run, outages, every(0.3, 0.2, END), "RPUSH q 1", ONE)
    verdicts = run.verdicts(END)
    assert [name for name, each in verdicts.items() if outcome(each) == "failed"] == ["stalled"]
