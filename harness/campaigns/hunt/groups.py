"""Groups a hunt's failures by the check, type and cause of their independent violations.

Each group has a folder. `found` is the group's first run and `shrunk` is its minimized version;
both are ordinary runs, whose reports lead with the group's violation. A regression test repeats
both, and `again.txt` has the command of every run in the group. Real runs do not repeat, so
`found-2` to `found-10` hold further runs.
"""

import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from harness import pipeline
from harness.campaigns.clues import Clues, crash_error
from harness.campaigns.hunt.experiments import REPEAT
from harness.campaigns.independent import fingerprint
from harness.campaigns.leading import lead_with
from harness.campaigns.outcome import Experiment, RunFailure, RunSummary, Signature, outcome_of
from harness.campaigns.regression_test import write_regression_test
from harness.campaigns.shrinking.real_trials import ReproductionRate
from harness.campaigns.unexpected import unjudged_violations
from harness.campaigns.workers import unpack
from harness.history.record import LeadingViolation, RunRecord
from harness.judging.baseline import KnownFailure, bug_name, toml_string
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.results import Run
from harness.violations import type_of
from harness.violations.harm import FailedComparison, harm_order
from harness.violations.table import slug

FOUND, SHRUNK, COMMANDS = "found", "shrunk", "again.txt"
PROGRESS = "minimizing.txt"  # holds the latest progress message while a failure is minimized
CRASHED = "crashed"  # the folder for runs with a crash but no violation
UNKNOWN_RUNS = "unknown"  # the folder for the first run with each reason to be unknown
UNJUDGED = "unjudged"  # the folder for the runs whose violations the design may or may not allow
MAX_STORED_RUNS = 10  # per group of real runs
NO_CAUSE = "it has no specific cause, so an entry would also accept other bugs"


def stored_run_name(position: int) -> str:
    """Return the name of the folder of a group's run, counted from 1."""
    return FOUND if position == 1 else f"{FOUND}-{position}"


