"""Deliberate bugs of the Redis model (`--bug NAME`). `targets.bugs` patches them in."""

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import Command, RequestParser, pack
from targets.bugs import Bugs, Hit, OriginalMethod
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.persistence import AOF_NAME, AppendOnlyFile
from targets.replicated.redis_model.replication import (
    ReplicaManager,
    ReplicaSession,
    ReplicationStream,
)

BUGS = Bugs()
LOST_ONE_IN = 50


@BUGS.replaces(ReplicaManager, "count_replicas_at")
def wait_counts_what_was_sent(
    right: OriginalMethod, hit: Hit, primary: ReplicaManager, offset: int
) -> int:
    """WAIT counts the replicas that a write was sent to, not the replicas that acknowledged it."""
    if right(primary, offset) < len(primary.replicas):
        hit()
    return len(primary.replicas)


@BUGS.replaces(ReplicationStream, "since")
def wrong_resynchronization(
    right: OriginalMethod, hit: Hit, stream: ReplicationStream, stream_id: str, offset: int
) -> bytes | None:
    """A partial resynchronization skips the first command that the replica is missing."""
    backlog: bytes | None = right(stream, stream_id, offset)
    if not backlog:
        return backlog
    hit()
    return backlog[len(pack(RequestParser().feed(backlog)[0])) :]


@BUGS.replaces(AppendOnlyFile, "open")
async def transactions_in_halves(
    right: OriginalMethod, hit: Hit, file: AppendOnlyFile
) -> list[Command]:
    """After a torn write to its append-only file, a node restarts with half of a transaction."""
    disk = file._host.disk
    data = disk.read(AOF_NAME) if AOF_NAME in disk.names() else b""
    complete: list[Command] = await right(file)
    commands = RequestParser().feed(data)
    if len(commands) > len(complete):
        hit()
    return commands


@BUGS.replaces(Node, "_apply")
def expired_keys_come_back(right: OriginalMethod, hit: Hit, node: Node, entry: Command) -> Any:
    """Expired keys return without a TTL when a node loads its append-only file or
    resynchronizes."""
    if entry[0] == b"SET" and b"PXAT" in entry[3:4] and int(entry[4]) <= node.time_ms():
        hit()
        entry = entry[:3]
    return right(node, entry)


@BUGS.replaces(Node, "apply")
def commands_lost_by_replicas(
    right: OriginalMethod, hit: Hit, node: Node, entries: Sequence[Command]
) -> None:
    """A replica skips some commands in the replication stream."""
    is_write = entries[0][0] not in (b"PING", b"REPLCONF")
    if is_write and node.stream.offset % LOST_ONE_IN == 0:
        hit()
        node.propagate(entries)
    else:
        right(node, entries)


@BUGS.replaces(Node, "exec")
def transactions_survive_demotion(
    right: OriginalMethod, hit: Hit, node: Node, session: ReplicaSession
) -> None:
    """EXEC executes writes on a node that was demoted to a replica after MULTI."""
    if node.link is not None and any(node._is_write_command(c) for c in session.queued or ()):
        hit()
    denied, node.denied = node.denied, lambda: None  # type: ignore[method-assign]
    try:
        right(node, session)
    finally:
        node.denied = denied  # type: ignore[method-assign]
