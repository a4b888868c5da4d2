"""Checks grow-only sets for lost, stale, duplicated and unexpected elements."""

from collections import Counter
from collections.abc import Collection, Hashable, Iterator
from typing import Any

from msgspec.structs import replace

from harness.checkers.findings import (
    Findings,
)
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import (
    ANOMALY,
    Excuse,
    Exemption,
    exempt,
    exempt_lost_elements,
    with_exemptions,
)
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import elements_of, key_of, membership_of, number_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

ELEMENT_LOST = TYPES["element-lost"]
OBSERVED_ELEMENT_LOST = TYPES["observed-element-lost"]
STALE_READ = TYPES["element-stale-read"]
OBSERVED_ELEMENT_STALE_READ = TYPES["observed-element-stale-read"]
ELEMENT_DUPLICATED = TYPES["element-duplicated"]
ALREADY_MEMBER = TYPES["element-already-member"]
FAILED_ADD_VISIBLE = TYPES["failed-add-visible"]
ELEMENT_NEVER_ADDED = TYPES["element-never-added"]
VIOLATION_TYPES = frozenset(
    {
        ELEMENT_LOST,
        OBSERVED_ELEMENT_LOST,
        STALE_READ,
        OBSERVED_ELEMENT_STALE_READ,
        ELEMENT_DUPLICATED,
        ALREADY_MEMBER,
        FAILED_ADD_VISIBLE,
        ELEMENT_NEVER_ADDED,
    }
)
# Violation types for elements that were read, but whose add was not acknowledged.
UNACKNOWLEDGED_ELEMENT_TYPES = frozenset({OBSERVED_ELEMENT_LOST, OBSERVED_ELEMENT_STALE_READ})
# Violation types for elements that the final read lacks.
LOST_ELEMENT_TYPES = frozenset({ELEMENT_LOST, OBSERVED_ELEMENT_LOST})


