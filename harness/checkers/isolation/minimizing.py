"""Reduces a counterexample to the parts that it needs."""

from collections.abc import Callable, Sequence
from typing import Final

# Work limit of `minimize`: the sizes of all subsets that it tries may add up to BASE_MINIMIZE_WORK,
# plus MINIMIZE_WORK_PER_PART times the size of the input. Without a limit, a long cycle, in which
# every element is needed, would take quadratic time.
BASE_MINIMIZE_WORK: Final = 200_000
MINIMIZE_WORK_PER_PART: Final = 8


def minimize[Part](
    parts: Sequence[Part], suffice: Callable[[Sequence[Part]], bool], *, limited: bool = True
) -> Sequence[Part]:
    """Return a non-empty subset of `parts` that still satisfies `suffice`, by delta debugging.

    Every remaining part is needed, unless the work is `limited` and hundreds of parts remain.
    """
    size, work_left = len(parts), BASE_MINIMIZE_WORK + MINIMIZE_WORK_PER_PART * len(parts)
    while size := size // 2:
        for at in range(len(parts) - size, -1, -size):
            fewer = [*parts[:at], *parts[at + size :]]
            work_left -= len(fewer)
            if limited and work_left < 0:
                return parts
            if fewer and suffice(fewer):
                parts = fewer
    return parts
