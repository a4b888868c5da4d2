"""The schema of results.json, which also holds the verdict on a single history file."""

from collections.abc import Container, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

import msgspec

from harness.history.schema.deployment import DeploymentComparison
from harness.history.schema.exemptions import Exemption
from harness.history.schema.postmortem import Aftermath
from harness.history.schema.reasons import Reason
from harness.history.schema.requirements import Requirements
from harness.verdicts import CODES, PASSED, UNKNOWN, VERDICT_NAMES, Basis, Valid, worst, worst_code

# These checks decide whether a run tested enough, so no gate passes without them.
EVIDENCE_CHECKS: Final = ("coverage", "judged-keys", "error-replies")
EXPECTED_INVALID: Final = "expected-invalid"  # see `Results.deciding_checks`
# Begins each finding without proof in results.json. Outputs that show it as a status remove it.
POSSIBLE_LABEL: Final = "possible: "
NOT_TESTED: Final = "not tested"
EXIT_CODE_CHECK: Final = "application"
TIME_TO_RECOVER: Final = "time-to-recover"  # only measures, and never fails


class CheckState(StrEnum):
    """What a run shows about a check's property, whether or not the run requires it."""

    HELD = "held"
    VIOLATED = "violated"
    UNDECIDED = "undecided"
    NOT_TESTED = "not tested"

    @property
    def valid(self) -> Valid:
        """The result of a check in this state, if the check is required."""
        return {CheckState.HELD: True, CheckState.VIOLATED: False}.get(self, UNKNOWN)


class StrictResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a check without the allowances that it makes by default.

    Its fields have the same meaning as those of `Verdict`. `evidence` adds to that of the check.
    """

    valid: Valid
    why: str
    reasons: tuple[str, ...] = ()
    headline: str | None = None
    evidence: dict[str, Any] = {}

    @classmethod
    def of(cls, verdict: Verdict) -> StrictResult:
        """Return a verdict that was reached without the allowances, with its counterexamples."""
        return cls(
            valid=verdict.valid, why=verdict.why, reasons=verdict.reasons, evidence=verdict.evidence
        )


class UnreachedLimit(msgspec.Struct, frozen=True, kw_only=True):
    """A limit that a check passed, although the run's schedule did not let it be exceeded.

    Attributes:
        option: The limit, such as `--max-loss`.
        why: What kept the run within the limit.
        remedy: An instruction that would test the limit, such as `pass --rest 10s`.
        changes: The fields of the run's spec that would test the limit; empty if none are known.
    """

    option: str
    why: str
    remedy: str
    changes: dict[str, Any] = {}

    @property
    def summary(self) -> str:
        """A clause that can end a headline."""
        return f"{self.option} was {NOT_TESTED} ({self.remedy})"


class Verdict(msgspec.Struct, kw_only=True):
    """The result of one check.

    Attributes:
        valid: `true`, `false` or `"unknown"`.
        why: The reason, in one sentence.
        evidence: Supporting data, as JSON.
        judged: False for a check that only measures, and never makes a run invalid.
        headline: A short summary if the check did not pass.
        of_application: The check belongs to the application's result instead of the database's
            verdict. Such a check has `judged=False`.
        reasons: Stable codes for what `why` states, for use by programs.
        basis: What a failure rests on; None if the check has no finding or does not state it.
        strict: The result that counts if the user names the check, where that is worse. For
            example, an application's replies may be linearizable only apart from its lost writes.
        exemptions: The evidence that the check set aside, each with its `reason`, `outcome`,
            `count` and `unit`.
        occasion: The kind of event that the check is about, such as `automatic failover`; empty if
            it is about none.
        occasions: How many of those events the run saw; None if they were not counted.
        unreached_limit: The check's limit, if the run could not have exceeded it.
        brief: A short statement of a passed check's result; empty if `why` must serve.
        transcript: The faults, commands and replies of a failed check's first counterexample.
            An unknown check has one if a node or the database did not return after a fault.
        postmortem: The files that the power failures of `transcript` damaged, and each node's
            first new error.
    """

    valid: Valid
    why: str
    evidence: dict[str, Any] = {}
    judged: bool = True
    headline: str | None = None
    of_application: bool = False
    reasons: tuple[str, ...] = ()
    basis: Basis | None = None
    strict: StrictResult | None = None
    exemptions: tuple[Exemption, ...] = ()
    occasion: str = ""
    occasions: int | None = None
    unreached_limit: UnreachedLimit | None = None
    brief: str = ""
    transcript: tuple[str, ...] = ()
    postmortem: tuple[Aftermath, ...] = ()

    def __post_init__(self) -> None:
        if self.valid == UNKNOWN:  # a user's checker may pass the plain string
            self.valid = UNKNOWN

    @property
    def state(self) -> CheckState:
        """The check's state. It ignores the default allowances, as `as_required` does."""
        result = self.strict or self
        if self.valid is False or result.valid is False or self.has_unguaranteed_violation:
            return CheckState.VIOLATED
        if Reason.NOT_TESTED in result.reasons or (result.valid is True and self.is_untested):
            return CheckState.NOT_TESTED
        return CheckState.HELD if result.valid is True else CheckState.UNDECIDED

    @property
    def is_untested(self) -> bool:
        """Whether the check found nothing only because it lacked its occasion or enough time."""
        return self.valid is True and (self.occasions == 0 or self.unreached_limit is not None)

    @property
    def untested_clause(self) -> str:
        """The words in which every output says that the check was not tested."""
        if (limit := self.unreached_limit) is not None:
            return f"{NOT_TESTED}: {limit.why}; to test {limit.option}, {limit.remedy}"
        return f"{NOT_TESTED}: the run saw no {self.occasion}"

    @property
    def has_unguaranteed_violation(self) -> bool:
        """Whether the check proved a violation that only a missing guarantee excuses."""
        return any(each.lacks_only_guarantee for each in self.exemptions)

    @property
    def is_measurement(self) -> bool:
        """Whether the check counts towards no result, unless the user names it."""
        return not (self.judged or self.of_application)

    @property
    def finding(self) -> str:
        """The reason, for outputs that show the check's status next to it."""
        return self.why.removeprefix(POSSIBLE_LABEL) if self.of_application else self.why

    @property
    def possible(self) -> list[str]:
        """The findings that lack proof."""
        return list(self.evidence.get("possible", ())) if self.of_application else []

    @property
    def further_possible(self) -> list[str]:
        """The findings without proof that the reason does not already state."""
        return [text for text in self.possible if text not in self.why]

    @property
    def guide(self) -> str:
        """The section of the manual on the check's findings, or "" if it has no findings."""
        has_findings = self.valid is not True or self.possible
        return str(self.evidence.get("guide", "")) if has_findings else ""

    def with_guide(self, text: str) -> str:
        """Append the section of the manual on the findings, if any, to a sentence about them."""
        return f"{text} (see {self.guide})" if self.guide else text

    def warning_text(self, name: str, finding: str) -> str:
        """Return a finding without proof, with the id by which users can fail on or accept it."""
        return self.with_guide(f"{finding} [{name}]")

    def status(self, name: str) -> str:
        """Return the word of `result_name`, `measured`, or `possible` for unproven findings."""
        if self.valid is True and self.possible:
            return "possible"
        if self.is_measurement or (self.valid is True and name == TIME_TO_RECOVER):
            return "measured"
        was_stopped = self.of_application and self.evidence.get("unfinished", False)
        return result_name(self.valid, was_stopped=was_stopped)

    def as_required(self, *, needs_test: bool = True) -> Verdict:
        """Return the result that counts if the user names this check.

        A named check has no allowances, and is unknown unless the run has tested it.
        """
        result: Verdict | StrictResult = self.strict or self
        if result.valid is True and self.is_untested and needs_test:
            result = StrictResult(
                valid=UNKNOWN, why=self.why, reasons=(Reason.NOT_TESTED,), evidence=result.evidence
            )
        return msgspec.structs.replace(
            self,
            valid=result.valid,
            why=result.why,
            judged=not self.of_application,
            headline=result.headline,
            reasons=result.reasons,
            strict=None,
            evidence=self.evidence | result.evidence,
        )

    def assert_valid(self) -> None:
        """Raise `AssertionError` if the result is invalid or unknown."""
        if self.valid is not True:
            raise AssertionError(f"{VERDICT_NAMES[self.valid]}: {self.why}")


def database_checks(checks: Mapping[str, Verdict]) -> dict[str, Verdict]:
    """Return those checks and measurements that are about the database."""
    return {name: check for name, check in checks.items() if not check.of_application}


