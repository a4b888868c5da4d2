"""Runs the native (C++) linearizability algorithms: the zone test and the depth-first search.

The zone algorithm (Gibbons & Korach 1997) decides registers with unique values without a search.
Otherwise, the search (Wing & Gong 1993) repeatedly picks an operation that real time allows next,
applies it to the model, and backtracks if the model rejects it.

For example, `write 1`, `write 2` and `read 1` all overlap on a register. The order `write 1, write
2` leaves the read illegal, but `write 1, read 1, write 2` is legal, so the history is linearizable.
"""

import os
from array import array
from collections.abc import Hashable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, cast

from msgspec.structs import replace

from harness.checkers.linearizability.encoding import DistinctOp, EncodedModel, OutOfMemory
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, KeyOutcome
from harness.checkers.linearizability.problem import OperationsByKey, Problem
from harness.history.columns import OPEN
from harness.models.base import (
    Model,
    MonotonicModel,
    Projectable,
    Registers,
    can_revisit_state,
    implements_protocol,
)
from harness.native import _core

_get_ret = attrgetter("ret")


def search(problem: Problem) -> list[KeyOutcome]:
    """Decide whether each key is linearizable, in native code.

    Registers with unique values use the zone algorithm (Gibbons & Korach 1997), which needs no
    search. Other keys use the depth-first search.
    """
    keys, model, budget = problem.keys, problem.model, problem.budget
    if not len(keys):
        return []
    if implements_protocol(model, MonotonicModel) and implements_protocol(model, Projectable):
        keys = OperationsByKey(_merge_unobserved(entries, model) for entries in keys.entries)
    call, ret = keys.times()
    op_numbers = step = reaches = texts = encoded = None
    states = None
    # The native encoding of registers assumes that the initial value is None.
    if implements_protocol(model, Registers) and model.init() is None:
        states = keys.states(cast(Registers, model))
    if states is None:
        op_numbers, distinct = keys.distinct_operations()
        try:
            encoded = EncodedModel(model, distinct, len(call), budget)
        except OutOfMemory:
            return [KeyOutcome(None, "memory", bytes=budget.bytes) for _ in range(len(keys))]
        states = encoded.requires, encoded.installs, encoded.states
        if encoded.needs_step:
            step, texts = encoded.step, encoded.string_tables()
        if implements_protocol(model, MonotonicModel):
            reaches = encoded.reaches
    requires, installs, count = states
    keys.operations, decided = _core.check(
        call,
        ret,
        keys.key_numbers(),
        op_numbers,
        requires,
        installs,
        count,
        can_revisit_state(model),
        step if texts is None else None,
        reaches if texts is None else None,
        texts,
        budget.configurations,
        budget.bytes,
        None if budget.meter is None else budget.meter.over,
        problem.zones,
        problem.orders,
        os.cpu_count() or 1,
    )
    outcomes = [outcome_from_native(*result) for result in decided]
    if encoded is not None and encoded.is_out_of_steps:  # the native code reports this as memory
        outcomes = [replace(o, how="configurations") if o.how == "memory" else o for o in outcomes]
    while len(outcomes) < len(keys):  # the native code omits trailing keys without rows
        outcomes.append(KeyOutcome(True, "nothing to check"))
    return keys.with_key_local_indices(outcomes)


def _merge_unobserved(entries: Sequence[Entry], model: Any) -> Sequence[Entry]:
    """Give the unobserved operations of unknown outcome one shared value per operation name.

    In a collection that only grows, such operations are interchangeable, so the search need not try
    each of them.
    """
    observed = {
        v
        for e in entries
        if e.f in ("read", "contains") or model.forget(e.f, e.value, e.known) != e.value
        for v in model.mentions(e.f, e.value, e.known)
    }
    stand_in: dict[str, Hashable] = {}
    found = []
    for e in entries:
        unseen = not e.known and observed.isdisjoint(model.mentions(e.f, e.value, e.known))
        value = stand_in.setdefault(e.f, e.value) if unseen else e.value
        found.append(e if value is e.value else replace(e, value=value))
    return found


def outcome_from_native(
    valid: int, how: str, rows: list[int], configurations: int, size: int, stuck: int
) -> KeyOutcome:
    """Convert the native result for one key to an `KeyOutcome`."""
    outcome = KeyOutcome(None if valid < 0 else bool(valid), how, configurations, size, stuck=stuck)
    if valid > 0:
        outcome.order = rows
    else:
        outcome.core = rows
    return outcome


class SubsetChecker:
    """Decides subsets of one key's operations, for shrinking, without encoding them again.

    An operation in a subset may have had its completion removed.
    """

    def __init__(self, entries: Sequence[Entry], model: Model) -> None:
        """Encode the entries once, for all later subsets.

        `needs_search(model)` must be true. Raises `OutOfMemory` if the states exceed the default
        budget.
        """
        numbers: dict[DistinctOp, int] = {}
        op_numbers = array(
            "i", [numbers.setdefault((e.f, e.value, e.known), len(numbers)) for e in entries]
        )
        encoded = EncodedModel(model, list(numbers), len(entries), Budget())
        texts = encoded.string_tables() if encoded.needs_step else None
        # Shrinking changes the values of operations only if the model allows removing a value from
        # a history (`Projectable`). For other models, the position of the invocation identifies an
        # operation.
        names = ("call", "f", "value") if implements_protocol(model, Projectable) else ("call",)
        self._identity = attrgetter(*names)
        self._rows = {identity: i for i, identity in enumerate(map(self._identity, entries))}
        self._identities_are_unique = len(self._rows) == len(entries)
        self._native = _core.Few(
            array("q", [e.call for e in entries]),
            array("q", [e.ret for e in entries]),
            op_numbers,
            encoded.requires,
            encoded.installs,
            encoded.states,
            can_revisit_state(model),
            encoded.step if encoded.needs_step and texts is None else None,
            encoded.reaches
            if texts is None and implements_protocol(model, MonotonicModel)
            else None,
            texts,
        )

    def decide(self, subset: Sequence[Entry], budget: Budget) -> tuple[bool | None, int] | None:
        """Return (whether the subset is linearizable, number of configurations visited).

        Returns None if the subset cannot be matched to the encoded entries, for example because
        shrinking changed a value.
        """
        rows = array("i", map(self._rows.get, map(self._identity, subset), repeat(-1)))
        if -1 in rows or not subset or not self._identities_are_unique:
            return None
        is_open = bytes(map(OPEN.__eq__, map(_get_ret, subset)))
        valid, configurations = self._native.check(
            rows, memoryview(is_open), budget.configurations, budget.bytes
        )
        return (None if valid < 0 else bool(valid)), configurations
