"""One connection to a Redis-like server.

redis-py's asyncio connection is used directly, without its client on top: no pool, no retries, no
health checks, no reconnecting behind the harness' back. One invocation sends its commands once.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

import redis.exceptions as rx
from redis.asyncio.connection import (
    AbstractConnection,
    Connection,
    SSLConnection,
    UnixDomainSocketConnection,
)
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from harness.client import ConnectFailed, WrongReply
from harness.errors import reason
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.inputs.credentials import Credentials
from harness.redis.client import replies
from harness.redis.client.parsers import ASYNC_PARSER
from harness.redis.client.tls import tls_arguments
from harness.topology import Topology

_pack: Callable[[tuple[Any, ...]], bytes] | None = None
with contextlib.suppress(ImportError):  # redis-py works without it too
    import hiredis

    _pack = hiredis.pack_command


class Lender(Protocol):
    """Lends an operation more connections of its client."""

    def topology(self) -> Topology:
        """Return the shards as they are now, as far as it is known."""
        ...

    async def lend(self, node: str, *, readonly: bool) -> RedisConnection:
        """Return an open connection, which the caller closes or gives back. `readonly`: for reads,
        whatever role the node has. Raises `ConnectFailed`."""
        ...

    def take_back(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        """Take a connection back on which nothing is left."""
        ...

    async def forget(self, node: str) -> None:
        """Close the connections to a node that are not lent."""
        ...


class _Certified(SSLConnection):
    """A connection with TLS whose certificate must name a given host."""

    def __init__(self, name: str, **options: Any) -> None:
        super().__init__(**options)
        self._name = name

    def _connection_arguments(self) -> Any:
        return {**super()._connection_arguments(), "server_hostname": self._name}


class RedisConnection:
    """One connection: opened once, used for one invocation after the other, never reopened."""

    def __init__(
        self,
        address: Address,
        credentials: Credentials,
        timeout_s: float,
        *,
        readonly: bool = False,
        fenced: bool = False,
        of_primary: bool = False,
        certified_as: str | None = None,
    ) -> None:
        """`certified_as`: the host that a certificate must name, if it is not that of the address,
        which may be a proxy's. `of_primary`: the node must say that it is a primary. `readonly`:
        allow reads of a replica (READONLY of Redis Cluster). `fenced`: replicas must not answer
        without it, so the role is asked before and after each command, too."""
        self.address = address
        self.lender: Lender | None = None  # of the client that has opened it
        self.asking = False  # whether each command follows an ASK redirection
        self._queues = False  # whether the server queues commands, between MULTI and EXEC
        self._of_primary = of_primary
        self._readonly = readonly
        self.fenced = fenced
        self._timeout_s = timeout_s
        self._credentials = credentials
        self._certified_as = certified_as
        kind: Callable[..., AbstractConnection] = Connection
        where: dict[str, Any] = {"host": address[0], "port": address[1]}
        self._tls = credentials.tls
        if is_socket(address):
            kind, where = UnixDomainSocketConnection, {"path": address[0]}
        elif credentials.tls:
            kind = partial(_Certified, certified_as or address[0])
            where |= tls_arguments(credentials)
        username, password = credentials.encoded()
        self._connection: Any = kind(
            **where,
            username=username,
            password=password,
            protocol=2,
            parser_class=ASYNC_PARSER,
            decode_responses=True,
            encoding="latin-1",  # of replies: whatever bytes a value has
            socket_timeout=None,
            socket_connect_timeout=timeout_s,
            driver_info=None,
            retry=Retry(NoBackoff(), 0),
            health_check_interval=0,
        )

    def another(self) -> RedisConnection:
        """Return a connection to the same node, which is not open yet."""
        made = RedisConnection(
            self.address,
            self._credentials,
            self._timeout_s,
            readonly=self._readonly,
            fenced=self.fenced,
            of_primary=self._of_primary,
            certified_as=self._certified_as,
        )
        made.asking = self.asking
        return made

    async def open(self) -> None:
        """Connect and log in; raises `ConnectFailed`."""
        try:
            async with asyncio.timeout(self._timeout_s):
                await self._connection.connect()
                await self._handshake()
        except (rx.RedisError, OSError, TimeoutError, WrongReply) as e:
            await self.close()
            failed = ConnectFailed(" ".join(reason(e).split())[:160])
            failed.wrong_reply = isinstance(e, WrongReply)
            raise failed from e
        except asyncio.CancelledError:  # whoever waits for it has given up
            await self.close()
            raise

    async def _handshake(self) -> None:
        """Wait until the server answers: a proxy may have accepted the connection, or the kernel on
        behalf of a stopped process. An error other than LOADING is an answer too. The text of the
        ping is this connection's own, so that another client's reply is noticed."""
        text = self._text()
        with contextlib.suppress(rx.ResponseError):
            reply = await self.call("PING", text)
            if reply != text:
                raise WrongReply("PING", reply, repr(text))
        if self._of_primary and replies.role(await self.call("ROLE")) != "primary":
            raise rx.ResponseError("the node is not the primary")
        if self._readonly:
            with contextlib.suppress(rx.ResponseError):
                replies.ok("READONLY", await self.call("READONLY"))

    def _text(self) -> str:
        """Return a text that no other open connection to the server sends."""
        writer = getattr(self._connection, "_writer", None)
        own = writer.get_extra_info("sockname") if writer is not None else None
        return f"harness {own[0]}:{own[1]}" if own else f"harness {id(self)}"

    @property
    def is_open(self) -> bool:
        """Whether it is connected, as far as this end knows."""
        writer = self._connection._writer
        if writer is not None and writer.is_closing():
            self._connection._close()  # else it warns that nobody did
        return bool(self._connection.is_connected)

    async def call(self, *command: Any) -> Any:
        """Send a command and return its reply; raises redis-py's exceptions."""
        reply = (await self.calls(command))[0]
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Send commands in one write; return the replies in order, error replies as exceptions.

        Raises only errors that leave replies unread: a lost connection, and LOADING, which redis-py
        treats as one; the connection must be closed then. A server may close it after an error;
        that error then stands for replies that would have told nothing else.
        """
        if self.asking:
            return await self._ask(commands)
        await self.send(*commands)
        connection = self._connection
        received: list[Any] = []
        for _ in commands:
            try:
                received.append(await connection.read_response())
            except rx.ResponseError as e:
                received.append(e)
            except rx.ConnectionError:
                if not _tell_all(received, commands):
                    raise
                return received + received[-1:] * (len(commands) - len(received))
        return received

    async def send(self, *commands: Sequence[Any]) -> None:
        """Send commands in one write; `receive` returns what comes back."""
        connection = self._connection
        if not connection.is_connected:
            raise rx.ConnectionError("connection is closed")
        if _pack is None:
            encoded = [[w.encode() if isinstance(w, str) else w for w in c] for c in commands]
            packed = b"".join(connection.pack_commands(encoded))
        else:  # redis-py's own packing, in Python, costs a tenth of an operation
            packed = b"".join([_pack(tuple(c)) for c in commands])
        await connection.send_packed_command(packed, check_health=False)

    async def _ask(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        """Send commands, each behind ASKING, which holds for one command or transaction."""
        sent: list[Sequence[Any]] = []
        wanted = []  # which of the replies are those of the commands
        for command in commands:
            if not self._queues:
                sent.append(("ASKING",))
            wanted.append(len(sent))
            sent.append(command)
            ends = command[0] in ("EXEC", "DISCARD")
            self._queues = command[0] == "MULTI" or (self._queues and not ends)
        self.asking = False
        try:
            received = await self.calls(*sent)
        finally:
            self.asking = True
        return [received[i] for i in wanted]

    async def receive(self) -> Any:
        """Return the next message that a server pushes after SUBSCRIBE, or the next reply to what
        was sent. Raises it if it is an error."""
        return await self._connection.read_response()

    async def close(self) -> None:
        """Close it at once: TLS would wait for a farewell that a broken server never sends."""
        writer = self._connection._writer
        await self._connection.disconnect(nowait=True)
        if writer is not None and self._tls:
            writer.transport.abort()


def _tell_all(received: Sequence[Any], commands: Sequence[Sequence[Any]]) -> bool:
    """Return whether the replies so far end with an error after which the other commands have no
    effect: they ask for the role, or belong to the transaction that it aborts."""
    if not received or not isinstance(received[-1], rx.ResponseError):
        return False
    names = [command[0] for command in commands]
    before, left = names[: len(received) - 1], names[len(received) :]
    if "MULTI" in before and "EXEC" in left:
        left = left[left.index("EXEC") + 1 :]
    return all(name == "ROLE" for name in left)


async def with_role(connection: RedisConnection, *command: Any) -> tuple[Any, str | None]:
    """Return a command's reply, and the role (`primary`, `replica`) of the node that executed it.
    Raises the command's error, if it is one."""
    (reply,), role = await with_roles(connection, command)
    if isinstance(reply, Exception):
        raise reply
    return reply, role


