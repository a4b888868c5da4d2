"""Compares what an operation returned with what was asked.

Checkers take the value of an answer, so an answer to something else would be judged as if it had
been asked for: a read that was answered as an append looks like an append that nobody could see.
"""

from __future__ import annotations

import reprlib
from typing import Any, Final, NamedTuple

from harness.history.sentences import counted

READING: Final = frozenset(("r", "read"))
_STEPS: Final = frozenset(("r", "w", "append", "read", "write"))
# Operations whose answer has the value that they were given, if it has one value.
WRITING: Final = frozenset(
    ("write", "put", "set", "append", "add", "enqueue", "push", "insert", "cas")
)


class Answer(NamedTuple):
    """`value`: what counts. `wrong`: why it is no answer to what was asked, or None. `differs`: how
    a written value differs, or None."""

    value: Any
    wrong: str | None = None
    differs: str | None = None


def answer(f: str, asked: Any, value: Any, *, keyed: bool = False) -> Answer:
    """Compare the value of a completion that is ok with that of its invocation. `keyed`: both are
    [key, value]. An answer without a value is one to what was asked."""
    if keyed and _is_pair(asked) and _is_pair(value):
        if asked[0] != value[0]:
            return Answer(value, f"key {_told(value[0])} instead of {_told(asked[0])}")
        found = answer(f, asked[1], value[1])
        whole = value if found.value is value[1] else [value[0], found.value]
        return found._replace(value=whole)
    if is_transaction(asked):
        if value is None:
            return Answer([step for step in asked if step[0] not in READING])
        return _steps(asked, value) if type(value) is list else Answer(value)
    same = asked == value and (type(value) is bool) == (type(asked) is bool)
    if f not in WRITING or asked is None or same:
        return Answer(value)
    if value is None or value in ("OK", "ok"):  # Redis acknowledges SET with OK
        return Answer(asked)
    if f == "cas" and type(asked) is list is not type(value):
        return Answer(value, f"{_told(value)} instead of {_told(asked)}")
    if type(value) is list and (type(asked) is not list or len(asked) != len(value)):
        return Answer(value)  # with a result
    return Answer(value, None, f"{_told(value)} instead of {_told(asked)}")


def completed_by(asked: Any, value: Any) -> Any:
    """Return the value of an invocation with its nils filled in from an indeterminate completion.
    What the steps of a transaction read stays unknown."""
    if asked is None:
        return None if value in ("timed-out", "timeout") else value  # old Jepsen tests put it there
    if type(asked) is not list or type(value) is not list or len(asked) != len(value):
        return asked
    if _is_step(asked) and asked[0] in READING:
        return asked
    return [completed_by(one, other) for one, other in zip(asked, value, strict=True)]


def is_transaction(value: Any) -> bool:
    """Return whether a value is a list of steps, such as [r, key, value]."""
    return type(value) is list and len(value) > 0 and all(map(_is_step, value))


def _is_step(step: Any) -> bool:
    return type(step) is list and 2 <= len(step) <= 3 and type(step[0]) is str and step[0] in _STEPS


def _steps(asked: list[Any], value: list[Any]) -> Answer:
    if len(asked) != len(value):
        return Answer(value, f"{counted(len(value), 'step')} instead of {len(asked)}")
    differs = None
    for step, seen in zip(asked, value, strict=True):
        if step == seen:
            continue
        if type(seen) is not list or step[:2] != seen[:2]:
            return Answer(value, f"{_told(seen)} instead of {_told(step)}")
        if step[0] not in READING:
            differs = f"{_told(seen)} instead of {_told(step)}"
    return Answer(value, None, differs)


def _is_pair(value: Any) -> bool:
    return type(value) is list and len(value) == 2


def _told(value: Any) -> str:
    if type(value) is list:
        return "[" + " ".join(map(_told, value[:6])) + (" …]" if len(value) > 6 else "]")
    if value is None or type(value) is bool:
        return {None: "nil", True: "true", False: "false"}[value]
    return value if type(value) is str else reprlib.repr(value)
