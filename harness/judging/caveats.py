"""Words the warnings and guarantees that put a run's verdict in context. None changes a verdict."""

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.checkers.empty_shards import EmptyShardFaults
from harness.checkers.health.available_time import low_availability_warning
from harness.checkers.health.driver_errors import count_driver_errors
from harness.checkers.health.performance import rate_warning
from harness.checkers.health.recovery_times import absent_nodes
from harness.checkers.health.stalls import Stalls
from harness.checkers.scope import barely_tested, unaffected_clocks
from harness.checkers.verdict import Verdict
from harness.checkers.written_steps import idle_steps
from harness.history.events import ReplicasCompared
from harness.history.faults import REPLIED
from harness.history.operations import CRASHED
from harness.history.record import Promise, RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results, Scope
from harness.judging.overlaps import missed_overlaps
from harness.spec import Spec
from harness.wording import remedies
from harness.wording.runs import wording_of
from harness.wording.sentences import describe_fault_effect, format_count, join_with_and
from harness.workloads.base import Scripted, Workload

# How `TargetInfo.missing` names the comparison of replicas among the uses of a command.
REPLICA_COMPARISON: Final = "replica divergence"


def scope_caveats(
    checked: Mapping[str, Verdict],
    scope: Scope,
    recorded: Recorded,
    record: RunRecord,
    workload: Workload,
    *,
    has_proven_violation: bool,
) -> list[str]:
    """Return the warnings about what a run tested weakly or not at all."""
    driver_errors = count_driver_errors(recorded)
    caveats = [
        *driver_errors.warnings(),
        *barely_tested(scope, record),
        *unaffected_clocks(recorded),
        *EmptyShardFaults(recorded, workload.reads).warnings(),
    ]
    # Other faults are no remedy for a database that does not fail over.
    is_stuck = "fails-over" in checked and checked["fails-over"].valid is not True
    low_availability = low_availability_warning(
        checked["availability"],
        faults=bool(record.faults) and not is_stuck,
        by_driver=driver_errors.may_explain_outages,
        spec=record.spec,
    )
    # A workload that is a fixed script blocks its few clients on purpose, so low availability does
    # not weaken its result. Nothing weakens a proof.
    if low_availability and not isinstance(workload, Scripted) and not has_proven_violation:
        caveats.append(low_availability)
    caveats += workload.notes()
    caveats += wording_of(record.spec).check_caveats(checked)
    return caveats


def related_guarantees(
    guarantees: Mapping[str, Promise], results: Results, recorded: Recorded
) -> list[str]:
    """Return the target's guarantees that put a failed or inconclusive run in context."""
    if results.valid is True:
        return []
    related = _faults_of_worst_violation(results, recorded)
    kinds: dict[Promise, list[str]] = {}
    for kind, guarantee in guarantees.items():
        is_related = kind in related if results.valid is False else not guarantee.binds
        if is_related:
            kinds.setdefault(guarantee, []).append(kind)
    return [
        f"Under {join_with_and(names)} faults{'' if each.binds else ', nothing is guaranteed'}: "
        f"{each.says}"
        for each, names in kinds.items()
    ]


def _faults_of_worst_violation(results: Results, recorded: Recorded) -> set[str]:
    """Return the kinds of fault during the counterexample or, if there are none, before it."""
    if not results.violations:
        return set()
    first = results.violations[0]
    begin, end = first.start_ns or 0, first.end_ns or recorded.ended_at
    before = Faults.of(recorded).injected().possibly_active(0, end)
    return (before.possibly_active(begin, end) or before).names()


def _omissions(recorded: Recorded, record: RunRecord) -> list[str]:
    """Return the warnings about missing commands. The workload's reads may replace a probe."""
    compared = [event.what for event in recorded.events.of(ReplicasCompared)]
    if not compared or any(each.error or not each.replicas for each in compared):
        return record.omissions
    missing = {
        command: [use for use in uses if use != REPLICA_COMPARISON]
        for command, uses in record.target.missing.items()
    }
    return replace(record, target=replace(record.target, missing=missing)).omissions


def _excluded_nodes(recorded: Recorded) -> Iterator[str]:
    """Yield warnings about the nodes that the final checks left out."""
    if absent := absent_nodes(recorded):
        yield (
            f"the final checks do not cover {join_with_and(absent)}, where no synchronized "
            "replica replied at the end of the run"
        )
    compared = recorded.events.of(ReplicasCompared)
    if gone := [node for event in compared for node in event.what.gone if node not in absent]:
        were = "they were" if gone[1:] else "it was"
        yield (
            f"the verdict does not cover {join_with_and(gone)}: {were} replaced as primary and "
            "could not be reached afterwards"
        )


def run_caveats(recorded: Recorded, record: RunRecord, bug_hits: int | None) -> Iterator[str]:
    """Yield the caveats to print with the verdict. `bug_hits` counts the triggers of `--bug`."""
    spec = record.spec
    own = wording_of(spec).caveats(recorded)
    if record.target.stand_in:
        yield record.target.stand_in
    yield from _omissions(recorded, record)
    if record.deployment is not None:
        yield from record.deployment.warnings
    yield from record.environment.caveats
    errors = recorded.table.errors(lambda error: CRASHED in error)
    if crashes := [error[error.index(CRASHED) :] for error in errors]:
        yield f"the outcome of {format_count(len(crashes), 'operation')} is unknown: {crashes[0]}"
    yield from _excluded_nodes(recorded)
    for each in Faults.of(recorded):
        if replied := each.effect.get(REPLIED):
            yield (
                f"the {each.fault} fault at {each.began / 1e9:.1f} s had no effect: "
                f"{describe_fault_effect({REPLIED: replied})}"
            )
    yield from own.of_faults
    yield from idle_steps(recorded, record)
    yield from missed_overlaps(recorded, record)
    for name, facts in record.asked.facts.items() if record.asked else ():
        if facts.tag_error:
            yield f"the tags of the fault {name} were ignored: {facts.tag_error}"
    yield from own.of_history
    if spec.clients == "stubborn":
        yield (
            "half of the clients ignored failovers and kept using their primary until it returned "
            "an error or timed out (--clients stubborn)"
        )
    if overload := Stalls(recorded).overload():
        yield f"{overload}, so the run tested less; give it more CPU, or {remedies.less_load(spec)}"
    random_rate = spec.world is not None and "rate" in spec.world.drawn
    if spec.rate not in (0, Spec().rate) and not random_rate:  # a workload may lower the default
        slower = rate_warning(recorded, spec.rate)
        if slower is not None:
            yield slower
    if spec.bug is not None:
        times = "an unknown number of times" if bug_hits is None else format_count(bug_hits, "time")
        yield f"the bug {spec.bug} was enabled deliberately with --bug and was triggered {times}"
    if record.no_room:
        yield (
            f"a run of {spec.time_limit_s:g} s is too short to inject "
            f"{', '.join(record.no_room)}: {remedies.run_longer(spec)} or decrease --interval"
        )
    if record.volatile is not None:
        yield record.volatile
    yield from record.target.warnings
    if record.faults:
        yield from (each.warning for each in record.target.settings if each.warning)
    if spec.beyond_tolerance:
        yield (
            "the injected faults may have affected more nodes than the target is designed to "
            "tolerate"
        )
