"""Finds out whether a mistake in recording or in the options explains a violation in a file.

The history is checked again with other types of values (`"4"` as 4, `b'v1'` as `v1`, `""` as nil),
and with other initial values. These readings are inferred from the counterexample, so no reader can
record them. If one of them removes every violation, the verdict is unknown. Runs are exempt,
because their keys start empty and their workloads validate the type of every reply.
"""

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.checkers.budget import BudgetExceeded, Meter, enforce_limits
from harness.checkers.history_files import assumed_values
from harness.checkers.history_files.assumed_values import (
    as_numbers,
    as_text,
    is_numeric_string,
    is_printed_bytes,
)
from harness.checkers.history_files.initial_values import apparent_initial_values
from harness.checkers.history_files.loading import HistoryUnderCheck
from harness.checkers.history_files.named_models import MODEL_ERRORS, takes_initial
from harness.checkers.model_names import ALL_MODELS, LOG_MODELS, WEAK_MODELS
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import Witness, has_unwritten_value, witnesses
from harness.errors import HistoryError, UsageError
from harness.formats import export_marks
from harness.formats.layout import AlternativeMapping, Assumption, FieldOptions, assuming
from harness.formats.lazy_history import LazyEventHistory
from harness.history.columns import freeze
from harness.history.operations import Op, Pair
from harness.history.schema.reasons import Reason
from harness.wording.sentences import MAX_VALUE_CHARS, format_value

MAX_OPERATIONS: Final = 10_000  # a reading is first tried on this many operations
TYPE_SAMPLE: Final = 100  # the operations that show which types a long history has
MAX_SECONDS: Final = 5.0  # for each of those trials
UNVERIFIED_HINT: Final = "if that value is the initial value, pass it as --initial"
_ERRORS: Final = (UsageError, HistoryError, RecursionError, MemoryError, *MODEL_ERRORS)

ModelCheck = Callable[[HistoryUnderCheck, str, Meter], Verdict]


class _Cause(NamedTuple):
    """A reading that may explain a violation.

    Attributes:
        reading: Its reason is a clause that follows `if`, and states the remedy.
        pairs: The operations in that reading.
        is_open: False if the user or the format has ruled the reading out, so that it is a hint.
    """

    reading: AlternativeMapping
    pairs: Sequence[Pair]
    is_open: bool


def with_likely_cause(subject: HistoryUnderCheck, verdict: Verdict, check: ModelCheck) -> Verdict:
    """Name the reading that removes a counterexample. The verdict is unknown if none remains."""
    witness = next(iter(witnesses(verdict.evidence)), None)
    is_log = witness is None and subject.how.model in LOG_MODELS and not subject.ours
    if not is_log and (witness is None or not witness.operations):
        return verdict
    model = next(iter(verdict.evidence.get("models", ())), subject.how.model)

    def recheck(other: HistoryUnderCheck, seconds: float | None) -> Verdict:
        # For example, the model accepts no initial value.
        with suppress(BudgetExceeded), enforce_limits(seconds, subject.bytes) as meter:
            try:
                return check(other, model, meter)
            except _ERRORS:
                return verdict
        return Verdict(valid=UNKNOWN, why="", reasons=(Reason.BUDGET,))

    clause, is_doubtful = "", False
    with suppress(*_ERRORS):
        if witness is None:  # a log's findings do not list their operations
            first = subject.pairs[:MAX_OPERATIONS]
            if any(map(is_printed_bytes, _scalars([pair.value for pair in first]))):
                shown = {pair.invoke.index for pair in first}
                clause, is_doubtful = _try_causes(subject, subject.pairs[:], shown, recheck)
        elif (pairs := _relevant_pairs(subject, verdict, witness)) is not None:
            clause, is_doubtful = _try_causes(subject, pairs, {*witness.operations}, recheck)
        elif subject.initial is None and has_unwritten_value(verdict.evidence):
            clause = "" if witness.later else UNVERIFIED_HINT
    if is_doubtful:
        why = f"not decided: {verdict.why}; {clause}"
        evidence = {"likely_cause": clause}
        return Verdict(
            valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.INSUFFICIENT_EVIDENCE,)
        )
    if not clause:
        return verdict
    evidence = {**verdict.evidence, "likely_cause": clause}
    return replace(verdict, why=f"{verdict.why}; {clause}", evidence=evidence)


def _relevant_pairs(
    subject: HistoryUnderCheck, verdict: Verdict, witness: Witness
) -> Sequence[Pair] | None:
    """Return the operations up to a counterexample; None if decoding them cannot pay off."""
    # These formats have one type of values and no times, so only an unwritten value has a cause.
    if _is_plain_transaction_format(subject) and not has_unwritten_value(verdict.evidence):
        return None
    pairs = subject.pairs
    if max(witness.operations) <= pairs[min(len(pairs), MAX_OPERATIONS) - 1].invoke.index:
        # Every cause other than an initial value converts strings.
        lacks_strings = isinstance(pairs, LazyEventHistory) and not pairs.text.has_strings(
            MAX_OPERATIONS
        )
        return () if lacks_strings and not _may_take_initial(subject) else pairs[:MAX_OPERATIONS]
    if subject.ours:
        return None
    shown = subject.pairs_at(witness.operations)
    values = [subject.how.initial, *(pair.value for pair in (*shown, *pairs[:TYPE_SAMPLE]))]
    if any(each == "" or is_printed_bytes(each) for each in _scalars(values)):
        return pairs[:]
    # A string among numbers, or the reverse, matches no write. Nor does an initial value.
    if not has_unwritten_value(verdict.evidence):
        return None
    if _numeric_string_among_numbers(values) is None and _follows_a_write(subject, shown):
        return None
    return pairs[:]