class Group(msgspec.Struct, kw_only=True):
    """A group of failing runs with the same failed check, type of violation and cause.

    Attributes:
        folder: The group's folder, relative to the folder of the hunt.
        headline: The one-line verdict of the minimized run if there is one, otherwise of the first
            run, unless a later run has minimized commands or needs no faults.
        command: The command line that repeats the run that `headline` describes.
        number: The number of the first run, from 0.
        spent_s: The part of the time budget that was used when the first run finished.
        times: The number of runs.
        shrunk: Whether minimization succeeded; None until it has been tried.
        by_kind: Whether release 0.3 started the group, which then holds the runs of one `kind`.
            Several such groups may share an `id`.
        reproduction: The counterexample as client commands, if the workload has minimized it.
        rate: How often `command` reproduces the failure on real servers; None if not measured.
        merged: The titles of the groups that appear to have the same bug, by their folders.
            `times` includes their runs.
        error: The assertion or error that the server logged, if any.
        bug: The label of the documented bug that the failure matches, if any.
        difference: The summary of the comparison that `headline` describes, if any.
        harm: The worst class of harm, including that of the merged groups; a key of `HARMS`.
        replays: Whether a replay of the first run was identical. None until it has been tried,
            which is only with real servers in the simulator.
        signature: The check, type, cause and logged error as one text, by which a baseline accepts
            a group without a `bug`. Empty if the group has no specific cause.
        accepted: Whether the baseline accepts the group, which then does not fail the hunt.
        why: The explanation of the baseline's entry.
        experiment: The strongest result of repeating the group's runs with a change, if any.
        naming: `confirmed` if an experiment confirmed `bug`, otherwise `matched`; empty without it.
    """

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
    reproduction: list[str] = []
    rate: ReproductionRate | None = None
    merged: dict[str, str] = {}
    error: str = ""
    bug: str = ""
    difference: FailedComparison | None = None
    harm: str = ""
    replays: bool | None = None
    signature: str = ""
    accepted: bool = False
    why: str = ""
    experiment: Experiment | None = None
    naming: str = ""

    def __post_init__(self) -> None:
        self.harm = self.harm or type_of(self.kind, self.id).rank
        is_confirmed = self.experiment is not None and self.experiment.result == "confirmed"
        self.naming = self.bug and ("confirmed" if is_confirmed else "matched")

    @property
    def experiment_note(self) -> str:
        """The evidence for or against the group's name, as a phrase; empty if there is none."""
        if (experiment := self.experiment) is None:
            return self.bug and "only the symptoms match; no experiment tested these runs"
        repeat = f"with {experiment.change}"
        refuted = f"resembles {bug_name(experiment.bug)}, but " if experiment.bug else ""
        return {
            "undecided": f"only the symptoms match; a repeat {repeat} was inconclusive",
            "vanished": f"the failure vanished {repeat}, but that may be due to its timing",
            "confirmed": f"the failure occurs with two seeds, and with neither of them {repeat}",
            "remained": f"{refuted}the failure remains {repeat}",
        }[experiment.result]

    @property
    def is_new(self) -> bool:
        return not (self.bug or self.accepted)

    @property
    def status(self) -> str:
        return "accepted" if self.accepted else "known" if self.bug else "new"

    @property
    def baseline_note(self) -> str:
        """Whether a baseline accepts the group or could do so, as a phrase."""
        if self.accepted:
            return ": ".join(filter(None, ["accepted by the baseline", self.why]))
        if bug := bug_name(self.bug) or self.signature:
            return f"not accepted; a baseline accepts it with bug = {toml_string(bug)}"
        return f"cannot be accepted: {NO_CAUSE}"

    @property
    def replay_note(self) -> str:
        """The result of the replay, as a sentence without a full stop; empty without a replay."""
        if self.replays is None:
            return ""
        if self.replays:
            return "a replay of the first failing run was identical"
        return (
            "a replay of the first failing run was not identical, so its command may not reproduce "
            "the failure; the verdict on the recorded history stands"
        )

    @property
    def what(self) -> str:
        """The group's title: the failed check, the type of violation and its cause."""
        if self.difference is not None:
            return self.difference.title
        type = type_of(self.kind, self.id)
        wording = self.kind if self.by_kind else type.many
        parts = [self.claim, "" if type.id == self.claim else wording, self.cause]
        return ": ".join(filter(None, parts))


def _strongest(*experiments: Experiment | None) -> Experiment | None:
    return max(filter(None, experiments), key=lambda each: each.strength, default=None)


class _Example(NamedTuple):
    """The failure that represents a group. A failure with a higher `clarity` replaces it."""

    clarity: tuple[bool, ...]
    clues: Clues
    gate_option: str


def _gate_option(failure: RunFailure) -> str:
    """Return the option without which `harness run` would only measure the failed check."""
    return f" --gate {failure.signature.claim}" if failure.needs_gate else ""


