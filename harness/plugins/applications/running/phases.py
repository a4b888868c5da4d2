"""The phases of a run whose clients are external programs, and the interface of its workload."""

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol, runtime_checkable

from harness.history.events import RunEventPayload
from harness.history.operations import Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.plugins.applications.running.consent import protect_from_requests
from harness.running.context import RunContext
from harness.running.execution.auditing import audit, look_for_crashes, probe_nodes
from harness.running.execution.starting import prepare, start
from harness.running.phases import HasPhases, Phase


def recording_phases(record: Phase) -> Sequence[Phase]:
    """Return the phases of a run whose clients are external programs.

    Args:
        record: The phase that runs and records those programs, and heals the faults.
    """
    return _start, prepare, record, probe_nodes, audit, look_for_crashes


async def _start(run: RunContext) -> None:
    await start(run, protect_from_requests if run.spec.is_background else None)


@runtime_checkable
class RecordingWorkload(HasPhases, Protocol):
    """A workload whose operations are sent by other programs, and only recorded by the harness."""

    def recording(self, run: RunContext) -> AbstractAsyncContextManager[None]:
        """Return a context that records the traffic of all programs that connect.

        The faults are healed when the context exits.
        """
        ...

    def variables(self, run: RunContext) -> dict[str, str]:
        """Return the environment variables by which programs find the database."""
        ...

    def decoder(self) -> Callable[[bytes], Op]:
        """Return a new decoder for the lines of a history."""
        ...

    def confirm(self, record: RunRecord, recorded: Recorded) -> RunEventPayload | None:
        """Replay an invalid run's counterexamples on a fault-free server.

        Returns the replies as an event for the history, or None if there is nothing to replay.
        """
        ...

    def refuted(self, recorded: Recorded) -> Sequence[int]:
        """Return the indexes of the operations whose reported violation is a false positive.

        For these operations, a replay on a fault-free server showed that the checker's model is
        wrong.
        """
        ...

    def redact(self, history: Path) -> None:
        """Remove long values from a checked history. Raises `HistoryError`."""
        ...
