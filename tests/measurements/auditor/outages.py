"""The outage and the availability; see "Outages" in docs/reference/workloads.md."""

import math
from dataclasses import dataclass
from itertools import pairwise

from .history import NS, History, Operation

SLOW_S = 0.1
LONG_S = 0.5
IDLE_S = 1
NOT_A_FAILURE = ("WATCH abort", "MOVED ", "ASK ", "not sent")


@dataclass(frozen=True)
class Outage:
    """A time without a write that was kept. It is open if no write was kept afterwards."""

    since: float = 0
    until: float = 0
    is_open: bool = False
    shard: str = ""

    @property
    def seconds(self) -> float:
        return self.until - self.since


def attempts(history: History) -> list[Operation]:
    """Return the writes that succeeded or failed, without conflicts and redirections."""
    writes = [op for op in history.load if not op.is_read and op.wrote == op.ok]
    return [op for op in writes if not op.error.startswith(NOT_A_FAILURE)]


def outage(history: History, lost: set[Operation]) -> Outage:
    find = _application_outages if history.is_application else _outages
    return max(find(history, lost), key=lambda each: each.seconds, default=Outage())


def _outages(history: History, lost: set[Operation]) -> list[Outage]:
    writes, found = attempts(history), []
    kept = [op for op in writes if op.ok and op not in lost]
    stopped = max(op.done for op in history.load)
    for shard in set(history.shard_of_node.values()):
        own = [op for op in writes if history.shard(op) == shard]
        bad = [op for op in own if not op.ok or op in lost or op.done - op.sent >= SLOW_S]
        times = [op.done for op in kept if history.shard(op) == shard]
        for since, until in pairwise([0, *times, math.inf]):
            if inside := [op for op in bad if op.done > since and op.sent < until]:
                first = max(since, min(op.sent for op in inside))
                last = min(until, max(op.done for op in inside))
                begin = max((op.done for op in kept if op.done <= first), default=0)
                end = min((op.done for op in kept if op.done >= last), default=stopped)
                found.append(Outage(begin, end, until == math.inf, shard))
    return found


def _application_outages(history: History, lost: set[Operation]) -> list[Outage]:
    """Handle a program with one shard that retries at least once per second."""
    writes, (activity,) = attempts(history), history.values("clients")
    bad = [
        (op.sent, op.done)
        for op in writes
        if not op.ok or op in lost or op.done - op.sent >= SLOW_S
    ]
    # A refused connection has no operation, since the proxy received no command.
    refusals = [each for each in activity["streaks"] if each["code"] == "refused"]
    bad += [(time / NS, time / NS) for each in refusals for time in each["times"]]
    kept, found = [op.done for op in writes if op.ok and op not in lost], []
    for since, until in pairwise([0, *kept, math.inf]):
        if inside := [(sent, done) for sent, done in bad if done > since and sent < until]:
            first, last = min(sent for sent, _ in inside), max(done for _, done in inside)
            end = until if until - last <= IDLE_S else last
            found.append(Outage(max(since, first), end, until == math.inf, "s1"))
    return found


def availability(history: History, operations: list[Operation], lost: set[Operation]) -> float:
    """Return the share of the planned duration outside the periods from a failure to a success."""
    duration = history.duration
    operations = [op for op in operations if not op.error.startswith(NOT_A_FAILURE)]
    served = [op for op in operations if op.ok and op not in lost]
    failed = [op for op in operations if not op.ok or op in lost]
    down = 0.0
    for since, until in pairwise([0, *(op.done for op in served), math.inf]):
        inside = [op for op in failed if op.done > since and op.sent < until]
        # A request that hangs while others succeed does not show a short interruption.
        is_long = until - since >= LONG_S
        first = min(
            (
                op.sent
                for op in inside
                if op.sent >= since or (is_long and op.done - op.sent >= SLOW_S)
            ),
            default=until,
        )
        down += max(0, min(until, duration) - max(since, first))
    return 1 - down / duration


def fault_share(history: History) -> float:
    duration, total, reached = history.duration, 0.0, 0.0
    for fault in history.faults():
        until = min(fault.ended, duration)
        total += max(0, until - max(reached, fault.began))
        reached = max(reached, until)
    return total / duration
