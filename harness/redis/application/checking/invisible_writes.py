"""Finds the writes whose loss would be undetectable, because no recorded read shows the state that
they change.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation

UNREAD_RECORDS: Final = "idempotency records, which are not read"
LISTED_CONSUMER: Final = "a deleted consumer that may have been created again"
MOVED_STREAM: Final = "a stream that moved to another key"
UNREAD_TTL: Final = "a final read without TTLs"
UNREAD_GROUPS: Final = "a final read without consumer groups"
_MOVING_COMMANDS: Final = frozenset({b"COPY", b"RENAME", b"RENAMENX"})
_TTL_READS: Final = frozenset({b"EXPIRETIME", b"PEXPIRETIME", b"PTTL", b"TTL"})
_TTL_WRITES: Final = frozenset(
    {b"EXPIRE", b"EXPIREAT", b"GETEX", b"PERSIST", b"PEXPIRE", b"PEXPIREAT"}
)
_TTL_OPTIONS: Final = frozenset({b"EX", b"EXAT", b"PSETEX", b"PX", b"PXAT", b"SETEX"})
_GROUP_WRITES: Final = frozenset(
    b"XACK XAUTOCLAIM XCLAIM XGROUP XIDMPRECORD XNACK XREADGROUP XSETID".split()
)
# State that a read of the value does not show: the commands that write it, the commands that read
# it, and the reason to report.
_METADATA: Final = (
    (_TTL_WRITES, _TTL_READS, UNREAD_TTL),
    ({b"H" + name for name in _TTL_WRITES}, {b"H" + name for name in _TTL_READS}, UNREAD_TTL),
    (_GROUP_WRITES, {b"XINFO"}, UNREAD_GROUPS),
)
# Operations on a key in order, each with the commands that it and its scripts executed on that key.
KeyHistory = Sequence[tuple[AppOperation, Sequence[Sequence[bytes]]]]


def may_be_invisible(command: Sequence[bytes]) -> bool:
    """Return whether the loss of a command may be undetectable (see `invisible_writes`).

    The streaming check must leave such a command in the history.
    """
    names = [arg.upper() for arg in command[:2]]
    return names[0] == b"XIDMPRECORD" or names == [b"XGROUP", b"DELCONSUMER"]


def invisible_writes(
    history: KeyHistory, counts_records: Callable[[], bool] = lambda: False
) -> Iterator[tuple[AppOperation, str]]:
    """Yield the writes whose loss even reading the whole key would miss, with the reason.

    The model accepts consumers that it does not expect, because a blocked XREADGROUP creates a
    consumer even if it then fails. So XGROUP DELCONSUMER is checked only if the group or consumer
    is gone, which a read of this key cannot show after the stream has moved to another key.

    Args:
        history: The answered operations on one key, with the commands that they executed.
        counts_records: Returns whether the model checks how many message ids a stream remembers for
            idempotent XADD, which XIDMPRECORD changes.
    """
    consumers: dict[bytes, Any] = {}  # The last reply to XINFO CONSUMERS for each group.
    has_moved = False
    for op, commands in reversed(history):
        has_moved = has_moved or any(command[0].upper() in _MOVING_COMMANDS for command in commands)
        for command in commands:
            name = command[0].upper()
            if name == b"XIDMPRECORD" and not counts_records():
                yield op, UNREAD_RECORDS
            elif name in (b"XINFO", b"XGROUP") and len(command) > 3:
                action = command[1].upper()
                if action == b"CONSUMERS" and op.f == "read":
                    consumers.setdefault(command[3], op.value.reply)
                elif action == b"DELCONSUMER" and _lists_consumer(
                    consumers.get(command[3]), command[-1]
                ):
                    yield op, LISTED_CONSUMER
                elif action == b"DELCONSUMER" and has_moved and command[3] not in consumers:
                    yield op, MOVED_STREAM


def unread_metadata(
    model: ServerModel,
    key: bytes,
    history: KeyHistory,
    visible_at: Callable[[AppOperation], int | None],
) -> Iterator[tuple[AppOperation, str]]:
    """Yield the writes to a TTL or consumer group that a fault may have lost unnoticed.

    Such a loss is unnoticed if nothing read the TTL or group after the fault. This occurs in runs
    of earlier releases, whose final read fetched only the values. Each write comes with the reason
    to report.

    Args:
        model: The model of the server.
        key: A key that exists at the end of the run.
        history: The answered operations on the key, with the commands that they executed.
        visible_at: Returns the time from which a read would reveal the loss of a write, or None if
            no fault could have lost the write.
    """
    read_at = {  # For each read command, the time at which it was last invoked.
        command[0].upper(): op.pair.invoke.time
        for op, commands in history
        if op.is_read
        for command in commands
    }
    types = [op.value.reply for op, _ in history if op.is_read and op.value.name == "TYPE"]
    for kind, read in (("stream", b"XINFO"), ("hash", b"HPTTL")):
        if types and types[-1] != kind:  # other types have no consumer groups or field TTLs
            read_at[read] = max(read_at.get(read, -1), read_at[b"TYPE"])
    unread = [
        (position, writes, reason)
        for position, (op, commands) in enumerate(history)
        if (since := visible_at(op)) is not None
        for writes, reads, reason in _METADATA
        if all(read_at.get(name, -1) < since for name in reads)
        and (writes is _TTL_WRITES or any(each[0].upper() in writes for each in commands))
    ]
    if not unread:
        return
    backwards = reversed(range(len(history)))
    replaced = next(
        (i for i in backwards if _value_after_overwrite(model, key, history[i][0]) is not None), -1
    )
    for position, writes, reason in unread:
        op, commands = history[position]
        if position > replaced and any(each[0].upper() in writes for each in commands):
            yield op, reason
        elif position == replaced and _may_only_change_ttl(model, key, history[: position + 1]):
            yield op, UNREAD_TTL


def _may_only_change_ttl(model: ServerModel, key: bytes, history: KeyHistory) -> bool:
    """Return whether the last operation may have changed only the key's TTL.

    That is possible if the operation stores a value that the key has had before, and some command
    on the key involves a TTL.
    """
    args = (arg.upper() for _, commands in history for each in commands for arg in each)
    if (_TTL_WRITES | _TTL_OPTIONS).isdisjoint(args):
        return False
    last = _value_after_overwrite(model, key, history[-1][0])
    earlier = (_value_after_overwrite(model, key, op) for op, _ in reversed(history[:-1]))
    return any(each is not None and not model.values_differ(each, last) for each in earlier)


def _value_after_overwrite(model: ServerModel, key: bytes, op: AppOperation) -> Any:
    """Return a snapshot of `key` after `op` if `op` overwrites it unconditionally; otherwise
    None."""
    if op.f in ("read", "other") or (op.f == "exec" and op.value.reply is None):
        return None
    # Start with the key unknown. It becomes known only if the write ignores the previous value.
    keyspace = model.keyspace(op.keys)
    keyspace.execute(op.f, op.value._replace(reply=None), False)
    return None if key in keyspace.unknown else keyspace.copy(key)


def _lists_consumer(reply: Any, consumer: bytes) -> bool:
    """Return whether a reply to XINFO CONSUMERS lists a consumer. Replies are Latin-1 strings."""
    return type(reply) is tuple and any(
        type(each) is tuple and each[:2] == ("name", consumer.decode("latin-1")) for each in reply
    )
