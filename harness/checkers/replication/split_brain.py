"""One primary at a time."""

from __future__ import annotations

from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.events import RivalsSeen
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES

TWO = TYPES["split-brain"]


class OnePrimary:
    """The claim that a primary answers no read that is sent after its successor has answered one.
    See `harness.redis.probes.stale_primary`."""

    def check(self, recorded: Recorded, /) -> Verdict:
        seen = [event.what for event in recorded.events.of(RivalsSeen)]
        findings = Findings(recorded)
        for each in seen:
            for rival in each.served:
                findings.report(TWO, nodes=[rival.old, rival.new], time=rival.time, rival=rival)
            findings.count(TWO, each.count - len(each.served))
        asked = sum(each.asked for each in seen)
        if findings:
            return findings.verdict({"takeovers": asked})
        why = (
            f"no split brain in {counted(asked, 'failover')}: the old primary served no read once "
            "its successor was serving"
        )
        return Verdict(valid=True, why=why, evidence={"takeovers": asked})
