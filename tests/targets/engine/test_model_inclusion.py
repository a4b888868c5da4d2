"""The tolerant model of recorded traffic accepts every history that the strict model accepts."""

import random
from collections import Counter

import pytest

from harness.models.base import INCONSISTENT
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.history.recorded_commands import RecordedCommand
from targets.engine.models.base import alternatives
from targets.engine.models.blocking_commands import single_key_variants
from targets.engine.models.replies import renormalize_reply
from targets.engine.models.sequential import TIME_MS, CommandModel
from tests.support.command_shapes import KEYS, RandomCommands
from tests.support.exploration import seeds, soak

ALL_KEYS = {key for keys in KEYS.values() for key in keys}
STEPS = 400


def compare_models(server: str, rng: random.Random) -> Counter[str]:
    """Offer correct, stale, altered and missing replies to both models; count the outcomes."""
    strict, tolerant = CommandModel.of(server), RecordedCommands.of(server)
    states, tolerant_state = [strict.init()], tolerant.init()
    commands, outcomes = RandomCommands(rng, lambda: TIME_MS), Counter()
    for step in range(STEPS):
        args, now = tuple(commands.draw()), TIME_MS + 10 * step
        if not strict.can_check(args, ALL_KEYS):
            continue
        correct, stale = (
            strict.expected_reply(min(alternatives(state), key=repr), args, (now,))
            for state in (states[-1], rng.choice(states))
        )
        altered = correct + 1 if type(correct) is int else correct and correct[::-1]
        # Histories store only normalized replies, in which a set is sorted.
        altered = renormalize_reply(args, altered)
        offers = [RecordedCommand(args, each, now, now + 2) for each in (correct, stale, altered)]
        f = "read" if strict.reads("read", offers[0]) else "write"
        if f == "write" and rng.random() < 0.2:
            offers.append(RecordedCommand(args, None, now, None))
        successors = []
        for offer in dict.fromkeys(offers):
            known = offer.returned_ms is not None
            after = strict.step(states[-1], f, offer, known)
            tolerant_after = tolerant.step(tolerant_state, f, offer, known)
            if not known and single_key_variants(args):  # a search may also skip the operation
                tolerant_after = tolerant.either(tolerant_state, tolerant_after)
            if after is not INCONSISTENT:
                assert tolerant_after is not INCONSISTENT, (step, offer)
                successors.append((after, tolerant_after))
                outcomes["accepted" if known else "unanswered"] += 1
            elif tolerant_after is INCONSISTENT:
                outcomes["rejected"] += 1
        after, tolerant_state = rng.choice(successors)
        states.append(after)
    return outcomes


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 15))
@pytest.mark.parametrize(
    "server", [soak("Redis 6.2.14"), "Redis 7.0.15", soak("Redis 8.8.0"), "Valkey 9.1.0"]
)
def test_tolerant_model_accepts_whatever_the_strict_model_accepts(server: str, seed: int) -> None:
    outcomes = compare_models(server, random.Random(f"{server} {seed}"))
    assert min(outcomes["accepted"], outcomes["rejected"]) > STEPS / 10
    assert outcomes["unanswered"]


@pytest.mark.parametrize(
    "command",
    ["SET k v", "SETEX k 0 v", "SET k v EX x", "SET k v GET", "GETSET k v", "GETDEL k"],
)
def test_an_unanswered_write_that_may_fail_leaves_an_unknown_key_unknown(command):
    keyspace = RecordedCommands.of("Redis 7.0.15").keyspace([b"k"])
    keyspace.execute("write", RecordedCommand(tuple(command.split()), None, TIME_MS, None), False)
    assert (b"k" in keyspace.unknown) == (command != "SET k v")
