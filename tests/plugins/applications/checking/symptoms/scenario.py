"""Builds the recording and the events of a run from actions at given times, in seconds."""

from collections import Counter
from types import SimpleNamespace

from harness.history import events
from harness.history.event_types.observations import Stall, StallsSeen
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.judging.blind_spots import apply_blind_spots
from harness.plugins.applications.checking.loss_policy import LossPolicy
from harness.plugins.applications.checking.symptoms.continuity import ConnectionLeak, SessionState
from harness.plugins.applications.checking.symptoms.items import DuplicateDeliveries, LostItems
from harness.plugins.applications.checking.symptoms.resubscribed import Resubscribed
from harness.plugins.applications.checking.symptoms.stale_primary import StalePrimary
from harness.plugins.applications.checking.symptoms.stalled import StalledConsumer
from harness.plugins.applications.checking.symptoms.stuck import StuckOnError
from harness.plugins.applications.checking.symptoms.time_to_recover import TimeToRecover
from harness.plugins.applications.checking.symptoms.two_holders import TwoHolders
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.operations import operations
from harness.redis.resp import encode, pack
from tests.support.timelines import record_with

OK, ONE, NULL, JOB = b"+OK\r\n", b":1\r\n", b"$-1\r\n", b"$3\r\njob\r\n"
READONLY = b"-READONLY You can't write against a read only replica.\r\n"
NOSCRIPT = b"-NOSCRIPT No matching script.\r\n"
ENTRY = [b"1-0", [b"a", b"b"]]
SHARDS = {"n1": "s1", "n2": "s1", "n3": "s1", "n4": "s2"}
CHECKS = {
    "session-state": SessionState(),
    "connection-leak": ConnectionLeak(),
    "two-holders": TwoHolders(),
    "stuck": StuckOnError(),
    "stale-primary": StalePrimary(),
    "resubscribed": Resubscribed(),
    "time-to-recover": TimeToRecover(),
}
ITEM_CHECKS = {
    "lost-items": LostItems,
    "duplicate-deliveries": DuplicateDeliveries,
    "stalled": StalledConsumer,
}
SERVER = RecordedCommands()


def ns(seconds):
    return round(seconds * 1e9)


def every(step, since, until):
    """Return the times from `since` to just before `until`."""
    return [since + step * i for i in range(max(0, round((until - since) / step)))]


def final_read(replies):
    """Return a final read that gets the given reply to each command."""

    def read(keys, number):
        yield frames.Batch(frames.OPENED, number, ns(99), [b"n1"])
        for command, reply in replies.items():
            yield frames.Batch(frames.REQUEST, number, ns(99), [pack(command.encode().split())])
            yield frames.Batch(frames.REPLY, number, ns(99), [encode(reply)])

    return read