class FailureGroups:
    """The failure groups of a hunt, and their files in the hunt's folder."""

    def __init__(
        self, folder: Path, *, simulated: bool = True, baseline: Sequence[KnownFailure] = ()
    ) -> None:
        self._folder, self._baseline = folder, baseline
        self.used_entries: set[KnownFailure] = set()
        self._groups: dict[Signature, Group] = {}
        self._max_stored = 1 if simulated else MAX_STORED_RUNS
        # By the group's folder: the numbers of its runs, and its minimized counterexample.
        self._runs: dict[str, set[int]] = {}
        self._fingerprints: dict[str, str] = {}
        self._examples: dict[str, _Example] = {}

    def __iter__(self) -> Iterator[Group]:
        """Yield the groups, in the order in which they were found."""
        return iter(self._groups.values())

    def __getitem__(self, signature: Signature) -> Group:
        return self._groups[signature]

    def __len__(self) -> int:
        return len(self._groups)

    def distinct(self) -> list[Group]:
        """Return one group for each apparent bug, with its duplicates.

        New failures come first and accepted bugs last, and the most harmful leads each part.
        """
        merged = [
            msgspec.structs.replace(
                first,
                times=len({n for each in (first, *others) for n in self._runs[each.folder]}),
                number=min(each.number for each in (first, *others)),
                spent_s=min(each.spent_s for each in (first, *others)),
                merged={each.folder: each.what for each in others},
                error=next((each.error for each in (first, *others) if each.error), ""),
                bug=(bug := next((each.bug for each in (first, *others) if each.bug), "")),
                harm=min((each.harm for each in (first, *others)), key=harm_order),
                replays=all(each.replays is not False for each in others) and first.replays,
                experiment=_strongest(
                    *(e.experiment for e in (first, *others) if e.bug in (bug, ""))
                ),
            )
            for first, *others in self.by_bug()
        ]
        return sorted(merged, key=lambda g: (g.accepted, not g.is_new, harm_order(g.harm)))

    def by_bug(self) -> list[list[Group]]:
        """Partition the groups by shared clues. Each part begins with its clearest group."""
        parts: list[set[tuple[str, bool]]] = []
        for group in self:
            # Shared clues only suggest one bug, so an accepted group absorbs no other group.
            links = {(link, group.accepted) for link in self._links(group)}
            at = next((i for i, part in enumerate(parts) if part & links), len(parts))
            joined = links.union(*(part for part in parts if part & links))
            parts = [part for part in parts if not part & links]
            parts.insert(at, joined)
        clearest = sorted(
            self, key=lambda g: (bool(g.shrunk), self._examples[g.folder].clarity), reverse=True
        )
        clearest.sort(key=lambda group: not group.reproduction)
        return [[g for g in clearest if (g.folder, g.accepted) in part] for part in parts]

    def _links(self, group: Group) -> set[str]:
        """Return the group's folder, and the texts that it may share with its duplicates."""
        clues = self._examples[group.folder].clues
        links = [clues.error, clues.bug, self._fingerprints.get(group.folder, ""), *clues.links]
        if type_of(group.kind, group.id).rank == "crash":  # earlier releases stored no clues
            links.append(crash_error(group.cause))
        if (symptom := clues.precise_symptom) and not (clues.is_minimized or clues.bug):
            similar = {
                folder: (other.clues.error == clues.error, not other.clues.bug)
                for folder, other in self._examples.items()
                if other.clues.is_minimized and symptom in other.clues.symptoms
                # Such links mean that the failure needs a fault, unlike the documented bug.
                if not (other.clues.bug and clues.links)
            }
            if similar:  # only one link, because a symptom must not join two minimized bugs
                return {group.folder, max(similar, key=similar.__getitem__), clues.error} - {""}
            links.append(symptom)
        return {group.folder, *filter(None, links)}

    def add(self, number: int, outcome: RunSummary, spent_s: float, files: bytes) -> list[Group]:
        """Add a run to the group of each of its independent failures. Return the new groups.

        Args:
            files: The archive of the run; empty if it was stored before the hunt was resumed.
        """
        new = []
        for failure in outcome.failures_to_group(self._baseline):
            entries = failure.accepted_by(self._baseline, outcome.spec)
            self.used_entries.update(entries)
            # An entry may accept a bug in some runs only, such as those of one workload.
            origin = (failure.clues.bug or failure.clues.error) + " (accepted)" * bool(entries)
            signature = msgspec.structs.replace(failure.signature, origin=origin)
            group = self._find(signature) or self._create(signature, number, outcome, spent_s)
            group.experiment = _strongest(group.experiment, failure.experiment)
            if number in self._runs[group.folder]:
                continue
            self._runs[group.folder].add(number)
            group.times += 1
            if entries:
                group.accepted, group.why = True, entries[0].why
            self._offer_example(group, failure, outcome)
            path = self._folder / group.folder / COMMANDS
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("w" if group.times == 1 else "a") as file:
                file.write(f"{outcome.spec.command()}{_gate_option(failure)}\n")
            stored = None
            if files and group.times <= self._max_stored:
                run = self._stored_run(group, stored_run_name(group.times))
                stored = _store(files, run, failure.as_leading())
            if group.times == 1:
                new.append(group)
                shrunk = self._stored_run(group, SHRUNK)
                if stored is not None:
                    self._update_from_run(group, FOUND, stored)
                elif shrunk.report.exists():
                    self._update_from_run(group, SHRUNK, pipeline.load_checked_run(shrunk))
        return new

    def _offer_example(self, group: Group, failure: RunFailure, outcome: RunSummary) -> None:
        """Describe a group by its clearest failure, so that it blames no unnecessary fault."""
        clues, best = failure.clues, self._examples.get(group.folder)
        clarity = bool(clues.trigger), bool(failure.reproduction), outcome.faults == []
        if best is not None and clarity <= best.clarity:
            return
        self._examples[group.folder] = _Example(clarity, clues, _gate_option(failure))
        group.signature = failure.signature_text
        group.error, group.bug, group.reproduction = clues.error, clues.bug, failure.reproduction
        if failure.difference is not None:
            group.difference, group.harm = failure.difference, failure.difference.harm
        if failure.reproduction:
            self._fingerprints[group.folder] = failure.fingerprint
        if not group.shrunk:
            group.headline = failure.headline
            group.command = outcome.spec.command() + _gate_option(failure)

    def _find(self, signature: Signature) -> Group | None:
        # Release 0.3 grouped failures by the text `kind`, and two kinds may map to the same
        # violation id. Each such group keeps the runs of its own kind.
        matching = [
            each
            for each in self._groups
            if each.includes(signature) and (signature.id or each == signature)
            if each.origin == signature.origin
        ]
        best = min(matching, key=lambda each: each.kind != signature.kind, default=None)
        return None if best is None else self._groups[best]

    def _create(
        self, signature: Signature, number: int, outcome: RunSummary, spent_s: float
    ) -> Group:
        group = self._groups[signature] = Group(
            claim=signature.claim,
            id=signature.type.id,
            kind=signature.kind,
            cause=signature.cause,
            folder=self._folder_name(signature),
            headline=outcome.headline,
            command=outcome.spec.command(),
            number=number,
            spent_s=round(spent_s, 1),
            by_kind=not signature.id,
        )
        self._runs[group.folder] = set()
        return group

    def store_crashed(self, seed: int, files: bytes) -> None:
        """Store a run without a violation in which a process exited unexpectedly."""
        _report(_unpack(files, Run(self._folder / CRASHED / str(seed))))

    def store_unknown(self, seed: int, files: bytes) -> str:
        """Store an inconclusive run. Return its report's path in the hunt's folder, if any."""
        run = Run(self._folder / CRASHED / str(seed))
        if not run.report.exists():
            run = Run(self._folder / UNKNOWN_RUNS / str(seed))
            if files:
                _report(_unpack(files, run))
        return self._report_path(run)

    def store_unjudged(self, number: int, files: bytes) -> str:
        """Store a run that is not judged. Return its report's path in the hunt's folder, if any."""
        run = Run(self._folder / UNJUDGED / str(number + 1))
        if files:
            checked = _unpack(files, run)
            for violation in unjudged_violations(checked)[:1]:
                checked = lead_with(checked, violation.as_leading())
            _report(checked)
        return self._report_path(run)

    def _report_path(self, run: Run) -> str:
        return run.report.relative_to(self._folder).as_posix() if run.report.exists() else ""

    def signature(self, group: Group) -> Signature:
        """Return the failed check, type of violation and cause of a group's first run."""
        return next(signature for signature, each in self._groups.items() if each is group)

    def first_run(self, group: Group) -> Path:
        """Return the folder of a group's first run."""
        return self._stored_run(group, FOUND).path

    def store_shrunk(self, group: Group, files: bytes | None) -> None:
        """Store a group's minimized run. `files` is None if minimization failed."""
        group.shrunk = files is not None
        if files is not None:
            checked = _unpack(files, self._stored_run(group, SHRUNK))
            self._update_from_run(group, SHRUNK, checked)
            _report(checked)  # last, because it links to the group's regression test

    def report(self, group: Group) -> Path:
        """Return the report of the minimized run if there is one, otherwise of the first run."""
        return self._stored_run(group, SHRUNK if group.shrunk else FOUND).report

    def _stored_run(self, group: Group, which: str) -> Run:
        return Run(self._folder / group.folder / which)

    def _folder_name(self, signature: Signature) -> str:
        """Return an unused folder name for a new group.

        A resumed hunt must derive the same names as before, so the groups of release 0.3 are still
        named by `kind`, the older name of their violation type.
        """
        name = slug(
            " ".join(
                dict.fromkeys([signature.claim, signature.id or signature.kind, signature.cause])
            )
        )[:80]
        taken = {group.folder for group in self}
        return next(n for n in (name, *(f"{name}-{i}" for i in range(2, 1000))) if n not in taken)

    def _update_from_run(self, group: Group, which: str, checked: CheckedRun) -> None:
        """Set a group's one-line verdict and command from a run, and write its regression test."""
        record = checked.record
        group.command = checked.run.command_to_repeat(record)
        if not record.spec.gate:  # earlier releases did not store the gate with the run
            group.command += self._examples[group.folder].gate_option
        group.shrunk = True if which == SHRUNK else group.shrunk
        signature = self.signature(group)
        if which == SHRUNK:
            outcome = outcome_of(checked)
            own = (each.headline for each in outcome.failures if signature.matches(each.signature))
            group.headline = next(own, outcome.headline)
            self._fingerprints.setdefault(group.folder, _run_fingerprint(record, signature))
            for duplicate in checked.run.path.glob("test_*"):  # the group's folder has the test
                duplicate.unlink()
        found = failures(checked.results, checked.recorded)
        any_cause = msgspec.structs.replace(signature, cause="")
        violation = next((each for each in found if any_cause.matches(Signature.of(each))), None)
        name = f"test_{group.folder.replace('-', '_')}"
        write_regression_test(self._folder / group.folder, name, checked, violation)