class SetAccounting:
    """Checks `add`, `read` and `contains` operations on independent sets.

    An `add` inserts a unique element, and completes with the element or with (element, whether it
    was new). It must find the element absent. A `read` returns all members.

    An element must appear exactly once in every read invoked after its add was acknowledged, or
    after another read returned it. It must not appear if its add failed, or in a read that returned
    before its add was invoked.

    Args:
        noun: A prefix for elements in messages.
        without: Kinds of violation to ignore, because another check covers them.
        judged: Whether violations make the run invalid.
    """

    def __init__(
        self, noun: str = "", *, without: Collection[str] = (), judged: bool = True
    ) -> None:
        self._noun = noun
        self._ignored_kinds = without
        self._judged = judged

    def check(self, recorded: Recorded, /) -> Verdict:
        final = recorded.final_values
        findings = Findings(recorded, self._ignored_kinds)
        adds: dict[Hashable, dict[int, Pair]] = {}
        reads: dict[Hashable, list[Pair]] = {}
        lookups: list[Pair] = []
        acknowledged = attempts = 0
        for p in recorded.primary_pairs:
            if p.invoke.f == "add":
                attempts += 1
                key: Hashable = key_of(p.invoke)
                element = number_of(p.invoke)
                adds.setdefault(key, {})[element] = p
                acknowledged += p.type == "ok"
                if p.done is not None and p.type == "ok" and p.done.value[1:] == [[element, False]]:
                    rows = [(p, f"add {element}")]
                    findings.report(
                        ALREADY_MEMBER, rows, key=key, value=element, wrong=p, label=self._noun
                    )
            elif p.invoke.f == "read" and p.type == "ok":
                reads.setdefault(key_of(p.invoke), []).append(p)
            elif p.invoke.f == "contains" and p.done is not None and p.type == "ok":
                lookups.append(p)
        for p in lookups:
            _check_contains(p, adds, final, findings, self._noun)
        for key in dict.fromkeys([*adds, *reads]):
            key_history = _SetHistory(
                key, adds.get(key, {}), reads.get(key, []), findings, self._noun
            )
            key_history.check_members()
            key_history.check_absences(None if final is None else final.get(key))
        unread = [
            key
            for key, key_adds in adds.items()
            if final is not None
            and key not in final
            and any(p.type != "fail" for p in key_adds.values())
        ]
        evidence: dict[str, Any] = {
            "attempts": attempts,
            "acknowledged": acknowledged,
            "recovered": sum(
                element in adds[key] and adds[key][element].type == "info"
                for key in adds
                for element in (final or {}).get(key, ())
            ),
            "lost": findings.counts[ELEMENT_LOST],
            "unread_keys": len(unread),
        }
        if findings:
            verdict = findings.verdict(
                evidence, f"in {format_count(acknowledged, 'acknowledged add')}, "
            )
            return replace(verdict, judged=self._judged)
        if final is None:
            why = "the run has no final reads, so it is unknown whether elements were lost"
            return self._unknown_verdict(why, evidence, Reason.NO_FINAL_READS)
        if unread:
            return self._unknown_verdict(
                f"no final read succeeded for {format_count(len(unread), 'key')}, so it is unknown "
                "whether elements were lost",
                evidence,
                Reason.NO_FINAL_READS,
            )
        if not acknowledged:
            why = "no add was acknowledged, so there was nothing to check"
            return self._unknown_verdict(why, evidence, Reason.TOO_FEW_OPERATIONS)
        why = self._why_valid(acknowledged, format_count(sum(map(len, reads.values())), "read"))
        exemptions = self._exemptions(findings.ignored)
        return Verdict(
            valid=True,
            judged=self._judged,
            why=with_exemptions(why, exemptions),
            evidence=evidence,
            exemptions=exemptions,
        )

    def _exemptions(self, ignored: Counter[str]) -> tuple[Exemption, ...]:
        """Describe the ignored violations that the run's options keep out of this check."""
        if self._ignored_kinds == LOST_ELEMENT_TYPES:
            return exempt_lost_elements(ignored[ELEMENT_LOST.kind], ignored.total())
        if self._ignored_kinds == UNACKNOWLEDGED_ELEMENT_TYPES:
            return exempt(Excuse.WRITE_CONCERN, "violated", ignored.total(), ANOMALY)
        return ()

    def _why_valid(self, acknowledged: int, reads: str) -> str:
        if ELEMENT_LOST not in self._ignored_kinds:
            return (
                f"all {acknowledged:,} acknowledged elements are present exactly once, and none "
                f"was missing from a later read ({reads} checked)"
            )
        if OBSERVED_ELEMENT_LOST not in self._ignored_kinds:
            return f"in {reads}, no unacknowledged element was read and later lost"
        return f"{reads} returned no duplicate element and no element that was never added"

    def _unknown_verdict(self, why: str, evidence: dict[str, Any], reason: Reason) -> Verdict:
        return Verdict(
            valid=UNKNOWN, judged=self._judged, why=why, evidence=evidence, reasons=(reason,)
        )


def _check_contains(
    p: Pair,
    adds: dict[Hashable, dict[int, Pair]],
    final: dict[Hashable, Any] | None,
    findings: Findings,
    noun: str,
) -> None:
    """Report a `contains` that missed an element whose add was already acknowledged.

    If the final read lacks the element too, it is reported as lost instead.
    """
    assert p.done is not None
    key, (element, present) = key_of(p.done), membership_of(p.done)
    add = adds.get(key, {}).get(element)
    if present or add is None or add.type != "ok" or add.done is None:
        return
    lost = final is not None and key in final and element not in final[key]
    if add.done.index < p.invoke.index and not lost:
        rows = [(add, f"{noun or 'add '}{element}"), (p, f"{noun}{element} is absent")]
        findings.report(STALE_READ, rows, key=key, value=element, first=add, wrong=p, label=noun)


