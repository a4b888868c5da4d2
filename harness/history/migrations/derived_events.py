"""Derives the events that earlier releases stated in another form, after a history is decoded.

A derived event follows the event that it comes from, and has the same index. The history's lines
stay unchanged.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from harness.history.event_types.mismatches import MismatchFound
from harness.history.event_types.observations import LOGS, BlindSpot
from harness.history.events import Alarm, Crashed, CrashKind, Doubt, Event, Events, ProcessEnded
from harness.history.fault_table import facts_in
from harness.history.fault_timeline import fault_spans
from harness.history.server_logs.crash_reports import UNKNOWN_CAUSE, find_crashes

if TYPE_CHECKING:
    from harness.history.record import RunRecord

# Crash patterns in the logs of Redis and Valkey. Releases up to 0.3 stored only these matches, not
# the log lines.
_CRASH_PATTERNS: Final[Mapping[str, CrashKind]] = {
    "ASSERTION FAILED": "assertion",
    "crashed by signal": "signal",
}
_OUT_OF_MEMORY: Final = "Out Of Memory allocating"
_LOST_LOG: Final = r"cannot read the server logs|the log file of \S+ was deleted"
_RESULT_OF: Final = "result of "


def upgrade_decoded_events(events: Events, record: RunRecord | None) -> Events:
    """Return the events of a history, with those that a run of this release would also have."""
    derived = [*_crashes(events), *_lost_logs(events), *_unobserved_refusals(events, record)]
    return Events(sorted([*map(_with_command, events), *derived], key=attrgetter("index")))


def _crashes(events: Events) -> Iterator[Event[Crashed]]:
    """Yield the crashes of a run that recorded only untimed exits and matched log patterns."""
    exits, alarms = events.of(ProcessEnded), events.of(Alarm)
    if events.of(Crashed) or any(each.what.at is not None for each in exits):
        return
    traces: list[Event[Any]] = [*exits, *alarms]
    for process, source in {each.what.process: each for each in traces}.items():
        logged = " ".join(each.what.what for each in alarms if each.what.process == process)
        if _OUT_OF_MEMORY in logged:  # an abort for lack of memory is not a bug of the server
            continue
        by_log = [
            Crashed(process=process, kind=kind, cause=UNKNOWN_CAUSE, quote=text)
            for text, kind in _CRASH_PATTERNS.items()
            if repr(text) in logged
        ]
        by_exit = _crashes_by_exit_code([e.what for e in exits if e.what.process == process])
        assertions = [each for each in by_log if each.kind == "assertion"]
        # Use only the most specific evidence, because one crash leaves several traces: a failed
        # assertion ends in a signal, and only the exit code shows which signal was logged.
        for crash in assertions or by_exit or by_log:
            # The time is not known, so any fault of the run may have preceded the crash.
            yield replace(source, what=replace(crash, fatal=False, after=0))


def _crashes_by_exit_code(exits: Sequence[ProcessEnded]) -> list[Crashed]:
    """Return the crashes that the known exit codes of a process prove.

    The log line that an exit event quotes may come from a later start of the process, so it is used
    only to detect a refusal to load data, which has the exit code 1.
    """
    crashes: list[Crashed] = []
    for each in exits:
        if each.code is not None:
            lines = [each.what.partition(": ")[2] if each.code == 1 else ""]
            crashes += find_crashes(
                each.process, lines, code=each.code, exited=True, restarted=True
            )
    return crashes


def _lost_logs(events: Events) -> Iterator[Event[Any]]:
    """Yield a blind spot for each log whose loss a run stated only in words."""
    for event in events.of(Doubt):
        if re.match(_LOST_LOG, event.what.what):
            yield replace(event, what=BlindSpot(observation=LOGS, what=event.what.what))


def _unobserved_refusals(events: Events, record: RunRecord | None) -> Iterator[Event[Any]]:
    """Yield the blind spots of a run that recorded only when unobserved refusals began.

    Each lasts until the shard's next write, or until the faults that preceded it were healed.
    """
    shards = record.found.shards if record is not None and record.found is not None else []
    shard_of = {node: shard.name for shard in shards for node in shard.nodes}
    for event in events.tagged("clients"):
        for node, since in event.what.unobserved.items():
            ends = [
                start
                for other, spans in event.what.writes.items()
                if shard_of.get(other) == shard_of.get(node)
                for start, _ in spans
            ]
            faults = fault_spans(events, facts_in(record))
            ends.append(max((f.healing or 0 for f in faults if f.began <= since), default=0))
            until = min((end for end in ends if end > since), default=None)
            yield replace(event, what=event.what.blind_spot(node, until))


def _with_command(event: Event[Any]) -> Event[Any]:
    """Name the command of a wrong reply, which releases up to 0.6 stated only in its aspect."""
    if not isinstance(event.what, MismatchFound):
        return event
    found = event.what.mismatch
    if found.comparison != "replies" or found.command or found.type:
        return event
    if not found.aspect.startswith(_RESULT_OF):
        return event
    named = replace(found, command=found.aspect.removeprefix(_RESULT_OF))
    return replace(event, what=replace(event.what, mismatch=named))
