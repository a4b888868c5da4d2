"""CLIENT PAUSE: commands of clients wait, all or those that may write. The lease goes on."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from harness.redis.resp import Command
from targets.engine.protocol import Engine, Scripted
from targets.engine.table import CommandSpec, find
from targets.memorydb_py.node.connection import Connection

_WITH_EFFECTS = ("PUBLISH", "SPUBLISH", "PFCOUNT")  # although Redis does not call them writes


class Pauses:
    """`timer`: until the pause ends; None if there is none."""

    def __init__(self, engine: Engine, table: Mapping[bytes, CommandSpec[Any]]) -> None:
        self.timer: asyncio.TimerHandle | None = None
        self._engine = engine
        self._table = table
        self._until = 0.0
        self._all = False
        self._held: dict[int, Connection] = {}

    def begin(self, ms: int, *, of_all: bool) -> None:
        """Begin a pause. Of two, the longer time and the stricter kind hold."""
        loop = asyncio.get_running_loop()
        if self.timer is not None:
            self.timer.cancel()
        self._until = max(self._until, loop.time() + ms / 1000)
        self._all = self._all or of_all
        self.timer = loop.call_later(self._until - loop.time(), self.end)

    def end(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
        self.timer, self._until, self._all = None, 0.0, False
        held, self._held = self._held, {}
        for session in held.values():
            session.unblock()

    def forget(self, session: Connection) -> None:
        self._held.pop(session.number, None)

    def holds(self, session: Connection, command: Command, spec: CommandSpec[Any]) -> bool:
        """Return whether a command waits until the pause ends."""
        commands = session.queued if spec.name == "EXEC" and session.queued else [command]
        if self.timer is None or not (self._all or any(map(self._may_write, commands))):
            return False
        session.postpone(command)
        self._held[session.number] = session
        return True

    def _may_write(self, command: Command) -> bool:
        spec = find(self._table, command)
        assert spec is not None, "only known commands get here"
        if spec.nested:
            return not isinstance(self._engine, Scripted) or self._engine.may_write(command)
        return spec.write or spec.name in _WITH_EFFECTS
