"""Executes a multi-connection scenario (a dialogue), and times each request and reply.

The executor checks nothing and continues after any reply. It skips a broken connection and stops
waiting for an unresponsive connection, because the replies on the other connections are then the
most informative. `Step.line` is the name of the connection on which a step is sent.
"""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import redis.exceptions as rx

from harness.plugins.fuzzers.dialogues.history import (
    AWAIT_REPLY,
    HANG_UP,
    KEYS,
    MOVE,
    OTHER_SLOT_KEY,
    PAUSE,
    REFUSED,
    REPLICA,
    STRANGER,
    Step,
    StepResult,
)
from harness.redis.client import (
    DEFINITE_CODES,
    ConnectFailed,
    ConnectionProvider,
    RedisConnection,
    error_code,
)
from harness.redis.client.support import is_declared_definite
from harness.topology import Shard

REFUSAL_CODES: Final = DEFINITE_CODES["command"] - {"WRONGTYPE", "NOSCRIPT", "EXECABORT"}
# Other errors that mean "not executed": a script used a key of another shard, or a command was
# renamed, or an ACL denied a command in a script (the wording changed in Redis 7.2).
REFUSAL_TEXTS: Final = (
    "non local key",
    "unknown command",
    "The user executing the script",
    "ACL failure in script",
)
CLUSTER_DOWN_TEXT: Final = "The cluster is down"
REPLY_TIMEOUT_S: Final = 0.7
PRIMARY_POLL_S: Final = 0.02
MAX_SCENARIO_S: Final = 3.0
_CONNECTION_ERRORS: Final = (rx.RedisError, OSError, EOFError)


