"""From which key a command was served that may have waited for several.

It takes the first one that has something when it comes. If it had to wait, it may get any. Only
then was the key written while the command was under way, so that nothing else is left open.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate

from harness.application.checking.model import ServerModel
from harness.application.checking.operations import Done


def settle(operations: Sequence[Done], model: ServerModel) -> None:
    """Take commands that may have waited to be on the one key that served them. `operations`:
    on one database, in order of invocation."""
    served = {
        op.call: alone
        for op in operations
        if op.known and (alone := model.served(op.f, *op.value[:2])) is not None
    }
    if not served:
        return
    writes: dict[bytes | None, list[Done]] = {}
    for op in operations:
        if op.call not in served and _may_add(op):
            anywhere = op.f == "other" or op.is_scripted
            for key in (None,) if anywhere else op.keys:
                writes.setdefault(key, []).append(op)
    times = {key: _Times(its) for key, its in writes.items()}
    for op in operations:
        if op.call in served:
            alone = served[op.call]
            keys = frozenset(model.keys_of(op.f, alone))
            if any(key in times and times[key].meet(op) for key in (None, *keys)):
                op.value, op.keys = (alone, *op.value[1:]), keys


class _Times:
    """When some operations were under way."""

    def __init__(self, operations: Iterable[Done]) -> None:
        its = [(op.call, op.ret) for op in operations]
        self._calls = [call for call, _ in its]
        self._ends = list(accumulate((ret for _, ret in its), max))

    def meet(self, op: Done) -> bool:
        """Return whether one of them was under way together with an operation."""
        before = bisect_left(self._calls, op.ret)
        return before > 0 and self._ends[before - 1] > op.call


def _may_add(op: Done) -> bool:
    """Return whether an operation may have given something to who waits: a pop that found nothing
    has not."""
    return not op.is_read and not (op.f == "write" and op.known and op.value[1] is None)
