"""A node's connections to the AZs, and the dispatch of incoming messages."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from harness.host import Host
from targets.memorydb_py.log.messages import (
    Beat,
    Committed,
    Entries,
    Gap,
    Hello,
    Leading,
    Message,
    Positions,
    Published,
    Refusal,
    ReportAt,
    Tail,
    Told,
    Trim,
    Trimmed,
)
from targets.memorydb_py.log.service import IDLE_TIMEOUT_S
from targets.memorydb_py.log.session.azs import Az
from targets.memorydb_py.log.session.entry_stream import EntryStream
from targets.memorydb_py.log.session.peers import NodeDirectory, NodePositions
from targets.memorydb_py.log.session.requests import Requests
from targets.memorydb_py.log.wire import Connection, keep_connected

CHECK_INTERVAL_S = 0.05
MAX_LEADERLESS_CHECKS = 200  # consecutive checks without a leader before a warning is logged
PING_INTERVAL_S = 0.1


class Connections:
    """Keeps a node connected to all AZs, and dispatches their messages.

    Attributes:
        trim_to: The last trim position that this client requested. It is resent on every connect.
    """

    def __init__(
        self,
        host: Host,
        hello: Hello,
        secret: bytes,
        azs: Sequence[Az],
        requests: Requests,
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
        self._tasks.append(loop.create_task(self._check()))
        self._tasks.append(loop.create_task(self._ping()))

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for az in self._azs:
            if az.connection is not None:
                az.connection.abort()

    async def _keep_connected(self, az: Az) -> None:
        def opened(connection: Connection) -> None:
            az.connection = connection
            az.send(self._hello)
            self._following.connected(az)
            self._positions.connected(az)
            if self.trim_to:
                az.send(Trim(self.trim_to))
            self._directory.connected(az)

        await keep_connected(self._host, az.name, self, opened, IDLE_TIMEOUT_S, self._secret)

    async def _check(self) -> None:
        """Periodically switch away from a stale AZ, and log a long absence of a leader once."""
        leaderless_checks = 0
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            leaderless_checks = leaderless_checks + 1 if self._requests.leader is None else 0
            if leaderless_checks == MAX_LEADERLESS_CHECKS:
                self._log_missing_quorum()
            self._following.check()

    def _log_missing_quorum(self) -> None:
        reached = ", ".join(az.name for az in self._azs if az.up) or "none"
        self._host.log(
            f"log: waits until two of {', '.join(az.name for az in self._azs)} run that have the "
            f"data of {self._hello.log} (reached: {reached}); what an AZ lacks is in its own output"
        )

    async def _ping(self) -> None:
        """Send heartbeats to every AZ.

        An AZ aborts a silent connection and the node reconnects at once, which is faster than
        waiting for TCP to retransmit.
        """
        while True:
            await asyncio.sleep(PING_INTERVAL_S)
            self._following.ping()

    def _az_for_connection(self, connection: Connection) -> Az | None:
        return next((az for az in self._azs if az.connection is connection), None)

    def lost(self, connection: Connection) -> None:
        az = self._az_for_connection(connection)
        if az is None:
            return
        az.connection, az.leads, az.fresh = None, False, False
        self._positions.lost(az)
        self._directory.lost(az)
        self._requests.lost(az)
        self._following.lost(az)

    def received(self, connection: Connection, message: Message) -> None:
        az = self._az_for_connection(connection)
        if az is None:
            return
        match message:
            case Committed() | Refusal() | Tail():
                self._requests.answered(az, message)
            case Gap():
                # This AZ lacks acknowledged entries, so it cannot be the current leader.
                if self._requests.is_leader_stale(az, message):
                    connection.abort()
            case Entries() | Trimmed():
                self._following.received(message)
            case Beat():
                self._following.note_fresh(az, message.fresh)
            case Leading():
                az.term, az.leads = message.term, message.leads
                if message.leads:
                    self._following.note_fresh(az, True)
                self._requests.on_leadership_change(az)
            case ReportAt():
                self._following.report_at(message.n)
            case Told() | Published():
                self._directory.received(az, message)
            case Positions():
                self._positions.received(az, message.by_node)
