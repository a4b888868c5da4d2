"""Rewrites a blocking command on several keys as a command on the key that served it.

A command such as `BLPOP a b 0` pops from the first of its keys that has data. If all its keys are
empty, it waits, and any of them may then serve it. The command can only have waited if the serving
key was written while the command was in flight. Otherwise the command retains all its keys, so the
checker verifies that the server preferred the first non-empty key.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate

from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation


def narrow_blocking(operations: Sequence[AppOperation], model: ServerModel) -> None:
    """Rewrite each blocking command that may have waited as a command on the key that served it.

    Args:
        operations: The operations on one database, in order of invocation. Modified in place.
        model: The model of the server.
    """
    narrowed = {
        op.call: args
        for op in operations
        if op.known
        and (args := model.narrow_to_served_key(op.f, op.value.args, op.value.reply)) is not None
    }
    if not narrowed:
        return
    # Writes by key. The entry None holds the operations that may write any key.
    writes: dict[bytes | None, list[AppOperation]] = {}
    for op in operations:
        if op.call not in narrowed and _may_unblock(op):
            anywhere = op.f == "other" or op.is_scripted
            for key in (None,) if anywhere else op.keys:
                writes.setdefault(key, []).append(op)
    intervals = {key: _InFlightIntervals(on_key) for key, on_key in writes.items()}
    for op in operations:
        if op.call in narrowed:
            args = narrowed[op.call]
            keys = frozenset(model.keys_of(op.f, args))
            if any(key in intervals and intervals[key].overlap(op) for key in (None, *keys)):
                op.value, op.keys = op.value._replace(args=args), keys


class _InFlightIntervals:
    """The intervals in which operations were in flight, indexed for fast overlap queries.

    The operations must be given in order of invocation.
    """

    def __init__(self, operations: Iterable[AppOperation]) -> None:
        intervals = [(op.call, op.ret) for op in operations]
        self._calls = [call for call, _ in intervals]
        # With the running maximum of the completions, one binary search answers an overlap query.
        self._ends = list(accumulate((ret for _, ret in intervals), max))

    def overlap(self, op: AppOperation) -> bool:
        """Return whether one of the intervals overlaps an operation."""
        before = bisect_left(self._calls, op.ret)
        return before > 0 and self._ends[before - 1] > op.call


def _may_unblock(op: AppOperation) -> bool:
    """Return whether an operation may have added data that wakes up a blocked command.

    A write that returned nil, such as a pop from an empty list, has added no data.
    """
    return not op.is_read and not (op.f == "write" and op.known and op.value.reply is None)
