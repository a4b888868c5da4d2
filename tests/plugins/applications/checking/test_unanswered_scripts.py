"""A killed primary leaves a pipeline of unanswered scripts that may write any key."""

import random

import pytest

from harness.plugins.applications.recording import frames
from tests.support.application.shard import Shard
from tests.support.exploration import SEED, amount

INTERPRETED = "redis.call('INCR',ARGV[1])"
UNBOUNDED = f"tostring(redis.call('TIME'));{INTERPRETED}"  # the model stops at TIME
PRODUCER = 100  # the number of the connection that sends the scripts


def kill_with_backlog(folder, rng, scripts, reads, source=UNBOUNDED, skipped=0):
    """Execute the first scripts of a pipeline between another client's reads, and fail over.

    The reads begin after `skipped` scripts.
    """
    shard = Shard(folder)
    shard.send("SET a 0", "SET b 0", "SET idle 0")
    keys = [rng.choice(["a", "b", "idle"]) for _ in range(scripts)]
    shard.tape.open(PRODUCER, "n1")
    shard.tape.add(frames.POSITION, PRODUCER, shard.primary.info(full=True))
    for key in keys:
        shard.tape.request(f"EVAL {source} 1 queue {key}", PRODUCER)
    for number, key in enumerate(keys[: skipped + reads + 3], -skipped):
        shard.primary.execute(f"INCR {key}")
        if 0 <= number < reads and key != "idle":
            shard.send(f"GET {key}")
    shard.tape.add(frames.SERVER_CLOSED, PRODUCER)
    shard.tape.close(PRODUCER)
    shard.replace_primary()
    shard.send("SET order paid")
    return shard


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(amount(10)))
@pytest.mark.parametrize("source", [INTERPRETED, UNBOUNDED])
def test_any_prefix_of_the_scripts_may_take_effect(tmp_path, seed, source):
    rng = random.Random(seed + (SEED or 0))
    shard = kill_with_backlog(tmp_path, rng, rng.randrange(1, 30), rng.randrange(6), source)
    found = shard.check()
    assert shard.verdict is True, found


@pytest.mark.slow
def test_a_read_may_follow_more_scripts_than_the_lookahead_tries(tmp_path):
    shard = kill_with_backlog(tmp_path, random.Random(1), 80, 2, INTERPRETED, skipped=60)
    found = shard.check()
    assert shard.verdict is True, found


def test_the_number_of_checked_operations_does_not_grow_with_the_backlog(tmp_path):
    shard = kill_with_backlog(tmp_path, random.Random(1), 400, reads=2)
    shard.check()
    assert shard.verdict is True
    assert shard.analysis.operations < 30


def test_the_scripts_do_not_excuse_a_write_that_the_next_primary_drops(tmp_path):
    shard = kill_with_backlog(tmp_path, random.Random(1), 400, reads=2)
    shard.primary.execute("DEL order")
    shard.check()
    assert shard.verdict is False
