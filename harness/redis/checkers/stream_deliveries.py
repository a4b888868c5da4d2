"""Checks which consumer each stream entry is pending for throughout a run.

A delivered entry is pending for its consumer until another consumer claims it or it is
acknowledged. Clients make these changes to an entry sequentially. So the possible replies to a
query follow from the last change that completed before it, and from the changes in flight.
"""

from collections.abc import Callable, Hashable
from itertools import pairwise
from typing import Any, NamedTuple

from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import (
    entries_by_consumer,
    entry_claim_of,
    key_of,
    pending_entry_of,
)
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

ENTRY_PENDING_AGAIN = TYPES["entry-pending-again"]
ENTRY_NOT_PENDING = TYPES["entry-not-pending"]
WRONG_CONSUMER = TYPES["entry-wrong-consumer"]
WRONG_DELIVERY_COUNT = TYPES["entry-wrong-delivery-count"]
CLAIM_REFUSED = TYPES["claim-refused"]


class _OwnerChange(NamedTuple):
    """An operation that changed the owner of an entry.

    Attributes:
        pair: The operation.
        consumer: The new owner; None if the entry is no longer pending.
        times: The entry's delivery count afterwards.
        what: A description for messages.
    """

    pair: Pair
    consumer: str | None
    times: int
    what: str


class PendingEntries:
    """Checks the reported owners and delivery counts of pending stream entries.

    The operations are:

    - `pop`, `claim` and `ack` change the owner of an entry. `claim` completes with [entry,
      consumer, whether it was pending].
    - `look` queries one entry, and returns [entry, consumer or None, delivery count].
    - `kept` is the final read of all pending entries; see `HeldElements`.
    """

    def __init__(self, holder: Callable[[str], str | None]) -> None:
        """Create the checker.

        Args:
            holder: Maps a kind of pop to the consumer for which the entry is then pending, or to
                None.
        """
        self._holder = holder

    def check(self, recorded: Recorded, /) -> Verdict:
        findings = Findings(recorded)
        entries = self._operations_by_entry(recorded)
        claimed = 0
        for (_, entry), pairs in entries.items():
            changes = self._owner_changes(pairs)
            claimed += any(change.pair.invoke.f == "claim" for change in changes)
            # If changes overlap or are indeterminate, their order is unknown: skip the entry.
            sequential = all(
                a.pair.type == "ok"
                and a.pair.done is not None
                and a.pair.done.index < b.pair.invoke.index
                for a, b in pairwise(changes)
            )
            if sequential and changes:
                for pair in pairs:
                    _check_reply(entry, pair, changes, findings)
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
            f"{format_count(len(entries), 'stream entry was', 'stream entries were')} "
            "pending for the "
            f"correct consumer, including {claimed:,} that one consumer had claimed from another"
        )
        return Verdict(valid=True, why=why, evidence=evidence)

    @staticmethod
    def _operations_by_entry(recorded: Recorded) -> dict[tuple[Hashable, Any], list[Pair]]:
        """Return the operations on each entry that exactly one successful pop returned."""
        by_entry: dict[tuple[Hashable, Any], list[Pair]] = {}
        final_reads: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            key, value = p.value
            if p.invoke.f == "pop" and p.type == "ok" and value is not None:
                by_entry.setdefault((key, value), []).append(p)
            elif p.invoke.f == "kept" and p.type == "ok":
                final_reads.setdefault(key, []).append(p)
        by_entry = {entry: pops for entry, pops in by_entry.items() if len(pops) == 1}
        for p in recorded.primary_pairs:
            if p.invoke.f in ("ack", "claim", "look") and p.type != "fail":
                key, value = p.value
                entry_ops = by_entry.get((key, value[0] if isinstance(value, list) else value))
                if entry_ops is not None:
                    entry_ops.append(p)
        for (key, _), entry_ops in by_entry.items():
            entry_ops += final_reads.get(key, [])
        return by_entry

    def _owner_changes(self, pairs: list[Pair]) -> list[_OwnerChange]:
        changes: list[_OwnerChange] = []
        delivery_count = 1
        for p in sorted(pairs, key=lambda p: p.invoke.index):
            if p.invoke.f == "pop":
                consumer = self._holder(p.invoke.how or "")
                what = "received it" if consumer else "received it with NOACK"
                changes.append(_OwnerChange(p, consumer, delivery_count, what))
            elif p.invoke.f == "claim":
                delivery_count += 1
                consumer = entry_claim_of(p.invoke).consumer
                changes.append(
                    _OwnerChange(p, consumer, delivery_count, f"claimed it for {consumer}")
                )
            elif p.invoke.f == "ack":
                changes.append(_OwnerChange(p, None, delivery_count, "acknowledged it"))
        return changes


def _check_reply(entry: int, pair: Pair, changes: list[_OwnerChange], findings: Findings) -> None:
    """Report a reply about a stream entry if the entry's changes of owner do not explain it."""
    if pair.type != "ok" or pair.done is None or pair.invoke.f in ("pop", "ack"):
        return
    if pair.invoke.f == "claim":
        if not entry_claim_of(pair).claimed:
            _report_pending_violation(findings, CLAIM_REFUSED, entry, pair, changes, None)
        return
    times = None
    if pair.invoke.f == "look":
        _, consumer, times = pending_entry_of(pair)
    else:
        consumer = next(
            (who for who, entries in entries_by_consumer(pair) if entry in entries), None
        )
    # The reply may reflect the last completed change, or any change in flight.
    before = [
        i
        for i, change in enumerate(changes)
        if change.pair.type == "ok"
        and change.pair.done is not None
        and change.pair.done.index < pair.invoke.index
    ]
    if not before:
        return
    possible = [c for c in changes[before[-1] :] if c.pair.invoke.index < pair.done.index]
    holders = {change.consumer for change in possible}
    if consumer not in holders:
        kind = (
            ENTRY_NOT_PENDING
            if consumer is None
            else ENTRY_PENDING_AGAIN
            if holders == {None}
            else WRONG_CONSUMER
        )
        _report_pending_violation(findings, kind, entry, pair, possible, consumer)
    elif (
        times is not None
        and consumer is not None
        and not any(change.consumer == consumer and change.times == times for change in possible)
    ):
        expected = possible[-1].times
        _report_pending_violation(
            findings,
            WRONG_DELIVERY_COUNT,
            entry,
            pair,
            possible,
            consumer,
            times=times,
            expected=expected,
        )


def _report_pending_violation(
    findings: Findings,
    type: ViolationType,
    entry: int,
    pair: Pair,
    changes: list[_OwnerChange],
    consumer: str | None,
    **fields: Any,
) -> None:
    """Report a violation. `consumer` is the entry's owner according to the reply of `pair`."""
    last = (
        changes[0]
        if pair.invoke.f != "claim"
        else next(
            change for change in reversed(changes) if change.pair.invoke.index < pair.invoke.index
        )
    )
    reply = "it was not pending" if consumer is None else f"it was pending for {consumer}"
    reply += f", delivered {fields['times']} times" if "times" in fields else ""
    rows = [(change.pair, change.what) for change in changes if change.pair is not pair]
    findings.report(
        type,
        [*rows, (pair, reply)],
        key=key_of(pair.invoke),
        value=entry,
        first=last.pair,
        wrong=pair,
        change=last.what,
        consumer=consumer,
        **fields,
    )
