"""Alarms of damaged data that no fault of the run explains."""

from __future__ import annotations

from collections.abc import Container

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import Alarm
from harness.history.recorded import Recorded
from harness.violations import TYPES

DAMAGE = TYPES["unexplained-corruption"]
UNNOTICED = TYPES["undetected-corruption"]


class UnexplainedDamage:
    """The claim that no process finds its data damaged unless a fault acted on disks, and that each
    whose data a fault has damaged says so.

    `of_disks`: the kinds of fault that do.
    """

    def __init__(self, of_disks: Container[str]) -> None:
        self._of_disks = of_disks

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        for began, healed in recorded.events.faults():
            if healed is not None and healed.what.effect.get("noticed") is False:
                process, file = began.what.did["process"], began.what.did["file"]
                findings.report(UNNOTICED, nodes=[process], time=healed.time, file=file)
        if findings:
            return findings.verdict({})
        alarms = [event for event in recorded.events.of(Alarm) if event.what.damage]
        if not alarms:
            why = "no server process reported corrupt data"
            return Verdict(valid=True, judged=False, why=why)
        explained = sorted(
            {
                began.what.fault
                for began, _ in recorded.events.faults()
                if began.happened and began.what.fault in self._of_disks
            }
        )
        if explained:
            why = (
                "a server process reported corrupt data, which the injected faults "
                f"({', '.join(explained)}) may explain, so this does not count as a violation"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why)
        for event in alarms:
            alarm = event.what
            findings.report(DAMAGE, nodes=[alarm.process], time=event.time, alarm=alarm.what)
        return findings.verdict({})
