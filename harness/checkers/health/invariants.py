"""Invariants: rules that the processes of a target check about themselves."""

from __future__ import annotations

from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.events import InvariantBroken
from harness.history.recorded import Recorded
from harness.violations import TYPES

BROKEN = TYPES["invariant-broken"]


class Invariants:
    """The claim that no process found an invariant broken. No fault is an excuse: an invariant
    holds whatever fails."""

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        for event in recorded.events.of(InvariantBroken):
            broken = event.what
            findings.report(BROKEN, nodes=[broken.process], time=event.time, invariant=broken.what)
        if findings:
            return findings.verdict({})
        return Verdict(
            valid=True,
            judged=False,
            why="no server process reported a violation of its internal invariants",
        )
