"""The symptoms of bugs in the AOF and in snapshots."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final

from harness.checkers.accesses import is_transaction
from harness.redis.symptoms.logs import (
    READY,
    STARTING,
    episodes,
    follows,
    logged,
    power_failures,
    stopped_with,
    text_of,
    without,
)

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

# A write stays unsynced for at most the period of `everysec` and one sync of the fault `slow-disk`.
MAX_UNSYNCED_NS: Final = 2 * 10**9
# With `always`, the next turn of the event loop syncs a write. Turns are at most 100 ms apart.
MAX_TURN_NS: Final = 250 * 10**6
# The violations that show a part of a transaction, or its commands in another order.
_PARTIAL_TRANSACTION: Final = ("G1b", "incompatible-order", "dependency-cycle")
_REVERTED: Final = "Revert incomplete MULTI/EXEC"
_SHORT_READ: Final = "short read while loading the AOF"
_REWRITTEN: Final = "Background AOF rewrite finished successfully"
_SOLVED: Final = "AOF write error looks solved"
_LOADED: Final = "DB loaded from append only file"
_BAD_FORMAT: Final = "Bad file format reading the append only file"
_WRITES_BLOCKED: Final = "Errors writing to the AOF file"


def _is_wrong_data(failure: FailureFacts) -> bool:
    """Return whether a violation concerns the contents of keys, and not the servers' health."""
    return failure.rank != "crash" and bool(failure.operations or failure.mismatch)


def default_user_off(failure: FailureFacts) -> bool:
    """The default user is off, and a node logs NOPERM while it replays its AOF."""
    is_off = failure.settings.get("user", "").startswith("default off")
    if failure.error.startswith("'NOPERM"):
        return is_off
    replays = episodes(failure, "AOF-loading-client: '-?NOPERM")
    return is_off and _is_wrong_data(failure) and any(follows(failure, e) for e in replays)


def _was_unsynced(failure: FailureFacts, window_ns: int = MAX_UNSYNCED_NS) -> bool:
    """Return whether a node acknowledged a lost write just before its power failed."""
    if failure.rank != "lost":
        return False
    writes = failure.operations if failure.lost is None else [failure.lost]
    return any(
        write.invoke.time <= power_failure <= write.done.time + window_ns
        for write in writes
        if write.done is not None
        for power_failure in power_failures(failure, write.done.node)
    )


def early_waitaof(failure: FailureFacts) -> bool:
    """A power failure loses a write that WAITAOF has just confirmed, with `appendfsync
    everysec`."""
    is_confirmed = failure.write_concern.startswith("waitaof=1")
    is_periodic = failure.settings.get("appendfsync", "everysec") == "everysec"
    return is_confirmed and is_periodic and _was_unsynced(failure)


def early_reply_of_io_threads(failure: FailureFacts) -> bool:
    """With `appendfsync always` and I/O threads, a power failure loses a write that the node
    acknowledged in its last turn of the event loop."""
    settings = failure.settings
    is_synced = (settings.get("appendonly"), settings.get("appendfsync")) == ("yes", "always")
    is_slowed = not {"delays-disk", "paused", "clock"}.isdisjoint(failure.fault_tags)
    window_ns = MAX_UNSYNCED_NS if is_slowed else MAX_TURN_NS
    has_threads = settings.get("io-threads", "1") != "1"
    return is_synced and has_threads and _was_unsynced(failure, window_ns)


def torn_transaction(failure: FailureFacts) -> bool:
    """A node truncates its AOF without reverting a transaction. After its next load, the keys of
    an unanswered transaction are wrong, or the writes behind that transaction are reverted too."""
    # The line about a reverted transaction replaces the line about a short read.
    for cut in episodes(failure, rf"{_SHORT_READ}[^\n]*\n[^\n]*Truncating the AOF"):
        later = text_of([line for line in failure.logs[cut.node] if line.time >= cut.until])
        is_reloaded = failure.check == "persistence" or later.count(_LOADED) > 1
        if not (_is_wrong_data(failure) and follows(failure, cut) and is_reloaded):
            continue
        if failure.rank == "lost":
            if (failure.start_ns or 0) >= cut.since and _reverts_earlier_part(later):
                return True
            continue
        torn = [each.value for each in failure.unanswered if each.invoke.time <= cut.since]
        if torn and "MULTI calls can not be nested" in later:
            return True
        # Valkey logs nothing about the nested MULTI.
        is_partial = failure.id in (*_PARTIAL_TRANSACTION, "reloaded-data-mismatch")
        if is_partial and failure.server.startswith("Valkey") and any(map(_is_transaction, torn)):
            return True
    return False