def _follows_a_write(subject: HistoryUnderCheck, shown: Sequence[Pair]) -> bool:
    """Return whether the registers in a late counterexample were overwritten at the start."""
    if subject.how.model in WEAK_MODELS or "write" not in subject.names:
        return False  # a weak model may allow a stale read of the initial value
    keyed = subject.keyed
    unwritten = {freeze(pair.value[0]) if keyed else None for pair in shown}
    for pair in islice(subject.pairs, MAX_OPERATIONS):
        if pair.type == "ok" and pair.invoke.f == "write":
            unwritten.discard(freeze(pair.value[0]) if keyed else None)
            if not unwritten:
                return True
    return False


def _try_causes(
    subject: HistoryUnderCheck,
    pairs: Sequence[Pair],
    shown: set[int],
    recheck: Callable[[HistoryUnderCheck, float | None], Verdict],
) -> tuple[str, bool]:
    """Return a clause about the best cause, and whether that cause leaves the verdict in doubt.

    A cause that explains everything is better than one that explains only `shown`.
    """
    seconds, partial = min(MAX_SECONDS, subject.how.seconds or MAX_SECONDS), ""

    def variant(cause: _Cause, pairs: Sequence[Pair]) -> HistoryUnderCheck:
        options = subject.how.options + cause.reading.options
        return subject.variant(pairs, options=options, **dict(cause.reading.settings))

    def removes_counterexample(cause: _Cause) -> bool:
        start = variant(cause, _up_to_counterexample(subject, cause.pairs, shown))
        found = recheck(start, seconds)
        if found.valid == UNKNOWN and not cause.reading.settings:
            # Otherwise the conversion has merged distinct keys or values, which explains nothing.
            return not {Reason.BUDGET, Reason.NO_WRITE_SEEN}.isdisjoint(found.reasons)
        return found.valid is not False

    if len(pairs) < len(subject.pairs):
        if not any(map(removes_counterexample, _causes(subject, pairs))):
            return "", False
        pairs = subject.pairs[:]  # later keys may have initial values too
    for cause in _causes(subject, pairs):
        condition = cause.reading.reason
        whole = recheck(variant(cause, cause.pairs), subject.how.seconds)
        if whole.valid is True or Reason.NO_WRITE_SEEN in whole.reasons:
            finding = "the history is valid" if whole.valid is True else "no violation remains"
            return f"{finding} if {condition}", cause.is_open
        if removes_counterexample(cause):
            if whole.valid == UNKNOWN:
                return f"this counterexample disappears if {condition}", cause.is_open
            partial = partial or (
                f"this counterexample, although not every violation, disappears if {condition}"
            )
    return partial, False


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


def _causes(subject: HistoryUnderCheck, pairs: Sequence[Pair]) -> Iterator[_Cause]:
    """Yield the plausible causes. Types come first: `"4"` also looks like an initial value."""
    example = next(filter(is_printed_bytes, _scalars([p.value for p in pairs])), None)
    if example is not None and not subject.ours:
        condition = f"values such as {format_value(example)} are read as text"
        remedy = "decode bytes before recording them"
        yield from _respelled(subject, _converted(pairs, as_text), condition, remedy, _plain_causes)
    yield from _plain_causes(subject, pairs)


def _plain_causes(subject: HistoryUnderCheck, pairs: Sequence[Pair]) -> Iterator[_Cause]:
    """Yield the causes other than printed bytes."""
    # An option can state that "" is the initial value, so that cause is better while it is open.
    prefers_options = not _knows_initial_values(subject)
    if prefers_options:
        yield from _causes_with_options(subject, pairs)
    observed = [p.value for p in pairs if p.invoke.f not in ("write", "put", "append", "add")]
    if not subject.ours and subject.how.model != "text" and "" in _scalars(observed):
        accumulates = not assumed_values.ACCUMULATING.isdisjoint(subject.names)
        empty = (
            assumed_values.empty_value(pairs, keyed=subject.is_known_keyed) if accumulates else None
        )
        absent = _converted(pairs, lambda value: assumed_values.as_absent(value, empty))
        condition, remedy = "an empty string stands for an absent key", "record null for such a key"
        yield from _respelled(subject, absent, condition, remedy, _causes_with_options)
    if not prefers_options:
        yield from _causes_with_options(subject, pairs)


