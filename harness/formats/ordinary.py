"""The fast path in Python for Jepsen's histories whose every operation is ordinary.

It gives the same result as `events` and `Assembly`, in a fraction of the time. It gives up on
anything unusual or wrong, so that they handle it and name the line.
"""

from __future__ import annotations

from typing import Any

import msgspec

from harness.formats.answers import WRITING, answer
from harness.formats.assembly import LOCKING, nil_reads_note, numbered, tell_apart
from harness.formats.layout import Layout, Parsed, Reading, Source
from harness.history import Op
from harness.history.operations import OpType
from harness.history.truth import told_apart

_STEPS = frozenset(("r", "w", "append"))
_SPECIAL = frozenset((*LOCKING, "drain"))


class _Line(msgspec.Struct, gc=False):
    type: OpType
    process: int | str
    f: str
    time: int = 0
    value: Any = None
    error: str | None = None


def read_ordinary(source: Source, how: Reading) -> Parsed | None:
    """Return the history of a file with Jepsen's fields; None if an operation is unusual."""
    try:
        lines = msgspec.convert(source.records, list[_Line])
    except msgspec.ValidationError:
        return None
    ops = _operations(lines, how.nil_is_a_value, how.independent)
    if ops is None:
        return None
    dropped = (len(lines) - sum(op is not None for op in ops)) // 2
    history = numbered(ops, bool(lines) and lines[-1].time > 0, dropped=dropped > 0)
    if source.parse is told_apart:
        tell_apart(history)
    return Parsed(history, Layout(notes=nil_reads_note(source.path, dropped)))


def _operations(lines: list[_Line], nil_is_a_value: bool, keyed: bool) -> list[Op | None] | None:
    """Return the events, with None in place of the invocations of ignored reads."""
    began: dict[int | str, int] = {}  # the position of the open operation of each process
    ops: list[Op | None] = []
    last = 0
    for line in lines:
        process, kind, f, value, time = line.process, line.type, line.f, line.value, line.time
        if time < last:
            return None
        last = time
        if kind == "invoke":
            if f in _SPECIAL or process in began or (
                type(process) is str and not process.isidentifier()
            ):  # fmt: skip
                return None
            if keyed and (type(value) is not list or len(value) != 2 or value[1] is None):
                if f != "read":
                    return None
            elif value is None and f in WRITING:
                return None
            began[process] = len(ops)
        else:
            at = began.pop(process, -1)
            asked = ops[at] if at >= 0 else None
            if asked is None or asked.f != f:
                return None
            given = asked.value
            if kind == "ok":
                if f == "read" and not keyed and type(value) is not list:
                    nothing = value is None and not nil_is_a_value
                elif value is None:
                    nothing = f == "read" and not nil_is_a_value
                    if not nothing and given is not None:
                        return None
                else:
                    nothing = False
                    if (given != value or type(value) is bool) and not _answers(
                        asked, value, keyed
                    ):
                        return None
                    if keyed and f == "read" and not nil_is_a_value:
                        nothing = type(value) is list and len(value) == 2 and value[1] is None
                if nothing:
                    ops[at] = None
                    continue
            elif kind == "info" and f != "read" and value is not None and value != given:
                return None
        ops.append(Op(len(ops), time, kind, process, f, value, line.error))
    return ops


def _answers(asked: Op, value: Any, keyed: bool) -> bool:
    """Return whether a value is an answer to what was asked, as it mostly is."""
    given = asked.value
    try:
        if keyed and asked.f == "read" and type(value[1]) is not list:
            if len(given) == len(value) == 2 and given[0] == value[0]:
                return True
        elif not keyed and value[0][0] in _STEPS and _fit(given, value):
            return True
    except (TypeError, LookupError):
        pass  # other values than those of most histories
    found = answer(asked.f, given, value, keyed=keyed)
    return found.value is value and found.wrong is None and found.differs is None


def _fit(given: list[Any], value: list[Any]) -> bool:
    for step, seen in zip(given, value):  # noqa: B905
        if seen[0] != "r":
            if step != seen:
                return False
        elif step[0] != "r" or step[1] != seen[1]:
            return False
    return len(given) == len(value)
