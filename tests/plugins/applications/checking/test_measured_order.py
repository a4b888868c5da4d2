"""Tests that positions order concurrent pipelines without a search."""

import random

import pytest

from harness.history.operations import Position
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.checking.replay import Replay
from harness.plugins.applications.models.recorded import RecordedCommands
from tests.support.application.histories import application
from tests.support.application.pipelines import pipelined_history

CONNECTIONS, DEPTH = 8, 6


def contended_pipelines(model, rng):
    """Return pipelines on four keys that are sent, executed and answered in unrelated orders.

    Each SET writes its own replication offset.
    """
    data, commands = {}, []
    for begin in range(0, 1000, 200):
        sent, answered = (rng.sample(range(CONNECTIONS), CONNECTIONS) for _ in range(2))
        for connection in range(CONNECTIONS):
            for i in range(DEPTH):
                key = f"k{rng.randrange(4)}"
                command = ["GET", key], data.get(key)
                if rng.random() < 0.5:
                    data[key] = str(len(commands) + 1)
                    command = ["SET", key, data[key]], "OK"
                called = begin + DEPTH * sent[connection] + i
                returned = begin + 100 + DEPTH * answered[connection] + i
                commands.append((connection, called, returned, *command))
    (operations,) = by_database(pipelined_history(*commands).pairs, model).values()
    for op in operations:
        if not op.is_read:
            offset = int(op.value.args[2])
            op.position = Position(0, offset - 1, offset)
    return operations


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("has_stale_read", [False, True])
def test_positions_explain_exactly_the_correct_replies(seed, has_stale_read):
    model = RecordedCommands()
    operations = contended_pipelines(model, random.Random(seed))
    read = max((op for op in operations if op.is_read), key=lambda op: op.ret)
    if has_stale_read:
        read.value = read.value._replace(reply=None)
    replay = Replay(model, model.keyspace(), searches=False)
    replay.run(operations)
    assert bool(replay.unexplained) is has_stale_read


def test_later_pops_order_the_unanswered_pushes_that_have_no_position():
    jobs = [f"job{n}" for n in range(10)]
    sent = [(2 + n, n, 20 + n, ["RPUSH", "q", job], None) for n, job in enumerate(jobs)]
    sent.append((1, 40, 41, ["RPUSH", "q", "last"], len(jobs) + 1))
    random.Random(1).shuffle(jobs)
    sent += [(1, 50 + 2 * n, 51 + 2 * n, ["LPOP", "q"], job) for n, job in enumerate(jobs)]
    recorded = pipelined_history(*sent)
    for op in recorded.history:
        if op.type == "ok" and op.value[1][1] is None:
            op.type, op.value[1][3] = "info", None
    assert application().claims()["linearizable"].check(recorded).valid is True


def test_a_write_to_a_key_that_may_have_expired_keeps_its_position():
    model = RecordedCommands(slack_ms=10_000)
    recorded = pipelined_history(
        (1, 0, 1, ["SET", "lock", "1", "PX", "1"], "OK"),
        (1, 10, 30, ["MSET", "lock", "2", "x", "first"], "OK"),
        (2, 11, 20, ["SET", "x", "second"], "OK"),
    )
    (operations,) = by_database(recorded.pairs, model).values()
    for offset, op in enumerate(operations):
        op.position = Position(0, offset, offset + 1)
    replay = Replay(model, model.keyspace(), searches=False)
    replay.run(operations)
    assert replay.order() == operations
