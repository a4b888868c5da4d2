"""Asynchronous replication, as in replication.c of Redis 7.0: one stream, counted in bytes.

A primary executes and replies immediately, and sends the writes to its replicas afterwards. A
replica asks to continue from its offset (PSYNC). It receives a full resynchronization if that
offset has left the primary's backlog or their streams diverged in a failover.

Offsets alone cannot detect divergence, because after a failover the old and the new primary both
continue from the same offset. A stream therefore has a replication id, and a promoted replica
generates a new one. The old id stays valid up to the offset of the promotion, so replicas that are
not past that offset need no full resynchronization.

For example, a replica of stream A is promoted at offset 100 and starts stream B. Another replica,
at offset 90 of A, continues from the backlog. The old primary, at offset 120 of A, has writes that
B lacks, and receives a full resynchronization.
"""

import asyncio
import contextlib
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from harness.host import Address, Host
from harness.points import sometimes
from harness.redis.resp import Command, Error, RequestParser, pack
from targets.replicated.redis_model.persistence import TransactionGrouper
from targets.servers.session import Server, Session

BACKLOG_BYTES = 16 * 1024 * 1024
CONNECT_TIMEOUT_S = 60.0
STREAM_TIMEOUT_S = 60.0
RECONNECT_DELAY_S = 1.0
GETACK = (b"REPLCONF", b"GETACK", b"*")
UNBLOCKED = Error(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
)


class ReplicaSession(Session):
    """A connection from a client or a replica. A replica reports its own `listening_port`."""

    def __init__(self, server: Server[Any], number: int) -> None:
        super().__init__(server, number)
        self.listening_port = 0


class ReplicationNode(Protocol):
    """The part of a node that replication uses."""

    host: Host
    stream: ReplicationStream
    link: PrimaryLink | None
    primary: ReplicaManager
    port: int

    def apply(self, entries: Sequence[Command]) -> None:
        """Apply a transaction or single command from the primary's replication stream."""
        ...

    def replace(self, payload: bytes, stream_id: str, offset: int) -> None:
        """Replace the dataset with the primary's, after a full resynchronization."""
        ...

    def snapshot(self) -> bytes:
        """Return all data, as commands."""
        ...

    def propagate(self, entries: Sequence[Command], *, lasting: bool = True) -> None:
        """Append commands to the replication stream and, if `lasting`, to the AOF."""
        ...

    def flush(self) -> None:
        """Append the propagated commands to the AOF, and send them to the replicas."""
        ...


class ReplicationStream:
    """A node's replication stream: its id and offset, and a backlog of its last bytes."""

    def __init__(self, new_id: Callable[[], str]) -> None:
        self._new_id = new_id
        self.id = new_id()
        self.offset = 0
        # The previous id, and the offset up to which it is valid.
        self.previous_id_and_offset = ("", -1)
        self._backlog_buffer = bytearray()
        self._backlog_start = 1  # offset of the first byte in the backlog

    def add(self, data: bytes) -> None:
        self.offset += len(data)
        self._backlog_buffer += data
        # Let the backlog grow to twice its size, so that it is trimmed rarely.
        if len(self._backlog_buffer) > 2 * BACKLOG_BYTES:
            drop = len(self._backlog_buffer) - BACKLOG_BYTES
            del self._backlog_buffer[:drop]
            self._backlog_start += drop

    def since(self, stream_id: str, offset: int) -> bytes | None:
        """Return the stream from `offset` on; None if a full resynchronization is needed."""
        previous_id, until = self.previous_id_and_offset
        if stream_id != self.id and (stream_id != previous_id or offset > until):
            return None
        if not self._backlog_start <= offset <= self.offset + 1:
            return None
        return bytes(self._backlog_buffer[offset - self._backlog_start :])

    def switch_replication_id(self, new_id: str | None = None) -> None:
        """Switch to a new replication id. The old id stays valid up to the current offset."""
        self.previous_id_and_offset = (self.id, self.offset + 1)
        self.id = new_id or self._new_id()

    def restart(self, stream_id: str, offset: int) -> None:
        """Replace the stream by another one, at an offset, with an empty backlog."""
        self.id, self.offset, self.previous_id_and_offset = stream_id, offset, ("", -1)
        self._backlog_buffer.clear()
        self._backlog_start = offset + 1


class ReplicaState:
    """A replica of this node, with the offset that it has acknowledged."""

    def __init__(self, session: ReplicaSession, address: Address, now: float) -> None:
        self.session = session
        self.address = address
        self.acknowledged = 0
        self.last_ack_time = now  # by the event loop's clock


