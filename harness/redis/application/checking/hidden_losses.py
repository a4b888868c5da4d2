"""Finds the writes whose loss a script could have observed without contradicting the model.

If the model cannot interpret a script to its end, the results of the script's commands are not
checked, and its writes are taken from its trace (the commands that MONITOR showed). Such a script
can read stale data, and the evidence can then be replaced, moved, deleted or left to expire.

This module therefore simulates the loss of each write that a fault put at risk: after the fault,
the write's keys revert to their earlier values, and the later operations are executed on those
values. The loss is *hidden* if such a script gets a different result and no reply contradicts the
loss. The simulation needs no list of reading or replacing commands, and covers every command that
the model knows. A script hides nothing if its trace and its reply can be reproduced from the data
without the loss.

For example, `SET tokens 5` is acknowledged just before a failover. A script then calls TIME, reads
`tokens` and stores a new value. If the SET was lost, the script read an older value, but the stored
value fits every later read. So the SET counts as unchecked, unless the script can be reproduced
with `tokens` = 5.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.durability.write_risk import RiskWindow
from harness.redis.application.checking.execution import try_execute
from harness.redis.application.checking.loss_effects import ACCUMULATING_COMMANDS
from harness.redis.application.checking.model import Keyspace, PartialScript, ServerModel
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.recording.command_classes import SCRIPT_CALLS
from harness.redis.command_table import SCRIPTS

# Simulating lost writes may execute MAX_STEPS operations, plus STEPS_PER_OPERATION for each
# operation of the history. When this budget is used up, the remaining losses are assumed to be
# undetectable.
MAX_STEPS: Final = 20_000
STEPS_PER_OPERATION: Final = 2
# Commands that never make two different values equal. The set is only an optimization and may be
# incomplete.
_DIFFERENCE_PRESERVING_COMMANDS: Final = frozenset(
    {b"LPUSH", b"RPUSH", *map(str.encode, ACCUMULATING_COMMANDS)}
)
_TTL_UNITS_MS: Final = {b"EXPIRE": 1000, b"PEXPIRE": 1}
Commands = Callable[[AppOperation], Iterable[Sequence[bytes]]]


class _SimulatedLoss(msgspec.Struct, eq=False):
    """The simulated loss of one write.

    Attributes:
        write: The write that is assumed to be lost.
        window: The interval in which a fault could have lost acknowledged writes such as this one.
        values: Snapshots of the keys whose values differ without the write.
        seen: Whether a script has received a different result because of the loss.
    """

    write: AppOperation
    window: RiskWindow
    values: dict[bytes, Any]
    seen: bool = False


class _LosslessStep(msgspec.Struct):
    """The execution of one operation in the history without data loss, as a basis for comparison.

    Attributes:
        op: The operation.
        before: Snapshots of the operation's keys before it was executed.
        after: Snapshots of the same keys afterwards.
        writes: The keys of each write command in the operation.
        scripts: The operation's script calls that the model could only partly interpret.
        is_explained: Whether the recorded reply agrees with the model.
    """

    op: AppOperation
    before: dict[bytes, Any]
    after: dict[bytes, Any]
    writes: Sequence[Collection[bytes]]
    scripts: Sequence[PartialScript]
    is_explained: bool


def hidden_losses(
    model: ServerModel,
    order: Sequence[AppOperation],
    *,
    partial: Collection[AppOperation],
    at_risk: Mapping[AppOperation, Sequence[RiskWindow]],
    commands_of: Commands,
    unknown: Iterable[bytes],
) -> dict[AppOperation, frozenset[bytes]]:
    """Return the writes whose loss could have gone unnoticed, each with its keys.

    A Lua script that the model can only partly interpret may read stale data without contradicting
    the model.

    Args:
        model: The model of the server.
        order: The operations on one database, in the order in which the replay executed them.
        partial: The operations with a script that was not interpreted to its end.
        at_risk: The writes that a fault could have lost, each with the intervals in which such
            faults put writes at risk.
        commands_of: Returns the commands that an operation and its scripts executed.
        unknown: The keys that may have had a value before the first operation.
    """
    if not partial or not at_risk:
        return {}
    # A lost write can go unnoticed only if it can affect the keys of a script that the model could
    # not interpret to its end.
    keys = _connected_keys(order, {key for op in partial for key in op.keys})
    order = [op for op in order if op.whole or not keys.isdisjoint(op.keys)]
    last = max((i for i, op in enumerate(order) if op in partial), default=-1)
    if not any(op in at_risk for op in order[: max(last, 0)]):
        return {}
    simulation = _LossSimulation(model, model.keyspace(unknown), order, commands_of)
    for position, op in enumerate(order):
        # After the last partly interpreted script, only the simulated losses that a script has
        # observed still matter.
        if position > last and not simulation.has_seen_losses:
            break
        windows = at_risk.get(op, ()) if position < last else ()
        simulation.execute(position, op, keys if op.whole else op.keys, windows)
    return simulation.finish()


class _LossSimulation:
    """Executes a history without data loss, and in parallel simulates the loss of each write that a
    fault put at risk.
    """

    def __init__(
        self,
        model: ServerModel,
        keyspace: Keyspace,
        order: Sequence[AppOperation],
        commands_of: Commands,
    ) -> None:
        self._model, self._keyspace, self._commands_of = model, keyspace, commands_of
        self._end_ms = max(op.value.ended_ms for op in order)
        self._steps_left = MAX_STEPS + STEPS_PER_OPERATION * len(order)
        # Simulated lost writes whose fault has not taken effect yet, by the interval in which the
        # fault put writes at risk, and by node.
        self._pending: dict[tuple[RiskWindow, str | None], list[_SimulatedLoss]] = {}
        # For each key, the simulated losses that currently affect it. The inner dict is an ordered
        # set.
        self._active: dict[bytes, dict[_SimulatedLoss, None]] = {}
        # The simulated lost writes that a script has observed, and that are still being tracked.
        self._seen: set[_SimulatedLoss] = set()
        self._hidden: dict[AppOperation, frozenset[bytes]] = {}
        self._last_flush = max((i for i, op in enumerate(order) if op.whole), default=-1)
        self._last_replaced = {
            key: position
            for position, op in enumerate(order)
            for command in commands_of(op)
            for key in self._keys_possibly_replaced(command, op)
        }

    @property
    def has_seen_losses(self) -> bool:
        return bool(self._seen)

    def finish(self) -> dict[AppOperation, frozenset[bytes]]:
        """Return the writes with hidden losses: a script observed the loss, and no reply refuted
        it."""
        for loss in list(self._seen):
            self._finish_loss(loss, is_hidden=True)
        return self._hidden

    def execute(
        self,
        position: int,
        op: AppOperation,
        keys: Collection[bytes],
        windows: Sequence[RiskWindow],
    ) -> None:
        """Execute the next operation without data loss, and once per simulated loss on its keys.

        Args:
            position: The index of the operation in the execution order.
            op: The operation.
            keys: The keys that the operation uses; all keys for a flush.
            windows: The intervals in which a fault could have lost this operation too.
        """
        keyspace = self._keyspace
        # A loss takes effect when another node replies, or when the fault's effect becomes visible.
        for window, node in [*self._pending]:
            if op.known and (_node_of(op) != node or _completion_time(op) >= window.visible_at):
                for loss in self._pending.pop((window, node)):
                    current = {key: keyspace.copy(key) for key in loss.values}
                    self._update_loss(loss, dict(loss.values), current, position - 1)
        losses = {loss: None for key in keys for loss in self._active.get(key, ())}
        before = {key: keyspace.copy(key) for key in keys} if losses or windows else {}
        keyspace.partial_scripts = [] if losses else None
        is_explained = try_execute(keyspace, op)
        if not is_explained:
            keyspace.forget(keys)
        writes = self._keys_per_write_command(op, keys) if before else []
        if losses:
            after = {key: keyspace.copy(key) for key in keys}
            step = _LosslessStep(
                op, before, after, writes, keyspace.partial_scripts or (), is_explained
            )
            for loss in losses:
                self._execute_with_loss(loss, step, position)
        for window in windows:
            pending = self._pending.setdefault((window, _node_of(op)), [])
            values = {
                key: before[key] for command_keys in writes for key in command_keys if key in before
            }
            pending.append(_SimulatedLoss(op, window, values))

    def _keys_per_write_command(
        self, op: AppOperation, keys: Collection[bytes]
    ) -> list[Collection[bytes]]:
        """Return the keys of each write command in an operation.

        If some of its commands are unknown, the operation counts as one write to all of `keys`.
        """
        model = self._model
        if op.whole or op.f == "other" or has_untraced_script(model, op):
            return [keys]
        accesses = [*map(model.key_access_of, self._commands_of(op))]
        return (
            [keys]
            if None in accesses
            else [access[1] for access in accesses if access and access[0]]
        )

    def _execute_with_loss(self, loss: _SimulatedLoss, step: _LosslessStep, position: int) -> None:
        """Execute an operation on the values that its keys would have after a simulated loss."""
        self._steps_left -= 1
        if self._steps_left < 0:
            self._finish_loss(loss, is_hidden=True)
            return
        op, scratch = step.op, self._model.keyspace()
        scratch.guesses = None  # a contradiction must hold for every choice of the server
        scratch.restore_keys({key: loss.values.get(key, copy) for key, copy in step.before.items()})
        scripts: list[PartialScript] = []
        scratch.partial_scripts = scripts
        # An operation that the fault could have lost too, or that has no reply, proves nothing.
        is_optional = not op.known or completed_in_window(loss.window, op)
        if not try_execute(scratch, op):
            if is_optional:
                return
            if step.is_explained:
                # The reply is correct only without the loss, so the checker would have noticed the
                # loss.
                self._finish_loss(loss, is_hidden=False)
                return
            scratch.forget(step.before)
        if _may_have_affected_script(loss, step, scripts):
            loss.seen = True
            self._seen.add(loss)
        elif is_optional:
            return
        affected = loss.values.keys() & step.before.keys()
        replaced = (
            self._model.replaced_key(op.value.args, op.value.reply)
            if op.f == "write" and op.known
            else None
        )
        # The operation replaces the only affected key with data from other keys. The result is the
        # same with and without the loss, even if the model cannot compute it.
        if affected == {replaced}:
            self._stop_tracking_key(loss, affected.pop())
        # Only a command that names two keys can carry a difference from one key to the other.
        for command_keys in step.writes:
            if not affected.isdisjoint(command_keys):
                affected |= step.before.keys() & command_keys
        values = {key: scratch.copy(key) for key in sorted(affected)}
        self._update_loss(loss, values, step.after, position)

    def _update_loss(
        self,
        loss: _SimulatedLoss,
        values: Mapping[bytes, Any],
        lossless: Mapping[bytes, Any],
        position: int,
    ) -> None:
        """Store the values that keys have with a loss, and finish the loss if its outcome is
        decided.

        Args:
            loss: The simulated loss.
            values: Snapshots of the keys with the loss.
            lossless: Snapshots of the same keys without the loss.
            position: The index of the operation after which the snapshots were taken.
        """
        for key, value in values.items():
            states = [self._model.state_of({key: v}, ((), ())) for v in (value, lossless[key])]
            is_known = not any(map(self._model.is_open, states))
            if is_known and states[0] == states[1]:
                self._stop_tracking_key(loss, key)
            elif is_known and self._stays_different(key, value, lossless[key], position):
                self._finish_loss(loss, is_hidden=False)
                return
            else:
                loss.values[key] = value
                self._active.setdefault(key, {})[loss] = None
        if not loss.values:
            self._finish_loss(loss, is_hidden=loss.seen)

    def _stop_tracking_key(self, loss: _SimulatedLoss, key: bytes) -> None:
        """Stop tracking a key for a loss, because its value is the same with and without the
        loss."""
        loss.values.pop(key, None)
        self._active.get(key, {}).pop(loss, None)

    def _stays_different(self, key: bytes, value: Any, lossless: Any, position: int) -> bool:
        """Return whether a key keeps differing with and without a loss until the final read checks
        it."""
        if max(self._last_replaced.get(key, -1), self._last_flush) > position:
            return False
        scratch = self._model.keyspace()
        for copy in (value, lossless):
            scratch.restore_keys({key: copy})
            if 0 < scratch.lifetime(key) <= self._end_ms:
                return False
        return self._model.totals_differ(value, lossless)

    def _keys_possibly_replaced(
        self, command: Sequence[bytes], op: AppOperation
    ) -> Iterable[bytes]:
        """Return the keys on which a command may erase the difference that a lost write left."""
        name, access = (
            command[0].upper(),
            None if op.f == "other" else self._model.key_access_of(command),
        )
        if (
            op.f == "read"
            or name in _DIFFERENCE_PRESERVING_COMMANDS
            or (access is not None and not access[0])
        ):
            return ()
        # A TTL that ends after the last operation cannot remove the key during the run.
        if name in _TTL_UNITS_MS and len(command) > 2 and command[2].isdigit():
            expires_ms = op.value.called_ms + int(command[2][:20]) * _TTL_UNITS_MS[name]
            if expires_ms - self._model.slack_ms > self._end_ms:
                return ()
        return op.keys if access is None or name in SCRIPT_CALLS else access[1]

    def _finish_loss(self, loss: _SimulatedLoss, *, is_hidden: bool) -> None:
        """Stop simulating a lost write. With `is_hidden`, report that its loss could go
        unnoticed."""
        self._seen.discard(loss)
        for key in loss.values:
            self._active.get(key, {}).pop(loss, None)
        if is_hidden:
            self._hidden[loss.write] = loss.write.keys or frozenset(loss.values)


def _may_have_affected_script(
    loss: _SimulatedLoss, step: _LosslessStep, with_loss: Sequence[PartialScript]
) -> bool:
    """Return whether a loss may have changed what a script did, unnoticed by the model.

    Args:
        loss: The simulated loss.
        step: The execution of the operation without the loss.
        with_loss: The operation's partly interpreted script calls when it is executed with the
            loss.
    """
    for script in step.scripts if step.is_explained else (*step.scripts, *with_loss):
        expected, actual = (
            [result for each in scripts if each.call == script.call for result in each.results]
            for scripts in (step.scripts, with_loss)
        )
        differs = actual != expected or any(
            result is None and not loss.values.keys().isdisjoint(keys) for keys, result in actual
        )
        if differs and not (step.is_explained and script.is_reproducible):
            return True
    return False


def has_untraced_script(model: ServerModel, op: AppOperation) -> bool:
    """Return whether an operation runs a script whose commands were not observed."""
    return op.is_scripted and any(
        str(args[0]).upper() in SCRIPTS and model.trace_of(args) is None
        for args in op.value.commands
    )


def completed_in_window(window: RiskWindow, op: AppOperation) -> bool:
    """Return whether an operation completed when and where a fault could have lost writes."""
    return window.start <= _completion_time(op) < window.end and window.node in (None, _node_of(op))


def _connected_keys(operations: Iterable[AppOperation], keys: set[bytes]) -> set[bytes]:
    """Return `keys` and all keys that are transitively linked to them by multi-key operations."""
    groups: dict[bytes, list[frozenset[bytes]]] = {}
    for group in {frozenset(op.keys) for op in operations if len(op.keys) > 1}:
        for key in group:
            groups.setdefault(key, []).append(group)
    found, stack = set(keys), list(keys)
    while stack:
        for group in groups.pop(stack.pop(), ()):
            stack += group - found
            found |= group
    return found


def _node_of(op: AppOperation) -> str | None:
    return (op.pair.done or op.pair.invoke).node


def _completion_time(op: AppOperation) -> int:
    return (op.pair.done or op.pair.invoke).time
