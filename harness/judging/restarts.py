"""Decides whether the persistence settings may explain a violation."""

from harness.account.faults import Faults
from harness.account.loss_causes import Event, MissingWrite
from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.judging.missing_writes import ViolationCause


def fsync_remedies(record: RunRecord) -> list[str]:
    """Return the target's advice on fsync, which matters even if a mere kill loses nothing."""
    suggested = record.suggested_options or {}
    return [text for text in record.remedies if "appendfsync" in suggested.get(text, ())]


def settings_allow_loss(record: RunRecord) -> bool:
    """Return whether the persistence settings let the run's faults lose acknowledged writes."""
    awaits_fsync = record.spec.write_concern.startswith("waitaof=1")
    return record.volatile is not None or (bool(fsync_remedies(record)) and not awaits_fsync)


def restart_explains(found: ViolationCause, recorded: Recorded) -> bool:
    """Return whether a node may have had the missing data, and restarted without it."""
    if found.cause.has_second_primary:
        return False
    return any(_follows_restart(each, found.write, recorded) for each in found.cause.events)


def _follows_restart(event: Event, write: MissingWrite | None, recorded: Recorded) -> bool:
    if not isinstance(event, Change):
        return True
    since = 0 if write is None else write.written.sent
    faults = PrimaryChanges.of(recorded).faults_that_emptied(event, since)
    return any(
        write is None
        or event.new in (None, write.held.node)
        or not _were_separated(write.held.node, event.new or "", since, each.injected, recorded)
        for each in faults
        if not each.facts.keeps_memory
    )


def _were_separated(source: str, node: str, begin: int, end: int, recorded: Recorded) -> bool:
    """Return whether partitions and downtime kept a node from `source` throughout an interval."""
    faults = Faults.of(recorded).effective()
    cuts = faults.where(lambda each: (source, node) in each.blocked_links)
    down = [period for each in (source, node) for period in faults.certainly_stopped(each, "down")]
    reached = begin
    for since, until in sorted([*cuts.possible_periods(), *down]):
        if since <= reached:
            reached = max(reached, until)
    return reached >= end
