"""The campaign of a hunt: generates runs, groups their failures, and minimizes one per group.

`hunt.json` has the options and the totals, `runs.jsonl` has a line for each completed run, and each
group has a folder (see `groups`). A run's files are stored before its line is appended, and the
totals are recomputed from the lines, so a hunt can be resumed after a kill at any moment.
"""

import contextlib
import math
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError, Future
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from harness import pipeline, registry
from harness.campaigns.clues import catalogue_of
from harness.campaigns.engine import Executor, Job, execute
from harness.campaigns.hunt.baseline_file import unused_entries, write_baseline
from harness.campaigns.hunt.experiments import BORROWED_SHARE, Allowance, Experiments
from harness.campaigns.hunt.gaps import Unexercised, unknown_reason
from harness.campaigns.hunt.generator import MAX_ATTEMPTS, SpecGenerator
from harness.campaigns.hunt.groups import PROGRESS, FailureGroups, Group
from harness.campaigns.journal import StateFile, append_entry, read_entries
from harness.campaigns.load import cpu_time
from harness.campaigns.outcome import RunSummary, Signature, SweepCounts, outcome_of, run_one
from harness.campaigns.replay import replay
from harness.campaigns.shrinking.real_trials import ReproductionRate, can_repeat
from harness.campaigns.shrinking.shrink import REAL_BUDGET_S, shrink
from harness.campaigns.workers import SCHEDULER_LOST, isolated, pack, unpack
from harness.errors import ChoiceRefused, Unreachable, UsageError
from harness.inputs.stored_secrets import exported_secrets, exporting
from harness.inputs.user_errors import describe_exception
from harness.judging.baseline import KnownFailure
from harness.results import Run
from harness.spec import ALL, Spec
from harness.verdicts import CODES, UNKNOWN, VERDICT_NAMES, Valid
from harness.wording.conclusion import format_result_counts
from harness.wording.sentences import format_count, join_with_and

LOG: Final = "runs.jsonl"
FORMAT: Final = 1
MAX_STORED_CRASHES: Final = 10
# Finding failures comes first, so minimizing real runs gets only this share of the workers' time.
SHRINK_SHARE: Final = 0.2
# The time to minimize a real run, in multiples of that run's duration: normally, and at the least.
SHRINK_RUNS, MIN_SHRINK_RUNS = 15, 5
VERDICTS = tuple(VERDICT_NAMES.values())


class HuntOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `harness hunt`.

    Attributes:
        spec: The seed of the hunt, and the values of the `fixed` fields. Its secrets are
            placeholders, whose variables are in the environment.
        fixed: The fields of `spec` that are not randomized.
        runs: The maximum number of runs.
        for_s: The time budget: CPU time for simulated runs, otherwise wall-clock time.
        until_invalid: Whether to stop at the first failure that the baseline does not accept.
        shrinks: Whether to minimize the first failure of each group.
        unsupported: The reason for each `workload=NAME` or `fault=NAME` that the server cannot run.
        baseline: The accepted bugs, and the accepted failures of the application's checks.
        baseline_path: The value of --baseline.
        unsimulated: The name of the target's code that the hunt cannot test, as it is simulated.
        password_variables: The environment variables that must supply the login after --resume.
    """

    spec: Spec
    fixed: list[str]
    simulated: bool
    runs: int | None = None
    for_s: float | None = None
    until_invalid: bool = False
    shrinks: bool = True
    unsupported: dict[str, str] = {}
    baseline: list[KnownFailure] = []
    unsimulated: str = ""
    password_variables: list[str] = []
    baseline_path: str = ""

    @property
    def simulation_gap(self) -> str:
        """Advice on how to test the `unsimulated` code; empty if there is no such code."""
        advice = "which simulations never run; to test it, hunt with --env local"
        return self.unsimulated and f"{self.unsimulated}, {advice}"

    @property
    def fixed_values(self) -> dict[str, Any]:
        return {name: getattr(self.spec, name) for name in self.fixed}


class CitedRun(msgspec.Struct, frozen=True):
    """A run outside the groups of failures that the hunt's outputs mention.

    Attributes:
        report: The path in the hunt's folder; empty if the run ended without a verdict, or if an
            earlier release did not store it.
        seed: None only in the files of earlier releases.
    """

    headline: str
    command: str
    report: str
    seed: int | None = None

    @classmethod
    def of(cls, outcome: RunSummary, headline: str, report: str) -> CitedRun:
        return cls(headline, outcome.spec.command(), report, outcome.spec.seed)


class HuntState(msgspec.Struct, kw_only=True):
    """The options and totals of a hunt; the content of `hunt.json`.

    Attributes:
        asked: The options that the user passed.
        verdicts: The number of runs with each verdict.
        error: The most recent error that left a run without a verdict.
        spent_s: The part of the time budget that is used.
        crashed: The number of runs without a violation in which a process exited unexpectedly.
        applications: The number of runs with each result of the application.
        undecided: The number of runs with a verdict in which a requested check, or the result of
            an application that must pass, is unknown.
        cpu_s: The CPU time of the runs with their local servers, plus the next two fields.
        experiments_cpu_s: The CPU time of the repeats that tested a name or judged a run.
        overhead_cpu_s: The CPU time of minimizations, of replays and of the hunt's own process.
        shrinking_s: The wall-clock time that workers have spent on minimizations.
        jobs: The highest number of parallel jobs.
        unknown_reasons: The number of inconclusive runs by reason, the most frequent first.
        unknown_examples: The explanation of the first run with each reason code.
        unknown_runs: The first run with each of `unknown_reasons`.
        known_bugs: The server's known bugs that any run excused or avoided.
        occurred_bugs: The known bugs that occurred in a run, and were excused.
        avoided_bugs: The known bugs that were only avoided.
        bug_summaries: A sentence about each known bug and each group's `bug`, by label.
        bug_fixes: A release that lacks each of those bugs, if one is known, by label.
        avoided: The number of runs that avoided a command or event from their start.
        refused: Like `HuntOptions.unsupported`, for the choices that a run found unsupported.
        by_design: The number of invalid runs whose violations the target has by design.
        sweep: The coverage of the sweep of `differential`; None if no run has begun the sweep.
        simulated_server: The name and version of the real server, if it ran in the simulator.
        primary_changes: The number of promotions that were judged by the target's design.
        unjudged: The number of invalid runs with a loss whose cause could not be established.
        unjudged_runs: Each of those runs.
        unreached_limits: The number of runs that could not have exceeded each limit, by option.
        named_options: The number of runs that tested each option with which the user required a
            check.
        rules: How often each rule of the check `global-invariants` applied.
        unused_entries: The bug or check of each baseline entry that accepted nothing, by reason.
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
    cpu_s: float = 0.0
    overhead_cpu_s: float = 0.0
    shrinking_s: float = 0.0
    jobs: int = 0
    unknown_reasons: dict[str, int] = {}
    known_bugs: list[str] = []
    unexercised: Unexercised = msgspec.field(default_factory=Unexercised)
    by_design: int = 0
    occurred_bugs: list[str] = []
    avoided_bugs: list[str] = []
    bug_summaries: dict[str, str] = {}
    avoided: dict[str, int] = {}
    refused: dict[str, str] = {}
    unknown_examples: dict[str, str] = {}
    bug_fixes: dict[str, str] = {}
    sweep: SweepCounts | None = None
    simulated_server: str = ""
    primary_changes: int = 0
    unjudged: int = 0
    unreached_limits: dict[str, int] = {}
    named_options: dict[str, int] = {}
    rules: dict[str, int] = {}
    unused_entries: dict[str, list[str]] = {}
    experiments_cpu_s: float = 0.0
    unjudged_runs: list[CitedRun] = []
    unknown_runs: dict[str, CitedRun] = {}

    @property
    def failing_groups(self) -> list[Group]:
        """The groups that the baseline does not accept."""
        return [group for group in self.groups if not group.accepted]

    @property
    def answer(self) -> list[str]:
        """The phrases that begin a summary: new failures, known bugs, and failures by design."""
        new = sum(group.is_new for group in self.groups)
        phrases = [format_count(new, "new failure") if new else "No new failures"]
        if self.lack_of_evidence and not self.failing_groups:
            phrases = [self.lack_of_evidence]
        if known := len(self.groups) - new:
            accepted = len(self.groups) - len(self.failing_groups)
            status = {known: "accepted", 0: "not accepted"}.get(accepted, f"{accepted} accepted")
            phrases.append(f"{format_count(known, 'known bug')} ({status})")
        if self.by_design:
            runs = format_count(self.by_design, "run")
            phrases.append(f"{runs} with only losses or anomalies that the design allows")
        if self.unjudged:
            phrases.append(f"{format_count(self.unjudged, 'invalid run')} not judged")
        return phrases

    @property
    def result_counts(self) -> str:
        """The suffix of the verdicts' counts that gives the runs' further results."""
        return format_result_counts(self.applications)

    @property
    def rule_counts(self) -> list[str]:
        """A phrase about the rules that applied, and one about the rules that never did."""
        counts = [f"{rule} {format_count(n, 'time')}" for rule, n in self.rules.items() if n]
        never = [rule for rule, n in self.rules.items() if not n]
        phrases = {"applied": ", ".join(counts), "never applied": join_with_and(never)}
        return [f"{label}: {text}" for label, text in phrases.items() if text]

    @property
    def untested(self) -> list[str]:
        """The sentences on what the simulator or the runs' schedules left untested."""
        gaps = [self.asked.simulation_gap] if self.asked.unsimulated else []
        return gaps + [
            f"{option} was not tested in {format_count(runs, 'run')}, whose faults were too short "
            "or too frequent; test it with `harness run`, whose default schedule reaches it"
            for option, runs in self.unreached_limits.items()
        ]

    @property
    def judgement(self) -> str:
        """A sentence about the changes of primary; empty if none was judged by its design."""
        if not self.primary_changes and not self.unjudged:
            return ""
        changes = format_count(self.primary_changes, "change of primary", "changes of primary")
        return f"Judged {changes}; {format_count(self.unjudged, 'run')} could not be judged."

    @property
    def unknown_samples(self) -> list[tuple[int, CitedRun]]:
        """The number of runs and the first run for each reason to be unknown, by frequency."""
        counts = self.unknown_reasons.items()
        return [(n, self.unknown_runs[why]) for why, n in counts if why in self.unknown_runs]

    @property
    def further_error(self) -> str:
        """The most recent error, unless it is the reason of one of `unknown_runs`."""
        is_cited = any(run.headline == self.error for run in self.unknown_runs.values())
        return "" if is_cited else self.error

    def describe_reason(self, reason: str) -> str:
        example = self.unknown_examples.get(reason)
        return f"{reason}, for example: {example}" if example else reason

    def describe_bug(self, label: str) -> str:
        text = ": ".join(filter(None, [label, self.bug_summaries.get(label)]))
        return f"{text}; {self.describe_fix(label)}"

    def describe_fix(self, label: str) -> str:
        return f"fixed by {fix}" if (fix := self.bug_fixes.get(label)) else "no fix recorded"

    def known_bugs_by_status(self) -> dict[str, list[str]]:
        by_status = self.known_labels_by_status().items()
        return {status: [*map(self.describe_bug, bugs)] for status, bugs in by_status}

    def known_labels_by_status(self) -> dict[str, list[str]]:
        """Return the known bugs. Earlier releases did not record whether a bug occurred."""
        unclear = sorted({*self.known_bugs} - {*self.occurred_bugs, *self.avoided_bugs})
        lists = {
            "occurred, and excused": self.occurred_bugs,
            "avoided, so not tested": self.avoided_bugs,
            "excused or avoided": unclear,
        }
        return {status: bugs for status, bugs in lists.items() if bugs}

    @property
    def runs(self) -> int:
        return sum(self.verdicts.values())

    @property
    def conclusive_runs(self) -> int:
        return self.runs - self.verdicts[VERDICT_NAMES[UNKNOWN]] - self.undecided

    @property
    def lack_of_evidence(self) -> str:
        """Why the runs cannot show the absence of violations; empty if they can.

        At least half of them must be conclusive, and one must test each option that names a check.
        """
        if not self.conclusive_runs:
            return "No run was conclusive"
        inconclusive = self.runs - self.conclusive_runs
        if inconclusive > self.conclusive_runs:
            return f"{inconclusive:,} of {self.runs:,} runs were inconclusive"
        untested = [option for option, runs in self.named_options.items() if not runs]
        return f"No run tested {join_with_and(untested)}" if untested else ""

    @property
    def commonest_cause(self) -> str:
        """A sentence about the most frequent of `unknown_reasons`; empty if there is none."""
        for reason, count in self.unknown_reasons.items():
            runs = format_count(count, "run")
            return f"Most common cause ({runs}): {self.describe_reason(reason)}"
        return ""

    def verdict(self, *, interrupted: bool = False) -> Valid:
        """Return the verdict of the hunt. An interrupted hunt is at best unknown."""
        if self.failing_groups:
            return False
        return UNKNOWN if self.lack_of_evidence or interrupted else True

    def label(self, *, interrupted: bool = False) -> str:
        """Return the name of the verdict, unless it would misdescribe the database.

        The label is `failed` if only an application failed, and `passed` if all bugs are accepted.
        """
        if self.failing_groups and self.applications and not self.verdicts[VERDICT_NAMES[False]]:
            return "failed"
        if self.groups and self.verdict(interrupted=interrupted) is True:
            return "passed"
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
    outcome: RunSummary


