"""Records traffic together with the replies to the proxy's position probes."""

from dataclasses import dataclass

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame
from harness.plugins.applications.recording.positions import EpochLog
from tests.plugins.applications.recording.recording_builder import Tape, bulk

WITH_AND_WITHOUT_POSITIONS = pytest.mark.parametrize(
    "measured", [pytest.param(True, id="positions"), pytest.param(False, id="fallback")]
)


@dataclass
class Replication:
    """The replication state of a primary; see `Epoch` for the attributes."""

    history: str
    offset: int = 0
    parent: str | None = None
    fork: int | None = None

    def info(self, *, with_run_id):
        lines = [
            *(["# Server", f"run_id:run-{self.history}"] if with_run_id else []),
            "# Replication",
            "role:master",
            f"master_replid:{self.history}",
            f"master_replid2:{self.parent or '0' * 40}",
            f"master_repl_offset:{self.offset}",
            f"second_repl_offset:{-1 if self.fork is None else self.fork + 1}",
            "repl_backlog_active:1",
        ]
        return bulk("".join(f"{line}\r\n" for line in lines).encode())


class ProbedTape(Tape):
    """A `Tape` of one shard that has a probe before and after each command or transaction.

    Probes take no time, so a scenario has the same timing with and without them.

    Attributes:
        measured: Whether the recording has the probes.
    """

    def __init__(self, path, *, measured):
        super().__init__(path)
        self.measured = measured
        self._primaries = {"n1": Replication("h0")}
        self._latest = "n1"
        self._samples = [("n1", self._primaries["n1"].info(with_run_id=True), 0)]
        self._nodes, self._in_transaction = {}, set()

    def offset(self, node):
        return self._primaries[node].offset

    def advance(self, node):
        """Advance a node's offset, as a write that changes data does."""
        self._primaries[node].offset += 10

    def promote(self, node, fork):
        """Make a node the primary, with the latest primary's history up to the offset `fork`."""
        parent = self._primaries[self._latest].history
        self._begin_epoch(node, Replication(f"h{len(self._samples)}", fork, parent, fork))

    def restart(self, node):
        """Restart a primary from its own files, which gives it an unrelated replication id."""
        self._begin_epoch(node, Replication(f"h{len(self._samples)}"))

    def _begin_epoch(self, node, replication):
        self._primaries[node], self._latest = replication, node
        self._samples.append((node, replication.info(with_run_id=True), self.time))

    def open(self, connection=1, node="n1"):
        super().open(connection, node)
        self._nodes[connection] = node
        self._probe(connection, is_first=True)

    def request(self, line, connection=1):
        self._probe(connection)
        super().request(line, connection)
        if line == "MULTI":
            self._in_transaction.add(connection)
        elif line == "EXEC":
            self._in_transaction.remove(connection)

    def reply(self, data, connection=1, *, delivered=True):
        super().reply(data, connection, delivered=delivered)
        self._probe(connection)

    def _probe(self, connection, *, is_first=False):
        if self.measured and connection not in self._in_transaction:
            info = self._primaries[self._nodes[connection]].info(with_run_id=is_first)
            with self.path.open("ab") as file:
                frames.write(file, Frame(frames.POSITION, connection, self.time, info))

    def recording(self, server=None, **options):
        """Add the epochs that the harness samples at each role change and at the final read."""
        epochs = EpochLog(dict.fromkeys(self._primaries, "s1"))
        if self.measured:
            for sample in self._samples:
                latest = epochs.observe(*sample)
            epochs.mark_final(latest)
        return super().recording(server, epochs=epochs, **options)
