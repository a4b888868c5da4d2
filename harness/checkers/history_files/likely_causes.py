"""Finds out whether a mistake in recording or in the options explains a violation in a file.

The history is checked again with numeric strings as numbers, and with other initial values. The
result only extends the explanation, and never changes the verdict. Runs need no such check, because
their keys start empty and their workloads validate the type of every reply.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.checkers.budget import BudgetExceeded, Meter, enforce_limits
from harness.checkers.history_files.initial_values import apparent_initial_values
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.named_models import MODEL_ERRORS
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import has_unwritten_value, witnesses
from harness.errors import HistoryError, UsageError
from harness.history.columns import freeze
from harness.history.operations import Op, Pair
from harness.history.schema.reasons import Reason
from harness.wording.sentences import MAX_VALUE_CHARS, format_value

MAX_OPERATIONS: Final = 10_000  # only the start of a longer history is checked again
MAX_SECONDS: Final = 5.0  # for all assumptions together
UNVERIFIED_HINT: Final = "if that value is the initial value, pass it as --initial"
_NUMBER: Final = re.compile(r"[-+]?\d{1,40}(\.\d{1,40})?")
_ERRORS: Final = (UsageError, HistoryError, RecursionError, MemoryError, *MODEL_ERRORS)

ModelCheck = Callable[[HistoryUnderCheck, str, Meter], Verdict]


class Assumption(NamedTuple):
    """Another reading of a history.

    Attributes:
        condition: The assumption and its remedy, as a clause that follows `if`.
        options: The fields of `HistoryFileOptions` that differ.
    """

    condition: str
    pairs: Sequence[Pair]
    options: dict[str, Any]


def likely_cause(
    subject: HistoryUnderCheck, model: str, verdict: Verdict, check: ModelCheck
) -> str:
    """Return a clause that names an assumption which removes a counterexample, or ""."""
    witness = next(iter(witnesses(verdict.evidence)), None)
    if witness is None or not witness.operations:
        return ""
    seconds = min(MAX_SECONDS, subject.how.seconds or MAX_SECONDS)
    with suppress(BudgetExceeded, *_ERRORS), enforce_limits(seconds, subject.bytes) as meter:
        last = subject.pairs[min(len(subject.pairs), MAX_OPERATIONS) - 1]
        if max(witness.operations) <= last.invoke.index:
            return _try_assumptions(
                subject, {*witness.operations}, lambda s: check(s, model, meter)
            )
    may_be_initial = subject.initial is None and has_unwritten_value(verdict.evidence)
    return UNVERIFIED_HINT if may_be_initial else ""


def _try_assumptions(
    subject: HistoryUnderCheck, shown: set[int], check: Callable[[HistoryUnderCheck], Verdict]
) -> str:
    """Prefer an assumption that explains everything to one that explains only `shown`."""

    def recheck(pairs: Sequence[Pair], assumption: Assumption) -> Verdict:
        with suppress(*_ERRORS):  # for example, the model accepts no initial value
            return check(subject.variant(pairs, **assumption.options))
        return Verdict(valid=UNKNOWN, why="")

    partial = ""
    for each in _assumptions(subject, subject.pairs[:MAX_OPERATIONS]):
        whole = recheck(each.pairs, each).valid if len(subject.pairs) <= MAX_OPERATIONS else UNKNOWN
        if whole is True:
            return f"the history is valid if {each.condition}"
        start = recheck(_up_to_counterexample(subject, each.pairs, shown), each)
        if not partial and (start.valid is True or Reason.NO_WRITE_SEEN in start.reasons):
            rest = ", although not every violation," if whole is False else ""
            partial = f"this counterexample{rest} disappears if {each.condition}"
    return partial


def _up_to_counterexample(
    subject: HistoryUnderCheck, pairs: Sequence[Pair], shown: set[int]
) -> list[Pair]:
    """Return the history of a counterexample's keys as it was when the counterexample ended."""
    involved = [p for p in pairs if p.invoke.index in shown]
    end = max(p.outcome.index for p in involved)
    if not subject.has_transactions and subject.keyed:
        keys = [p.value[0] for p in involved]
        pairs = [p for p in pairs if p.value and p.value[0] in keys]
    return [p if p.outcome.index <= end else Pair(p.invoke) for p in pairs if p.invoke.index <= end]


def _assumptions(subject: HistoryUnderCheck, pairs: Sequence[Pair]) -> Iterator[Assumption]:
    """Yield the plausible assumptions. Types come first: `"4"` also looks like an initial value."""
    scalars = [*_scalars([subject.how.initial, *(p.value for p in pairs)])]
    example = next(filter(_is_numeric_string, scalars), None)
    if example is not None and any(type(each) in (int, float) for each in scalars):
        numbers = [Pair(_with_numbers(p.invoke), p.done and _with_numbers(p.done)) for p in pairs]
        condition = f"strings such as {format_value(example)} are read as numbers"
        options = {"initial": _as_numbers(subject.how.initial)}
        yield Assumption(f"{condition}: record each value with one type", numbers, options)
        # If no number equals a string, the strings are probably intended.
        if {_as_numbers(s) for s in scalars if _is_numeric_string(s)} & {*scalars}:
            for each in _other_initial_values(subject, numbers):
                yield each._replace(condition=f"{condition}, and {each.condition}")
    yield from _other_initial_values(subject, pairs)


def _other_initial_values(
    subject: HistoryUnderCheck, pairs: Sequence[Pair]
) -> Iterator[Assumption]:
    values, listed = apparent_initial_values(subject, pairs), subject.how.initial_per_key or {}
    if len({freeze(value) for value in values.values()}) == 1 and not listed:
        value = next(iter(values.values()))
        condition = f"the initial value is {format_value(value)}: pass {_option('initial', value)}"
        yield Assumption(condition, pairs, {"initial": value})
    if values and None not in values:
        values = {**listed, **values}
        condition = f"keys have their own initial values: pass {_option('initial-per-key', values)}"
        yield Assumption(condition, pairs, {"initial_per_key": values})


def _option(name: str, value: Any) -> str:
    argument = shlex.quote(msgspec.json.encode(value).decode())
    return f"--{name} {argument}" if len(argument) <= MAX_VALUE_CHARS else f"--{name}"


def _scalars(values: Any) -> Iterator[Any]:
    for value in values.values() if isinstance(values, dict) else values:
        if isinstance(value, list | dict):
            yield from _scalars(value)
        else:
            yield value


def _is_numeric_string(value: Any) -> bool:
    return isinstance(value, str) and _NUMBER.fullmatch(value) is not None


def _with_numbers(op: Op) -> Op:
    return replace(op, value=_as_numbers(op.value))


def _as_numbers(value: Any) -> Any:
    if isinstance(value, list):
        return [_as_numbers(each) for each in value]
    if isinstance(value, dict):
        return {name: _as_numbers(each) for name, each in value.items()}
    if _is_numeric_string(value):
        return float(value) if "." in value else int(value)
    return value
