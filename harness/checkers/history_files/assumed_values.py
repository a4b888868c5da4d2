"""Applies the assumptions that change the values of a history, whichever reader parsed it."""

import ast
import re
import warnings
from collections.abc import Hashable, Sequence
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
    Assumption.KEYS_EXPIRE,
    Assumption.SETS_ARE_UNORDERED,
)
ACCUMULATING: Final = frozenset({"add", "append"})  # the updates of counters and collections
_NUMBER: Final = re.compile(r"[-+]?\d{1,40}(\.\d{1,40})?")
_PRINTED_BYTES: Final = re.compile(r"""b(['"]).*\1|[\[{]b['"].*['"][\]}]""")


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


def is_printed_bytes(value: Any) -> bool:
    """Return whether a value is how Python prints bytes, such as b'v1', or a list of them."""
    return isinstance(value, str) and _PRINTED_BYTES.fullmatch(value) is not None


def as_text(value: Any) -> Any:
    """Return a value with the printed bytes in it, such as b'v1', replaced with their text."""
    if isinstance(value, list):
        return [as_text(each) for each in value]
    if isinstance(value, dict):
        return {as_text(name): as_text(each) for name, each in value.items()}
    if not is_printed_bytes(value):
        return value
    try:
        with warnings.catch_warnings(action="ignore"):  # about unknown escapes
            found = ast.literal_eval(value if value[0] == "b" else f"[{value[1:-1]}]")
        return [each.decode() for each in found] if type(found) is list else found.decode()
    except SyntaxError, ValueError, TypeError, AttributeError:
        return value


def as_absent(value: Any, absent: Any) -> Any:
    """Return a value with each empty string in it replaced with `absent`."""
    if isinstance(value, list):
        return [as_absent(each, absent) for each in value]
    return absent if value == "" else value


def empty_value(pairs: Sequence[Pair], *, keyed: bool) -> Any:
    """Return [] if reads returned collections, 0 if they returned numbers, and otherwise None."""
    reads = (pair for pair in pairs if pair.type == "ok" and pair.invoke.f == "read")
    types = {type(without_key(pair.value, keyed=keyed)) for pair in reads}
    return [] if list in types else 0 if types & {int, float} else None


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
    pairs = history.pairs()
    empty = empty_value(pairs, keyed=keyed)
    for pair in () if empty is None else pairs:
        if is_nil_read(pair, keyed=keyed):
            _set_result(pair, empty, keyed)


def _key(pair: Pair, keyed: bool) -> Any:
    value = pair.invoke.value if pair.value is None else pair.value
    return value[0] if keyed and type(value) is list and value else None


def _set_result(pair: Pair, result: Any, keyed: bool) -> None:
    pair.outcome.value = [_key(pair, keyed), result] if keyed else result
