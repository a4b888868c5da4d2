"""The connections and keys of one scenario of the workload `blocking`."""

from collections.abc import Iterable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.plugins.fuzzers.blocking.records import KEYS
from harness.redis.client import ConnectionProvider, RedisConnection, WrongReply, error_code
from harness.redis.client.errors import ROUTING_CODES, STATE_CODES

INFO: Final = "INFO"  # Redis 6 cannot select both of the sections `replication` and `stats`
PAUSE_MS: Final = 1000  # ends a pause if its scenario is interrupted
PAUSE: Final = f"CLIENT PAUSE {PAUSE_MS} WRITE"
PADDING: Final = "x" * 30_000
SHADOW_KEYS: Final = tuple(key.upper() for key in KEYS)
REFUSALS: Final = frozenset(
    f"-{code}" for code in (*ROUTING_CODES, *STATE_CODES, "BUSY", "NOPERM", "EXECABORT")
)


class Disturbed(Exception):
    """A fault or a delay has invalidated a premise of the scenario, which cannot be checked."""


class Session:
    """Borrows connections, and translates between recorded commands and those on the wire.

    Attributes:
        arguments: The arguments to send instead of placeholders such as `@a`.
        shard: The shard of the keys when the scenario began.
    """

    def __init__(self, pool: ConnectionProvider, prefix: str) -> None:
        """Create a session whose keys begin with `prefix`. Raises `Disturbed`."""
        self.pool = pool
        self._placeholders = {prefix + key[1:]: key for key in (*KEYS, *SHADOW_KEYS)}
        self._placeholders[PADDING] = "padding"
        self.arguments: dict[str, Any] = {key: name for name, key in self._placeholders.items()}
        self._borrowed: list[tuple[str, RedisConnection, bool]] = []
        shard = pool.topology().of_keys([prefix])
        if shard is None or shard.primary is None:
            raise Disturbed("no node claims to be the primary")
        self.shard, self.primary = shard, shard.primary

    async def connect(self, node: str, *, readonly: bool = False) -> RedisConnection:
        """Borrow a connection, on which any database may be selected. Raises `ConnectFailed`."""
        connection = await self.pool.lend(node, readonly=readonly)
        self._borrowed.append((node, connection, readonly))
        return connection

    async def close(self, *, reuse: bool) -> None:
        """Return the connections. Reuse exposes state that a server failed to reset."""
        for node, connection, readonly in self._borrowed:
            if reuse and connection.is_open:
                self.pool.take_back(node, connection, readonly=readonly)
            else:
                await connection.close()
                if not reuse:  # the idle connections may be broken too
                    await self.pool.forget(node)

    def encode(self, command: str) -> list[Any]:
        return [self.arguments.get(arg, arg) for arg in command.split()]

    def decode(self, reply: Any) -> Any:
        if isinstance(reply, list):
            return [self.decode(each) for each in reply]
        if isinstance(reply, Exception):
            return f"-{error_code(reply)}"
        return self._placeholders.get(reply, reply)

    async def send(self, connection: RedisConnection, *commands: str) -> None:
        await connection.send(*map(self.encode, commands))

    async def receive(self, connection: RedisConnection) -> Any:
        """Return the next reply, even if it is an error."""
        try:
            return self.decode(await connection.receive())
        except rx.ResponseError as e:
            return self.decode(e)

    async def attempt(self, connection: RedisConnection, *commands: str) -> list[Any]:
        """Send commands in one write, and return their replies, including errors."""
        await self.send(connection, *commands)
        return [await self.receive(connection) for _ in commands]

    async def run(self, connection: RedisConnection, *commands: str) -> list[Any]:
        """Send commands in one write, and return their replies. Raises the first error."""
        await self.send(connection, *commands)
        return await self.results(connection, len(commands))

    async def results(self, connection: RedisConnection, count: int) -> list[Any]:
        """Return the next replies. Raises the first error."""
        return [self.decode(await connection.receive()) for _ in range(count)]

    async def expect_no_reply(self, finished: Sequence[tuple[str, RedisConnection]]) -> None:
        """Raise `WrongReply` if a command whose reply was read has a second reply."""
        finished = [(command, connection) for command, connection in finished if connection.is_open]
        for _, connection in finished:
            await self.send(connection, "ECHO end")
        for command, connection in finished:
            reply = await self.receive(connection)
            if reply == "end":
                continue
            if reply not in ("-MOVED", "-CLUSTERDOWN"):  # no node redirects ECHO
                require_accepted(reply)
            raise WrongReply(command, reply, "no second reply")


def require_accepted(reply: Any) -> None:
    """Raise `Disturbed` if any part of a reply shows that the node refused a command."""
    if isinstance(reply, list):
        for each in reply:
            require_accepted(each)
    elif reply in REFUSALS:
        raise Disturbed(f"{reply[1:]} from the node")


def list_clients(ids: Iterable[int]) -> str:
    """Return the command whose reply `waiting_clients` parses."""
    return f"CLIENT LIST ID {' '.join(map(str, ids))}"


def waiting_clients(listing: str) -> dict[int, str]:
    """Return the last command of each blocked or shard-subscribed client in CLIENT LIST, by id."""
    clients = (dict(f.partition("=")[::2] for f in line.split()) for line in listing.splitlines())
    return {
        int(client["id"]): client["cmd"].upper()
        for client in clients
        if "b" in client["flags"] or client.get("ssub", "0") != "0"
    }


def lead_over(primary: dict[str, str], replica: dict[str, str]) -> int | None:
    """Return a replica's offset minus the primary's, or None if it does not follow that primary."""
    follows = replica.get("master_replid") == primary["master_replid"]
    if not follows or replica.get("master_link_status") != "up":
        return None
    return int(replica["slave_repl_offset"]) - int(primary["master_repl_offset"])


def time_ms(time: Sequence[str]) -> int:
    """Parse the reply to TIME."""
    return int(time[0]) * 1000 + int(time[1]) // 1000