def _respelled(
    subject: HistoryUnderCheck,
    pairs: Sequence[Pair],
    condition: str,
    remedy: str,
    further: Callable[[HistoryUnderCheck, Sequence[Pair]], Iterator[_Cause]],
) -> Iterator[_Cause]:
    """Yield a cause that only the recorder can remove, alone and with each `further` cause."""
    is_open = not subject.how.options.assumes(Assumption.EXACT_TYPES)
    remedy += ", or pass --assume exact-types if the types must match" if is_open else ""
    yield _Cause(AlternativeMapping(FieldOptions(), f"{condition}: {remedy}"), pairs, is_open)
    for each in further(subject, pairs):
        reason = f"{condition} ({remedy}), and {each.reading.reason}"
        yield _Cause(replace(each.reading, reason=reason), each.pairs, is_open and each.is_open)


def _causes_with_options(subject: HistoryUnderCheck, pairs: Sequence[Pair]) -> Iterator[_Cause]:
    """Yield the causes that the user can confirm with an option."""
    values = [subject.how.initial, *(p.value for p in pairs)]
    if (example := _numeric_string_among_numbers(values)) is not None:
        numbers = _converted(pairs, as_numbers)
        is_open = not subject.ours and not subject.how.options.assumes(Assumption.EXACT_TYPES)
        condition = f"strings such as {format_value(example)} are read as numbers"
        remedy = ": pass --assume numeric-strings"
        remedy += ", or --assume exact-types if the types must match" if is_open else ""
        options = assuming(Assumption.NUMERIC_STRINGS)
        yield _Cause(AlternativeMapping(options, condition + remedy), numbers, is_open)
        # If no number equals a string, the strings are probably intended.
        scalars = [*_scalars(values)]
        if {as_numbers(s) for s in scalars if is_numeric_string(s)} & {*scalars}:
            for each in _other_initial_values(subject, numbers):
                reason = f"{condition} (--assume numeric-strings), and {each.reading.reason}"
                reading = replace(each.reading, options=options, reason=reason)
                yield _Cause(reading, numbers, is_open and each.is_open)
    yield from _other_initial_values(subject, pairs)


def _numeric_string_among_numbers(values: Sequence[Any]) -> str | None:
    scalars = [*_scalars(values)]
    has_numbers = any(type(each) in (int, float) for each in scalars)
    return next(filter(is_numeric_string, scalars), None) if has_numbers else None


def _other_initial_values(subject: HistoryUnderCheck, pairs: Sequence[Pair]) -> Iterator[_Cause]:
    if not _may_take_initial(subject):
        return
    values, listed = apparent_initial_values(subject, pairs), subject.how.initial_per_key or {}
    is_open = not _knows_initial_values(subject)

    def cause(condition: str, name: str, value: Any) -> _Cause:
        reason = f"{condition}: pass {_option(name.replace('_', '-'), value)}"
        reason += ", or --initial null if every key started empty" if is_open else ""
        reading = AlternativeMapping(FieldOptions(), reason, settings=((name, value),))
        return _Cause(reading, pairs, is_open)

    if subject.how.model in WEAK_MODELS or subject.has_transactions:
        # These checkers require lists to start empty.
        has_lists = any(isinstance(value, list) for value in values.values())
        values = {} if has_lists and _appends(pairs) else values
    if len({freeze(value) for value in values.values()}) == 1 and not listed:
        value = next(iter(values.values()))
        yield cause(f"the initial value is {format_value(value)}", "initial", value)
    if values and None not in values:
        yield cause("keys have their own initial values", "initial_per_key", {**listed, **values})


def _may_take_initial(subject: HistoryUnderCheck) -> bool:
    model = subject.how.model
    return model in (ALL_MODELS, *WEAK_MODELS) or takes_initial(model)


def _appends(pairs: Sequence[Pair]) -> bool:
    return any(p.invoke.f == "append" or "append" in _scalars([p.invoke.value]) for p in pairs)


def _knows_initial_values(subject: HistoryUnderCheck) -> bool:
    """Return whether the user states the initial values, or the format defines them."""
    how = subject.how
    is_stated = how.is_initial_known or subject.initial is not None
    is_run = subject.ours or export_marks.STARTS_EMPTY in subject.marks
    return is_stated or is_run or _is_plain_transaction_format(subject)


def _is_plain_transaction_format(subject: HistoryUnderCheck) -> bool:
    """Return whether the file has the format of AWDIT, Plume or dbcop."""
    return not (subject.form.source or subject.form.timed)


def _option(name: str, value: Any) -> str:
    argument = shlex.quote(msgspec.json.encode(value).decode())
    return f"--{name} {argument}" if len(argument) <= MAX_VALUE_CHARS else f"--{name}"


def _scalars(values: Any) -> Iterator[Any]:
    for value in values.values() if isinstance(values, dict) else values:
        if isinstance(value, list | dict):
            yield from _scalars(value)
        else:
            yield value


def _converted(pairs: Sequence[Pair], convert: Callable[[Any], Any]) -> list[Pair]:
    def converted(op: Op) -> Op:
        return replace(op, value=convert(op.value))

    return [Pair(converted(p.invoke), p.done and converted(p.done)) for p in pairs]
