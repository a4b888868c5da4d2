"""Measures the isolation level of a run's transactions."""

from __future__ import annotations

from harness.checkers.isolation.checker import NO_COMMIT_REASON, Levels
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded

STRONGEST_LEVEL = "strict-serializable"


class StrongestLevel:
    """Measures the strongest isolation level that held on the primary.

    This does not decide the verdict: the check `linearizable` already requires the equivalent of
    the strongest level. Each operation's value is [group, micro-operations], where a group is an
    independent set of keys; see `harness.checkers.isolation`.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        levels = Levels(recorded.primary_pairs, grouped=True)
        if not levels.committed:
            return Verdict(valid=UNKNOWN, judged=False, why=NO_COMMIT_REASON)
        limits = levels.find_level_bounds()
        evidence = {**limits._asdict(), "anomalies": levels.anomalies}
        if limits.holds == [STRONGEST_LEVEL]:
            return Verdict(
                valid=True,
                judged=False,
                why=f"the transactions satisfy {STRONGEST_LEVEL}",
                evidence=evidence,
            )
        why = levels.check_and_name(STRONGEST_LEVEL).why
        description = limits.describe(STRONGEST_LEVEL)
        return Verdict(valid=False, judged=False, why=f"{description}; {why}", evidence=evidence)