async def with_roles(
    connection: RedisConnection, *commands: Sequence[Any]
) -> tuple[list[Any], str | None]:
    """Return the replies of commands, error replies as exceptions, and the role of the node right
    after them, None if ROLE is not permitted.

    All are sent in one write, so the server executes them one after the other. On a fenced
    connection the role is `replica` only if it was so right before, too: a node may be demoted
    after it has executed the commands.
    """
    if not connection.fenced:
        *replied, after = await connection.calls(*commands, ("ROLE",))
        return replied, _role_of(after)
    before, *replied, after = await connection.calls(("ROLE",), *commands, ("ROLE",))
    roles = _role_of(before), _role_of(after)
    return replied, "primary" if "primary" in roles else roles[1]


def _role_of(reply: Any) -> str | None:
    return None if isinstance(reply, Exception) else replies.role(reply)


def error_of_exec(multi: Any, queued: Sequence[Any], error: Exception) -> Exception:
    """Return what to raise for a transaction whose EXEC got an error, given the replies to MULTI
    and to its commands. Without MULTI these were executed one by one, whatever EXEC says."""
    if isinstance(multi, Exception) and not all(isinstance(each, Exception) for each in queued):
        return rx.ConnectionError(f"MULTI was refused, but not what followed it: {multi}")
    # A cluster names the right node where it refuses to queue a command.
    return next((reply for reply in queued if isinstance(reply, rx.AskError)), error)