class Minimized(NamedTuple):
    """The result of `shrink_job`. `files` is None if no smaller run failed."""

    files: bytes | None = None
    rate: ReproductionRate | None = None
    cpu_s: float = 0.0
    wall_s: float = 0.0


class Replayed(NamedTuple):
    """The result of `replay_job`."""

    is_identical: bool
    cpu_s: float


class HuntListener(Protocol):
    """Receives the progress of a hunt, for display."""

    def on_progress(self, state: HuntState, shrinking: int) -> None:
        """Report progress after each job. `shrinking` counts the failures being minimized."""

    def on_group(self, group: Group, report: Path) -> None:
        """Report a new group of failures. Called again when the group has been minimized."""


class Fact(NamedTuple):
    """A row that a plug-in adds to the summary of a hunt.

    Attributes:
        label, text: The row on the terminal, which omits a row without a text.
        title, html: The row on the hunt's page. A plain string is escaped.
        is_detail: Whether the terminal shows the row only with -v, and the page among its last.
    """

    title: str
    html: str
    label: str = ""
    text: str = ""
    is_detail: bool = False


class HuntExtension:
    """A plug-in's part in a hunt; the interface of the entry point group `harness.hunts`."""

    def __init__(self, state: HuntState) -> None:
        self.state = state

    def apply(self, spec: Spec, number: int, in_flight: Iterable[Spec]) -> Spec:
        """Return the spec to run in place of a generated spec."""
        return spec

    def record(self, outcome: RunSummary) -> None:
        """Add a run to the plug-in's totals in `state`. A resumed hunt records all runs again."""

    def facts(self) -> list[Fact]:
        """Describe those totals, from `state` alone."""
        return []