class Scenario:
    """A run in which n1 is the initial primary. Actions may be added in any order."""

    def __init__(self, folder):
        self.path = folder / "traffic.bin"
        self._frames, self._events, self._connections = [], [], 0
        self._primaries = [(0, "s1", "n1"), (0, "s2", "n4")]
        self.monitor = None
        self.discarded = 0, "lost"  # until when the writes were not kept, and their survival

    def frame(self, time, kind, connection, data=b""):
        self._frames.append(frames.Frame(kind, connection, ns(time), data))

    def connect(self, time, node="n1"):
        self._connections += 1
        self.frame(time, frames.OPENED, self._connections, node.encode())
        return self._connections

    def call(self, time, connection, command, reply=OK, *, takes=0.001):
        """Send a command, which gets no reply if `reply` is None."""
        self.frame(time, frames.REQUEST, connection, pack(command.encode().split()))
        if reply is not None:
            self.push(time + takes, connection, reply)

    def calls(self, times, connection, command, reply=OK):
        for time in times:
            self.call(time, connection, command, reply)

    def push(self, time, connection, reply):
        self.frame(time, frames.REPLY, connection, reply)
        self.frame(time, frames.DELIVERED, connection)

    def close(self, time, *connections, by=frames.BY_APPLICATION):
        for connection in connections:
            self.frame(time, frames.CLOSED, connection, by)

    def refuse(self, times, node="n1"):
        for time in times:
            self.frame(time, frames.REFUSED, frames.NO_CONNECTION, node.encode())

    def fault(self, name, since, until=None, *, drops=(), **did):
        """Add a fault that makes the server close the connections `drops`."""
        number = len(self._events)
        self._events.append((since, events.FaultBegan(fault=name, number=number, did=did)))
        if until is not None:
            self._events.append((until, events.FaultEnded(fault=name, number=number)))
        self.close(since + 0.005, *drops, by=frames.BY_SERVER)

    def promote(self, time, node):
        self._primaries.append((ns(time), "s1", node))

    def role(self, time, node, role):
        report = events.NodeRole(since=ns(time), node=node, role=role)
        self._events.append((time, events.RolesSeen(changes=[report])))

    def stall(self, since, until):
        self._events.append((until, StallsSeen(stalls=[Stall(ns(since), ns(until))])))

    def activity(self, **options):
        return self.recording(**options).activity

    def recording(self, **options):
        replies = Counter()
        with self.path.open("wb") as file:
            for frame in sorted(self._frames, key=lambda frame: frame.time):
                replies[frame.connection] += frame.kind == frames.REPLY
                if frame.kind == frames.DELIVERED:
                    count = replies[frame.connection]
                    frames.write(file, frames.delivery_frame(frame.connection, frame.time, count))
                else:
                    frames.write(file, frame)
        return operations(
            self.path,
            since=lambda time: time,
            ahead_ms=0,
            server=SERVER,
            shards=SHARDS,
            monitor=lambda: self.monitor and self.monitor(),
            **options,
        )

    def verdicts(self, end, spec=None, **options):
        """Return the verdicts by check, for an application that exits at `end`."""
        last = ApplicationEnded(code=0), events.Primaries(changes=self._primaries)
        timed = sorted(self._events, key=lambda each: each[0])
        recording = self.recording(**options)
        timed += [(end, what) for what in (*last, recording.activity, *recording.blind_spots)]
        timed += [(end, recording.continuity), (end, recording.seen)]
        ops = [
            op
            for index, (time, what) in enumerate(timed)
            for op in events.operations(what, None, 2 * index, ns(time))
        ]
        recorded = Recorded(History(ops), spec and record_with(spec))
        checks = CHECKS | {name: check(self) for name, check in ITEM_CHECKS.items()}
        verdicts = {name: check.check(recorded) for name, check in checks.items()}
        return apply_blind_spots(verdicts, checks, recorded)[0]

    def of(self, recorded):
        """Replace the analysis of the writes, because scripted replies need not be consistent."""
        return SimpleNamespace(account=self, policy=LossPolicy(recorded, SERVER))

    def survival(self, key, since, until, database):
        return self.discarded[1] if since < ns(self.discarded[0]) else "kept"

    def answered(self, key, since, until, database):
        return []

    def writes(self, *fates):
        return []


def drop_reply(run, time, command, reply):
    """Send a command on a new connection, which breaks before the reply is delivered."""
    connection = run.connect(time)
    run.call(time, connection, command, None)
    if reply is not None:
        run.frame(time + 0.001, frames.REPLY, connection, reply)
    run.close(time + 0.002, connection, by=frames.BY_SERVER)


def one_job(folder):
    run = Scenario(folder)
    run.calls([0.1, 0.5], run.connect(0), "LPOP q", NULL)
    run.call(1, run.connect(0), "RPUSH q job", ONE)
    run.fault("reset", 2)
    return run


def outcome(verdict):
    """Return `failed`, `unknown`, `possible` or `passed`."""
    assert verdict.of_application
    assert not verdict.judged
    if verdict.valid is False:
        return "failed"
    if verdict.valid is not True:
        return "unknown"
    return "possible" if verdict.evidence.get("possible") else "passed"
