"""The order of the commands that a connection sent without waiting for answers: a pipeline.

A server executes them one after the other, in the order in which they came. Their times overlap,
which alone would allow any order. So a search gets each with its turn, and the state says whose
turn it is. That needs no more states: which operations were executed tells the turn of each
connection.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.application.checking.model import ServerModel
from harness.application.checking.operations import NOBODY, Done
from harness.checkers.linearizability.checker import decide_entries
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, Outcome
from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT

WIDTH: Final = 5  # further states that may be executed for each configuration of a budget


class UnderWay:
    """The operations that were sent and not answered yet, by connection."""

    def __init__(self) -> None:
        self._sent: dict[int, dict[int, Done]] = {}  # by call, in this order

    def begin(self, op: Done) -> None:
        if op.keys or op.whole:
            self._sent.setdefault(op.connection, {})[op.call] = op

    def end(self, op: Done) -> None:
        its = self._sent.get(op.connection, {})
        its.pop(op.call, None)
        if not its:
            self._sent.pop(op.connection, None)

    def __iter__(self) -> Iterator[Done]:
        return chain.from_iterable(its.values() for its in self._sent.values())

    def lines(self) -> Iterable[Iterable[Done]]:
        """Return what each connection has under way."""
        return [its.values() for its in self._sent.values()]

    def are_piped(self, op: Done) -> bool:
        """Return whether its connection has sent others, too."""
        its = self._sent.get(op.connection, {})
        return len(its) > 1 and op.call in its

    def after(self, op: Done) -> Iterator[Done]:
        """Yield what its connection has sent after an operation."""
        its = self._sent.get(op.connection, {})
        return (other for call, other in its.items() if call > op.call)

    def before(self, op: Done) -> Iterator[Done]:
        """Yield what its connection had sent before an operation, and must have been executed."""
        for call, other in self._sent.get(op.connection, {}).items():
            if call >= op.call:
                return
            if other.known or (other.ended and op.ended):
                yield other


def pipelines(operations: Iterable[Done]) -> list[frozenset[bytes]]:
    """Return the keys of those operations that overlap with others of their connection."""
    last: dict[int, Done] = {}
    found: dict[int, frozenset[bytes]] = {}
    done: list[frozenset[bytes]] = []
    for op in sorted(operations, key=lambda op: op.call):
        before = last.get(op.connection)
        if before is not None and op.connection != NOBODY and op.call < before.ret:
            found[op.connection] = found.get(op.connection, before.keys) | op.keys
        elif op.connection in found:
            done.append(found.pop(op.connection))
        last[op.connection] = op
    return [*done, *found.values()]


class _Turn(NamedTuple):
    """`line`: the number of the connection. All before `place` have had their turn, or may have
    had none: then it was that of `least`, or of one between."""

    line: int
    place: int
    least: int


class _TooWide(Exception):
    """States stood for more others than a budget allows."""


class _Counted:
    """The steps of a model, counted. A budget counts configurations, but one state may stand for
    many: each write of unknown outcome may double them, if its key may have expired."""

    def __init__(self, model: ServerModel, budget: Budget) -> None:
        self._model = model
        self._left = WIDTH * budget.configurations

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        self._left -= self._model.width(state) - 1
        if self._left < 0:
            raise _TooWide
        return self._model.step(state, f, value, known)


class _From:
    """A model that begins in another state."""

    recurs = True
    cost = 50

    def __init__(self, model: _Counted, state: Any) -> None:
        self.step = model.step
        self._state = state

    def init(self) -> Any:
        return self._state


class _InTurn:
    """A model whose values are (turn or None, value) and whose states are (state, the place of the
    next turn in each line)."""

    recurs = True
    cost = 50

    def __init__(self, model: _Counted, state: Any, lines: int) -> None:
        self._step = model.step
        self._begins = state, (0,) * lines

    def init(self) -> Any:
        return self._begins

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        turn, words = value
        inner, places = state
        if turn is not None and not turn.least <= places[turn.line] <= turn.place:
            return INCONSISTENT
        after = self._step(inner, f, words, known)
        if after is INCONSISTENT or turn is None:
            return after if after is INCONSISTENT else (after, places)
        line = turn.line
        return after, (*places[:line], turn.place + 1, *places[line + 1 :])


def decide(
    model: ServerModel, state: Any, operations: Iterable[Done], until: int, budget: Budget
) -> tuple[Sequence[Done], Outcome]:
    """Return (operations in order of invocation, whether some order of them explains the replies
    until a position). They begin in a state."""
    some = sorted(operations, key=lambda op: op.call)
    entries = [_entry(op, until) for op in some]
    turns = _turns(some)
    counted = _Counted(model, budget)
    searched: _From | _InTurn = _From(counted, state)
    if turns:
        searched = _InTurn(counted, state, 1 + max(turn.line for turn in turns.values()))
        entries = [replace(e, value=(turns.get(i), e.value)) for i, e in enumerate(entries)]
    try:
        return some, decide_entries(entries, searched, budget)
    except _TooWide:
        return some, Outcome(None, "configurations", configurations=budget.configurations)


def _turns(operations: Sequence[Done]) -> dict[int, _Turn]:
    """Return the turns of those that overlap with others of their connection, by place."""
    lines: dict[int, list[int]] = {}
    for i, op in enumerate(operations):
        if op.connection != NOBODY:
            lines.setdefault(op.connection, []).append(i)
    found: dict[int, _Turn] = {}
    line = 0
    for its in lines.values():
        ends = [operations[i].ret for i in its]
        if all(end < operations[i].call for end, i in zip(ends, its[1:], strict=False)):
            continue
        least = 0
        for place, i in enumerate(its):
            found[i] = _Turn(line, place, least)
            if operations[i].known:  # others may have been refused
                least = place + 1
        line += 1
    return found


def _entry(op: Done, until: int) -> Entry:
    """Return an operation as the search sees it, if the history ended at `until`."""
    return Entry(op.f, op.value, op.known, op.call, op.ret if op.ret <= until else OPEN)
