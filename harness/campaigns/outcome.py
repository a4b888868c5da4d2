"""Executes one run of a hunt or self-test, and summarizes it as an `RunSummary`."""

import os
import time
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Literal, get_args

import msgspec

from harness import pipeline
from harness.account.faults import Faults
from harness.campaigns.clues import Clues, clues_of, crash_error
from harness.campaigns.independent import (
    fingerprint,
    follows_from,
    independent_violations,
    without_incidental_causes,
)
from harness.campaigns.load import cpu_time
from harness.campaigns.named_options import named_options, without_missing_tests
from harness.campaigns.unexpected import (
    count_judged_changes,
    requested_checks,
    unexpected_violations,
    unjudged_violations,
)
from harness.campaigns.unused_commands import CommandWatch
from harness.checkers.health.global_invariants import OBSERVER_CHECK
from harness.errors import HarnessError, UsageError
from harness.history.events import ProcessEnded
from harness.history.record import LeadingViolation
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.inputs.credentials import PASSWORD_VARIABLE
from harness.judging.baseline import KnownFailure
from harness.judging.checked_run import CheckedRun
from harness.judging.headline import violation_headline
from harness.judging.violations import Violation
from harness.points import collect_marks
from harness.results import Run
from harness.spec import Spec
from harness.verdicts import FAILED, UNDECIDED, UNKNOWN, Valid
from harness.violations import ViolationType, type_of
from harness.violations.checks import checks_that_warn
from harness.violations.harm import FailedComparison

# Workers receive the password in this environment variable, since a `Spec` never contains it.
PASSWORD_ENV_VAR = PASSWORD_VARIABLE
MAX_COMPARED_VIOLATIONS = 1_000  # of one check, in a run that has only accepted bugs


class Signature(msgspec.Struct, frozen=True, kw_only=True):
    """The properties of a violation by which the fuzzer groups equivalent failures.

    See `ViolationRecord` for the fields. Hunts of release 0.3 recorded no `id`, so their groups are
    identified by `kind`. `origin` is the documented bug or the logged error of a group. It
    separates bugs with the same symptom, and `includes` ignores it.
    """

    claim: str
    id: str = ""
    kind: str
    cause: str = ""
    origin: str = ""

    def includes(self, other: Signature) -> bool:
        """Return whether a failure with the signature `other` belongs to this signature's group."""
        if not self.id and (self.claim, self.kind) == (other.claim, other.kind):
            return True
        return (self.claim, self.type.id, self.cause) == (other.claim, other.type.id, other.cause)

    def matches(self, other: Signature) -> bool:
        """Like `includes`, but a signature without a cause accepts any cause."""
        return self.includes(other if self.cause else msgspec.structs.replace(other, cause=""))

    @classmethod
    def of(cls, violation: Violation) -> Signature:
        return cls(
            claim=violation.claim, id=violation.id, kind=violation.kind, cause=violation.cause
        )

    @classmethod
    def of_any_cause(cls, violation: Violation) -> Signature:
        """Return the signature by which a failure is recognized in a changed run.

        The cause of a counterexample to linearizability is its last write, which may change.
        """
        return msgspec.structs.replace(
            cls.of(violation), cause="" if violation.witness else violation.cause
        )

    @property
    def type(self) -> ViolationType:
        return type_of(self.kind, self.id)


# From the weakest to the strongest evidence.
ExperimentResult = Literal["undecided", "vanished", "confirmed", "remained"]


class Experiment(msgspec.Struct, frozen=True):
    """The result of repeating a failing run with a change; see `hunt.experiments`.

    Attributes:
        result: What became of the failure. It is `confirmed` if it vanished with two seeds, and
            occurs with both of them without the change.
        bug: The label of the bug whose precondition was removed; empty for an unjudged run.
        change: The difference between the runs, such as `io-threads=1`.
    """

    result: ExperimentResult
    bug: str = ""
    change: str = ""

    @property
    def strength(self) -> int:
        return get_args(ExperimentResult).index(self.result)


