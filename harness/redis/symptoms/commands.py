"""The symptoms of bugs in particular commands, and of the bugs of older servers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from harness.history.values.keyed_values import number_of
from harness.redis.symptoms.logs import (
    STARTING,
    episodes,
    power_failures,
    rejected_snapshots,
    stopped_with,
    without,
)

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

_SURPLUS_MESSAGES: Final = (
    "message-duplicated",
    "message-after-unsubscribe",
    "message-never-published",
)


def empty_stream_node(failure: FailureFacts) -> bool:
    """A server rejects a snapshot with `Stream listpack bad entry count`."""
    return rejected_snapshots(failure, "Stream listpack bad entry count")


# --- bugs that current releases have fixed


def relative_ttl(failure: FailureFacts) -> bool:
    """Another node reports a TTL as if it had started later, but before that read."""
    if failure.id != "ttl-changed" or [p.invoke.f for p in failure.operations] != ["set", "left"]:
        return False
    write, read = failure.operations
    shortened_ms = number_of(write.invoke) - number_of(read.outcome)
    elapsed_ms = (read.invoke.time - write.outcome.time) / 1e6
    return write.outcome.node != read.outcome.node and 0 <= shortened_ms < elapsed_ms


def sharded_message_as_ordinary(failure: FailureFacts) -> bool:
    """The surplus messages of a SUBSCRIBE were all sent with SPUBLISH, and the same client's
    SSUBSCRIBE received none of them."""
    if failure.id not in _SURPLUS_MESSAGES:
        return False
    publishes = [p.invoke for p in failure.history if p.invoke.f.startswith("publish")]
    sharded = {number_of(op) for op in publishes if "SPUBLISH" in (op.how or "")}
    ordinary = {number_of(op) for op in publishes if op.how != "SPUBLISH"}
    surplus: set[int] = set()
    for listen in (p for p in failure.operations if p.invoke.f == "listen" and p.type == "ok"):
        for subscription, received in listen.outcome.value[1].items():
            heard = received.get("heard", [])
            wrong = {*received.get("late", ()), *(n for n in heard if heard.count(n) > 1)}
            if subscription.startswith("SUBSCRIBE"):
                surplus |= wrong | ({*heard} - ordinary)
            elif wrong or (heard and subscription.startswith("SSUBSCRIBE")):
                return False
    return bool(surplus) and surplus <= sharded


def unsynced_directory(failure: FailureFacts) -> bool:
    """With `appendfsync always`, a power failure loses a write that a node acknowledged after it
    had begun a rewrite."""
    if failure.lost is None or failure.settings.get("appendfsync") != "always":
        return False
    write = failure.lost.outcome
    pattern = f"Background append only file rewriting started{without(STARTING)}{STARTING}"
    return any(
        rewrite.since <= write.time <= power <= rewrite.until
        for rewrite in episodes(failure, pattern, [write.node or ""])
        for power in power_failures(failure, rewrite.node)
    )


def chained_replica_crash(failure: FailureFacts) -> bool:
    """With dual-channel replication, a node fails the assertion
    `listLength(server.replicas) == 0`."""
    return failure.settings.get("dual-channel-replication-enabled") == "yes" and stopped_with(
        failure, "'listLength(server.replicas) == 0'"
    )
