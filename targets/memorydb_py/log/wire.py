"""The log's wire protocol: MessagePack messages with a four-byte length prefix.

A connection starts with mutual challenge-response authentication by the log's shared secret. The
connecting side sends its proof first, bound to the name of the process that it means to reach.
"""

import asyncio
import hashlib
import hmac
from collections.abc import Callable
from typing import Protocol, cast

import msgspec

from harness.host import Host
from targets.memorydb_py.log.messages import Challenge, Message, Proof
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

FRAME_BYTES_MAX = 1 << 30
MAX_UNAUTHENTICATED_BYTES = 1 << 10  # frame limit before authentication
AUTH_TIMEOUT_S = 1.0
RECONNECT_DELAY_S = 0.03
CONNECT_TIMEOUT_S = 0.3

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class MessageReceiver(Protocol):
    """Handles the messages of a connection, and the loss of the connection."""

    def on_message(self, connection: Connection, message: Message) -> None: ...

    def on_connection_lost(self, connection: Connection) -> None: ...


def client_proof(secret: bytes, name: str, challenge: bytes, nonce: bytes) -> Proof:
    """Return the connecting side's authentication digest, valid only for process `name`."""
    return Proof(_keyed_digest(secret, "opens", name, challenge, nonce), nonce)


def server_proof(secret: bytes, name: str, challenge: bytes, nonce: bytes) -> Proof:
    """Return the authentication digest of process `name`, which accepted the connection."""
    return Proof(_keyed_digest(secret, "accepts", name, challenge, nonce))


def _keyed_digest(secret: bytes, *fields: str | bytes) -> bytes:
    key = hashlib.sha256(secret).digest()
    return hashlib.blake2b(_encoder.encode(fields), key=key).digest()


