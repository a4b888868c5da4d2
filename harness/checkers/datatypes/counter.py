"""Checks the values of counters against bounds derived from their increments."""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from harness.checkers.durability.acknowledged import with_unconfirmed_violations
from harness.checkers.findings import Findings, at_node, process_of, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import key_of, number_of
from harness.violations import TYPES, ViolationType
from harness.wording.sentences import format_count

INCREMENTS_LOST = TYPES["increments-lost"]
STALE_READ = TYPES["counter-stale-read"]
COUNTER_TOO_HIGH = TYPES["counter-too-high"]
DUPLICATE_SUM = TYPES["counter-duplicate-sum"]
COUNTER_DECREASED = TYPES["counter-decreased"]


@dataclass(frozen=True, slots=True)
class _Observation:
    """A counter value that an operation returned.

    Attributes:
        added: The operation's own increment; 0 for a read.
    """

    pair: Pair
    value: int
    added: int

    def describe(self) -> str:
        verb = f"added {self.added} and got" if self.added else "read"
        assert self.pair.done is not None
        return (
            f"{process_of(self.pair)} {verb} {self.value}{at_node(self.pair)} at "
            f"{seconds(self.pair.done.time)}"
        )

    def row(self) -> tuple[Pair, str]:
        return (
            self.pair,
            f"add {self.added}, sum {self.value}" if self.added else f"read {self.value}",
        )


class _BelowLowerBound(NamedTuple):
    """A counter value below its lower bound.

    Attributes:
        seen: The value and its operation.
        lower_bound: The least value that the operation could have returned.
        higher: A higher value that was returned earlier, if any.
        last_adds: The last increment that each node had acknowledged.
    """

    seen: _Observation
    lower_bound: int
    higher: _Observation | None
    last_adds: Mapping[str | None, Pair]

    def report(self, findings: Findings, key: Hashable, last_sufficient: int) -> None:
        """Report this value as a stale read or as lost increments.

        It is a stale read if an operation that was invoked later reached its own lower bound.

        Args:
            last_sufficient: The index of the last invocation whose value reached its lower bound.
        """
        wrong = self.seen.pair
        assert wrong.done is not None
        type = STALE_READ if last_sufficient > wrong.done.index else INCREMENTS_LOST
        elsewhere = [add for node, add in self.last_adds.items() if node != wrong.done.node]
        if self.higher is not None or not elsewhere:
            _report_violation(findings, type, key, self.seen, self.higher, least=self.lower_bound)
            return
        # The sum does not show which increments it lacks. The likeliest are the increments that
        # another node acknowledged, so the counterexample shows the last of them.
        add = max(elsewhere, key=lambda p: p.invoke.index)
        findings.report(
            type,
            [(add, f"add {_add_amount(add)}"), self.seen.row()],
            key=key,
            first=add,
            wrong=wrong,
            sum=self.seen.value,
            seen=self.seen.describe(),
            least=self.lower_bound,
        )


class CounterAccounting:
    """Checks `add` and `read` operations on independent counters.

    An `add` of a positive amount completes with (amount, new value). A `read` returns the value. At
    every instant, the value must lie between the sum of the acknowledged adds and the sum of all
    invoked adds that did not fail. It never decreases, and no two adds return the same value.
    """

    def __init__(self, *, of_acknowledged: bool = False) -> None:
        """Configure the check.

        With `of_acknowledged`, a value may be lower than an earlier read, because that read may
        have included unacknowledged adds.
        """
        self._of_acknowledged = of_acknowledged

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._check(recorded, reads_are_binding=not self._of_acknowledged)
        if not self._of_acknowledged or verdict.valid is False:
            return verdict
        complete = self._check(recorded, reads_are_binding=True)
        return with_unconfirmed_violations(verdict, complete)

    def _check(self, recorded: Recorded, *, reads_are_binding: bool) -> Verdict:
        final = recorded.final_values
        findings = Findings(recorded)
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_key.setdefault(key_of(p.invoke), []).append(p)
        sums: dict[Hashable, tuple[int, int]] = {}
        acknowledged = seen = 0
        for key, pairs in by_key.items():
            adds = [p for p in pairs if p.invoke.f == "add" and p.type != "fail"]
            known = [p for p in adds if p.type == "ok"]
            acknowledged += len(known)
            if adds:
                sums[key] = _total_amount(known), _total_amount(adds)
            seen += _check_counter(key, pairs, findings, reads_are_binding=reads_are_binding)
        unread = [k for k in sums if k not in (final or {})]
        evidence: dict[str, Any] = {
            "counters": len(sums),
            "acknowledged": sum(low for low, _ in sums.values()),
            "possible": sum(high for _, high in sums.values()),
            "final": sum((final or {}).get(k, 0) for k in sums),
            "sums_seen": seen,
        }
        if findings:
            if final is not None:
                evidence["missing"] = sum(
                    max(0, low - final[key]) for key, (low, _) in sums.items() if key in final
                )
            return findings.verdict(evidence)
        if final is None:
            return Verdict(
                valid=UNKNOWN,
                why="the run has no final reads, so it is unknown whether increments were lost",
                evidence=evidence,
                reasons=(Reason.NO_FINAL_READS,),
            )
        if unread:
            why = (
                f"no final read succeeded for {format_count(len(unread), 'key')}, so it is unknown "
                "whether increments were lost"
            )
            return Verdict(
                valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NO_FINAL_READS,)
            )
        if not acknowledged:
            return Verdict(
                valid=UNKNOWN,
                why="no increment was acknowledged, so there was nothing to check",
                evidence=evidence,
                reasons=(Reason.TOO_FEW_OPERATIONS,),
            )
        return Verdict(
            valid=True,
            evidence=evidence,
            why=(
                f"all {seen:,} values read from {format_count(len(sums), 'counter')} "
                "are consistent "
                f"with the increments; the final total of {evidence['final']:,} lies between the "
                f"sum of the acknowledged increments ({evidence['acknowledged']:,}) and the sum of "
                f"those that may have been applied ({evidence['possible']:,})"
            ),
        )


