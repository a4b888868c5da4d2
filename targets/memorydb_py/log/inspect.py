"""Administrative access to an AZ: query its membership, read its entries, create a log."""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence

import msgspec

from harness.host import Address
from targets.memorydb_py.log.interface import FIRST_SHARD, Batch, Unreachable
from targets.memorydb_py.log.messages import (
    Challenge,
    Create,
    EntriesReply,
    Follow,
    Message,
    NodeHello,
    Status,
    StatusRequest,
    Trimmed,
)
from targets.memorydb_py.log.wire import client_proof, server_proof

REQUEST_TIMEOUT_S = 1.0
READ_TIMEOUT_S = 20.0
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class _InspectionConnection:
    """A connection from the harness to an AZ.

    Its methods raise OSError, TimeoutError or IncompleteReadError.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    def send(self, message: Message) -> None:
        body = msgspec.msgpack.encode(message)
        self._writer.write(len(body).to_bytes(4, "big") + body)

    async def receive(self) -> Message:
        length = int.from_bytes(await self._reader.readexactly(4), "big")
        return _decoder.decode(await self._reader.readexactly(length))

    def close(self) -> None:
        self._writer.close()


@contextlib.asynccontextmanager
async def _connect_to_az(
    name: str, address: Address, secret: bytes
) -> AsyncIterator[_InspectionConnection]:
    """Connect to an AZ and authenticate both ends with the log's shared secret."""
    connection = _InspectionConnection(*await asyncio.open_connection(*address))
    try:
        challenge = await connection.receive()
        if not isinstance(challenge, Challenge):
            raise OSError(f"{address[0]}:{address[1]} is not a transaction log replica")
        # The nonce is derived, not random, so that simulated runs are reproducible byte for byte.
        nonces = challenge.nonce, hashlib.blake2b(challenge.nonce, digest_size=16).digest()
        connection.send(client_proof(secret, name, *nonces))
        if await connection.receive() != server_proof(secret, name, *nonces):
            raise OSError(
                f"{address[0]}:{address[1]} is not {name}, or uses a different shared secret"
            )
        yield connection
    finally:
        connection.close()


async def _query_status(connection: _InspectionConnection, log: str) -> Status:
    connection.send(StatusRequest(log))
    while True:
        message = await connection.receive()
        if isinstance(message, Status):
            return message


async def is_member(
    name: str, address: Address, secret: bytes = b"", log: str = FIRST_SHARD
) -> bool:
    """Return whether an AZ is a voting member of a log.

    Raises OSError, TimeoutError or IncompleteReadError.
    """
    async with (
        asyncio.timeout(REQUEST_TIMEOUT_S),
        _connect_to_az(name, address, secret) as connection,
    ):
        return (await _query_status(connection, log)).member


async def create_log(name: str, address: Address, secret: bytes, log: str) -> None:
    """Create a log on an AZ, with that AZ as a voting member from the start.

    Raises OSError, TimeoutError or IncompleteReadError.
    """
    async with (
        asyncio.timeout(REQUEST_TIMEOUT_S),
        _connect_to_az(name, address, secret) as connection,
    ):
        connection.send(Create(log))
        while not isinstance(await connection.receive(), Status):
            pass


async def read_committed_entries(
    name: str,
    address: Address,
    after: int,
    take: Callable[[int, Sequence[Batch]], None],
    timeout_s: float = READ_TIMEOUT_S,
    secret: bytes = b"",
    log: str = FIRST_SHARD,
) -> int:
    """Read an AZ's committed entries after position `after`; return the AZ's trim position.

    Calls `take(n, batches after n)` as batches arrive. The first call has no batches and reports
    the start position, which is later than `after` if entries were trimmed. Batches delivered
    before a failure are valid. Raises OSError, TimeoutError or IncompleteReadError.
    """
    async with asyncio.timeout(timeout_s), _connect_to_az(name, address, secret) as connection:
        status = await _query_status(connection, log)
        trimmed = status.trimmed
        position = max(after, trimmed)
        take(position, ())
        connection.send(NodeHello("onlooker", log))
        connection.send(Follow(1, position))
        while position < status.commit:
            message = await connection.receive()
            if isinstance(message, EntriesReply):
                take(
                    position, [Batch(r.epoch, r.first, r.last, r.payload) for r in message.records]
                )
                position = message.records[-1].last
            elif isinstance(message, Trimmed):  # the AZ trimmed its log after reporting its status
                position = trimmed = message.n
                connection.send(Follow(1, position))
    return trimmed


