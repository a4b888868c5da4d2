"""Checks writes to keys that the model loses track of, by guessing the server's choices.

A command whose effect the model cannot determine makes its keys unknown, so the earlier writes to
those keys are unchecked. This module replays the history again, and assumes one possible effect for
each such command. If every reply then fits, including the replies of the final read, a correct
server could have produced the history, and the earlier writes count as checked. A replay with a
reply that does not fit is discarded: a guess never proves a violation.

For example, a script runs SPOP on the set {a, b}, and the final read returns {a}. A replay that
guesses that `a` was popped is discarded. A replay that guesses `b` explains the final read.

A server that is killed may have persisted a script without sending its reply or its MONITOR output.
A replay therefore guesses which unanswered scripts ran before their connections ended.

A replay also guesses that an unanswered script which the model cannot interpret did not run, that a
script which departs from its trace has read other data (so that another order is tried), and that
no idempotency record of a stream is a duplicate (so that `iids-added` counts the records).
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from itertools import combinations
from typing import Final

from harness.checkers.durability.write_risk import RiskWindow
from harness.history.columns import OPEN
from harness.redis.application.checking.formatting import key_text
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.write_coverage import TrackingReplay, WriteCoverage

MAX_ATTEMPTS: Final = 16
# The maximum number of operations that all replays with different guesses may execute in total.
MAX_REPLAYED_OPS: Final = 200_000
# After an unexplained reply, all outcomes of this many preceding unanswered scripts are tried.
MAX_UNANSWERED_SCRIPTS: Final = 3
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
    attempts = min(MAX_ATTEMPTS, MAX_REPLAYED_OPS // operations)
    if guessed := _guess_unanswered_scripts(model, prepare, windows, attempts):
        coverage = min(coverage, guessed, key=_count_unchecked_at_risk)
        if not _count_unchecked_at_risk(coverage):
            return coverage
    with model.guessing() as guesses:
        for _ in range(attempts):
            attempt = WriteCoverage(model, windows)
            unexplained = _replay_databases(model, prepare(), attempt)
            if unexplained is None:
                coverage = min(coverage, attempt, key=_count_unchecked_at_risk)
                names = {key for each in attempt.unchecked() if each.at_risk for key in each.keys}
                suspects = {key for key in guesses.keys if key_text(key) in names}
            else:
                # If the unexplained reply uses no key whose value was guessed, any of the guesses
                # may be the cause.
                suspects = guesses.keys & unexplained.keys or set(guesses.keys)
            if not suspects:
                break
            guesses.vary(suspects)
    return coverage


def _guess_unanswered_scripts(
    model: ServerModel,
    prepare: Callable[[], Databases],
    windows: Sequence[RiskWindow],
    attempts: int,
) -> WriteCoverage | None:
    """Search for the unanswered scripts that ran before their connections ended.

    A replay otherwise executes such a script only when a reply requires it, which can be many
    writes too late. Returns the coverage of a replay that explains every reply, or None.
    """
    untried: list[frozenset[int]] = [frozenset()]  # sets of invocation indexes
    explained_until = -1
    while untried and attempts > 0:
        attempts -= 1
        executed, coverage = untried.pop(0), WriteCoverage(model, windows)
        with model.guessing():
            databases = prepare()  # the guesses determine which scripts the model can follow
            scripts = [op for ops, _ in databases for op in ops if op.is_scripted and not op.known]
            if not scripts:
                break
            unexplained = _replay_databases(model, databases, coverage, executed)
        if unexplained is None:
            return coverage
        if unexplained.ret > explained_until:
            explained_until = unexplained.ret
            earlier = sorted(op.call for op in scripts if op.call < unexplained.ret)
            suspects = earlier[::-1][:MAX_UNANSWERED_SCRIPTS]
            untried = [
                executed.symmetric_difference(changed)
                for count in range(1, len(suspects) + 1)
                for changed in combinations(suspects, count)
            ]
    return None


def _replay_databases(
    model: ServerModel,
    databases: Databases,
    coverage: WriteCoverage,
    executed: Container[int] | None = None,
) -> AppOperation | None:
    """Replay each database and add its writes to `coverage`.

    Returns the first operation that the replay cannot explain, or None if it explains every reply.
    For `executed`, see `Replay.run`.
    """
    for operations, unknown in databases:
        replay = TrackingReplay(model, model.keyspace(unknown))
        # One unexplained reply refutes a guess about unanswered scripts, so stop there.
        replay.run(operations, OPEN if executed is None else OPEN - 1, executed or ())
        if failed := [*replay.unexplained, *replay.bound, *replay.miscounts]:
            return failed[0]
        coverage.add(operations, replay)
    return None


def _count_unchecked_at_risk(coverage: WriteCoverage) -> int:
    """Return the number of unchecked writes that a fault could have lost."""
    return sum(each.writes for each in coverage.unchecked() if each.at_risk)
