"""Runs all checkers on a recorded history and combines their verdicts into the run's verdict.

The verdict depends only on the history, test.json and the workload, whose checkers are code. The
target is not loaded for it, so a stored run gets the same verdict even after the target's code has
changed.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from harness.checkers.deadlines import late_recovery_warnings
from harness.checkers.durability.interference import excuse_interference
from harness.checkers.guarantees import apply_guarantees
from harness.checkers.scope import scope_of
from harness.checkers.verdict import UNKNOWN, Checker, Valid, Verdict, worst
from harness.environments.nodes import node_names
from harness.errors import HistoryError
from harness.history.events import BugHit
from harness.history.record import Promise, RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results, database_checks
from harness.history.schema.reasons import Reason
from harness.history.schema.requirements import Requirements
from harness.inputs.user_errors import describe_exception, exit_code_of, locate_user_error
from harness.judging.basis import with_basis
from harness.judging.blind_spots import apply_blind_spots
from harness.judging.briefs import with_briefs
from harness.judging.caveats import related_guarantees, run_caveats, scope_caveats
from harness.judging.clock_exemptions import with_true_time
from harness.judging.expected_loss import expected_loss_warnings, with_cause
from harness.judging.headline import with_headlines
from harness.judging.interrupted_calls import excuse_interrupted_calls
from harness.judging.long_computations import describe_long_computations, excuse_long_computations
from harness.judging.missing_writes import cause_of
from harness.judging.not_recorded import mark_undeduced
from harness.judging.occasions import with_occasions
from harness.judging.own_result import HasOwnResult
from harness.judging.principal import mark_modelled_figures, with_principal_results
from harness.judging.repairs import discount_repairs
from harness.judging.requirements import apply_requests, require_tests, resolve_requirements
from harness.judging.restarts import restart_explains, settings_allow_loss
from harness.judging.selection import checkers_of_workload, common_checkers
from harness.judging.unproven_roles import excuse_unproven_roles
from harness.judging.unreached_limits import with_unreached_limits
from harness.judging.untested_configuration import with_untested_configuration
from harness.judging.violations import violations
from harness.violations.checks import tolerates_data_loss
from harness.violations.titles import title
from harness.wording.names import use_naming
from harness.wording.simulation import describe_model
from harness.workloads.base import Workload


class _Checkers(Struct, frozen=True):
    """A run's checkers by id: those of its workload, and those that all workloads share."""

    of_workload: Mapping[str, Checker]
    common: Mapping[str, Checker]

    @property
    def all(self) -> dict[str, Checker]:
        return {**self.of_workload, **self.common}

    @property
    def forbidding_loss(self) -> set[str]:
        """The checks that fail if data is lost, so that evictions or settings may explain them."""
        own = {name for name, each in self.of_workload.items() if not tolerates_data_loss(each)}
        return own | {"waited"}


class _Decision(Struct, frozen=True, kw_only=True):
    """A run's verdict, before it is put into words.

    Attributes:
        claims: The final result of each check.
        decisive: The required checks whose result is the verdict, the most severe failure first.
        by_settings: The target's persistence settings may explain the most severe violation.
    """

    valid: Valid
    claims: dict[str, Verdict]
    decisive: list[str]
    by_settings: bool


def judge(
    recorded: Recorded,
    record: RunRecord,
    workload: Workload,
    warnings: Sequence[str] = (),
    say: Callable[[str], None] = lambda text: None,
    errors: list[Exception] | None = None,
) -> Results:
    """Run the workload's checks and the generic checks, and return the run's results.

    `say` receives progress messages. A history that another workload recorded may raise
    `ValueError`, `TypeError`, `LookupError` or `AttributeError`. If `errors` is passed, a checker's
    exception is appended to it instead, and makes only that check unknown.
    """
    spec = record.spec
    requirements = record.requirements or resolve_requirements(
        spec, workload, workload.options.promises
    )
    scope = scope_of(recorded, workload, record.nodes or node_names(spec.node_count))
    own = checkers_of_workload(workload, recorded, record)
    checkers = _Checkers(own, common_checkers(own, workload, recorded, record, scope))

    # Decide. Blind spots come first, because they limit what a check has shown at all, whereas
    # the later steps decide whether a result counts.
    checked = mark_undeduced(_run_checkers(checkers, recorded, say, errors), recorded)
    checked = excuse_unproven_roles(checked, own, workload, recorded)
    checked = with_occasions(checked, checkers.all, recorded)
    observed, unobserved = apply_blind_spots(with_true_time(checked), checkers.all, recorded)
    observed = excuse_long_computations(observed, checkers.all, recorded)
    observed = discount_repairs(observed, record.target.findings, own, recorded)
    claims = _apply_excuses_and_requests(observed, checkers, requirements, recorded, record)
    claims = with_unreached_limits(claims, checkers.all, workload, recorded, record)
    claims = excuse_interrupted_calls(claims, recorded)
    claims = with_untested_configuration(claims, scope, recorded, record)
    decision = _decide(require_tests(claims, requirements), checkers, recorded, record)

    # Word. No later step changes the database's verdict.
    bug_hits = next((event.what.hits for event in recorded.events.of(BugHit)), None)
    is_proven = decision.valid is False and any(
        decision.claims[name].basis == "proof" for name in decision.decisive
    )
    results = Results(
        valid=decision.valid,
        why=_reason(decision, record),
        expect=spec.expect,
        claims=decision.claims,
        warnings=[
            *warnings,
            *unobserved,
            *late_recovery_warnings(decision.claims, recorded),
            *describe_long_computations(recorded),
            *scope_caveats(
                observed, scope, recorded, record, workload, has_proven_violation=is_proven
            ),
            *run_caveats(recorded, record, bug_hits),
        ],
        bug_hits=bug_hits,
        by_settings=decision.by_settings,
        tested=scope,
        deployment=record.deployment,
        requirements=requirements,
        error_code=exit_code_of(errors[0]) if errors else None,
        simulation=describe_model(record.environment),
    )
    results = with_headlines(results, recorded)
    results = with_principal_results(results, workload, own, recorded)
    if record.environment.simulated:
        results = mark_modelled_figures(results)
    results.claims = with_briefs(results.claims, checkers.all, spec)
    results.guarantees = related_guarantees(_guarantees(record), results, recorded)
    results = with_cause(results, record, recorded, workload)
    results.warnings += expected_loss_warnings(results, record, fenced=recorded.fenced)
    # A workload's own result is separate, and its sentence joins the finished headline.
    return (
        workload.with_own_result(results, spec) if isinstance(workload, HasOwnResult) else results
    )


