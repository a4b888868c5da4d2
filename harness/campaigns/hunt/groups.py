"""The failures of a hunt, grouped by the claim, the id and the cause of their first violation.

Each group has a folder. The run that showed it first is in `found`, and what is left of it when it
was shrunk in `shrunk`: ordinary runs with their reports. A regression test repeats both, and
`again.txt` has the commands of all runs of the group.
"""

from __future__ import annotations

import json
import shlex
import shutil
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from harness import pipeline
from harness.campaigns.away import unpack
from harness.campaigns.outcome import Outcome, Signature, told
from harness.campaigns.shrinking.shrink import PLAN
from harness.pipeline import Judged
from harness.results import Run, write_whole
from harness.violations import type_of
from harness.violations.table import slug

FOUND, SHRUNK, COMMANDS = "found", "shrunk", "again.txt"
PROGRESS = "minimizing.txt"  # the latest progress line, while the group is being minimized
CRASHED = "crashed"  # a folder beside those of the groups


class Group(msgspec.Struct, kw_only=True):
    """Failures with the same `Signature`. `folder`: below that of the hunt. `headline`, `command`:
    of the run that shows it best, the shrunk one if there is one. `number`: of the run that showed
    it first, counted from 0, and `spent_s`: the time that the hunt had taken then. `shrunk`: None
    as long as nobody has tried. `by_kind`: release 0.3 started the group, which has the runs of one
    `kind`; several such groups may have one `id`."""

    claim: str
    id: str = ""
    kind: str
    cause: str = ""
    folder: str
    headline: str
    command: str
    number: int
    spent_s: float
    times: int = 0
    shrunk: bool | None = None
    by_kind: bool = False

    @property
    def what(self) -> str:
        type = type_of(self.kind, self.id)
        wording = self.kind if self.by_kind else type.many
        parts = [self.claim, "" if type.id == self.claim else wording, self.cause]
        return ": ".join(filter(None, parts))