class ScenarioConnection:
    """One connection of a multi-connection scenario, with its state.

    Attributes:
        waiting: The indices of the steps in flight.
        is_silent: A reply timed out.
        is_tainted: The connection broke or a command was rejected, so it must not be reused.
        is_down: The node replied that the cluster is down.
    """

    def __init__(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        self.node = node
        self.connection = connection
        self.readonly = readonly
        self.waiting: deque[int] = deque()
        self.reading: asyncio.Task[None] | None = None
        self.is_silent = self.is_tainted = self.is_broken = self.is_down = False


class ScenarioExecutor:
    """Executes one multi-connection scenario.

    Attributes:
        heard: The timing and reply of each step, or None if the step was not sent.
        nodes: The node of each connection, by connection name.
        error: The last error on any connection.
        outlived: The first step that got a reply after CLUSTERDOWN on the same connection, if any.
        began: The start time on the event loop's clock.
    """

    def __init__(
        self,
        pool: ConnectionProvider,
        names: Mapping[str, str],
        encode: Callable[[Any], bytes],
        turn: int,
        *,
        leaderless: bool = False,
    ) -> None:
        """Create an executor.

        Args:
            names: Maps the scenario's short key names to the names on the server. The first key
                selects the shard.
            encode: Converts an argument to bytes.
            turn: Selects the node for connections that do not go to the primary.
            leaderless: Whether any node can take the place of the primary.
        """
        self.heard: list[StepResult | None] = []
        self.nodes: dict[str, str] = {}
        self.error = "nothing was answered"
        self.outlived: int | None = None
        self._pool = pool
        self._names = names
        self._short_names = {
            name.encode().decode("latin-1"): short for short, name in names.items()
        }
        self._encode = encode
        self._node_selector = turn
        self._leaderless = leaderless
        self._connections: dict[str, ScenarioConnection | None] = {}
        self._time = asyncio.get_running_loop().time
        self.began = self._time()

    @property
    def elapsed_us(self) -> float:
        """The microseconds since the start of the scenario."""
        return (self._time() - self.began) * 1e6

    async def play(self, steps: Sequence[Step]) -> None:
        """Execute the steps, for at most `MAX_SCENARIO_S`."""
        self.heard = [None] * len(steps)
        completed = False
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(MAX_SCENARIO_S):
                    await self._execute_steps(steps)
                completed = True
        finally:
            await self._release_connections(completed=completed)

    async def _execute_steps(self, steps: Sequence[Step]) -> None:
        first = 0  # the first step of the current pipeline
        for at, step in enumerate(steps):
            # Without a delay, consecutive steps on one connection are sent as one pipeline.
            if not step.then_ms and [s.line for s in steps[at + 1 : at + 2]] == [step.line]:
                continue
            if step.line == MOVE:
                await self._wait_for_primary_change(step.then_ms / 1000)
            elif step.line == PAUSE:
                await self._wait(step.then_ms, list(self._connections.values()))
            elif step.name == HANG_UP:
                await self._close_connection(step.line, at)
                await self._wait(step.then_ms, [])
            else:
                conn = await self._get_connection(step.line)
                if conn is not None:
                    await self._send(conn, steps, range(first, at + 1))
                await self._wait(step.then_ms, [conn])
            first = at + 1
        await self._wait(AWAIT_REPLY, list(self._connections.values()))

    # --- topology

    def _shard(self) -> Shard | None:
        return self._pool.topology().of_keys([next(iter(self._names.values()))])

    def _primary(self) -> str | None:
        shard = self._shard()
        return None if shard is None else shard.primary

    async def _wait_for_primary_change(self, timeout_s: float) -> None:
        before, until = self._primary(), self._time() + timeout_s
        while self._primary() in (before, None) and self._time() < until:  # noqa: ASYNC110
            await asyncio.sleep(PRIMARY_POLL_S)

    def _choose_node(self, name: str) -> str | None:
        """Return the node to which the connection `name` should be opened, or None if there is
        none."""
        shard = self._shard()
        if shard is not None and shard.primary is None and self._leaderless:
            shard = replace(shard, primary=shard.nodes[self._node_selector % len(shard.nodes)])
        if shard is None or name not in (REPLICA, STRANGER):
            return None if shard is None else shard.primary
        shards = [shard] if name == REPLICA else self._pool.topology().shards
        others = [node for each in shards for node in each.nodes if node != shard.primary]
        # List other shards' primaries twice to choose them more often, because only primaries
        # execute scripts.
        others += [each.primary for each in shards if each.primary in others]
        return others[self._node_selector % len(others)] if others else None

    # --- connections

    async def _get_connection(self, name: str) -> ScenarioConnection | None:
        """Return the connection `name`, opening it on first use; None if it is unusable."""
        if name not in self._connections:
            self._connections[name] = None
            node, readonly = self._choose_node(name), name == REPLICA
            try:
                if node is None:
                    raise ConnectFailed("no node claims to be the primary")
                connection = await self._pool.lend(node, readonly=readonly)
            except ConnectFailed as e:
                self.error = f"connect: {e}"
                return None
            self._connections[name], self.nodes[name] = (
                ScenarioConnection(node, connection, readonly=readonly),
                node,
            )
        conn = self._connections[name]
        return None if conn is None or conn.is_broken else conn

    async def _close_connection(self, name: str, at: int) -> None:
        """Close a connection, even if it has commands in flight."""
        if (conn := self._connections.get(name)) is not None:
            await _stop_reading(conn)
            await conn.connection.close()
            self.heard[at] = StepResult(math.ceil(self.elapsed_us))
        self._connections[name] = None

    async def _send(
        self, conn: ScenarioConnection, steps: Sequence[Step], step_indices: range
    ) -> None:
        for at in step_indices:
            self.heard[at] = StepResult(math.floor(self.elapsed_us))
        conn.waiting += step_indices
        try:
            await conn.connection.send(*(self._encode_step(steps[at]) for at in step_indices))
        except _CONNECTION_ERRORS as e:
            self._mark_broken(conn, e)
            return
        if conn.reading is None or conn.reading.done():
            conn.reading = asyncio.create_task(self._read_replies(conn))

    def _encode_step(self, step: Step) -> list[bytes | str]:
        """Return the command to send for a step: its only command, or an EVAL of its commands."""
        commands: list[list[bytes | str]] = [
            [self._encode(self._names.get(w, w) if isinstance(w, str) else w) for w in command]
            for command in step.commands
        ]
        if not step.script:
            return commands[0]
        named = (
            argument
            for command in step.commands
            for argument in command
            if isinstance(argument, str)
        )
        used_keys = [
            argument for argument in dict.fromkeys(named) if argument in self._names
        ] or KEYS[:1]
        # Always declare a key: a server may assume that a keyless script runs long, and take a long
        # leadership lease, which delays failovers.
        keys = [
            self._names[key]
            for key in ([OTHER_SLOT_KEY] if step.script == "undeclared" else used_keys)
        ]
        text = _build_script([len(command) for command in commands], loop=step.script == "loop")
        return ["EVAL", text, str(len(keys)), *keys, *(w for command in commands for w in command)]

    async def _read_replies(self, conn: ScenarioConnection) -> None:
        while conn.waiting:
            try:
                reply = await conn.connection.receive()
            except rx.ResponseError as e:
                reply = e
            except _CONNECTION_ERRORS as e:
                self._mark_broken(conn, e)
                return
            at = conn.waiting.popleft()
            sent = self.heard[at]
            assert sent is not None
            if conn.is_down and self.outlived is None:
                self.outlived = at
            self.heard[at] = StepResult(
                sent.sent, math.ceil(self.elapsed_us), self._normalize_reply(reply, conn)
            )

    def _normalize_reply(self, reply: Any, conn: ScenarioConnection) -> Any:
        """Return a reply with short key names, and with errors in the model's representation."""
        if isinstance(reply, str):
            return self._short_names.get(reply, reply)
        if isinstance(reply, list):
            return [self._normalize_reply(each, conn) for each in reply]
        if not isinstance(reply, Exception):
            return reply
        code = error_code(reply)
        is_definite = code in REFUSAL_CODES or is_declared_definite(conn.connection, reply)
        if is_definite or any(text in str(reply) for text in REFUSAL_TEXTS):
            self.error, conn.is_tainted = f"{code} {reply}", True
            conn.is_down |= CLUSTER_DOWN_TEXT in str(reply)
            return {"error": REFUSED}
        return {"error": code}

    def _mark_broken(self, conn: ScenarioConnection, error: Exception) -> None:
        self.error = f"connection: {error}"
        conn.is_broken = conn.is_tainted = True

    async def _wait(self, ms: int, connections: Sequence[ScenarioConnection | None]) -> None:
        """Sleep for `ms` or, if `ms` is `AWAIT_REPLY`, wait for the replies on `connections`."""
        if ms != AWAIT_REPLY:
            if ms:
                await asyncio.sleep(ms / 1000)
            return
        until = self._time() + REPLY_TIMEOUT_S
        for conn in connections:
            if conn and conn.reading and not conn.reading.done() and not conn.is_silent:
                _, pending = await asyncio.wait([conn.reading], timeout=until - self._time())
                conn.is_silent = bool(pending)

    async def _release_connections(self, *, completed: bool) -> None:
        """Return the clean connections to the pool, and close the others.

        If a connection broke, the idle connections to its node are probably dead too. An
        interrupted scenario may have left any connection inside MULTI or WATCH, so all are closed
        unless the scenario `completed`.
        """
        held = [*filter(None, self._connections.values())]
        try:
            while held:
                await _stop_reading(held[0])
                conn = held.pop(0)
                if conn.waiting or conn.is_tainted or not completed:
                    await conn.connection.close()
                else:
                    self._pool.take_back(conn.node, conn.connection, readonly=conn.readonly)
                if conn.is_broken:
                    await self._pool.forget(conn.node)
        finally:
            for conn in held:  # the operation's timeout expired during the release
                await _stop_reading(conn)
                await conn.connection.close()


async def _stop_reading(conn: ScenarioConnection) -> None:
    if conn.reading is not None and conn.reading.cancel():
        await asyncio.gather(conn.reading, return_exceptions=True)


def _build_script(lengths: Sequence[int], *, loop: bool) -> str:
    """Return a script that runs ARGV as commands of the given lengths and returns their replies."""
    calls, first = [], 1
    for length in lengths:
        calls.append(f"redis.pcall({','.join(f'ARGV[{first + i}]' for i in range(length))})")
        first += length
    return f"{'for i = 1, 3 do end ' if loop else ''}return {{{','.join(calls)}}}"
