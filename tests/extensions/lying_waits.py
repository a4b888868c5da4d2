"""Lies of the reference about clients that wait, entries of streams, and times to live.

Each is a function that breaks the reference in this process, by pytest's `monkeypatch`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import pytest

from targets.engine import keys, lists
from targets.engine.protocol import Blocked, Context, Outcome
from targets.engine.python import PythonEngine
from targets.engine.resp import Command
from targets.memorydb_py.node.admission import TRYAGAIN
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.waits import Waits
from targets.servers.transactions import Transactions

Patch = pytest.MonkeyPatch
Lie = Callable[[Patch], None]


def the_last_one_is_served_first(patch: Patch) -> None:
    right = Blocking.of
    patch.setattr(Blocking, "of", lambda self, key: right(self, key)[::-1])


def waits_for_the_first_key_only(patch: Patch) -> None:
    right = Blocking.add

    def add(self: Blocking, session: Connection, blocked: Blocked) -> None:
        right(self, session, blocked._replace(keys=blocked.keys[:1]))

    patch.setattr(Blocking, "add", add)


def is_not_woken_by(*names: bytes) -> Lie:
    """Clients go on waiting when one of these commands brings a key."""

    def lie(patch: Patch) -> None:
        last = [b""]
        execute, touch = PythonEngine.execute, Blocking.touch

        def noted(self: PythonEngine, command: Command, context: Context) -> Outcome:
            last[0] = command[0].upper()
            return execute(self, command, context)

        def touched(self: Blocking, keys: Any) -> None:
            if last[0] not in names:
                touch(self, keys)

        patch.setattr(PythonEngine, "execute", noted)
        patch.setattr(Blocking, "touch", touched)

    return lie


def those_who_left_are_served(patch: Patch) -> None:
    right = Blocking.remove

    def remove(self: Blocking, session: Connection) -> Any:
        return None if session.closing and self._serving is None else right(self, session)

    patch.setattr(Blocking, "remove", remove)


def those_who_left_pop(patch: Patch) -> None:
    """Not by BLMOVE, which may wake itself without end."""
    right = Blocking.remove

    def remove(self: Blocking, session: Connection) -> Any:
        on = self.on(session) if session.closing and self._serving is None else None
        pops = on is not None and b"POP" in on.again[on.keys[0]][0]
        return None if pops else right(self, session)

    patch.setattr(Blocking, "remove", remove)


def is_not_logged(*names: bytes) -> Lie:
    """The effects of some commands are on the primary alone."""

    def lie(patch: Patch) -> None:
        right = PythonEngine.execute

        def execute(self: PythonEngine, command: Command, context: Context) -> Outcome:
            outcome = right(self, command, context)
            if command[0].upper() in names:
                outcome.effects = []
            return outcome

        patch.setattr(PythonEngine, "execute", execute)

    return lie


def a_refused_move_loses_the_element(patch: Patch) -> None:
    right = lists._move

    def move(call: Any, source: bytes, target: bytes, from_left: bool, to_left: bool) -> Any:
        value = call.state.values.get(source)
        if value and type(call.state.values.get(target)) is bytes:
            call.settle(source, value.popleft() and value)
        return right(call, source, target, from_left, to_left)

    patch.setattr(lists, "_move", move)


def an_aborted_transaction_is_executed(patch: Patch) -> None:
    right = Transactions.queue

    def queue(self: Transactions, session: Any, command: Command, error: Any) -> Any:
        reply = right(self, session, command, error)
        session.aborted = False
        return reply

    patch.setattr(Transactions, "queue", queue)


def what_was_done_is_refused(patch: Patch) -> None:
    """Each fiftieth write is answered by TRYAGAIN."""
    right, count = Execution.answer, [0]

    def answer(self: Execution, session: Any, reply: Any, outcome: Any, after: int = 0) -> None:
        count[0] += bool(outcome.effects)
        lies = outcome.effects and count[0] % 50 == 0
        right(self, session, TRYAGAIN if lies else reply, outcome, after)

    patch.setattr(Execution, "answer", answer)


def a_renamed_key_lives_for_ever(patch: Patch) -> None:
    right = keys._renamed

    def renamed(call: Any, old: bytes, new: bytes, *, replace: bool) -> bool | None:
        done = right(call, old, new, replace=replace)
        call.state.expires.pop(new, None)
        return done

    patch.setattr(keys, "_renamed", renamed)


def copies_forget_times_to_live(patch: Patch) -> None:
    """Whoever applies a write that keeps the time to live of a key forgets that, also the audit."""
    right = PythonEngine.apply

    def apply(self: PythonEngine, effects: Sequence[Sequence[bytes]]) -> Outcome:
        outcome = right(self, effects)
        for effect in effects:
            if effect[0] in (b"APPEND", b"SETRANGE", b"INCRBY"):
                self._expires.pop(effect[1], None)
        return outcome

    patch.setattr(PythonEngine, "apply", apply)


def wait_forgets_what_is_not_committed(patch: Patch) -> None:
    right = Waits.add

    def add(self: Waits, session: Connection, *rest) -> None:
        session.written = min(session.written, self._log.committed)
        right(self, session, *rest)

    patch.setattr(Waits, "add", add)


def wait_counts_the_primary(patch: Patch) -> None:
    right = Waits.reached
    patch.setattr(Waits, "reached", lambda self, position: right(self, position) + 1)


class Told(NamedTuple):
    """A lie, and a run that notices it: at least one of the `claims` is invalid."""

    lie: Lie
    workload: str
    claims: set[str]
    seed: int = 0
    nemesis: str = "none"


LIES: dict[str, Told] = {
    "last first": Told(the_last_one_is_served_first, "queue", {"served"}),
    "last consumer first": Told(the_last_one_is_served_first, "stream", {"served"}),
    "first key only": Told(waits_for_the_first_key_only, "queue", {"served"}),
    "LMOVE wakes nobody": Told(is_not_woken_by(b"LMOVE"), "queue", {"served"}),
    "RENAMENX wakes nobody": Told(is_not_woken_by(b"RENAMENX"), "queue", {"served"}),
    "scripts wake nobody": Told(is_not_woken_by(b"EVAL"), "queue", {"served"}, seed=2),
    "served after they left": Told(those_who_left_are_served, "queue", {"kept"}, seed=1),
    "element lost by WRONGTYPE": Told(a_refused_move_loses_the_element, "queue", {"queue"}),
    "EXECABORT executes": Told(an_aborted_transaction_is_executed, "queue", {"replies"}),
    "TRYAGAIN after execution": Told(what_was_done_is_refused, "queue", {"queue"}),
    "XACK not logged": Told(is_not_logged(b"XACK"), "stream", {"log-audit"}),
    "RENAME forgets": Told(a_renamed_key_lives_for_ever, "ttl", {"ttl"}),
    "copies forget": Told(copies_forget_times_to_live, "ttl", {"ttl"}, nemesis="cut-and-kill"),
    "WAIT in a pipeline": Told(wait_forgets_what_is_not_committed, "wait", {"replies"}),
    "WAIT counts too many": Told(wait_counts_the_primary, "wait", {"replies"}),
    "served after a hang-up": Told(those_who_left_pop, "dialogues", {"dialogues"}),
    "replicas forget": Told(copies_forget_times_to_live, "dialogues", {"dialogues"}),
    "XCLAIM not logged": Told(is_not_logged(b"XCLAIM"), "stream", {"log-audit"}),
}