class PrimaryLink:
    """A replica's connection to its primary, reopened whenever it is lost, until `close`."""

    def __init__(self, node: ReplicationNode, address: Address) -> None:
        self.address = address
        self.state = "connect"
        self._node = node
        self._writer: asyncio.StreamWriter | None = None
        self._task = asyncio.get_running_loop().create_task(self._reconnect_loop())

    def close(self) -> None:
        self._task.cancel()
        self._disconnect()

    def send_ack(self) -> None:
        """Send this node's offset to the primary."""
        if self._writer is not None and self.state == "connected":
            offset = b"%d" % self._node.stream.offset
            self._writer.write(pack((b"REPLCONF", b"ACK", offset)))

    async def _reconnect_loop(self) -> None:
        while True:
            try:
                await self._sync_and_stream()
            except (OSError, EOFError, TimeoutError) as e:
                self._node.host.log(f"replication: {type(e).__name__}: {e}")
            except Exception:  # the primary's stream cannot be applied, so exit
                self._node.host.log(traceback.format_exc())
                raise SystemExit(1) from None
            self._disconnect()
            await asyncio.sleep(RECONNECT_DELAY_S)

    def _disconnect(self) -> None:
        self.state = "connect"
        if self._writer is not None:
            self._writer.close()
            self._writer = None

    async def _sync_and_stream(self) -> None:
        """Connect, synchronize, and apply the stream until the connection ends."""
        node = self._node
        self.state = "connecting"
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            reader, self._writer = await asyncio.open_connection(*self.address)
            self._writer.write(pack((b"PING",)))
            await self._read_status_line(reader)
            self._writer.write(pack((b"REPLCONF", b"listening-port", b"%d" % node.port)))
            await self._read_status_line(reader)
        self.state = "sync"
        stream = node.stream
        self._writer.write(pack((b"PSYNC", stream.id.encode(), b"%d" % (stream.offset + 1))))
        async with asyncio.timeout(STREAM_TIMEOUT_S):
            sync_kind, *rest = (await self._read_status_line(reader)).split()
            if sync_kind == "FULLRESYNC":
                size = int((await reader.readline())[1:])
                node.replace(await reader.readexactly(size), rest[0], int(rest[1]))
            elif rest and rest[0] != stream.id:
                sometimes("a replica continued with a primary that was promoted")
                stream.switch_replication_id(rest[0])
                # This node's own replicas must reconnect to learn the new id.
                node.primary.disconnect_replicas_and_waiters()
        node.host.log(f"role: replica of {self.address[0]}, {sync_kind} at {stream.offset}")
        self.state = "connected"
        self.send_ack()
        await self._apply_stream(reader)

    @staticmethod
    async def _read_status_line(reader: asyncio.StreamReader) -> str:
        line = (await reader.readline()).decode()
        if line[:1] != "+":
            raise ConnectionError(f"the primary replied {line.strip() or 'nothing'}")
        return line[1:].strip()

    async def _apply_stream(self, reader: asyncio.StreamReader) -> None:
        parser, units = RequestParser(), TransactionGrouper()
        while True:
            async with asyncio.timeout(STREAM_TIMEOUT_S):
                data = await reader.read(65536)
            if not data:
                raise ConnectionError("the primary closed the connection")
            for command in parser.feed(data):
                unit = units.add_command(command)
                if unit is not None:
                    self._node.apply(unit)
                if command == GETACK:
                    self.send_ack()
            self._node.flush()
            if parser.error is not None:
                raise ValueError(f"the primary's stream: {parser.error}")


class PendingWait:
    """A client that waits for replicas (WAIT)."""

    def __init__(
        self, session: ReplicaSession, wanted: int, offset: int, timer: asyncio.TimerHandle | None
    ) -> None:
        self.session = session
        self.wanted = wanted
        self.offset = offset
        self.timer = timer