class RunFailure(msgspec.Struct, frozen=True, omit_defaults=True):
    """A violation that appears to be independent of the other violations of its run.

    Attributes:
        reproduction: The counterexample as client commands, if the workload has minimized it.
        fingerprint: Identifies that counterexample; see `independent.fingerprint`.
        needs_gate: Whether a plain run only measures the failed check.
        start_ns: The start of the violation, which tells it from others with its signature.
    """

    signature: Signature
    headline: str
    reproduction: list[str] = []
    fingerprint: str = ""
    clues: Clues = Clues()
    difference: FailedComparison | None = None
    needs_gate: bool = False
    experiment: Experiment | None = None
    start_ns: int | None = None

    def as_leading(self) -> LeadingViolation:
        signature = self.signature
        return LeadingViolation(
            check=signature.claim,
            id=signature.type.id,
            cause=signature.cause,
            start_ns=self.start_ns,
        )

    @property
    def signature_text(self) -> str:
        """The check, type, cause and logged error as one text; empty without a specific cause."""
        signature, error = self.signature, self.clues.error
        cause = crash_error(signature.cause) if signature.type.rank == "crash" else signature.cause
        logged = f" [{error}]" if error and error != cause else ""
        return cause and f"{signature.claim}/{signature.type.id}: {cause}{logged}"

    def accepted_by(self, baseline: Sequence[KnownFailure], spec: Spec) -> list[KnownFailure]:
        """Return the entries that accept this failure in a run."""
        bug = self.clues.bug or self.signature_text
        return [entry for entry in baseline if entry.accepts(bug, spec)]


class UnknownCause(msgspec.Struct, frozen=True):
    """Why a run is inconclusive.

    Attributes:
        code: The `Reason`, or the id of an unknown check that states no reason.
        why: The explanation of that check.
    """

    code: str
    why: str


class SweepCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The stored numbers of the cases that a workload enumerates; see its evidence `sweep`."""

    part: str
    total: int
    planned: int
    tried: int
    skipped: int


class RunSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of a run.

    Attributes:
        violations: The check and the kind of each violation, the most severe first. Checks that the
            target fails by design are omitted.
        signatures: The same violations, with their ids and causes.
        reached: The instrumented code paths (coverage marks) that the run reached; see
            `harness.points`.
        cpu_s: The CPU time of the run, its checks and its local servers.
        folder: The run's folder, on the worker.
        error: The error that ended the run without a verdict.
        bug_hits: How often the deliberate bug was triggered; None without a bug.
        crashed: Whether a process exited unexpectedly.
        application: The application's result, such as `application failed`; empty if there is none.
            If the application must pass, its failed checks follow the database's in `violations`.
        application_undecided: The application must pass, and its result is unknown.
        failures: The violations that suggest separate bugs.
        wall_s: The wall-clock time of the run and its checks.
        faults: The kinds of fault that were injected; None if that was not recorded.
        unused_commands: The commands that no server executed; None if that was not measured.
        known_bugs: The server's known bugs that checks excused or avoided.
        occurred_bugs: The known bugs that occurred; None if the release did not record that.
        unknown_cause: None for a conclusive run, and after an `error`.
        server: The name and version of the server, if known.
        sweep: The part of the sweep that a `differential` run covered.
        primary_changes: The number of promotions that were judged by the target's design.
        is_unjudged: The design may allow the run's violations, but their cause is unclear.
        rules: How often each global invariant was evaluated.
        unreached_limits: The limits, such as `--max-loss`, that the run could not have exceeded.
        named_options: Whether the run tested each option with which the user required a check.
        experiments_cpu_s: The CPU time of the repeats of the run, which `cpu_s` excludes.
    """

    spec: Spec
    verdict: Valid
    headline: str = ""
    violations: list[tuple[str, str]] = []
    reached: list[str] = []
    cpu_s: float = 0.0
    folder: str = ""
    error: str = ""
    bug_hits: int | None = None
    crashed: bool = False
    signatures: list[Signature] = []
    application: str = ""
    application_undecided: bool = False
    failures: list[RunFailure] = []
    wall_s: float = 0.0
    faults: list[str] | None = None
    unused_commands: list[str] | None = None
    known_bugs: list[str] = []
    occurred_bugs: list[str] | None = None
    unknown_cause: UnknownCause | None = None
    server: str = ""
    sweep: SweepCounts | None = None
    primary_changes: int = 0
    is_unjudged: bool = False
    rules: dict[str, int] = {}
    unreached_limits: list[str] = []
    named_options: dict[str, bool] = {}
    experiments_cpu_s: float = 0.0

    @property
    def is_inconclusive(self) -> bool:
        return self.verdict == UNKNOWN or self.application_undecided or bool(self.unknown_cause)

    @property
    def guidance(self) -> list[str]:
        """The marks that guide later runs; mutations of an unknown run are mostly unknown too."""
        return [] if self.verdict == UNKNOWN else self.reached

    @property
    def reason(self) -> str:
        """The explanation of the verdict, or the error that prevented a verdict."""
        return self.error or self.headline

    @property
    def unknown_name(self) -> str:
        """The name of the reason why the run is inconclusive; empty if only `reason` states it."""
        if self.unknown_cause:
            return self.unknown_cause.code
        return "" if self.verdict == UNKNOWN else "the application's result is unknown"

    @property
    def signature(self) -> Signature:
        """The `Signature` that groups this run with equivalent failures.

        It is that of the most severe violation, so the run must have a violation.
        """
        claim, kind = self.violations[0]
        return self.signatures[0] if self.signatures else Signature(claim=claim, kind=kind)

    def failures_to_group(self, baseline: Sequence[KnownFailure]) -> list[RunFailure]:
        """Return the failures of a run with a violation.

        The application's failure counts only if no failure of the database fails the hunt.
        """
        if not self.failures:
            return [RunFailure(self.signature, self.headline)]
        if not all(each.accepted_by(baseline, self.spec) for each in self.failures):
            return self.failures
        failed = [each for each in self.signatures if each.claim in checks_that_warn()][:1]
        return self.failures + [
            RunFailure(each, _application_failed(each.claim)) for each in failed
        ]

    def without_accepted(self, baseline: Sequence[KnownFailure]) -> RunSummary:
        """Return the outcome without the application's failures that the baseline lists."""
        failed = [claim for claim, _ in self.violations if claim in checks_that_warn()]
        accepted = {name for k in baseline if k.applies_to(self.spec) for name in k.claims(failed)}
        violations = [(claim, kind) for claim, kind in self.violations if claim not in accepted]
        headline = self.headline
        if violations and self.signature.claim in accepted:
            headline = _application_failed(violations[0][0])
        signatures = [each for each in self.signatures if each.claim not in accepted]
        return msgspec.structs.replace(
            self, violations=violations, signatures=signatures, headline=headline
        )


def _application_failed(check: str) -> str:
    return f"The application failed the check {check}"


def run_one(
    spec: Spec,
    folder: Path,
    fixed: Collection[str] | None = None,
    baseline: Sequence[KnownFailure] = (),
) -> RunSummary:
    """Execute and check a run in a new folder. Raises `UsageError` for an impossible spec.

    `fixed` names the fields of the spec that the user chose; None means all. The bugs that
    `baseline` accepts remain among the failures, but hide no other failure.
    """
    run, watch = Run(folder), CommandWatch()
    began_cpu, began = cpu_time(), time.monotonic()
    with collect_marks() as reached:
        try:
            pipeline.execute(
                spec,
                run,
                password=os.environ.get(PASSWORD_ENV_VAR),
                phases=watch.phases,
                refuses_untestable=False,
            )
            outcome = outcome_of(pipeline.judge(run), fixed, baseline)
        except UsageError:
            raise
        except HarnessError as e:  # for example, the target does not start
            outcome = RunSummary(spec=spec, verdict=UNKNOWN, error=str(e))
    return msgspec.structs.replace(
        outcome,
        spec=msgspec.structs.replace(spec, disposable=False),
        reached=sorted(reached),
        folder=str(folder),
        cpu_s=round(cpu_time() - began_cpu, 2),
        wall_s=round(time.monotonic() - began, 2),
        unused_commands=watch.unused,
    )


