"""XDELEX, XACKDEL and XNACK of Redis 8, which handle consumer groups' references to entries.

A group references an entry if the entry is pending in it, or if the group has not yet read it.
"""

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.datatypes.streams import parse_stream_id, remove_entry
from targets.engine.execution import Call, Commands
from targets.engine.parsing import integer
from targets.engine.table import ONE
from targets.engine.values import COUNT_MAX, ConsumerGroup, PendingEntry, Stream, StreamId

COMMANDS: Commands = Commands()

POLICIES: Final = (b"KEEPREF", b"DELREF", b"ACKED")
ABSENT, DELETED, REFERENCED = -1, 1, 2  # the reply codes of XDELEX and XACKDEL for each id


def is_referenced(stream: Stream, entry_id: StreamId) -> bool:
    """Return whether a group has an entry pending, or has yet to read it."""
    return any(
        entry_id in group.pending or entry_id > group.last_id for group in stream.groups.values()
    )


def remove_references(stream: Stream, entry_id: StreamId) -> bool:
    """Remove an entry from every group's pending list; return whether it was in any."""
    found = [group.pending.pop(entry_id, None) for group in stream.groups.values()]
    return any(each is not None for each in found)


def _parse_policy_and_ids(args: Command) -> tuple[bytes, Sequence[bytes]]:
    """Return the policy and the ids of `[KEEPREF | DELREF | ACKED] IDS numids id …`."""
    policy: bytes | None = None
    ids: Sequence[bytes] | None = None
    i = 0
    while i < len(args):
        arg = args[i].upper()
        if arg in POLICIES and policy is None:
            policy = arg
        elif arg == b"IDS" and i + 1 < len(args):
            try:
                count = integer(args[i + 1])
            except Error:
                count = 0
            if count <= 0:
                raise Error("ERR Number of IDs must be a positive integer")
            ids = args[i + 2 : i + 2 + count]
            if len(ids) != count:
                raise Error("ERR The `numids` parameter must match the number of arguments")
            i += 1 + count
        else:
            raise BadSyntax
        i += 1
    if ids is None:
        raise BadSyntax
    return policy or b"KEEPREF", ids


def _delete_entry(stream: Stream, entry_id: StreamId, policy: bytes) -> int:
    """Delete an entry if the reference policy allows it; return the reply code for its id."""
    if policy == b"ACKED" and is_referenced(stream, entry_id):
        return REFERENCED
    existed = remove_entry(stream, entry_id)
    if existed:
        stream.max_deleted = max(stream.max_deleted, entry_id)
    if policy == b"DELREF":
        remove_references(stream, entry_id)
    return DELETED if existed else ABSENT


@COMMANDS.command("XDELEX", -5, "write fast", ONE)
def _xdelex(call: Call, cmd: Command) -> Any:
    stream = call.lookup_typed(cmd[1], Stream)
    policy, args = _parse_policy_and_ids(cmd[2:])
    if stream is None:
        return [ABSENT for _ in args]
    # Parse every id first, so that a malformed id leaves the stream unchanged.
    replies = [
        _delete_entry(stream, entry_id, policy) for entry_id in [*map(parse_stream_id, args)]
    ]
    if DELETED in replies or policy == b"DELREF":
        call.touch(cmd[1])
    return replies


@COMMANDS.command("XACKDEL", -6, "write fast", ONE)
def _xackdel(call: Call, cmd: Command) -> Any:
    stream = call.lookup_typed(cmd[1], Stream)
    group: ConsumerGroup | None = None if stream is None else stream.groups.get(cmd[2])
    policy, args = _parse_policy_and_ids(cmd[3:])
    if stream is None or group is None:
        return [ABSENT for _ in args]
    replies = []
    for entry_id in [parse_stream_id(arg) for arg in args]:
        if group.pending.pop(entry_id, None) is None:
            replies.append(ABSENT)
        else:
            deleted = _delete_entry(stream, entry_id, policy)
            replies.append(REFERENCED if deleted == REFERENCED else DELETED)
    if any(reply != ABSENT for reply in replies):
        call.touch(cmd[1])
    return replies


@COMMANDS.command("XNACK", -7, "write fast", ONE)
def _xnack(call: Call, cmd: Command) -> Any:
    """Release pending entries, which then belong to no consumer."""
    stream = call.lookup_typed(cmd[1], Stream)
    group: ConsumerGroup | None = None if stream is None else stream.groups.get(cmd[2])
    if group is None:
        raise Error("NOGROUP No such key or consumer group")
    mode = cmd[3].upper()
    if mode not in (b"SILENT", b"FAIL", b"FATAL") or cmd[4].upper() != b"IDS":
        raise BadSyntax
    end = 6 + integer(cmd[5])
    ids, args = [parse_stream_id(arg) for arg in cmd[6:end]], [arg.upper() for arg in cmd[end:]]
    force = b"FORCE" in args
    args = [arg for arg in args if arg != b"FORCE"]
    if args and (len(args) != 2 or args[0] != b"RETRYCOUNT"):
        raise BadSyntax
    count = integer(args[1]) if args else COUNT_MAX if mode == b"FATAL" else None
    released = 0
    for entry_id in ids:
        if force and entry_id in stream.entries:
            group.pending.setdefault(entry_id, PendingEntry(b"", 0, 0))
        if (pending := group.pending.get(entry_id)) is None:
            continue
        pending.consumer, pending.time_ms = b"", 0
        pending.count = max(0, pending.count - (mode == b"SILENT")) if count is None else count
        released += 1
    if released:
        call.touch(cmd[1])
    return released
