"""The witness of a violation: the fewest operations that show it, their longest linearizable
prefixes, and an explanation."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from harness.checkers.linearizability import dependencies
from harness.checkers.linearizability.actions import (
    action_text,
    shown_value,
)
from harness.checkers.linearizability.diagnosis import Diagnoser, Explanation, prefix_words
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_history import KeyHistory
from harness.checkers.linearizability.prefixes import Prefix, longest_prefixes
from harness.checkers.linearizability.shrink import Core, shrunk
from harness.checkers.witness import Order, Witness
from harness.history.columns import OPEN
from harness.models.base import Model
from harness.models.transactions import Transactions


class Explained(NamedTuple):
    """A witness, and how hard it is to understand: of several, the least are shown."""

    effort: tuple[int, bool, int, int]
    witness: Witness


def _explained(
    entries: Sequence[Entry], stuck: Entry, prefixes: Sequence[Prefix] = (), **said: Any
) -> Explained:
    """`entries`: have their pairs. `stuck`: the completed one invoked last."""
    read_at = {
        e.pair.done.node
        for e in entries
        if e.f == "read" and e.pair is not None and e.pair.done is not None
    }
    span = stuck.call - entries[0].call
    witness = Witness(
        operations=[_index(e) for e in entries],
        orders=[
            Order(
                order=[_index(e) for e in p.order],
                leaves=p.leaves,
                next=[{"index": _index(e), "why": why} for e, why in p.rejected],
                words=prefix_words(p),
                states=p.states,
            )
            for p in prefixes
        ],
        shown=[_as_json(e, e is stuck) for e in entries],
        **said,
    )
    return Explained((-len(read_at), stuck.value is None, len(entries), span), witness)


def _as_json(e: Entry, stuck: bool) -> dict[str, Any]:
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


def _index(e: Entry) -> int:
    return e.pair.invoke.index if e.pair is not None else e.call


def witness_of(core: Core, model: Model, key: Hashable, history: KeyHistory) -> Explained:
    """Return the witness of a core whose entries have their pairs. See `Diagnoser`."""
    returned = [e for e in core.entries if e.ret != OPEN]
    stuck = max(returned or core.entries, key=lambda e: e.call)
    diagnosis, sentence = Diagnoser(core, key, history).diagnose(stuck)
    return _explained(
        core.entries,
        stuck,
        longest_prefixes(core, model),
        key=key,
        sentence=sentence,
        diagnosis=diagnosis,
        words=Explanation(core).lines(),
        later=core.initial is not None,
        minimal=core.minimal,
    )


def witness_of_transactions(
    entries: Sequence[Entry], model: Transactions, key: Hashable, history: KeyHistory
) -> Explained:
    """Return the witness of transactions whose dependencies contradict each other, as they were
    recorded. `entries`: all of one partition, with their pairs."""
    few, judged = dependencies.contradicting(entries, model)
    outcome = dependencies.decided(few, model)
    if outcome is not None and outcome.valid is False:
        minimal = len(shrunk(few, model, outcome).entries) == len(few)
    else:  # others show the order of versions in which these contradict each other
        whole = dependencies.decided(entries, model)
        core = [] if whole is None else shrunk(entries, model, whole).entries
        calls = {e.call for e in (*few, *core)}
        few, minimal = [e for e in entries if e.call in calls], False
    shown = Core(few, None, minimal)
    last = max(few, key=lambda e: e.call)
    # A missing value says more than the name of the cycle that it leads to.
    overwritten = [(edge.key, edge.later) for edge in judged.cycle if edge.kind == "rw"]
    diagnoser = Diagnoser(shown, key, history)
    found = None if judged.name == "duplicate-elements" else diagnoser.missing(overwritten)
    if found is None and not judged.name:
        found = diagnoser.unexplained(last)
    return _explained(
        few, last, key=key, sentence=judged.why, words=Explanation(shown).lines(), minimal=minimal,
        edges=judged.cycle, diagnosis=judged.diagnosis if found is None else found[0],
    )  # fmt: skip
