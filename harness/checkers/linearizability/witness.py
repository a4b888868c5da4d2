"""Builds a readable counterexample from the minimized operations of a violation.

The counterexample has the operations, their longest linearizable prefixes and an explanation.
"""

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.checkers.linearizability.diagnosis import Diagnoser, Timeline, prefix_text
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_history import KeyHistory
from harness.checkers.linearizability.operation_text import (
    action_text,
    shown_value,
)
from harness.checkers.linearizability.prefixes import Prefix, longest_prefixes
from harness.checkers.linearizability.shrink import Core, shrink_to_core
from harness.checkers.ranking import Priority, Ranking
from harness.checkers.witness import Diagnosis, Order, Witness
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.models.base import Model
from harness.models.transactions import Transactions
from harness.violations import type_of


class RankedWitness(NamedTuple):
    """A counterexample, with the recorded operations from which its sort key is computed."""

    pairs: Sequence[Pair]
    witness: Witness

    def priority(self, ranking: Ranking) -> Priority:
        diagnosis = self.witness.diagnosis
        assert diagnosis is not None
        type = type_of("", diagnosis.id)
        return ranking.priority(type, ranking.extent(self.pairs), value=diagnosis.value)


def _build_witness(
    entries: Sequence[Entry], stuck: Entry, prefixes: Sequence[Prefix] = (), **fields: Any
) -> RankedWitness:
    """Build a counterexample.

    Args:
        entries: The operations to show, each with its recorded invocation and completion (`pair`).
        stuck: The completed operation that was invoked last.
        **fields: Further fields of the `Witness`.
    """
    witness = Witness(
        operations=[_invocation_index(e) for e in entries],
        orders=[
            Order(
                order=[_invocation_index(e) for e in p.order],
                leaves=p.leaves,
                next=[{"index": _invocation_index(e), "why": why} for e, why in p.rejected],
                words=prefix_text(p),
                states=p.states,
            )
            for p in prefixes
        ],
        shown=[_operation_as_json(e, e is stuck) for e in entries],
        **fields,
    )
    return RankedWitness([e.pair for e in entries if e.pair is not None], witness)


def _refined(diagnosis: Diagnosis, recorded: Recorded | None) -> Diagnosis:
    if recorded is None:
        return diagnosis
    from harness.checkers.stale_or_lost import refine_diagnosis  # a file needs no code for runs

    return refine_diagnosis(diagnosis, recorded)[0]


def _operation_as_json(e: Entry, stuck: bool) -> dict[str, Any]:
    assert e.pair is not None
    invoke, done = e.pair.invoke, e.pair.done
    return {
        "process": invoke.process,
        "f": e.f,
        "value": shown_value(e),
        "did": action_text(e),
        "call": invoke.time,
        "ret": done.time if done is not None and done.type == "ok" else None,
        "index": invoke.index,
        "outcome": done.type if done is not None else "info",
        "error": done.error if done is not None else None,
        "node": done.node if done is not None else invoke.node,
        "stuck": stuck,
    }


def _invocation_index(e: Entry) -> int:
    return e.pair.invoke.index if e.pair is not None else e.call


def witness_of(
    core: Core, model: Model, key: Hashable, history: KeyHistory, recorded: Recorded | None = None
) -> RankedWitness:
    """Return the counterexample for a minimized violation.

    Each entry must have its recorded invocation and completion (`pair`). See `check_columns` for
    `recorded`.
    """
    returned = [e for e in core.entries if e.ret != OPEN]
    stuck = max(returned or core.entries, key=lambda e: e.call)
    prefixes = longest_prefixes(core, model)
    diagnosis, sentence, entries = Diagnoser(core, key, history).diagnose(stuck, prefixes)
    return _build_witness(
        entries,
        stuck,
        prefixes,
        key=key,
        sentence=sentence,
        diagnosis=_refined(diagnosis, recorded),
        words=Timeline(replace(core, entries=entries)).lines(),
        later=core.initial is not None,
        minimal=core.minimal,
    )


def witness_of_transactions(
    entries: Sequence[Entry],
    model: Transactions,
    key: Hashable,
    history: KeyHistory,
    recorded: Recorded | None = None,
) -> RankedWitness:
    """Return the counterexample for transactions whose dependencies contradict each other.

    `entries` are all transactions of one key, each with its `pair` set. The counterexample shows
    the transactions as they were recorded.
    """
    from harness.checkers.linearizability import dependencies  # loads the isolation checker

    involved, anomaly = dependencies.find_conflicting_transactions(entries, model)
    outcome = dependencies.decide(involved, model)
    if outcome is not None and outcome.valid is False:
        minimal = len(shrink_to_core(involved, model, outcome).entries) == len(involved)
    else:  # the contradiction depends on a version order that other transactions reveal
        whole = dependencies.decide(entries, model)
        core = [] if whole is None else shrink_to_core(entries, model, whole).entries
        calls = {e.call for e in (*involved, *core)}
        involved, minimal = [e for e in entries if e.call in calls], False
    shown = Core(involved, None, minimal)
    last = max(involved, key=lambda e: e.call)
    # If a read missed a write, report the stale or lost value. That is more informative than the
    # name of the dependency cycle that it causes.
    overwritten = [(edge.key, edge.later) for edge in anomaly.cycle if edge.kind == "rw"]
    diagnoser = Diagnoser(shown, key, history)
    found = (
        None
        if anomaly.name == "duplicate-elements"
        else diagnoser.diagnose_missing_value(overwritten)
    )
    if found is None and not anomaly.name:
        found = diagnoser.generic_diagnosis(last)
    diagnosis = _refined(anomaly.diagnosis if found is None else found.diagnosis, recorded)
    if anomaly.is_stale_read and diagnosis.id == "lost-write":
        anomaly = anomaly._replace(is_lost=True)
    is_violation = anomaly.valid is False
    return _build_witness(
        involved,
        last,
        key=key,
        sentence=anomaly.named_reason(dependencies.STRICT) if is_violation else anomaly.why,
        words=Timeline(shown).lines(),
        minimal=minimal,
        edges=anomaly.cycle,
        diagnosis=diagnosis,
    )
