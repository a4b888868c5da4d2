"""Minimizes a failing simulated run by delta debugging.

The search removes faults, client operations, idle time, nodes and settings. A candidate is a
reduced version of the run. It is tested by a trial, a separate run that replays the recorded
operations at their recorded times, so removing one operation changes no other. A trial fails if it
reproduces the most severe violation of the original run.

The invariant is that the current candidate always fails: a step accepts a smaller candidate only
after a trial has confirmed it. `steps.minimize` applies the steps in a fixed order, and does not
repeat them until nothing changes, so the result is small but not always a local minimum.

Once the trials have used `trials.CPU_BUDGET_S` of CPU time, every untried candidate counts as
passing. The remaining steps then run no trials, and the result is the current candidate.
"""

from __future__ import annotations

import msgspec

from harness import pipeline
from harness.campaigns.shrinking.candidates import (
    Candidate,
    CandidateRunner,
    check_simulated,
    rank,
)
from harness.campaigns.shrinking.steps import initial_operations, minimize
from harness.campaigns.unexpected import unexpected_violations
from harness.errors import UsageError
from harness.history.record import FORMAT, PlannedFault, Results, RunRecord
from harness.judging.violations import violations
from harness.results import Run, write_json
from harness.running.progress import Notify
from harness.spec import ALL, NONE, Spec

PLAN = "plan.json"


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
    """

    claim: str
    id: str = ""
    kind: str = ""
    before: RunSize
    after: RunSize
    trials: int
    results: Results


def shrink(run: Run, into: Run, say: Notify = lambda text: None) -> ShrinkResult:
    """Minimize a failing run, and write the smallest failing run that was found to `into`.

    Raises:
        UsageError: The run was not simulated, or its failure does not reproduce.
    """
    checked = check_simulated(run)
    unexpected = unexpected_violations(checked)
    failures = unexpected or violations(checked.results, checked.recorded)
    if not failures:
        raise UsageError(f"cannot minimize {run.path}: no check failed in this run")
    violation_to_keep = failures[0]
    record, ranking = checked.record, rank(checked, violation_to_keep)
    original = Candidate(_spec_without_faults(record), tuple(record.plan), None)
    trials = CandidateRunner(violation_to_keep, say, by_design=not unexpected)
    try:
        # Prefer a candidate that replays an explicit list of operations, because only then can
        # single operations be removed. If no such candidate fails, the workload generates the
        # operations, as in the original.
        candidate = initial_operations(trials, original, ranking)
        if candidate is None and trials.fails(original):
            candidate = original
        if candidate is None:
            raise UsageError(
                f"cannot minimize {run.path}: the failure does not reproduce, so the code or the "
                "machine has changed since that run"
            )
        shards = record.found.shards if record.found is not None else []
        candidate = minimize(trials, candidate, shards)
    finally:
        trials.close()
    # The search keeps no files of its runs, so run the final candidate again to store its results.
    plan = into.path / PLAN
    spec = msgspec.structs.replace(candidate.spec, plan=str(plan))
    results = pipeline.run(spec, into, plan=candidate.plan, say=say)
    write_json(
        plan, {"format": FORMAT, "plan": candidate.faults, "operations": candidate.operations}
    )
    final = checked.recorded.final_index
    generated = [p for p in checked.recorded.pairs if final is None or p.invoke.index < final]
    return ShrinkResult(
        claim=violation_to_keep.claim,
        id=violation_to_keep.id,
        kind=violation_to_keep.kind,
        before=_measure_candidate(original, len(generated)),
        after=_measure_candidate(candidate, len(candidate.operations or ())),
        trials=trials.count,
        results=results,
    )


def _spec_without_faults(record: RunRecord) -> Spec:
    """Return a run's spec without its faults, which the minimizer lists separately.

    The nemesis `all` stays, so that the seed generates the same simulator configuration.
    """
    nemesis = ALL if record.spec.nemesis == ALL else NONE
    return msgspec.structs.replace(record.spec, nemesis=nemesis, plan=None)


def _measure_candidate(candidate: Candidate, operations: int) -> RunSize:
    spec = candidate.spec
    return RunSize(
        candidate.faults,
        spec.concurrency,
        spec.time_limit_s,
        operations,
        spec.node_count,
        spec.options,
    )
