"""Words the violations of eventually consistent objects, and makes their counterexamples."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, Final

from harness.checkers.convergence.objects import Call, Violation
from harness.checkers.convergence.sets import members
from harness.checkers.isolation.observed import told
from harness.checkers.witness import Diagnosis, Witness
from harness.history.columns import freeze
from harness.history.moments import are_real
from harness.history.operations import Op
from harness.history.sentences import counted
from harness.history.wording import decimals
from harness.violations import TYPES
from harness.violations.wording import answered_by, at_node, node_of, process_of, render, subject

MAX_SHOWN_ADDS: Final = 20  # of a counter; more are only counted
OUTCOMES: Final = {"ok": "", "fail": ", which failed", "info": ", with unknown outcome"}


def counterexample(violation: Violation, key: Hashable) -> Witness:
    """Return the operations that show a violation, with a sentence. `key`: None without keys."""
    wrong, first, elements = violation.wrong, violation.first, violation.elements
    context = [call for call in violation.context if elements or call.start < wrong.end]
    many = len(context) > MAX_SHOWN_ADDS
    involved = {c.start: c for c in (wrong, first or wrong, *(() if many else context))}
    calls = [involved[start] for start in sorted(involved)]
    clock = _Clock(calls)
    keys = [] if key is None else [key]
    fields: dict[str, Any] = {
        name: clock.phrases(value) if isinstance(value, Call) else value
        for name, value in {**violation.fields, "wrong": wrong, "first": first}.items()
    }
    names = [told(element) for element in elements]
    fields |= {"on": subject("key", keys), "label": "element ", "is_last": True,
               "value": next(iter(names), None), "elements": names}  # fmt: skip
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
    lines = [f"{clock.span(c)}: {process_of(c.pair)} {_action(c, elements)}{OUTCOMES[c.pair.type]}"
             for c in calls]  # fmt: skip
    return Witness(
        operations=[call.start for call in calls],
        sentence=("" if key is None else f"key {key}: ") + render(type.sentence, fields),
        shown=[_as_json(call, elements, stuck=call is wrong) for call in calls],
        words=[f"… {counted(len(context), 'add')} …", *lines] if many else lines,
        key=key,
        # The sum of a counter depends on all adds, so its counterexample is not minimized.
        minimal=bool(elements) or len(calls) == 1,
        diagnosis=diagnosis,
    )


class _Clock:
    """Formats times: as positions in the history if it has no timestamps."""

    def __init__(self, calls: Sequence[Call]) -> None:
        ops = [op for call in calls for op in (call.pair.invoke, call.pair.done) if op is not None]
        self._timed = are_real(ops)
        self._decimals = decimals(op.time for op in ops)

    def _time(self, op: Op | None) -> str:
        if op is None:
            return "never"
        return f"{op.time / 1e9:.{self._decimals}f} s" if self._timed else f"event {op.index}"

    def span(self, call: Call) -> str:
        start = self._time(call.pair.invoke)
        if call.pair.type == "info":
            return f"from {start}"
        return f"{start} to {self._time(call.pair.done)}"

    def phrases(self, call: Call) -> dict[str, str]:
        """Return what the templates of violations use of an operation."""
        pair = call.pair
        return {
            "process": process_of(pair),
            "node": node_of(pair) or "the server",
            "at": at_node(pair),
            "by": answered_by(pair),
            "end": self._time(pair.done),
            "f": pair.invoke.f,
        }


def _action(call: Call, elements: Sequence[Hashable]) -> str:
    if call.pair.invoke.f != "read":
        return f"{'added' if call.ok else 'tried to add'} {told(freeze(call.value))}"
    if not elements:
        return f"read {told(call.value)}"
    returned = members(call)
    details = [_occurrences(element, returned.count(element)) for element in elements]
    return f"read {counted(len(returned), 'element')}, {' and '.join(details)}"


def _occurrences(element: Hashable, times: int) -> str:
    if times > 1:
        return f"with {told(element)} {times} times"
    return f"{'with' if times else 'without'} {told(element)}"


def _as_json(call: Call, elements: Sequence[Hashable], *, stuck: bool) -> dict[str, Any]:
    """Return an operation with the fields that counterexamples to linearizability have."""
    pair, action = call.pair, _action(call, elements)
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
