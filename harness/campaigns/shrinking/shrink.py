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

A run on real servers needs several trials per candidate; see `real_trials`. It is first cut short
with its generated workload; see `cuts`.
"""

import contextlib
import shutil
from typing import Any

import msgspec

from harness import pipeline
from harness.campaigns.leading import failing_spec
from harness.campaigns.outcome import Signature
from harness.campaigns.shrinking.candidates import (
    Candidate,
    CandidateRunner,
    OperationRanking,
    check_simulated,
    rank,
    temporary_folder,
)
from harness.campaigns.shrinking.folder import complete_folder
from harness.campaigns.shrinking.real_trials import (
    RealTrials,
    ReproductionRate,
    SearchTimeout,
    can_repeat,
)
from harness.campaigns.shrinking.steps import (
    OPTIONAL_FIELDS,
    initial_operations,
    minimize,
    minimize_real,
)
from harness.campaigns.stored_inputs import restore_inputs
from harness.campaigns.unexpected import design_of, unexpected_violations, unjudged_violations
from harness.campaigns.workers import pack, unpack
from harness.errors import UsageError
from harness.history.record import PlannedFault, RunRecord
from harness.history.results import Design, Results
from harness.judging.checked_run import CheckedRun
from harness.judging.failures import failures
from harness.judging.headline import violation_headline
from harness.judging.violations import Violation
from harness.results import Run
from harness.running.execution.progress import Notify
from harness.spec import ALL, FLAGS, NONE, Spec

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
        removed: The options of the original run that the failure does not need.
        is_reproduced: Whether the stored run has the violation.
        is_interrupted: Whether Ctrl-C ended the search.
        rate: How often the result reproduces; None for a simulated run, which always does.
        headline: The stored run's violation in one sentence; empty if it has none.
        design: What the target's design says about that violation.
    """

    claim: str
    id: str = ""
    kind: str = ""
    before: RunSize
    after: RunSize
    trials: int
    results: Results
    rate: ReproductionRate | None = None
    removed: tuple[str, ...] = ()
    is_reproduced: bool = True
    is_interrupted: bool = False
    headline: str = ""
    design: Design = Design.UNDECIDED


def shrink(
    run: Run,
    into: Run,
    say: Notify = lambda text: None,
    *,
    wanted: Signature | None = None,
    budget_s: float = REAL_BUDGET_S,
    saves_when_interrupted: bool = False,
    binary: str | None = None,
) -> ShrinkResult:
    """Minimize a failing run, and write the smallest failing run that was found to `into`.

    Args:
        wanted: The violation to keep; by default, the most severe one.
        budget_s: The wall-clock time for the trials of a real run.
        saves_when_interrupted: Whether Ctrl-C only ends the search.
        binary: A server to use instead of the original one.

    Raises:
        UsageError: The run cannot be repeated, a secret is missing, or a simulated failure does not
            reproduce.
    """
    repeatable = can_repeat(run.read_record().spec)
    checked = pipeline.recheck_run(run) if repeatable else check_simulated(run)
    violation = _violation_to_keep(checked, wanted)
    if violation.reproduction and not checked.record.environment.simulated:
        raise UsageError(
            f"{run.path} needs no minimization: `harness check` prints the commands to which the "
            "workload has reduced the failure"
        )
    with contextlib.ExitStack() as stack:
        inputs = temporary_folder()
        stack.callback(shutil.rmtree, inputs, ignore_errors=True)
        stored, password = restore_inputs(run, inputs, binary)
        gated = msgspec.structs.replace(stored.spec, gate=stored.applied.gate or stored.spec.gate)
        spec = failing_spec(gated, checked.results, violation.claim)
        record = msgspec.structs.replace(checked.record, spec=spec)
        original = Candidate(
            _spec_without_faults(record), (*record.plan, *record.overtime_faults), None
        )
        ranking, design = rank(checked, violation), design_of(violation, checked)
        options: dict[str, Any] = {
            "by_design": design is Design.ALLOWED,
            "undecided": design is Design.UNDECIDED,
            "password": password,
        }
        trials = (
            CandidateRunner(violation, say, **options)
            if record.environment.simulated
            else RealTrials(violation, say, budget_s, **options)
        )
        stack.callback(trials.close)
        unreduced = msgspec.structs.replace(original, operations=record.whole_plan.operations)
        candidate, rate, is_interrupted = original, None, False
        try:
            if isinstance(trials, RealTrials):
                with contextlib.suppress(SearchTimeout):
                    minimize_real(trials, unreduced, ranking)
                if trials.error is not None and not trials.has_run:
                    raise trials.error
            else:
                candidate = _search_simulated(trials, checked, original, ranking)
        except KeyboardInterrupt:
            if not saves_when_interrupted:
                raise
            candidate, is_interrupted = trials.latest_failing or original, True
        if isinstance(trials, RealTrials):
            candidate, folder = trials.best or (unreduced, run.path)
            into.create()
            unpack(pack(folder), into.path)  # copied, because another trial might pass
        else:
            # The search keeps no files, so run the final candidate again.
            pipeline.execute(candidate.spec, into, plan=candidate.plan, password=password)
        minimized, shown = complete_folder(into, candidate, trials.violation_in, inputs)
        if isinstance(trials, RealTrials) and not is_interrupted:
            with contextlib.suppress(*[KeyboardInterrupt] * saves_when_interrupted):
                rate = trials.measure(candidate)
    before = _measure_candidate(original, checked)
    after = _measure_candidate(candidate, minimized)
    return ShrinkResult(
        claim=violation.claim,
        id=violation.id,
        kind=violation.kind,
        before=before,
        after=before if candidate == original else after,
        trials=trials.count,
        results=minimized.results,
        rate=rate,
        removed=_removed_options(original.spec, candidate.spec),
        is_reproduced=shown is not None,
        is_interrupted=is_interrupted,
        headline=violation_headline(shown, minimized.recorded) if shown else "",
        design=design_of(shown, minimized) if shown else Design.UNDECIDED,
    )


