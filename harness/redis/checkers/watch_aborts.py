"""Checks that WATCH aborts a transaction only if a watched key was modified."""

from collections.abc import Hashable, Iterator, Mapping, Sequence

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import Excuse, exempt, with_exemptions
from harness.history.values.keyed_values import key_of
from harness.violations import TYPES
from harness.wording.sentences import format_count

NEEDLESS_ABORT = TYPES["needless-abort"]


class JustifiedAborts:
    """Checks that EXEC succeeds unless a watched key was modified.

    Values are [group, steps], and a transaction watches the keys that it reads. After the first
    fault or failover, an abort without a write proves nothing and is only counted, because a role
    change or a reload of the data also aborts watched transactions.
    """

    def __init__(self, error: str) -> None:
        """Create the checker.

        Args:
            error: The recorded error of a transaction that WATCH aborted.
        """
        self._error = error

    def check(self, recorded: Recorded, /) -> Verdict:
        first_fault_time = min(_fault_and_failover_times(recorded), default=None)
        aborted, later = list[Pair](), list[Pair]()
        writes: dict[tuple[Hashable, Hashable], list[Pair]] = {}
        for p in recorded.pairs:
            if p.type != "fail":
                for key in _accessed_keys(p, reads=False):
                    writes.setdefault(key, []).append(p)
            elif p.done is not None and p.done.error == self._error:
                is_early = first_fault_time is None or p.done.time < first_fault_time
                (aborted if is_early else later).append(p)
        justified = sum(_is_justified(p, writes) for p in later)
        exemptions = exempt(Excuse.AFTER_FAULT, "held", justified, "abort")
        exemptions += exempt(Excuse.AFTER_FAULT, "unchecked", len(later) - justified, "abort")
        findings = Findings(recorded)
        for p in aborted:
            if not _is_justified(p, writes):
                rows = [(p, "WATCH, then an EXEC that was aborted")]
                findings.report(NEEDLESS_ABORT, rows, key=key_of(p.invoke), wrong=p)
        evidence = {"aborted": len(aborted)}
        if findings:
            return findings.verdict(evidence)
        if not aborted:
            why = with_exemptions(
                "WATCH aborted no transaction before the first fault, so there was no abort to "
                "check",
                exemptions,
            )
            return Verdict(
                valid=UNKNOWN, judged=False, why=why, evidence=evidence, exemptions=exemptions
            )
        why = (
            f"WATCH aborted {format_count(len(aborted), 'transaction')}, and each "
            "abort was justified "
            "by a write to a watched key"
        )
        why = with_exemptions(why, exemptions)
        return Verdict(valid=True, why=why, evidence=evidence, exemptions=exemptions)


def _is_justified(abort: Pair, writes: Mapping[tuple[Hashable, Hashable], list[Pair]]) -> bool:
    """Return whether a write to a watched key may have caused an abort."""
    keys = _accessed_keys(abort, reads=True)
    return any(_may_have_caused_abort(abort, w) for key in keys for w in writes.get(key, ()))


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
