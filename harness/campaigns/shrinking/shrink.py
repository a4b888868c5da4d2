"""Minimizes a failing run by delta debugging.

The search removes faults, client operations, idle time, nodes and settings. A candidate is a
reduced version of the run. It is tested by a trial, a separate run that replays the recorded
operations at their recorded times, so removing one operation changes no other. A trial fails if it
reproduces the most severe violation of the original run.

The invariant is that the current candidate always fails: a step accepts a smaller candidate only
after a trial has confirmed it. `steps.minimize` applies the steps in a fixed order, and does not
repeat them until nothing changes, so the result is small but not always a local minimum.

Once the trials have used `trials.CPU_BUDGET_S` of CPU time, every untried candidate counts as
passing. The remaining steps then run no trials, and the result is the current candidate.

A run on real servers needs several trials per candidate; see `real_trials`.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

import msgspec

from harness import pipeline
from harness.campaigns.outcome import PASSWORD_ENV_VAR, Signature
from harness.campaigns.shrinking.candidates import (
    Candidate,
    CandidateRunner,
    OperationRanking,
    check_simulated,
    rank,
)
from harness.campaigns.shrinking.real_trials import (
    RealTrials,
    ReproductionRate,
    SearchTimeout,
    can_repeat,
)
from harness.campaigns.shrinking.steps import initial_operations, minimize, minimize_real
from harness.campaigns.unexpected import unexpected_violations
from harness.campaigns.workers import pack, unpack
from harness.errors import UsageError
from harness.history.record import FORMAT, PlannedFault, Results, RunRecord
from harness.judging.violations import violations
from harness.pipeline import CheckedRun
from harness.results import Run, write_json
from harness.running.execution.progress import Notify
from harness.spec import ALL, NONE, Spec

PLAN = "plan.json"
REAL_BUDGET_S = 300.0


class RunSize(msgspec.Struct, frozen=True):
    """The size of a run.

    Attributes:
        operations: The number of client operations until the time limit.
        options: The options of the target.
    """

    faults: tuple[PlannedFault, ...]
    concurrency: int
    time_limit_s: float
    operations: int = 0
    nodes: int = 0
    options: dict[str, str] = {}


class ShrinkResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a minimization.

    Attributes:
        claim: The check that had to keep failing; `id` and `kind` identify its violation.
        trials: The number of reduced versions that were run.
        results: The verdict on the minimized run.
        rate: How often the result reproduces; None for a simulated run, which always does.
    """

    claim: str
    id: str = ""
    kind: str = ""
    before: RunSize
    after: RunSize
    trials: int
    results: Results
    rate: ReproductionRate | None = None


