"""Tests that connections to the transaction log must authenticate with the shared secret."""

import asyncio
from typing import Any, ClassVar

import msgspec
import pytest

from targets.memorydb_py.log import inspect, wire
from targets.memorydb_py.log.client import LogClient
from targets.memorydb_py.log.interface import Batch, Id
from targets.memorydb_py.log.messages import (
    Append,
    Challenge,
    Heartbeat,
    Message,
    NodeHello,
    PeerHello,
    Proof,
    Propose,
    Status,
    StatusRequest,
    Vote,
)
from targets.memorydb_py.log.service import AzSettings, serve_az
from tests.targets.memorydb_py.logs import AZS, Logs

pytestmark = pytest.mark.system

SECRET = b"shared by all"
decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class RawLogConnection(asyncio.Protocol):
    """A connection to a log replica that sends arbitrary messages without the handshake.

    Attributes:
        got: The messages received so far.
    """

    def __init__(self) -> None:
        self.got: list[Any] = []
        self.closed = asyncio.Event()
        self._buffer = b""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        while len(self._buffer) >= 4:
            end = 4 + int.from_bytes(self._buffer[:4], "big")
            if len(self._buffer) < end:
                return
            self.got.append(decoder.decode(self._buffer[4:end]))
            self._buffer = self._buffer[end:]

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed.set()

    def send(self, message: Message) -> None:
        body = msgspec.msgpack.encode(message)
        self.transport.write(len(body).to_bytes(4, "big") + body)


class AuthenticatedLogs(Logs):
    """A simulated log whose replicas (AZs) require the shared secret."""

    def start(self, az: str, *, create: bool = False) -> None:
        async def main(host: Any) -> None:
            await serve_az(host, AzSettings(azs=AZS, create=create, secret=SECRET))

        self.azs[az] = self.world.start(az, self.world.machines[f"m{az[2:]}"], main)

    async def start_client(self, name: str, secret: bytes) -> LogClient:
        """Start a log client that authenticates with `secret`, and return it."""

        async def main(host: Any) -> None:
            self.clients[name] = LogClient(host, AZS, secret)
            await asyncio.Event().wait()

        self.world.start(name, self.world.machines["m1"], main)
        while name not in self.clients:
            await asyncio.sleep(0.001)
        return self.clients[name]


async def connect_raw(az: str) -> RawLogConnection:
    _, connection = await asyncio.get_running_loop().create_connection(
        RawLogConnection, f"{az}@operator", 6379
    )
    return connection


async def connect_with_proof(az: str, name: str) -> RawLogConnection:
    """Connect to the log replica `az`, and authenticate as if it were the replica `name`."""
    connection = await connect_raw(az)
    while not connection.got:
        await asyncio.sleep(0.001)
    connection.send(wire.client_proof(SECRET, name, connection.got[0].nonce, b"once"))
    return connection


def test_client_with_secret_can_use_log() -> None:
    async def scenario(logs: AuthenticatedLogs) -> None:
        member = await logs.start_client("member", SECRET)
        await member.append(Id(0, 0), Batch(1, 1, 1, b"one"))
        assert (await member.tail()).n == 1
        assert await inspect.is_member("az1", ("az1@operator", 6379), SECRET)

    AuthenticatedLogs(1, users=0).run(scenario)


def test_client_with_wrong_secret_is_rejected() -> None:
    async def scenario(logs: AuthenticatedLogs) -> None:
        member = await logs.start_client("member", SECRET)
        other = await logs.start_client("other", b"a guess")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(5):
                await other.append(Id(0, 0), Batch(1, 1, 1, b"one"))
        assert (await member.tail()).n == 0
        with pytest.raises((OSError, TimeoutError, asyncio.IncompleteReadError)):
            await inspect.is_member("az1", ("az1@operator", 6379), b"a guess")

    AuthenticatedLogs(2, users=0).run(scenario)


UNAUTHENTICATED_MESSAGES: list[Message] = [
    NodeHello("n1"),
    PeerHello("az2"),
    StatusRequest(),
    Heartbeat(True),
    Proof(b"?"),
    Challenge(b"?"),
    Propose(1, 1, 0, 1, 1, 1, b"garbage"),
    Vote(False, 2**62, "az2", 1, 0, 0),
    Append(2**62, "az2", 0, 0, [], 0, 0, 0),
]


