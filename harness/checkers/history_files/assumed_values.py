"""Applies the assumptions that change the values of a history, whichever reader parsed it."""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import Any, Final

from harness.checkers.history_files.sufficient_data import without_key
from harness.formats.field_names import READS
from harness.formats.history_builder import index_operations
from harness.formats.layout import Assumption, FieldOptions
from harness.history.columns import freeze
from harness.history.operations import History, Pair

ASSUMPTIONS: Final = (
    Assumption.NUMERIC_STRINGS,
    Assumption.NIL_AFTER_WRITES,
    Assumption.NIL_IS_EMPTY,
)
ACCUMULATING: Final = frozenset({"add", "append"})  # the updates of counters and collections
_NUMBER: Final = re.compile(r"[-+]?\d{1,40}(\.\d{1,40})?")


def apply(history: History, options: FieldOptions, *, keyed: bool) -> History:
    """Return a history under the assumptions in `options`. Its events are changed in place."""
    if options.assumes(Assumption.NUMERIC_STRINGS):
        for op in history:
            op.value = as_numbers(op.value)
    if options.assumes(Assumption.NIL_AFTER_WRITES):
        history = _without_early_nil_reads(history, keyed=keyed)
    if options.assumes(Assumption.NIL_IS_EMPTY):
        _replace_nil_with_empty(history, keyed=keyed)
    return history


def is_nil_read(pair: Pair, *, keyed: bool) -> bool:
    is_read = pair.type == "ok" and pair.invoke.f == "read"
    return is_read and without_key(pair.value, keyed=keyed) is None


def is_numeric_string(value: Any) -> bool:
    return isinstance(value, str) and _NUMBER.fullmatch(value) is not None


def as_numbers(value: Any) -> Any:
    """Return a value with each numeric string in it replaced with its number."""
    if isinstance(value, list):
        return [as_numbers(each) for each in value]
    if isinstance(value, dict):
        return {name: as_numbers(each) for name, each in value.items()}
    if is_numeric_string(value):
        return float(value) if "." in value else int(value)
    return value


def _without_early_nil_reads(history: History, *, keyed: bool) -> History:
    """Drop each read of nil that began before any write to its key was acknowledged."""
    pairs = history.pairs()
    acknowledged: dict[Hashable, int] = {}
    for pair in pairs:
        if pair.type == "ok" and pair.invoke.f not in READS:
            key, end = freeze(_key(pair, keyed)), pair.outcome.index
            acknowledged[key] = min(end, acknowledged.get(key, end))
    early: set[int] = set()
    for pair in pairs:
        if is_nil_read(pair, keyed=keyed):
            start = pair.invoke.index
            if start <= acknowledged.get(freeze(_key(pair, keyed)), start):
                early |= {start, pair.outcome.index}
            else:
                _set_result(pair, None, keyed)  # the completion may lack the key
    return index_operations([None if op.index in early else op for op in history], timed=True)


def _replace_nil_with_empty(history: History, *, keyed: bool) -> None:
    """Replace the result nil with 0 or [], depending on what the other reads returned."""
    reads = [pair for pair in history.pairs() if pair.type == "ok" and pair.invoke.f == "read"]
    types = {type(without_key(pair.value, keyed=keyed)) for pair in reads}
    for pair in reads if types & {list, int, float} else ():
        if is_nil_read(pair, keyed=keyed):
            _set_result(pair, [] if list in types else 0, keyed)


def _key(pair: Pair, keyed: bool) -> Any:
    value = pair.invoke.value if pair.value is None else pair.value
    return value[0] if keyed and type(value) is list and value else None


def _set_result(pair: Pair, result: Any, keyed: bool) -> None:
    pair.outcome.value = [_key(pair, keyed), result] if keyed else result
