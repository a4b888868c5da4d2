"""The sequence of phases of a run, from starting the servers to reloading their files."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol, runtime_checkable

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


@runtime_checkable
class HasPhases(Protocol):
    """A workload that chooses the phases of its runs."""

    def phases(self, spec: Spec) -> Sequence[Phase]: ...


def phases_of(parts: RunParts) -> Sequence[Phase]:
    """Return the phases that a run's workload needs."""
    if isinstance(parts.workload, HasPhases):
        return parts.workload.phases(parts.spec)
    return SCRIPTED if isinstance(parts.workload, Scripted) else PHASES