def _run_checkers(
    checkers: _Checkers,
    recorded: Recorded,
    say: Callable[[str], None],
    errors: list[Exception] | None,
) -> dict[str, Verdict]:
    checked = {}
    for number, (name, checker) in enumerate(checkers.all.items(), 1):
        say(f"checking {number} of {len(checkers.all)}: {title(name)}")
        checked[name] = with_basis(name, checker, _run_checker(checker, recorded, errors))
    return checked


def _run_checker(checker: Checker, recorded: Recorded, errors: list[Exception] | None) -> Verdict:
    try:
        with use_naming(recorded.naming):
            verdict: object = checker.check(recorded)
        if not isinstance(verdict, Verdict):
            raise TypeError(f"check must return a Verdict, not {type(verdict).__name__}")
        return verdict
    except Exception as e:
        if errors is None or isinstance(e, HistoryError):  # no check can trust a damaged history
            raise
        errors.append(e)
        why = f"the checker raised an exception: {locate_user_error(e) or describe_exception(e)}"
        return Verdict(valid=UNKNOWN, why=why, reasons=(Reason.CHECKER_ERROR,))


def _apply_excuses_and_requests(
    checks: Mapping[str, Verdict],
    checkers: _Checkers,
    requirements: Requirements,
    recorded: Recorded,
    record: RunRecord,
) -> dict[str, Verdict]:
    """Decide which of the database's failures count. Nothing excuses the other checks."""
    database = database_checks(checks)
    others = {name: check for name, check in checks.items() if name not in database}
    # 1. Evictions and foreign clients make a failure unknown. This concerns the evidence, so it
    #    also holds for a check that the next step requires.
    database = excuse_interference(database, checkers.forbidding_loss | {"copies"}, recorded)
    # 2. The user's options turn measurements into required checks.
    database = apply_requests(database, requirements)
    # 3. A fault under which the target guarantees nothing excuses the failures that remain, except
    #    those that the user requested. It comes last, because it applies only to required checks.
    #    A common check is repeated on the start of the history only if it waits for no deadline.
    proven = {name for name, check in database.items() if check.basis == "proof"}
    repeatable = {name: each for name, each in checkers.common.items() if name in proven}
    repeatable.update(checkers.of_workload)
    database = apply_guarantees(
        database, _guarantees(record), recorded, repeatable, requirements.requested
    )
    return database | others


def _guarantees(record: RunRecord) -> Mapping[str, Promise]:
    return record.asked.under if record.asked else {}


def _decide(
    claims: dict[str, Verdict], checkers: _Checkers, recorded: Recorded, record: RunRecord
) -> _Decision:
    """Combine the required checks into the verdict, which is the worst of their results."""
    valid = worst(check.valid for check in claims.values() if check.judged)
    claims = _causes_first(claims, valid)
    decisive = [name for name, check in claims.items() if check.judged and check.valid == valid]
    by_settings = False
    if valid is False:
        unworded = Results(valid=valid, why="", expect=record.spec.expect, claims=claims)
        found = violations(unworded, recorded)
        if decisive[0] in checkers.forbidding_loss and settings_allow_loss(record):
            by_settings = restart_explains(cause_of(found[0], recorded), recorded)
        # The reason cites the first failed check, which must hold the headline's counterexample.
        decisive = list(dict.fromkeys(each.claim for each in found if each.claim in decisive))
    return _Decision(valid=valid, claims=claims, decisive=decisive, by_settings=by_settings)


def _causes_first(claims: dict[str, Verdict], valid: Valid) -> dict[str, Verdict]:
    """Order the checks for the explanation, which starts with the first that has the verdict."""
    # A run that tested too little is often why other checks are unknown.
    if valid == claims["coverage"].valid == UNKNOWN:
        claims = {"coverage": claims["coverage"], **claims}
    if claims["crashes"].valid is False:  # a crash often causes the other violations
        claims = {"crashes": claims["crashes"], **claims}
    return claims


def _reason(decision: _Decision, record: RunRecord) -> str:
    """Return `Results.why`: the first failure with its circumstances, or every decisive check."""
    reasons = [f"{name}: {decision.claims[name].why}" for name in decision.decisive]
    if decision.valid is not False:
        return "; ".join(reasons)
    circumstances = []
    if record.spec.beyond_tolerance:
        circumstances.append("the faults may have exceeded the target's fault tolerance")
    if decision.by_settings:
        stops = "is killed" if record.volatile else "loses power"
        circumstances.append(f"the target's settings allow data loss when a node {stops}")
    return ": ".join([*circumstances, reasons[0]])
