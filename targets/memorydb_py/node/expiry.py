"""Active expiry: the primary deletes expired keys and logs the deletions.

Only the primary consults its clock. If each node hid expired keys by its own clock, a key could
reappear after a failover to a node whose clock is behind. Many keys can expire at once: one entry
per key would flood the log, and one entry for all would stall clients and lease renewals. Keys are
therefore deleted in entries of bounded size, within a time budget per cycle.
"""

import asyncio
from collections.abc import Mapping
from typing import Protocol

from harness.host import Host
from harness.points import sometimes
from targets.engine.protocol import Engine
from targets.memorydb_py.node.admission import AdmissionControl, ClientPause
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.key_sizes import estimate_elements
from targets.memorydb_py.node.monitoring import CommandMonitoring
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue
from targets.servers.statistics import Statistics

EXPIRY_INTERVAL_S = 0.02
CYCLES_PER_CLIENT_CHECK = 5  # expiry cycles between two checks for idle or slow clients


def _retry_later() -> None:
    """Do nothing when the lease has been extended for deleting a big key.

    The next expiry cycle retries anyway.
    """


class ExpiryNode(Protocol):
    """The part of a node that `ExpiryCron` uses."""

    host: Host
    engine: Engine
    settings: Settings
    shard: Shard
    admission: AdmissionControl
    execution: Execution
    blocking: Blocking
    activity: CommandMonitoring
    caches: TrackingTable
    pauses: ClientPause
    statistics: Statistics

    @property
    def sessions(self) -> Mapping[int, Connection]: ...

    def time_ms(self) -> int: ...


class ExpiryCron:
    """The node's periodic task, like Redis's serverCron.

    Besides expiring keys, it checks the tracking table and disconnects clients that have been idle
    or over their soft output limit for too long.
    """

    def __init__(self, node: ExpiryNode, lane: EngineWorkQueue) -> None:
        self._node = node
        self._thresholds = node.settings.thresholds
        self._engine_queue = lane

    async def run(self) -> None:
        """Run the expiry cycles and the checks of clients until the process exits."""
        node, percent = self._node, 0
        while True:
            # A replica expires no keys, so it needs frequent cycles only for its tracking table.
            is_idle = node.shard.role == "replica" and not node.caches.clients
            cycles = 1 if is_idle else CYCLES_PER_CLIENT_CHECK
            for _ in range(cycles):
                await asyncio.sleep(EXPIRY_INTERVAL_S * CYCLES_PER_CLIENT_CHECK / cycles)
                node.caches.check()
                percent += self._thresholds.expiry_cycle_percent
                # Unfinished work continues in the next cycle, while its long lease still lasts.
                if percent >= 100 and await self._run_expiry_cycle():
                    percent = 0
            node.statistics.sample_command_count(asyncio.get_running_loop().time())
            for session in list(node.sessions.values()):
                if session.soft_since is not None:
                    session.enforce_output_limit()
            if node.settings.timeout:
                self._disconnect_idle_clients()

    def _disconnect_idle_clients(self) -> None:
        node = self._node
        now_ns = node.host.spent_ns()
        for session in list(node.sessions.values()):
            is_exempt = session.subscriptions or session.number in node.activity.monitors
            if session.blocked or session.unsent_bytes:
                session.active_ns = now_ns
            elif (
                not is_exempt
                and now_ns - session.last_activity()[0] > node.settings.timeout * 10**9
            ):
                session.abort()

    async def _run_expiry_cycle(self) -> bool:
        """Delete expired keys for up to `expiry-cycle-ns`, yielding to clients between entries.

        Return whether no expired key remains.
        """
        node, spent, more = self._node, 0, True
        while more and spent < self._thresholds.expiry_cycle_ns and not self._engine_queue.busy:
            if (
                node.pauses.timer
                or not node.admission.check_lease()
                or node.admission.overload_error()
            ):
                return False
            began, before = node.host.spent_ns(), node.statistics.expired
            self._engine_queue.do(self._delete_expired_batch())
            more = node.statistics.expired > before
            ns = node.host.spent_ns() - began
            node.activity.record_latency(b"expire-cycle", ns)
            spent += ns
            if more:
                await asyncio.sleep(0)
        return not node.engine.keys.due(node.time_ms(), 1)

    def _next_expired_keys(self) -> list[bytes]:
        """Return the expired keys for the next log entry.

        The list is empty if the lease must first be extended to outlast the deletion of a big key.
        """
        node = self._node
        keys: list[bytes] = []
        size = work = 0
        for key in node.engine.keys.due(node.time_ms(), self._thresholds.expiry_entry_keys):
            size += len(key)
            work += estimate_elements(node.engine, key, b"UNLINK")
            is_slow = work > self._thresholds.long_work_elements  # freeing elements takes time
            if keys and (size > self._thresholds.expiry_entry_bytes or is_slow):
                break
            keys.append(key)
            if is_slow and not node.shard.lease.covers_work_or_extend(work, _retry_later):
                return []
        return keys

    def _delete_expired_batch(self) -> EngineSteps:
        """Trigger lazy expiry with one EXISTS on the due keys, which produces one log entry."""
        node = self._node
        generation = node.shard.progress.generation
        keys = self._next_expired_keys()
        if not keys:
            return
        node.host.charge(len(keys))
        before = node.statistics.expired
        outcome = yield node.engine.execute((b"EXISTS", *keys), node.execution.current_context())
        if node.shard.progress.generation != generation:
            return
        if len(keys) == self._thresholds.expiry_entry_keys:
            sometimes("more keys expired at once than an entry takes")
        if any(key in node.blocking.by_key for key in keys):
            sometimes("a key expired on which a client was blocked")
        # Set the count here, because a custom engine may not count expired keys.
        node.statistics.expired = before + len(outcome.writes)
        # The EXISTS is internal, so its misses must not cause notifications.
        outcome.events = [event for event in outcome.events if event.name != b"keymiss"]
        node.execution.log_outcome(None, outcome)
        # An expired stream unblocks its XREADGROUP clients.
        yield from node.blocking.serve_ready_keys()
