"""From the transcript of a dialogue to actions: what each line did to keys, one at a time.

Whether a command was queued, and whether EXEC had to be refused, depends on its own line alone. It
is decided here, so that the search for an order (`dialogue_search`) sees a transaction as one
action.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

from harness.history.columns import freeze
from harness.history.dialogues import HANG_UP, REFUSED, REPLICA, Heard, Step, Words
from harness.redis.checkers.commands import error_in

FLUSHES: Final = ("FLUSHALL", "FLUSHDB")
UNKNOWN: Final = "no reply"  # in the place of one; no value of a dialogue is this text


class Action(NamedTuple):
    """What a line did at one moment between `sent` and `answered`, in µs; without an answer at any
    later one, or never. `step`: its place in the dialogue.

    `do`: the `commands` were executed, with these `replies`. `exec`: so they were by EXEC; `nil`:
    EXEC executed nothing, as a watched key had changed. `watch`: of the keys in `commands`.
    `unwatch`; `doubt`: it is not known what the line watches from now on. `is_late`: the node may
    be behind. `left`: when the client closed the connection."""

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
        """Whether it deletes all keys of a shard."""
        return self.kind in ("do", "exec") and any(w[0] in FLUSHES for w in self.commands)


class Impossible(Exception):
    """A reply that no state of the keys explains. `step`: its place; `expected`: in words."""

    def __init__(self, step: int, expected: str) -> None:
        super().__init__(expected)
        self.step = step
        self.expected = expected


def actions_of(steps: Sequence[Step], heard: Sequence[Heard | None]) -> dict[str, list[Action]]:
    """Return the actions of each line, in its order. Raises `Impossible`."""
    lines: dict[str, _Line] = {}
    for at, (step, its) in enumerate(zip(steps, heard, strict=True)):
        if its is not None and step.name != "ROLE":
            lines.setdefault(step.line, _Line()).take(at, step, its)
    return {name: line.actions for name, line in lines.items()}


def _of_script(reply: Any) -> Any:
    """Return the replies of a script, without the integers that Lua has rounded to a double."""
    if not isinstance(reply, dict):
        return reply
    return {"of": [UNKNOWN if type(r) is int and abs(r) >= 2**53 else r for r in reply["of"]]}


class _Line:
    """Follows the steps of a line."""

    def __init__(self) -> None:
        self.actions: list[Action] = []
        self._queued: list[Words] | None = None
        self._is_aborted = False  # a command was not queued

    def take(self, at: int, step: Step, its: Heard) -> None:
        known = its.answered is not None
        error = error_in(its.reply) if known else None
        action = Action("do", at, its.sent, its.answered, is_late=step.line == REPLICA)
        name = step.name
        if name == HANG_UP:
            self.actions = [each._replace(left=its.sent) for each in self.actions]
        elif name in ("EXEC", "DISCARD"):
            self._end(action, name, its.reply, error)
        elif self._queued is not None:
            if known and error is None and its.reply != "QUEUED":
                raise Impossible(at, "QUEUED, or an error")
            self._is_aborted = self._is_aborted or error is not None
            self._queued.append(step.commands[0])
        elif name in ("MULTI", "WATCH", "UNWATCH"):
            if known and error != REFUSED and its.reply != "OK":
                raise Impossible(at, "OK")
            if name == "MULTI":
                self._queued, self._is_aborted = None if error else [], False
            elif known:
                kind: Any = "doubt" if error else name.lower()
                self.actions.append(action._replace(kind=kind, commands=(*step.commands[0][1:],)))
        elif error == REFUSED:
            return
        elif step.script:
            if error is not None:
                raise Impossible(
                    at, "an array, because the script catches the errors of its commands"
                )
            self._add(action._replace(is_script=True), step.commands, _of_script(its.reply))
        else:
            self._add(action, step.commands, {"of": [its.reply]})

    def _end(self, action: Action, name: str, reply: Any, error: str | None) -> None:
        queued, self._queued = self._queued, None
        if error is not None or queued is None:
            self.actions.append(action._replace(kind="doubt"))
        elif name == "DISCARD":
            self.actions.append(action._replace(kind="unwatch"))
        elif self._is_aborted:
            if action.answered is not None:
                raise Impossible(action.step, "EXECABORT, because a command failed to queue")
        elif reply is None and action.answered is not None:
            self.actions.append(action._replace(kind="nil"))
        else:
            self._add(action._replace(kind="exec"), queued, reply)

    def _add(self, action: Action, commands: Sequence[Words], reply: Any) -> None:
        """Add an action, without the commands in it that were refused."""
        if action.answered is not None and not isinstance(reply, dict):
            raise Impossible(action.step, "an array")
        replies = [UNKNOWN] * len(commands) if action.answered is None else reply["of"]
        done = [
            (freeze(list(words)), freeze(its))
            for words, its in zip(commands, replies, strict=True)
            if error_in(its) != REFUSED
        ]
        executed, seen = zip(*done, strict=True) if done else ((), ())
        self.actions.append(action._replace(commands=executed, replies=seen))
