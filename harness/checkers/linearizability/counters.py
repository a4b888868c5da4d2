"""Reduces a counter with equal increments to a compare-and-set register.

A completed addition returns the value that it installed, so it is a compare-and-set: `add 1` that
returned 3 is `cas 2 3`. Gaps in the sequence of results must have been filled by additions of
unknown outcome. Such additions have no completion time to respect, so it is optimal to fill the
earliest gap with the addition that was invoked first.

For example, if two additions returned 1 and 3 and two others timed out, the earlier timed-out
addition becomes `cas 1 2`, and the later one is treated as never having taken effect.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from harness.checkers.linearizability.entry import Entry
from harness.history.columns import OPEN


def as_register(entries: Sequence[Entry]) -> list[Entry] | None:
    """Translate a counter's operations, one for one, to operations on a `CasRegister(0)`.

    Returns None if the reduction does not apply: the amounts differ or are 0, all outcomes are
    known, a completed addition has no result, or a read returned something other than an integer.
    """
    amounts: set[int] = set()
    seen: set[int] = set()
    unknown: list[int] = []
    for i, e in enumerate(entries):
        if e.f != "add":
            if e.known:
                if type(e.value) is not int:
                    return None
                seen.add(e.value)
            continue
        amount, after = e.value if isinstance(e.value, tuple) else (e.value, None)
        if type(amount) is not int or (e.known and type(after) is not int):
            return None
        if e.known and e.ret == OPEN:  # the addition has a result but may not have happened
            return None
        amounts.add(amount)
        if e.known:
            seen.add(after)
        else:
            unknown.append(i)
    if len(amounts) != 1 or not unknown or 0 in amounts:
        return None
    (amount,) = amounts
    completed = {e.value[1] for e in entries if e.f == "add" and e.known}  # type: ignore[index]
    furthest = max((v // amount for v in seen if v % amount == 0), default=0)
    gaps = (n * amount for n in range(1, furthest + 1) if n * amount not in completed)
    gap_of = dict(zip(sorted(unknown, key=lambda i: entries[i].call), gaps, strict=False))
    register = []
    for i, e in enumerate(entries):
        if e.f != "add":
            register.append(e)
            continue
        after = gap_of.get(i) if not e.known else e.value[1]  # type: ignore[index]
        if after is None:
            register.append(replace(e, f="read", value=None))  # the addition took no effect
        else:
            register.append(replace(e, f="cas", value=(after - amount, after)))
    return register
