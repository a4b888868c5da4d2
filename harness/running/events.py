"""What the listeners of a run hear: the lines of its history, its phases, and messages."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from harness.history.operations import Op
from harness.inputs import code as users_code


@dataclass(frozen=True, slots=True)
class PhaseBegan:
    """A phase begins. `doing`: what it does, for people; empty for phases that take no time."""

    phase: str
    doing: str = ""


@dataclass(frozen=True, slots=True)
class Message:
    """What people must know at once, a line."""

    text: str


@dataclass(frozen=True, slots=True)
class Going:
    """How far a phase is whose operations are not known yet, in words."""

    text: str


Event = Op | PhaseBegan | Message | Going
Listener = Callable[[Event], None]


class Channel:
    """Hands each event to all listeners, in the order of the list.

    A listener hears an operation as it is recorded, and must not change it. One that raises hears
    nothing more, and the others are told why: a mistake in what only watches ends no run.
    """

    def __init__(self, listeners: list[Listener]) -> None:
        self._listeners = listeners

    def __call__(self, event: Event) -> None:
        for listener in self._listeners:
            try:
                listener(event)
            except Exception as e:
                self._listeners = [each for each in self._listeners if each is not listener]
                where = users_code.place(e) or users_code.said(e)
                self(Message(f"an event listener raised an exception and was removed: {where}"))
