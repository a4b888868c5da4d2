"""Whether a database serves again in time when nothing disturbs it any more."""

from __future__ import annotations

from typing import Final

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Settled
from harness.history.recorded import Recorded

USUAL_S: Final = 60.0
STALLED_SHARE: Final = 0.1  # of the bound: if the harness itself was stalled for longer, who knows


class Recovers:
    """The claim that within `most_s` after healing every shard takes writes, and every replica
    follows its primary. None: within a minute, or as long as the servers' own settings need."""

    def __init__(self, most_s: float | None) -> None:
        self._given_s = most_s

    def check(self, recorded: Recorded, /) -> Verdict:
        found = recorded.events.of(Settled)
        if not found:
            return Verdict(valid=UNKNOWN, why="the run ended before recovery could be checked")
        event, seen = found[-1], found[-1].what
        most_s = self._given_s or max(USUAL_S, seen.usual_ms / 1000)
        evidence = {"ms": seen.ms, "waited_ms": seen.waited_ms, "stalled_ms": seen.stalled_ms}
        if event.error is None and seen.ms is not None and seen.ms <= most_s * 1000:
            why = (
                "every shard accepted writes and every replica followed its primary "
                f"{seen.ms / 1000:.3f} s after the faults were healed"
            )
            return Verdict(valid=True, why=why, evidence=evidence)
        if seen.stalled_ms > most_s * 1000 * STALLED_SHARE:
            why = (
                "the machine was too busy to measure recovery: the harness stalled for "
                f"{seen.stalled_ms / 1000:.1f} s"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if seen.unfinished:
            why = (
                "the harness could not finish a change that it had begun, such as a slot "
                f"migration, so recovery was not checked: {event.error}"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        what = event.error or f"recovery took {(seen.ms or 0) / 1000:.1f} s"
        if event.error is not None and seen.waited_ms < most_s * 1000:
            return Verdict(
                valid=UNKNOWN,
                why=(
                    "it is unknown whether the database would have recovered in time, because the "
                    f"harness stopped waiting for recovery before the time limit: {what}"
                ),
                evidence=evidence,
            )
        why = (
            f"the database did not recover within {most_s:g} s after the faults were healed: {what}"
        )
        return Verdict(valid=False, why=why, evidence=evidence)
