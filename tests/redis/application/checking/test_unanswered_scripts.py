"""Tests scripts that a server executed and persisted, but was killed before it sent any output.

Such a script has neither a reply nor a trace. Its effect may show only many commands later, when
the client sends the script again. Without positions, the writes before it may be undetermined.
"""

from __future__ import annotations

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.redis.application.recording import frames
from tests.support.application.failover import (
    check_failover,
    eval_command,
    overall_validity,
)
from tests.support.application.probed_tape import WITH_AND_WITHOUT_POSITIONS
from tests.support.exploration import seeds

pytestmark = WITH_AND_WITHOUT_POSITIONS

BACKLOG = 50  # the number of jobs that a client buffers while the server is down


def add(job):
    return eval_command(f"$('HSET', 'job:{job}', 'a', 1, 'b', 2) return $('LPUSH', 'k', {job})")


def finish(worker):
    """Return a script that releases a worker's lock and fetches the next job, as in BullMQ."""
    return eval_command(
        f"if $('HDEL', 'j', {worker}) == 0 then return -2 end local job = $('RPOP', 'k') "
        "local function take(key) $('HSET', key, 'taken', 1) return {$('HGETALL', key), job} end "
        "if job then return take('job:' .. job) end"
    )


def unanswered(worker, *, executed):
    """Return a step that records a worker's script without a reply and without MONITOR output."""

    def step(server):
        connection = 10 + worker
        server.tape.open(connection, server.node)
        server.tape.request([str(argument).encode() for argument in finish(worker)], connection)
        if executed:
            server.execute_unrecorded(*finish(worker))
        server.tape.add(frames.SERVER_CLOSED, connection)
        server.tape.add(frames.CLOSED, connection, frames.BY_SERVER)

    return step


def check_restarts(folder, restarts, *, measured, waiting=0, lost=False):
    """Return the verdict for a job queue whose workers repeat their scripts after each restart.

    Args:
        restarts: For each restart, whether the server executed each worker's unanswered script.
        waiting: The number of jobs in the queue before the first restart.
        lost: Whether the server loses an acknowledged write to the first job.
    """
    setup, later = [add(job) for job in range(waiting)], []
    for number, outcomes in enumerate(restarts, 1):
        workers = dict(enumerate(outcomes, 10 * number))
        setup += [("HSET", "j", worker, "locked") for worker in workers]
        later += [unanswered(worker, executed=ran) for worker, ran in workers.items()]
        later += [add(100 * number + job) for job in range(BACKLOG)]
        later += map(finish, workers)
    at_risk = [("HINCRBY", "job:0", "attempts", 1)]
    return overall_validity(
        check_failover(folder, setup, at_risk, later, lost=lost, measured=measured)
    )


@pytest.mark.slow
@pytest.mark.parametrize("waiting", [0, 2])
@pytest.mark.parametrize("executed", [False, True])
def test_writes_before_an_unanswered_script_are_checked(tmp_path, executed, waiting, measured):
    valid = check_restarts(tmp_path, [[executed]], waiting=waiting, measured=measured)
    assert valid is True or (valid == UNKNOWN and not measured)


@pytest.mark.slow
@pytest.mark.parametrize("waiting", [0, 2])
def test_an_unanswered_script_hides_no_loss(tmp_path, waiting, measured):
    valid = check_restarts(tmp_path, [[True]], waiting=waiting, lost=True, measured=measured)
    assert valid is False or (valid == UNKNOWN and not measured)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
def test_each_unanswered_script_may_have_run_or_not(tmp_path, seed, measured):
    rng = random.Random(seed)
    restarts = [rng.sample([True, rng.random() < 0.5], 2) for _ in range(2)]
    valid = check_restarts(tmp_path, restarts, waiting=rng.randrange(3), measured=measured)
    assert valid is True or (valid == UNKNOWN and not measured)