class Connection(asyncio.Protocol):
    """A connection that carries messages. Invalid data aborts it."""

    def __init__(
        self,
        receiver: MessageReceiver,
        opened: Callable[[Connection], None],
        *,
        name: str,
        accepts: bool,
        nonce: bytes,
        secret: bytes = b"",
        thresholds: Thresholds = DEFAULTS,
    ) -> None:
        """Create one end of a connection.

        Args:
            receiver: Handles messages after authentication. It may replace itself.
            opened: Called when both ends have authenticated.
            name: The name of the accepting process.
            accepts: Whether this is the accepting end.
            nonce: This end's authentication nonce.
        """
        self._thresholds = thresholds
        self.writable = True
        self.open = False
        self.heard = 0.0  # loop time when data last arrived
        self.idle = True  # cleared by `send`; the heartbeat loop sets it again
        self.receiver = receiver
        self._on_opened = opened
        self._secret = secret
        self._name = name
        self._accepts = accepts
        self._nonce = nonce
        self._challenge: bytes | None = nonce if accepts else None
        self._authenticated = False
        self._buffer = bytearray()
        self._closed_waiter: asyncio.Future[None] | None = None
        self._exit_task: asyncio.Task[None] | None = None
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=4 << 20)
        self.open = True
        loop = asyncio.get_running_loop()
        self._time = loop.time  # cached: looking up the running loop costs a system call
        self.heard = self._time()
        if self._accepts:
            self.send(Challenge(self._nonce))
        loop.call_later(AUTH_TIMEOUT_S, self._abort_if_unauthenticated)

    def _abort_if_unauthenticated(self) -> None:
        if not self._authenticated:
            self.abort()

    def _handle_auth_message(self, message: Message) -> None:
        """Handle an authentication message. Raises DecodeError."""
        if self._challenge is None:
            if not isinstance(message, Challenge):
                raise msgspec.DecodeError("no challenge came")
            self._challenge = message.nonce
            self.send(client_proof(self._secret, self._name, message.nonce, self._nonce))
            return
        if not isinstance(message, Proof):
            raise msgspec.DecodeError(
                "authentication failed: the peer sent no proof of the shared secret"
            )
        nonces = (self._challenge, message.nonce if self._accepts else self._nonce)
        expected = (client_proof if self._accepts else server_proof)(
            self._secret, self._name, *nonces
        )
        if not hmac.compare_digest(message.digest, expected.digest):
            raise msgspec.DecodeError(
                "authentication failed: the peer does not have the same shared secret"
            )
        if self._accepts:
            self.send(server_proof(self._secret, self._name, *nonces))
        self._authenticated = True
        self._on_opened(self)

    def data_received(self, data: bytes) -> None:
        self.heard = self._time()
        buffer = self._buffer
        position = 0
        try:
            if (
                self.open
                and self._authenticated
                and not buffer
                and len(data) == 4 + int.from_bytes(data[:4], "big")
            ):
                # Fast path: the data is exactly one message, so it need not be buffered.
                self.receiver.on_message(self, _decoder.decode(data[4:]))
                return
            buffer += data
            size = len(buffer)
            while size - position >= 4 and self.open:
                length = int.from_bytes(buffer[position : position + 4], "big")
                if length > (FRAME_BYTES_MAX if self._authenticated else MAX_UNAUTHENTICATED_BYTES):
                    raise msgspec.DecodeError("frame too long")
                end = position + 4 + length
                if end > size:
                    break
                message = _decoder.decode(memoryview(buffer)[position + 4 : end].toreadonly())
                position = end
                if self._authenticated:
                    self.receiver.on_message(self, message)
                else:
                    self._handle_auth_message(message)
        except msgspec.DecodeError, msgspec.ValidationError:
            self.abort()
        except SystemExit as e:  # uvloop swallows SystemExit in a callback, but not in a task
            self.abort()
            self._exit_task = asyncio.get_running_loop().create_task(_raise_in_task(e))
        del buffer[:position]

    @property
    def is_receiving(self) -> bool:
        """Whether a message is partly received."""
        return bool(self._buffer)

    def connection_lost(self, exc: Exception | None) -> None:
        self.open = False
        self._stop_waiting()
        self.receiver.on_connection_lost(self)

    async def wait_closed(self, timeout_s: float) -> None:
        """Wait until the connection is lost, or for `timeout_s` at most."""
        loop = asyncio.get_running_loop()
        self._closed_waiter = asyncio.Future(loop=loop)
        timer = loop.call_later(timeout_s, self._stop_waiting)
        try:
            await self._closed_waiter
        finally:
            timer.cancel()

    def _stop_waiting(self) -> None:
        if self._closed_waiter is not None and not self._closed_waiter.done():
            self._closed_waiter.set_result(None)

    def pause_writing(self) -> None:
        self.writable = False

    def resume_writing(self) -> None:
        self.writable = True

    def send(self, message: Message) -> None:
        # uvloop may close a transport during a write or a read, and call `connection_lost` only
        # later.
        if self.open and not self._transport.is_closing():
            self.idle = False
            body = _encoder.encode(message)
            head = len(body).to_bytes(4, "big")
            if len(body) <= self._thresholds.copied_message_bytes:
                self._transport.write(head + body)
            else:
                self._transport.writelines((head, body))

    def abort(self) -> None:
        if self.open:
            self.open = False
            self._transport.abort()

    def clean_up_failed_connect(self) -> None:
        """Clean up after a failed or cancelled connect.

        uvloop may have just called `connection_made`. It then closes the transport without calling
        `connection_lost`.
        """
        if self.open:
            self.open = False
            self.receiver.on_connection_lost(self)


def new_nonce(host: Host) -> bytes:
    return host.rng.getrandbits(128).to_bytes(16, "big")


async def _raise_in_task(why: SystemExit) -> None:
    raise why


async def keep_connected(
    host: Host,
    name: str,
    receiver: MessageReceiver,
    opened: Callable[[Connection], None],
    silence_s: float,
    secret: bytes,
) -> None:
    """Stay connected to a process, reconnecting after `silence_s` without data. Never returns."""
    loop = asyncio.get_running_loop()
    while True:
        nonce = new_nonce(host)
        connection = Connection(
            receiver, opened, name=name, accepts=False, nonce=nonce, secret=secret
        )
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await loop.create_connection(lambda made=connection: made, *host.address(name))  # type: ignore[misc]
        except OSError, TimeoutError:
            connection.clean_up_failed_connect()
        margin_s, now = silence_s / 4, loop.time()
        while connection.open:
            # Wake before the timeout ends, so that a stall of this process until then makes the
            # timer late. After a stall, data may be waiting unread.
            check_at = max(now + margin_s, connection.heard + silence_s - margin_s)
            await connection.wait_closed(check_at - now)
            now = loop.time()
            stalled = now - check_at > margin_s
            if now - connection.heard >= silence_s and not stalled:
                connection.abort()
        await asyncio.sleep(RECONNECT_DELAY_S)
