"""Verdicts and counterexamples for eventually consistent sets, counters and queues."""

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from math import inf
from typing import Any, Final

from harness.checkers.convergence.counters import check_counter
from harness.checkers.convergence.key_history import (
    Call,
    ConvergenceViolation,
    KeyHistory,
    KeyResult,
    unsupported,
)
from harness.checkers.convergence.queues import check_queue
from harness.checkers.convergence.sets import check_set, members
from harness.checkers.convergent_models import MODELS, ConvergentModel
from harness.checkers.ranking import Priority, Ranking
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import Diagnosis, Witness
from harness.errors import UsageError
from harness.history.columns import freeze
from harness.history.operations import Op, Pair
from harness.history.values.timestamps import has_real_timestamps
from harness.models.initial import PerKey, initial_of
from harness.violations import TYPES
from harness.violations.wording import answered_by, at_node, node_of, process_of, render, subject
from harness.wording.details import timestamp_decimals
from harness.wording.names import key_label
from harness.wording.sentences import format_count, format_value, join_with_and

MAX_SHOWN_ADDS: Final = 20  # with more adds, a counter's counterexample shows only their number
OUTCOME_SUFFIXES: Final = {"ok": "", "fail": ", which failed", "info": ", with unknown outcome"}


def _shown_calls(violation: ConvergenceViolation) -> tuple[list[Call], int]:
    """Return the operations that show a violation, and the number of adds that are only counted."""
    wrong = violation.wrong
    context = [c for c in violation.context if violation.elements or c.start < wrong.end]
    is_abbreviated = len(context) > MAX_SHOWN_ADDS
    cited = [each for each in violation.fields.values() if isinstance(each, Call)]
    shown = [wrong, violation.first or wrong, *cited, *(() if is_abbreviated else context)]
    involved = {call.start: call for call in shown}
    return [involved[start] for start in sorted(involved)], len(context) if is_abbreviated else 0


def _priority(violation: ConvergenceViolation, ranking: Ranking) -> Priority:
    calls, _ = _shown_calls(violation)
    extent = ranking.extent([call.pair for call in calls])
    value = next(iter(violation.elements), None)
    return ranking.priority(TYPES[violation.id], extent, value=value)


def counterexample(violation: ConvergenceViolation, key: Hashable) -> Witness:
    """Return the operations that show a violation, with a sentence that explains it.

    `key` is None if the history has no keys.
    """
    wrong, first, elements = violation.wrong, violation.first, violation.elements
    calls, omitted = _shown_calls(violation)
    clock = _TimeFormatter(calls)
    keys = [] if key is None else [key]
    fields: dict[str, Any] = {
        name: clock.template_fields(value) if isinstance(value, Call) else value
        for name, value in {**violation.fields, "wrong": wrong, "first": first}.items()
    }
    fields |= {
        "on": subject("key", keys),
        "label": "element ",
        "is_last": True,
        "value": next(iter(elements), None),
        "elements": elements,
    }
    type = TYPES[violation.id]
    diagnosis = Diagnosis(
        id=type.id,
        keys=keys,
        value=next(iter(elements), None),
        first=None if first is None else first.start,
        wrong=wrong.start,
        was_read=first is not None and first.pair.invoke.f == "read",
        heading=render(type.heading, fields),
        summary=render(type.summary, fields),
    )
    lines = [
        f"{clock.span(c)}: {process_of(c.pair)} "
        f"{_describe_action(c, elements)}{OUTCOME_SUFFIXES[c.pair.type]}"
        for c in calls
    ]
    return Witness(
        operations=[call.start for call in calls],
        sentence=("" if key is None else f"key {key_label(key)}: ") + render(type.sentence, fields),
        shown=[_operation_to_json(call, elements, stuck=call is wrong) for call in calls],
        words=[f"… {format_count(omitted, 'add')} …", *lines] if omitted else lines,
        key=key,
        # The sum of a counter depends on all adds, so its counterexample is not minimized.
        minimal=bool(elements) or len(calls) == 1,
        diagnosis=diagnosis,
    )


