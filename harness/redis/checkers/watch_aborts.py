"""Checks that WATCH aborts a transaction only if a watched key was modified."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.keyed_values import key_of
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import format_count
from harness.violations import TYPES

NEEDLESS_ABORT = TYPES["needless-abort"]


class JustifiedAborts:
    """Checks that EXEC succeeds unless a watched key was modified.

    Values are [group, steps], and a transaction watches the keys that it reads. Aborts are checked
    only until the first fault or failover, because a role change or a reload of the data also
    aborts watched transactions.
    """

    def __init__(self, error: str) -> None:
        """Create the checker.

        Args:
            error: The recorded error of a transaction that WATCH aborted.
        """
        self._error = error

    def check(self, recorded: Recorded, /) -> Verdict:
        first_fault_time = min(_fault_and_failover_times(recorded), default=None)
        aborted, writes = [], dict[tuple[Hashable, Hashable], list[Pair]]()
        for p in recorded.pairs:
            if p.type != "fail":
                for key in _accessed_keys(p, reads=False):
                    writes.setdefault(key, []).append(p)
            elif (
                p.done is not None
                and p.done.error == self._error
                and (first_fault_time is None or p.done.time < first_fault_time)
            ):
                aborted.append(p)
        findings = Findings(recorded)
        for p in aborted:
            keys = _accessed_keys(p, reads=True)
            if not any(
                _may_have_caused_abort(p, write) for key in keys for write in writes.get(key, ())
            ):
                rows = [(p, "WATCH, then an EXEC that was aborted")]
                findings.report(NEEDLESS_ABORT, rows, key=key_of(p.invoke), wrong=p)
        evidence = {"aborted": len(aborted)}
        if findings:
            return findings.verdict(evidence)
        if not aborted:
            why = (
                "WATCH aborted no transaction before the first fault, so there was no abort to "
                "check (later aborts are not checked, because a fault can cause them)"
            )
            return Verdict(valid=UNKNOWN, judged=False, why=why, evidence=evidence)
        why = (
            f"WATCH aborted {format_count(len(aborted), 'transaction')}, and each "
            "abort was justified "
            "by a write to a watched key"
        )
        return Verdict(valid=True, why=why, evidence=evidence)


def _fault_and_failover_times(recorded: Recorded) -> Iterator[int]:
    """Yield the start times of faults, and the times at which a shard lost a primary."""
    yield from (fault.began for fault in Faults.of(recorded, with_skipped=True))
    routes = Primaries.of(recorded).routes
    yield from (each.until for each in routes if each.node is not None and each.until != OPEN)


def _accessed_keys(p: Pair, *, reads: bool) -> Sequence[tuple[Hashable, Hashable]]:
    """Return (group, key) for the keys that a transaction reads or, without `reads`, writes."""
    group, steps = p.invoke.value
    return [(group, k) for action, k, _ in steps or () if (action == "r") is reads]


def _may_have_caused_abort(aborted: Pair, write: Pair) -> bool:
    """Return whether a write may have taken effect while the keys were watched."""
    assert aborted.done is not None
    indeterminate = write.type == "info" or write.done is None
    return write.invoke.index < aborted.done.index and (
        indeterminate or write.done.index > aborted.invoke.index  # type: ignore[union-attr]
    )
