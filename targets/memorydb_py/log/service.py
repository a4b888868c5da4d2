"""The process of an AZ: hosts a replica of each shard's log and manages its connections.

`serving/` handles requests from nodes, and `replica` runs Raft with the other two AZs.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from harness.host import Host
from targets.memorydb_py.log.format_upgrade import upgrade_data_directory
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.log.messages import (
    Append,
    AppendReply,
    Applied,
    Beat,
    Create,
    Follow,
    Hello,
    InstallBase,
    Leading,
    Message,
    Peer,
    Propose,
    Published,
    ReportAt,
    Status,
    StatusRequest,
    TailRequest,
    Tell,
    Trim,
    Unfollow,
    Vote,
    VoteReply,
    Watch,
)
from targets.memorydb_py.log.replica import Replica
from targets.memorydb_py.log.scoped_host import LogScopedHost
from targets.memorydb_py.log.serving.feeds import Feeds
from targets.memorydb_py.log.serving.peers import AppliedPositions, Registry
from targets.memorydb_py.log.serving.requests import Proposals, TailReads
from targets.memorydb_py.log.storage.meta import Unreadable
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.log.wire import Connection, keep_connected, new_nonce

HEARTBEAT_INTERVAL_S = 0.05
IDLE_TIMEOUT_S = 0.4


@dataclass(frozen=True, kw_only=True)
class AzSettings:
    """The configuration of an AZ.

    Attributes:
        azs: All three AZs, including this one.
        logs: The names of the logs, one per shard.
        create: Whether an empty store becomes an original member instead of a wiped one.
        secret: The shared secret that other AZs and nodes must know.
        folder: The data directory, for error messages.
    """

    azs: Sequence[str]
    logs: Sequence[str] = (FIRST_SHARD,)
    create: bool = False
    secret: bytes = b""
    folder: str = "the disk"


async def serve_az(host: Host, settings: AzSettings) -> None:
    """Open the logs of an AZ and serve them until the process exits."""
    async with asyncio.TaskGroup() as running:
        logs = _Logs(host, settings, running)
        with _exit_on_storage_error(settings.folder):
            await upgrade_data_directory(host, settings.logs, create=settings.create)
            await asyncio.gather(*(logs.open(log, create=settings.create) for log in settings.logs))

        def accept() -> Connection:
            nonce, secret = new_nonce(host), settings.secret
            return Connection(logs, lambda connection: None, name=host.name, accepts=True,
                              nonce=nonce, secret=secret)  # fmt: skip

        await host.serve(accept)
        logs.run()


@contextlib.contextmanager
def _exit_on_storage_error(folder: str) -> Iterator[None]:
    """Exit with a one-line message if the data directory cannot be opened."""
    try:
        yield
    except (Unreadable, OSError) as e:
        raise SystemExit(f"log: can't open {folder}: {_reason(e)}") from e


def _reason(error: Unreadable | OSError) -> str:
    if isinstance(error, Unreadable) or error.strerror is None:
        return str(error)
    return error.strerror + (f": {error.filename}" if error.filename else "")


class _Logs:
    """The logs of an AZ. Routes each new connection to the log named in its first message."""

    def __init__(self, host: Host, settings: AzSettings, running: asyncio.TaskGroup) -> None:
        self._host = host
        self._settings = settings
        self._running = running
        self._registry = Registry()
        self._services: dict[str, Service] = {}
        self._creating = asyncio.Lock()

    async def open(self, log: str, *, create: bool) -> None:
        service = Service(LogScopedHost(self._host, log), self._settings, log, self._registry)
        await service.open(create=create)
        self._services[log] = service

    def run(self) -> None:
        for service in self._services.values():
            self._running.create_task(service.run())

    def received(self, connection: Connection, message: Message) -> None:
        service = None
        if isinstance(message, Create) and message.log not in self._services:
            self._running.create_task(self._create(connection, message.log))
            return
        if isinstance(message, Peer | Hello | StatusRequest | Create):
            service = self._services.get(message.log)
        if service is None:
            connection.abort()
        else:
            connection.receiver = service
            service.received(connection, message)

    async def _create(self, connection: Connection, log: str) -> None:
        """Create a log. A disk error does not affect other logs, and the request can be retried."""
        async with self._creating:  # a second request may come before the first one is done
            if log not in self._services:
                try:
                    await self.open(log, create=True)
                except (Unreadable, OSError) as e:
                    folder = self._settings.folder
                    self._host.log(f"log: can't create {log} in {folder}: {_reason(e)}")
                    connection.abort()
                    return
                self._running.create_task(self._services[log].run())
        connection.receiver = self._services[log]
        connection.receiver.received(connection, StatusRequest(log))

    def lost(self, connection: Connection) -> None:
        return None


class _PeerReplyReceiver:
    """Receives another AZ's responses on the outgoing connection to that AZ."""

    def __init__(self, replica: Replica, name: str) -> None:
        self._replica = replica
        self._name = name

    def received(self, connection: Connection, message: Message) -> None:
        match message:
            case AppendReply() | VoteReply():
                self._replica.answered(self._name, message)
            case Beat():
                return
            case _:
                connection.abort()

    def lost(self, connection: Connection) -> None:
        return None