class _TimeFormatter:
    """Formats the times of operations, or their positions if the history has no timestamps."""

    def __init__(self, calls: Sequence[Call]) -> None:
        ops = [op for call in calls for op in (call.pair.invoke, call.pair.done) if op is not None]
        self._timed = has_real_timestamps(ops)
        self._decimals = timestamp_decimals(op.time for op in ops)

    def _format_time(self, op: Op | None) -> str:
        if op is None:
            return "never"
        return f"{op.time / 1e9:.{self._decimals}f} s" if self._timed else f"event {op.index}"

    def span(self, call: Call) -> str:
        start = self._format_time(call.pair.invoke)
        if call.pair.type == "info":
            return f"from {start}"
        return f"{start} to {self._format_time(call.pair.done)}"

    def template_fields(self, call: Call) -> dict[str, str]:
        """Return the fields of an operation that the violation templates use."""
        pair = call.pair
        return {
            "process": process_of(pair),
            "node": node_of(pair) or "the server",
            "at": at_node(pair),
            "by": answered_by(pair),
            "end": self._format_time(pair.done),
            "f": pair.invoke.f,
        }


def _describe_action(call: Call, elements: Sequence[Hashable]) -> str:
    if call.pair.invoke.f == "dequeue":
        return f"received {'nothing' if call.value is None else format_value(freeze(call.value))}"
    if call.pair.invoke.f != "read":
        return f"{'added' if call.ok else 'tried to add'} {format_value(freeze(call.value))}"
    if not elements:
        return f"read {format_value(call.value)}"
    returned = members(call)
    details = [_describe_occurrences(element, returned.count(element)) for element in elements]
    return f"read {format_count(len(returned), 'element')}, {' and '.join(details)}"


def _describe_occurrences(element: Hashable, times: int) -> str:
    if times > 1:
        return f"with {format_value(element)} {times} times"
    return f"{'with' if times else 'without'} {format_value(element)}"


def _operation_to_json(call: Call, elements: Sequence[Hashable], *, stuck: bool) -> dict[str, Any]:
    """Return an operation in the JSON format of linearizability counterexamples."""
    pair, action = call.pair, _describe_action(call, elements)
    return {
        "process": pair.invoke.process,
        "f": pair.invoke.f,
        "value": call.value,
        "did": action,
        "label": action,
        "call": pair.invoke.time,
        "ret": pair.done.time if pair.done is not None and call.ok else None,
        "index": call.start,
        "outcome": pair.type,
        "error": None if pair.done is None else pair.done.error,
        "node": node_of(pair),
        "stuck": stuck,
    }


MAX_LISTED_ELEMENTS: Final = 100  # for each type of violation, in the evidence
NO_FINAL_READ_NOTE: Final = (
    "no read is marked as final, so the last read was treated as the final read"
)
# Violations that don't depend on which reads are final.
VIOLATIONS_IN_ANY_READ: Final = frozenset(
    {"element-duplicated", "element-never-added", "failed-add-visible", "counter-out-of-range"}
    | {"element-never-pushed", "failed-push-visible"}
)