def _add_amount(add: Pair) -> int:
    return int(number_of(add.invoke))


def _total_amount(adds: list[Pair]) -> int:
    return sum(map(_add_amount, adds))


def _check_counter(
    key: Hashable, pairs: list[Pair], findings: Findings, *, reads_are_binding: bool
) -> int:
    """Report the incorrect values of one counter, and return how many values were checked.

    With `reads_are_binding`, a value must not be lower than the result of an earlier read.
    """
    events: list[tuple[int, str, Pair]] = []
    for p in pairs:
        if p.invoke.f == "add" and p.type == "fail":
            continue
        events.append((p.invoke.index, "call", p))
        if p.type == "ok" and p.done is not None:
            events.append((p.done.index, "return", p))
    # Sweep the events in history order. `low` sums the acknowledged adds so far, and `high` the
    # invoked adds.
    low = high = count = 0
    # For each operation in flight, as of its invocation: the lower bound, the highest value seen,
    # and the last add that each node had acknowledged.
    at_call: dict[int, tuple[int, _Observation | None, Mapping[str | None, Pair]]] = {}
    last_adds: Mapping[str | None, Pair] = {}
    highest: _Observation | None = None
    add_results: dict[int, _Observation] = {}
    too_low: list[_BelowLowerBound] = []
    last_sufficient = -1  # the latest invocation whose sum reached its lower bound
    for _, event_type, p in sorted(events, key=lambda event: event[0]):
        is_add = p.invoke.f == "add"
        if event_type == "call":
            at_call[p.invoke.index] = low, highest, last_adds
            high += _add_amount(p) if is_add else 0
            continue
        lower_bound, highest_before, earlier_adds = at_call.pop(p.invoke.index)
        assert p.done is not None
        value = p.done.value[1]
        own = _add_amount(p) if is_add else 0
        if is_add:
            low += own
            last_adds = {**last_adds, p.done.node: p}
            value = value[1] if isinstance(value, list) else None
        if value is None:
            continue
        count += 1
        seen = _Observation(p, value, own)
        if value < lower_bound + own:
            higher = (
                highest_before
                if highest_before is not None and value < highest_before.value + own
                else None
            )
            too_low.append(_BelowLowerBound(seen, lower_bound + own, higher, earlier_adds))
        else:
            last_sufficient = max(last_sufficient, p.invoke.index)
            if value > high:
                _report_violation(findings, COUNTER_TOO_HIGH, key, seen, most=high)
            elif is_add and value in add_results:
                _report_violation(findings, DUPLICATE_SUM, key, seen, add_results[value])
            elif highest_before is not None and value < highest_before.value + own:
                _report_violation(findings, COUNTER_DECREASED, key, seen, highest_before)
        if is_add:
            add_results.setdefault(value, seen)
        if (is_add or reads_are_binding) and (highest is None or value > highest.value):
            highest = seen
    # Only the rest of the history shows whether a low value was stale or increments were lost.
    for each in too_low:
        each.report(findings, key, last_sufficient)
    return count


def _report_violation(
    findings: Findings,
    type: ViolationType,
    key: Hashable,
    seen: _Observation,
    earlier: _Observation | None = None,
    **fields: Any,
) -> None:
    findings.report(
        type,
        [seen.row()] if earlier is None else [earlier.row(), seen.row()],
        key=key,
        first=None if earlier is None else earlier.pair,
        wrong=seen.pair,
        value=earlier and earlier.value,
        sum=seen.value,
        seen=seen.describe(),
        earlier=earlier and earlier.describe(),
        **fields,
    )
