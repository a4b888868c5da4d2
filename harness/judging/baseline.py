"""Maps a run's verdict to an exit code for CI, given a baseline of known failures.

A baseline lists individual checks rather than runs, so that a new violation still fails a run that
also has a known failure. A known failure that did not occur is reported but is not an error,
because faults do not trigger it in every run.

An entry may name one bug instead of a check. Only hunts identify bugs and apply such entries.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from harness.errors import UsageError
from harness.history.migrations.records import reject_newer_format
from harness.history.record import RunRecord
from harness.history.results import Results
from harness.history.schema.requirements import AppliedRule
from harness.inputs.fault_parameters import parse_nemesis
from harness.inputs.files import read_toml
from harness.spec import Spec
from harness.verdicts import UNKNOWN, worst_code
from harness.wording.conclusion import deciding_check, deciding_reason

# The name of a documented bug. Its label adds a reference, which a later release may correct.
_BUG_LABEL = re.compile(r"([\w.-]+)( \(.*\))?")
_SIGNATURE = re.compile(r"[^/*]+/[^:*]+: .+", re.DOTALL)


def bug_name(bug: str) -> str:
    """Return the label of a bug without its reference. A signature is returned unchanged."""
    return label[1] if (label := _BUG_LABEL.fullmatch(bug)) else bug


class KnownFailure(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A baseline entry: checks that are known to fail in some runs, or one bug that hunts find.

    All fields except `bug` and `why` are patterns in which `*` matches anything.

    Attributes:
        claim: The id of the check.
        bug: Instead of `claim`: the name or label of a documented bug, or the signature of a
            group of failures that has no name.
        target: The run's target.
        workload: The run's workload.
        nemesis: The run's faults; `plan` for a run with `--plan`.
        variant: The run's variant, which is empty if it has none.
        why: An explanation to print with the result.
    """

    claim: str = ""
    bug: str = ""
    target: str = "*"
    workload: str = "*"
    nemesis: str = "*"
    variant: str = "*"
    why: str = ""

    def __post_init__(self) -> None:
        if bool(self.claim) == bool(self.bug):
            raise ValueError("an entry needs either `claim` or `bug`, and cannot have both")
        if self.bug and not (_BUG_LABEL.fullmatch(self.bug) or _SIGNATURE.fullmatch(self.bug)):
            raise ValueError(
                f"`bug` must be one bug's name or signature, as in the baseline.toml of a hunt, "
                f"not {self.bug!r}"
            )

    def accepts(self, bug: str, spec: Spec) -> bool:
        """Return whether this entry accepts a bug, given by its label or signature, in a run."""
        return bool(bug) and bug_name(self.bug) == bug_name(bug) and self.applies_to(spec)

    def as_toml(self) -> str:
        """Return the entry as a `[[known]]` table, without the keys that have their defaults."""
        values = ((f.name, getattr(self, f.name), f.default) for f in msgspec.structs.fields(self))
        lines = [f"{key} = {toml_string(text)}" for key, text, usual in values if text != usual]
        return "\n".join(["[[known]]", *lines])

    def applies_to(self, spec: Spec | None) -> bool:
        """Return whether this entry applies to a run or, without a spec, to a history file."""
        if spec is None:
            return self.target == self.workload == self.nemesis == self.variant == "*"
        # The faults may be in any order. An entry without parameters applies to all their values.
        names, parameters = parse_nemesis(self.nemesis)
        faults, patterns = spec.faults.split(","), names.split(",")
        matches = [[fnmatchcase(fault, pattern) for pattern in patterns] for fault in faults]
        return (
            fnmatchcase(spec.target, self.target)
            and fnmatchcase(spec.workload, self.workload)
            # A label is the user's text, so only `*` is special.
            and fnmatchcase(spec.variant or "", re.sub(r"[\[?]", r"[\g<0>]", self.variant))
            and all(
                values.items() <= spec.fault_parameters.get(name, {}).items()
                for name, values in parameters.items()
            )
            and (
                fnmatchcase(spec.faults, names)
                or (all(map(any, matches)) and all(map(any, zip(*matches, strict=True))))
            )
        )

    def claims(self, names: Iterable[str]) -> list[str]:
        """Return the check ids in `names` that this entry matches."""
        return [name for name in names if fnmatchcase(name, self.claim)]


