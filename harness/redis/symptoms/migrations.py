"""The symptoms of bugs in atomic slot migrations."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from harness.redis.symptoms.logs import (
    STARTING,
    Episode,
    episodes,
    logged,
    stopped_with,
    text_of,
    without,
)

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts

_CORRUPT: Final = "primary stream corruption"
_PROMOTED: Final = "(?:Failover election won|Taking over the primary)"
_DEMOTED: Final = "Reconfiguring myself as a replica"
_FULL_SYNC: Final = "Full resync from primary"
_IMPORT: Final = re.compile(r"New slot import job created: \{name: (\w+)")
_FOLLOWED_ID: Final = re.compile(rf"(?:{_FULL_SYNC}:|replication ID changed to) (\w+)")


class _Import(NamedTuple):
    """A slot import: its job's name, the importing primary, and when that began it, in ns."""

    job: str
    primary: str
    began: int


def failed_migration_fork(failure: FailureFacts) -> bool:
    """A primary logs `Can't begin slot migration snapshot in background`, and then fails an
    assertion on `server.slot_migration_pipe_read`."""
    assertion = "'server.slot_migration_pipe_read == -1 && "
    pattern = f"Can't begin slot migration snapshot in background{without(STARTING)}{assertion}"
    return stopped_with(failure, assertion) and logged(failure, pattern)


def split_import_command(failure: FailureFacts) -> bool:
    """A primary logs `New slot import job created`, and its replica logs `primary stream
    corruption` instead of that job. If that replica is promoted before it has synchronized again,
    the migrated keys and the primary's later writes are lost."""
    if failure.check == "damage" and "stream corruption" in failure.cause:
        errors = [*episodes(failure, _CORRUPT)]
        return bool(errors) and all(any(_missed_imports(failure, each)) for each in errors)
    if failure.rank != "lost":
        return False
    promotion = f"{_CORRUPT}{without(_FULL_SYNC, STARTING)}{_PROMOTED}"
    return any(
        _explains_loss(failure, missed, stall.until)
        for stall in episodes(failure, promotion, failure.logs)
        for missed in _missed_imports(failure, stall)
    )


def _missed_imports(failure: FailureFacts, error: Episode) -> Iterator[_Import]:
    """Yield the imports that a replica's primary began before an error, and the replica lacks."""
    before = [line for line in failure.logs[error.node] if line.time <= error.since]
    log = text_of(before)
    synchronizations = [line.time for line in before if _FULL_SYNC in line.text]
    for primary in _possible_primaries(failure, error.node, log):
        for line in failure.logs[primary]:
            is_in_stream = max(synchronizations, default=line.time) <= line.time <= error.since
            if is_in_stream and (job := _IMPORT.search(line.text)) and job[1] not in log:
                yield _Import(job[1], primary, line.time)


def _possible_primaries(failure: FailureFacts, replica: str, log: str) -> list[str]:
    """Return the node that created the last replication id in a replica's log.

    A restarted primary does not log its new id, so the result is then every other node.
    """
    others = [node for node in failure.logs if node != replica]
    if not (ids := _FOLLOWED_ID.findall(log)):
        return others
    created = f"(?:my new replication IDs are '|New replication ID is ){ids[-1]}"
    return [node for node in others if logged(failure, created, [node])] or others


def _explains_loss(failure: FailureFacts, missed: _Import, promoted: int) -> bool:
    """Return whether the first lost write is one that a replica misses together with an import."""
    if failure.lost is not None and failure.lost.done is not None:
        writer, time = failure.lost.done.node, failure.lost.done.time
    elif failure.nodes and failure.start_ns is not None:
        writer, time = failure.nodes[0], failure.start_ns
    else:
        return False
    if writer == missed.primary:
        return missed.began <= time <= promoted
    # A source that has restarted or failed over since the write may have lost the write itself.
    later = text_of([line for line in failure.logs.get(writer or "", ()) if line.time >= time])
    is_source = f"{{name: {missed.job}, operation: export" in later
    return is_source and STARTING not in later and _DEMOTED not in later
