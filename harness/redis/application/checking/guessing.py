"""Checks writes to keys that the model loses track of, by guessing the server's choices.

A command whose effect the model cannot determine makes its keys unknown, so the earlier writes to
those keys are unchecked. This module replays the history again, and assumes one possible effect for
each such command. If every reply then fits, including the replies of the final read, a correct
server could have produced the history, and the earlier writes count as checked. A replay with a
reply that does not fit is discarded: a guess never proves a violation.

For example, a script runs SPOP on the set {a, b}, and the final read returns {a}. A replay that
guesses that `a` was popped is discarded. A replay that guesses `b` explains the final read.

A replay also guesses that an unanswered script which the model cannot interpret did not run, that a
script which departs from its trace has read other data (so that another order is tried), and that
no idempotency record of a stream is a duplicate (so that `iids-added` counts the records).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from harness.checkers.durability.write_risk import RiskWindow
from harness.redis.application.checking.formatting import key_text
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.write_coverage import TrackingReplay, WriteCoverage

MAX_ATTEMPTS: Final = 16
# The maximum number of operations that all replays with different guesses may execute in total.
MAX_REPLAYED_OPS: Final = 200_000
# For each database: its operations, and the keys whose initial value is unknown.
Databases = Sequence[tuple[list[AppOperation], set[bytes]]]


def improved_coverage(
    coverage: WriteCoverage,
    model: ServerModel,
    prepare: Callable[[], Databases],
    windows: Sequence[RiskWindow],
    operations: int,
) -> WriteCoverage:
    """Check more writes by replaying with guesses for the server's nondeterministic choices.

    Returns the coverage that leaves the fewest writes unchecked among those that a fault could have
    lost.

    Args:
        coverage: Which writes were checked without guesses.
        model: The model of the server.
        prepare: Returns a fresh copy of each database's operations, because a replay modifies them.
        windows: The intervals in which a fault could have lost writes.
        operations: The number of operations in the history.
    """
    if not _count_unchecked_at_risk(coverage):
        return coverage
    with model.guessing() as guesses:
        for _ in range(min(MAX_ATTEMPTS, MAX_REPLAYED_OPS // operations)):
            attempt = WriteCoverage(model, windows)
            unexplained = _replay_databases(model, prepare(), attempt)
            if unexplained is None:
                coverage = min(coverage, attempt, key=_count_unchecked_at_risk)
                names = {key for each in attempt.unchecked() if each.at_risk for key in each.keys}
                suspects = {key for key in guesses.keys if key_text(key) in names}
            else:
                # If the unexplained reply uses no key whose value was guessed, any of the guesses
                # may be the cause.
                suspects = guesses.keys & unexplained or set(guesses.keys)
            if not suspects:
                break
            guesses.vary(suspects)
    return coverage


def _replay_databases(
    model: ServerModel, databases: Databases, coverage: WriteCoverage
) -> frozenset[bytes] | None:
    """Replay each database and add its writes to `coverage`.

    Returns the keys of the first operation that the replay cannot explain, or None if it explains
    every reply.
    """
    for operations, unknown in databases:
        replay = TrackingReplay(model, model.keyspace(unknown))
        replay.run(operations)
        if failed := [*replay.unexplained, *replay.bound, *replay.miscounts]:
            return failed[0].keys
        coverage.add(operations, replay)
    return None


def _count_unchecked_at_risk(coverage: WriteCoverage) -> int:
    """Return the number of unchecked writes that a fault could have lost."""
    return sum(each.writes for each in coverage.unchecked() if each.at_risk)
