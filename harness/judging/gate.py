"""What the verdict of a run means to CI: its exit code, where some failures are known.

Known are single claims, not runs: else a new violation beside a known one would pass. A known
failure that did not occur is told and is no error, since faults do not show it in every run.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from harness.errors import UsageError
from harness.history.migrations import check_known
from harness.history.record import Results
from harness.inputs.files import read_toml
from harness.spec import Spec
from harness.verdicts import CODES, PASSED, UNDECIDED, worst


class Known(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Claims that are known to fail in some runs; all fields are patterns, in which `*` stands for
    anything. `target`, `workload`, `nemesis`: those of the runs; the nemesis of a run with `--plan`
    is `plan`. `why`: for the reader."""

    claim: str
    target: str = "*"
    workload: str = "*"
    nemesis: str = "*"
    why: str = ""

    def is_of(self, spec: Spec) -> bool:
        faults, patterns = spec.faults.split(","), self.nemesis.split(",")  # in any order
        fits = [[fnmatchcase(fault, pattern) for pattern in patterns] for fault in faults]
        return (
            fnmatchcase(spec.target, self.target)
            and fnmatchcase(spec.workload, self.workload)
            and (
                fnmatchcase(spec.faults, self.nemesis)
                or (all(map(any, fits)) and all(map(any, zip(*fits, strict=True))))
            )
        )

    def claims(self, names: Iterable[str]) -> list[str]:
        """Return the claims among some that it is about."""
        return [name for name in names if fnmatchcase(name, self.claim)]


FORMAT = 1  # of baselines; those without a number have this one


class _Baseline(msgspec.Struct, forbid_unknown_fields=True):
    format: int = FORMAT
    known: list[Known] = []


def read_baseline(path: Path) -> list[Known]:
    """Read known failures from a TOML file: a table `[[known]]` for each. Raises `UsageError`."""
    tables = read_toml(path, "--baseline")
    check_known(path, tables.get("format"), FORMAT)
    try:
        return msgspec.convert(tables, _Baseline).known
    except msgspec.ValidationError as e:
        raise UsageError(f"--baseline {path}: {e}") from e


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """`code`: the exit code. `why`: the reason of the verdict, without what is known; `headline`:
    the same in a short sentence. `known`: claims that failed as known, with what is known of them.
    `mended`: known failures of which nothing was seen in this run. `absent`: those that are about
    no claim of this run."""

    code: int
    why: str
    headline: str
    known: Mapping[str, Known]
    mended: Sequence[Known] = ()
    absent: Sequence[Known] = ()

    @property
    def notes(self) -> list[str]:
        """What to tell of known failures, a sentence each."""
        notes = [
            f"the check {claim} failed, which the baseline allows"
            + (f": {known.why}" if known.why else "")
            for claim, known in self.known.items()
        ]
        notes += [
            f"the check {known.claim} passed, although the baseline lists it as a known failure: "
            "if it always passes, remove it from the baseline"
            for known in self.mended
        ]
        return notes + [
            f"the baseline lists {k.claim}, but this run has no such check" for k in self.absent
        ]


@dataclass(frozen=True, kw_only=True)
class Gate:
    """`allow_unknown`: an unknown verdict passes. `baseline`: known failures, which pass."""

    allow_unknown: bool = False
    baseline: Sequence[Known] = ()

    def outcome(self, spec: Spec, results: Results) -> Outcome:
        """Return the outcome of a run, which passes if every failure in it is known."""
        claims = {name: claim for name, claim in results.claims.items() if claim.judged}
        here = [] if spec.expect == "invalid" else [k for k in self.baseline if k.is_of(spec)]
        about = [(k, k.claims(claims)) for k in here]
        known = {name: k for k, its in about for name in its if claims[name].valid is False}
        mended = [k for k, its in about if its and all(claims[n].valid is True for n in its)]
        code, why, headline = results.exit_code, results.why, results.headline or results.why
        if known:
            others = {name: claim for name, claim in claims.items() if name not in known}
            left = worst(claim.valid for claim in others.values())
            code = CODES[left]
            if left is not True:
                first, claim = next(each for each in others.items() if each[1].valid == left)
                why = f"{first}: {claim.why}"
                headline = f"{first}: {claim.headline or claim.why}"
        if code == UNDECIDED and self.allow_unknown:
            code = PASSED
        absent = [k for k, its in about if not its]
        return Outcome(
            code=code, why=why, headline=headline, known=known, mended=mended, absent=absent
        )
