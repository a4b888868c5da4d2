"""Connects the processes of a simulation to the observers and the legal actions."""

from collections.abc import Callable, Sequence

from harness.db import LegalAction
from harness.history.event_types.global_invariants import InvariantsObserved
from harness.host import Host
from harness.simulation.disk import SimulatedDisk
from targets.bugs import ActiveBug
from targets.engine.protocol import Engine
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.log.service import LogService
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.simulated import legal_actions
from targets.memorydb_py.simulated.components import Components
from targets.memorydb_py.simulated.log_observer import LogReplicaObserver, ObservedLog
from targets.memorydb_py.simulated.node_observer import NodeObserver
from targets.memorydb_py.simulated.rules import Observations
from targets.memorydb_py.snapshots.snapshotter import Snapshotter


class Inspector:
    """The view from outside of all processes of one simulated run. Each process adds its parts.

    Args:
        new_engine: Returns an empty engine for replaying a log.
        bug: The run's deliberate bug. The observers call methods that it may have replaced, which
            must not count as triggering it.
    """

    def __init__(
        self,
        az_count: int,
        now: Callable[[], int],
        new_engine: Callable[[], Engine],
        bug: ActiveBug,
    ) -> None:
        self._az_count = az_count
        self._bug = bug
        self._nodes = Components[Node]()
        self._log_replicas = Components[LogService]()
        self._snapshotters = Components[Snapshotter]()
        self._logs: dict[str, ObservedLog] = {}
        self._observations = Observations(now)
        self._node_observer = NodeObserver(self._nodes, self._logs, new_engine, self._observations)

    def add_node(self, node: Node) -> None:
        self._nodes.add(node)
        node.shard.on_role_change = lambda: self._bug.call_uncounted(
            self._node_observer.on_role_change, node.host.name
        )

    def add_log_replica(self, host: Host, shard: str, service: LogService) -> None:
        """Add an AZ's replica of a log, before it loads its records."""
        assert isinstance(host.disk, SimulatedDisk)
        self._log_replicas.add(service)
        if shard not in self._logs:
            self._logs[shard] = ObservedLog(shard, self._az_count, self._observations)
        observer = LogReplicaObserver(
            host.name,
            service,
            host.disk,
            self._logs[shard],
            self._observations,
            before_commit=lambda: self._bug.call_uncounted(self._node_observer.before_commit),
        )
        service.attach(observer)

    def add_snapshotter(self, snapshotter: Snapshotter) -> None:
        self._snapshotters.add(snapshotter)

    def committed_batches(self, shard: str) -> Sequence[Batch]:
        """Return all entries that a shard's log has committed, including the trimmed ones."""
        return self._logs[shard].batches if shard in self._logs else ()

    def finish_observing(self) -> InvariantsObserved:
        """Check the final state, and return all observations."""
        self._bug.call_uncounted(self._node_observer.finish)
        return self._observations.as_event()

    def legal_actions(self) -> list[LegalAction]:
        """Return the actions that the processes can take in their present states."""
        found: list[LegalAction] = []
        for name, node in self._nodes:
            found += legal_actions.actions_of_node(name, node)
        for name, service in self._log_replicas:
            found += legal_actions.actions_of_log_replica(name, service)
        for name, snapshotter in self._snapshotters:
            found += legal_actions.actions_of_snapshotter(name, snapshotter)
        return found