def extensions_of(state: HuntState) -> list[HuntExtension]:
    group = registry.Group[type[HuntExtension]]("harness.hunts")
    return [registry.load(group, name)(state) for name in registry.names(group)]


def facts_of(state: HuntState, *, details: bool) -> list[Fact]:
    """Return the plug-ins' rows that are details, or else their other rows."""
    return [f for each in extensions_of(state) for f in each.facts() if f.is_detail == details]


class Hunt:
    """A new or resumed fuzzing campaign.

    A job's key is the number of a run, the signature of a failure group to minimize, or the folder
    of a group to replay.
    `generator` must be a new instance, because a resumed hunt generates all its specs again.
    `disposable` applies to every run, but is not stored, so a resumed hunt needs new consent.
    """

    def __init__(
        self,
        state: HuntState,
        folder: Path,
        generator: SpecGenerator,
        listener: HuntListener,
        *,
        disposable: bool = False,
    ) -> None:
        self._disposable = disposable
        self._options, self._folder = state.asked, folder
        self._generator, self._listener = generator, listener
        self._state = HuntState(
            asked=state.asked,
            cpu_s=state.overhead_cpu_s,
            overhead_cpu_s=state.overhead_cpu_s,
            shrinking_s=state.shrinking_s,
            jobs=state.jobs,
            refused=dict(state.refused),
            unexercised=Unexercised.of(generator.choices(), generator.marks()),
        )
        self._groups = FailureGroups(
            folder, simulated=state.asked.simulated, baseline=state.asked.baseline
        )
        self._extensions = extensions_of(self._state)
        self._server = ""  # its name and version
        self._skipped = 0  # generated runs with a refused choice; they do not count for --runs
        self._durations: dict[int, float] = {}  # wall-clock seconds, by run number
        self._own_cpu_s = 0.0  # the CPU time of this process that the state includes
        self._specs: dict[int, Spec] = {}  # specs of the runs in flight, by run number
        self._shrink_queue: list[Signature] = []
        self._replay_queue: list[Group] = []
        self._shrinking: dict[Signature, float] = {}  # time budgets of minimizations in flight
        entries = read_entries(folder / LOG, RunEntry)
        for entry in entries:
            self._record_run(entry)
        self._completed = {entry.number for entry in entries}
        stored = {group.folder: group for group in state.groups}
        for group in self._groups:
            if before := stored.get(group.folder):
                group.shrunk, group.rate = group.shrunk or before.shrunk, before.rate
                group.replays = before.replays
            self._queue_shrink(group)
        # Only the groups that `hunt.json` lists retain their result.
        self._queue_replays([first for first, *_ in self._groups.by_bug()])
        self._spent_before_resume_s, self._started = self._state.spent_s, time.monotonic()

    def run(self, executor: Executor) -> HuntState:
        """Hunt until the budget is spent, and return the final state. Raises `HarnessError`."""
        self._save()
        for key, future in execute(self._jobs(), executor):
            self._state.jobs = max(self._state.jobs, len(self._specs) + len(self._shrinking))
            if isinstance(key, Signature):
                del self._shrinking[key]
                self._finish_shrink(self._groups[key], future)
            elif isinstance(key, str):
                self._finish_replay(key, future)
            elif outcome := self._finish_run(key, future):
                executor.record_usage(outcome.cpu_s, outcome.wall_s)
            self._save()
            # A real failure may wait long for its share of the time.
            queued = len(self._shrink_candidates()) if self._options.simulated else 0
            self._listener.on_progress(self._state, len(self._shrinking) + queued)
        return self._state

    def _save(self) -> None:
        before, self._own_cpu_s = self._own_cpu_s, time.process_time()
        self._add_overhead(self._own_cpu_s - before)
        self._state.groups = self._groups.distinct()
        labels = {*self._state.known_bugs, *(g.bug for g in self._state.groups if g.bug)}
        baseline, summaries = self._options.baseline, {}
        if (labels or baseline) and (catalogue := catalogue_of(self._options.spec.target)):
            summaries = catalogue.summaries()
            self._state.bug_summaries = {b: text for b, text in summaries.items() if b in labels}
            fixes = catalogue.fixes(self._server)
            self._state.bug_fixes = {bug: fix for bug, fix in fixes.items() if bug in labels}
        self._state.unused_entries = unused_entries(baseline, self._groups.used_entries, summaries)
        STATE.write(self._folder, self._state)
        if len(self._groups):
            write_baseline(self._folder, baseline, self._groups)

    def _add_overhead(self, cpu_s: float) -> None:
        self._state.cpu_s = round(self._state.cpu_s + cpu_s, 3)
        self._state.overhead_cpu_s = round(self._state.overhead_cpu_s + cpu_s, 3)

    def _jobs(self) -> Iterator[Job[int | Signature | str] | None]:
        """Yield the next job, or None if no job can start yet. New runs come last."""
        number = last_started = 0
        while True:
            budgets = {each: self._shrink_budget_s(each) for each in self._shrink_candidates()}
            if self._replay_queue:
                group = self._replay_queue.pop(0)
                files = pack(self._groups.first_run(group))
                yield Job(group.folder, partial(isolated, replay_job, files, exported_secrets()))
            elif signature := next(filter(budgets.get, budgets), None):
                self._shrink_queue.remove(signature)
                budget_s = self._shrinking[signature] = budgets[signature]
                group = self._groups[signature]
                files = pack(self._groups.first_run(group))
                progress = (self._folder / group.folder / PROGRESS).absolute()
                arguments = files, signature, progress, budget_s, exported_secrets()
                yield Job(signature, partial(isolated, shrink_job, *arguments))
            elif self._has_budget(number) and self._generator.is_ready():
                spec = self._generator.next()
                if number in self._completed:
                    last_started = number
                elif reason := self._why_refused(spec):
                    if number - last_started > MAX_ATTEMPTS:
                        raise UsageError(reason)
                    self._skip(number, spec)
                else:
                    for extension in self._extensions:
                        spec = extension.apply(spec, number, self._specs.values())
                    self._specs[number], last_started = spec, number
                    options = self._options.fixed, exported_secrets(), self._options.baseline
                    if self._disposable:
                        spec = msgspec.structs.replace(spec, disposable=True)
                    yield Job(number, partial(isolated, run_job, spec, *options, self._allowance()))
                number += 1
            else:
                yield None

    def _allowance(self) -> Allowance | None:
        """Return the limits of a run's experiments; None if runs do not repeat exactly."""
        if not self._options.simulated:
            return None
        done = [(g.experiment, self._groups.signature(g)) for g in self._groups if g.experiment]
        return Allowance(
            runs_s=self._state.spent_s,
            experiments_s=self._state.experiments_cpu_s,
            expected_s=BORROWED_SHARE * (self._options.for_s or 0),
            jobs=max(1, self._state.jobs),
            tested=frozenset((each.bug, signature) for each, signature in done),
            confirmed=frozenset(each.bug for each, _ in done if each.result == "confirmed"),
        )

    def _why_refused(self, spec: Spec) -> str | None:
        choices = self._generator.choices_in(spec) if self._state.refused else ()
        return next(filter(None, map(self._state.refused.get, choices)), None)

    def _skip(self, number: int, spec: Spec) -> None:
        """Omit a run. The generator retains the choice, so that --resume gets the same specs."""
        self._skipped += 1
        self._generator.record(number, spec, [])

    def _is_generated(self, choice: str, spec: Spec) -> bool:
        fixed = self._options.fixed_values
        if choice.startswith("fault="):
            is_fixed = fixed.get("nemesis", ALL) != ALL or "plan" in fixed
        else:
            is_fixed = "workload" in fixed
        return not is_fixed and choice in self._generator.choices_in(spec)

    def _has_budget(self, number: int) -> bool:
        options = self._options
        return not (
            (options.until_invalid and not all(group.accepted for group in self._groups))
            or (options.runs is not None and number - self._skipped >= options.runs)
            or (options.for_s is not None and self._spent_s() >= options.for_s)
        )

    def _spent_s(self) -> float:
        if self._options.simulated:
            return self._state.spent_s
        return self._spent_before_resume_s + time.monotonic() - self._started

    def _queue_replays(self, groups: Sequence[Group]) -> None:
        """Verify determinism, which a real server could break unnoticed. A run is replayed once."""
        if self._generator.simulates_binaries:
            self._replay_queue += {g.number: g for g in groups if g.replays is None}.values()

    def _finish_replay(self, folder: str, future: Future[Replayed]) -> None:
        group = next(each for each in self._groups if each.folder == folder)
        try:
            result = future.result()
        except CancelledError:  # --resume tries again
            return
        except Exception as e:
            self._state.error = (
                f"could not replay the failing run for {group.what}: {describe_exception(e)}"
            )
            return
        self._add_overhead(result.cpu_s)
        for each in self._groups:
            if each.number == group.number:
                each.replays = result.is_identical

    def _queue_shrink(self, group: Group) -> None:
        options = self._options
        is_possible = options.simulated or can_repeat(options.spec)
        is_wanted = options.shrinks and not group.accepted
        if is_wanted and is_possible and group.shrunk is None and not group.reproduction:
            self._shrink_queue.append(self._groups.signature(group))

    def _shrink_candidates(self) -> list[Signature]:
        """Return one queued group for each bug that is not minimized. Data loss excludes others."""
        found = []
        for groups in self._groups.by_bug() if self._shrink_queue else ():
            signatures = [self._groups.signature(group) for group in groups]
            is_done = any(g.reproduction or g.shrunk is not None for g in groups)
            if not is_done and self._shrinking.keys().isdisjoint(signatures):
                queued = [each for each in signatures if each in self._shrink_queue]
                queued = [each for each in queued if self._shrink_limit_s(each)]
                found += sorted(queued, key=lambda each: each.type.rank != "lost")[:1]
        return [each for each in found if each.type.rank == "lost"] or found

    def _shrink_limit_s(self, signature: Signature) -> float:
        """Return the wall-clock time for minimizing a group, or 0 if the hunt ends too soon."""
        if self._options.simulated:
            return math.inf
        run_s = self._durations[self._groups[signature].number]
        limit_s = min(SHRINK_RUNS * run_s, (self._options.for_s or math.inf) - self._spent_s())
        return limit_s if limit_s >= MIN_SHRINK_RUNS * run_s else 0

    def _shrink_budget_s(self, signature: Signature) -> float:
        """Return the wall-clock time for minimizing a group now, or 0 if the group must wait."""
        budget_s = self._shrink_limit_s(signature)
        total_s = self._state.shrinking_s + sum(self._shrinking.values()) + budget_s
        is_earned = total_s <= SHRINK_SHARE * (total_s + sum(self._durations.values()))
        return budget_s if is_earned or self._options.simulated else 0

    def _finish_shrink(self, group: Group, future: Future[Minimized]) -> None:
        result = Minimized()
        try:
            result = future.result()
        except CancelledError:  # leave `shrunk` unset, so that --resume tries again
            return
        except Exception as e:  # the failure is still reported, with its original run
            self._state.error = (
                f"could not minimize the failing run for {group.what}: {describe_exception(e)}"
            )
        self._add_overhead(result.cpu_s)
        self._state.shrinking_s = round(self._state.shrinking_s + result.wall_s, 2)
        group.rate = result.rate
        self._groups.store_shrunk(group, result.files)
        if group.shrunk:
            self._listener.on_group(group, self._groups.report(group))

    def _finish_run(
        self, number: int, future: Future[tuple[RunSummary, bytes]]
    ) -> RunSummary | None:
        spec, files = self._specs.pop(number), b""
        try:
            outcome, files = future.result()
        except CancelledError as e:
            raise Unreachable(SCHEDULER_LOST) from e
        except UsageError as e:
            if isinstance(e, ChoiceRefused) and self._is_generated(e.choice, spec):
                self._state.refused[e.choice] = str(e).partition("; ")[0]
                self._skip(number, spec)
                return None
            # The first run is the plainest, so its error is likely to lie in the user's options.
            if number == 0 and not self._state.conclusive_runs:
                raise
            outcome = RunSummary(spec=spec, verdict=UNKNOWN, error=str(e))
        except Exception as e:  # an error in one run must not end the hunt
            outcome = RunSummary(spec=spec, verdict=UNKNOWN, error=describe_exception(e))
        spent_s = self._spent_s() + (outcome.cpu_s if self._options.simulated else 0)
        outcome = outcome.without_accepted(self._options.baseline)
        entry = RunEntry(number, round(spent_s, 2), outcome)
        new = self._record_run(entry, files)
        append_entry(self._folder / LOG, entry)
        for groups in self._groups.by_bug() if new else ():
            if all(group in new for group in groups):
                self._listener.on_group(groups[0], self._groups.report(groups[0]))
        for group in new:
            self._queue_shrink(group)
        self._queue_replays(new)
        return outcome

    def _record_run(self, entry: RunEntry, files: bytes = b"") -> list[Group]:
        """Add a run to the totals and store its files. Return the groups that it starts."""
        outcome, state = entry.outcome, self._state
        self._generator.record(entry.number, outcome.spec, outcome.guidance)
        state.verdicts[VERDICT_NAMES[outcome.verdict]] += 1
        state.undecided += outcome.is_inconclusive and outcome.verdict != UNKNOWN
        state.error = outcome.error or state.error
        state.spent_s = entry.spent_s
        state.cpu_s += outcome.cpu_s + outcome.experiments_cpu_s
        state.experiments_cpu_s = round(state.experiments_cpu_s + outcome.experiments_cpu_s, 2)
        state.primary_changes += outcome.primary_changes
        for rule, count in outcome.rules.items():
            state.rules[rule] = state.rules.get(rule, 0) + count
        self._record_known_bugs(outcome)
        if self._generator.simulates_binaries:
            state.simulated_server = self._server
        for extension in self._extensions:
            extension.record(outcome)
        state.unexercised.record(outcome, self._generator.choices_in(outcome.spec))
        self._durations[entry.number] = outcome.wall_s or outcome.spec.time_limit_s
        state.unreached_limits = dict(
            Counter(state.unreached_limits) + Counter(outcome.unreached_limits)
        )
        for option, is_tested in outcome.named_options.items():
            state.named_options[option] = state.named_options.get(option, 0) + is_tested
        if outcome.crashed and not outcome.violations:
            state.crashed += 1
            if files and state.crashed <= MAX_STORED_CRASHES:
                self._groups.store_crashed(outcome.spec.seed, files)
        if outcome.is_inconclusive:
            self._record_unknown(outcome, files)
        if outcome.is_unjudged:
            state.unjudged += 1
            report = self._groups.store_unjudged(entry.number, files)
            state.unjudged_runs.append(CitedRun.of(outcome, outcome.headline, report))
        if not outcome.violations:
            state.by_design += outcome.verdict is False and not outcome.is_unjudged
            return []
        return self._groups.add(entry.number, outcome, entry.spent_s, files)

    def _record_unknown(self, outcome: RunSummary, files: bytes) -> None:
        state, reason = self._state, unknown_reason(outcome)
        if outcome.unknown_cause:
            state.unknown_examples.setdefault(reason, outcome.unknown_cause.why)
        if reason not in state.unknown_runs:
            report = self._groups.store_unknown(outcome.spec.seed, files)
            why = outcome.unknown_cause.why if outcome.unknown_cause else outcome.reason
            state.unknown_runs[reason] = CitedRun.of(outcome, why, report)
        reasons = Counter(state.unknown_reasons) + Counter([reason])
        state.unknown_reasons = dict(reasons.most_common())

    def _record_known_bugs(self, outcome: RunSummary) -> None:
        state, self._server = self._state, self._server or outcome.server
        new = {*outcome.known_bugs} - {*state.known_bugs}
        state.known_bugs = sorted({*state.known_bugs, *new})
        if outcome.occurred_bugs is not None:
            state.occurred_bugs = sorted({*state.occurred_bugs, *outcome.occurred_bugs})
            state.avoided_bugs = sorted({*state.avoided_bugs, *new} - {*state.occurred_bugs})


