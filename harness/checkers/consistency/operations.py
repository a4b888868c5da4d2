"""Operations on registers and lists as transactions of one step, or two for a compare-and-set."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from harness.checkers.isolation.observed import Observed, Transaction, relate, told, when
from harness.checkers.isolation.repeats import Unique, made_unique
from harness.history.columns import freeze, split
from harness.history.operations import Pair

ONLY = "the object"  # stands for the key of operations without one


def observe(pairs: Iterable[Pair], *, keyed: bool, initial: Any = None) -> Observed:
    """Return what operations observed of each other. `initial`: the first value of every register.
    Raises ValueError as `transactions` does, and where a value is written twice."""
    return observe_transactions(transactions(pairs, keyed=keyed), initial)


def observe_transactions(found: Sequence[Transaction], initial: Any) -> Observed:
    """Return the same as `observe` for the result of `transactions`."""
    aborted = [t for t in found if t.aborted]
    return relate([t for t in found if not t.aborted], aborted, initial)


def transactions(pairs: Iterable[Pair], *, keyed: bool) -> list[Transaction]:
    """Return operations as transactions. `keyed`: values are [key, value]. Raises ValueError for
    others than `read`, `write`, `append`, and compare-and-set (`cas…`)."""
    return _with_swaps(_as_recorded(pairs, keyed))


def unique_transactions(pairs: Iterable[Pair], *, keyed: bool, initial: Any) -> Unique:
    """Return the same as `transactions` for a history with repeated values; see `repeats`."""
    # A read proves that a compare-and-set took effect only if the value is unique.
    certain, guessed = made_unique(_as_recorded(pairs, keyed), initial)
    return Unique(_with_swaps([t for t in certain if t.steps]), _with_swaps(guessed or ()))


def _as_recorded(pairs: Iterable[Pair], keyed: bool) -> list[Transaction]:
    found: list[Transaction] = []
    for p in pairs:
        key, value = split(p.invoke, p.value) if keyed else (ONLY, p.value)
        known = p.done is not None and p.done.type == "ok"
        ended = p.done.index if p.done is not None and known else None
        try:
            steps = tuple(_steps(p.invoke.f, freeze(key), freeze(value), known))
        except ValueError as e:
            raise ValueError(f"operation {p.invoke.index}: {e}") from None
        found.append(
            Transaction(p.invoke.process, steps, known, p.invoke.index, ended, when(p.invoke),
                        aborted=p.type == "fail")
        )  # fmt: skip
    return found


def _with_swaps(done: Sequence[Transaction]) -> list[Transaction]:
    """Return the operations, with known reads of a compare-and-set of unknown outcome whose value
    was read: it took effect, so it had seen what it expected, which may be the value of another."""
    swaps = {
        t.steps[1][1:]: i
        for i, t in enumerate(done)
        if not t.known and not t.aborted and len(t.steps) == 2
    }
    found = list(done)
    seen = [(key, value) for t in done if t.known for what, key, value in t.steps if what == "r"]
    while swaps and seen:
        if (i := swaps.pop(seen.pop(), None)) is not None:
            found[i] = replace(done[i], known=True)
            seen.append(done[i].steps[0][1:])
    return found


def _steps(f: str, key: Any, value: Any, known: bool) -> Sequence[tuple[str, Any, Any]]:
    if f == "read":
        return [("r", key, value)]
    if f == "write":
        return [("w", key, value)]
    if f == "append":
        element = value[0] if known and isinstance(value, tuple) and value else value
        return [("append", key, element)]
    if f.startswith("cas"):
        if not isinstance(value, tuple) or len(value) < 2:
            raise ValueError(f"the value of a {f} operation must be [old, new], not {told(value)}")
        old, new, *seen = value
        if seen and seen[0] != old:
            return [("r", key, seen[0])]
        return [("r", key, old), ("w", key, new)]
    raise ValueError(
        f"session consistency models support only read, write, append and cas, not {f!r}"
    )
