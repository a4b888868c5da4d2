"""Tracks whether keys may exist that no operation has named.

Functions, module commands, SWAPDB and scripts that cannot be modelled may create arbitrary keys. A
listing may then contain unknown keys, and the key count is unknown. Only a flush that follows all
such operations ends this uncertainty.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Any, Final

from harness.history.columns import OPEN
from harness.plugins.applications.checking.execution import (
    Savepoint,
    execute_and_check,
    fast_forward,
    try_execute,
)
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation

# The search for the first unbounded script does not undo a mismatch on larger keys, because copying
# a long queue for each of its commands would take quadratic time.
MAX_COPIED_ELEMENTS: Final = 100


def mark_unbounded_scripts(
    operations: list[AppOperation], model: ServerModel, unknown: Iterable[bytes]
) -> None:
    """Turn the scripts that may have written any key into unmodelled (`other`) operations.

    This applies to scripts that have no trace and whose source does not limit their keys, starting
    with the first such script that the model cannot follow. A script is assigned only the keys of
    the operations just before, during and just after it. That suffices because a key stays unknown
    until an operation uses it. Unanswered scripts that add no possible outcome are removed.

    Args:
        operations: The operations on one database, in order of invocation. Modified in place.
        model: The model of the server.
        unknown: The keys that may have had a value before the first operation.
    """
    candidates = {op.call: op for op in operations if not model.is_bounded(op.value.args)}
    first = _first_unbounded_script(operations, candidates, model, unknown)
    if first is None:
        return
    scripts = [op for op in candidates.values() if op.ret > first.call]
    answered = [op for op in scripts if op.known]
    calls = [op.call for op in answered]
    ends = list(accumulate((op.ret for op in answered), max))
    keys = {op.call: set(op.keys) for op in answered}
    for op in operations:
        before, after = bisect_left(ends, op.call) - 1, bisect_left(calls, op.ret)
        for script in answered[max(before, 0) : after + 1]:
            keys[script.call] |= op.keys
    everything = frozenset(key for op in operations for key in op.keys)
    backlogs: dict[int, list[AppOperation]] = {}
    for op in scripts:
        # An unanswered script may run at any later time, so it may affect every key.
        op.f, op.keys = "other", frozenset(keys[op.call]) if op.known else everything
        if op.disconnected:
            backlogs.setdefault(op.connection, []).append(op)
    redundant = {op for each in backlogs.values() for op in _trim_backlog(each, operations, model)}
    operations[:] = [op for op in operations if op not in redundant]
    stored: dict[frozenset[bytes], Any] = {}  # shared, since a pipeline may have many such scripts
    for op in scripts:
        if op.keys not in stored:
            stored[op.keys] = tuple((key.decode("latin-1"),) for key in sorted(op.keys))
        op.value = op.value._replace(reply=stored[op.keys])


def _trim_backlog(
    backlog: Sequence[AppOperation], operations: Sequence[AppOperation], model: ServerModel
) -> Sequence[AppOperation]:
    """Narrow the keys of a connection's unanswered scripts, and return the redundant scripts.

    The first script makes every key unknown. Another script matters only after an answered
    operation has made keys known again, so each such operation needs one script, on its keys.
    """
    first, *others = backlog
    if not others:
        return ()
    answered = [op for op in operations if op.known and op.call < others[-1].closed]
    # By epoch, an offset that the server had reached before it could start the first script.
    reached = {
        op.position.epoch: op.position.after or 0
        for op in answered
        if op.connection == first.connection and op.position is not None
    }

    def precedes_backlog(op: AppOperation) -> bool:
        if op.ret < first.call or op.connection == first.connection:
            return op.call < first.call
        position = op.position
        return position is not None and (position.after or OPEN) < reached.get(position.epoch, 0)

    between = [op for op in answered if not precedes_backlog(op)]
    keys = frozenset(key for op in between for key in op.keys)
    if not any(may_use_any_key(model, op) for op in between):
        for script in others:
            script.keys = keys
    return others[len(between) :]


def may_use_any_key(model: ServerModel, op: AppOperation) -> bool:
    return op.whole or (op.is_scripted and None in map(model.trace_of, op.value.commands))


def _first_unbounded_script(
    operations: Sequence[AppOperation],
    candidates: dict[int, AppOperation],
    model: ServerModel,
    unknown: Iterable[bytes],
) -> AppOperation | None:
    """Return the first of the script calls `candidates` that may have written any key.

    The calls are considered in the order of their replies.
    """

    def position(op: AppOperation) -> int:
        return op.ret if op.known else op.call

    keyspace = model.keyspace(unknown)
    last = max(map(position, candidates.values()), default=-1)
    for op in sorted((op for op in operations if position(op) <= last), key=position):
        if op.f == "other" and op.call in candidates:
            return op
        if op.known and op.f == "script" and not may_use_any_key(model, op):
            fast_forward(keyspace, op)
        elif op.known and sum(map(keyspace.size, op.keys)) > MAX_COPIED_ELEMENTS:
            execute_and_check(keyspace, op)
        elif op.known:
            try_execute(keyspace, op)
        elif op.call in candidates:
            _execute_and_undo(keyspace, op)
        if keyspace.unbounded:
            return op
    return None


def _execute_and_undo(keyspace: Keyspace, op: AppOperation) -> None:
    """Execute an operation and undo it, which leaves its undeclared keys in `keyspace.used`."""
    savepoint = Savepoint(keyspace, op.keys)
    execute_and_check(keyspace, op)
    savepoint.undo_last()


class UnnamedKeyTracker:
    """Maintains `Keyspace.has_unnamed_keys` as operations begin and end."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        # The history index of the latest completion of an operation that may create unnamed keys.
        self._until = -1
        self._scripts: set[int] = set()  # The invocation indices of the scripts in flight.

    @property
    def has_scripts_in_flight(self) -> bool:
        """Whether scripts are in flight, which may create undeclared keys."""
        return bool(self._scripts)

    def begin(self, op: AppOperation) -> None:
        """Handle an invocation. The operation may take effect before its reply arrives."""
        runs_script = op.is_scripted
        if op.f == "other" or (runs_script and not op.known):
            self._until = max(self._until, op.ret)
            self._keyspace.has_unnamed_keys = True
            if runs_script:
                self._add_undeclared_keys(op)
        elif runs_script:
            self._scripts.add(op.call)

    def _add_undeclared_keys(self, op: AppOperation) -> None:
        """Add to an unanswered operation the undeclared keys that its scripts may have written."""
        _execute_and_undo(self._keyspace, op)
        op.keys |= self._keyspace.used.keys()

    def end(self, op: AppOperation) -> None:
        """Handle an operation that has completed and was executed."""
        runs_script = op.is_scripted
        if runs_script:
            self._scripts.discard(op.call)
        if not self._keyspace.has_unnamed_keys:
            return
        if op.whole and op.call > self._until:
            self._keyspace.has_unnamed_keys = False
        # This script may be what set `has_unnamed_keys`, so only a later flush may clear it.
        elif runs_script:
            self._until = max(self._until, op.ret)