class _SetHistory:
    """The operations of one set. `adds` is keyed by element; `reads` is in invocation order."""

    def __init__(
        self,
        key: Hashable,
        adds: dict[int, Pair],
        reads: list[Pair],
        findings: Findings,
        noun: str,
    ) -> None:
        self._key = key
        self._adds = adds
        self._reads = reads
        self._findings = findings
        self._noun = noun
        self._reported: set[int] = set()

    def check_members(self) -> None:
        """Report elements that a read must not contain."""
        for read in self._reads:
            assert read.done is not None
            members = elements_of(read.done)
            unique = set(members)
            if len(unique) != len(members):
                for element, times in Counter(members).items():
                    if times > 1 and element not in self._reported:
                        self._report_unexpected_element(
                            ELEMENT_DUPLICATED, element, read, times=times
                        )
            for element in unique if not unique <= self._reported else ():
                add = self._adds.get(element)
                if element in self._reported:
                    continue
                if add is None or add.invoke.index > read.done.index:
                    self._report_unexpected_element(ELEMENT_NEVER_ADDED, element, read)
                elif add.type == "fail":
                    self._report_unexpected_element(FAILED_ADD_VISIBLE, element, read)

    def _report_unexpected_element(
        self, type: ViolationType, element: int, read: Pair, **fields: Any
    ) -> None:
        self._reported.add(element)
        rows = [*self._add_rows(element), (read, self._describe_read(read, "with", element))]
        self._findings.report(
            type,
            rows,
            key=self._key,
            value=element,
            first=self._adds.get(element),
            wrong=read,
            label=self._noun,
            **fields,
        )

    def check_absences(self, final: list[int] | None) -> None:
        """Report the elements that are missing from a read, each once."""
        final_members = None if final is None else set(final)
        for read, missing, seen_by in self._incomplete_reads():
            assert read.done is not None
            for element in missing:
                self._reported.add(element)
                add, seen = self._adds.get(element), seen_by.get(element)
                # A read that overlaps this one does not prove that the element was present before
                # it, so look for an earlier read.
                if seen is not None and not _precedes(seen, read):
                    seen = self._last_read_with(element, read)
                known = add is not None and add.type == "ok"
                lost = final_members is not None and element not in final_members
                kind = (
                    (ELEMENT_LOST if known else OBSERVED_ELEMENT_LOST)
                    if lost
                    else (STALE_READ if known else OBSERVED_ELEMENT_STALE_READ)
                )
                self._findings.report(
                    kind,
                    [
                        *self._add_rows(element),
                        *(
                            []
                            if seen is None
                            else [(seen, self._describe_read(seen, "with", element))]
                        ),
                        (read, self._describe_read(read, "without", element)),
                    ],
                    key=self._key,
                    value=element,
                    first=add if add and known and (lost or _precedes(add, read)) else seen,
                    wrong=read,
                    label=self._noun,
                    is_last=read is self._reads[-1],
                )

    def _incomplete_reads(self) -> Iterator[tuple[Pair, list[int], dict[int, Pair]]]:
        """Yield (read, missing elements, last read of each element) for incomplete reads.

        Elements that were already reported are left out.
        """
        # Sweep the history in order. Event 0 is an acknowledged add, 1 the invocation of a read,
        # and 2 its completion. A read must contain what was required when it was invoked.
        events: list[tuple[int, int, Pair]] = []
        for add in self._adds.values():
            if add.type == "ok" and add.done is not None:
                events.append((add.done.index, 0, add))
        for read in self._reads:
            assert read.done is not None
            events += [(read.invoke.index, 1, read), (read.done.index, 2, read)]
        required: set[int] = set()
        required_at_call: dict[int, set[int]] = {}
        seen_by: dict[int, Pair] = {}
        for _, event_kind, p in sorted(events, key=lambda event: event[0]):
            assert p.done is not None
            if event_kind == 0:
                required.add(number_of(p.invoke))
            elif event_kind == 1:
                required_at_call[p.invoke.index] = set(required)
            else:
                members = set(elements_of(p.done))
                missing = required_at_call.pop(p.invoke.index) - members - self._reported
                if missing:
                    yield p, sorted(missing), seen_by
                for element in members - required:
                    if element in self._adds and self._adds[element].type != "fail":
                        required.add(element)
                for element in members:
                    seen_by[element] = p

    def _last_read_with(self, element: int, before: Pair) -> Pair | None:
        """Return the last read that returned an element before another read was invoked."""
        earlier = (read for read in reversed(self._reads) if _precedes(read, before))
        return next((read for read in earlier if element in elements_of(read)), None)

    def _add_rows(self, element: int) -> list[tuple[Pair, str]]:
        add = self._adds.get(element)
        return [] if add is None else [(add, f"{self._noun or 'add '}{element}")]

    def _describe_read(self, read: Pair, how: str, element: int) -> str:
        assert read.done is not None
        count = format_count(len(elements_of(read.done)), "element")
        return f"read {count} {how} {self._noun}{element}"


def _precedes(a: Pair, b: Pair) -> bool:
    return a.done is not None and a.done.index < b.invoke.index
