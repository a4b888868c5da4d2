"""Checks writes to keys that the model loses track of, by guessing the server's choices.

A command with an effect that the model cannot determine makes its keys unknown, so the earlier
writes to them are unchecked. Here the history is replayed again with a possible effect for each
such command. If every reply then fits, including those of the final read, a correct server could
have produced the history, and those writes are checked like any others. A replay with a reply that
does not fit is discarded: a guess never proves a violation.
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
MAX_REPLAYED: Final = 200_000  # operations, in all attempts
Databases = Sequence[
    tuple[list[AppOperation], set[bytes]]
]  # operations, and initially unknown keys


def improved_coverage(
    coverage: WriteCoverage,
    model: ServerModel,
    prepare: Callable[[], Databases],
    windows: Sequence[RiskWindow],
    operations: int,
) -> WriteCoverage:
    """Return the coverage with the fewest unchecked writes at risk that guesses can achieve.

    Args:
        coverage: The coverage without guesses.
        model: The model of the server.
        prepare: Returns the databases of the history anew.
        windows: The intervals in which writes were at risk.
        operations: The size of the history.
    """
    if not _count_unchecked_at_risk(coverage):
        return coverage
    with model.guessing() as guesses:
        for _ in range(min(MAX_ATTEMPTS, MAX_REPLAYED // operations)):
            attempt = WriteCoverage(model, windows)
            unexplained = _replay(model, prepare(), attempt)
            if unexplained is None:
                coverage = min(coverage, attempt, key=_count_unchecked_at_risk)
                names = {key for each in attempt.unchecked() if each.at_risk for key in each.keys}
                suspects = {key for key in guesses.keys if key_text(key) in names}
            else:
                suspects = guesses.keys & unexplained or set(guesses.keys)
            if not suspects:
                break
            guesses.vary(suspects)
    return coverage


def _replay(
    model: ServerModel, databases: Databases, coverage: WriteCoverage
) -> frozenset[bytes] | None:
    """Replay and count all operations. Return the keys of the first that the replay cannot
    explain; None if it explains all."""
    for operations, unknown in databases:
        replay = TrackingReplay(model, model.keyspace(unknown))
        replay.run(operations)
        if failed := [*replay.unexplained, *replay.bound, *replay.miscounts]:
            return failed[0].keys
        coverage.add(operations, replay)
    return None


def _count_unchecked_at_risk(coverage: WriteCoverage) -> int:
    return sum(each.writes for each in coverage.unchecked() if each.at_risk)
