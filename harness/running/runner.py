"""Runs the phases of a run, and whatever happens, stops what they have started."""

from __future__ import annotations

from collections.abc import Sequence

from harness.history.record import RunRecord
from harness.results import Run
from harness.running.assembly import Parts
from harness.running.auditing import look_for_crashes
from harness.running.context import RunContext
from harness.running.events import Listener
from harness.running.invariants import EndedByInvariant
from harness.running.phases import APPLICATION, DRIVEN, PHASES, SCRIPTED, Phase
from harness.running.progress import Notify, Progress
from harness.running.record import record_of
from harness.running.starting import begin_recording
from harness.workloads.base import Scripted


class Runner:
    """A run: its parts, and the folder that its results are written to."""

    def __init__(
        self,
        parts: Parts,
        run: Run,
        *,
        say: Notify = lambda text: None,
        listeners: Sequence[Listener] = (),
        phases: Sequence[Phase] | None = None,
    ) -> None:
        """`say`: prints the line of progress. `phases`: those that the workload has, if None."""
        progress = Progress(say, parts.spec.time_limit_s)
        self._context = RunContext(parts, run, [progress, *listeners])
        usual = SCRIPTED if isinstance(parts.workload, Scripted) else PHASES
        usual = usual if parts.spec.application is None else APPLICATION
        usual = usual if parts.spec.driver is None else DRIVEN
        self._phases = usual if phases is None else phases

    def record(self) -> RunRecord:
        """Return the content of test.json."""
        return record_of(self._context)

    async def execute(self) -> None:
        """Execute the run; raises `HarnessError`. In any case, stop everything that was started."""
        async with self._context.undo:
            with EndedByInvariant(self._context) as run:
                for phase in self._phases:
                    await phase(self._context)
            if run.broken:
                begin_recording(self._context)
                self._context.recorder.interrupt(self._context.now())
                await look_for_crashes(self._context)
