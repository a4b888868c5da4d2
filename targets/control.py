"""The control path: how a target queries its nodes, on connections that no fault cuts."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, Generic, TypeVar

import redis.exceptions as rx

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed, LoginRefused, NotDone
from harness.redis.client import ConnectFailed, Credentials, RedisConnection, WrongReply, replies

POLL_S = 0.02
T = TypeVar("T")


class ControlPath:
    """Queries nodes. Each query opens a connection, or, with `keep`, reuses the last one to that
    node, which suits frequent queries."""

    def __init__(self, env: Environment, credentials: Credentials, *, keep: bool = False) -> None:
        self._env = env
        self._keep = keep
        self._credentials = credentials
        self._connections: dict[str, RedisConnection] = {}
        self._last_errors: dict[str, str] = {}  # by node, while its queries fail

    async def ask(self, node: str, *command: Any, timeout_s: float = 2.0) -> Any:
        """Return a node's reply to a command. Raises `EnvironmentFailed` if there is none in time;
        `NotDone` if it is an error, or if the command was never sent."""
        (reply,) = await self.ask_all(node, command, timeout_s=timeout_s)
        return reply

    async def ask_all(
        self, node: str, *commands: Sequence[Any], timeout_s: float = 2.0
    ) -> list[Any]:
        """Return a node's replies to commands that are sent at once. Raises `EnvironmentFailed` if
        some don't come in time, or if one is an error."""
        connection = self._connections.pop(node, None)
        try:
            async with asyncio.timeout(timeout_s):
                if connection is None or not connection.is_open:
                    address = self._env.control_address(node)
                    connection = RedisConnection(address, self._credentials, timeout_s)
                    await connection.open()
                received = await connection.calls(*commands)
                if error := next((r for r in received if isinstance(r, Exception)), None):
                    raise error
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
            if connection is not None:
                await connection.close()
            cause = e.__cause__ if isinstance(e, ConnectFailed) else e
            if isinstance(cause, rx.AuthenticationError):
                raise LoginRefused.by(node, cause) from e
            why = str(e) or f"nothing came within {timeout_s:g} s"
            connected = not isinstance(e, ConnectFailed)
            self._last_errors[node] = f"{commands[0][0]}: {why}" if connected else why
            had_none = len(commands) == 1 and isinstance(e, ConnectFailed | rx.ResponseError)
            kind = NotDone if had_none else EnvironmentFailed
            raise kind(f"{node} did not answer {commands[0][0]}: {why}") from e
        self._last_errors.pop(node, None)
        unused: RedisConnection | None = connection
        if self._keep:
            unused, self._connections[node] = self._connections.get(node), connection
        if unused is not None:
            await unused.close()
        return received

    async def role(self, node: str, timeout_s: float = 1.0) -> list[Any] | None:
        """Return a node's reply to ROLE, or None if there is none in time, or not that of a primary
        or a replica."""
        try:
            role = await self.ask(node, "ROLE", timeout_s=timeout_s)
            replies.role(role)
        except (EnvironmentFailed, WrongReply):
            return None
        return list(role)

    async def is_primary(self, node: str, timeout_s: float = 1.0) -> bool | None:
        """Return whether a node claims to be a primary; None if it does not answer in time."""
        role = await self.role(node, timeout_s)
        return None if role is None else replies.role(role) == "primary"

    async def may_run(self, node: str) -> bool:
        """Return whether a node runs, as far as is known: its machine may not answer."""
        try:
            return await self._env.state(node) != "dead"
        except EnvironmentFailed:
            return True

    async def wait(
        self, node: str, condition: Callable[[str], Awaitable[bool]], what: str, timeout_s: float
    ) -> None:
        """Wait until a condition is met for a node. Raises `EnvironmentFailed` if the node ends, or
        if it is not met in time. `what` completes that error's sentence about the node, as in "is
        not ready"; the error also says why the last query of the node failed, if it did."""
        deadline = self._env.now() + int(timeout_s * 1e9)
        self._last_errors.pop(node, None)
        while not await condition(node):
            if await self._env.state(node) == "dead":
                raise EnvironmentFailed(f"{node} exited: {await self._env.log_tail(node)}")
            if self._env.now() > deadline:
                error = self._last_errors.get(node)
                why = "" if error is None else f"; last error: {error}"
                raise EnvironmentFailed(f"{node} {what} after {timeout_s:.0f} s{why}")
            await asyncio.sleep(POLL_S)

    async def answers(self, node: str) -> bool:
        """Return whether a node answers ROLE. Raises `LoginRefused`: no waiting helps then."""
        try:
            replies.role(await self.ask(node, "ROLE", timeout_s=1.0))
        except LoginRefused:
            raise
        except WrongReply as e:
            self._last_errors[node] = str(e)
            return False
        except EnvironmentFailed:
            return False
        return True

    async def close(self) -> None:
        for connection in self._connections.values():
            await connection.close()
        self._connections.clear()


class Refreshed(Generic[T]):
    """What nodes have answered, asked anew in the background when it is old. One question is under
    way at a time: one that waited for a dead node must not replace what was learned meanwhile."""

    def __init__(
        self, env: Environment, ask: Callable[[], Awaitable[Callable[[], T]]], every_ns: int
    ) -> None:
        """`ask`: asks the nodes, and returns what keeps and returns the answer. It is not called
        before the first `now`."""
        self._env = env
        self._ask = ask
        self._every_ns = every_ns
        self._asked: int | None = None
        self._changes = 0
        self._lock = asyncio.Lock()
        self._refreshing: asyncio.Task[T] | None = None

    async def now(self) -> T:
        """Ask, and return the answer."""
        async with self._lock:
            while True:
                self._asked, changes = self._env.now(), self._changes
                keep = await self._ask()
                if changes == self._changes:
                    return keep()

    def outdate(self) -> None:
        """Note that somebody has changed what is asked for: answers to questions that are under way
        may be old, and are not kept."""
        self._changes += 1

    def refresh(self) -> None:
        """Begin to ask if the last answer is old."""
        under_way = self._refreshing is not None and not self._refreshing.done()
        old = self._asked is not None and self._env.now() - self._asked >= self._every_ns
        if old and not under_way:
            self._refreshing = asyncio.get_running_loop().create_task(self.now())

    async def close(self) -> None:
        if self._refreshing is not None:
            self._refreshing.cancel()
            await asyncio.gather(self._refreshing, return_exceptions=True)


@contextlib.contextmanager
def suppress_unless_refused() -> Iterator[None]:
    """Go on after a command whose answer did not come: whether it had an effect is seen later.
    Raises `NotDone`."""
    try:
        yield
    except NotDone:
        raise
    except EnvironmentFailed:
        pass


def fields(info: Any) -> dict[str, str]:
    """Return the fields of a reply to INFO."""
    lines = (line.partition(":") for line in str(info).splitlines())
    return {name: value.strip() for name, colon, value in lines if colon}