class AzLogReplicas:
    """Implements `LogCopies` for the AZs of one log. `address` resolves an AZ's name."""

    def __init__(
        self,
        names: Sequence[str],
        address: Callable[[str], Address],
        secret: bytes = b"",
        log: str = FIRST_SHARD,
    ) -> None:
        self.names = names
        self._address = address
        self._secret = secret
        self._log = log

    async def is_voter(self, name: str) -> bool:
        with _translate_connection_errors(name):
            return await is_member(name, self._address(name), self._secret, self._log)

    async def leader(self, timeout_s: float) -> str | None:
        """Return the AZ that leads the log in the latest term, or None if no AZ claims to."""
        leaders_by_term: dict[int, str] = {}

        async def query(name: str) -> None:
            with contextlib.suppress(Unreachable), _translate_connection_errors(name):
                async with (
                    asyncio.timeout(timeout_s),
                    _connect_to_az(name, self._address(name), self._secret) as connection,
                ):
                    if (status := await _query_status(connection, self._log)).leads:
                        leaders_by_term[status.term] = name

        await asyncio.gather(*map(query, self.names))
        return leaders_by_term[max(leaders_by_term)] if leaders_by_term else None

    async def read(
        self,
        name: str,
        after: int,
        take: Callable[[int, Sequence[Batch]], None],
        timeout_s: float,
    ) -> int:
        with _translate_connection_errors(name):
            address = self._address(name)
            return await read_committed_entries(
                name, address, after, take, timeout_s, self._secret, self._log
            )


class LogCreator:
    """Creates the log of a new shard on the AZs.

    `retry_pending` repeats the request on AZs that did not respond. The request must not be
    repeated on an AZ that has lost its disk: that AZ is restarted with the log's name instead, and
    joins without a vote until it has caught up.
    """

    def __init__(
        self, azs: Sequence[str], address: Callable[[str], Address], secret: bytes
    ) -> None:
        self._azs = azs
        self._address = address
        self._secret = secret
        self._pending_creations: list[tuple[str, str]] = []  # (AZ, log)

    async def create(self, log: str) -> None:
        """Create a log. Raises `Unreachable` unless a majority of the AZs respond."""
        self._pending_creations += [(az, log) for az in self._azs]
        await self.retry_pending()
        if 2 * sum(pending_log == log for _, pending_log in self._pending_creations) > len(
            self._azs
        ):
            self._pending_creations = [each for each in self._pending_creations if each[1] != log]
            raise Unreachable(
                f"could not create the transaction log of {log} on a majority of the log replicas"
            )

    async def retry_pending(self) -> None:
        """Retry the creation of logs on the AZs that still lack them."""
        for az, log in list(self._pending_creations):
            try:
                await create_log(az, self._address(az), self._secret, log)
            except OSError, TimeoutError, asyncio.IncompleteReadError:
                continue
            if (az, log) in self._pending_creations:  # a concurrent task may have removed it
                self._pending_creations.remove((az, log))


@contextlib.contextmanager
def _translate_connection_errors(name: str) -> Iterator[None]:
    """Convert connection errors into `Unreachable`, naming the AZ."""
    try:
        yield
    except (OSError, TimeoutError, asyncio.IncompleteReadError) as e:
        raise Unreachable(f"{name}: {type(e).__name__}: {e}") from e
