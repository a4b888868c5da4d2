"""A node's connections to the AZs, and the dispatch of incoming messages."""

import asyncio
import itertools
from collections.abc import Sequence

from harness.host import Host
from targets.memorydb_py.log.messages import (
    Announcements,
    EntriesReply,
    Gap,
    Heartbeat,
    LeadershipStatus,
    Message,
    NodeHello,
    PositionsUpdate,
    ProposalRefused,
    ProposalsCommitted,
    PubSubRelay,
    ReportAtRequest,
    TailReply,
    Trim,
    Trimmed,
)
from targets.memorydb_py.log.service import IDLE_TIMEOUT_S
from targets.memorydb_py.log.session.azs import RemoteAz
from targets.memorydb_py.log.session.entry_stream import EntryStream
from targets.memorydb_py.log.session.node_directory import NodeDirectory, NodePositions
from targets.memorydb_py.log.session.requests import PendingRequests
from targets.memorydb_py.log.wire import Connection, keep_connected

CHECK_INTERVAL_S = 0.05
MAX_LEADERLESS_CHECKS = 200  # consecutive checks without a leader before a warning is logged
PING_INTERVAL_S = 0.1
CHECKS_PER_HEARTBEAT = round(PING_INTERVAL_S / CHECK_INTERVAL_S)


class AzConnections:
    """Keeps a node connected to all AZs, and dispatches their messages.

    Attributes:
        trim_to: The last trim position that this client requested. It is resent on every connect.
    """

    def __init__(
        self,
        host: Host,
        hello: NodeHello,
        secret: bytes,
        azs: Sequence[RemoteAz],
        requests: PendingRequests,
        following: EntryStream,
        positions: NodePositions,
        directory: NodeDirectory,
    ) -> None:
        """Start connecting. `hello` is the first message that is sent to each AZ."""
        self.trim_to = 0
        self._host = host
        self._hello = hello
        self._secret = secret
        self._azs = azs
        self._requests = requests
        self._following = following
        self._positions = positions
        self._directory = directory
        loop = asyncio.get_running_loop()
        self._tasks = [loop.create_task(self._keep_connected(az)) for az in azs]
        self._tasks.append(loop.create_task(self._monitor_azs_forever()))

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for az in self._azs:
            if az.connection is not None:
                az.connection.abort()

    async def _keep_connected(self, az: RemoteAz) -> None:
        def opened(connection: Connection) -> None:
            az.connection = connection
            az.send(self._hello)
            self._following.on_connected(az)
            self._positions.on_connected(az)
            if self.trim_to:
                az.send(Trim(self.trim_to))
            self._directory.on_connected(az)

        await keep_connected(self._host, az.name, self, opened, IDLE_TIMEOUT_S, self._secret)

    async def _monitor_azs_forever(self) -> None:
        """Periodically stop streaming from an AZ that is disconnected or has no leader.

        Also send heartbeats, and log a long absence of a leader, once. An AZ aborts a connection
        without heartbeats and the node reconnects, which is faster than TCP's retransmission.
        """
        leaderless_checks = 0
        for check in itertools.count(1):
            await asyncio.sleep(CHECK_INTERVAL_S)
            leaderless_checks = leaderless_checks + 1 if self._requests.leader is None else 0
            if leaderless_checks == MAX_LEADERLESS_CHECKS:
                self._log_missing_quorum()
            self._following.check()
            if check % CHECKS_PER_HEARTBEAT == 0:
                self._following.send_heartbeats()

    def _log_missing_quorum(self) -> None:
        reached = ", ".join(az.name for az in self._azs if az.is_connected) or "none"
        self._host.log(
            f"log: waits until two of {', '.join(az.name for az in self._azs)} run that have the "
            f"data of {self._hello.log} (reached: {reached}); what an AZ lacks is in its own output"
        )

    def _az_for_connection(self, connection: Connection) -> RemoteAz | None:
        for az in self._azs:
            if az.connection is connection:
                return az
        return None

    def on_connection_lost(self, connection: Connection) -> None:
        az = self._az_for_connection(connection)
        if az is None:
            return
        az.connection, az.leads, az.fresh = None, False, False
        self._positions.on_connection_lost(az)
        self._directory.on_connection_lost(az)
        self._requests.lost(az)
        self._following.on_connection_lost(az)

    def on_message(self, connection: Connection, message: Message) -> None:
        az = self._az_for_connection(connection)
        if az is None:
            return
        match message:  # the most frequent messages come first
            case EntriesReply() | Trimmed():
                self._following.on_message(message)
            case Heartbeat():
                self._following.on_freshness_report(az, message.fresh)
            case ProposalsCommitted() | ProposalRefused() | TailReply():
                self._requests.on_reply(az, message)
            case Gap():
                # This AZ lacks acknowledged entries, so it cannot be the current leader.
                if self._requests.is_leader_stale(az, message):
                    connection.abort()
            case LeadershipStatus():
                az.term, az.leads = message.term, message.leads
                if message.leads:
                    self._following.on_freshness_report(az, True)
                self._requests.on_leadership_change(az)
            case ReportAtRequest():
                self._following.report_at(message.n)
            case Announcements() | PubSubRelay():
                self._directory.on_message(az, message)
            case PositionsUpdate():
                self._positions.on_message(az, message.by_node)