def _unpack(files: bytes, run: Run) -> CheckedRun:
    shutil.rmtree(run.path, ignore_errors=True)  # a killed hunt may have left partial files
    unpack(files, run.path)
    return pipeline.load_checked_run(run)


def _store(files: bytes, run: Run, leading: LeadingViolation) -> CheckedRun:
    """Write a failing run and its repeat, if it has one, with reports that lead with a failure."""
    checked = lead_with(_unpack(files, run), leading)
    _report(checked, leading)
    return checked


def _report(checked: CheckedRun, leading: LeadingViolation | None = None) -> None:
    pipeline.report(checked)
    pipeline.redact(checked.run)
    if (path := checked.run.path / REPEAT).is_dir():
        repeat = pipeline.load_checked_run(Run(path))
        _report(repeat if leading is None else lead_with(repeat, leading))


def repeat_report(group: Group, folder: Path) -> Path | None:
    """Return the report of the repeat in which a group's failure remained, if it is stored."""
    if group.experiment is None or group.experiment.result != "remained":
        return None
    reports = (Run(folder / name / FOUND / REPEAT).report for name in (group.folder, *group.merged))
    return next(filter(Path.exists, reports), None)


def _run_fingerprint(record: RunRecord, signature: Signature) -> str:
    """Identify a minimized run by its faults and operations, regardless of their times."""
    plan = record.whole_plan
    if not plan.operations:  # the faults alone say too little about the bug
        return ""
    operations = fingerprint(f"{each.f} {each.value}" for each in plan.operations)
    crash = [signature.cause] if signature.type.rank == "crash" else []
    return " ".join([record.spec.workload, *(f.fault for f in plan.faults), operations, *crash])
