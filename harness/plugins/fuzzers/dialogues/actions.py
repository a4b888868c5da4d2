"""Converts the transcript of a multi-connection scenario (a dialogue) into atomic actions.

Whether a command was queued, and whether EXEC had to be rejected, depends only on the command's own
connection. That is resolved here, so that the search in `scenario_search` treats a transaction as
one action.
"""

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

from harness.history.columns import freeze
from harness.plugins.fuzzers.commands.checker import error_in
from harness.plugins.fuzzers.dialogues.history import (
    HANG_UP,
    REFUSED,
    REPLICA,
    Step,
    StepResult,
    Words,
)

FLUSHES: Final = ("FLUSHALL", "FLUSHDB")
UNKNOWN: Final = "no reply"  # stands for a missing reply; no scenario uses this text as a value


class Action(NamedTuple):
    """An atomic step of one connection. Times are in µs since the scenario began.

    The action takes effect at one instant between `sent` and `answered`. Without a reply, it takes
    effect at any later time, or never.

    Attributes:
        kind: One of: `do` (executed `commands`), `exec` (executed `commands` in a transaction),
            `nil` (an EXEC that was aborted because a watched key changed), `watch` (watches the
            keys in `commands`), `unwatch` (clears the watched keys), or `doubt` (an error left it
            unknown which keys the connection watches).
        step: The index of the step in the scenario.
        sent: When the command was sent.
        answered: When the reply arrived, if it did.
        commands: The executed commands.
        replies: The reply to each command.
        is_late: The action ran on a replica, which may lag.
        is_script: The commands ran in a script.
        left: When the client closed the connection, if it did.
    """

    kind: Literal["do", "exec", "nil", "watch", "unwatch", "doubt"]
    step: int
    sent: int
    answered: int | None
    commands: tuple[Any, ...] = ()
    replies: tuple[Any, ...] = ()
    is_late: bool = False
    is_script: bool = False
    left: int | None = None

    @property
    def flushes(self) -> bool:
        """Whether the action contains FLUSHALL or FLUSHDB."""
        return self.kind in ("do", "exec") and any(w[0] in FLUSHES for w in self.commands)


class ImpossibleReply(Exception):
    """Raised for a reply that is wrong whatever the state of the keys.

    Attributes:
        step: The index of the step.
        expected: A description of the expected reply.
    """

    def __init__(self, step: int, expected: str) -> None:
        super().__init__(expected)
        self.step = step
        self.expected = expected


def actions_of(
    steps: Sequence[Step], exchanges: Sequence[StepResult | None]
) -> dict[str, list[Action]]:
    """Return the actions of each connection, in order. Raises `ImpossibleReply`."""
    connections: dict[str, _ConnectionActions] = {}
    for index, (step, step_result) in enumerate(zip(steps, exchanges, strict=True)):
        if step_result is not None and step.name != "ROLE":
            connections.setdefault(step.line, _ConnectionActions()).add_step(
                index, step, step_result
            )
    return {name: connection.actions for name, connection in connections.items()}


def _mask_rounded_integers(reply: Any) -> Any:
    """Return a script's replies, masking integers so large that Lua may have rounded them."""
    if not isinstance(reply, dict):
        return reply
    return {"of": [UNKNOWN if _may_be_rounded(each) else each for each in reply["of"]]}


def _may_be_rounded(reply: Any) -> bool:
    if isinstance(reply, list | tuple):  # such as the reply to BITFIELD
        return any(map(_may_be_rounded, reply))
    return type(reply) is int and abs(reply) >= 2**53


class _ConnectionActions:
    """Tracks the MULTI state of one connection, and collects its actions."""

    def __init__(self) -> None:
        self.actions: list[Action] = []
        self._queued: list[Words] | None = None
        self._is_aborted = False  # a command failed to queue

    def add_step(self, index: int, step: Step, step_result: StepResult) -> None:
        has_reply = step_result.answered is not None
        error = error_in(step_result.reply) if has_reply else None
        action = Action(
            "do", index, step_result.sent, step_result.answered, is_late=step.line == REPLICA
        )
        name = step.name
        if name == HANG_UP:
            self.actions = [each._replace(left=step_result.sent) for each in self.actions]
        elif name in ("EXEC", "DISCARD"):
            self._end_transaction(action, name, step_result.reply, error)
        elif self._queued is not None:
            if has_reply and error is None and step_result.reply != "QUEUED":
                raise ImpossibleReply(index, "QUEUED, or an error")
            self._is_aborted = self._is_aborted or error is not None
            self._queued.append(step.commands[0])
        elif name in ("MULTI", "WATCH", "UNWATCH"):
            if has_reply and error != REFUSED and step_result.reply != "OK":
                raise ImpossibleReply(index, "OK")
            if name == "MULTI":
                self._queued, self._is_aborted = None if error else [], False
            elif has_reply:
                kind: Any = "doubt" if error else name.lower()
                self.actions.append(action._replace(kind=kind, commands=(*step.commands[0][1:],)))
        elif error == REFUSED:
            return
        elif step.script:
            if error is not None:
                raise ImpossibleReply(
                    index, "an array, because the script catches the errors of its commands"
                )
            self._add_executed_commands(
                action._replace(is_script=True),
                step.commands,
                _mask_rounded_integers(step_result.reply),
            )
        else:
            self._add_executed_commands(action, step.commands, {"of": [step_result.reply]})

    def _end_transaction(self, action: Action, name: str, reply: Any, error: str | None) -> None:
        queued, self._queued = self._queued, None
        if error is not None or queued is None:
            self.actions.append(action._replace(kind="doubt"))
        elif name == "DISCARD":
            self.actions.append(action._replace(kind="unwatch"))
        elif self._is_aborted:
            if action.answered is not None:
                raise ImpossibleReply(action.step, "EXECABORT, because a command failed to queue")
        elif reply is None and action.answered is not None:
            self.actions.append(action._replace(kind="nil"))
        else:
            self._add_executed_commands(action._replace(kind="exec"), queued, reply)

    def _add_executed_commands(self, action: Action, commands: Sequence[Words], reply: Any) -> None:
        """Add an action that consists of the commands that the server did not reject."""
        if action.answered is not None and not isinstance(reply, dict):
            raise ImpossibleReply(action.step, "an array")
        replies = [UNKNOWN] * len(commands) if action.answered is None else reply["of"]
        accepted = [
            (freeze(list(args)), freeze(each))
            for args, each in zip(commands, replies, strict=True)
            if error_in(each) != REFUSED
        ]
        executed, executed_replies = zip(*accepted, strict=True) if accepted else ((), ())
        self.actions.append(action._replace(commands=executed, replies=executed_replies))