def outcome_of(
    judged: CheckedRun, fixed: Collection[str] | None = None, baseline: Sequence[KnownFailure] = ()
) -> RunSummary:
    """Summarize a checked run. See `run_one` for `fixed` and `baseline`."""
    return _summarize(judged, fixed, baseline, is_detailed=False)


def _summarize(
    judged: CheckedRun,
    fixed: Collection[str] | None,
    baseline: Sequence[KnownFailure],
    *,
    is_detailed: bool,
) -> RunSummary:
    results, record = without_missing_tests(judged.results), judged.record
    rules = results.claims.get(OBSERVER_CHECK)
    is_invalid = results.valid is False or (rules is not None and rules.valid is False)
    found = unexpected_violations(judged, fixed) if is_invalid else []
    worst = results.claims[found[0].claim].headline if found else None
    if found and not results.claims[found[0].claim].judged:
        worst = violation_headline(found[0], judged.recorded)
    signatures = [Signature.of(each) for each in found]
    application = results.application
    if application is not None and results.application_exit_code == FAILED:
        failed = [name for name in application.checks if name in results.required_checks]
        signatures += [Signature(claim=name, id=name, kind=name) for name in failed]
        worst = worst or application.headline
    failures = _independent_failures(judged, found, baseline)
    fails_hunt = not all(each.accepted_by(baseline, record.spec) for each in failures)
    needed = _checks_beside_accepted(results) if failures else requested_checks(results, fixed)
    unknown_cause = None if fails_hunt else _unknown_cause(results, needed)
    if not fails_hunt and _has_unlisted_violations(results, found):
        if not is_detailed:
            detailed = pipeline.check_in_detail(judged.run, MAX_COMPARED_VIOLATIONS)
            return _summarize(detailed, fixed, baseline, is_detailed=True)
        why = "the run has too many violations to compare each with the accepted bugs"
        unknown_cause = UnknownCause(str(Reason.INSUFFICIENT_EVIDENCE), why)
    unjudged = unjudged_violations(judged) if is_invalid and not fails_hunt else []
    if unjudged:
        worst = violation_headline(unjudged[0], judged.recorded)
    return RunSummary(
        spec=record.spec,
        verdict=False if found else results.valid,
        headline=worst or results.headline or results.why,
        violations=list(dict.fromkeys((each.claim, each.kind) for each in signatures)),
        signatures=list(dict.fromkeys(signatures)),
        folder=str(judged.run.path),
        bug_hits=results.bug_hits,
        crashed=bool(judged.recorded.events.of(ProcessEnded)),
        application="" if application is None else application.label,
        application_undecided=results.application_exit_code == UNDECIDED,
        failures=failures,
        faults=sorted(Faults.of(judged.recorded).injected().names()),
        known_bugs=_bug_labels(judged, "known_bugs", "avoided_bugs"),
        occurred_bugs=_bug_labels(judged, "known_bugs"),
        unknown_cause=unknown_cause,
        server=record.target.version,
        primary_changes=count_judged_changes(judged),
        is_unjudged=bool(unjudged),
        rules={} if rules is None else rules.evidence.get("evaluations", {}),
        named_options=named_options(judged.results, record.spec, fixed),
        unreached_limits=[each.option for each in results.unreached_limits],
        sweep=_sweep_counts(judged.results),
    )


