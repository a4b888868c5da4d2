"""Creates and connects the components of each kind of process.

The engine and the node are imported on demand, so that an AZ starts without them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from harness.host import Host
from targets.memorydb_py.log.client import LogClient
from targets.memorydb_py.log.interface import TransactionLog
from targets.memorydb_py.log.service import AzSettings, serve_az
from targets.memorydb_py.thresholds import DEFAULTS

if TYPE_CHECKING:
    from targets.engine.protocol import Engine
    from targets.memorydb_py.node.context import NodeContext
    from targets.memorydb_py.node.node import Node
    from targets.memorydb_py.node.settings import Settings
    from targets.memorydb_py.simulated.inspector import Inspector
    from targets.memorydb_py.snapshots.object_store import ObjectStore
    from targets.memorydb_py.snapshots.snapshotter import SnapshotSettings

# Environment variables of real processes.
PASSWORD_ENV_VAR = "HARNESS_PASSWORD"  # the password that clients must send
SECRET_ENV_VAR = "HARNESS_LOG_SECRET"  # the shared secret of the log


class Parts:
    """A factory for a shard's components. Subclass it to use another engine or log.

    `secret` is the shared secret of the log. `thresholds` applies to the engine and the AZs. In a
    simulation, the AZs and the snapshotter are added to the `inspector`.
    """

    secret = b""
    thresholds = DEFAULTS
    inspector: Inspector | None = None

    def engine(self, host: Host) -> Engine:
        """Return a new, empty engine for a node, the snapshotter or the audit."""
        from targets.engine.command_table import server_command_table
        from targets.engine.python import PythonEngine
        from targets.engine.version import REFERENCE

        return PythonEngine(
            sharded=True,
            commands=server_command_table(REFERENCE),
            clock=host.spent_ns,
            thresholds=self.thresholds,
        )

    def log(
        self, host: Host, azs: Sequence[str], shard: str, name: str | None = None
    ) -> TransactionLog:
        """Connect to a shard's log. See `LogClient` for the arguments."""
        return LogClient(host, azs, self.secret, shard, name)

    async def az(
        self,
        host: Host,
        azs: Sequence[str],
        logs: Sequence[str],
        *,
        create: bool,
        folder: str = "the disk",
    ) -> None:
        """Run an AZ that hosts `logs`. See `AzSettings` for the arguments."""
        settings = AzSettings(
            azs=azs,
            logs=logs,
            create=create,
            secret=self.secret,
            folder=folder,
            thresholds=self.thresholds,
            on_service=partial(self.inspector.add_log_replica, host) if self.inspector else None,
        )
        await serve_az(host, settings)

    def node(
        self, host: Host, azs: Sequence[str], settings: Settings, context: NodeContext
    ) -> Node:
        """Return a node. Call it within the event loop in which the node will run."""
        from targets.memorydb_py.node.commands import own_commands
        from targets.memorydb_py.node.node import Node
        from targets.memorydb_py.node.tracker import Tracker

        return Node(
            host,
            self.engine(host),
            self.log(host, azs, context.shard),
            Tracker(),
            own_commands(settings.version),
            settings=settings,
            context=context,
            logs=partial(self.log, host, azs),
        )

    async def snapshotter(
        self,
        host: Host,
        azs: Sequence[str],
        shards: Sequence[str],
        objects: ObjectStore,
        settings: SnapshotSettings,
    ) -> None:
        """Run the snapshotter for the given shards until the process ends."""
        from targets.memorydb_py.snapshots.snapshotter import serve_snapshotters

        logs = {shard: self.log(host, azs, shard) for shard in shards}
        on_created = self.inspector.add_snapshotter if self.inspector else None
        engine = partial(self.engine, host)
        await serve_snapshotters(host, logs, objects, settings, engine, on_created)