# --- jobs, which run in a worker process
# `secrets` has the variables of the options' placeholders, which a Dask worker does not inherit.


def run_job(
    spec: Spec,
    fixed: Sequence[str] | None = None,
    secrets: Mapping[str, str] = {},
    baseline: Sequence[KnownFailure] = (),
    allowance: Allowance | None = None,
) -> tuple[RunSummary, bytes]:
    """Return the outcome of a run and its experiments, and its files if they may be stored."""
    with exporting(secrets), tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        outcome = run_one(spec, Path(folder) / "run", fixed, baseline)
        if allowance is not None and (outcome.failures or outcome.is_unjudged):
            outcome = Experiments(outcome, fixed, baseline, allowance).run()
        is_notable = outcome.violations or outcome.crashed or outcome.is_unjudged
        is_notable = is_notable or (outcome.is_inconclusive and not outcome.error)
        return outcome, pack(Path(outcome.folder)) if is_notable else b""


def replay_job(files: bytes, secrets: Mapping[str, str] = {}) -> Replayed:
    """Replay an archived run."""
    began_cpu = cpu_time()
    with exporting(secrets), tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        unpack(files, Path(folder) / "run")
        return Replayed(replay(Run(Path(folder) / "run")).identical, cpu_time() - began_cpu)


def shrink_job(
    files: bytes,
    signature: Signature,
    progress: Path,
    budget_s: float = REAL_BUDGET_S,
    secrets: Mapping[str, str] = {},
) -> Minimized:
    """Minimize an archived run.

    Args:
        files: The archive of the failing run.
        signature: The violation that the minimized run must still show.
        progress: A file that holds the latest progress message during the minimization.
        budget_s: The wall-clock time for the trials of a real run.
    """

    def write_progress(text: str) -> None:
        with contextlib.suppress(OSError):  # a remote worker does not have the hunt's folder
            progress.write_text(text)

    began_cpu, began = cpu_time(), time.monotonic()
    smaller, rate = None, None
    with exporting(secrets), tempfile.TemporaryDirectory(prefix="harness-hunt-") as folder:
        original, minimized = Run(Path(folder) / "run"), Run(Path(folder) / "small")
        unpack(files, original.path)
        try:
            done = shrink(original, minimized, write_progress, wanted=signature, budget_s=budget_s)
        except UsageError:  # for example, the failure does not reproduce
            pass
        else:
            rate = done.rate
            signatures = outcome_of(pipeline.load_checked_run(minimized)).signatures
            any_cause = msgspec.structs.replace(signature, cause="")
            if done.after != done.before and any(map(any_cause.matches, signatures)):
                smaller = pack(minimized.path)
        finally:
            with contextlib.suppress(OSError):
                progress.unlink()
    return Minimized(smaller, rate, cpu_time() - began_cpu, time.monotonic() - began)
