"""What replicas have answered an application.

A replica may be as late as it likes, and after a failover it may show what the next primary never
had. So its reads have no place in the order of the others. But it can only show a value that the
application had sent to that key before, in a command that was not refused.

Rejected: to look for the state of the primary that a read shows. With writes that overlap, or are
lost, the states are too many, and a wrong guess would accuse a right server.
"""

from __future__ import annotations

from typing import Final

from harness.application.checking.formatting import connection, told
from harness.application.checking.model import ServerModel
from harness.checkers.claims.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.application_events import TrafficSeen
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES

INVENTED: Final = TYPES["application-value-never-written"]


class _Given:
    """From which position of a history on keys may hold which values, in any database: keys move
    between these."""

    def __init__(self, recorded: Recorded, model: ServerModel) -> None:
        self._values: dict[tuple[bytes | None, str], int] = {}
        self._anything: dict[bytes | None, int] = {}  # None: of all keys
        if not all(event.what.empty for event in recorded.events.of(TrafficSeen)):
            self._anything[None] = 0
        for p in recorded.pairs:
            if p.type == "fail" or p.invoke.f == "read":
                continue
            for key, values in model.given(p.invoke.f, p.invoke.value[1][0]):
                if values is None:
                    self._anything.setdefault(key, p.invoke.index)
                for value in values or ():
                    self._values.setdefault((key, value), p.invoke.index)

    def is_open(self, key: bytes, position: int) -> bool:
        """Return whether a key may have held anything before a position."""
        return min(self._anything.get(key, OPEN), self._anything.get(None, OPEN)) < position

    def has(self, key: bytes, value: str, position: int) -> bool:
        return self._values.get((key, value), OPEN) < position


class ValuesOfReplicas:
    """The claim that replicas return no value but those that were written to the key before."""

    def __init__(self, model: ServerModel) -> None:
        self._model = model

    def check(self, recorded: Recorded, /) -> Verdict:
        reads = [p for p in recorded.pairs if p.type == "ok" and not recorded.on_primary(p)]
        if not reads:
            return Verdict(
                valid=True, why="the application did not read from replicas", judged=False
            )
        given, findings = _Given(recorded, self._model), Findings(recorded)
        judged = sum(self._judged(read, given, findings) for read in reads)
        evidence = {"reads": len(reads), "judged": judged}
        if findings:
            return findings.verdict(evidence)
        why = (
            f"{counted(len(reads), 'replica read')} returned only values that had been written to "
            "their keys; staleness is not checked"
        )
        if not judged:
            why = (
                f"{counted(len(reads), 'replica read')} returned no value that this check can "
                "compare with a recorded write"
            )
        elif judged < len(reads):
            why += f"; {judged:,} of them could be compared with recorded writes"
        return Verdict(valid=True, why=why, evidence=evidence, judged=judged > 0)

    def _judged(self, read: Pair, given: _Given, findings: Findings) -> bool:
        """Judge a read; return whether it showed anything to judge."""
        assert read.done is not None
        words, seen = read.value[1][:2]
        position, judged = read.done.index, False
        for key, value in self._model.shown(words, seen):
            if given.is_open(key, position):
                continue
            judged = True
            if not given.has(key, value, position):
                findings.report(
                    INVENTED, [(read, f"{told(read)}: {value}")], wrong=read, value=value,
                    command=told(read), connection=connection(read),
                )  # fmt: skip
                break
        return judged
