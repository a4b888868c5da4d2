"""The process of an AZ: hosts a replica of each shard's log and manages its connections.

`serving/` handles requests from nodes, and `replica` runs Raft with the other two AZs.

If the log of a new shard cannot be created, the AZ logs the error, keeps serving the other logs,
and tries again on the next request.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from harness.host import Host
from targets.memorydb_py.log.format_upgrade import upgrade_data_directory
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.log.messages import (
    Announce,
    Append,
    AppendReply,
    AppliedReport,
    Create,
    Follow,
    Heartbeat,
    InstallBase,
    LeadershipStatus,
    Message,
    NodeHello,
    PeerHello,
    Propose,
    PubSubRelay,
    Record,
    ReportAtRequest,
    Status,
    StatusRequest,
    TailRequest,
    Trim,
    Unfollow,
    Vote,
    VoteReply,
    WatchPositions,
)
from targets.memorydb_py.log.replica import RaftReplica
from targets.memorydb_py.log.scoped_host import LogScopedHost
from targets.memorydb_py.log.serving.feeds import EntryFeeds
from targets.memorydb_py.log.serving.node_registry import AppliedPositions, NodeRegistry
from targets.memorydb_py.log.serving.requests import ConditionalAppends, TailReads
from targets.memorydb_py.log.storage.meta import UnreadableStore
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.log.wire import Connection, keep_connected, new_nonce
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

HEARTBEAT_INTERVAL_S = 0.05
IDLE_TIMEOUT_S = 0.4


@dataclass(frozen=True, kw_only=True)
class AzSettings:
    """The configuration of an AZ.

    Attributes:
        azs: All three AZs, including this one.
        logs: The names of the logs, one per shard.
        create: Whether an AZ with an empty disk votes from the start. Otherwise it is assumed to
            have lost its data, and must catch up first.
        secret: The shared secret that other AZs and nodes must know.
        folder: The data directory, for error messages.
        on_service: If set, called with the name and the service of each log before it is opened.
    """

    azs: Sequence[str]
    logs: Sequence[str] = (FIRST_SHARD,)
    create: bool = False
    secret: bytes = b""
    folder: str = "the disk"
    thresholds: Thresholds = DEFAULTS
    on_service: Callable[[str, LogService], None] | None = None


class ReplicaObserver(Protocol):
    """Is notified of each step of a log replica, before the step has effects on other processes."""

    def on_records(self, records: Sequence[Record]) -> None:
        """The store is adding records that were appended, or loaded from the disk."""

    def on_fsync(self) -> None:
        """The store has synced records."""

    def on_raft_change(self) -> None:
        """The leadership or the commit index may have changed."""


async def serve_az(host: Host, settings: AzSettings) -> None:
    """Open the logs of an AZ and serve them until the process exits."""
    async with asyncio.TaskGroup() as running:
        logs = _LogRouter(host, settings, running)
        with _exit_on_storage_error(settings.folder):
            await upgrade_data_directory(host, settings.logs, create=settings.create)
            await asyncio.gather(
                *(logs.open_log(log, create=settings.create) for log in settings.logs)
            )

        def accept() -> Connection:
            nonce, secret = new_nonce(host), settings.secret
            return Connection(
                logs,
                lambda connection: None,
                name=host.name,
                accepts=True,
                nonce=nonce,
                secret=secret,
                thresholds=settings.thresholds,
            )

        await host.serve(accept)
        logs.run()


@contextlib.contextmanager
def _exit_on_storage_error(folder: str) -> Iterator[None]:
    """Exit with a one-line message if the data directory cannot be opened."""
    try:
        yield
    except (UnreadableStore, OSError) as e:
        raise SystemExit(f"log: can't open {folder}: {_describe_storage_error(e)}") from e


def _describe_storage_error(error: UnreadableStore | OSError) -> str:
    if isinstance(error, UnreadableStore) or error.strerror is None:
        return str(error)
    return error.strerror + (f": {error.filename}" if error.filename else "")


class _LogRouter:
    """The logs of an AZ. Routes each new connection to the log named in its first message."""

    def __init__(self, host: Host, settings: AzSettings, running: asyncio.TaskGroup) -> None:
        self._host = host
        self._settings = settings
        self._running = running
        self._registry = NodeRegistry()
        self._services: dict[str, LogService] = {}
        self._creating = asyncio.Lock()

    async def open_log(self, log: str, *, create: bool) -> None:
        service = LogService(LogScopedHost(self._host, log), self._settings, log, self._registry)
        if self._settings.on_service is not None:
            self._settings.on_service(log, service)
        await service.open(create=create)
        self._services[log] = service

    def run(self) -> None:
        for service in self._services.values():
            self._running.create_task(service.run())

    def on_message(self, connection: Connection, message: Message) -> None:
        service = None
        if isinstance(message, Create) and message.log not in self._services:
            self._running.create_task(self._create_log(connection, message.log))
            return
        if isinstance(message, PeerHello | NodeHello | StatusRequest | Create):
            service = self._services.get(message.log)
        if service is None:
            connection.abort()
        else:
            connection.receiver = service
            service.on_message(connection, message)

    async def _create_log(self, connection: Connection, log: str) -> None:
        """Create a log. A disk error does not affect other logs, and the request can be retried."""
        async with self._creating:  # a second request may come before the first one is done
            if log not in self._services:
                try:
                    await self.open_log(log, create=True)
                except (UnreadableStore, OSError) as e:
                    folder = self._settings.folder
                    self._host.log(
                        f"log: can't create {log} in {folder}: {_describe_storage_error(e)}"
                    )
                    connection.abort()
                    return
                self._running.create_task(self._services[log].run())
        connection.receiver = self._services[log]
        connection.receiver.on_message(connection, StatusRequest(log))

    def on_connection_lost(self, connection: Connection) -> None:
        return None


class _PeerReplyReceiver:
    """Receives another AZ's responses on the outgoing connection to that AZ."""

    def __init__(self, replica: RaftReplica, name: str) -> None:
        self._replica = replica
        self._name = name

    def on_message(self, connection: Connection, message: Message) -> None:
        match message:
            case AppendReply() | VoteReply():
                self._replica.on_peer_reply(self._name, message)
            case Heartbeat():
                return
            case _:
                connection.abort()

    def on_connection_lost(self, connection: Connection) -> None:
        return None


