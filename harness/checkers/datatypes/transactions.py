"""The levels of isolation that the transactions of a run had."""

from __future__ import annotations

from harness.checkers.isolation.checker import NO_COMMIT, Levels
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded

STRONGEST = "strict-serializable"


class StrongestLevel:
    """Measures the strongest level of isolation that held on the primary. It is not judged: that
    transactions are linearizable, which says as much as the strongest level, is another claim.
    Values are [group, steps], see `harness.checkers.isolation`."""

    def check(self, recorded: Recorded, /) -> Verdict:
        levels = Levels(recorded.primary_pairs, grouped=True)
        if not levels.committed:
            return Verdict(valid=UNKNOWN, judged=False, why=NO_COMMIT)
        limits = levels.limits()
        evidence = {**limits._asdict(), "anomalies": levels.anomalies}
        if limits.holds == [STRONGEST]:
            return Verdict(
                valid=True,
                judged=False,
                why=f"the transactions satisfy {STRONGEST}",
                evidence=evidence,
            )
        why = levels.named(STRONGEST).why
        told = limits.told(STRONGEST)
        return Verdict(valid=False, judged=False, why=f"{told}; {why}", evidence=evidence)
