"""Makes a simulated run that shows a violation smaller, down to what the violation needs.

Delta debugging over what the run does: its faults, the operations of its clients, the times of
both, its nodes and its settings. Each trial is a run of its own. It repeats operations that are
recorded, each at its own time, so that leaving one out changes no other. A trial counts if the
first violation of the run is there again: the same claim, and the same kind.
"""

from __future__ import annotations

import msgspec

from harness import pipeline
from harness.campaigns.shrinking.steps import first_operations, smallest
from harness.campaigns.shrinking.steps import without as without
from harness.campaigns.shrinking.trials import Part, Trials, proving, ranked, repeatable
from harness.errors import UsageError
from harness.history.record import FORMAT, PlannedFault, Results, RunRecord
from harness.judging.violations import violations
from harness.results import Run, write_json
from harness.running.progress import Notify
from harness.spec import ALL, NONE, Spec

PLAN = "plan.json"


class Small(msgspec.Struct, frozen=True):
    """What remains of a run. `operations`: how many the clients invoke until the time limit.
    `options`: of the target."""

    faults: tuple[PlannedFault, ...]
    concurrency: int
    time_limit_s: float
    operations: int = 0
    nodes: int = 0
    options: dict[str, str] = {}


class Shrunk(msgspec.Struct, frozen=True, kw_only=True):
    """The result: the claim that had to fail, and the `id` and `kind` of its violation; what there
    was and what remains, the number of trials, and the verdict on the run that remains."""

    claim: str
    id: str = ""
    kind: str = ""
    before: Small
    after: Small
    trials: int
    results: Results


def shrink(run: Run, into: Run, say: Notify = lambda text: None) -> Shrunk:
    """Write the smallest run that was found to `into`. Raises `UsageError` for a run that can't be
    repeated, or that does not fail again."""
    judged = repeatable(run)
    proves = proving(judged)
    shown = proves or violations(judged.results, judged.recorded)
    if not shown:
        raise UsageError(f"cannot minimize {run.path}: no check failed in this run")
    wanted = shown[0]
    record, found = judged.record, ranked(judged, wanted)
    whole = Part(_spec(record), tuple(record.plan), None)
    trials = Trials(wanted, say, by_design=not proves)
    try:
        part = first_operations(trials, whole, found)
        if part is None and trials.fails(whole):
            part = whole
        if part is None:
            raise UsageError(
                f"cannot minimize {run.path}: the failure does not reproduce, so the code or the "
                "machine has changed since that run"
            )
        shards = record.found.shards if record.found is not None else []
        part = smallest(trials, part, shards)
    finally:
        trials.close()
    plan = into.path / PLAN
    spec = msgspec.structs.replace(part.spec, plan=str(plan))
    results = pipeline.run(spec, into, plan=part.plan, say=say)
    write_json(plan, {"format": FORMAT, "plan": part.faults, "operations": part.operations})
    final = judged.recorded.final_index
    drawn = [p for p in judged.recorded.pairs if final is None or p.invoke.index < final]
    return Shrunk(
        claim=wanted.claim, id=wanted.id, kind=wanted.kind, before=_small(whole, len(drawn)),
        after=_small(part, len(part.operations or ())), trials=trials.count, results=results,
    )  # fmt: skip


def _spec(record: RunRecord) -> Spec:
    """Return the spec of a run without its faults, which are given apart. With `all` the seed draws
    the world, as before."""
    nemesis = ALL if record.spec.nemesis == ALL else NONE
    return msgspec.structs.replace(record.spec, nemesis=nemesis, plan=None)


def _small(part: Part, operations: int) -> Small:
    spec = part.spec
    return Small(
        part.faults, spec.concurrency, spec.time_limit_s, operations, spec.node_count, spec.options
    )
