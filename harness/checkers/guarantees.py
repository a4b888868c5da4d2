"""Limits violations to what the target guarantees under the injected faults.

Under some faults a target guarantees nothing, such as Redis on a disk that ignores fsync. An
anomaly after such a fault is reported as a measurement, and the run's verdict is unknown. A
violation still makes the run invalid if it precedes the first such fault, or if it involves only
nodes that no such fault had reached; see `fault_reach`.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import takewhile

from msgspec import structs

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.checkers.fault_reach import spreads_at
from harness.checkers.findings import findings_of, violation_count
from harness.checkers.replication.divergence import REPLICA_DIVERGED
from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.checkers.witness import witnesses
from harness.history.events import ProcessEnded
from harness.history.fault_timeline import FaultSpan
from harness.history.operations import History
from harness.history.record import Promise, RunRecord
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.violations.checks import CHECKS
from harness.violations.wording import node_of

CLAIM = "promised"


def apply_guarantees(
    claims: Mapping[str, Verdict],
    guarantees: Mapping[str, Promise],
    recorded: Recorded,
    workload_checkers: Mapping[str, Checker],
    requested: Collection[str] = (),
) -> dict[str, Verdict]:
    """Return the verdicts, with failures that the target's guarantees allow only reported.

    Such a failure becomes a measurement, which does not make the run invalid.

    Args:
        claims: The verdicts by check id.
        guarantees: The target's guarantees by fault kind.
        recorded: The history.
        workload_checkers: The checkers to run again on the part of the history that precedes the
            effects of the faults without a guarantee.
        requested: The checks that the user explicitly requires, which are never excused.
    """
    kinds = {kind for kind, guarantee in guarantees.items() if not guarantee.binds}
    injected = Faults.of(recorded).injected().named(*kinds)
    faults = [each for each in injected if each.healed is None or each.confirmed]
    binding = {*requested, *(name for name, check in CHECKS.items() if check.under_any_fault)}
    failed = [n for n, v in claims.items() if v.judged and v.valid is False and n not in binding]
    if not faults or not failed:
        return dict(claims)
    repeatable = [workload_checkers[name] for name in failed if name in workload_checkers]
    before = _prefix(History(recorded.history[: faults[0].index]), recorded)
    # A violation that is already visible before that fault cannot be blamed on the fault.
    if any(checker.check(before).valid is False for checker in repeatable):
        return dict(claims)
    if _spares_a_violation(faults, [claims[name] for name in failed], repeatable, recorded):
        return dict(claims)
    kind = faults[0].fault
    why = (
        f"the target guarantees nothing under {kind} faults ({guarantees[kind].says}), so this "
        f"anomaly does not count as a violation: {failed[0]}: {claims[failed[0]].why}"
    )
    rest = {n: _as_measurement(v) if n in failed else v for n, v in claims.items()}
    return {CLAIM: Verdict(valid=UNKNOWN, why=why, reasons=(Reason.NO_GUARANTEE,)), **rest}


def _prefix(history: History, recorded: Recorded) -> Recorded:
    return Recorded(history, recorded.record, fenced=recorded.fenced)


def _spares_a_violation(
    faults: Sequence[FaultSpan],
    failed: Sequence[Verdict],
    repeatable: Sequence[Checker],
    recorded: Recorded,
) -> bool:
    """Return whether nodes other than the victims show a violation before any fault spread."""
    spread = min(spreads_at(each, recorded) for each in faults)
    confined = [each for each in faults if each.began < spread]
    if not confined:
        return False
    if spread < math.inf:
        earlier = History(takewhile(lambda op: op.time < spread, recorded.history))
        recorded = _prefix(earlier, recorded)
        failed = [checker.check(recorded) for checker in repeatable]
    victims = {node for each in confined for node in each.victims}
    return any(
        nodes and None not in nodes and victims.isdisjoint(nodes)
        for verdict in failed
        if verdict.valid is False
        for nodes in _nodes_of_counterexamples(verdict, recorded)
    )


def _nodes_of_counterexamples(failed: Verdict, recorded: Recorded) -> Iterator[set[str | None]]:
    """Yield the nodes that show each violation in the data; None stands for an unknown node.

    Other violations, such as a wrong topology or a slow recovery, may depend on any node.
    """

    def nodes_at(indices: Iterable[int]) -> set[str | None]:
        return {node_of(recorded.by_index[index]) for index in indices}

    for witness in witnesses(failed.evidence):
        yield nodes_at(witness.operations)
    for finding in findings_of(failed):
        indices = [row.index for row in finding.rows if row.index is not None]
        if indices or finding.id == REPLICA_DIVERGED.id:
            yield nodes_at(indices) | {*finding.nodes}


def _as_measurement(failed: Verdict) -> Verdict:
    excused = exempt(Excuse.UNSUPPORTED_FAULT, "violated", violation_count(failed), ANOMALY)
    return structs.replace(failed, judged=False, exemptions=excused + failed.exemptions)


def applicable_record(record: RunRecord, recorded: Recorded) -> RunRecord:
    """Return a run's metadata without the caveats that do not apply to its history.

    The metadata (`record`) is written before the run, from the planned faults. The guarantee for a
    kind of fault is dropped if that fault was always skipped. The note on missing persistence
    (`volatile`) is dropped if only the user's fault commands could have stopped a server, and no
    server is known to have stopped.
    """
    if record.asked is None:
        return record
    injected = Faults.of(recorded).names()
    under = {kind: guarantee for kind, guarantee in record.asked.under.items() if kind in injected}
    asked = structs.replace(record.asked, under=under)
    record = structs.replace(record, asked=asked)
    stopping = {kind for kind, harmed in asked.harms.items() if "memory" in harmed}
    if stopping and stopping <= record.spec.fault_commands.keys() and not _server_stopped(recorded):
        return structs.replace(record, volatile=None)
    return record


def _server_stopped(recorded: Recorded) -> bool:
    """Return whether a server exited, or a primary returned with a new replication id.

    A server without replication ids counts as restarted if it stopped replying.
    """
    primaries = Primaries.of(recorded)
    was_silent = any(not each.history for each in primaries.silences("primary"))
    return was_silent or any(primaries.new_histories()) or bool(recorded.events.of(ProcessEnded))
