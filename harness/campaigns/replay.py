"""Repeats a simulated run and finds the first difference from the original, if there is one.

Histories are compared line by line, and traces by their hashes. If the hashes differ and the
original has no trace file, a second replay runs in another Python process and the two replays are
compared. Nondeterminism in the simulation should make the two replays differ as well.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path

import msgspec
from msgspec.structs import replace

from harness.campaigns.outcome import Signature
from harness.campaigns.stored_inputs import name_binaries, restore_inputs
from harness.errors import EnvironmentFailed, HarnessError, UsageError
from harness.history.record import Hashes, RunRecord
from harness.inputs.search_path import python_command
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.headline import violation_headline
from harness.judging.violations import Violation
from harness.lifeline import Lifeline, interrupt_at_eof
from harness.pipeline import execute, judge, load_checked_run
from harness.results import Run, history_hash
from harness.running.context import RunContext
from harness.running.execution.auditing import reload_files
from harness.running.phases import phases_of
from harness.spec import Spec
from harness.wording.simulation import name_simulation, simulated_versions

CONTEXT_LINES = 10


@dataclass(frozen=True, kw_only=True)
class LineDifference:
    """The first line in which two files differ.

    Attributes:
        before: Up to `CONTEXT_LINES` preceding lines.
        first: The line in the first file; None at the end of that file.
        second: The line in the second file; None at the end of that file.
    """

    what: str
    line: int
    before: Sequence[str]
    first: str | None
    second: str | None


@dataclass(frozen=True, kw_only=True)
class Replay:
    """The result of comparing a simulated run with its replay.

    Attributes:
        first: The hashes of the original run's history and event trace.
        second: The same hashes for the replay.
        outcome: Whether the failure occurred again; empty if neither run has one.
        servers: The real servers that the replay simulated.
    """

    first: Hashes
    second: Hashes
    differences: Sequence[LineDifference]
    notes: Sequence[str]
    outcome: str = ""
    servers: str = ""

    @property
    def identical(self) -> bool:
        return self.first == self.second


def replay(run: Run, binary: str | None = None) -> Replay:
    """Repeat a run; raises `UsageError` if it was not simulated or was interrupted.

    Args:
        binary: A server to use instead of the original one.
    """
    record = run.read_record()
    if not record.environment.simulated:
        raise UsageError(
            f"cannot replay {run.path}: only simulated runs (--env simulated) can be replayed. "
            f"To repeat this test with the same seed and faults, "
            f"run `{run.command_to_repeat(record)}`"
        )
    if not run.hashes.exists() or not run.history.exists():
        raise UsageError(
            f"cannot replay {run.path}: the run was interrupted, so it has no {run.hashes.name}; "
            f"run it again with {record.command}"
        )
    first = msgspec.structs.replace(run.read_hashes(), history=history_hash(run.history))
    with tempfile.TemporaryDirectory(prefix="harness-replay-") as folder:
        replayed = Run(Path(folder) / "again")
        notes = []
        try:
            _execute_again(run, replayed, binary)
        except EnvironmentFailed as e:  # the original may have failed in the same way
            notes.append(f"the replay failed: {e}")
        second = replayed.read_hashes()
        found = [first_difference("history", run.history, replayed.history)]
        has_other_server = name_binaries(record) != name_binaries(replayed.read_record())
        if second.trace != first.trace and not has_other_server:
            found.append(_first_trace_difference(run, replayed, Path(folder)))
        changed = list(_changed_versions(record, replayed))
        notes += changed
        if first != second and changed:
            notes.append(
                "a seed gives the same run only with the same software versions, binaries and "
                "configuration files"
            )
        if first != second and not any(found) and not has_other_server:
            notes.append(
                "two replays match each other but differ from the original run, so the code or "
                "the machine has changed since that run"
            )
        return Replay(
            first=first,
            second=second,
            differences=[d for d in found if d is not None],
            notes=notes,
            outcome=_compare_failures(run, replayed),
            servers=name_simulation(simulated_versions(replayed.read_record().environment)),
        )


def _compare_failures(run: Run, replayed: Run) -> str:
    """Return a clause that says whether the replay has the original's failure."""
    try:
        original = load_checked_run(run)
    except HarnessError:  # the original has no verdict
        return ""
    before = next(iter(failures(original.results, original.recorded)), None)
    try:
        replayed.write_record(replace(replayed.read_record(), applied=original.record.applied))
        again = judge(replayed)
    except HarnessError as e:
        return "" if before is None else f"it is unknown whether the failure remains: {e}"
    found = failures(again.results, again.recorded)
    wanted = None if before is None else Signature.of_any_cause(before)
    if same := [each for each in found if wanted and wanted.matches(Signature.of(each))]:
        return f"still fails: {_describe(same[0], again)}"
    other = f"fails in another way: {_describe(found[0], again)}" if found else ""
    if before is None:
        return other.replace("fails in another way", "fails, unlike the original", 1)
    check = again.results.with_gate(original.record.applied.gate).gated_claims.get(before.claim)
    if not found and (check is None or check.valid is not True):
        return f"it is unknown whether the failure remains: {check.why if check else 'no check'}"
    return other or f"no longer fails: the check {before.claim} passes"