def _sweep_counts(results: Results) -> SweepCounts | None:
    check = results.claims.get("semantics")
    return SweepCounts(**check.evidence["sweep"]) if check and "sweep" in check.evidence else None


def _has_unlisted_violations(results: Results, found: Sequence[Violation]) -> bool:
    """Return whether a check that found these violations only counted further ones."""
    return any(
        "others_by_id" in each or 0 < len(each.get("witnesses", ())) < each.get("invalid_keys", 0)
        for each in (results.claims[violation.claim].evidence for violation in found)
    )


def _checks_beside_accepted(results: Results) -> set[str]:
    """Return the checks that must decide for a run with only accepted bugs to be conclusive.

    Such a bug may keep any check from deciding, for example if its server stays down.
    """
    checks = results.claims
    recovers, coverage = checks.get("recovers"), checks.get("coverage")
    never_recovered = recovers is not None and recovers.valid is False
    if never_recovered and coverage is not None and {*coverage.reasons} == {Reason.NOT_RECOVERED}:
        return {*checks} - {"coverage"}  # it only repeats the accepted failure
    return {*checks}


def _unknown_cause(results: Results, requested: Collection[str]) -> UnknownCause | None:
    """Return the most fundamental reason why a run without an unexpected violation is unknown."""
    # A failure by design does not answer what the user asked.
    deciding = {
        name: check
        for name, check in results.claims.items()
        if check.judged and (results.valid == UNKNOWN or name in requested)
    }
    if results.application_exit_code == UNDECIDED:
        deciding |= results.required_checks
    causes = [
        UnknownCause(str(code), check.why)
        for name, check in deciding.items()
        if check.valid == UNKNOWN
        for code in check.reasons or [name]
    ]
    ranks = {reason.value: rank for rank, reason in enumerate(Reason)}
    return min(causes, key=lambda cause: ranks.get(cause.code, len(ranks)), default=None)


def _bug_labels(judged: CheckedRun, *fields: str) -> list[str]:
    verdicts = judged.results.claims.values()
    return sorted({bug for v in verdicts for field in fields for bug in v.evidence.get(field, ())})


def _independent_failures(
    judged: CheckedRun, found: list[Violation], baseline: Sequence[KnownFailure]
) -> list[RunFailure]:
    """Return the failures that suggest separate bugs, the most severe first.

    The violations of documented and accepted bugs are set apart first. Otherwise the heuristics of
    `independent_violations` would take a new failure for their consequence.
    """
    recorded = judged.recorded

    def keys_of(index: int) -> Iterable[str]:
        return judged.workload.keys_of(recorded.by_index[index].invoke)

    found = without_incidental_causes(found)
    described = [(each, _without_headline(each, judged)) for each in found]
    known = [v for v, f in described if f.clues.bug or f.accepted_by(baseline, judged.record.spec)]
    others = [v for v in found if v not in known]
    others = [v for v in others if not any(follows_from(v, each, keys_of) for each in known)]
    selected = known + independent_violations(others, keys_of)
    distinct: dict[tuple[Signature, str, str], RunFailure] = {}
    for violation, failure in described:
        identity = failure.signature, failure.clues.bug, failure.clues.error
        if identity not in distinct and violation in selected:
            headline = violation_headline(violation, recorded)
            distinct[identity] = msgspec.structs.replace(failure, headline=headline)
    return list(distinct.values())


def _without_headline(violation: Violation, judged: CheckedRun) -> RunFailure:
    """A run may have hundreds of violations, of which only a few need a headline."""
    return RunFailure(
        Signature.of(violation),
        "",
        violation.reproduction,
        fingerprint(violation.reproduction, violation.keys),
        clues_of(violation, judged),
        violation.difference,
        needs_gate=not judged.results.gated_claims[violation.claim].judged,
        start_ns=violation.start_ns,
    )
