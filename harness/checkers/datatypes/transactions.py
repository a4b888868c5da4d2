"""Checks and measures the isolation level of a run's transactions."""

from collections.abc import Hashable
from typing import Any

from harness.checkers.isolation.checker import NO_COMMIT_REASON, Levels
from harness.checkers.isolation.levels import implied_levels
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason

STRONGEST_LEVEL = "strict-serializable"
# The levels that databases commonly offer, the weakest first.
COMMON_LEVELS = ("read-committed", "snapshot-isolation", "serializable", STRONGEST_LEVEL)


def grouped_steps(pair: Pair) -> list[tuple[str, Hashable, Any]]:
    """Return the micro-operations of a transaction, with keys of the form `group/key`."""
    group, steps = pair.value
    return [(kind, f"{group}/{key}", value) for kind, key, value in steps]


class ClaimedLevel:
    """Checks that the transactions on the primary satisfy an isolation level."""

    def __init__(self, level: str) -> None:
        self._level = level

    def check(self, recorded: Recorded, /) -> Verdict:
        return Levels(recorded.primary_pairs, grouped=True).verdict(self._level)


class StrongestLevel:
    """Measures the strongest isolation level that held on the primary.

    This does not decide the verdict: the check `linearizable` or `consistency` requires the
    claimed level. Each operation's value is [group, micro-operations], where a group is an
    independent set of keys; see `harness.checkers.isolation`.

    Args:
        claimed: The claimed level. The reported anomaly separates it from the next common level.
    """

    def __init__(self, claimed: str = STRONGEST_LEVEL) -> None:
        self._stronger = [each for each in COMMON_LEVELS if each not in implied_levels(claimed)]

    def check(self, recorded: Recorded, /) -> Verdict:
        levels = Levels(recorded.primary_pairs, grouped=True)
        if not levels.committed:
            return Verdict(
                valid=UNKNOWN,
                judged=False,
                why=NO_COMMIT_REASON,
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        limits = levels.find_level_bounds()
        evidence = {**limits._asdict(), "anomalies": levels.anomalies}
        if limits.holds == [STRONGEST_LEVEL]:
            return Verdict(
                valid=True,
                judged=False,
                why=f"the transactions satisfy {STRONGEST_LEVEL}",
                evidence=evidence,
            )
        violated = (each for each in self._stronger if {*limits.broken} & {*implied_levels(each)})
        level = next(violated, STRONGEST_LEVEL)
        why = levels.check_and_name(level).why
        description = limits.describe(level)
        return Verdict(valid=False, judged=False, why=f"{description}; {why}", evidence=evidence)
