"""Checks an application's recording again among unrelated reads, with and without sampling."""

import copy
import heapq
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.checkers.guarantees import applicable_record
from harness.history import events
from harness.history.operations import NEMESIS, History, Op
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.judge import judge
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.history.application import Replayed
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.operations import Recording, operations
from harness.plugins.applications.running import traffic
from harness.redis.resp import pack
from harness.results import Run
from harness.running.resolution.resolving import workload_of

READS = 100  # before the application's commands, and again after them
READER = 900  # a connection number that no pair reaches


@dataclass
class BothWays:
    """Decodes a run's recording twice more, so that the program has to run only once.

    Attributes:
        recordings: By whether sampling was forced on; empty if the run recorded nothing.
    """

    recordings: dict[bool, tuple[Recording, list[Op]]] = field(default_factory=dict)
    folder: Path = Path()

    def install(self, patch: pytest.MonkeyPatch) -> None:
        patch.setattr(traffic, "operations", self._operations)

    def _operations(self, path, *, last, epochs, **options):
        self.folder, final_read = path.parent, []
        batches, initial_epochs = list(frames.read_batches(path)), copy.deepcopy(epochs)

        def read_once(written, number):
            final_read.extend(last(written, max(number, READER + 1)))
            return final_read

        original = operations(path, last=read_once, epochs=epochs, **options)
        for is_sampled in False, True:
            padded = path.with_name(f"padded-{is_sampled}.bin")
            with padded.open("wb") as file:
                for batch in _among_unrelated_reads(batches):
                    frames.write_batch(file, batch)
            check = StreamingVerifier(options["server"], options["ahead_ms"])
            recording = operations(
                padded,
                last=lambda *_: final_read,
                epochs=copy.deepcopy(initial_epochs),
                **options | {"check": check if is_sampled else None, "commands": 10**9},
            )
            self.recordings[is_sampled] = recording, list(recording.operations)
        return original

    def results(self, *, is_sampled: bool) -> Results:
        """Check the run's events together with the operations of one decoding."""
        run = pipeline.load_checked_run(Run(self.folder))
        recording, ops = self.recordings[is_sampled]
        # A replay refers to the indexes of the original history.
        stale = Replayed.NAME
        kept = [op for op in run.recorded.history if op.process == NEMESIS and op.f != stale]
        seen = replace(recording.seen, empty=True)
        for summary in seen, recording.activity, recording.continuity:
            at = next(i for i, op in enumerate(kept) if op.f == summary.NAME)
            kept[at : at + 2] = events.operations(summary, None, 0, kept[at].time)
        merged = heapq.merge(kept, ops, key=lambda op: op.time)
        history = History([replace(op, index=i) for i, op in enumerate(merged)])
        recorded = Recorded(history, run.record, fenced=run.recorded.fenced)
        record = applicable_record(run.record, recorded)
        return judge(recorded, record, workload_of(run.record), [], lambda text: None, None)


def _among_unrelated_reads(batches: list[frames.Batch]) -> list[frames.Batch]:
    """Add a connection that reads a missing key, on the node of the first successful write."""
    nodes = {each.connection: each.data for each in batches if each.kind == frames.OPENED}
    probed = next((each for each in batches if each.kind == frames.POSITION), None)
    node = nodes[probed.connection if probed else min(nodes)]

    def reads(time, total):
        return [
            frames.Batch(frames.REQUEST, READER, time, [pack([b"GET", b"unrelated"])] * READS),
            frames.Batch(frames.REPLY, READER, time, [b"$-1\r\n"] * READS),
            frames.batch_of(frames.delivery_frame(READER, time, total)),
        ]

    first, last = batches[0].time, batches[-1].time
    opened = frames.Batch(frames.OPENED, READER, first, node)
    closed = frames.Batch(frames.CLOSED, READER, last, [frames.BY_APPLICATION])
    return [opened, *reads(first, READS), *batches, *reads(last, 2 * READS), closed]