def check(
    pairs: Iterable[Pair],
    model: str,
    *,
    final_reads: Collection[int] = frozenset(),
    keyed: bool = False,
    initial: Any = None,
    ranking: Ranking | None = None,
) -> Verdict:
    """Return the verdict on a history for one of MODELS.

    Args:
        pairs: The operations, in the order of invocation.
        final_reads: The invocation indices of the final reads. If there are none, the last read of
            each key is final.
        keyed: Whether values are [key, value].
        initial: The initial value of each counter, or a `PerKey`.
        ranking: Orders the counterexamples. By default, it knows no faults.

    Raises:
        ValueError: The model does not have one of the operations.
        UsageError: The model can't start with `initial`.
    """
    is_counter = MODELS[model].linearizable == "counter"
    option, values = "--initial", [initial]
    if isinstance(initial, PerKey):
        option, values = "--initial-per-key", [initial.default, *initial.values.values()]
    if initial is not None and not is_counter:
        raise UsageError(f"{option}: model {model} does not accept an initial value")
    if any(value is not None and type(value) is not int for value in values):
        raise UsageError(f"{option}: the initial value of model {model} must be an integer")
    operations = list(pairs)
    objects = _operations_by_key(operations, MODELS[model], final_reads, keyed=keyed)
    results = {o.key: _check_key(o, model, initial) for o in objects}
    counts: Counter[str] = Counter()
    for result in results.values():
        counts.update(result.counts)
    evidence: dict[str, Any] = {
        "model": model,
        "operations": len(operations),
        "keys": len(objects),
        "final_reads": sum(len(o.final) for o in objects),
        "final_reads_marked": bool(final_reads),
        **counts,
    }
    if any(result.violations for result in results.values()):
        return _invalid_verdict(results, evidence, ranking or Ranking())
    notes = [] if final_reads or not evidence["final_reads"] else [NO_FINAL_READ_NOTE]
    marked = (p for p in operations if p.invoke.f == "read" and p.invoke.index in final_reads)
    if incomplete := sum(p.type != "ok" for p in marked):
        notes.append(f"{format_count(incomplete, 'read')} marked as final did not complete")
    if undecided := _unknown_reason(results, counts["confirmed"]):
        return Verdict(valid=UNKNOWN, why="; ".join([undecided, *notes]), evidence=evidence)
    if counts["excused"] > counts["confirmed"]:
        why = (
            f"most elements were never delivered, so they may be lost: {_deliveries(counts)}; "
            "complete a dequeue as fail if it removed nothing"
        )
        return Verdict(valid=UNKNOWN, why=why, evidence=evidence)
    if MODELS[model].read == "dequeue":
        return Verdict(valid=True, why=f"{model} holds: {_deliveries(counts)}", evidence=evidence)
    confirmed = format_count(counts["confirmed"], "acknowledged add" if is_counter else "element")
    why = (
        f"{model} holds: {format_count(evidence['final_reads'], 'final read')} "
        f"confirmed {confirmed}"
    )
    if counts["stale_reads"]:
        why += (
            f", after {format_count(counts['stale_reads'], 'stale read')}, which this model allows"
        )
    return Verdict(valid=True, why="; ".join([why, *notes]), evidence=evidence)


def unconverged_keys(pairs: Iterable[Pair], model: str, final_reads: Collection[int]) -> list[Any]:
    """Return the keys that later final reads could still show to have converged."""
    objects = _operations_by_key(pairs, MODELS[model], final_reads, keyed=True)
    results = {o.key: _check_key(o, model, None) for o in objects}
    return [
        key
        for key, result in results.items()
        if result.undecided or any(v.id not in VIOLATIONS_IN_ANY_READ for v in result.violations)
    ]


def _check_key(history: KeyHistory, model: str, initial: Any) -> KeyResult:
    if MODELS[model].linearizable == "counter":
        return check_counter(history, initial_of(initial, history.key) or 0)
    return check_set(history) if MODELS[model].linearizable == "set" else check_queue(history)


def _deliveries(counts: Mapping[str, int]) -> str:
    repeats = format_count(counts["redelivered"], "redelivery", "redeliveries")
    text = f"clients received {format_count(counts['confirmed'], 'element')}, with {repeats}"
    if counts["excused"]:
        text += f"; dequeues with unknown outcome may have removed {counts['excused']:,} more"
    return text