def _reverts_earlier_part(log: str) -> bool:
    """Return whether a later truncation cuts the same file before the end of the first one."""
    cuts = re.findall(r"Truncating the AOF (\S+) at offset (\d+)", log)
    return _REVERTED in log and any(
        file == cuts[0][0] and int(offset) < int(cuts[0][1]) for file, offset in cuts
    )


def _is_transaction(value: object) -> bool:
    """The value of an operation may begin with the number of an independent set of keys."""
    steps = value[-1] if isinstance(value, list) and value else None
    return is_transaction(value) or is_transaction(steps)


def aof_hole(failure: FailureFacts) -> bool:
    """A write fails in a file that a rewrite has opened: `Short write`, or `AOF write error looks
    solved`. The node logs `Bad file format` for that file, which has zeros between two commands.

    Only a simulated run inspects the file.
    """
    # The server logs one write error in 30 s, but the end of every such error.
    failed_write = f"Short write while writing to the AOF file|{_SOLVED}"
    # Only a rewrite that starts after the short write replaces the file with the hole.
    started = "Background append only file rewriting started"
    unrepaired = f"{without(started)}(?:{started}{without(_REWRITTEN)})?"
    # The beginning of a long log is missing, and may have had the rewrite.
    opened = rf"(?:\A|{started}|on background rewrite|Reused RDB file){without(STARTING, READY)}"
    pattern = f"{opened}(?:{failed_write}){unrepaired}{_BAD_FORMAT}"
    nodes = [node for node in failure.nodes if failure.refused_zeros.get(node, True)]
    return stopped_with(failure, _BAD_FORMAT) and logged(failure, pattern, nodes)


def aof_zero_tail(failure: FailureFacts) -> bool:
    """A power failure leaves zeros at the end of a node's AOF, and the node logs `Bad file format`
    for that file instead of starting."""
    if not stopped_with(failure, _BAD_FORMAT):
        return False
    for tail in (each for each in failure.zero_tails if each.node in failure.nodes):
        later = text_of([line for line in failure.logs.get(tail.node, ()) if line.time > tail.time])
        # Redis 6 has only one such file, and does not name it.
        refusal = rf"{_BAD_FORMAT}(?::| \S*{re.escape(os.path.basename(tail.file))})"
        if READY not in later and re.search(refusal, later):
            return True
    return False


def torn_before_rewrite(failure: FailureFacts) -> bool:
    """A node's power fails between `Creating AOF incr file` and the end of that rewrite, without
    `appendfsync always`. The node then logs `the truncated file is not the last file`."""
    error = "the truncated file is not the last file"
    rewrite = (
        rf"Creating AOF incr file \S+ on background rewrite{without(_REWRITTEN, READY)}{error}"
    )
    is_deferred = failure.settings.get("appendfsync") != "always"
    return (is_deferred and stopped_with(failure, error)) and any(
        each.since <= power_failure <= each.until
        for each in episodes(failure, rewrite)
        for power_failure in power_failures(failure, each.node)
    )


def deleted_base_file(failure: FailureFacts) -> bool:
    """A node fails to sync the AOF's directory, and later logs `Unable to obtain the AOF file`
    for a base file."""
    unloadable = "Unable to obtain the AOF file"
    return stopped_with(failure, unloadable) and logged(
        failure, rf"Fail to fsync AOF directory{without(_REWRITTEN)}{unloadable} \S+\.base\."
    )


def _stays_blocked_after(failure: FailureFacts, pattern: str) -> bool:
    until_the_end = without(STARTING, _SOLVED) + r"\Z"
    problems = failure.cause.split("; ")
    is_blocked = failure.check == "recovers" and all(_WRITES_BLOCKED in each for each in problems)
    return is_blocked and logged(failure, pattern + until_the_end)


def blocked_after_first_rewrite(failure: FailureFacts) -> bool:
    """A node still replies MISCONF after a write to the AOF and the rewrite that switches the AOF
    on have both failed."""
    during = without(_REWRITTEN, STARTING)
    return _stays_blocked_after(
        failure,
        f"Creating AOF incr file temp-{during}(?:Error|Short write while) writing to the AOF file"
        f"{during}Background AOF rewrite terminated with error",
    )


def blocked_after_failed_fsync(failure: FailureFacts) -> bool:
    """A node still replies MISCONF after `Fail to fsync the AOF file`, and no write has failed."""
    return _stays_blocked_after(failure, "Fail to fsync the AOF file") and not (
        _stays_blocked_after(failure, "(?:Error|Short write while) writing to the AOF file")
    )
