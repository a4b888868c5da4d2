"""Checks for split brain: two nodes that serve as the primary at the same time."""

from __future__ import annotations

from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.events import StalePrimaryProbes
from harness.history.recorded import Recorded
from harness.history.sentences import format_count
from harness.violations import TYPES

SPLIT_BRAIN = TYPES["split-brain"]


class NoSplitBrain:
    """Checks that an old primary serves no read sent after its successor has served one.

    See `harness.redis.probes.stale_primary`.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        seen = [event.what for event in recorded.events.of(StalePrimaryProbes)]
        findings = Findings(recorded)
        for each in seen:
            for stale_read in each.served:
                findings.report(
                    SPLIT_BRAIN,
                    nodes=[stale_read.old, stale_read.new],
                    time=stale_read.time,
                    rival=stale_read,
                )
            findings.count(SPLIT_BRAIN, each.count - len(each.served))
        takeovers = sum(each.asked for each in seen)
        if findings:
            return findings.verdict({"takeovers": takeovers})
        why = (
            f"no split brain in {format_count(takeovers, 'failover')}: the old primary "
            "served no read "
            "once its successor was serving"
        )
        return Verdict(valid=True, why=why, evidence={"takeovers": takeovers})