def _describe(violation: Violation, checked: CheckedRun) -> str:
    return f"{violation_headline(violation, checked.recorded)} [{violation.claim}]"


def verify(run: Run, spec: Spec, password: str | None) -> bool:
    """Return whether a run that this process has just finished repeats exactly.

    Unlike `replay`, this writes no trace and does not search for the first difference. `spec` and
    `password` supply the secrets that the stored run lacks. Raises `HarnessError`.
    """
    with tempfile.TemporaryDirectory(prefix="harness-replay-") as folder:
        replayed = Run(Path(folder) / "again")
        execute(spec, replayed, plan=run.read_record().whole_plan, password=password)
        return replayed.read_hashes() == run.read_hashes()


def _execute_again(run: Run, into: Run, binary: str | None = None) -> None:
    record, password = restore_inputs(run, into.path.parent, binary)
    phases = None if record.asked and record.asked.reloads else [_run_without_reload]
    execute(record.spec, into, plan=record.whole_plan, password=password, trace=True, phases=phases)


async def _run_without_reload(run: RunContext) -> None:
    """Execute the phases of a run that did not reload the servers' files."""
    for phase in phases_of(run.parts):
        if phase is not reload_files:
            await phase(run)


def _first_trace_difference(run: Run, replayed: Run, folder: Path) -> LineDifference | None:
    """Compare the replay's trace with the original's, or else with that of a second replay."""
    if run.trace.exists():
        return first_difference("trace", run.trace, replayed.trace)
    third = Run(folder / "third")
    binary = filter(None, [replayed.read_record().spec.binary])
    command = python_command("harness.campaigns.replay", str(run.path), str(third.path), *binary)
    with Lifeline() as lifeline:
        process = subprocess.run(
            command,
            capture_output=True,
            text=True,
            check=False,
            env=lifeline.environment(os.environ),
            pass_fds=[lifeline.descriptor],
        )
    if process.returncode != 0:
        raise EnvironmentFailed(f"the run could not be replayed: {process.stderr.strip()[-300:]}")
    return first_difference("trace of two replays", replayed.trace, third.trace)


def first_difference(what: str, one: Path, other: Path) -> LineDifference | None:
    """Return the first difference of two text files, line by line, or None."""
    before: list[str] = []
    for number, (a, b) in enumerate(zip_longest(_read_lines(one), _read_lines(other)), 1):
        if a != b:
            return LineDifference(what=what, line=number, before=before, first=a, second=b)
        before = [*before[1 - CONTEXT_LINES :], str(a)]
    return None


def _read_lines(path: Path) -> Iterator[str]:
    with path.open(encoding="utf-8", errors="replace") as file:
        for line in file:
            yield line.rstrip("\n")


def _changed_versions(record: RunRecord, replayed: Run) -> Iterator[str]:
    """Yield a note for each software version that differs between the original and the replay.

    A seed reproduces a run only with the same code and the same server binaries.
    """
    again = replayed.read_record()
    if (before := name_binaries(record)) != (after := name_binaries(again)):
        yield f"the server binary was {before} in the original run, but is {after} in this replay"
    if record.target.config_sha256 != again.target.config_sha256:
        yield "the configuration files have changed since the original run"
    new = again.versions
    for name, version in record.versions.items():
        if new.get(name) != version:
            yield f"{name} was {version} in the original run, but is {new.get(name)} in this replay"


def _replay_into_folder(run: str, into: str, binary: str | None = None) -> None:
    with contextlib.suppress(EnvironmentFailed):
        _execute_again(Run(Path(run)), Run(Path(into)), binary)


if __name__ == "__main__":
    interrupt_at_eof()
    _replay_into_folder(*sys.argv[1:])
