"""Hunts violations of a target: draws runs, has them made, and groups what they violate.

A hunt is in its folder: `hunt.json` has what was asked and what was found, `runs.jsonl` a line for
each run that has ended, and each group has a folder, see `groups`. What has ended is
written at once, and in an order that lets a hunt that was killed go on.

What run n is does not depend on the order in which runs end: it is drawn only when those that it
learns from have ended. A hunt that goes on draws all runs again, and skips those that have ended.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, CancelledError, Future, wait
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from harness.campaigns import away
from harness.campaigns.hunt.groups import PROGRESS, Group, Groups
from harness.campaigns.journal import append, recall
from harness.campaigns.outcome import Outcome
from harness.campaigns.workers import GONE, Workers, alone
from harness.errors import Unreachable, UsageError
from harness.inputs.code import said
from harness.inputs.files import to_utf8
from harness.results import write_json
from harness.spec import Spec
from harness.verdicts import CODES, UNKNOWN, WORDS, Valid

FILE, RUNS = "hunt.json", "runs.jsonl"
FORMAT: Final = 1
CRASHES_KEPT: Final = 10
VERDICTS = tuple(WORDS.values())


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """What is hunted. `spec`: with the seed of the hunt; `fixed`: those of its fields that are not
    drawn. `runs`, `for_s`: the budget, None for no such limit; of CPU time for simulated runs, else
    of the clock. `until_invalid`: end with the first failure. `shrinks`: shrink the first of each
    group."""

    spec: Spec
    fixed: list[str]
    simulated: bool
    runs: int | None = None
    for_s: float | None = None
    until_invalid: bool = False
    shrinks: bool = True

    @property
    def given(self) -> dict[str, Any]:
        return {name: getattr(self.spec, name) for name in self.fixed}


class Found(msgspec.Struct, kw_only=True):
    """The content of `hunt.json`. `verdicts`: how many runs had each. `error`: the last one that
    ended a run without a verdict. `spent_s`: of the budget. `crashed`: how many runs outside the
    groups had a process that ended by itself."""

    format: int = FORMAT
    asked: Asked
    verdicts: dict[str, int] = msgspec.field(default_factory=lambda: dict.fromkeys(VERDICTS, 0))
    error: str = ""
    spent_s: float = 0.0
    groups: list[Group] = []
    crashed: int = 0

    @property
    def runs(self) -> int:
        return sum(self.verdicts.values())

    @property
    def conclusive_runs(self) -> int:
        return self.runs - self.verdicts[WORDS[UNKNOWN]]

    def verdict(self, *, interrupted: bool = False) -> Valid:
        """Return the verdict of the hunt. An interrupted hunt is at best unknown."""
        if self.groups:
            return False
        return True if self.conclusive_runs and not interrupted else UNKNOWN

    @property
    def exit_code(self) -> int:
        return CODES[self.verdict()]


class Ended(msgspec.Struct, frozen=True):
    """A line of `runs.jsonl`. `number`: of the run, in the order in which they are drawn.
    `spent_s`: of the budget, when it had ended."""

    number: int
    spent_s: float
    outcome: Outcome


class DrawsRuns(Protocol):
    """Draws what to run next, as `harness.campaigns.hunt.generator.Draws` does."""

    def is_ready(self) -> bool: ...

    def next(self) -> Spec: ...

    def ended(self, number: int, spec: Spec, reached: Sequence[str]) -> None: ...


class Listener(Protocol):
    """Hears of a hunt: how it goes on, and of each group, again when it was shrunk. `shrinking`:
    how many groups are."""

    def goes_on(self, found: Found, shrinking: int) -> None: ...

    def grouped(self, group: Group, report: Path) -> None: ...


class Hunt:
    """A hunt in its folder, which goes on if it has begun. `found`: what it has come to. `draws`:
    has drawn nothing yet."""

    def __init__(self, found: Found, folder: Path, draws: DrawsRuns, listener: Listener) -> None:
        asked = found.asked
        self._folder = folder
        self._draws, self._drawn = draws, 0
        self._listener = listener
        self._groups = Groups(folder)
        self._running: dict[Future[Any], tuple[int, Spec] | Group] = {}
        self._found = Found(asked=asked)
        before = recall(folder / RUNS, Ended)
        for ended in before:
            self._count(ended)
        tried = {group.folder: group.shrunk for group in found.groups}
        for group in self._groups:
            group.shrunk = group.shrunk or tried.get(group.folder)
        self._done = {ended.number for ended in before}
        self._earlier_s, self._began = self._found.spent_s, time.monotonic()

    def go(self, workers: Workers) -> Found:
        """Hunt until the budget is spent, and return what was found, earlier, too. Raises
        `HarnessError`."""
        self._write()
        for group in self._groups:
            self._shrink(workers, group)
        while self._begin(workers):
            for future in wait(self._running, return_when=FIRST_COMPLETED).done:
                what = self._running.pop(future)
                if isinstance(what, Group):
                    self._shrunk(what, future)
                else:
                    self._ran(workers, *what, future)
                self._write()
            shrinking = sum(isinstance(what, Group) for what in self._running.values())
            self._listener.goes_on(self._found, shrinking)
        return self._found

    def _begin(self, workers: Workers) -> bool:
        """Begin as many runs as there are workers; return whether anything runs."""
        count = workers.count()
        while len(self._running) < count and self._wants_more() and self._draws.is_ready():
            number, spec = self._drawn, self._draws.next()
            self._drawn += 1
            if number not in self._done:
                self._running[workers.executor.submit(alone, away.run, spec)] = number, spec
        return bool(self._running)

    def _wants_more(self) -> bool:
        asked = self._found.asked
        return not (
            (asked.until_invalid and len(self._groups))
            or (asked.runs is not None and self._drawn >= asked.runs)
            or (asked.for_s is not None and self._spent_s() >= asked.for_s)
        )

    def _spent_s(self) -> float:
        if self._found.asked.simulated:
            return self._found.spent_s
        return self._earlier_s + time.monotonic() - self._began

    def _shrink(self, workers: Workers, group: Group) -> None:
        asked = self._found.asked
        if asked.shrinks and asked.simulated and group.shrunk is None:
            files = away.packed(self._groups.found(group))
            what = self._groups.signature(group)
            progress = (self._folder / group.folder / PROGRESS).absolute()
            future = workers.executor.submit(alone, away.smaller, files, what, progress)
            self._running[future] = group

    def _shrunk(self, group: Group, future: Future[bytes | None]) -> None:
        try:
            files = future.result()
        except CancelledError:  # it is tried again when the hunt goes on
            return
        except Exception as e:  # the run stays as it was found
            files, self._found.error = (
                None,
                f"could not minimize the failing run for {group.what}: {said(e)}",
            )
        self._groups.shrink(group, files)
        if files is not None:
            self._listener.grouped(group, self._groups.report(group))

    def _ran(
        self, workers: Workers, number: int, spec: Spec, future: Future[tuple[Outcome, bytes]]
    ) -> None:
        files = b""
        try:
            outcome, files = future.result()
        except CancelledError as e:
            raise Unreachable(GONE) from e
        except UsageError as e:
            if not self._found.runs:  # the others will say the same
                raise
            outcome = Outcome(spec=spec, verdict=UNKNOWN, error=str(e))
        except Exception as e:  # one run must not end a hunt
            outcome = Outcome(spec=spec, verdict=UNKNOWN, error=said(e))
        simulated = self._found.asked.simulated
        spent_s = self._found.spent_s + outcome.cpu_s if simulated else self._spent_s()
        ended = Ended(number, round(spent_s, 2), outcome)
        group = self._count(ended, files)
        append(self._folder / RUNS, ended)  # when its files are there
        if group is not None:
            self._listener.grouped(group, self._groups.report(group))
            self._shrink(workers, group)

    def _count(self, ended: Ended, files: bytes = b"") -> Group | None:
        """Count a run; return its group if that is new."""
        outcome, found = ended.outcome, self._found
        self._draws.ended(ended.number, outcome.spec, outcome.reached)
        found.verdicts[WORDS[outcome.verdict]] += 1
        found.error = outcome.error or found.error
        found.spent_s = ended.spent_s
        if not outcome.violations:
            found.crashed += outcome.crashed
            if outcome.crashed and files and found.crashed <= CRASHES_KEPT:
                self._groups.keep_crashed(outcome.spec.seed, files)
            return None
        group = self._groups.add(ended.number, outcome, ended.spent_s, files)
        found.groups = list(self._groups)
        return group

    def _write(self) -> None:
        write_json(self._folder / FILE, self._found)


def begun(folder: Path) -> Found:
    """Return what a hunt in a folder has come to. Raises `UsageError`."""
    path = folder / FILE
    try:
        found = msgspec.json.decode(to_utf8(path.read_bytes()), type=Found)
    except OSError as e:
        raise UsageError(
            f"--resume {folder}: not a results folder of `harness hunt`: cannot read {FILE}: "
            f"{e.strerror}"
        ) from e
    except (msgspec.MsgspecError, UnicodeError) as e:
        raise UsageError(
            f"--resume {folder}: {FILE} is not a valid state file of `harness hunt`: {e}"
        ) from e
    if found.format > FORMAT:
        raise UsageError(
            f"--resume {folder}: written by a later version of harness (format {found.format}); "
            "update harness"
        )
    return found
