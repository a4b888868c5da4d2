"""Converts operations on registers and lists to transactions, for the isolation checker.

Each operation becomes a transaction with one micro-operation. A successful compare-and-set becomes
a read and a write.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from harness.checkers.isolation.analysis import (
    AnalyzedHistory,
    Transaction,
    analyze_transactions,
    format_invocation_time,
    value_text,
)
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.outcome import RepeatedValue
from harness.checkers.isolation.repeated_values import UniqueHistories, make_unique
from harness.history.columns import freeze, split_key_value
from harness.history.operations import Pair
from harness.models.initial import initial_of

DEFAULT_KEY = "the object"  # the key that is used if the history has no keys


def observe(pairs: Iterable[Pair], *, keyed: bool, initial: Any = None) -> AnalyzedHistory:
    """Infer the reads and version orders. `initial` is the initial value of every register.

    Raises ValueError as `transactions` does, and if a value is written twice.
    """
    return observe_transactions(transactions(pairs, keyed=keyed), initial)


def observe_transactions(found: Sequence[Transaction], initial: Any) -> AnalyzedHistory:
    """Infer the reads and version orders of the transactions that `transactions` returned."""
    aborted = [t for t in found if t.aborted]
    return analyze_transactions([t for t in found if not t.aborted], aborted, initial)


def transactions(pairs: Iterable[Pair], *, keyed: bool) -> list[Transaction]:
    """Convert operations to transactions. With `keyed`, values are [key, value].

    Raises ValueError for anything but `read`, `write`, `append` and compare-and-set (`cas…`).
    """
    return _confirm_cas_operations(_to_transactions(pairs, keyed))


def searchable_levels(
    pairs: Iterable[Pair], *, keyed: bool, initial: Any, timed: bool
) -> Levels | None:
    """Return an exact checker for operations with repeated values, or None if there is none.

    The search covers no repeated appends. Nor does it cover a compare-and-set of unknown outcome
    whose new value has another writer, because it ignores the reads of such transactions.
    """
    found = _to_transactions(pairs, keyed)
    writes = Counter(step for t in found if not t.aborted for step in t.steps if step[0] != "r")
    for t in found:
        if not t.known and not t.aborted and len(t.steps) == 2:
            _, key, new = t.steps[1]
            if writes[t.steps[1]] > 1 or new == initial_of(initial, key):
                return None
    try:
        return Levels(_confirm_cas_operations(found), initial, timed=timed)
    except RepeatedValue:
        return None


def unique_transactions(pairs: Iterable[Pair], *, keyed: bool, initial: Any) -> UniqueHistories:
    """Convert operations with repeated values to transactions; see `make_unique`."""
    # A read proves that a compare-and-set took effect only if the value is unique.
    certain, guessed = make_unique(_to_transactions(pairs, keyed), initial)
    return UniqueHistories(
        _confirm_cas_operations([t for t in certain if t.steps]),
        _confirm_cas_operations(guessed or ()),
    )


def _to_transactions(pairs: Iterable[Pair], keyed: bool) -> list[Transaction]:
    found: list[Transaction] = []
    for p in pairs:
        key, value = split_key_value(p.invoke, p.value) if keyed else (DEFAULT_KEY, p.value)
        known = p.done is not None and p.done.type == "ok"
        ended = p.done.index if p.done is not None and known else None
        try:
            steps = tuple(_to_transaction_steps(p.invoke.f, freeze(key), freeze(value), known))
        except ValueError as e:
            raise ValueError(f"operation {p.invoke.index}: {e}") from None
        found.append(
            Transaction(
                p.invoke.process,
                steps,
                known,
                p.invoke.index,
                ended,
                format_invocation_time(p.invoke),
                aborted=p.type == "fail",
            )
        )
    return found


def _confirm_cas_operations(recorded: Sequence[Transaction]) -> list[Transaction]:
    """Mark each compare-and-set of unknown outcome as known if its new value was read.

    Such an operation took effect, so it read its expected value. That read may in turn confirm
    another compare-and-set.
    """
    unconfirmed = {
        t.steps[1][1:]: i
        for i, t in enumerate(recorded)
        if not t.known and not t.aborted and len(t.steps) == 2
    }
    found = list(recorded)
    seen = [
        (key, value) for t in recorded if t.known for kind, key, value in t.steps if kind == "r"
    ]
    while unconfirmed and seen:
        if (i := unconfirmed.pop(seen.pop(), None)) is not None:
            found[i] = replace(recorded[i], known=True)
            seen.append(recorded[i].steps[0][1:])
    return found


def _to_transaction_steps(
    f: str, key: Any, value: Any, known: bool
) -> Sequence[tuple[str, Any, Any]]:
    if f == "read":
        return [("r", key, value)]
    if f == "write":
        return [("w", key, value)]
    if f == "append":
        element = value[0] if known and isinstance(value, tuple) and value else value
        return [("append", key, element)]
    if f.startswith("cas"):
        if not isinstance(value, tuple) or len(value) < 2:
            raise ValueError(
                f"the value of a {f} operation must be [old, new], not {value_text(value)}"
            )
        old, new, *seen = value
        # The compare-and-set found another value and wrote nothing, so it is only a read.
        if seen and seen[0] != old:
            return [("r", key, seen[0])]
        return [("r", key, old), ("w", key, new)]
    raise ValueError(
        f"session consistency models support only read, write, append and cas, not {f!r}"
    )
