"""Tracks the primaries, the roles that nodes report, and replica lag during a run."""

import asyncio
from collections.abc import Callable, Iterator, Mapping

import msgspec

from harness.db import Database, Probes
from harness.environments.protocol import Environment, runs_models
from harness.history.event_types.replication_polls import ReplicationPolled, ReplicationReply
from harness.history.events import EventPayload, LagSeen, NodeRole, RolesSeen
from harness.history.events import Primaries as PrimariesSeen
from harness.running.execution.failover_watch import FailoverWatch
from harness.topology import Topology

# Events are split into chunks, so that the lines of the history stay short.
CHANGES_PER_LINE, LAGS_PER_LINE = 20, 100
LAG_VALUES_PER_LINE = 300
POLL_S = 0.25
# in a simulation, polling stops if nothing was recorded for this long
MAX_IDLE_NS = 60 * 10**9


class PrimaryTracker:
    """Records the changes of primaries, node roles and replica lag during a run.

    Args:
        now: Returns the nanoseconds since the clients started.

    Attributes:
        changes: (time, shard, primary) for each change of the primary that clients are routed to.
        topology: The last topology seen. Reading it, unlike the target's, triggers no query.
        roles: Each change of the role that a node reports.
        failovers: Runs while the roles are polled; None for Python models.
    """

    def __init__(
        self, env: Environment, target: Database, probes: Probes, now: Callable[[], int]
    ) -> None:
        self._env, self._target, self._probes, self._now = env, target, probes, now
        self.changes: list[tuple[int, str, str | None]] = []
        self.topology: Topology | None = None
        self.roles: list[NodeRole] = []
        self._lags: list[tuple[int, Mapping[str, int]]] = []
        self._primary_of: dict[str, tuple[str | None, str]] = {}  # by shard: node and server
        self._servers: list[str] = []  # for each of `changes`
        self._role_of: dict[str, NodeRole] = {}  # by node
        self._replies: list[ReplicationReply] = []
        self._last_reply: dict[str, ReplicationReply] = {}  # by node
        self.failovers: FailoverWatch | None = None
        self._polling: list[asyncio.Task[None]] = []
        self._updated_at = 0

    def update(self) -> None:
        """Record the current primaries. Called for every line that is written to the history."""
        self._updated_at = self._now()
        self.topology = self._target.topology()
        for shard in self.topology.shards:
            if self._primary_of.get(shard.name) != (shard.primary, shard.server):
                self._primary_of[shard.name] = shard.primary, shard.server
                self._servers.append(shard.server)
                self.changes.append((self._now(), shard.name, shard.primary))

    def start_polling(self) -> None:
        """Poll roles and lag until `stop_polling`."""
        self._polling = [asyncio.create_task(self._poll())]
        if self.failovers is not None:
            self._polling.append(asyncio.create_task(self.failovers.run()))

    async def stop_polling(self) -> None:
        if self._polling:
            for task in self._polling:
                task.cancel()
            await asyncio.gather(*self._polling, return_exceptions=True)
            self._polling = []
            self._record_lag(self._now(), {})

    async def _poll(self) -> None:
        # Polling would keep an otherwise idle simulation running forever.
        while not self._env.simulated or self._now() - self._updated_at < MAX_IDLE_NS:
            now = self._now()
            # With Python models, extra requests would change what a seed produces.
            if not runs_models(self._env):
                self.update()  # elections also happen while nothing is written to the history
                for role in await self._probes.roles():
                    if role != self._role_of.get(role.node):
                        self._role_of[role.node] = role
                        self.roles.append(msgspec.structs.replace(role, since=now))
                self._record_replies()
            self._record_lag(now, await self._probes.lag())
            await asyncio.sleep(POLL_S)

    def _record_replies(self) -> None:
        shift = self._now() - self._env.now()
        for each in self._probes.replication_replies():
            last = self._last_reply.get(each.node)
            reply = self._last_reply[each.node] = msgspec.structs.replace(
                each,
                asked=each.asked + shift,
                answered=each.answered + shift,
                previous=0 if last is None else last.asked,
            )
            if last is None or not reply.repeats(last):
                self._replies.append(reply)

    def _record_lag(self, now: int, lag: Mapping[str, int]) -> None:
        if lag != (self._lags[-1][1] if self._lags else {}):
            self._lags.append((now, lag))

    def events(self) -> Iterator[EventPayload]:
        """Yield everything that was recorded, one event for each line of the history."""
        if not runs_models(self._env):
            self.update()
        if self.failovers is not None:
            yield from self.failovers.events()
        for start in range(0, len(self.changes), CHANGES_PER_LINE):
            line = slice(start, start + CHANGES_PER_LINE)
            servers = self._servers[line] if any(self._servers) else []
            yield PrimariesSeen(changes=self.changes[line], servers=servers)
        for start in range(0, len(self.roles), CHANGES_PER_LINE):
            yield RolesSeen(changes=self.roles[start : start + CHANGES_PER_LINE])
        for start in range(0, len(self._replies), CHANGES_PER_LINE):
            yield ReplicationPolled(replies=self._replies[start : start + CHANGES_PER_LINE])
        replicas = len({node for _, lag in self._lags for node in lag})
        per_line = min(LAGS_PER_LINE, LAG_VALUES_PER_LINE // (replicas + 1) or 1)
        for start in range(0, len(self._lags), per_line):
            samples = self._lags[start : start + per_line]
            nodes = sorted({node for _, lag in samples for node in lag})
            yield LagSeen(
                unit=self._target.features.lag_unit,
                times=[time for time, _ in samples],
                behind={node: [lag.get(node) for _, lag in samples] for node in nodes},
            )
