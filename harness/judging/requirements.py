"""Resolves a run's requirements from the target's guarantees and the user's options.

They are resolved before the run and stored with it. `Results.exit_codes` applies the pass rule.
"""

import shlex
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from harness.checkers.durability.acknowledged import (
    AcknowledgedOnly,
    Measurement,
    ReportsDependencies,
)
from harness.checkers.verdict import Checker, Verdict
from harness.history.results import missing_check
from harness.history.schema.requirements import Requirements
from harness.spec import FLAGS, Spec
from harness.violations.checks import CHECKS, LIMIT_FIELDS, check_limited_by
from harness.workloads.base import LINEARIZABLE_MODELS, Workload

# A workload decides linearizability by the first of these checks that it has.
LINEARIZABILITY_CHECKS: Final = ("linearizable", "dialogues", "log")


def resolve_requirements(spec: Spec, workload: Workload, promises: Collection[str]) -> Requirements:
    """Return the requirements of a run, given the guarantees (`promises`) of its target."""
    checkers = under_write_concern(workload.claims(), workload, spec, fenced="fenced" in promises)
    requested: dict[str, str] = {}
    for name, option in _requests(spec, checkers):
        requested[name] = f"{requested[name]} {option}" if name in requested else option
    guaranteed = (
        name
        for name, checker in checkers.items()
        if not isinstance(checker, Measurement)
        if name not in CHECKS or CHECKS[name].role == "required" or CHECKS[name].promise in promises
    )
    tolerated = [f"--may-lose {shlex.quote(pattern)}" for pattern in spec.may_lose]
    if spec.write_concern != "none" and "fenced" not in promises:
        tolerated.append(f"--write-concern {spec.write_concern}")
    application = [f"--fail-on {name}" for name in spec.fail_on] or ["--application-must-pass"]
    return Requirements(
        guaranteed=tuple(guaranteed),
        requested=requested,
        tolerated=tuple(tolerated),
        application=tuple(application) if spec.application_must_pass else (),
        gate=spec.gate,
    )


def _requests(spec: Spec, own_checks: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield (check id, option) for each option that explicitly requires a check."""
    if name := check_of_model(spec.consistency, own_checks):
        yield name, f"--consistency {spec.consistency}"
    for field in LIMIT_FIELDS:
        if (seconds := getattr(spec, field)) is not None:
            yield check_limited_by(field, spec), f"--{FLAGS[field]} {seconds:g}s"
    for pattern in spec.must_keep:
        yield "kept-writes", f"--must-keep {shlex.quote(pattern)}"
    if spec.require_ok:
        yield "coverage", f"--require-ok {spec.require_ok}"
    for fault, count in spec.require_faults.items():
        yield "coverage", f"--require-fault {fault}={count}"


def check_of_model(model: str | None, own_checks: Collection[str]) -> str | None:
    """Return the id of the check that decides a consistency model; None if there is none."""
    candidates = LINEARIZABILITY_CHECKS if model in LINEARIZABLE_MODELS else ("consistency",)
    return next((name for name in candidates if model and name in own_checks), None)


def under_write_concern(
    checkers: Mapping[str, Checker], workload: object, spec: Spec, *, fenced: bool
) -> dict[str, Checker]:
    """Return a workload's checkers, adapted to the acknowledgements that writes require.

    Unless only the current primary serves operations (`fenced`), a reply may depend on a write that
    is not yet acknowledged. With a write concern, the required checks exclude such replies, and
    linearizability of the full history is only measured unless the user requests it.
    """
    linearizable = checkers.get("linearizable")
    if (
        spec.write_concern == "none"
        or fenced
        or linearizable is None
        or isinstance(linearizable, Measurement)
        or not isinstance(workload, ReportsDependencies)
    ):
        return dict(checkers)
    decisive = {
        name: AcknowledgedOnly(checkers[name], workload) for name in sorted(workload.protected)
    }
    decisive["acknowledged"] = AcknowledgedOnly(
        linearizable, workload, alone=not decisive, evaluates_exposed=False
    )
    return {**checkers, **decisive, "linearizable": Measurement(linearizable)}


def apply_requests(checks: Mapping[str, Verdict], requirements: Requirements) -> dict[str, Verdict]:
    """Make each requested check count towards the verdict. A check that did not run is unknown."""
    return dict(checks) | {
        name: checks[name].as_required(needs_test=False)
        if name in checks
        else missing_check(option)
        for name, option in requirements.requested.items()
    }


def require_tests(checks: Mapping[str, Verdict], requirements: Requirements) -> dict[str, Verdict]:
    """Make each requested check unknown if the run has not tested it."""
    return dict(checks) | {
        name: checks[name].as_required()
        for name in requirements.requested
        if checks[name].is_untested
    }
