"""The harness's admin connections to a target's nodes, which bypass network faults."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any

import redis.exceptions as rx

from harness.environments.protocol import Environment, runs_models
from harness.errors import EnvironmentFailed, LoginRefused, NotExecuted
from harness.redis.client import ConnectFailed, Credentials, RedisConnection, WrongReply, replies
from harness.redis.client.parsers import rejection_text
from harness.redis.info import parse_info_fields
from targets.polling_connections import PollingConnections

POLL_S = 0.02
# Real servers can take many seconds to converge, and each poll costs CPU time on both sides.
POLL_BACKOFF, MAX_POLL_S = 1.2, 0.2


class ControlPath:
    """Sends administrative commands to nodes, bypassing network faults.

    Each query opens a new connection, except for the polls of simulated servers. With `keep`, one
    connection per node is reused for all queries.
    Opening a TLS connection takes several round trips, so it may use `tls_timeout_s`.

    Attributes:
        missing: The commands that are never sent.
        role_query: The command that reports the role of a server whose INFO does not.
        sent: How often each command was sent, by node and command name.
    """

    missing: frozenset[str] = frozenset()
    role_query: Sequence[str] = ()

    def __init__(
        self,
        env: Environment,
        credentials: Credentials,
        *,
        keep: bool = False,
        probe_prefix: str = "harness:",
        tls_timeout_s: float = 0,
    ) -> None:
        self._env = env
        self._keep = keep or getattr(env, "uses_tunnels", False)  # a tunnel is slow to open
        self._credentials = credentials
        self._probe_prefix = probe_prefix
        self._open_s = tls_timeout_s if credentials.tls else 0
        self.sent: Counter[tuple[str, bytes]] = Counter()
        self._connections: dict[str, RedisConnection] = {}
        self._polling = PollingConnections(env)
        self._last_errors: dict[str, str] = {}  # Each node's latest error, until a query succeeds.

    def connection_to(self, node: str, timeout_s: float = 2.0) -> RedisConnection:
        """Return a new, unopened connection."""
        connection = RedisConnection(self._env.control_address(node), self._credentials, timeout_s)
        connection.missing = self.missing
        return connection

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        """Return a node's reply to a command.

        Raises `EnvironmentFailed` on a timeout, and `NotExecuted` on an error reply or if the
        command was never sent.
        """
        (reply,) = await self.ask_all(node, command, timeout_s=timeout_s)
        return reply

    async def ask_all(
        self, node: str, *commands: Sequence[Any], timeout_s: float = 2.0
    ) -> list[Any]:
        """Pipeline commands to a node. Raises `EnvironmentFailed` on a timeout or error reply."""
        try:
            if self._polling.accepts(commands):
                connect = partial(self.connection_to, node, timeout_s)
                self._count(node, commands)
                received = await self._polling.poll(node, connect, commands, timeout_s)
                _raise_error_reply(received)
            else:
                received = await self._send(node, commands, timeout_s)
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            cause = e.__cause__ if isinstance(e, ConnectFailed) else e
            if isinstance(cause, rx.AuthenticationError):
                raise LoginRefused.from_error(node, cause) from e
            why = str(e) or f"nothing came within {timeout_s:g} s"
            connected = not isinstance(e, ConnectFailed)
            self._last_errors[node] = f"{commands[0][0]}: {why}" if connected else why
            # In a pipeline, other commands may have run even if one was rejected.
            not_executed = len(commands) == 1 and isinstance(e, ConnectFailed | rx.ResponseError)
            error_type = NotExecuted if not_executed else EnvironmentFailed
            raise error_type(f"{node} did not answer {commands[0][0]}: {why}") from e
        self._last_errors.pop(node, None)
        return received

    def _count(self, node: str, commands: Sequence[Sequence[Any]]) -> None:
        for name, *_ in commands:
            self.sent[node, str(name).encode()] += 1

    async def _send(
        self, node: str, commands: Sequence[Sequence[Any]], timeout_s: float
    ) -> list[Any]:
        # Removed while in use, so that concurrent queries never share a connection.
        connection = self._connections.pop(node, None)
        try:
            if connection is None or not connection.is_open:
                connection = self.connection_to(node, max(timeout_s, self._open_s))
                # A slow handshake or renewal of the password must not look like a dead node.
                if self._open_s or self._credentials.command:
                    await connection.open()
            async with asyncio.timeout(timeout_s):
                if not connection.is_open:
                    await connection.open()
                self._count(node, commands)
                received = await connection.calls(*commands)
                _raise_error_reply(received)
        except ConnectFailed, rx.RedisError, OSError, TimeoutError:
            if connection is not None:
                await connection.close()
            raise
        unused: RedisConnection | None = connection
        if self._keep:
            unused, self._connections[node] = self._connections.get(node), connection
        if unused is not None:
            await unused.close()
        return received

    async def role(self, node: str, timeout_s: float = 1.0) -> list[Any] | None:
        """Return a node's reply to ROLE, or None if the query fails or the role is unexpected.

        The expected roles are primary and replica.
        """
        try:
            role = await self.ask(node, "ROLE", timeout_s=timeout_s)
            replies.role(role)
        except EnvironmentFailed:
            return None
        except WrongReply as e:
            self.explain(node, str(e))
            return None
        return list(role)

    async def info(self, node: str, *sections: str, timeout_s: float = 1.0) -> dict[str, str]:
        """Return the fields of sections of INFO, with the role if `role_query` is needed for it.

        All come from one connection, and so from one server. Raises `EnvironmentFailed`.
        """
        queries = [*(("INFO", each) for each in sections), *filter(None, [self.role_query])]
        received = await self.ask_all(node, *queries, timeout_s=timeout_s)
        role = replies.stated_role(received.pop()) if self.role_query else None
        fields = parse_info_fields("\n".join(map(str, received)))
        return fields | {"role": "master" if role == "primary" else "slave"} if role else fields

    async def is_primary(self, node: str, timeout_s: float = 1.0) -> bool | None:
        """Return whether a node claims to be a primary; None if it does not answer in time."""
        role = await self.role(node, timeout_s)
        return None if role is None else replies.role(role) == "primary"

    async def may_be_running(self, node: str) -> bool:
        """Return whether a node may be running. An unreachable machine counts as running."""
        try:
            return await self._env.state(node) != "dead"
        except EnvironmentFailed:
            return True

    async def wait(
        self,
        node: str,
        condition: Callable[[str], Awaitable[bool]],
        what: str,
        timeout_s: float,
        deadline: int | None = None,
    ) -> None:
        """Poll until a condition holds for a node.

        Raises `EnvironmentFailed` if the node exits or the timeout expires. `what` completes the
        error message, as in "is not ready"; the message also includes the last failed query.
        Several waits share one timeout if they pass the same `deadline`.
        """
        deadline = deadline or self._env.now() + int(timeout_s * 1e9)
        self._last_errors.pop(node, None)
        pause_s = POLL_S
        while not await condition(node):
            await self.require_running(node)
            if self._env.now() > deadline:
                why = self.last_error(node)
                raise EnvironmentFailed(f"{node} {what} after {timeout_s:.0f} s{why}")
            await asyncio.sleep(pause_s)
            if not runs_models(self._env):
                pause_s = min(pause_s * POLL_BACKOFF, MAX_POLL_S)

    async def require_running(self, node: str) -> None:
        """Raise `EnvironmentFailed` if a process has exited."""
        if await self._env.state(node) == "dead":
            raise EnvironmentFailed(f"{node} exited: {await self._env.log_tail(node)}")

    def last_error(self, node: str) -> str:
        """Return why a node's latest query failed, as a message suffix, or ""."""
        return f"; last error: {self._last_errors[node]}" if node in self._last_errors else ""

    async def is_responsive(self, node: str) -> bool:
        """Return whether a node replies to queries. Raises `LoginRefused`, which is permanent."""
        if "ROLE" in self.missing:
            return await self.replies_to_get(node)
        try:
            replies.role(await self.ask(node, "ROLE", timeout_s=1.0))
        except LoginRefused:
            raise
        except WrongReply as e:
            self._last_errors[node] = str(e)
            return False
        except EnvironmentFailed as e:
            if isinstance(e.__cause__, rx.NoPermissionError):
                raise LoginRefused(f"the ACL user may not send ROLE to {node}; grant +role") from e
            return False
        return True

    async def replies_to_get(self, node: str, *, or_error: bool = False) -> bool:
        """Return whether a node executes GET, the one query that every server has.

        With `or_error`, an error reply is enough. Raises `LoginRefused`.
        """
        connection = self.connection_to(node)
        try:
            async with asyncio.timeout(2.0):
                await connection.open(handshake=False)
                await connection.call("GET", f"{self._probe_prefix}absent")
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            cause = e.__cause__ if isinstance(e, ConnectFailed) else e
            if isinstance(cause, rx.AuthenticationError):
                raise LoginRefused.from_error(node, cause) from e
            why = rejection_text(e) or str(e) or "no reply"
            self._last_errors[node] = why if isinstance(e, ConnectFailed) else f"GET: {why}"
            # Waiting cannot fix a missing permission. The probe of the commands reports it.
            is_ready = isinstance(e, rx.NoPermissionError | rx.MovedError)
            return isinstance(e, rx.ResponseError) if or_error else is_ready
        finally:
            await connection.close()
        return True

    def explain(self, node: str, reason: str) -> None:
        """Record why the condition of `wait` does not hold, for the error after its timeout."""
        self._last_errors[node] = reason

    async def close(self) -> None:
        connections, self._connections = self._connections, {}  # queries may run meanwhile
        for connection in connections.values():
            await connection.close()
        await self._polling.close()