def _violation_to_keep(checked: CheckedRun, wanted: Signature | None) -> Violation:
    """Return the failure to minimize, preferably one that is not by design. Raises `UsageError`."""
    found = unexpected_violations(checked) or unjudged_violations(checked)
    found = found or failures(checked.results, checked.recorded)
    found = [each for each in found if wanted is None or wanted.matches(Signature.of(each))]
    if not found:
        raise UsageError(f"cannot minimize {checked.run.path}: no check failed in this run")
    cause = Signature.of_any_cause(found[0]).cause
    return msgspec.structs.replace(found[0], cause=cause and (wanted or found[0]).cause)


def _removed_options(before: Spec, after: Spec) -> tuple[str, ...]:
    """Return the options that a minimization has reset, as they appear on the command line."""
    before, after = before.without_secrets(), after.without_secrets()
    names = [name for name in OPTIONAL_FIELDS if getattr(before, name) != getattr(after, name)]
    flags = [f"--{FLAGS.get(name, name).replace('_', '-')}" for name in names if name != "world"]
    options = (f"{n}={value}" for n, value in before.options.items() if n not in after.options)
    return (*flags, *(f"--option {each}" for each in options))


def _search_simulated(
    trials: CandidateRunner, checked: CheckedRun, original: Candidate, ranking: OperationRanking
) -> Candidate:
    # Prefer a candidate that replays an explicit list of operations, because only then can single
    # operations be removed. If no such candidate fails, the workload generates the operations, as
    # in the original.
    candidate = initial_operations(trials, original, ranking)
    if candidate is None and not trials.fails(original):
        if trials.error is not None:  # such as a binary that is no server
            raise trials.error
        raise UsageError(
            f"cannot minimize {checked.run.path}: the failure does not reproduce, so the server, "
            "the code or the machine has changed since that run"
        )
    found = checked.record.found
    return minimize(trials, candidate or original, [] if found is None else found.shards)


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


def _measure_candidate(candidate: Candidate, executed: CheckedRun) -> RunSize:
    final, pairs = executed.recorded.final_index, executed.recorded.pairs
    generated = sum(final is None or each.invoke.index < final for each in pairs)
    spec = candidate.spec.without_secrets()
    return RunSize(
        candidate.faults,
        spec.concurrency,
        spec.time_limit_s,
        generated if candidate.operations is None else len(candidate.operations),
        spec.node_count,
        spec.options,
    )
