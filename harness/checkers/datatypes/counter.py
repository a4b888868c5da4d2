"""Counters: sums that are read and answered against the amounts that were added."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from harness.checkers.findings import Findings, at_node, process_of, seconds
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.violations import TYPES, ViolationType

LOW = TYPES["increments-lost"]
STALE = TYPES["counter-stale-read"]
HIGH = TYPES["counter-too-high"]
SAME = TYPES["counter-duplicate-sum"]
BACK = TYPES["counter-decreased"]


@dataclass(frozen=True, slots=True)
class _Seen:
    """A sum that an operation returned. `by`: the amount that it added itself."""

    pair: Pair
    value: int
    by: int

    def words(self) -> str:
        did = f"added {self.by} and got" if self.by else "read"
        assert self.pair.done is not None
        return (
            f"{process_of(self.pair)} {did} {self.value}{at_node(self.pair)} at "
            f"{seconds(self.pair.done.time)}"
        )

    def row(self) -> tuple[Pair, str]:
        return self.pair, f"add {self.by}, sum {self.value}" if self.by else f"read {self.value}"


class _TooLow(NamedTuple):
    """A sum below its bound `least`. `higher`: a higher sum that was seen before. `last_adds`: the
    last add that each node had acknowledged."""

    seen: _Seen
    least: int
    higher: _Seen | None
    last_adds: Mapping[str | None, Pair]

    def report(self, findings: Findings, key: Hashable, last_sufficient: int) -> None:
        """The increments are lost only if no later sum reached its bound."""
        wrong = self.seen.pair
        assert wrong.done is not None
        type = STALE if last_sufficient > wrong.done.index else LOW
        elsewhere = [add for node, add in self.last_adds.items() if node != wrong.done.node]
        if self.higher is not None or not elsewhere:
            _report(findings, type, key, self.seen, self.higher, least=self.least)
            return
        # The sum does not show which increments it lacks; those of another node are the likeliest.
        add = max(elsewhere, key=lambda p: p.invoke.index)
        findings.report(
            type, [(add, f"add {_amount(add)}"), self.seen.row()], key=key, first=add, wrong=wrong,
            sum=self.seen.value, seen=self.seen.words(), least=self.least,
        )  # fmt: skip


class CounterAccounting:
    """Accounts for `add` of positive amounts, completed with (amount, sum after it), and `read` of
    the sum, by key.

    At every instant the sum lies between that of the acknowledged adds and that of all adds invoked
    by then that did not fail; it never decreases, and no two adds are answered the same sum.
    """

    def __init__(self, *, of_acknowledged: bool = False) -> None:
        """`of_acknowledged`: a sum may be lower than one that was read before, which may have had
        adds that nobody acknowledged."""
        self._of_acknowledged = of_acknowledged

    def check(self, recorded: Recorded, /) -> Verdict:
        final = recorded.final_values
        findings = Findings(recorded)
        by_key: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_key.setdefault(p.invoke.value[0], []).append(p)
        sums: dict[Hashable, tuple[int, int]] = {}
        acknowledged = seen = 0
        for key, pairs in by_key.items():
            adds = [p for p in pairs if p.invoke.f == "add" and p.type != "fail"]
            known = [p for p in adds if p.type == "ok"]
            acknowledged += len(known)
            if adds:
                sums[key] = _total(known), _total(adds)
            seen += _check_key(key, pairs, findings, reads_count=not self._of_acknowledged)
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
            )
        if unread:
            why = (
                f"no final read succeeded for {counted(len(unread), 'key')}, so it is unknown "
                "whether increments were lost"
            )
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
        if not acknowledged:
            return Verdict(
                valid=UNKNOWN,
                why="no increment was acknowledged, so there was nothing to check",
                evidence=evidence,
            )
        return Verdict(
            valid=True,
            evidence=evidence,
            why=(
                f"all {seen:,} values read from {counted(len(sums), 'counter')} are consistent "
                f"with the increments; the final total of {evidence['final']:,} lies between the "
                f"sum of the acknowledged increments ({evidence['acknowledged']:,}) and the sum of "
                f"those that may have been applied ({evidence['possible']:,})"
            ),
        )


def _amount(add: Pair) -> int:
    return int(add.invoke.value[1])


def _total(adds: list[Pair]) -> int:
    return sum(map(_amount, adds))


def _check_key(key: Hashable, pairs: list[Pair], findings: Findings, *, reads_count: bool) -> int:
    """Report what is wrong with the sums of a counter; return their number. `reads_count`: a sum
    must not be lower than what was read before."""
    events: list[tuple[int, str, Pair]] = []
    for p in pairs:
        if p.invoke.f == "add" and p.type == "fail":
            continue
        events.append((p.invoke.index, "call", p))
        if p.type == "ok" and p.done is not None:
            events.append((p.done.index, "return", p))
    low = high = count = 0
    # The lower bound, the highest sum seen, and the last add that each node acknowledged.
    at_call: dict[int, tuple[int, _Seen | None, Mapping[str | None, Pair]]] = {}
    last_adds: Mapping[str | None, Pair] = {}
    highest: _Seen | None = None
    answers: dict[int, _Seen] = {}
    too_low: list[_TooLow] = []
    last_sufficient = -1  # the latest invocation whose sum reached its lower bound
    for _, what, p in sorted(events, key=lambda event: event[0]):
        adds = p.invoke.f == "add"
        if what == "call":
            at_call[p.invoke.index] = low, highest, last_adds
            high += _amount(p) if adds else 0
            continue
        least, before, added = at_call.pop(p.invoke.index)
        assert p.done is not None
        value = p.done.value[1]
        own = _amount(p) if adds else 0
        if adds:
            low += own
            last_adds = {**last_adds, p.done.node: p}
            value = value[1] if isinstance(value, list) else None
        if value is None:
            continue
        count += 1
        seen = _Seen(p, value, own)
        if value < least + own:
            higher = before if before is not None and value < before.value + own else None
            too_low.append(_TooLow(seen, least + own, higher, added))
        else:
            last_sufficient = max(last_sufficient, p.invoke.index)
            if value > high:
                _report(findings, HIGH, key, seen, most=high)
            elif adds and value in answers:
                _report(findings, SAME, key, seen, answers[value])
            elif before is not None and value < before.value + own:
                _report(findings, BACK, key, seen, before)
        if adds:
            answers.setdefault(value, seen)
        if (adds or reads_count) and (highest is None or value > highest.value):
            highest = seen
    for each in too_low:
        each.report(findings, key, last_sufficient)
    return count


def _report(
    findings: Findings,
    type: ViolationType,
    key: Hashable,
    seen: _Seen,
    earlier: _Seen | None = None,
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
        seen=seen.words(),
        earlier=earlier and earlier.words(),
        **fields,
    )
