"""Checks that one order of operations explains both a queue and its held elements.

Separate checks may each assume a different order. For example, 1 is pushed before 2, two concurrent
BLMOVEs return them, and their destination is [2, 1]. The queue needs the pop of 1 first, and the
destination needs the pop of 2 first.

`HoldingQueue` defines the legal orders. A search with that model is expensive, so it gets only the
queues that `_unproven_queues` cannot prove valid from their parts.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.findings import Findings
from harness.checkers.linearizability import queues
from harness.checkers.linearizability.checker import decide_by_key
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, KeyOutcome
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.columns import OPEN, freeze
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.keyed_values import key_of, payload_of
from harness.models.base import INCONSISTENT, Operation
from harness.redis.checkers.holding_queue import (
    FOLLOW_UPS,
    HoldingQueue,
    held_sequences,
    queue_entries,
)
from harness.redis.checkers.pending_elements import HeldElements, resolve_indeterminate_pops
from harness.redis.checkers.stream_deliveries import PendingEntries
from harness.violations import TYPES
from harness.wording.sentences import format_count

NOT_LINEARIZABLE = TYPES["held-elements-not-linearizable"]
SEARCH_BUDGET: Final = Budget(configurations=1_000_000, bytes=1 << 28)  # for all queues together
SHORT_BUDGET: Final = Budget(configurations=1_000)  # for each queue; most need about 100
SHRINK_BUDGET: Final = Budget(configurations=20_000)  # for each smaller counterexample

Holder = Callable[[str], str | None]
EntriesByKey = Mapping[Hashable, list[Entry]]


class LinearizableWithHolders:
    """Extends the linearizability check of queues to their processing lists or pending entries.

    Args:
        of_queues: Checks the operations that `resolve_indeterminate_pops` returns.
        holder: See `HeldElements`.
    """

    def __init__(self, of_queues: Checker, holder: Holder) -> None:
        self._of_queues = of_queues
        self._holder = holder

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict = self._of_queues.check(recorded)
        if verdict.valid is not True:
            return verdict
        unproven = _unproven_queues(_entries_by_key(recorded, self._holder))
        # These checks explain the violations that they find more precisely, and without a search.
        specific = HeldElements(self._holder), PendingEntries(self._holder)
        if not unproven or any(each.check(recorded).valid is False for each in specific):
            return verdict
        outcomes = _search(unproven)
        if invalid := [key for key, outcome in outcomes.items() if outcome.valid is False]:
            findings = _explain(recorded, invalid[0], unproven[invalid[0]])
            findings.count(NOT_LINEARIZABLE, len(invalid) - 1)
            return findings.verdict({**verdict.evidence, "invalid_keys": len(invalid)})
        if undecided := [str(key) for key, outcome in outcomes.items() if outcome.valid is None]:
            why = (
                "the checker exceeded its budget before it found an order that also explains the "
                f"processing lists or pending entries of {format_count(len(undecided), 'queue')}; "
                "run fewer clients"
            )
            evidence = {**verdict.evidence, "undecided_keys": undecided}
            return Verdict(valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.BUDGET,))
        return verdict


def _search(by_key: EntriesByKey) -> dict[Hashable, KeyOutcome]:
    """Decide each queue. The pruning model goes first, because it finds a legal order sooner."""
    model = HoldingQueue([v for entries in by_key.values() for v in _observed(entries)])
    outcomes: dict[Hashable, KeyOutcome] = {}
    left = SEARCH_BUDGET.configurations
    for key, entries in by_key.items():
        share = replace(SEARCH_BUDGET, configurations=left // 8)  # leaves most to the other queues
        outcomes |= decide_by_key({key: entries}, model.constrained(entries), share)
        left = max(0, left - outcomes[key].configurations)
        if outcomes[key].valid is False:
            return outcomes
    undecided = {key: by_key[key] for key, each in outcomes.items() if each.valid is None}
    return outcomes | decide_by_key(undecided, model, SEARCH_BUDGET)


def _entries_by_key(recorded: Recorded, holder: Holder) -> EntriesByKey:
    """Return the operations for `HoldingQueue`, at twice their indices to leave room between."""
    others = [p for p in recorded.primary_pairs if p.invoke.f in (*FOLLOW_UPS, "kept")]
    pairs = [*resolve_indeterminate_pops(recorded, holder), *others]
    by_key: dict[Hashable, list[Entry]] = {}
    for p in sorted(pairs, key=lambda p: p.invoke.index):
        f, known = p.invoke.f, p.type == "ok"
        if p.type == "fail" or (not known and f in ("read", "look", "kept")):
            continue
        value = freeze(payload_of(p if known else p.invoke))
        if f == "pop":
            value = value, holder(p.invoke.how or "")
        elif f == "ack" and not known:
            value = value, None
        ret = 2 * p.outcome.index if known else OPEN
        entry = Entry(f, value, known, 2 * p.invoke.index, ret, recorded.by_index[p.invoke.index])
        by_key.setdefault(key_of(p.invoke), []).append(entry)
    return by_key


def _element(e: Operation) -> Any:
    """Return the element of a push, a pop or a follow-up."""
    return e.value[0] if isinstance(e.value, tuple) else e.value


def _observed(entries: Sequence[Entry]) -> list[int]:
    """Return the elements whose holders matter.

    An indeterminate pop with a holder makes it relevant that an element is *not* held.
    """
    found = [_element(e) for e in entries if e.f in FOLLOW_UPS]
    found += [v for each in held_sequences(entries) for v in each]
    operations: Sequence[Operation] = entries
    if any(e.f == "pop" and not e.known and e.value[1] for e in operations):
        found += [_element(e) for e in entries if e.f == "push"]
    return sorted(set(found))


def _unproven_queues(by_key: EntriesByKey) -> dict[Hashable, list[Entry]]:
    """Return the operations to search, given that pushes, pops and reads are linearizable.

    Follow-ups that begin after their pop returned are independent of the queue and of other
    elements. If `kept` is the last operation, it adds only the order of each holder's elements.
    """
    unproven: dict[Hashable, list[Entry]] = {}
    ambiguous: dict[Hashable, list[Entry]] = {}
    for key, entries in by_key.items():
        parts = _split_by_element(entries)
        if parts is None:
            unproven[key] = entries
        elif part := next((each for each in parts if not _is_valid_element(each)), None):
            unproven[key] = part
        elif not _is_held_order_implied(entries):
            ambiguous[key] = entries
    # Restarts of the construction are the most expensive proof, so they come last.
    ambiguous = _without_constructed_order(ambiguous, restart=False)
    ambiguous = {key: each for key, each in ambiguous.items() if not _passes_short_search(each)}
    return unproven | _without_constructed_order(ambiguous, restart=True)


def _without_constructed_order(
    by_key: EntriesByKey, *, restart: bool
) -> dict[Hashable, list[Entry]]:
    """Return the queues for which `queues.decide` finds no order that agrees with the holders."""
    outcomes = queues.decide(
        [_ending_before_final_read(queue_entries(entries)) for entries in by_key.values()],
        [held_sequences(entries) for entries in by_key.values()],
        restart=restart,
    )
    return {
        key: by_key[key]
        for key, outcome in zip(by_key, outcomes, strict=True)
        if outcome is None or outcome.valid is not True
    }


def _passes_short_search(entries: list[Entry]) -> bool:
    model = HoldingQueue(_observed(entries)).constrained(entries)
    return decide_by_key({0: entries}, model, SHORT_BUDGET)[0].valid is True


def _split_by_element(entries: Sequence[Entry]) -> list[list[Entry]] | None:
    """Return the history of each element with follow-ups, or None if they are not independent."""
    final = [e for e in entries if e.f == "kept"]
    # A resolved pop has a synthetic completion, so the recorded outcome decides what is in flight.
    ends = (e.ret for e in entries[:-1] if e.pair is not None and e.pair.type == "ok")
    if final and (final[0] is not entries[-1] or max(ends, default=0) > final[0].call):
        return None
    pushes = {_element(e): e for e in entries if e.f == "push"}
    pops = {_element(e): e for e in entries if e.f == "pop" and e.known}
    parts: dict[int, list[Entry]] = {}
    for e in entries:
        if e.f in FOLLOW_UPS:
            v = _element(e)
            if v not in pops or pops[v].ret > e.call:
                return None
            if v not in parts:
                parts[v] = [replace(pushes[v], value=v), pops[v]]
            parts[v].append(e)
    return [[*part, *(_only(e, [v]) for e in final)] for v, part in parts.items()]


def _only(kept: Operation, elements: Sequence[int]) -> Entry:
    """Return a `kept` whose reply is restricted to `elements`."""
    held = ((who, tuple(v for v in each if v in elements)) for who, each in kept.value)
    return Entry("kept", tuple(each for each in held if each[1]), True, kept.call, kept.ret)


def _is_valid_element(part: list[Entry]) -> bool:
    """Return whether one element's history, which starts with its push and pop, is linearizable."""
    model = HoldingQueue([_element(part[0])])
    state = model.init()
    for e in part:  # the order of invocation is usually legal
        state = model.step(state, e.f, e.value, e.known)
        if state is INCONSISTENT:
            return decide_by_key({0: part}, model, SEARCH_BUDGET)[0].valid is True
    return True


