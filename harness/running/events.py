"""The events that a run's listeners receive: operations, phases and messages."""

from collections.abc import Callable
from dataclasses import dataclass

from harness.history.operations import Op
from harness.inputs import user_errors as users_code
from harness.printing import echo

DESTINATION_PREFIX = "destination: "  # a matrix finds this message in the output of its runs


@dataclass(frozen=True, slots=True)
class PhaseBegan:
    """The event that a phase has begun.

    Attributes:
        doing: The phase's description for the user; empty for instantaneous phases.
        timeout_s: The limit of a wait, which the progress line counts down.
    """

    phase: str
    doing: str = ""
    timeout_s: float | None = None


@dataclass(frozen=True, slots=True)
class Message:
    """A line that the user should see immediately."""

    text: str


@dataclass(frozen=True, slots=True)
class Hint:
    """Advice on the chosen options. It is the same for every seed, so a command shows it once."""

    text: str


@dataclass(frozen=True, slots=True)
class StatusUpdate:
    """Text for the progress line, in a phase whose operations reach the history only later."""

    text: str


Event = Op | PhaseBegan | Message | Hint | StatusUpdate
Listener = Callable[[Event], None]


def print_messages(event: Event) -> None:
    """A listener for runs without a progress line."""
    if isinstance(event, Message):
        echo(event.text, err=True)


class EventBroadcaster:
    """Delivers each event to all listeners, in order.

    A listener receives an operation as it is recorded, and must not modify it. A listener that
    raises is removed and the others get a message, so that a bug in an observer cannot end a run.
    """

    def __init__(self, listeners: list[Listener]) -> None:
        self._listeners = listeners

    def __call__(self, event: Event) -> None:
        for listener in self._listeners:
            try:
                listener(event)
            except Exception as e:
                self._listeners = [each for each in self._listeners if each is not listener]
                where = users_code.locate_user_error(e) or users_code.describe_exception(e)
                self(Message(f"an event listener raised an exception and was removed: {where}"))
