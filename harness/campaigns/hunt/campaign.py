"""The campaign of a hunt: generates runs, groups their failures, and minimizes one per group.

`hunt.json` has the options and the totals, `runs.jsonl` has a line for each completed run, and each
group has a folder (see `groups`). A run's files are stored before its line is appended, and the
totals are recomputed from the lines, so a hunt can be resumed after a kill at any moment.
"""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError, Future
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from harness import pipeline
from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.groups import PROGRESS, FailureGroups, Group
from harness.campaigns.journal import StateFile, append_entry, read_entries
from harness.campaigns.outcome import Outcome, Signature, outcome_of, run_one
from harness.campaigns.shrinking.shrink import shrink
from harness.campaigns.workers import SCHEDULER_LOST, isolated, pack, unpack
from harness.errors import Unreachable, UsageError
from harness.inputs.user_errors import describe_exception
from harness.results import Run
from harness.spec import Spec
from harness.verdicts import CODES, UNKNOWN, VERDICT_NAMES, Valid

LOG: Final = "runs.jsonl"
FORMAT: Final = 1
MAX_STORED_CRASHES: Final = 10
VERDICTS = tuple(VERDICT_NAMES.values())


class HuntOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `harness hunt`.

    Attributes:
        spec: The seed of the hunt, and the values of the `fixed` fields.
        fixed: The fields of `spec` that are not randomized.
        runs: The maximum number of runs.
        for_s: The time budget: CPU time for simulated runs, otherwise wall-clock time.
        until_invalid: Whether to stop at the first failure.
        shrinks: Whether to minimize the first failure of each group.
        unsupported: The reason for each `workload=NAME` or `fault=NAME` that the server cannot run.
    """

    spec: Spec
    fixed: list[str]
    simulated: bool
    runs: int | None = None
    for_s: float | None = None
    until_invalid: bool = False
    shrinks: bool = True
    unsupported: dict[str, str] = {}

    @property
    def fixed_values(self) -> dict[str, Any]:
        return {name: getattr(self.spec, name) for name in self.fixed}


class HuntState(msgspec.Struct, kw_only=True):
    """The options and totals of a hunt; the content of `hunt.json`.

    Attributes:
        asked: The options that the user passed.
        verdicts: The number of runs with each verdict.
        error: The most recent error that left a run without a verdict.
        spent_s: The part of the time budget that is used.
        crashed: The number of runs without a violation in which a process exited unexpectedly.
        applications: The number of runs with each result of the application.
        undecided: The number of runs with a verdict whose application must pass, but has an
            unknown result.
    """

    format: int = FORMAT
    asked: HuntOptions
    verdicts: dict[str, int] = msgspec.field(default_factory=lambda: dict.fromkeys(VERDICTS, 0))
    error: str = ""
    spent_s: float = 0.0
    groups: list[Group] = []
    crashed: int = 0
    applications: dict[str, int] = {}
    undecided: int = 0

    @property
    def runs(self) -> int:
        return sum(self.verdicts.values())

    @property
    def conclusive_runs(self) -> int:
        return self.runs - self.verdicts[VERDICT_NAMES[UNKNOWN]] - self.undecided

    def verdict(self, *, interrupted: bool = False) -> Valid:
        """Return the verdict of the hunt. An interrupted hunt is at best unknown."""
        if self.groups:
            return False
        return True if self.conclusive_runs and not interrupted else UNKNOWN

    def label(self, *, interrupted: bool = False) -> str:
        """Return the name of the verdict, or `failed` if only an application failed."""
        if self.groups and self.applications and not self.verdicts[VERDICT_NAMES[False]]:
            return "failed"
        return VERDICT_NAMES[self.verdict(interrupted=interrupted)]

    @property
    def exit_code(self) -> int:
        return CODES[self.verdict()]


STATE: Final = StateFile(
    command="hunt",
    content=HuntState,
    format=FORMAT,
    unreadable="not a results folder of `harness hunt`: cannot read hunt.json: {}",
    malformed="hunt.json is not a valid state file of `harness hunt`: {}",
    too_new="written by a later version of harness (format {}); update harness",
)


class RunEntry(msgspec.Struct, frozen=True):
    """A line of `runs.jsonl`.

    Attributes:
        number: The position of the run in the order of generation, from 0.
        spent_s: The part of the time budget that was used when the run finished.
    """

    number: int
    spent_s: float
    outcome: Outcome


def latest_unknown(runs: Sequence[RunEntry]) -> Outcome | None:
    """Return the outcome of the last run whose verdict is unknown, if there is one."""
    return next((run.outcome for run in reversed(runs) if run.outcome.verdict == UNKNOWN), None)


class HuntListener(Protocol):
    """Receives the progress of a hunt, for display."""

    def on_progress(self, state: HuntState, shrinking: int) -> None:
        """Report progress after each job. `shrinking` counts the failures being minimized."""

    def on_group(self, group: Group, report: Path) -> None:
        """Report a new group of failures. Called again when the group has been minimized."""


class Hunt:
    """A new or resumed fuzzing campaign.

    A job's key is either the number of a run, or the signature of a failure group to minimize.
    `generator` must be a new instance, because a resumed hunt generates all its specs again.
    """

    def __init__(
        self, state: HuntState, folder: Path, generator: SpecGenerator, listener: HuntListener
    ) -> None:
        self._options, self._folder = state.asked, folder
        self._generator, self._listener = generator, listener
        self._state = HuntState(asked=state.asked)
        self._groups = FailureGroups(folder)
        self._specs: dict[int, Spec] = {}  # specs of the runs in flight, by run number
        self._shrink_queue: list[Signature] = []
        self._shrinking = 0  # number of minimizations that are queued or in flight
        entries = read_entries(folder / LOG, RunEntry)
        for entry in entries:
            self._record_run(entry)
        self._completed = {entry.number for entry in entries}
        shrunk = {group.folder: group.shrunk for group in state.groups}
        for group in self._groups:
            group.shrunk = group.shrunk or shrunk.get(group.folder)
            self._queue_shrink(group)
        self._spent_before_resume_s, self._started = self._state.spent_s, time.monotonic()

    def run(self, executor: Executor) -> HuntState:
        """Hunt until the budget is spent, and return the final state. Raises `HarnessError`."""
        STATE.write(self._folder, self._state)
        for key, future in execute(self._jobs(), executor, completed=self._completed):
            if isinstance(key, Signature):
                self._finish_shrink(self._groups[key], future)
            else:
                self._finish_run(key, future)
            STATE.write(self._folder, self._state)
            self._listener.on_progress(self._state, self._shrinking)
        return self._state

    def _jobs(self) -> Iterator[Job[int | Signature] | None]:
        """Yield the next job, minimizations first, or None if no job can start yet."""
        number = 0
        while True:
            if self._shrink_queue:
                signature = self._shrink_queue.pop(0)
                group = self._groups[signature]
                files = pack(self._groups.first_run(group))
                progress = (self._folder / group.folder / PROGRESS).absolute()
                yield Job(signature, partial(isolated, shrink_job, files, signature, progress))
            elif self._has_budget(number) and self._generator.is_ready():
                spec = self._generator.next()
                if number not in self._completed:
                    self._specs[number] = spec
                yield Job(number, partial(isolated, run_job, spec))
                number += 1
            else:
                yield None

    def _has_budget(self, number: int) -> bool:
        options = self._options
        return not (
            (options.until_invalid and len(self._groups))
            or (options.runs is not None and number >= options.runs)
            or (options.for_s is not None and self._spent_s() >= options.for_s)
        )

    def _spent_s(self) -> float:
        if self._options.simulated:
            return self._state.spent_s
        return self._spent_before_resume_s + time.monotonic() - self._started

    def _queue_shrink(self, group: Group) -> None:
        if self._options.shrinks and self._options.simulated and group.shrunk is None:
            self._shrink_queue.append(self._groups.signature(group))
            self._shrinking += 1

    def _finish_shrink(self, group: Group, future: Future[bytes | None]) -> None:
        self._shrinking -= 1
        files = None
        try:
            files = future.result()
        except CancelledError:  # leave `shrunk` unset, so that --resume tries again
            return
        except Exception as e:  # the failure is still reported, with its original run
            self._state.error = (
                f"could not minimize the failing run for {group.what}: {describe_exception(e)}"
            )
        self._groups.store_shrunk(group, files)
        if files is not None:
            self._listener.on_group(group, self._groups.report(group))

    def _finish_run(self, number: int, future: Future[tuple[Outcome, bytes]]) -> None:
        spec, files = self._specs.pop(number), b""
        try:
            outcome, files = future.result()
        except CancelledError as e:
            raise Unreachable(SCHEDULER_LOST) from e
        except UsageError as e:
            if not self._state.runs:  # every other run would fail in the same way
                raise
            outcome = Outcome(spec=spec, verdict=UNKNOWN, error=str(e))
        except Exception as e:  # an error in one run must not end the hunt
            outcome = Outcome(spec=spec, verdict=UNKNOWN, error=describe_exception(e))
        spent_s = self._spent_s() + (outcome.cpu_s if self._options.simulated else 0)
        entry = RunEntry(number, round(spent_s, 2), outcome)
        group = self._record_run(entry, files)
        append_entry(self._folder / LOG, entry)
        if group is not None:
            self._listener.on_group(group, self._groups.report(group))
            self._queue_shrink(group)

    def _record_run(self, entry: RunEntry, files: bytes = b"") -> Group | None:
        """Add a run to the totals and store its files. Return its failure group if it is new."""
        outcome, state = entry.outcome, self._state
        self._generator.record(entry.number, outcome.spec, outcome.reached)
        state.verdicts[VERDICT_NAMES[outcome.verdict]] += 1
        if label := outcome.application:
            state.applications[label] = state.applications.get(label, 0) + 1
        state.undecided += outcome.application_undecided and outcome.verdict != UNKNOWN
        state.error = outcome.error or state.error
        state.spent_s = entry.spent_s
        if not outcome.violations:
            state.crashed += outcome.crashed
            if outcome.crashed and files and state.crashed <= MAX_STORED_CRASHES:
                self._groups.store_crashed(outcome.spec.seed, files)
            return None
        group = self._groups.add(entry.number, outcome, entry.spent_s, files)
        state.groups = list(self._groups)
        return group


# --- jobs, which run in a worker process


def run_job(spec: Spec) -> tuple[Outcome, bytes]:
    """Return the outcome of a run, and its files if it failed or a process crashed."""
    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        outcome = run_one(spec, Path(folder) / "run")
        is_notable = outcome.violations or outcome.crashed
        return outcome, pack(Path(outcome.folder)) if is_notable else b""


def shrink_job(files: bytes, signature: Signature, progress: Path) -> bytes | None:
    """Minimize an archived run. Return the result's archive, or None if it does not fail again.

    Args:
        files: The archive of the failing run.
        signature: The violation that the minimized run must still show.
        progress: A file that holds the latest progress message during the minimization.
    """

    def write_progress(text: str) -> None:
        with contextlib.suppress(OSError):  # a remote worker does not have the hunt's folder
            progress.write_text(text)

    with tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        original, minimized = Run(Path(folder) / "run"), Run(Path(folder) / "small")
        unpack(files, original.path)
        try:
            shrink(original, minimized, write_progress)
        except UsageError:  # for example, the failure does not reproduce
            return None
        finally:
            with contextlib.suppress(OSError):
                progress.unlink()
        signatures = outcome_of(pipeline.load_checked_run(minimized)).signatures
        return pack(minimized.path) if any(map(signature.includes, signatures)) else None