class ReplicaManager:
    """The replicas of a node, and the clients in WAIT."""

    def __init__(self, node: ReplicationNode) -> None:
        self._node = node
        self.replicas: dict[int, ReplicaState] = {}
        self.waiting: dict[int, PendingWait] = {}

    def count_replicas_at(self, offset: int) -> int:
        """Return how many replicas have acknowledged an offset."""
        return sum(replica.acknowledged >= offset for replica in self.replicas.values())

    def count_healthy_replicas(self, max_lag_s: float, now: float) -> int:
        """Return how many replicas have sent an acknowledgement in the last `max_lag_s` seconds."""
        return sum(now - replica.last_ack_time <= max_lag_s for replica in self.replicas.values())

    def add_replica(self, session: ReplicaSession, stream_id: str, offset: int) -> bytes:
        """Add a replica after its PSYNC; return what to send first, before the stream."""
        node = self._node
        now = asyncio.get_running_loop().time()
        host = session.transport.get_extra_info("peername")[0]
        replica = ReplicaState(session, (host, session.listening_port), now)
        backlog = node.stream.since(stream_id, offset)
        self.replicas[session.number] = replica
        if backlog is not None:
            sometimes("a replica continued where it was")
            node.host.log(f"partial resynchronization of {host} from {offset}")
            return f"+CONTINUE {node.stream.id}\r\n".encode() + backlog
        if offset > 1:
            sometimes("a replica with data got all data anew")
        node.host.log(f"full resynchronization of {host} at {node.stream.offset}")
        payload = node.snapshot()
        head = f"+FULLRESYNC {node.stream.id} {node.stream.offset}\r\n${len(payload)}\r\n"
        return head.encode() + payload

    def record_ack(self, session: ReplicaSession, offset: int) -> None:
        replica = self.replicas.get(session.number)
        if replica is None:
            return
        replica.acknowledged = max(replica.acknowledged, offset)
        replica.last_ack_time = asyncio.get_running_loop().time()
        for number in list(self.waiting):
            # replying to one client may end another client's WAIT
            waiting = self.waiting.get(number)
            if waiting is not None:
                self._finish_wait_if_satisfied(waiting)

    def start_wait(self, session: ReplicaSession, wanted: int, timeout_ms: int) -> int | None:
        """Return the replica count if it satisfies WAIT; otherwise wait and return None."""
        reached = self.count_replicas_at(session.written)
        if reached >= wanted:
            return reached
        timer = None
        if timeout_ms:
            loop = asyncio.get_running_loop()
            timer = loop.call_later(timeout_ms / 1000, self._time_out_wait, session.number)
        self.waiting[session.number] = PendingWait(session, wanted, session.written, timer)
        # Request acknowledgements now, instead of waiting for the replicas' next heartbeat.
        self._node.propagate([GETACK], lasting=False)
        return None

    def _finish_wait_if_satisfied(self, waiting: PendingWait) -> None:
        reached = self.count_replicas_at(waiting.offset)
        if reached >= waiting.wanted:
            self._finish_wait(waiting, reached)

    def _time_out_wait(self, number: int) -> None:
        sometimes("WAIT ended with fewer replicas than it wanted")
        waiting = self.waiting[number]
        self._finish_wait(waiting, self.count_replicas_at(waiting.offset))

    def _finish_wait(self, waiting: PendingWait, reply: Any) -> None:
        self.cancel_wait(waiting.session)
        waiting.session.reply(reply)
        waiting.session.unblock()

    def cancel_wait(self, session: ReplicaSession) -> None:
        """End a session's WAIT, if it is in one, without a reply."""
        waiting = self.waiting.pop(session.number, None)
        if waiting is not None and waiting.timer is not None:
            waiting.timer.cancel()

    def disconnect_replicas_and_waiters(self) -> None:
        """Disconnect the replicas and the clients in WAIT, after a change of role or stream."""
        for replica in list(self.replicas.values()):
            replica.session.transport.close()
        self.replicas.clear()
        for waiting in list(self.waiting.values()):
            self.cancel_wait(waiting.session)
            sometimes("WAIT was ended by a change of roles")
            waiting.session.reply(UNBLOCKED)
            waiting.session.close()

    async def heartbeat_loop(self, ping_s: float) -> None:
        """Every `ping_s` seconds, ping the replicas or acknowledge to the primary.

        Also disconnects silent replicas. Never returns.
        """
        while True:
            await asyncio.sleep(ping_s)
            node = self._node
            if node.link is not None:
                node.link.send_ack()
                continue
            now = asyncio.get_running_loop().time()
            for number, replica in list(self.replicas.items()):
                if now - replica.last_ack_time > STREAM_TIMEOUT_S:
                    with contextlib.suppress(KeyError):
                        del self.replicas[number]
                    replica.session.transport.close()
            if self.replicas:
                node.propagate([(b"PING",)], lasting=False)
                node.flush()
