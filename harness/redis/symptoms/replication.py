"""The symptoms of bugs in the synchronization of replicas."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from harness.redis.symptoms.logs import (
    READY,
    STARTING,
    episodes,
    follows,
    logged,
    rejected_snapshots,
    stopped_with,
    without,
)

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

_LOADING: Final = "sync: Loading DB in memory"
_SYNCHRONIZED: Final = "sync: Finished with success"


def failed_fork(failure: FailureFacts) -> bool:
    """A primary logs `BGSAVE for replication failed`, and then fails an assertion on
    `server.rdb_pipe_read`."""
    assertion = "'server.rdb_pipe_read == -1 && "
    pattern = f"BGSAVE for replication failed{without(STARTING)}{assertion}"
    return stopped_with(failure, assertion) and logged(failure, pattern)


def io_threads_failed_fork(failure: FailureFacts) -> bool:
    """A primary logs `BGSAVE for replication failed`, and then crashes in
    `processClientsFromIOThread`."""
    pattern = f"BGSAVE for replication failed{without(STARTING)}crashed by signal: 11"
    return stopped_with(failure, "processClientsFromIOThread") and logged(failure, pattern)


def wait_for_empty_replica(failure: FailureFacts) -> bool:
    """WAIT has confirmed a lost write that its primary executed before it logged `Replication
    backlog created`."""
    write = failure.lost
    if write is None or write.done is None or not failure.write_concern.startswith("wait"):
        return False
    pattern = f"{READY}{without(STARTING)}Replication backlog created"
    periods = episodes(failure, pattern, [write.done.node or ""])
    return any(
        each.since <= write.done.time and write.invoke.time <= each.until for each in periods
    )


def gap_in_replica_aof(failure: FailureFacts) -> bool:
    """A replica's AOF lacks writes, and the file's base is the snapshot of a dual-channel
    synchronization: `Reused RDB file from primary sync`."""
    replaced = "Background AOF rewrite finished successfully", _LOADING
    pattern = (
        f"Successfully streamed replication data into memory{without(*replaced)}"
        rf"Reused RDB file from primary sync{without(*replaced)}\Z"
    )
    # A synchronization before the clients began had no writes to miss.
    return failure.id == "reloaded-data-mismatch" and any(
        each.since > 0 for each in episodes(failure, pattern)
    )


def field_ttl_blocks_synchronization(failure: FailureFacts) -> bool:
    """A replica's link stays down, and its primary's last snapshot ends with `Can't store key` in
    an older RDB version."""
    is_down = failure.check == "recovers" and failure.cause.startswith("the replication link from")
    error, success = "Can't store key", "Background RDB transfer terminated with success"
    pattern = rf"{error} [^\n]* in RDB version{without(error, success, STARTING)}\Z"
    is_dual_channel = failure.settings.get("dual-channel-replication-enabled") == "yes"
    return is_down and is_dual_channel and logged(failure, pattern, failure.logs)


def exit_on_intact_snapshot(failure: FailureFacts) -> bool:
    """A replica aborts a dual-channel synchronization while it loads the snapshot, and exits with
    `Unexpected EOF reading RDB file`."""
    error, during = "Unexpected EOF reading RDB file", without(_SYNCHRONIZED, STARTING)
    is_rejected = rejected_snapshots(failure, error) or stopped_with(failure, "Short read or OOM")
    return is_rejected and logged(
        failure, f"{_LOADING}{during}Aborting dual channel sync{during}{error}"
    )


def crash_after_reset(failure: FailureFacts) -> bool:
    """A replica crashes with SIGSEGV just after `Aborting dual channel sync. Main channel psync
    result`."""
    crash = "crashed by signal: 11"
    pattern = (
        rf"Aborting dual channel sync\. Main channel psync result(?:[^\n]*\n){{1,6}}[^\n]*{crash}"
    )
    return stopped_with(failure, crash) and any(
        follows(failure, each) and each.until - each.since < 10**8
        for each in episodes(failure, pattern)
    )


def new_primary_during_load(failure: FailureFacts) -> bool:
    """A cluster replica logs `Reconfiguring myself` while it loads a snapshot. Before its next full
    synchronization it crashes, reports a protocol error, or differs from its primary."""
    if not (failure.rank == "crash" or failure.check in ("damage", "copies")):
        return False
    during = without(_SYNCHRONIZED, STARTING, "Failed trying to load")
    interrupted = f"{_LOADING}{during}Reconfiguring myself"
    harm = "crashed by signal|ASSERTION FAILED" if failure.rank == "crash" else r"\Z"
    if failure.check == "damage":
        if "Protocol error" not in failure.cause and "stream corruption" not in failure.cause:
            return False
        harm = "Protocol error|stream corruption"
    pattern = f"{interrupted}{without(_LOADING, STARTING)}(?:{harm})"
    return any(follows(failure, each) for each in episodes(failure, pattern))
