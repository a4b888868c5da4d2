"""Runs the phases of a run, and stops everything that they started, however the run ends."""

import asyncio
from collections.abc import Sequence

from harness.db import ViolationAtStart
from harness.errors import DataAtRisk, EnvironmentFailed, UsageError
from harness.history.events import Doubt
from harness.history.record import RunRecord
from harness.results import Run, disk_evidence
from harness.running.building.assembly import RunParts
from harness.running.context import RunContext
from harness.running.events import Listener
from harness.running.execution.auditing import has_crashed, look_for_crashes
from harness.running.execution.invariants import StopOnBrokenInvariant
from harness.running.execution.progress import Notify, Progress
from harness.running.execution.record import build_run_record
from harness.running.execution.starting import begin_recording
from harness.running.phases import Phase, phases_of


class Runner:
    """Executes one run, and writes its results to the folder `run`."""

    def __init__(
        self,
        parts: RunParts,
        run: Run,
        *,
        say: Notify = lambda text: None,
        listeners: Sequence[Listener] = (),
        phases: Sequence[Phase] | None = None,
    ) -> None:
        """Prepare a run without starting it.

        Args:
            say: Displays the progress line.
            phases: The phases to execute; by default, those that the workload needs.
        """
        progress = Progress(say, parts.spec.time_limit_s, parts.faults)
        self._context = RunContext(parts, run, [progress, *listeners])
        self._phases = phases_of(parts) if phases is None else phases

    def record(self) -> RunRecord:
        """Return the content of test.json."""
        return build_run_record(self._context)

    def store_damaged_files(self) -> None:
        """Write the copies of the files that power failures damaged. Call this after the run."""
        damage = self._context.nemesis.damage
        disk_evidence.store(
            self._context.folder.path, damage.copies(), damage.count_without_copies()
        )

    async def execute(self) -> None:
        """Execute the run, and always stop everything that it started. Raises `HarnessError`."""
        async with self._context.undo:
            failure = None
            with StopOnBrokenInvariant(self._context) as run:
                failure = await self._run_phases()
            if run.broken or failure is not None:
                begin_recording(self._context)
                self._context.recorder.interrupt(self._context.now())
                if failure is not None:
                    self._context.note(Doubt(what=f"the run was aborted: {failure}"))
                await look_for_crashes(self._context)

    async def _run_phases(self) -> str | None:
        """Run all phases.

        If a phase fails after a server has crashed, the error is returned instead of raised: the
        crash is a finding, and the run needs a verdict. So is a violation during start-up.
        """
        try:
            return await self._run_until_aborted()
        except DataAtRisk:
            raise
        except ViolationAtStart as e:
            begin_recording(self._context)
            self._context.note(e.evidence)
            return str(e)[:300]
        except (EnvironmentFailed, UsageError) as e:
            # test.json is written as soon as the environment that hosts the servers is set up
            opened = self._context.folder.test.exists()
            if not opened or not await has_crashed(self._context):
                raise
            return str(e)[:300]

    async def _run_until_aborted(self) -> str | None:
        """Run the phases. If `RunContext.abort` cancels them, return its reason."""
        reasons: list[str] = []
        scope, ignore = asyncio.timeout(None), self._context.abort

        def abort(reason: str) -> None:
            if not reasons:
                scope.reschedule(0)
            reasons.append(reason)

        try:
            async with scope:
                self._context.abort = abort
                for phase in self._phases:
                    await phase(self._context)
        except TimeoutError:
            if not scope.expired():
                raise
        finally:
            self._context.abort = ignore
        if not scope.expired():
            return None
        begin_recording(self._context)
        self._context.recorder.interrupt(self._context.now())
        await self._context.probes.record_doubts()  # an eviction must not pass for a lost write
        return reasons[0]