def toml_string(text: str) -> str:
    """Quote any text on one line. Unlike JSON, TOML also forbids a literal DEL character."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


FORMAT = 1  # Version of the baseline file format; also assumed for a file that has no `format` key.


class _Baseline(msgspec.Struct, forbid_unknown_fields=True):
    format: int = FORMAT
    known: list[KnownFailure] = []


def read_baseline(path: Path) -> list[KnownFailure]:
    """Read the `[[known]]` tables of a TOML baseline file. Raises `UsageError`."""
    tables = read_toml(path, "--baseline")
    reject_newer_format(path, tables.get("format"), FORMAT)
    try:
        return msgspec.convert(tables, _Baseline).known
    except msgspec.ValidationError as e:
        raise UsageError(f"--baseline {path}: {e}") from e


@dataclass(frozen=True, kw_only=True)
class BaselineOutcome:
    """The result of a run after the baseline, a list of known failures, is applied.

    Attributes:
        code: The exit code.
        why: The reason for the verdict, ignoring known failures.
        known: The baseline entry of each check that failed as expected.
        passed: The baseline entries whose checks all passed in this run.
        absent: The baseline entries that match no check of this run.
        has_bug_entries: Whether the baseline names bugs, which a single run does not accept.
    """

    code: int
    why: str
    known: Mapping[str, KnownFailure]
    passed: Sequence[KnownFailure] = ()
    absent: Sequence[KnownFailure] = ()
    has_bug_entries: bool = False

    @property
    def notes(self) -> list[str]:
        """One sentence for each listed known failure that should be reported to the user."""
        notes = [
            f"the check {claim} failed, which the baseline allows"
            + (f": {known.why}" if known.why else "")
            for claim, known in self.known.items()
        ]
        notes += [
            f"the check {known.claim} passed, although the baseline lists it as a known failure: "
            "if it always passes, remove it from the baseline"
            for known in self.passed
        ]
        if self.has_bug_entries:
            notes.append("the baseline's entries with `bug` were ignored: they apply only to hunts")
        return notes + [
            f"the baseline lists {k.claim}, but this run has no such check" for k in self.absent
        ]


@dataclass(frozen=True, kw_only=True)
class Gate:
    """The policy that decides whether a run passes in CI.

    Attributes:
        allow_unknown: An unknown verdict passes.
        baseline: Known failures, which pass.
    """

    allow_unknown: bool = False
    baseline: Sequence[KnownFailure] = ()

    def applied_to(self, record: RunRecord, results: Results) -> AppliedRule:
        """Return the options that have affected a run's exit code, besides those of its spec."""
        is_unknown = any(check.valid == UNKNOWN for check in results.deciding_checks.values())
        return AppliedRule(
            gate=() if results.gate == record.spec.gate else results.gate,
            known=tuple(self.outcome(record.spec, results).known),
            allow_unknown=self.allow_unknown and is_unknown,
        )

    def outcome(self, spec: Spec | None, results: Results) -> BaselineOutcome:
        """Return the outcome of a run, or of a history file, which has no spec."""
        claims = results.deciding_checks
        entries = [k for k in self.baseline if results.expect != "invalid" and k.applies_to(spec)]
        entries = [k for k in entries if k.claim]
        matches = [(k, k.claims(claims)) for k in entries]
        known = {name: k for k, ids in matches for name in ids if claims[name].valid is False}
        clean = {n for n, claim in claims.items() if claim.valid is True and not claim.possible}
        cause = deciding_check(results, results.exit_codes(known))
        return BaselineOutcome(
            code=worst_code(results.exit_codes(known, allow_unknown=self.allow_unknown).values()),
            why=deciding_reason(results, cause, has_known_failures=bool(known)),
            known=known,
            passed=[k for k, ids in matches if ids and clean.issuperset(ids)],
            absent=[k for k in entries if not k.claims(results.claims)],
            has_bug_entries=any(k.bug for k in self.baseline),
        )
