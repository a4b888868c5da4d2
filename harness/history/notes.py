"""Describes the events of a run that are neither operations nor faults."""

from __future__ import annotations

from harness.history.application_events import ApplicationEnded, OthersSeen, TrafficSeen
from harness.history.events import (
    Alarm,
    BugHit,
    Compared,
    Crashed,
    Digests,
    Doubt,
    Ended,
    Event,
    Evicted,
    FinalBegan,
    Healed,
    InvariantBroken,
    Noted,
    ProcessEnded,
    Settled,
    SlotsRepaired,
    SlotsSeen,
)
from harness.history.sentences import counted, lasting, listed, replicas_match


def told(event: Event[Noted]) -> str:
    """Describe an event, without a full stop. Return "" for events that are reported elsewhere."""
    if isinstance(event.what, Settled):
        return _settled(event.what, event.error)
    sentence = _of_the_run(event.what) or _of_processes(event.what) or _of_data(event.what)
    return f"{sentence}: {event.error}" if sentence and event.error else sentence


def _settled(what: Settled, error: str | None) -> str:
    after = lasting(what.ms if what.ms is not None else what.waited_ms)
    if error is not None:
        return f"the database had not recovered {after} after all faults were healed: {error}"
    return f"the database recovered {after} after all faults were healed"


def _of_the_run(what: Noted) -> str:
    match what:
        case Healed():
            return "all faults were healed"
        case FinalBegan():
            return "the final reads began"
        case Ended():
            return "the run ended"
        case Doubt():
            return what.what
        case BugHit():
            return f"the deliberate bug {what.bug} was triggered {counted(what.hits, 'time')}"
        case ApplicationEnded():
            how = "was still running" if what.code is None else f"exited with code {what.code}"
            return f"the application {how} after {lasting(what.seconds * 1000)}"
        case _:
            return ""


def _of_processes(what: Noted) -> str:
    match what:
        case ProcessEnded() | InvariantBroken():
            return f"{what.process}: {what.what}"
        case Crashed():
            return f"{what.process} crashed: {what.quote or what.cause}"
        case Alarm():
            return f"{what.process} {what.what}"
        case Evicted():
            return f"{what.node} evicted {counted(what.keys, 'key')} because its memory was full"
        case SlotsSeen():
            return f"{counted(len(what.owners), 'node')} reported the owners of the hash slots"
        case SlotsRepaired():
            return (
                f"the harness, acting as an operator, assigned {counted(what.slots, 'slot')} to "
                f"{what.node}"
            )
        case _:
            return ""


def _of_data(what: Noted) -> str:
    match what:
        case Compared(count=0, error=None, replicas=[_, *_]):
            return f"{replicas_match(what.replicas)} {what.primary} on {counted(what.held, 'key')}"
        case Compared(count=0):
            return (
                "replicas were not compared with the "
                f"primary{f': {what.error}' if what.error else ''}"
            )
        case Compared():
            return f"found {counted(what.count, 'difference')} between replicas and the primary"
        case Digests():
            unlike = [name for name, digest in what.nodes.items() if digest != what.replay]
            nodes = listed(unlike or [*what.nodes])
            has = "has" if len(unlike or what.nodes) == 1 else "have"
            data = "data that differs from" if unlike else "the same data as"
            return f"{nodes} {has} {data} a replay of the transaction log"
        case TrafficSeen():
            return (
                f"recorded {counted(what.commands, 'command')} on "
                f"{counted(what.connections, 'connection')}"
            )
        case OthersSeen(written={}, untold=None):
            return "no other program wrote to the servers"
        case OthersSeen():
            return "other programs may have written to the servers"
        case _:
            return ""
