"""What happened in a run beside operations and faults, in sentences."""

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
from harness.history.sentences import counted, lasting, listed


def told(event: Event[Noted]) -> str:
    """Return an event of the run in a sentence without its end; empty if that is told elsewhere."""
    if isinstance(event.what, Settled):
        return _settled(event.what, event.error)
    sentence = _of_the_run(event.what) or _of_processes(event.what) or _of_data(event.what)
    return f"{sentence}: {event.error}" if sentence and event.error else sentence


def _settled(what: Settled, error: str | None) -> str:
    after = lasting(what.ms if what.ms is not None else what.waited_ms)
    if error is not None:
        return f"after {after} the database still did not serve: {error}"
    return f"the database served again, {after} after all faults were over"


def _of_the_run(what: Noted) -> str:
    match what:
        case Healed():
            return "all faults were over"
        case FinalBegan():
            return "the last reads began"
        case Ended():
            return "the run ended"
        case Doubt():
            return what.what
        case BugHit():
            return f"the bug {what.bug} had an effect {counted(what.hits, 'time')}"
        case ApplicationEnded():
            how = "had not ended" if what.code is None else f"ended with exit code {what.code}"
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
            return f"{what.node} evicted {counted(what.keys, 'key')}, as its memory was full"
        case SlotsSeen():
            return f"{counted(len(what.owners), 'node')} said who owns which slots"
        case SlotsRepaired():
            return f"an operator gave {counted(what.slots, 'slot')} to {what.node}"
        case _:
            return ""


def _of_data(what: Noted) -> str:
    match what:
        case Compared(count=0, error=None, replicas=[_, *_]):
            hold = "holds" if len(what.replicas) == 1 else "hold"
            keys = counted(what.held, "key") if what.held else "no key"
            return f"{listed(what.replicas)} {hold} what {what.primary} holds: {keys}"
        case Compared(count=0):
            return f"the nodes were not compared{f': {what.error}' if what.error else ''}"
        case Compared():
            return f"{counted(what.count, 'copy').replace('copys', 'copies')} of keys differ"
        case Digests():
            unlike = [name for name, digest in what.nodes.items() if digest != what.replay]
            nodes = listed(unlike or [*what.nodes])
            hold = "holds" if len(unlike or what.nodes) == 1 else "hold"
            return f"{nodes} {hold} {'other data than' if unlike else 'the data of'} the log"
        case TrafficSeen():
            return (
                f"{counted(what.commands, 'command')} of {counted(what.connections, 'connection')} "
                "had been recorded"
            )
        case OthersSeen(written={}, untold=None):
            return "no other program wrote to the servers"
        case OthersSeen():
            return "other programs may have written to the servers"
        case _:
            return ""
