"""The operations of a picture: what each did, in the few words that a bar has room for."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.accesses import is_transaction
from harness.checkers.linearizability.actions import (
    LOCKS,
    PAST,
    action_text,
    is_command,
    words_text,
)
from harness.checkers.linearizability.entry import Entry
from harness.history.columns import OPEN, freeze
from harness.history.names import client_name
from harness.history.operations import Pair
from harness.history.sentences import counted
from harness.report.drawings.lettering import escape

STEPS_MAX: Final = 4  # of a transaction that are told
WHOLE_MAX: Final = 200  # characters of a value in the details; the table of operations has all
VALUES_MAX: Final = 4  # of a list that are told
DID: Final = {"r": "read", "w": "write"}
PLAIN: Final = frozenset({"write", "put", "get", "append", "add", "set"})
NOTES: Final = {"fail": "failed", "info": "outcome unknown"}


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """An operation of a picture. `index`, `end`: the positions of its invocation and its completion
    in the history, `call`, `ret`: their times in ns; no end if it may take effect at any later
    time. `kind`: read, write, open, or stuck if no order explains it. `lines`: what it did; `at`:
    the node that answered; `ending`: what is to be said of its outcome; `whole`: all that is known
    of it. `values`: what it read and wrote, as texts. `place`: in an order, if it has one.
    `parts`: its lines, if it is there twice: a lock is acquired, and its lease ends."""

    index: int
    end: int | None
    call: int
    ret: int | None
    process: str
    kind: str
    lines: list[str]
    at: str
    ending: str
    whole: str
    values: frozenset[str] = frozenset()
    place: str = ""
    parts: tuple[list[str], ...] = ()

    @property
    def told(self) -> list[str]:
        """What stands in its bar: what it did, after its place."""
        first, *others = self.lines
        return [f"{self.place}. {first}" if self.place else first, *others]

    @property
    def who(self) -> str:
        return f"{client_name(self.process)} {self.at}".rstrip()

    @property
    def notes(self) -> list[str]:
        """What stands below the lines."""
        notes = ", ".join(filter(None, [self.at, self.ending]))
        return [notes] if notes else []


def operation(
    pair: Pair,
    its: Mapping[str, Any] | None = None,
    *,
    stuck: bool = False,
    did: str = "",
    keys: Collection[str] = (),
    keyed: bool = False,
) -> Operation:
    """Return an operation of a history as it is drawn. `its`: what evidence has of it, if that is
    not what was recorded. `did`: what it did, if a claim says so. `keys`: of a transaction, those
    whose steps matter; none: all. `keyed`: its value is [key, value]."""
    invoke, done = pair.invoke, pair.done
    its = its or {"f": invoke.f, "value": pair.value, "outcome": pair.type}
    is_list = isinstance(its["value"], list)
    if its["f"] == "expire" and invoke.f not in LOCKS and is_list and its["value"]:
        did = did or f"{its['value'][0]} may expire"  # by a deadline that a command has set
    if keyed:
        key, value = its["value"]
        did, _, rest = lines_of({**its, "value": value})[0].partition(" ")
        did = f"{did} {key}: {rest}"
    over = done is not None and pair.type != "info"
    node = (done or invoke).node
    at, ending = f"at {node}" if node else "", NOTES.get(pair.type, "")
    error = "" if done is None or done.error is None else f": {done.error}"
    lines = [did or _result(its, invoke.index)] if did or _has_result(its) else lines_of(its, keys)
    kind = "stuck" if stuck else "open" if not over else "read" if reads(its) else "write"
    told = f"{client_name(invoke.process)} {at}: {', '.join([*lines, ending])}{error}"
    return Operation(
        index=invoke.index,
        end=done.index if over and done is not None else None,
        call=invoke.time,
        ret=done.time if over and done is not None else None,
        process=str(invoke.process),
        kind=kind,
        lines=lines,
        at=at,
        ending=ending,
        whole=f"{told}\nvalue {str(pair.value)[:WHOLE_MAX]}",
        values=frozenset(_scalars(its["value"])),
    )


def _has_result(its: Mapping[str, Any]) -> bool:
    """Return whether a value is what was asked and what came of it, which words must tell apart."""
    f, value = its["f"], its["value"]
    return f in PAST.keys() - PLAIN and isinstance(value, list) and len(value) == 2


def _result(its: Mapping[str, Any], index: int) -> str:
    entry = Entry(its["f"], freeze(its["value"]), its["outcome"] == "ok", index, OPEN)
    return str(its.get("did") or action_text(entry))  # a checker words it in its model's terms


def reads(its: Mapping[str, Any]) -> bool:
    """Return whether an operation only read."""
    steps = its["value"]
    if is_transaction(steps):
        return all(what in ("r", "read") for what, _, _ in steps)
    return its["f"] in ("read", "get", "contains")


def label(its: Mapping[str, Any]) -> str:
    """Return what an operation did, in one line."""
    return ", ".join(lines_of(its))


def lines_of(its: Mapping[str, Any], keys: Collection[str] = ()) -> list[str]:
    """Return what an operation did, as evidence has it: `write 3`, `read 7`, `cas 1 to 2`; a line
    for each step of a transaction, on some `keys` if they are given."""
    f, value, known = its["f"], its["value"], its["outcome"] == "ok"
    if "label" in its:  # which a claim of a user may have given
        return [str(its["label"])]
    if f == "watched" and _is_watched(value):
        return _watched(value, known=known)
    if isinstance(value, list) and is_command(freeze(value)):
        return [words_text(value[0]) + (f": {_brief(value[1])}" if known else "")]
    if f == "listen" and known and _are_subscriptions(value):
        return [f"{name} received {_brief(each.get('heard'))}" for name, each in value.items()] or [
            f
        ]
    if is_transaction(value):
        return _steps(value, keys, known=known)
    if isinstance(value, dict) and "amount" in value:
        which = f" {value['number']}:" if "number" in value else ""
        return [f"transfer{which} {value['amount']} from {value['from']} to {value['to']}"]
    if f.startswith("cas") and isinstance(value, list) and len(value) in (2, 3):
        if len(value) == 3 and value[2] != value[0]:
            return [f"cas {value[0]} to {value[1]}, saw {value[2]}"]
        return [f"cas {value[0]} to {value[1]}"]
    if f in ("append", "add") and isinstance(value, list) and len(value) == 2 and known:
        return [
            f"{f} {value[0]}"
            + ("" if value[1] is None or value[1] is True else f", got {_brief(value[1])}")
        ]
    if value is None and not known:
        return [f]
    return [f"{f} {_brief(value)}"]


def _are_subscriptions(value: Any) -> bool:
    return isinstance(value, dict) and all(isinstance(each, dict) for each in value.values())


def _is_watched(value: Any) -> bool:
    """Return whether a value is [["WATCH", key, a command, one in a transaction], replies, …]."""
    match value:
        case [["WATCH", _, [*_], [*_]], [_, _] | None, *_]:
            return True
    return False


def _watched(value: Sequence[Any], *, known: bool) -> list[str]:
    (_, key, first, inside), replies = value[:2]
    before, executed = words_text(first), f"EXEC of {words_text(inside)}"
    if known and replies:
        before += f": {_brief(replies[0])}"
        executed += ": aborted" if replies[1] is None else f": {_brief(replies[1])}"
    return [f"WATCH {key}", before, executed]


def _steps(steps: Sequence[Any], keys: Collection[str], *, known: bool) -> list[str]:
    matter = [step for step in steps if str(step[1]) in keys] or steps
    told = [
        f"{DID.get(what, what)} {key}: {_brief(each)}"
        for what, key, each in matter
        if known or what not in ("r", "read")
    ] or ["read-only"]
    more = len(told) - STEPS_MAX
    return told if more <= 1 else [*told[:STEPS_MAX], f"and {more} more steps"]


def _brief(value: Any) -> str:
    if value is None or value == []:
        return "nothing"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return ", ".join(f"{key}: {_brief(each)}" for key, each in value.items())
    if isinstance(value, list):
        if len(value) > VALUES_MAX:
            return f"{counted(len(value), 'value')}, last {_brief(value[-1])}"
        return " ".join(map(_brief, value))
    return str(value)


def _scalars(value: Any) -> Iterator[str]:
    """Yield the values in a value, without the keys of a transaction."""
    if is_transaction(value):
        for _, _, each in value:
            yield from _scalars(each)
    elif isinstance(value, list):
        for each in value:
            yield from _scalars(each)
    elif isinstance(value, str | int | float) and not isinstance(value, bool):
        yield str(value)


_PART: Final = r"[^\s,;:()\[\]]"
# What stands before a colon, or after `key`, is a key.
_WORD: Final = re.compile(rf"(?<!{_PART})(?<!key )({_PART}+)(?!{_PART}|:)")


class Values:
    """Numbers of values, by what they are as text."""

    def __init__(self, numbers: Mapping[str, int]) -> None:
        self._numbers = numbers

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> Values:
        """Return the values that operations tell."""
        its = list(operations)
        known = frozenset[str]().union(*(o.values for o in its))
        told = dict.fromkeys(word for o in its for line in o.lines for word in _WORD.findall(line))
        return cls({word: i for i, word in enumerate(told) if word in known})

    def of_operation(self, o: Operation) -> list[int]:
        """Return the numbers of the values that an operation tells."""
        words = dict.fromkeys(word for line in o.lines for word in _WORD.findall(line))
        return [self._numbers[word] for word in words if word in self._numbers]

    def marked(self, text: str, tag: str) -> str:
        """Return a text as HTML or SVG, with each value in a tag of its own."""
        return "".join(
            f'<{tag} class="value" data-value="{self._numbers[part]}">{escape(part)}</{tag}>'
            if part in self._numbers
            else str(escape(part))
            for part in _WORD.split(text)
        )