class LogService:
    """The part of an AZ that serves one log. It also provides Raft's `PeerTransport`."""

    def __init__(self, host: Host, settings: AzSettings, log: str, registry: NodeRegistry) -> None:
        self._host = host
        self._log = log
        self._registry = registry
        self._secret = settings.secret
        self._azs = list(settings.azs)
        self.store = Store(host, self._azs, self._on_fsync, settings.thresholds)
        self.replica = RaftReplica(
            host,
            self.store,
            self._azs,
            self,
            self._on_raft_change,
            settings.thresholds.append_bytes,
        )
        self._proposals = ConditionalAppends(self.replica, self.store)
        self._tail_reads = TailReads(self.replica)
        self._feeds = EntryFeeds(self.store, self.replica.commit)
        self._applied_positions = AppliedPositions()
        self._outgoing: dict[str, Connection] = {}
        self._nodes: dict[Connection, bool] = {}  # True once the node has sent a heartbeat
        self._peers: dict[Connection, str] = {}  # incoming connections, with the AZ's name
        self._announced_leadership: tuple[int, bool] = (0, False)
        self._trim_to = 0  # the position up to which entries may be trimmed
        self._trim_wanted = asyncio.Event()
        self._observer: ReplicaObserver | None = None

    def attach(self, observer: ReplicaObserver) -> None:
        self._observer = observer
        self.store.index.on_records = observer.on_records

    async def open(self, *, create: bool) -> None:
        """Load the store, or create it if there is none; see `AzSettings.create`."""
        store = self.store
        await store.open(create=create)
        if self._observer is not None:
            self._observer.on_fsync()
        self._host.log(
            f"log: {store.last} records, up to {store.index.last_id}, term {store.meta.term}"
        )

    async def run(self) -> None:
        """Serve the log. Never returns."""
        dialing = [self._keep_peer_connected(az) for az in self._azs if az != self._host.name]
        await asyncio.gather(
            self.replica.run(), self._heartbeat_loop(), self._trim_forever(), *dialing
        )

    # --- outgoing connections to the other AZs

    async def _keep_peer_connected(self, az: str) -> None:
        def opened(connection: Connection) -> None:
            self._outgoing[az] = connection
            connection.send(PeerHello(self._host.name, self._log))
            self.replica.replication.on_reconnect(az)

        receiver = _PeerReplyReceiver(self.replica, az)
        await keep_connected(self._host, az, receiver, opened, IDLE_TIMEOUT_S, self._secret)

    def send(self, name: str, message: Message) -> None:
        connection = self._outgoing.get(name)
        if connection is not None and connection.open:
            connection.send(message)

    def last_receive_time(self, name: str) -> float:
        connection = self._outgoing.get(name)
        return connection.heard if connection is not None and connection.open else 0.0

    def partial_request_time(self, name: str) -> float:
        receiving = (each for each, az in self._peers.items() if az == name and each.is_receiving)
        return max((each.heard for each in receiving), default=0.0)

    # --- incoming connections

    def on_message(self, connection: Connection, message: Message) -> None:
        if connection in self._nodes:
            self._handle_node_request(connection, message)
        elif connection in self._peers:
            self._handle_peer_request(connection, message)
        else:
            self._handle_first_message(connection, message)

    def _handle_first_message(self, connection: Connection, message: Message) -> None:
        """Handle the first message, which identifies the other side."""
        match message:
            case PeerHello() if message.name in self._azs:
                self._peers[connection] = message.name
            case NodeHello() if message.log == self._log:
                self._nodes[connection] = False
                self._applied_positions.add_node(connection, message.node)
                terms = self.replica.terms
                connection.send(LeadershipStatus(terms.current_term, terms.is_leader))
                connection.send(Heartbeat(terms.is_fresh))
            case StatusRequest() | Create():  # the log already exists
                connection.send(self._build_status())
            case _:
                connection.abort()

    def _handle_peer_request(self, connection: Connection, message: Message) -> None:
        """Handle a request from another AZ, which must name that AZ as its sender."""
        match message:
            case Append() | InstallBase() | Vote() if message.name == self._peers[connection]:
                self.replica.enqueue_request(message, connection.send)
            case _:
                connection.abort()

    def _build_status(self) -> Status:
        terms, trimmed = self.replica.terms, self.store.base.last
        commit = self.replica.commit.id.n
        member = terms.is_member and not self.store.needs_repair
        return Status(member, terms.is_leader, terms.current_term, commit, trimmed)

    def _handle_node_request(self, connection: Connection, message: Message) -> None:
        """Dispatch a message from a database node."""
        match message:
            case Propose() if message.first <= message.last:
                self._proposals.propose(connection, message)
            case AppliedReport():
                self._nodes[connection] = True
                self._applied_positions.record_position(connection, message.n)
            case ReportAtRequest():
                self.replica.replication.reset_load()
                for other in self._nodes:
                    if other is not connection and other in self._feeds:
                        other.send(message)
            case TailRequest():
                self._tail_reads.add_request(connection, message.number)
            case Follow():
                self._feeds.follow(connection, message)
            case Unfollow():
                self._feeds.unfollow(connection)
            case Trim():
                self._trim_to = max(self._trim_to, message.n)
                self._trim_wanted.set()
            case Announce():
                self._registry.record_announcement(connection, message.node)
            case WatchPositions():
                self._applied_positions.set_watching(connection, message.on)
            case PubSubRelay():
                self._registry.relay_pubsub(connection, message)
            case _:
                connection.abort()

    def on_connection_lost(self, connection: Connection) -> None:
        self._peers.pop(connection, None)
        self._nodes.pop(connection, None)
        self._registry.on_connection_lost(connection)
        self._applied_positions.on_connection_lost(connection)
        self._feeds.unfollow(connection)
        self._tail_reads.on_connection_lost(connection)
        self._proposals.on_connection_lost(connection)

    async def _heartbeat_loop(self) -> None:
        """Send heartbeats, and disconnect nodes that send none. Never returns."""
        loop = asyncio.get_running_loop()
        before, fresh = loop.time(), False
        while True:
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            now = loop.time()
            # After a stall of this process, the nodes' heartbeats may be waiting unread.
            if now - before < 2 * HEARTBEAT_INTERVAL_S:
                for connection, sends_heartbeats in list(self._nodes.items()):
                    if sends_heartbeats and now - connection.heard > IDLE_TIMEOUT_S:
                        connection.abort()
            before = now
            was_fresh, fresh = fresh, self.replica.terms.is_fresh
            for connection in (*self._nodes, *self._peers):
                # Any other message also serves as a heartbeat, but only `Heartbeat` reports whether
                # this AZ is in contact with the leader.
                was_idle, connection.idle = connection.idle, True
                if was_idle or fresh != was_fresh:
                    connection.send(Heartbeat(fresh))
                    # A node only needs a heartbeat in every second interval. An AZ needs each one,
                    # because its timeout is shorter.
                    connection.idle = connection in self._peers
            # Resume streams that a full socket had paused.
            self._feeds.send_to_all_behind(self.replica.commit.index)

    async def _trim_forever(self) -> None:
        """Trim the store after each `Trim` request. Never returns."""
        while True:
            await self._trim_wanted.wait()
            self._trim_wanted.clear()
            await self.store.trim(self._trim_to, self.replica.commit.index)

    # --- reacting to Raft

    def _on_fsync(self) -> None:
        if self._observer is not None:
            self._observer.on_fsync()
        self.replica.on_fsync()

    def _on_raft_change(self) -> None:
        """Send the replies that a change of leader or commit index has made possible."""
        if self._observer is not None:
            self._observer.on_raft_change()
        terms = self.replica.terms
        leading = (terms.current_term, terms.is_leader)
        if leading != self._announced_leadership:
            self._announced_leadership = leading
            for connection in self._nodes:
                connection.send(LeadershipStatus(*leading))
            self._proposals.drop_pending()
            self._tail_reads.drop_pending()
        commit = self.replica.commit.index
        self._feeds.send_to_all_behind(commit)
        if leading[1]:  # only a leader has pending requests
            self._proposals.reply_to_committed(commit)
            self._tail_reads.reply_to_confirmed()