def _operations_by_key(
    pairs: Iterable[Pair], model: ConvergentModel, final_reads: Collection[int], *, keyed: bool
) -> list[KeyHistory]:
    """Group the adds and reads by key. Raises ValueError for an unsupported operation."""
    objects: dict[Hashable, KeyHistory] = {}
    indeterminate: Counter[Hashable] = Counter()
    names = [*model.adds, model.read]
    for pair in pairs:
        is_read = pair.invoke.f == model.read
        if pair.invoke.f not in names:
            if pair.type == "fail":
                continue
            raise unsupported(pair, f"the model has only the operations {join_with_and(names)}")
        if is_read and pair.type != "ok":
            if pair.type == "info" and model.read == "dequeue":
                indeterminate[_key_and_value(pair, pair.value, keyed)[0]] += 1
            continue
        key, value = _key_and_value(pair, pair.value if is_read else pair.invoke.value, keyed)
        if value is None and not is_read:  # some clients log the argument only on completion
            completed = pair.completed_value
            value = None if completed is None else _key_and_value(pair, completed, keyed)[1]
            if value is None and pair.type != "fail":
                raise unsupported(pair, "an add operation must have a value")
        if key not in objects:
            objects[key] = KeyHistory(key, marked=bool(final_reads))
        # An add without an acknowledgement may take effect at any later time.
        end = pair.done.index if pair.done is not None and pair.type == "ok" else inf
        calls = objects[key].reads if is_read else objects[key].adds
        calls.append(Call(pair, value, pair.invoke.index, end))
    for o in objects.values():
        o.indeterminate_reads = indeterminate[o.key]
        o.final = [r for r in o.reads if r.start in final_reads] if o.marked else o.reads[-1:]
    return list(objects.values())


def _key_and_value(pair: Pair, value: Any, keyed: bool) -> tuple[Hashable, Any]:
    if not keyed:
        return None, value
    if not isinstance(value, list) or len(value) != 2:
        raise unsupported(pair, "with --independent, values must be [key, value]")
    return freeze(value[0]), value[1]


def _unknown_reason(results: Mapping[Hashable, KeyResult], confirmed: int) -> str:
    """Return why a history without violations is not known to be valid; empty if it is valid."""
    keys = [key for key, result in results.items() if result.undecided]
    if not keys:
        return (
            ""
            if confirmed
            else "no final read confirms any add operation, so convergence was not tested"
        )
    prefix = "" if keys[0] is None else f"key {key_label(keys[0])}: "
    others = f" ({len(keys)} of {len(results)} keys are undecided)" if keys[1:] else ""
    return prefix + results[keys[0]].undecided + others


def _invalid_verdict(
    results: Mapping[Hashable, KeyResult], evidence: dict[str, Any], ranking: Ranking
) -> Verdict:
    """Return the verdict with the clearest counterexample of each type of violation."""
    by_id: dict[str, list[tuple[Hashable, ConvergenceViolation]]] = {}
    for key, result in results.items():
        for violation in result.violations:
            by_id.setdefault(violation.id, []).append((key, violation))
    clearest = [
        min(found, key=lambda each: _priority(each[1], ranking)) for found in by_id.values()
    ]
    clearest.sort(key=lambda each: _priority(each[1], ranking))
    ids = [violation.id for _, violation in clearest]
    witnesses = [counterexample(violation, key) for key, violation in clearest]
    summary = "; ".join(TYPES[id].counted(len(by_id[id])) for id in ids)
    why = f"{summary}: {witnesses[0].sentence}"
    if not evidence["final_reads_marked"] and not VIOLATIONS_IN_ANY_READ.issuperset(ids):
        why += f"; {NO_FINAL_READ_NOTE}"
    elements = {
        id: [
            v.elements[0] if key is None else [key, v.elements[0]]
            for key, v in by_id[id][:MAX_LISTED_ELEMENTS]
        ]
        for id in ids
        if by_id[id][0][1].elements
    }
    evidence |= {
        "violations_by_id": {id: len(by_id[id]) for id in ids},
        **({"elements": elements} if elements else {}),
        "witnesses": [witness.as_json() for witness in witnesses],
    }
    return Verdict(valid=False, why=why, evidence=evidence)
