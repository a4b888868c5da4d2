"""The sequence of phases of a run, from starting the servers to reloading their files."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

from harness.history.events import RunEventPayload
from harness.history.operations import Op
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.running.building.assembly import RunParts
from harness.running.context import RunContext
from harness.running.execution.auditing import audit, look_for_crashes, probe_nodes, reload_files
from harness.running.execution.driving import drive, run_final_reads, run_script
from harness.running.execution.examination.reads import examine_nodes
from harness.running.execution.examination.writes import examine_writes
from harness.running.execution.replica_reader import compare_sampled_keys
from harness.running.execution.starting import connect, prepare, start
from harness.running.healing import heal
from harness.spec import Spec
from harness.workloads.base import Scripted

Phase = Callable[[RunContext], Awaitable[None]]
PHASES: Final[Sequence[Phase]] = (
    start,
    prepare,
    connect,
    drive,
    heal,
    run_final_reads,
    compare_sampled_keys,
    examine_nodes,
    probe_nodes,
    audit,
    examine_writes,
    look_for_crashes,
    reload_files,
)
SCRIPTED: Final[Sequence[Phase]] = (start, prepare, run_script, look_for_crashes, reload_files)


def after(phase: Phase, *more: Phase) -> Sequence[Phase]:
    """Return the standard phases, with `more` inserted after `phase`."""
    at = PHASES.index(phase) + 1
    return (*PHASES[:at], *more, *PHASES[at:])


def recording_phases(record: Phase) -> Sequence[Phase]:
    """Return the phases of a run whose clients are external programs.

    Args:
        record: The phase that runs and records those programs, and heals the faults.
    """
    return start, prepare, record, probe_nodes, audit, look_for_crashes


@runtime_checkable
class HasPhases(Protocol):
    """A workload that chooses the phases of its runs."""

    def phases(self, spec: Spec) -> Sequence[Phase]: ...


@runtime_checkable
class RecordingWorkload(HasPhases, Protocol):
    """A workload whose operations are sent by other programs, and only recorded by the harness.

    Recording depends on the database's wire protocol, so a plug-in implements this interface.
    """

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


def phases_of(parts: RunParts) -> Sequence[Phase]:
    """Return the phases that a run's workload needs."""
    if isinstance(parts.workload, HasPhases):
        return parts.workload.phases(parts.spec)
    return SCRIPTED if isinstance(parts.workload, Scripted) else PHASES
