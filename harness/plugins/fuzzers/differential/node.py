"""The connections to one server, and the execution of actions on them."""

from collections.abc import Awaitable, Callable, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from harness.history.server_logs.logged_errors import logged_errors
from harness.plugins.fuzzers.differential.actions import Action
from harness.plugins.fuzzers.differential.connection import Interrupted, Pipeline
from harness.redis.info import parse_info_fields
from harness.redis.probes.state import ServerState
from harness.redis.probes.state_reader import CannotCompare, StateReader
from harness.redis.resp import Command

Observer = Callable[[Command, Any], None]
# Ends the name of a key that changes with every batch, and that is left out of comparisons.
MARKER: Final = ":batch"
LOG_LINES: Final = 10_000  # a disconnected replica logs every attempt to reconnect


class Position(NamedTuple):
    """A point in a replication stream. Servers at the same position must have the same data."""

    history: str
    offset: int


class Node:
    """A server under test. All methods raise `Interrupted`.

    Attributes:
        writer: The connection of the generated commands, which may change its database.
        admin: The connection for inspections, which stays in database 0.
        marker: The key that identifies the history of a server that has no replication id.
        log_tail: Returns a number of final lines of the server's log.
    """

    def __init__(self, name: str, connection: Pipeline) -> None:
        self.name = name
        self.writer, self.admin = connection, connection.another(text=True)
        self.reader = StateReader(name, self.admin.calls)
        self.marker = MARKER
        self.log_tail: Callable[[int], Awaitable[str]] | None = None
        self._idle: list[Pipeline] = []
        self._blocked: list[tuple[Pipeline, Any, Command]] = []  # with the reply to CLIENT ID
        self._counters: dict[str, int] = {}

    def close(self) -> None:
        """Close all connections. They reconnect on their next use."""
        self._idle += [connection for connection, _, _ in self._blocked]
        self._blocked = []
        for connection in (self.writer, self.admin, *self._idle):
            connection.close()

    async def info(self, section: str) -> dict[str, str]:
        reply = await self.admin.call("INFO", section)
        if not isinstance(reply, str):
            raise Interrupted(f"{self.name} returned {reply!r:.80} for INFO")
        return parse_info_fields(reply)

    async def position(self, role: str) -> Position:
        """Return the position of a `master`, or of a `slave` that is connected."""
        info = await self.info("replication")
        offset = info.get(f"{role}_repl_offset", "")
        if info.get("role") != role or info.get("master_link_status", "up") != "up":
            wanted = "a primary" if role == "master" else "a connected replica"
            raise Interrupted(f"{self.name} is not {wanted}")
        if not offset.isdecimal():
            raise Interrupted(f"{self.name} reports no replication offset")
        history = (
            info.get("master_replid") or f"{await self.admin.call('GET', self.marker)}{MARKER}"
        )
        return Position(history, int(offset))

    async def increase(self, counter: str) -> int:
        """Return by how much a counter of INFO stats has grown since the previous call."""
        before = self._counters.get(counter, 0)
        self._counters[counter] = int((await self.info("stats")).get(counter, 0))
        return max(0, self._counters[counter] - before)

    async def logged_error(self) -> str:
        """Return the latest logged error of a replicated command; empty if there is none."""
        errors = logged_errors(await self.log_tail(LOG_LINES)) if self.log_tail else []
        return errors[-1] if errors else ""

    async def state(self) -> ServerState:
        try:
            return await self.reader.read_all()
        except CannotCompare as e:
            raise Interrupted(str(e)) from e

    async def time_ms(self) -> int:
        try:
            return await self.reader.time_ms()
        except CannotCompare as e:
            raise Interrupted(str(e)) from e

    async def execute(
        self, actions: Sequence[Action], replica: Node | None, observe: Observer | None = None
    ) -> None:
        """Send the actions of a batch to this primary, in as few pipelines as possible."""
        for where, group in groupby(actions, lambda each: each.where):
            commands = [command for each in group for command in each.commands]
            if where in ("primary", "copy"):
                replies = await self.writer.counted_calls(*commands)
                if observe is not None:
                    for command, reply in zip(commands, replies, strict=True):
                        observe(command, reply)
            elif where == "replica" and replica is not None:
                await replica.writer.calls(*commands)
            elif where == "blocked":
                for command in commands:
                    await self._block(command)

    async def _block(self, command: Command) -> None:
        connection = self._idle.pop() if self._idle else self.writer.another()
        self._blocked.append((connection, None, command))
        # Both commands arrive in one read, so the first reply shows that the second was executed.
        await connection.send(("CLIENT", "ID"), command)
        self._blocked[-1] = connection, (await connection.receive(1))[0], command

    async def unblock(self) -> list[Command]:
        """End all blocking commands, and return those that were still waiting."""
        waiting = []
        while self._blocked:
            connection, client, command = self._blocked[-1]
            reply = await self.admin.call("CLIENT", "UNBLOCK", str(client))
            if isinstance(reply, Exception):
                connection.close()
            else:
                await connection.receive(1)
            if reply == 1:
                waiting.append(command)
            self._idle.append(self._blocked.pop()[0])
        return waiting
