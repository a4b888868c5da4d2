"""Executes a `Linger`: clients wait on one node, while faults may take its role or their slot.

Everything is observed on that node, so lost writes and stale topologies do not matter. Neither do
the flushes and pauses of concurrent scenarios.
"""

import asyncio
import contextlib
import itertools
from collections import Counter
from typing import Any, Final

import redis.exceptions as rx

from harness.plugins.fuzzers.blocking.migration import SlotMigration, can_migrate
from harness.plugins.fuzzers.blocking.records import (
    GROUP,
    POLL_S,
    STUCK_POLLS,
    Linger,
    LingerResult,
    NodeState,
    must_leave,
)
from harness.plugins.fuzzers.blocking.session import (
    Disturbed,
    Session,
    list_clients,
    waiting_clients,
)
from harness.redis.client import ConnectFailed, RedisConnection
from harness.redis.info import parse_info_fields

IDLE_POLLS: Final = 12  # the scenario ends after these polls if the node's state does not change
# With READONLY and ASKING, only a node that neither replicates nor imports the slot redirects.
STATE_QUERY: Final = ("ASKING", "EXISTS @a", "INFO replication")
# A server may disconnect a client instead of replying.
_DISCONNECTED: Final = (rx.ConnectionError, OSError)


class LingerExecutor:
    """Executes one scenario. `turn` selects the replica."""

    def __init__(self, session: Session, scenario: Linger, turn: int) -> None:
        nodes = (scenario.on_replica and session.shard.replicas) or [session.primary]
        self._session = session
        self._scenario = scenario
        self._result = LingerResult(nodes[turn % len(nodes)])
        self._waiting: dict[int, tuple[str, RedisConnection]] = {}  # by client id

    async def execute(self) -> LingerResult:
        """Return the result. Raises `Disturbed`, and the errors of connections."""
        session, scenario, result = self._session, self._scenario, self._result
        await self._write(session.primary, f"XGROUP CREATE @b {GROUP} $ MKSTREAM", "SET @c old")
        self._control, watcher, queuer = [await self._connect() for _ in range(3)]
        initial = self._record_state(await session.attempt(self._control, *STATE_QUERY))
        if initial != ("primary" if result.node == session.primary else "replica"):
            raise Disturbed("the node has lost its role or the slot")
        _, value = await session.run(watcher, "WATCH @c", "GET @c")
        await session.run(queuer, "MULTI", scenario.queued)
        for command in scenario.commands:
            await self._arrive(command)
        if scenario.moves_slot and can_migrate(session):
            await SlotMigration(session).complete()
        await self._poll()
        with contextlib.suppress(*_DISCONNECTED):
            *_, reply = await session.attempt(watcher, "MULTI", "GET @c", "EXEC")
            if isinstance(reply, list):
                result.watched = [value, *reply]
        with contextlib.suppress(*_DISCONNECTED):
            before = self._record_state(await session.attempt(self._control, *STATE_QUERY))
            reply, *after = await session.attempt(queuer, "EXEC", *STATE_QUERY)
            if isinstance(reply, list):
                result.executed = [before, self._record_state(after)]
        for _, connection in self._waiting.values():
            await connection.close()
        return result

    async def _connect(self) -> RedisConnection:
        return await self._session.connect(self._result.node, readonly=True)

    async def _write(self, node: str, *commands: str) -> None:
        await self._session.attempt(await self._session.connect(node), *commands)

    async def _arrive(self, command: str) -> None:
        session, connection = self._session, await self._connect()
        # A paused client also appears as blocked. The reply to a write in the same packet shows
        # that no pause has postponed the command.
        first = "PING" if self._scenario.on_replica else "DEL @a"
        await session.send(connection, first, "CLIENT ID", command)
        await connection.receive()
        self._waiting[await connection.receive()] = command, connection
        if command.startswith("SSUBSCRIBE"):
            await connection.receive()

    def _record_state(self, replies: list[Any]) -> NodeState:
        _, exists, text = replies
        info = parse_info_fields(text)
        self._result.is_writable |= info.get("slave_read_only") == "0"
        if exists in ("-MOVED", "-CLUSTERDOWN"):
            state: NodeState = "moved" if exists == "-MOVED" else "down"
        elif info.get("master_failover_state") != "no-failover":
            state = "other"
        else:
            state = "primary" if info["role"] == "master" else "replica"
        if self._result.states[-1:] != [state]:
            self._result.states.append(state)
        return state

    async def _poll(self) -> None:
        """Wait for the node's state to change, and then for the clients that must leave."""
        session, result = self._session, self._result
        overdue: Counter[str] = Counter()  # consecutive polls, by command
        has_entry = False
        for poll in itertools.count():
            if poll == IDLE_POLLS // 2 and self._scenario.on_replica:
                await self._change_keys()
            await asyncio.sleep(POLL_S)
            query = list_clients(self._waiting or [1])
            listing, *replies = await session.attempt(self._control, query, *STATE_QUERY)
            if listing.startswith("-"):
                raise Disturbed(f"CLIENT LIST failed with {listing}")
            state = self._record_state(replies)
            for id in sorted(self._waiting.keys() - waiting_clients(listing)):
                await self._read_reply(*self._waiting.pop(id))
            if has_entry:
                result.unserved = [c for c, _ in self._waiting.values() if c.startswith("XREAD ")]
            has_entry = replies[1] == 1
            overdue = Counter(
                {c: overdue[c] + 1 for c, _ in self._waiting.values() if must_leave(c, state)}
            )
            result.stuck = {c: state for c, polls in overdue.items() if polls >= STUCK_POLLS}
            has_changed = state not in (result.states[0], "other")
            if result.stuck or (not overdue and (poll >= IDLE_POLLS or has_changed)):
                return

    async def _change_keys(self) -> None:
        """Change the keys of a replica's clients, by replication or by a resynchronization."""
        with contextlib.suppress(ConnectFailed, *_DISCONNECTED):
            await self._write(self._session.primary, "SET @c new", "XADD @a 100-0 f v")

    async def _read_reply(self, command: str, connection: RedisConnection) -> None:
        with contextlib.suppress(*_DISCONNECTED):
            self._result.replies[command] = await self._session.receive(connection)
            await self._session.expect_no_reply([(command.partition(" ")[0], connection)])