class Groups:
    """The groups of a hunt in its folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._groups: dict[Signature, Group] = {}

    def __iter__(self) -> Iterator[Group]:
        """Yield the groups, in the order in which they were found."""
        return iter(self._groups.values())

    def __len__(self) -> int:
        return len(self._groups)

    def add(self, number: int, outcome: Outcome, spent_s: float, files: bytes) -> Group | None:
        """Count a failure; return its group if that is new. `files`: of the run; there are none if
        they were kept before."""
        its = outcome.signature
        # Two groups of release 0.3 may have one id today: each keeps the runs of its own kind.
        fitting = [each for each in self._groups if each.includes(its) and (its.id or each == its)]
        best = min(fitting, key=lambda each: each.kind != its.kind, default=None)
        group = None if best is None else self._groups[best]
        new = group is None
        if group is None:
            group = Group(
                claim=its.claim, id=its.type.id, kind=its.kind, cause=its.cause,
                folder=self._name(its), headline=outcome.headline, command=outcome.spec.command(),
                number=number, spent_s=round(spent_s, 1), by_kind=not its.id,
            )  # fmt: skip
            self._groups[its] = group
            if files:
                self._keep(group, files, FOUND)
            elif self._run(group, SHRUNK).report.exists():
                self._describe(group, SHRUNK, pipeline.judged_before(self._run(group, SHRUNK)))
        group.times += 1
        path = self._folder / group.folder / COMMANDS
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("w" if new else "a") as file:
            file.write(f"{outcome.spec.command()}\n")
        return group if new else None

    def keep_crashed(self, seed: int, files: bytes) -> None:
        """Keep a run that is in no group, but in which a process ended by itself."""
        self._unpack(files, Run(self._folder / CRASHED / str(seed)))

    def signature(self, group: Group) -> Signature:
        """Return the signature of the run that showed a group first."""
        return next(its for its, each in self._groups.items() if each is group)

    def found(self, group: Group) -> Path:
        """Return the folder of the run that showed a group first."""
        return self._run(group, FOUND).path

    def shrink(self, group: Group, files: bytes | None) -> None:
        """Keep what is left of a run after it was shrunk; None if nothing could be left out."""
        group.shrunk = files is not None
        if files is not None:
            self._keep(group, files, SHRUNK)

    def report(self, group: Group) -> Path:
        """Return the report of the run that shows a group best."""
        return self._run(group, SHRUNK if group.shrunk else FOUND).report

    def _run(self, group: Group, which: str) -> Run:
        return Run(self._folder / group.folder / which)

    def _name(self, its: Signature) -> str:
        """Return the name of the folder of a new group. A hunt that is resumed must derive the
        names that it has used, so the groups of release 0.3 are still named by their kind."""
        name = slug(" ".join(dict.fromkeys([its.claim, its.id or its.kind, its.cause])))[:80]
        taken = {group.folder for group in self}
        return next(n for n in (name, *(f"{name}-{i}" for i in range(2, 1000))) if n not in taken)

    def _keep(self, group: Group, files: bytes, which: str) -> None:
        """Write a run into the folder of its group, with its report and the regression test."""
        self._describe(group, which, self._unpack(files, self._run(group, which)))

    def _unpack(self, files: bytes, run: Run) -> Judged:
        shutil.rmtree(run.path, ignore_errors=True)  # of a hunt that was killed meanwhile
        unpack(files, run.path)
        _move_plan(run)
        judged = pipeline.judged_before(run)
        pipeline.report(judged)
        pipeline.forget_values(run)
        return judged

    def _describe(self, group: Group, which: str, judged: Judged) -> None:
        """Take headline and command from a run, and write the test that repeats it."""
        record = judged.record
        group.headline = told(judged).headline
        group.command = record.command
        group.shrunk = True if which == SHRUNK else group.shrunk
        name = f"test_{group.folder.replace('-', '_')}"
        markers = [_marker(self._run(group, FOUND).read_record().command)]
        if which == SHRUNK:
            plan = Path(str(record.spec.plan)).read_bytes()
            write_whole(self._folder / group.folder / f"{name}.json", plan)
            markers.append(_marker(record.command, shrunk=True))
        text = _regression_test(name, group.headline, markers)
        write_whole(self._folder / group.folder / f"{name}.py", text)


def _move_plan(run: Run) -> None:
    """Have a shrunk run name its plan where that is now."""
    record, plan = run.read_record(), run.path / PLAN
    if plan.exists():
        spec = msgspec.structs.replace(record.spec, plan=str(plan))
        run.write_record(msgspec.structs.replace(record, spec=spec, command=spec.command()))


def _regression_test(name: str, headline: str, markers: Sequence[str]) -> str:
    """Return a file for pytest that repeats runs, given by their markers."""
    told = headline.replace("\\", "/").replace('"', "'")
    lines = [
        '"""A run that `harness hunt` has found.',
        "",
        *textwrap.wrap(told, 99),
        '"""',
        "",
        *(["from pathlib import Path", ""] if len(markers) > 1 else []),
        "import pytest",
        "",
        "",
        *markers,
        f"def {name}():",
        "    pass  # the markers above run the test and check its verdict",
        "",
    ]
    return "\n".join(lines)


def _marker(command: str, *, shrunk: bool = False) -> str:
    """Return the marker that repeats a run, given its command. What is left of a run may be too
    little to prove anything when the fault is mended: then it only must not be invalid. Its plan is
    beside the test."""
    given: dict[str, list[object]] = {}
    for word in shlex.split(command)[2:]:
        if word.startswith("--"):
            values = given.setdefault(word.removeprefix("--").replace("-", "_"), [])
            values.append(True)
        else:  # an option may take two words
            values[-1] = word if values[-1] is True else (values[-1], word)
    options = {option: _value(its) for option, its in given.items()}
    why = "the original failing run must now be valid"
    if shrunk:
        options |= {"allow_unknown": "True", "plan": 'Path(__file__).with_suffix(".json")'}
        why = "the minimized run must not be invalid; it may be too short to be valid"
    lines = [f"    {option}={value}," for option, value in options.items()]
    return "\n".join([f"@pytest.mark.harness(  # {why}", *lines, ")"])


def _value(its: Sequence[object]) -> str:
    """Return what is given to an option, in Python."""
    if len(its) > 1 or isinstance(its[0], tuple):
        return f"[{', '.join(map(_one, its))}]"
    return _one(its[0])


def _one(value: object) -> str:
    if isinstance(value, tuple):
        return f"({', '.join(map(_one, value))})"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)