def _raise_error_reply(received: Sequence[Any]) -> None:
    if error := next((each for each in received if isinstance(each, Exception)), None):
        raise error


class PolledValue[T]:
    """The result of polling nodes, refreshed in the background when it is stale.

    Only one poll runs at a time, so a poll that waited for a dead node cannot overwrite a newer
    result.
    """

    def __init__(
        self, env: Environment, ask: Callable[[], Awaitable[Callable[[], T]]], every_ns: int
    ) -> None:
        """Create a value that has not been polled yet.

        Background refreshes start after the first call of `now`.

        Args:
            ask: Polls the nodes, and returns a function that stores and returns the result. That
                function is not called if `invalidate` was called during the poll.
            every_ns: The age at which a result becomes stale.
        """
        self._env = env
        self._poll = ask
        self._every_ns = every_ns
        self._last_poll_ns: int | None = None
        self._invalidations = 0
        self._lock = asyncio.Lock()
        self._refreshing: asyncio.Task[T] | None = None

    async def now(self) -> T:
        """Poll now and return the result."""
        async with self._lock:
            while True:
                self._last_poll_ns, changes = self._env.now(), self._invalidations
                store_result = await self._poll()
                if changes == self._invalidations:
                    return store_result()

    def invalidate(self) -> None:
        """Discard the poll in flight and repeat it, because the polled state has just changed."""
        self._invalidations += 1

    def refresh(self, *, has_changed: bool = False) -> None:
        """Start a background poll if the last result is stale, or the state is known to differ."""
        if has_changed and self._last_poll_ns is not None:
            self._last_poll_ns -= self._every_ns
        in_flight = self._refreshing is not None and not self._refreshing.done()
        is_stale = (
            self._last_poll_ns is not None
            and self._env.now() - self._last_poll_ns >= self._every_ns
        )
        if is_stale and not in_flight:
            self._refreshing = asyncio.get_running_loop().create_task(self.now())

    async def close(self) -> None:
        if self._refreshing is not None:
            self._refreshing.cancel()
            await asyncio.gather(self._refreshing, return_exceptions=True)


@contextlib.contextmanager
def suppress_unless_refused() -> Iterator[None]:
    """Suppress the failure of a command that may have run, such as a timeout.

    The caller checks the command's effect later. `NotExecuted` still propagates.
    """
    try:
        yield
    except NotExecuted:
        raise
    except EnvironmentFailed:
        pass