class Service:
    """The part of an AZ that serves one log. It also provides Raft's `PeerTransport`."""

    def __init__(self, host: Host, settings: AzSettings, log: str, registry: Registry) -> None:
        self._host = host
        self._log = log
        self._registry = registry
        self._secret = settings.secret
        self._azs = list(settings.azs)
        self._store = Store(host, self._azs, lambda: self._replica.on_fsync())
        self._replica = Replica(host, self._store, self._azs, self, self._changed)
        self._proposals = Proposals(self._replica, self._store)
        self._tails = TailReads(self._replica)
        self._feeds = Feeds(self._store, self._replica.commit)
        self._reports = AppliedPositions()
        self._outgoing: dict[str, Connection] = {}
        self._nodes: dict[Connection, bool] = {}  # True once the node has sent a heartbeat
        self._peers: dict[Connection, str] = {}  # incoming connections, with the AZ's name
        self._announced: tuple[int, bool] = (0, False)
        self._trim_to = 0  # the position up to which entries may be trimmed
        self._trim_wanted = asyncio.Event()

    async def open(self, *, create: bool) -> None:
        """Load the store, or create it if there is none; see `AzSettings.create`."""
        store = self._store
        await store.open(create=create)
        self._host.log(
            f"log: {store.last} records, up to {store.index.last_id}, term {store.meta.term}"
        )

    async def run(self) -> None:
        """Serve the log. Never returns."""
        dialing = [self._dial(az) for az in self._azs if az != self._host.name]
        await asyncio.gather(self._replica.run(), self._heartbeat_loop(), self._trim(), *dialing)

    # --- outgoing connections to the other AZs

    async def _dial(self, az: str) -> None:
        def opened(connection: Connection) -> None:
            self._outgoing[az] = connection
            connection.send(Peer(self._host.name, self._log))
            self._replica.replication.connected(az)

        end = _PeerReplyReceiver(self._replica, az)
        await keep_connected(self._host, az, end, opened, IDLE_TIMEOUT_S, self._secret)

    def send(self, name: str, message: Message) -> None:
        connection = self._outgoing.get(name)
        if connection is not None and connection.open:
            connection.send(message)

    def heard(self, name: str) -> float:
        connection = self._outgoing.get(name)
        return connection.heard if connection is not None and connection.open else 0.0

    def arriving(self, name: str) -> float:
        receiving = (each for each, az in self._peers.items() if az == name and each.is_receiving)
        return max((each.heard for each in receiving), default=0.0)

    # --- incoming connections

    def received(self, connection: Connection, message: Message) -> None:
        if connection in self._nodes:
            self._serve(connection, message)
        elif connection in self._peers:
            self._handle_peer_request(connection, message)
        else:
            self._greet(connection, message)

    def _greet(self, connection: Connection, message: Message) -> None:
        """Handle the first message, which identifies the other side."""
        match message:
            case Peer() if message.name in self._azs:
                self._peers[connection] = message.name
            case Hello() if message.log == self._log:
                self._nodes[connection] = False
                self._reports.joined(connection, message.node)
                terms = self._replica.terms
                connection.send(Leading(terms.current, terms.leads))
                connection.send(Beat(terms.is_fresh))
            case StatusRequest() | Create():  # the log already exists
                connection.send(self._status())
            case _:
                connection.abort()

    def _handle_peer_request(self, connection: Connection, message: Message) -> None:
        """Handle a request from another AZ, which must name that AZ as its sender."""
        match message:
            case Append() | InstallBase() | Vote() if message.name == self._peers[connection]:
                self._replica.receive(message, connection.send)
            case _:
                connection.abort()

    def _status(self) -> Status:
        terms, trimmed = self._replica.terms, self._store.base.last
        commit = self._replica.commit.id.n
        member = terms.is_member and not self._store.needs_repair
        return Status(member, terms.leads, terms.current, commit, trimmed)

    def _serve(self, connection: Connection, message: Message) -> None:
        """Dispatch a message from a database node."""
        match message:
            case Propose() if message.first <= message.last:
                self._proposals.propose(connection, message)
            case Applied():
                self._nodes[connection] = True
                self._reports.record_position(connection, message.n)
            case ReportAt():
                for other in self._nodes:
                    if other is not connection and other in self._feeds:
                        other.send(message)
            case TailRequest():
                self._tails.ask(connection, message.number)
            case Follow():
                self._feeds.follow(connection, message)
            case Unfollow():
                self._feeds.unfollow(connection)
            case Trim():
                self._trim_to = max(self._trim_to, message.n)
                self._trim_wanted.set()
            case Tell():
                self._registry.tell(connection, message.node)
            case Watch():
                self._reports.watch(connection, message.on)
            case Published():
                self._registry.publish(connection, message)
            case _:
                connection.abort()

    def lost(self, connection: Connection) -> None:
        self._peers.pop(connection, None)
        self._nodes.pop(connection, None)
        self._registry.lost(connection)
        self._reports.lost(connection)
        self._feeds.unfollow(connection)
        self._tails.lost(connection)
        self._proposals.lost(connection)

    async def _heartbeat_loop(self) -> None:
        """Send heartbeats, and disconnect nodes that send none. Never returns."""
        loop = asyncio.get_running_loop()
        before, fresh = loop.time(), False
        while True:
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            now = loop.time()
            # After a stall of this process, the nodes' heartbeats may be waiting unread.
            if now - before < 2 * HEARTBEAT_INTERVAL_S:
                for connection, pings in list(self._nodes.items()):
                    if pings and now - connection.heard > IDLE_TIMEOUT_S:
                        connection.abort()
            before = now
            was_fresh, fresh = fresh, self._replica.terms.is_fresh
            for connection in (*self._nodes, *self._peers):
                # Any other message also serves as a heartbeat, but does not carry `fresh`.
                if connection.idle or fresh != was_fresh:
                    connection.send(Beat(fresh))
                connection.idle = True
            for connection in self._nodes:  # resume streams that a full socket had paused
                self._feeds.send(connection, self._replica.commit.index)

    async def _trim(self) -> None:
        """Trim the store after each `Trim` request. Never returns."""
        while True:
            await self._trim_wanted.wait()
            self._trim_wanted.clear()
            await self._store.trim(self._trim_to, self._replica.commit.index)

    # --- reacting to Raft

    def _changed(self) -> None:
        """Send the replies that a change of leader or commit index has made possible."""
        leading = (self._replica.terms.current, self._replica.terms.leads)
        if leading != self._announced:
            self._announced = leading
            for connection in self._nodes:
                connection.send(Leading(*leading))
            self._proposals.forget()
            self._tails.forget()
        commit = self._replica.commit.index
        for connection in self._nodes:
            self._proposals.acknowledge(connection, commit)
            self._feeds.send(connection, commit)
        self._proposals.refuse()
        self._tails.answer()