@pytest.mark.parametrize("message", UNAUTHENTICATED_MESSAGES, ids=lambda m: type(m).__name__)
def test_unauthenticated_peer_is_disconnected_at_first_message(message: Message) -> None:
    async def scenario(logs: AuthenticatedLogs) -> None:
        member = await logs.start_client("member", SECRET)
        await member.append(Id(0, 0), Batch(1, 1, 1, b"one"))
        lines = len(logs.lines)
        for az in AZS:
            connection = await connect_raw(az)
            await asyncio.sleep(0.1)
            connection.send(message)
            async with asyncio.timeout(0.5):
                await connection.closed.wait()
            assert [type(m) for m in connection.got] == [Challenge]
        assert (await member.tail()).n == 1
        assert logs.lines[lines:] == [], "the message must not trigger an election"

    AuthenticatedLogs(3, users=0).run(scenario)


def test_silent_or_flooding_unauthenticated_peer_is_disconnected() -> None:
    async def scenario(logs: AuthenticatedLogs) -> None:
        await logs.start_client("member", SECRET)
        await asyncio.sleep(0.1)
        silent, flooding = await connect_raw("az1"), await connect_raw("az1")
        flooding.transport.write((300 << 20).to_bytes(4, "big") + b"x" * 100)
        async with asyncio.timeout(0.5):
            await flooding.closed.wait()
        async with asyncio.timeout(wire.AUTH_TIMEOUT_S + 0.5):
            await silent.closed.wait()

    AuthenticatedLogs(4, users=0).run(scenario)


def test_proof_for_one_az_is_rejected_by_another() -> None:
    """An impostor at a dead log replica's address must not be able to relay a challenge.

    The challenge would come from another log replica, for a client to answer.
    """

    async def scenario(logs: AuthenticatedLogs) -> None:
        await logs.start_client("member", SECRET)
        await asyncio.sleep(0.1)
        for name, accepted in (("az3", False), ("az1", True)):
            connection = await connect_with_proof("az1", name)
            connection.send(StatusRequest())
            await asyncio.sleep(0.2)
            assert connection.closed.is_set() is not accepted
            assert any(isinstance(m, Status) for m in connection.got) is accepted

    AuthenticatedLogs(6, users=0).run(scenario)


class ImpostorAz(RawLogConnection):
    """A fake log replica that accepts connections without knowing the secret.

    Attributes:
        all: Every connection accepted so far.
    """

    all: ClassVar[list[ImpostorAz]] = []

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self.all.append(self)
        self.send(Challenge(b"a challenge"))
        asyncio.get_running_loop().call_later(0.05, self.send, Proof(b"a guess"))


def test_impostor_az_receives_no_log_data() -> None:
    async def scenario(logs: AuthenticatedLogs) -> None:
        member = await logs.start_client("member", SECRET)
        await asyncio.sleep(0.1)
        logs.world.kill(logs.azs["az3"])

        async def main(host: Any) -> None:
            await host.serve(ImpostorAz)
            await asyncio.Event().wait()

        ImpostorAz.all.clear()
        logs.world.start("az3", logs.world.machines["m3"], main)
        await member.append(Id(0, 0), Batch(1, 1, 1, b"one"))
        await asyncio.sleep(1)
        # Skip the last three connections, whose handshakes may still be in progress: one from each
        # of the two AZs and one from the client.
        tried = ImpostorAz.all[:-3]
        assert len(tried) > 3
        for connection in tried:
            assert [type(m) for m in connection.got] == [Proof]
            assert connection.closed.is_set()

    AuthenticatedLogs(7, users=0).run(scenario)


def test_az_cannot_impersonate_another_az() -> None:
    """A log replica accepts Raft messages only from a known peer, in that peer's own name."""

    async def scenario(logs: AuthenticatedLogs) -> None:
        await logs.start_client("member", SECRET)
        await asyncio.sleep(0.1)
        vote, append = UNAUTHENTICATED_MESSAGES[-2:]  # both name az2 as their sender
        for peer, message in (("n9", vote), ("az3", vote), ("az3", append)):
            connection = await connect_with_proof("az1", "az1")
            connection.send(PeerHello(peer))
            connection.send(message)
            async with asyncio.timeout(0.5):
                await connection.closed.wait()

    AuthenticatedLogs(5, users=0).run(scenario)