def _is_held_order_implied(entries: Sequence[Entry]) -> bool:
    """Return whether real time orders the pushes or the pops of all adjacent held elements."""
    by_kind = [{_element(e): e for e in entries if e.f == f} for f in ("push", "pop")]
    return all(
        any(a in ops and b in ops and ops[a].ret < ops[b].call for ops in by_kind)
        for each in held_sequences(entries)
        for a, b in pairwise(each)
    )


def _ending_before_final_read(entries: list[Entry]) -> list[Entry]:
    """Complete the resolved pops before the final read, as `queues.decide` needs.

    Shorter intervals allow fewer orders, so a linearization of the result is also one of `entries`.
    """
    if not entries or entries[-1].f != "read":
        return entries
    *others, read = entries
    end = read.call - 1
    return [*(replace(e, ret=end) if e.known and e.ret > end else e for e in others), read]


def _explain(recorded: Recorded, key: Hashable, entries: list[Entry]) -> Findings:
    """Report an invalid queue, with a minimized set of elements whose holders make it invalid."""
    elements = _observed(entries)
    size = len(elements)
    while size := size // 2:
        for i in reversed(range(0, len(elements), size)):
            fewer = elements[:i] + elements[i + size :]
            if (
                decide_by_key({key: entries}, HoldingQueue(fewer), SHRINK_BUDGET)[key].valid
                is False
            ):
                elements = fewer
    rows: list[tuple[Pair, str]] = []
    for e in entries:
        pair = recorded.by_index[e.call // 2]
        if e.f == "kept":
            rows.append((pair, _describe(_only(e, elements))))
        elif e.f == "pop" and pair.type == "info":
            rows.append((pair, f"pop ({pair.invoke.how})"))
        elif e.f != "read" and _element(e) in elements:
            rows.append((pair, _describe(e)))
    findings = Findings(recorded)
    findings.report(NOT_LINEARIZABLE, rows, key=key, value=elements)
    return findings


def _describe(e: Operation) -> str:
    match e.f, e.value:
        case "kept", held:
            lists = "; ".join(f"{who} holds {list(each)}" for who, each in held)
            return f"read the holders: {lists or 'not held'}"
        case "push", (v, length):
            return f"push {v}, length {length}"
        case "pop", (v, holder):
            return f"pop {v} for {holder}" if holder else f"pop {v} without holding it"
        case "look", (v, holder, times):
            state = f"pending for {holder}, delivery count {times}" if holder else "not pending"
            return f"query {v}: {state}"
        case "claim", (v, holder, found):
            return f"claim {v} for {holder}" + (": not pending" if e.known and not found else "")
        case "ack", (v, found):
            return f"acknowledge {v}" + (": not pending" if e.known and not found else "")
    return f"{e.f} {e.value}"
