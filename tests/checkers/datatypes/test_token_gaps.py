"""Fencing tokens that increase with gaps."""

import random
from typing import Any

import pytest

from harness.checkers.datatypes.lock import FencingTokens, LinearizableLeases
from harness.models.base import INCONSISTENT
from harness.models.lease import IncreasingLease
from harness.redis.bindings.lock import RedisLock
from harness.workloads.base import WorkloadOptions
from harness.workloads.lock import Lock
from tests.support.history_builders import acquire_row, overlapping, release_row


@pytest.mark.parametrize(
    ("kind", "promises", "valid"),
    [(Lock, [], True), (Lock, ["consecutive-tokens"], False), (RedisLock, [], False)],
)
def test_a_gap_violates_only_a_declaration(kind: type, promises: list[str], valid: bool) -> None:
    workload = kind(WorkloadOptions(nodes=("n1",), concurrency=1, promises=frozenset(promises)))
    rows = [acquire_row(1, 7, 0, 10), release_row(1, 12, 15), acquire_row(2, 14, 20, 30)]
    verdict = workload.claims()["linearizable"].check(overlapping(rows, final=[(0, 14)]))
    assert verdict.valid is valid


@pytest.mark.parametrize(("token", "valid"), [(8, False), (9, True), (70, True)])
def test_a_grant_of_unknown_outcome_needs_an_unused_token(token: int, valid: bool) -> None:
    rows = [
        acquire_row(1, 7, 0, 10),
        release_row(1, 12, 15),
        acquire_row(2, None, 20, None, "info"),
        acquire_row(3, None, 30, 40),
        acquire_row(4, token, 300, 310),
    ]
    recorded = overlapping(rows, final=[(0, token)])
    assert LinearizableLeases(100, consecutive=False).check(recorded).valid is valid


def test_the_model_agrees_with_an_enumeration_of_tokens() -> None:
    model, rng = IncreasingLease(), random.Random(1)
    for _ in range(300):
        state, possible = (
            model.step(model.step(model.init(), "acquire", (9, 0), True), "release", 9, True),
            {0},
        )
        for owner in range(8):
            f, known = rng.choice([("read", True), ("acquire", True), ("acquire", False)])
            token = min(possible) + rng.randint(-1, 3)
            tokens = possible if f == "read" else set(range(min(possible) + 1, 50))
            tokens = tokens & {token} if known else tokens
            value: Any = token if f == "read" else (owner, token if known else None)
            after = model.step(state, f, value, known)
            assert (after is not INCONSISTENT) == bool(tokens)
            if tokens:
                state, possible = model.step(after, "release", owner, True), tokens


@pytest.mark.parametrize(("second", "valid"), [(1, True), (0, False)])
def test_only_the_first_token_may_be_zero(second: int, valid: bool) -> None:
    rows = [acquire_row(1, 0, 0, 10), release_row(1, 12, 15), acquire_row(2, second, 20, 30)]
    recorded = overlapping(rows, final=[(0, second), (1, 0)])  # lock 1 was never granted
    for checker in (LinearizableLeases(100, consecutive=False), FencingTokens()):
        assert checker.check(recorded).valid is valid