async def whole_transaction(
    connection: RedisConnection,
    *commands: Sequence[Any],
    pause_s: float = 0.0,
    wrong: int | None = None,
) -> tuple[list[Any], str | None]:
    """Send a transaction like `transaction`, on a connection that has watched no key."""
    result, role = await transaction(connection, *commands, pause_s=pause_s, wrong=wrong)
    if result is None:
        raise WrongReply("EXEC", None, "an array: no key was watched")
    return result, role


async def transaction(
    connection: RedisConnection,
    *commands: Sequence[Any],
    pause_s: float = 0.0,
    wrong: int | None = None,
) -> tuple[list[Any] | None, str | None]:
    """Send commands between MULTI and EXEC; return their replies, None if a WATCH aborted the
    transaction, and the role, see `with_roles`. All go in one write. `pause_s`: send EXEC so much
    later, as the node may lose its role meanwhile. `wrong`: the position of a command that must
    fail when it is executed, while the others take effect; the replies are without its error.
    Raises the error of EXEC, or the first other one among the replies, and `WrongReply`."""
    if pause_s:
        # The role in which the node executes it, which a ROLE after it might not tell.
        commands = (*commands, ("ROLE",))
        multi, *queued = await connection.calls(("MULTI",), *commands)
        await asyncio.sleep(pause_s)
        refused = next((reply for reply in queued if isinstance(reply, Exception)), None)
        try:
            (result,), role = await connection.calls(("EXEC",)), None
        except rx.ConnectionError:
            if refused is None:
                raise
            raise refused from None  # which has aborted the transaction
    else:
        whole = ("MULTI",), *commands, ("EXEC",)
        (multi, *queued, result), role = await with_roles(connection, *whole)
    if isinstance(result, Exception):
        raise error_of_exec(multi, queued, result)
    replies.ok("MULTI", multi)
    for command, reply in zip(commands, queued, strict=True):
        if reply != "QUEUED":
            raise WrongReply(f"{command[0]} in MULTI", reply, "QUEUED")
    if result is None:
        return None, role
    replied = list(replies.array("EXEC", result, length=len(commands)))
    error = None if wrong is None else replied.pop(wrong)
    for each in replied:
        if isinstance(each, Exception):
            raise each
    if wrong is not None and not isinstance(error, Exception):
        raise WrongReply(f"{commands[wrong][0]} in EXEC", error, "an error")
    if pause_s:
        role = replies.role(replied.pop())
    return replied, role