def shrink(
    run: Run,
    into: Run,
    say: Notify = lambda text: None,
    *,
    wanted: Signature | None = None,
    budget_s: float = REAL_BUDGET_S,
) -> ShrinkResult:
    """Minimize a failing run, and write the smallest failing run that was found to `into`.

    Args:
        wanted: The violation to keep; by default, the most severe one.
        budget_s: The wall-clock time for the trials of a real run.

    Raises:
        UsageError: The run cannot be repeated, a secret is missing, or a simulated failure does not
            reproduce.
    """
    repeatable = can_repeat(run.read_record().spec)
    checked = pipeline.recheck_run(run) if repeatable else check_simulated(run)
    unexpected = unexpected_violations(checked)
    failures = unexpected or violations(checked.results, checked.recorded)
    failures = [v for v in failures if wanted is None or wanted.matches(Signature.of(v))]
    if not failures:
        raise UsageError(f"cannot minimize {run.path}: no check failed in this run")
    # The last write of a counterexample to linearizability changes as operations are removed.
    cause = "" if failures[0].witness else (wanted or failures[0]).cause
    violation = msgspec.structs.replace(failures[0], cause=cause)
    spec = run.read_record_to_repeat().spec
    record, ranking = msgspec.structs.replace(checked.record, spec=spec), rank(checked, violation)
    original = Candidate(
        _spec_without_faults(record), (*record.plan, *record.overtime_faults), None
    )
    rate = None
    if record.environment.simulated:
        trials = CandidateRunner(violation, say, by_design=not unexpected)
        with contextlib.closing(trials):
            candidate = _search_simulated(trials, checked, original, ranking)
        # The search keeps no files, so run the final candidate again to store its results.
        spec = msgspec.structs.replace(candidate.spec, plan=str(into.path / PLAN))
        password = os.environ.get(PASSWORD_ENV_VAR)
        results = pipeline.run(spec, into, plan=candidate.plan, password=password, say=say)
        _write_plan(candidate, into)
    elif violation.reproduction:
        raise UsageError(
            f"{run.path} needs no minimization: `harness check` prints the commands to which the "
            "workload has reduced the failure"
        )
    else:
        trials = RealTrials(violation, say, budget_s, by_design=not unexpected)
        with contextlib.closing(trials):
            with contextlib.suppress(SearchTimeout):
                minimize_real(trials, original, ranking)
            unreduced = msgspec.structs.replace(original, operations=record.whole_plan.operations)
            candidate, folder = trials.best or (unreduced, run.path)
            results = _store_trial(candidate, folder, into)
            rate = trials.measure(candidate)
    final = checked.recorded.final_index
    generated = [p for p in checked.recorded.pairs if final is None or p.invoke.index < final]
    before = _measure_candidate(original, len(generated))
    after = _measure_candidate(candidate, len(candidate.operations or ()))
    return ShrinkResult(
        claim=violation.claim,
        id=violation.id,
        kind=violation.kind,
        before=before,
        after=before if candidate == original else after,
        trials=trials.count,
        results=results,
        rate=rate,
    )


def _search_simulated(
    trials: CandidateRunner, checked: CheckedRun, original: Candidate, ranking: OperationRanking
) -> Candidate:
    # Prefer a candidate that replays an explicit list of operations, because only then can single
    # operations be removed. If no such candidate fails, the workload generates the operations, as
    # in the original.
    candidate = initial_operations(trials, original, ranking)
    if candidate is None and not trials.fails(original):
        raise UsageError(
            f"cannot minimize {checked.run.path}: the failure does not reproduce, so the code or "
            "the machine has changed since that run"
        )
    found = checked.record.found
    return minimize(trials, candidate or original, [] if found is None else found.shards)


def _store_trial(candidate: Candidate, folder: Path, into: Run) -> Results:
    """Copy a failing trial with its plan and a report, because another trial might pass."""
    into.create()
    unpack(pack(folder), into.path)
    _write_plan(candidate, into)
    into.write_record(msgspec.structs.replace(into.read_record(), spec=candidate.spec))
    update_plan_path(into)
    checked = pipeline.load_checked_run(into)
    pipeline.report(checked)
    into.link_latest()
    return checked.results


def _write_plan(candidate: Candidate, into: Run) -> None:
    plan = {"format": FORMAT, "plan": candidate.faults, "operations": candidate.operations}
    write_json(into.path / PLAN, plan)


def update_plan_path(run: Run) -> None:
    """Point the record of a minimized run to the new location of its plan."""
    record, plan = run.read_record(), run.path / PLAN
    if plan.exists():
        spec = msgspec.structs.replace(record.spec, plan=str(plan))
        run.write_record(msgspec.structs.replace(record, spec=spec, command=spec.command()))


def _spec_without_faults(record: RunRecord) -> Spec:
    """Return a run's spec without its faults, which the minimizer lists separately.

    The nemesis `all` stays, so that the seed generates the same simulator configuration.
    """
    nemesis = ALL if record.spec.nemesis == ALL else NONE
    return msgspec.structs.replace(
        record.spec,
        nemesis=nemesis,
        plan=None,
        hold_s=None,
        overtime_s=0.0,
        time_limit_s=record.extended_to_s or record.spec.time_limit_s,
    )


def _measure_candidate(candidate: Candidate, operations: int) -> RunSize:
    spec = candidate.spec.without_secrets()
    return RunSize(
        candidate.faults,
        spec.concurrency,
        spec.time_limit_s,
        operations,
        spec.node_count,
        spec.options,
    )
