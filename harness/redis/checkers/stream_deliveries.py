"""Judges which consumer each entry of a stream is pending for, at any time.

An entry that a consumer got is pending for it, until another one claims it or somebody acknowledges
it. Clients do one of these after the other to an entry, so what a question about it may be answered
follows from what had been answered before, and from what was under way.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import pairwise
from typing import Any, NamedTuple

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES, ViolationType

AGAIN = TYPES["entry-pending-again"]
GONE = TYPES["entry-not-pending"]
ELSEWHERE = TYPES["entry-wrong-consumer"]
TIMES = TYPES["entry-wrong-delivery-count"]
REFUSED = TYPES["claim-refused"]


class _Change(NamedTuple):
    """What made an entry pending for a `consumer`, or for nobody. `times`: how often it had been
    delivered then."""

    pair: Pair
    consumer: str | None
    times: int
    what: str


class PendingEntries:
    """Checks `pop` of an entry, `claim`, completed with [entry, consumer, whether it was pending],
    `ack`, and the answers of `look`, [entry, consumer or None, deliveries], and of `kept`, see
    `KeptElements`."""

    def __init__(self, holder: Callable[[str], str | None]) -> None:
        """`holder`: returns for whom an entry is pending after a pop of a certain way, or None."""
        self._holder = holder

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        entries = self._entries(recorded)
        claimed = 0
        for (_, entry), pairs in entries.items():
            changes = self._changes(pairs)
            claimed += any(change.pair.invoke.f == "claim" for change in changes)
            in_turn = all(a.pair.type == "ok" and a.pair.done is not None
                          and a.pair.done.index < b.pair.invoke.index
                          for a, b in pairwise(changes))  # fmt: skip
            if in_turn and changes:
                for pair in pairs:
                    _check(entry, pair, changes, findings)
        evidence: dict[str, Any] = {"entries": len(entries), "claimed": claimed}
        if findings:
            return findings.verdict(evidence)
        if not claimed:
            why = (
                "no consumer claimed a stream entry from another consumer, so ownership changes "
                "were not tested"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"{counted(len(entries), 'stream entry was', 'stream entries were')} pending for the "
            f"correct consumer, including {claimed:,} that one consumer had claimed from another"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _entries(recorded: Recorded) -> dict[tuple[Hashable, Any], list[Pair]]:
        """Return the operations on each entry that one client was told to have got."""
        found: dict[tuple[Hashable, Any], list[Pair]] = {}
        kept: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            key, value = p.value
            if p.invoke.f == "pop" and p.type == "ok" and value is not None:
                found.setdefault((key, value), []).append(p)
            elif p.invoke.f == "kept" and p.type == "ok":
                kept.setdefault(key, []).append(p)
        found = {entry: pops for entry, pops in found.items() if len(pops) == 1}
        for p in recorded.primary_pairs:
            if p.invoke.f in ("ack", "claim", "look") and p.type != "fail":
                key, value = p.value
                its = found.get((key, value[0] if isinstance(value, list) else value))
                if its is not None:
                    its.append(p)
        for (key, _), its in found.items():
            its += kept.get(key, [])
        return found

    def _changes(self, pairs: list[Pair]) -> list[_Change]:
        changes: list[_Change] = []
        times = 1
        for p in sorted(pairs, key=lambda p: p.invoke.index):
            if p.invoke.f == "pop":
                consumer = self._holder(p.invoke.how or "")
                what = "received it" if consumer else "received it with NOACK"
                changes.append(_Change(p, consumer, times, what))
            elif p.invoke.f == "claim":
                times += 1
                consumer = p.invoke.value[1][1]
                changes.append(_Change(p, consumer, times, f"claimed it for {consumer}"))
            elif p.invoke.f == "ack":
                changes.append(_Change(p, None, times, "acknowledged it"))
        return changes


def _check(entry: Any, pair: Pair, changes: list[_Change], findings: Findings) -> None:
    """Report an answer about an entry that does not follow from its changes."""
    if pair.type != "ok" or pair.done is None or pair.invoke.f in ("pop", "ack"):
        return
    if pair.invoke.f == "claim":
        if not pair.value[1][2]:
            _report(findings, REFUSED, entry, pair, changes, None)
        return
    times = None
    if pair.invoke.f == "look":
        _, consumer, times = pair.value[1]
    else:
        consumer = next((who for who, entries in pair.value[1] if entry in entries), None)
    # What the last change before it made, or one that was under way.
    before = [i for i, change in enumerate(changes)
              if change.pair.type == "ok" and change.pair.done is not None
              and change.pair.done.index < pair.invoke.index]  # fmt: skip
    if not before:
        return
    possible = [c for c in changes[before[-1] :] if c.pair.invoke.index < pair.done.index]
    holders = {change.consumer for change in possible}
    if consumer not in holders:
        kind = GONE if consumer is None else AGAIN if holders == {None} else ELSEWHERE
        _report(findings, kind, entry, pair, possible, consumer)
    elif times is not None and consumer is not None and not any(
        change.consumer == consumer and change.times == times for change in possible
    ):  # fmt: skip
        expected = possible[-1].times
        _report(findings, TIMES, entry, pair, possible, consumer, times=times, expected=expected)


def _report(
    findings: Findings,
    type: ViolationType,
    entry: Any,
    pair: Pair,
    changes: list[_Change],
    consumer: str | None,
    **fields: Any,
) -> None:
    """`consumer`: for whom the entry was pending, according to the reply of `pair`."""
    last = changes[0] if pair.invoke.f != "claim" else next(
        change for change in reversed(changes) if change.pair.invoke.index < pair.invoke.index
    )  # fmt: skip
    reply = "it was not pending" if consumer is None else f"it was pending for {consumer}"
    reply += f", delivered {fields['times']} times" if "times" in fields else ""
    rows = [(change.pair, change.what) for change in changes if change.pair is not pair]
    findings.report(
        type, [*rows, (pair, reply)], key=pair.invoke.value[0], value=entry, first=last.pair,
        wrong=pair, change=last.what, consumer=consumer, **fields,
    )  # fmt: skip