def missing_check(option: str) -> Verdict:
    """Return the result of a check that an option requires, but that did not run."""
    why = f"{option} requires this check, but it did not run; see `harness list checks`"
    return Verdict(valid=UNKNOWN, why=why, reasons=(Reason.NOT_RUN,))


class NodeCoverage(msgspec.Struct, kw_only=True, omit_defaults=True):
    """How far a run exercised each node. A node appears in the first list that applies.

    Attributes:
        answered: Nodes that replied to operations.
        compared: Nodes whose data was compared with their primary's.
        asked: Nodes that were only queried for their role or slots.
        unseen: All other nodes.
    """

    answered: list[str] = []
    compared: list[str] = []
    asked: list[str] = []
    unseen: list[str] = []


class FaultCoverage(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Statistics for one kind of fault.

    Attributes:
        injected: The number of faults injected.
        effective: The number of faults with a measured effect.
        effect: The sums of the measurements.
        only_clients: The faults affected client links, but no link between nodes.
    """

    injected: int = 0
    effective: int = 0
    effect: dict[str, float] = {}
    only_clients: bool = False


class FailoverRecord(msgspec.Struct, kw_only=True):
    """A failover: another node became the primary of a shard.

    Attributes:
        old: The previous primary.
        new: The new primary.
        at_s: When the clients followed, in seconds after they started.
        at_risk: The number of writes that the failover could have lost and whose keys were read
            later, so that a loss would have been detected. They were acknowledged shortly before
            the failover while the new primary lagged, or by the old primary afterwards.
    """

    shard: str
    old: str
    new: str
    at_s: float
    at_risk: int


class RestoreRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A node's recovery from a snapshot and the transaction log.

    Attributes:
        snapshot: The position in the log of the snapshot's last entry.
        replayed: The number of later entries that the node applied to catch up.
    """

    node: str
    snapshot: int
    replayed: int


class MigrationSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The slot migrations of a run, and the writes to their slots while those faults were active.

    Attributes:
        moves: The number of completed migrations.
        slots: The number of slots in the largest migration.
        min_slots: The number of slots in the smallest migration.
        writes: The number of those writes that were acknowledged.
        lost: How many of those were lost; None if the workload cannot list its lost writes.
        unsuccessful: The number of writes that failed or whose outcome is unknown.
        slowest_write_ms: The highest latency of an acknowledged write; None without one.
    """

    moves: int
    slots: int
    min_slots: int
    writes: int
    lost: int | None
    unsuccessful: int
    slowest_write_ms: float | None


class Scope(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The coverage that a run achieved. A field is None if the history lacks the information.

    Attributes:
        operations: The number of successful operations, by kind.
        effects: How often each command or action that the workload declares had an effect.
        links: The number of links that blocked traffic, by kind: `nodes`, `clients` or `bus`.
        leaderless: No node was seen as a primary, so an empty `failovers` is not a finding.
        unverified_failovers: The number of requested failovers that only a probe confirmed.
        writes_at_risk: The number of writes that any failover put at risk. One write may be at
            risk in several failovers.
        unsuccessful: The number of operations that failed or whose outcome is unknown.
        missed_shards: The shards whose primaries faults hit, if no client was writing to any of
            them at the time. Empty if a fault hit a primary that was in use.
        two_primaries_s: The total time in which replies prove that two primaries of one shard
            served clients; None if that never happened.
        restores: The recoveries from a snapshot and the transaction log.
        migrations: None if no slots were migrated.
    """

    operations: dict[str, int]
    effects: dict[str, int] | None = None
    nodes: NodeCoverage
    links: dict[str, int] | None = None
    faults: dict[str, FaultCoverage]
    failovers: list[FailoverRecord] | None = None
    leaderless: bool = False
    unverified_failovers: int = 0
    writes_at_risk: int = 0
    unsuccessful: int = 0
    missed_shards: list[str] = []
    two_primaries_s: float | None = None
    restores: list[RestoreRecord] = []
    migrations: MigrationSummary | None = None


class ViolationRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A violation that made a run invalid.

    Attributes:
        claim: The check that found it.
        id: Its type, which is stable.
        kind: That type in words. Several types can share a text.
        cause: Distinguishes violations of one type that have different causes, such as crashes.
        keys: The affected keys.
        nodes: The affected nodes.
        operations: The counterexample, by the indices of the invocations in the history.
        start_ns: When the counterexample starts; None if the check records no time.
        end_ns: When the counterexample ends, or None.
        sentence: A readable description.
        basis: `proof`, `deadline` or `heuristic`; None if its check does not state that.
    """

    claim: str
    id: str
    kind: str
    cause: str = ""
    keys: list[Any] = []
    nodes: list[str] = []
    operations: list[int] = []
    start_ns: int | None = None
    end_ns: int | None = None
    sentence: str
    basis: Basis | None = None


class Design(StrEnum):
    """What a target's design says about a violation. Only an allowed one may be called expected."""

    ALLOWED = "allowed"
    BUG = "bug"
    UNDECIDED = "undecided"


class CauseRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The cause of a run's lost or missed writes.

    It describes the most severe violation, unless the design allows that one but not another loss.

    Attributes:
        design: `allowed`, `bug`, or `undecided` if the candidates disagree. Limits are ignored.
        events: The promotions, restarts and migrations that can have caused the violation.
        is_measured: Whether the servers' replication ids and offsets identify a single event.
        by_failover: Whether every candidate is a failover, or the return of a second primary.
    """

    design: Design
    events: list[str] = []
    is_measured: bool = False
    by_failover: bool = False


class ApplicationResult(msgspec.Struct, kw_only=True):
    """The result of an application or a client library, as opposed to the database's verdict.

    Attributes:
        valid: The worst result of its checks.
        result: `passed`, `failed` or `unknown`; or `stopped` if no check failed, but the program
            was still running when --for ended, and has no exit code to show for that time.
        subject: `application` or `client library`.
        headline: The result in a short sentence.
        required: All of its checks decide the exit code (--application-must-pass), and not only the
            program's own exit code and the proven failures.
        checks: The checks that failed or, if none did, the checks that are unknown.
        possible: The findings without proof. They do not affect the result.
    """

    valid: Valid
    result: str
    subject: str = "application"
    headline: str
    why: str
    required: bool = False
    checks: list[str] = []
    possible: list[str] = []

    @property
    def label(self) -> str:
        """The result in a few words, such as `application failed`."""
        return f"{self.subject} {self.result}"

    @property
    def word(self) -> str:
        """The result for a tag; see `result_word`."""
        return result_word(self.result)

    @property
    def description(self) -> str:
        """The label as users see it; see `describe_result`."""
        return f"{self.subject} {describe_result(self.result)}"


def result_name(valid: Valid, *, was_stopped: bool = False) -> str:
    """Return `passed`, `stopped`, `failed` or `unknown`; see `ApplicationResult.result`."""
    if valid is True:
        return "stopped" if was_stopped else "passed"
    return VERDICT_NAMES[valid] if valid == UNKNOWN else "failed"


def result_word(result: str) -> str:
    """Return `passed`, `failed` or `unknown`. A program that ran until --for ended has passed."""
    return "passed" if result == "stopped" else result


def describe_result(result: str) -> str:
    """Return an application's result as users see it, because `stopped` suggests a crash."""
    return "passed (ran until --for ended)" if result == "stopped" else result


class PrincipalResult(msgspec.Struct, frozen=True, kw_only=True):
    """A result in a few words, such as `Primary reads: linearizable`.

    Attributes:
        valid: The worst result of `checks`, including those that only measure, and violations
            that only a missing guarantee excuses.
        checks: The ids of the checks that `text` summarizes.
        brief: The figures of `text` alone, for a table whose heading explains them; may be empty.
    """

    label: str
    text: str
    valid: Valid = True
    checks: list[str] = []
    brief: str = ""

    def __str__(self) -> str:
        return f"{self.label}: {self.text}"


class Results(msgspec.Struct, kw_only=True):
    """The content of results.json.

    Attributes:
        valid: The worst verdict of all checks, excluding those that only measure.
        why: The reason for the verdict.
        expect: The verdict that the run's configuration expects.
        claims: The result of each check, by its id.
        warnings: Remarks that do not affect the verdict.
        bug_hits: A lower bound on how often the bug enabled by --bug was triggered; None if there
            is no such bug or the count is unknown.
        by_settings: The target's persistence settings may explain the most severe violation.
        cause: What lost the writes of an invalid run; None if it lost or missed no write.
        tested: The run's coverage; None if no run was checked.
        headline: The verdict in a short sentence, followed by the application's result if there is
            one.
        database_headline: `headline` without the application's result.
        untested: What the run did not test, the most important first, such as `no failover
            occurred`. A valid run's headline names the first.
        violations: The violations, most severe first. A check may list only a sample.
        gate_violations: The further violations that fail the gate or a hunt, but not the verdict.
        application: The application's result; None for a built-in workload without a driver.
        principal: The results that the workload exists for.
        measurements: The other figures by which targets are compared, such as latency.
        guarantees: What the target guarantees under the faults that relate to a failure.
        deployment: Existing servers before and after a run with faults; otherwise None.
        requirements: What the run had to satisfy.
        error_code: The exit code for an exception in a checker; None if there was none.
        simulation: The real servers that ran in the simulator, the times that it modelled, and any
            availability zones; None for a run with neither real servers nor zones.
    """

    valid: Valid
    principal: list[PrincipalResult] = []
    why: str
    expect: str
    claims: dict[str, Verdict]
    warnings: list[str] = []
    bug_hits: int | None = None
    by_settings: bool = False
    tested: Scope | None = None
    headline: str | None = None
    database_headline: str | None = None
    untested: list[str] = []
    violations: list[ViolationRecord] = []
    gate_violations: list[ViolationRecord] = []
    application: ApplicationResult | None = None
    measurements: list[PrincipalResult] = []
    guarantees: list[str] = []
    deployment: DeploymentComparison | None = None
    requirements: Requirements | None = None
    error_code: int | None = None
    simulation: str | None = None
    cause: CauseRecord | None = None

    def __post_init__(self) -> None:
        if self.valid == UNKNOWN:
            self.valid = UNKNOWN

    @property
    def is_expected(self) -> bool:
        """Whether the target's design allows the run's lost or missed writes."""
        return self.cause is not None and self.cause.design is Design.ALLOWED

    @property
    def gate(self) -> tuple[str, ...]:
        """The checks that --gate names."""
        return self.requirements.gate if self.requirements else ()

    @property
    def subjects(self) -> dict[str, Valid]:
        """The result of each thing that the run tested, the database first."""
        return {"database": self.valid} | {each.subject: each.valid for each in self.side_results}

    @property
    def is_all_valid(self) -> bool:
        """Whether everything that the run tested is valid, whatever the exit code."""
        return all(valid is True for valid in self.subjects.values())

    @property
    def side_results(self) -> list[ApplicationResult]:
        """The results of the subjects besides the database."""
        return [self.application] if self.application else []

    def told_check(self, leading: str) -> Verdict | None:
        """Return the check whose transcript and post-mortem the outputs show.

        That is the check with which they lead. If it has not failed, an unknown check may tell why
        the database did not return. A check whose counterexample spans no power failure takes the
        post-mortem of another failed check.
        """
        check = self.claims.get(leading)
        if check is not None and self.gated_claims[leading].valid is False:
            failed = (check, *(each for each in self.claims.values() if each.valid is False))
            postmortem = next((each.postmortem for each in failed if each.postmortem), ())
            return msgspec.structs.replace(check, postmortem=postmortem)
        unknown = (each for each in self.claims.values() if each.valid == UNKNOWN)
        return next((each for each in unknown if each.transcript), check)

    @property
    def gated_claims(self) -> dict[str, Verdict]:
        """All checks, with those that --gate names as required."""
        return {n: c.as_required() if n in self.gate else c for n, c in self.claims.items()}

    @property
    def untested_checks(self) -> list[str]:
        """The ids of the checks that were not tested."""
        return [name for name, check in self.claims.items() if check.is_untested]

    @property
    def unreached_limits(self) -> list[UnreachedLimit]:
        """The limits that the run could not have exceeded."""
        limits = (check.unreached_limit for check in self.claims.values())
        return [each for each in limits if each is not None]

    def with_gate(self, checks: Sequence[str]) -> Results:
        """Return a copy in which these checks replace the default checks, if there are any."""
        if not checks:
            return self
        replace = msgspec.structs.replace
        requirements = replace(self.requirements or Requirements(), gate=tuple(checks))
        return replace(self, requirements=requirements)

    @property
    def required_checks(self) -> dict[str, Verdict]:
        """The application's checks that decide the exit code."""
        return {n: check for n, check in self.deciding_checks.items() if check.of_application}

    @property
    def application_exit_code(self) -> int:
        """The exit code for those of the application's checks that decide."""
        return worst_code([PASSED, *(CODES[each.valid] for each in self.required_checks.values())])

    @property
    def deciding_checks(self) -> dict[str, Verdict]:
        """The results that decide the exit code, by id.

        A gate replaces the default checks. What the user has required decides in either case. With
        `--expect invalid`, the result `expected-invalid` replaces the database's checks.
        """
        checks = self._gated_checks() if self.gate else self._default_checks()
        requested = {n: check for n, check in self._requested_checks().items() if n not in checks}
        if self.expect == "invalid":
            checks = self._expecting_violation(checks)
        errors = {n: c for n, c in self.claims.items() if Reason.CHECKER_ERROR in c.reasons}
        return checks | requested | errors

    def _expecting_violation(self, checks: dict[str, Verdict]) -> dict[str, Verdict]:
        database = database_checks(checks)
        if self.gate and database.keys().isdisjoint(self.gate):
            return checks
        valid = worst(check.valid for check in database.values())
        cited = next(check for check in reversed(database.values()) if check.valid == valid)
        why = cited.why if self.gate else self.headline or self.why
        expected = Verdict(
            valid=UNKNOWN if valid == UNKNOWN else not valid, why=f"expected to be invalid: {why}"
        )
        others = {
            name: check
            for name, check in checks.items()
            if check.of_application or Reason.NOT_TESTED in check.reasons
        }
        return {EXPECTED_INVALID: expected, **others}

    def _default_checks(self) -> dict[str, Verdict]:
        """Return the database's required checks, and an application's exit code and proofs."""
        checks = {name: check for name, check in self.claims.items() if check.judged}
        # A program may create results whose verdict does not follow from their checks.
        if not checks or worst(check.valid for check in checks.values()) != self.valid:
            checks = {"verdict": Verdict(valid=self.valid, why=self.why)}
        return checks | {
            name: check
            for name, check in self.claims.items()
            if check.of_application
            if name == EXIT_CODE_CHECK or (check.valid is False and check.basis == "proof")
        }

    def _gated_checks(self) -> dict[str, Verdict]:
        claims = self.gated_claims
        evidence = {n: c for n, c in claims.items() if n in EVIDENCE_CHECKS and c.judged}
        return evidence | {name: claims.get(name, missing_check("--gate")) for name in self.gate}

    def _requested_checks(self) -> dict[str, Verdict]:
        """Return the checks that options other than --gate require."""
        requested = self.requirements.requested if self.requirements else {}
        checks = {n: self.claims.get(n, missing_check(option)) for n, option in requested.items()}
        if self.application is None or not self.application.required:
            return checks
        own = {name: check for name, check in self.claims.items() if check.of_application}
        lacking = Verdict(valid=UNKNOWN, why=self.application.why, of_application=True)
        return checks | (own or {EXIT_CODE_CHECK: lacking})

    def exit_codes(
        self, known: Container[str] = (), *, allow_unknown: bool = False
    ) -> dict[str, int]:
        """Return the exit code of each deciding check. The worst is the run's exit code.

        This is the pass rule, which every output follows.

        Args:
            known: The checks whose failure a baseline accepts.
        """
        codes = {}
        for name, check in self.deciding_checks.items():
            is_accepted = allow_unknown if check.valid == UNKNOWN else name in known
            codes[name] = PASSED if is_accepted else CODES[check.valid]
            if self.error_code is not None and Reason.CHECKER_ERROR in check.reasons:
                codes[name] = self.error_code
        return codes

    @property
    def gate_codes(self) -> dict[str, int]:
        """The exit codes of the gate's own checks, without those that other options require."""
        own = (*self.gate, *EVIDENCE_CHECKS, EXPECTED_INVALID) if self.gate else ()
        return {name: code for name, code in self.exit_codes().items() if name in own}

    @property
    def exit_code(self) -> int:
        """The exit code of `harness run`, without a baseline and without --allow-unknown."""
        return worst_code(self.exit_codes().values())

    def assert_passed(self) -> None:
        """Raise `AssertionError` unless the exit code is 0. An unknown result does not pass."""
        checks = self.deciding_checks
        if failed := [name for name, code in self.exit_codes().items() if code != PASSED]:
            lines = (f"{n} is {VERDICT_NAMES[checks[n].valid]}: {checks[n].why}" for n in failed)
            raise AssertionError("\n".join(lines))

    @property
    def verdict_exit_code(self) -> int:
        """0 if the verdict is the expected one, 1 if not, 2 if it is unknown."""
        expected = self.valid == UNKNOWN or self.expect == "valid"
        return CODES[self.valid if expected else self.valid is False]
