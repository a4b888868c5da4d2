"""Decides whether a lost write changed data, if the model did not know the values of its keys.

A higher offset after the write is not enough, because other clients advance the offset too, and so
does a command that only finds its key expired.
"""

from collections.abc import Iterable

from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.redis.history.recorded_commands import RecordedCommand


class ChangeEvidence:
    def __init__(self, model: ServerModel, operations: Iterable[AppOperation]) -> None:
        self._model = model
        # The writes whose interval of offsets overlaps that of another write.
        self._overlapping: set[AppOperation] = set()
        intervals = [
            (op.epoch, position.before, position.after, op)
            for op in operations
            if op.may_change_data and (position := op.position) is not None
            if position.before is not None and position.after is not None
        ]
        end, widest = (-1, -1), None
        for epoch, before, after, op in sorted(intervals, key=lambda each: each[:3]):
            if widest is not None and (epoch, before) < end and not _is_same_request(op, widest):
                self._overlapping |= {op, widest}
            if (epoch, after) > end:
                end, widest = (epoch, after), op

    def has_changed_data(self, write: AppOperation) -> bool:
        has_offsets = write.position is not None and write.position.after is not None
        is_alone = has_offsets and write not in self._overlapping
        if write.f == "other":
            return is_alone or not has_offsets
        if write.f == "write":
            if write.value.reply in (None, 0, ()):
                # A command that stores an empty result deletes its destination.
                is_store = write.value.name.upper().endswith("STORE")
                return is_alone and (is_store or self._creates_data(write))
            if _reply_shows_change(write.value):
                return True
        return is_alone or self._creates_data(write)

    def _creates_data(self, write: AppOperation) -> bool:
        """Return whether one of a write's commands would change an empty database."""
        empty = self._model.keyspace()
        for args in write.value.commands:
            for command in self._model.trace_of(args) or [args]:
                empty.execute("write", RecordedCommand(command, None, *write.value.times), False)
        return bool(empty.written)


def _reply_shows_change(command: RecordedCommand) -> bool:
    """Return whether a non-empty reply counts changes, or contains the data that was taken.

    Other replies prove nothing: LTRIM returns OK, and GETEX a value, with or without a change.
    """
    if isinstance(command.reply, int):
        return command.reply > 0
    name = command.name.upper()
    if name == "XREADGROUP":
        return command.args[-1] == ">"
    return "POP" in name or "MOVE" in name or name in ("GETDEL", "RENAME")


def _is_same_request(first: AppOperation, second: AppOperation) -> bool:
    """Return whether two operations are copies of one command for different groups of keys."""
    return first.connection == second.connection and first.value.args == second.value.args
