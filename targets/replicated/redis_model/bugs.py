"""Deliberate bugs of the Redis model (`--bug NAME`). `targets.bugs` patches them in."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from harness.redis.resp import Command, RequestParser, pack
from targets.bugs import Bugs, Hit, Right
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.persistence import NAME, AppendOnlyFile
from targets.replicated.redis_model.replication import Primary, ReplicaSession, Stream

BUGS = Bugs()
LOST_ONE_IN = 50


@BUGS.replaces(Primary, "count_replicas_at")
def wait_counts_what_was_sent(right: Right, hit: Hit, primary: Primary, offset: int) -> int:
    """WAIT counts the replicas that a write was sent to, not the replicas that acknowledged it."""
    if right(primary, offset) < len(primary.feeds):
        hit()
    return len(primary.feeds)


@BUGS.replaces(Stream, "since")
def wrong_resynchronization(
    right: Right, hit: Hit, stream: Stream, stream_id: str, offset: int
) -> bytes | None:
    """A partial resynchronization skips the first command that the replica is missing."""
    kept: bytes | None = right(stream, stream_id, offset)
    if not kept:
        return kept
    hit()
    return kept[len(pack(RequestParser().feed(kept)[0])) :]


@BUGS.replaces(AppendOnlyFile, "open")
async def transactions_in_halves(right: Right, hit: Hit, file: AppendOnlyFile) -> list[Command]:
    """After a torn write to its append-only file, a node restarts with half of a transaction."""
    disk = file._host.disk
    data = disk.read(NAME) if NAME in disk.names() else b""
    whole: list[Command] = await right(file)
    commands = RequestParser().feed(data)
    if len(commands) > len(whole):
        hit()
    return commands


@BUGS.replaces(Node, "_apply")
def expired_keys_come_back(right: Right, hit: Hit, node: Node, entry: Command) -> Any:
    """Expired keys return without a TTL when a node loads its append-only file or
    resynchronizes."""
    if entry[0] == b"SET" and b"PXAT" in entry[3:4] and int(entry[4]) <= node.time_ms():
        hit()
        entry = entry[:3]
    return right(node, entry)


@BUGS.replaces(Node, "apply")
def commands_lost_by_replicas(
    right: Right, hit: Hit, node: Node, entries: Sequence[Command]
) -> None:
    """A replica skips some commands in the replication stream."""
    lasting = entries[0][0] not in (b"PING", b"REPLCONF")
    if lasting and node.stream.offset % LOST_ONE_IN == 0:
        hit()
        node.propagate(entries)
    else:
        right(node, entries)


@BUGS.replaces(Node, "exec")
def transactions_survive_demotion(
    right: Right, hit: Hit, node: Node, session: ReplicaSession
) -> None:
    """EXEC executes writes on a node that was demoted to a replica after MULTI."""
    if node.link is not None and any(node._writes(c) for c in session.queued or ()):
        hit()
    denied, node.denied = node.denied, lambda: None  # type: ignore[method-assign]
    try:
        right(node, session)
    finally:
        node.denied = denied  # type: ignore[method-assign]
