"""Runs a series of primaries that may lose writes, and analyzes their history."""

import random
from typing import NamedTuple

from harness.history import events
from harness.history.event_types.epochs import Epoch
from harness.history.events import Primaries
from harness.history.operations import Position
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analysis, Analyzer
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.models.recorded import RecordedCommands
from targets.engine.state import State
from tests.support.server_histories import ServerWithClients

MS = 10**6


class Snapshot(NamedTuple):
    """The data that a replica has, and its position."""

    state: State
    history: str
    offset: int


class ReplicatedServer(ServerWithClients):
    """One shard with a series of primaries. If `measured`, the writes have positions."""

    def __init__(self, seed=1, *, measured, clients=1):
        super().__init__(random.Random(seed), clients=clients, late=2)
        self._measured, self._offset = measured, 0
        self._epochs = [Epoch(node="n1", shard="s1", process="p0", history="h0", since=0, until=0)]

    def send(self, commands):
        self.run(len(commands), lambda rng, i: commands[i])

    def pause(self, ms):
        self.now_ms += ms
        self.roll_back(self.state, self.node)

    def snapshot(self):
        return Snapshot(self.saved(), self._epochs[-1].history, self._offset)

    def promote(self, node, snapshot=None):
        """Promote a replica that has the data of a snapshot, or else all data."""
        state, parent, self._offset = snapshot or self.snapshot()
        self._begin_epoch(node, state, parent=parent, fork=self._offset)

    def restart_empty(self, node):
        self._offset = 0
        self._begin_epoch(node, State(sharded=True), began_empty=True)

    def _begin_epoch(self, node, state, **ancestry):
        number, now = len(self._epochs), self.now_ms * MS
        names = {"process": f"p{number}", "history": f"h{number}"}
        self._epochs.append(Epoch(node=node, shard="s1", since=now, until=now, **names, **ancestry))
        self.roll_back(state, node)

    def _execute(self, client, called, executed, returned, command):
        before, writes = self._offset, sum(self._write_counts.values())
        super()._execute(client, called, executed, returned, command)
        self._offset += sum(self._write_counts.values()) - writes
        done, epoch = self.history[-1], self._epochs[-1]
        epoch.until = max(epoch.until, done.time)
        if self._measured and done.type == "ok" and done.f != "read":
            done.position = Position(len(self._epochs) - 1, before, self._offset)

    def analysis(self) -> Analysis:
        history = self.recorded().history
        for epoch in self._epochs:
            epoch.is_final = epoch is self._epochs[-1]
        seen = TrafficSeen(empty=True, epochs=self._epochs if self._measured else None)
        changes = Primaries(changes=[(each.since, "s1", each.node) for each in self._epochs])
        for event in seen, changes:
            history += events.operations(event, None, len(history), history[-1].time + 1)
        return Analyzer(RecordedCommands()).of(Recorded(history))


def commands_of(writes) -> list[list[str]]:
    return [[*write.value.args] for write in writes]


def analyze_failover(retained, lost, later, *, measured) -> Analysis:
    """Analyze a failover that loses the commands `lost`, and that takes 3 s."""
    served = ReplicatedServer(measured=measured)
    served.send(retained)
    replica = served.snapshot()
    served.send(lost)
    served.pause(3000)
    served.promote("n2", replica)
    served.send(later)
    analysis = served.analysis()
    assert not analysis.found.wrong
    assert not analysis.found.undecided
    return analysis
