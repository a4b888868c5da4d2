"""Describes the events of a run that are neither operations nor faults."""

from harness.history.event_types.observations import BlindSpot, ServiceExamined
from harness.history.event_types.plugin_events import PluginEvent
from harness.history.events import (
    Alarm,
    BugHit,
    Crashed,
    Digests,
    Doubt,
    Ended,
    Event,
    Evicted,
    FinalBegan,
    Healed,
    InvariantBroken,
    PrimariesAtStart,
    ProcessEnded,
    ReplicasCompared,
    RunEventPayload,
    Settled,
    SlotsRepaired,
    SlotsSeen,
)
from harness.wording.sentences import (
    format_count,
    format_duration_ms,
    join_with_and,
    replicas_match,
)


def describe_run_event(event: Event[RunEventPayload]) -> str:
    """Describe an event, without a full stop. Return "" for events that are reported elsewhere."""
    if isinstance(event.what, Settled):
        return _describe_recovery(event.what, event.error)
    sentence = (
        _describe_lifecycle_event(event.what)
        or _describe_process_event(event.what)
        or _describe_data_event(event.what)
    )
    return f"{sentence}: {event.error}" if sentence and event.error else sentence


def _describe_recovery(what: Settled, error: str | None) -> str:
    after = format_duration_ms(what.ms if what.ms is not None else what.waited_ms)
    if error is not None:
        return f"the database had not recovered {after} after all faults were healed: {error}"
    return f"the database recovered {after} after all faults were healed"


def _describe_lifecycle_event(what: RunEventPayload) -> str:
    match what:
        case Healed():
            return "all faults were healed"
        case FinalBegan():
            return "the final reads began"
        case Ended():
            return "the run ended"
        case ServiceExamined():
            return "; ".join(what.problems)
        case Doubt() | BlindSpot():
            return what.what
        case BugHit():
            return f"the deliberate bug {what.bug} was triggered {format_count(what.hits, 'time')}"
        case PluginEvent():
            return what.describe()
        case _:
            return ""


def _describe_process_event(what: RunEventPayload) -> str:
    match what:
        case ProcessEnded() | InvariantBroken():
            return f"{what.process}: {what.what}"
        case Crashed():
            return f"{what.process} crashed: {what.quote or what.cause}"
        case Alarm():
            return f"{what.process} {what.what}"
        case Evicted() if what.keys:
            return (
                f"{what.node} evicted {format_count(what.keys, 'key')} because its memory was full"
            )
        case PrimariesAtStart():
            reads = ", then ".join(f"{read.node} in term {read.term}" for read in what.reads)
            return f"reads were served as the primary of {what.shard} by {reads}"
        case SlotsSeen():
            return f"{format_count(len(what.owners), 'node')} reported the owners of the hash slots"
        case SlotsRepaired():
            return (
                "the harness, acting as an operator, assigned "
                f"{format_count(what.slots, 'slot')} to "
                f"{what.node}"
            )
        case _:
            return ""


def _describe_data_event(what: RunEventPayload) -> str:
    match what:
        case ReplicasCompared(count=0, error=None, replicas=[_, *_]):
            return (
                f"{replicas_match(what.replicas)} {what.primary} on "
                f"{format_count(what.held, 'key')}"
            )
        case ReplicasCompared(count=0):
            return (
                "replicas were not compared with the "
                f"primary{f': {what.error}' if what.error else ''}"
            )
        case ReplicasCompared():
            return (
                f"found {format_count(what.count, 'difference')} between replicas and the primary"
            )
        case Digests():
            differing = [name for name, digest in what.nodes.items() if digest != what.replay]
            nodes = join_with_and(differing or [*what.nodes])
            has = "has" if len(differing or what.nodes) == 1 else "have"
            data = "data that differs from" if differing else "the same data as"
            return f"{nodes} {has} {data} a replay of the transaction log"
        case _:
            return ""
