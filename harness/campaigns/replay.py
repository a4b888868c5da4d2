"""Repeats a simulated run and finds the first difference from the original, if there is one.

Histories are compared line by line, and traces by their hashes. If the hashes differ and the
original has no trace file, a second replay runs in another Python process and the two replays are
compared. Nondeterminism in the simulation should make the two replays differ as well.
"""

from __future__ import annotations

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

from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import Hashes, RunRecord
from harness.inputs.credentials import PASSWORD_VARIABLE
from harness.inputs.search_path import python_command
from harness.lifeline import Lifeline, interrupt_at_eof
from harness.pipeline import execute
from harness.results import Run, history_hash
from harness.spec import Spec

CONTEXT_LINES = 10
SHOWN_HASH_DIGITS = 12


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
    """

    first: Hashes
    second: Hashes
    differences: Sequence[LineDifference]
    notes: Sequence[str]

    @property
    def identical(self) -> bool:
        return self.first == self.second


def replay(run: Run) -> Replay:
    """Repeat a run; raises `UsageError` if it was not simulated or was interrupted."""
    record = run.read_record()
    if not record.environment.simulated:
        raise UsageError(
            f"cannot replay {run.path}: only simulated runs (--env simulated) can be replayed. "
            f"To repeat this test with the same seed and faults, run `{record.command}`"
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
            _execute_again(run, replayed)
        except EnvironmentFailed as e:  # the original may have failed in the same way
            notes.append(f"the replay failed: {e}")
        second = replayed.read_hashes()
        found = [first_difference("history", run.history, replayed.history)]
        if second.trace != first.trace:
            found.append(_first_trace_difference(run, replayed, Path(folder)))
        changed = list(_changed_versions(record, replayed))
        notes += changed
        if first != second and changed:
            notes.append(
                "a seed gives the same run only with the same software versions, binaries and "
                "configuration files"
            )
        if first != second and not any(found):
            notes.append(
                "two replays match each other but differ from the original run, so the code or "
                "the machine has changed since that run"
            )
        return Replay(
            first=first,
            second=second,
            differences=[d for d in found if d is not None],
            notes=notes,
        )


def verify(run: Run, spec: Spec, password: str | None) -> bool:
    """Return whether a run that this process has just finished repeats exactly.

    Unlike `replay`, this writes no trace and does not search for the first difference. `spec` and
    `password` supply the secrets that the stored run lacks. Raises `HarnessError`.
    """
    with tempfile.TemporaryDirectory(prefix="harness-replay-") as folder:
        replayed = Run(Path(folder) / "again")
        execute(spec, replayed, plan=run.read_record().whole_plan, password=password)
        return replayed.read_hashes() == run.read_hashes()


def _execute_again(run: Run, into: Run) -> None:
    record = run.read_record_to_repeat()
    password = os.environ[PASSWORD_VARIABLE] if record.password_variables else None
    execute(record.spec, into, plan=record.whole_plan, password=password, trace=True)


def _first_trace_difference(run: Run, replayed: Run, folder: Path) -> LineDifference | None:
    """Compare the replay's trace with the original's, or else with that of a second replay."""
    if run.trace.exists():
        return first_difference("trace", run.trace, replayed.trace)
    third = Run(folder / "third")
    command = python_command("harness.campaigns.replay", str(run.path), str(third.path))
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
    if (before := _name_binaries(record)) != (after := _name_binaries(again)):
        yield f"the server binary was {before} in the original run, but is {after} in this replay"
    if record.target.config_sha256 != again.target.config_sha256:
        yield "the configuration files have changed since the original run"
    new = again.versions
    for name, version in record.versions.items():
        if new.get(name) != version:
            yield f"{name} was {version} in the original run, but is {new.get(name)} in this replay"


def _name_binaries(record: RunRecord) -> str:
    binaries = record.environment.binaries
    versions = {} if binaries is None else binaries.versions_by_sha256
    return " and ".join(
        f"{version} (SHA-256 {digest[:SHOWN_HASH_DIGITS]})" for digest, version in versions.items()
    )


def _replay_into_folder(run: str, into: str) -> None:
    with contextlib.suppress(EnvironmentFailed):
        _execute_again(Run(Path(run)), Run(Path(into)))


if __name__ == "__main__":
    interrupt_at_eof()
    _replay_into_folder(*sys.argv[1:])
