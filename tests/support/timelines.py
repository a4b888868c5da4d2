"""Builds a history from events and operations whose times are in seconds."""

from types import SimpleNamespace

from harness.generators import seconds
from harness.history.event_types.observations import Stall, StallsSeen
from harness.history.events import operations
from harness.history.operations import History, Op
from harness.history.recorded import Recorded


def timeline(*events, requests=()):
    """Return the history of (time, event) pairs and of (start, end, node, error) writes."""
    ops = [op for time, event in events for op in operations(event, None, 0, seconds(time))]
    for process, (start, end, node, error) in enumerate(requests):
        invoke = Op(0, seconds(start), "invoke", process, "write")
        done = invoke.completed(
            "info" if error else "ok", time=seconds(end), node=node, error=error
        )
        ops += [invoke, done]
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    return Recorded(History(ops))


def stalls(*intervals):
    return StallsSeen(stalls=[Stall(seconds(since), seconds(until)) for since, until in intervals])


def record_with(spec):
    """Return a stand-in for a run's record, for checks that read only its options."""
    return SimpleNamespace(spec=spec, faults=[], asked=None, found=None)
