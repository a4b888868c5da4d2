"""A single connection to a Redis-compatible server, and transactions on it.

The connection uses redis-py's asyncio connection directly, without the client on top of it. There
is no pool, retry, health check or automatic reconnect, so each invocation sends its commands at
most once.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

import redis.exceptions as rx
from redis.asyncio.connection import (
    AbstractConnection,
    Connection,
    UnixDomainSocketConnection,
)
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.driver_info import DriverInfo
from redis.event import EventDispatcher

from harness.client import ConnectFailed, WrongReply
from harness.errors import error_reason
from harness.history.operations import LOGIN_REFUSED, Op
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.inputs.credentials import Credentials
from harness.redis.client import replies
from harness.redis.client.errors import ROUTING_CODES, STATE_CODES, error_code
from harness.redis.client.framing import REPLICATION_INFO, Framer, primary_term, splittable
from harness.redis.client.login import log_in
from harness.redis.client.parsers import ASYNC_PARSER, inside_exec
from harness.redis.client.support import (
    INSPECTIONS,
    PING_ECHO,
    NotSent,
    is_declared_definite,
    is_missing,
    missing_on,
)
from harness.redis.client.tls import AsyncTlsConnection
from harness.running.execution.deadline import Deadline
from harness.topology import Topology

_hiredis_pack_command: Callable[[tuple[Any, ...]], bytes] | None = None
with contextlib.suppress(ImportError):  # hiredis is an optional dependency of redis-py
    import hiredis

    _hiredis_pack_command = hiredis.pack_command

# Keeps redis-py from sending CLIENT SETINFO. In redis-py 7.2, `driver_info=None` still sends it.
NO_DRIVER_INFO: Final = DriverInfo(name="", lib_version="")
# All connections share these objects, because creating them is much of the cost of connecting.
_NO_RETRY: Final = Retry(NoBackoff(), 0)
_EVENT_DISPATCHER: Final = EventDispatcher()
# Many operations send ROLE with their command, so it is encoded in advance.
_ROLE: Final = ("ROLE",)
_PACKED_ROLE: Final = b"*1\r\n$4\r\nROLE\r\n"


class ConnectionProvider(Protocol):
    """Provides an operation with additional connections from its worker's pool."""

    def topology(self) -> Topology:
        """Return the current topology, as far as it is known."""
        ...

    async def lend(self, node: str, *, readonly: bool) -> RedisConnection:
        """Return an open connection, which the caller must close or pass to `take_back`.

        With `readonly`, the connection can read from a node in any role. Raises `ConnectFailed`.
        """
        ...

    def take_back(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        """Return a connection to the pool. It must have no unread replies."""
        ...

    async def forget(self, node: str) -> None:
        """Close the pool's idle connections to a node."""
        ...


class RedisConnection:
    """A connection that is opened once, used by one invocation at a time, and never reopened.

    Attributes:
        missing: The commands that are never sent; see `calls`.
        role_query: The database's `RedisDatabase.role_query`.
        is_definite: The database's `RedisDatabase.is_definite`.
        awaits_multi: Whether a pipeline continues only after MULTI or WATCH has succeeded.
        framer: The framing of the current operation. None sends whole pipelines with ROLE.
        term: The node's `primary_term`, as last queried on this connection.
    """

    missing: frozenset[str] = frozenset()
    is_definite: Callable[[str], bool] | None = None
    role_query: Sequence[str] = ()
    awaits_multi = False
    framer: Framer | None = None
    term: str | None = None
    created_state: tuple[Op, list[str]] | None = None  # see `state_created_by`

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
        """Create an unopened connection.

        Args:
            readonly: Send Redis Cluster's READONLY, to allow reads on a replica.
            fenced: Replicas must not reply without READONLY, so query the role both before and
                after each command; see `with_roles`.
            of_primary: Fail to open unless the node reports that it is a primary.
            certified_as: The host name to verify in the certificate, if `address` is a proxy's.
        """
        self.address = address
        # the pool of the worker that opened this connection
        self.lender: ConnectionProvider | None = None
        # whether to send ASKING before each command, to follow an ASK redirection
        self.asking = False
        self._in_multi = False  # whether the server is queueing commands, between MULTI and EXEC
        self._requires_primary = of_primary
        self._readonly = readonly
        self.fenced = fenced
        self._timeout_s = timeout_s
        self._credentials = credentials
        self._certified_as = certified_as
        connection_class: Callable[..., AbstractConnection] = Connection
        endpoint_options: dict[str, Any] = {"host": address[0], "port": address[1]}
        self._tls = credentials.tls
        if is_socket(address):
            connection_class, endpoint_options = UnixDomainSocketConnection, {"path": address[0]}
        elif credentials.tls:
            connection_class = partial(
                AsyncTlsConnection, credentials=credentials, certified_as=certified_as or address[0]
            )
        username, _ = credentials.encoded()
        self._connection: Any = connection_class(
            **endpoint_options,
            username=username,
            protocol=2,
            parser_class=ASYNC_PARSER,
            decode_responses=True,
            encoding="latin-1",  # maps any byte in a reply to one character
            socket_timeout=None,
            socket_connect_timeout=None,  # `open` has its own timeout
            driver_info=NO_DRIVER_INFO,
            health_check_interval=0,
            event_dispatcher=_EVENT_DISPATCHER,
        )
        self._connection.retry = _NO_RETRY  # the constructor would make a deep copy

    @property
    def credentials(self) -> Credentials:
        """The credentials with which the connection logs in."""
        return self._credentials

    def another(self) -> RedisConnection:
        """Return a new, unopened connection to the same node, with the same settings."""
        connection = RedisConnection(
            self.address,
            self._credentials,
            self._timeout_s,
            readonly=self._readonly,
            fenced=self.fenced,
            of_primary=self._requires_primary,
            certified_as=self._certified_as,
        )
        connection.asking = self.asking
        connection.missing, connection.is_definite = self.missing, self.is_definite
        connection.awaits_multi, connection.role_query = self.awaits_multi, self.role_query
        return connection

    async def open(self, *, handshake: bool = True) -> None:
        """Connect and log in; raises `ConnectFailed`. Without `handshake`, send nothing else."""

        async def connect(password: bytes | None) -> None:
            self._connection.password = password
            with Deadline(self._timeout_s):
                await self._connection.connect()
                if handshake:
                    await self._handshake()

        try:
            await log_in(self.address, self._credentials, connect)
        except (rx.RedisError, OSError, TimeoutError, WrongReply) as e:
            await self.close()
            why = " ".join(error_reason(e).split())[:160]
            if isinstance(e, rx.AuthenticationError) and self._credentials.refusals:
                why = f"{LOGIN_REFUSED}: {why}"
            failed = ConnectFailed(why)
            failed.wrong_reply = isinstance(e, WrongReply)
            raise failed from e
        except asyncio.CancelledError:  # the caller has timed out or was cancelled
            await self.close()
            raise

    async def _handshake(self) -> None:
        """Wait until the server itself replies, then verify the role and send READONLY if needed.

        A successful connect is not enough: a proxy may have accepted it, or the kernel on behalf of
        a paused process. Any error other than LOADING counts as a reply. The PING token is unique,
        so that a reply meant for another client is detected.
        """
        text = self._ping_token()
        with contextlib.suppress(rx.ResponseError):
            if PING_ECHO in self.missing:
                await self.call("PING")
            elif (reply := await self.call("PING", text)) != text:
                raise WrongReply("PING", reply, repr(text))
        if self._requires_primary and replies.role(await self.call("ROLE")) != "primary":
            raise rx.ResponseError("the node is not the primary")
        if self._readonly:
            with contextlib.suppress(rx.ResponseError):
                replies.ok("READONLY", await self.call("READONLY"))

    def _ping_token(self) -> str:
        """Return a token that no other open connection to the server uses."""
        writer = getattr(self._connection, "_writer", None)
        own = writer.get_extra_info("sockname") if writer is not None else None
        return f"harness {own[0]}:{own[1]}" if own else f"harness {id(self)}"

    @property
    def is_open(self) -> bool:
        """Whether the connection is open, as far as the client knows."""
        reader, writer = self._connection._reader, self._connection._writer
        # A killed server closes its idle connections, and a write on one would be indeterminate.
        if writer is not None and (writer.is_closing() or reader.at_eof()):
            self._connection._close()  # avoids redis-py's warning about an unclosed connection
        return bool(self._connection.is_connected)

    async def call(self, *command: Any) -> Any:
        """Send a command and return its reply; raises redis-py's exceptions."""
        reply = (await self.calls(command))[0]
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Send commands in one write, and return their replies, with error replies as exceptions.

        Raises only for errors that leave replies unread: a lost connection, or LOADING, which
        redis-py treats the same way. The caller must then close the connection. If the server
        closes the connection after an error that decides the outcome, that error replaces the
        missing replies.

        A missing command that only inspects the server, such as ROLE, is left out, and `NotSent`
        takes the place of its reply. Any other missing command raises that before anything is sent.

        With `awaits_multi`, a write ends at each MULTI or WATCH. If the server refuses that
        command, the connection is closed and the error is raised.
        """
        if self.missing:
            omitted = [c[0] in INSPECTIONS and is_missing(c, self.missing) for c in commands]
            if any(omitted):
                pairs = list(zip(commands, omitted, strict=True))
                sent = [command for command, omit in pairs if not omit]
                rest = iter(await self.calls(*sent) if sent else ())
                return [NotSent(command) if omit else next(rest) for command, omit in pairs]
        if self.asking:
            return await self._calls_with_asking(commands)
        for end, command in enumerate(commands[:-1], 1) if self.awaits_multi else ():
            if command[0] in ("MULTI", "WATCH"):
                self._require_supported(commands)
                opening = await self.calls(*commands[:end])
                if isinstance(opening[-1], Exception):
                    await self.close()  # an earlier WATCH would abort the next transaction
                    raise opening[-1]
                return opening + await self.calls(*commands[end:])
        await self.send(*commands)
        # Read from the parser, because redis-py's `read_response` would double a reply's cost.
        read_reply = self._connection._parser.read_response
        received: list[Any] = []
        try:
            for _ in commands:
                received.append(await read_reply())
        except BaseException as e:
            await self._connection.disconnect(nowait=True)  # unread replies would be mismatched
            is_lost = isinstance(e, OSError | rx.ConnectionError)
            if is_lost and _error_decides_outcome(received, commands):
                return received + received[-1:] * (len(commands) - len(received))
            if isinstance(e, OSError):
                server = self._connection._host_error()
                raise rx.ConnectionError(f"Error while reading from {server} : {e.args}") from e
            raise
        return received

    async def send(self, *commands: Sequence[Any]) -> None:
        """Send commands in one write, unless `framer` splits it. `receive` reads the replies."""
        connection = self._connection
        if not connection.is_connected:
            raise rx.ConnectionError("connection is closed")
        if self.missing:
            self._require_supported(commands)
        packed, framer = self._pack(commands), self.framer
        if framer is not None and framer.is_split and commands:
            framer.used = "split"
            offset = framer.split_offset(len(self._pack(splittable(commands, fenced=self.fenced))))
            await self._send_first_part(packed[:offset], framer.pause_s)
            packed = packed[offset:]
        await connection.send_packed_command(packed, check_health=False)

    async def _send_first_part(self, part: bytes, pause_s: float) -> None:
        await self._connection.send_packed_command(part, check_health=False)
        try:
            if pause_s:
                await asyncio.sleep(pause_s)
        except asyncio.CancelledError:
            await self.close()  # the next request would complete the partial command
            raise
        if not self.is_open:  # redis-py would send the remainder on a new connection
            raise rx.ConnectionError("connection is closed")

    def _pack(self, commands: Sequence[Sequence[Any]]) -> bytes:
        if _hiredis_pack_command is None:
            encoded = [[w.encode() if isinstance(w, str) else w for w in c] for c in commands]
            return b"".join(self._connection.pack_commands(encoded))
        # Prefer hiredis: redis-py's pure-Python packing takes a tenth of an operation's time.
        return b"".join(
            [_PACKED_ROLE if c is _ROLE else _hiredis_pack_command(tuple(c)) for c in commands]
        )

    def _require_supported(self, commands: Sequence[Sequence[Any]]) -> None:
        for command in commands:
            if is_missing(command, self.missing):
                raise NotSent(command)

    async def _calls_with_asking(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        """Send ASKING before each command or transaction, because ASKING applies only once."""
        sent: list[Sequence[Any]] = []
        # The indices of the caller's commands in `sent`, which also contains ASKING commands.
        positions = []
        for command in commands:
            if not self._in_multi:
                sent.append(("ASKING",))
            positions.append(len(sent))
            sent.append(command)
            ends = command[0] in ("EXEC", "DISCARD")
            self._in_multi = command[0] == "MULTI" or (self._in_multi and not ends)
        self.asking = False
        try:
            received = await self.calls(*sent)
        finally:
            self.asking = True
        return [received[i] for i in positions]

    async def receive(self) -> Any:
        """Return the next reply or Pub/Sub message. Raises if it is an error reply."""
        return await self._connection.read_response()

    async def close(self) -> None:
        """Close immediately, because a faulty server may never complete a TLS shutdown."""
        writer = self._connection._writer
        await self._connection.disconnect(nowait=True)
        if writer is not None and self._tls:
            writer.transport.abort()


def configured_for(database: Any, connection: RedisConnection) -> RedisConnection:
    """Apply a `RedisDatabase`'s missing commands and definite errors to one of its connections."""
    connection.missing = database.missing_commands
    connection.role_query = database.role_query
    connection.is_definite = database.is_definite
    connection.awaits_multi = database.may_refuse_multi
    return connection


def _error_decides_outcome(received: Sequence[Any], commands: Sequence[Sequence[Any]]) -> bool:
    """Return whether the last reply is an error that makes the missing replies irrelevant.

    That holds if each remaining command is ROLE, or is part of the transaction that the error
    aborts.
    """
    if not received or not isinstance(received[-1], rx.ResponseError):
        return False
    names = [command[0] for command in commands]
    before, remaining = names[: len(received) - 1], names[len(received) :]
    if "MULTI" in before and "EXEC" in remaining:
        remaining = remaining[remaining.index("EXEC") + 1 :]
    return all(name == "ROLE" for name in remaining)


async def with_role(connection: RedisConnection, *command: Any) -> tuple[Any, str | None]:
    """Return a command's reply, and the role (`primary`, `replica`) of the node that executed it.

    Raises an error reply as an exception.
    """
    (reply,), role = await with_roles(connection, command)
    if isinstance(reply, Exception):
        raise reply
    return reply, role


async def with_roles(
    connection: RedisConnection, *commands: Sequence[Any]
) -> tuple[list[Any], str | None]:
    """Return the replies to commands, with errors as exceptions, and the node's role afterwards.

    The role is None if the node reports none. Everything is sent in one write, so the server
    executes the commands consecutively. If the target guarantees that replicas refuse such commands
    (`connection.fenced`), the role is `replica` only if the node was not the primary just before
    the commands either, because a primary may be demoted after it has executed them.

    Some operations of a run omit ROLE; see `Framer`. Their role is None if the reply must be
    current in any role. Otherwise it is confirmed afterwards, or `ConnectionError` is raised.
    """
    if query := getattr(connection, "role_query", ()):
        *results, after = await connection.calls(*commands, query)
        return results, replies.stated_role(after)
    framer: Framer | None = getattr(connection, "framer", None)
    if framer is not None and framer.is_bare and "ROLE" not in connection.missing:
        if not framer.needs_role:
            framer.used = "bare"
            return await connection.calls(*commands), None
        if connection.term is not None:
            framer.used = "confirmed"
            return await _with_confirmed_role(connection, commands)
        if not connection.fenced:
            info, *results, after = await connection.calls(REPLICATION_INFO, *commands, _ROLE)
            connection.term = primary_term(info)
            return results, _role_from_reply(after)
    if not connection.fenced:
        *results, after = await connection.calls(*commands, _ROLE)
        role = _role_from_reply(after)
        if framer is not None and role != "primary":
            connection.term = None
        return results, role
    before, *results, after = await connection.calls(_ROLE, *commands, _ROLE)
    roles = _role_from_reply(before), _role_from_reply(after)
    return results, "primary" if "primary" in roles else roles[1]


async def _with_confirmed_role(
    connection: RedisConnection, commands: Sequence[Sequence[Any]]
) -> tuple[list[Any], str | None]:
    """Send commands alone, then confirm that the node has remained the primary.

    Without that proof, either role may have executed the commands. The replies then count as lost,
    which makes the read `fail`.
    """
    term, connection.term = connection.term, None
    results = await connection.calls(*commands)
    if isinstance(results[-1], Exception) and any(_is_refusal(connection, r) for r in results):
        return results, None
    try:
        connection.term = primary_term(await connection.call(*REPLICATION_INFO))
    except rx.RedisError as e:  # an error such as LOADING would mark executed commands as `fail`
        raise rx.ConnectionError(f"the node's role could not be confirmed: {e}") from e
    if connection.term != term:
        raise rx.ConnectionError("the node's role or replication id has changed")
    return results, "primary"


def _is_refusal(connection: RedisConnection, reply: Any) -> bool:
    """Return whether a reply is an error that reveals no data, so that the role is irrelevant."""
    return isinstance(reply, Exception) and (
        error_code(reply) in ROUTING_CODES | STATE_CODES or is_declared_definite(connection, reply)
    )


def _role_from_reply(reply: Any) -> str | None:
    return None if isinstance(reply, Exception) else replies.role(reply)


def error_of_exec(multi: Any, queued: Sequence[Any], error: Exception) -> Exception:
    """Return the exception to raise when EXEC fails, given the replies to MULTI and the commands.

    If MULTI was refused, the commands ran individually whatever EXEC replies, so the outcome is
    indeterminate.
    """
    if isinstance(multi, Exception) and not all(isinstance(each, Exception) for each in queued):
        return rx.ConnectionError(f"MULTI was refused, but not what followed it: {multi}")
    # A cluster sends its redirection when a command is queued, not at EXEC.
    return next((reply for reply in queued if isinstance(reply, rx.AskError)), error)


async def unwatched_transaction(
    connection: RedisConnection,
    *commands: Sequence[Any],
    pause_s: float = 0.0,
    wrong: int | None = None,
) -> tuple[list[Any], str | None]:
    """Run `transaction` on a connection without WATCH. A nil reply raises `WrongReply`."""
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
    """Run commands in MULTI/EXEC, and return their replies and the node's role (see `with_roles`).

    The replies are None if WATCH aborted the transaction. Raises the error of EXEC, the first
    unexpected error among the replies, or `WrongReply`.

    Args:
        pause_s: Delay EXEC by this long, so that the node may lose its role in between. By default,
            everything is sent in one write.
        wrong: The index of a command that must fail at execution time while the others take effect.
            Its error is omitted from the replies.
    """
    # Queue ROLE inside a slow transaction, because the role may change again right after EXEC.
    queues_role = pause_s and "ROLE" not in missing_on(connection)
    if queues_role:
        commands = (*commands, ("ROLE",))
    if pause_s:
        multi, *queued = await connection.calls(("MULTI",), *commands)
        await asyncio.sleep(pause_s)
        refused = next((reply for reply in queued if isinstance(reply, Exception)), None)
        try:
            (result,), role = await connection.calls(("EXEC",)), None
        except rx.ConnectionError:
            if refused is None:
                raise
            raise refused from None  # this error aborted the transaction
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
    results = list(replies.array("EXEC", result, length=len(commands)))
    error = None if wrong is None else results.pop(wrong)
    for each in results:
        if isinstance(each, Exception):
            raise inside_exec(each)
    if wrong is not None and not isinstance(error, Exception):
        raise WrongReply(f"{commands[wrong][0]} in EXEC", error, "an error")
    if queues_role:
        role = replies.role(results.pop())
    return results, role


def state_created_by(connection: RedisConnection, op: Op) -> list[str]:
    """Return the list that collects an invocation's `Op.created_state`.

    The connection holds the list, so that the worker can record it after an error or a timeout.
    This is not a method, because a user's target may have its own connection class.
    """
    created: tuple[Op, list[str]] | None = getattr(connection, "created_state", None)
    if created is None or created[0] is not op:
        created = connection.created_state = op, []
    return created[1]
