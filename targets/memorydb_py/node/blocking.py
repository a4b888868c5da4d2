"""Blocked clients: those that wait for a key to be written, and those in WAIT.

A blocking command is retried when one of its keys is written. The clients of each key are served in
the order in which they blocked. WAIT returns when enough replicas have applied the client's last
write.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

from harness.points import sometimes
from harness.redis.resp import Error
from targets.engine.protocol import Blocked, Context, Engine, Outcome
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.shard import Shard
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue
from targets.servers.statistics import Statistics


class BlockedClient:
    """A client in a blocking command, and its timeout timer."""

    __slots__ = ("blocked", "timer")

    def __init__(self, blocked: Blocked) -> None:
        self.blocked = blocked
        self.timer: asyncio.TimerHandle | None = None


class CommandExecutor(Protocol):
    """The part of `Execution` that `Blocking` uses."""

    def current_context(self, *, may_block: bool = False, resumed: bool = False) -> Context: ...

    def log_outcome(self, session: Connection | None, outcome: Outcome) -> int: ...

    def reply_when_committed(
        self, session: Connection, reply: Any, outcome: Outcome, after: int = 0
    ) -> None: ...


class BlockingNode(Protocol):
    """The part of a node that `Blocking` uses."""

    engine: Engine
    shard: Shard
    caches: TrackingTable
    statistics: Statistics

    @property
    def execution(self) -> CommandExecutor: ...


class Blocking:
    """The clients blocked on keys, as by BLPOP.

    Attributes:
        ready: Keys that were written and have blocked clients.
        by_key: The clients blocked on each key.
    """

    def __init__(self, node: BlockingNode, lane: EngineWorkQueue) -> None:
        self.ready: dict[bytes, None] = {}
        self.by_key: dict[bytes, dict[int, Connection]] = {}  # in order of arrival
        self._node = node
        self._engine_queue = lane
        self._waiting: dict[int, BlockedClient] = {}  # by session number
        self._serving: Connection | None = None  # the client whose command is being retried
        # The client being retried and its error reply, if it timed out during the retry.
        self._deferred_timeout: tuple[Connection, Error | None] | None = None

    def block_session(self, session: Connection, blocked: Blocked) -> None:
        """Block a session until it times out or one of its keys is written."""
        waiting = self._waiting[session.number] = BlockedClient(blocked)
        session.block()
        for key in blocked.keys:
            self.by_key.setdefault(key, {})[session.number] = session
        if blocked.timeout_ms:
            waiting.timer = asyncio.get_running_loop().call_later(
                blocked.timeout_ms / 1000, self.time_out, session
            )

    def remove(self, session: Connection) -> Blocked | None:
        """Remove a session; return what it was blocked on, or None if it was not blocked."""
        waiting = self._waiting.pop(session.number, None)
        if waiting is None:
            return None
        if waiting.timer is not None:
            waiting.timer.cancel()
        for key in waiting.blocked.keys:
            sessions = self.by_key.get(key, {})
            sessions.pop(session.number, None)
            if not sessions:
                self.by_key.pop(key, None)
        return waiting.blocked

    def blocked_on(self, session: Connection) -> Blocked | None:
        """Return what a session is blocked on, or None."""
        waiting = self._waiting.get(session.number)
        return None if waiting is None else waiting.blocked

    def is_blocked(self, session: Connection) -> bool:
        """Return whether a session is in a blocking command."""
        return session.number in self._waiting

    def clients_blocked_on(self, key: bytes) -> list[tuple[Connection, Blocked]]:
        """Return the sessions blocked on a key, each with its command, in order of arrival."""
        sessions = self.by_key.get(key, {}).values()
        return [(session, self._waiting[session.number].blocked) for session in sessions]

    def mark_keys_ready(self, keys: Iterable[bytes]) -> None:
        """Note that keys were written."""
        for key in keys:
            if key in self.by_key:
                self.ready[key] = None

    # --- unblocking clients

    def time_out(self, session: Connection, error: Error | None = None) -> None:
        """End a blocking command with nil, or with `error` if one is given.

        A nil reply reveals that the keys are empty, so it waits for their uncommitted changes.
        """
        if self._serving is session:  # a retry is running and may still succeed
            self._deferred_timeout = (session, error)
            return
        blocked = self.remove(session)
        if blocked is not None:
            position = self._node.shard.tracker.wait_position(blocked.keys)
            if position:
                sometimes("a blocking command timed out on a key with uncommitted changes")
            if error is None:
                session.record_position(self._node.shard.appends.last_write)
            session.reply(blocked.nil if error is None else error, position)
            session.unblock()

    def schedule_ready_keys(self) -> None:
        """Retry the clients whose keys were written, as soon as the engine is free."""
        self._engine_queue.when_free(lambda: self._engine_queue.do(self.serve_ready_keys()))

    def serve_ready_keys(self) -> EngineSteps:
        """Retry the blocking commands of the clients whose keys were written."""
        node, execution = self._node, self._node.execution
        served: list[Connection] = []
        ready, progress = self.ready, node.shard.progress
        generation = progress.generation
        while ready:
            key = next(iter(ready))
            del ready[key]
            for session, blocked in self.clients_blocked_on(key):
                if self.blocked_on(session) is not blocked:
                    continue  # the client disconnected or timed out while others were served
                self._serving = session
                context = execution.current_context(may_block=True, resumed=True)
                outcome = yield node.engine.execute(blocked.again[key], context)
                self._serving = None
                late, self._deferred_timeout = self._deferred_timeout, None
                if progress.generation != generation:
                    return  # the role changed: clients are unblocked and the data is rebuilt
                reply = outcome.reply
                if type(reply) is Blocked:
                    sometimes("a blocked client was woken in vain")
                    if outcome.effects:
                        execution.log_outcome(session, outcome)
                        node.caches.send_deferred_invalidations(session)
                    if late is not None:
                        self.time_out(*late)
                    continue
                read = node.shard.tracker.wait_position(outcome.reads)
                # If the client disconnected during the retry, the command's writes must still be
                # logged.
                if self.remove(session) is None:
                    execution.log_outcome(None, outcome)
                else:
                    node.statistics.by_name[session.last_command].failed += isinstance(reply, Error)
                    node.caches.record_read(session, () if outcome.writes else outcome.reads)
                    execution.reply_when_committed(session, reply, outcome, read)
                    served.append(session)
        if len(served) > 1:
            sometimes("several blocked clients were served at once")
        for session in served:
            session.unblock()


WaitReplyBuilder = Callable[[int], object]  # builds the reply from the number of replicas


class CommitNotifier(Protocol):
    """The commit position of the node, as the WAIT command needs it."""

    committed: int

    def wait_for(self, position: int, then: Callable[[int], None]) -> None:
        """Call `then` once the position is committed."""
        ...


class PendingWait:
    """A client in WAIT, until `wanted` replicas have applied the entry at `position`."""

    def __init__(
        self, session: Connection, position: int, wanted: int, reply: WaitReplyBuilder
    ) -> None:
        self.reply = reply
        self.session = session
        self.position = position
        self.wanted = wanted
        self.timer: asyncio.TimerHandle | None = None


class WaitingClients:
    """The clients in the WAIT command.

    The timeout of WAIT starts when the client's last write is committed, because no replica can
    have applied the write before then.

    Attributes:
        positions: The last log position that each replica has applied.
    """

    def __init__(self, log: CommitNotifier, report_at: Callable[[int], None]) -> None:
        """Create an empty set. `report_at(n)` asks replicas to report when they have applied n."""
        self.positions: Mapping[str, int] = {}
        self._log = log
        self._report_at = report_at
        self._waits: dict[int, PendingWait] = {}  # by session number

    def __contains__(self, session: Connection) -> bool:
        return session.number in self._waits

    def count_replicas_at(self, position: int) -> int:
        """Return how many replicas have applied the entry at a position."""
        return sum(applied >= position for applied in self.positions.values())

    def block_session(
        self, session: Connection, wanted: int, timeout_ms: int, reply: WaitReplyBuilder = int
    ) -> None:
        """Block a session until enough replicas have applied its last write, or it times out."""
        wait = self._waits[session.number] = PendingWait(session, session.written, wanted, reply)
        session.block()
        if self.count_replicas_at(wait.position) < wanted:
            sometimes("WAIT had to wait for replicas")
            self._report_at(wait.position)

        def on_write_committed(committed: int) -> None:
            if self._waits.get(session.number) is not wait:
                return
            if timeout_ms:
                loop = asyncio.get_running_loop()
                wait.timer = loop.call_later(timeout_ms / 1000, self._reply_and_unblock, wait)
            if self.count_replicas_at(wait.position) >= wanted:
                self._reply_and_unblock(wait)

        if wait.position <= self._log.committed:
            on_write_committed(self._log.committed)
        else:
            self._log.wait_for(wait.position, on_write_committed)

    def _reply_and_unblock(self, wait: PendingWait) -> None:
        self.remove_session(wait.session)
        if self.count_replicas_at(wait.position) < wait.wanted:
            sometimes("WAIT ended with fewer replicas than it wanted")
        wait.session.reply(wait.reply(self.count_replicas_at(wait.position)))
        wait.session.unblock()

    def remove_session(self, session: Connection) -> None:
        """End a session's WAIT, if it has one, without sending a reply."""
        wait = self._waits.pop(session.number, None)
        if wait is not None and wait.timer is not None:
            wait.timer.cancel()

    def update_replica_positions(self, positions: Mapping[str, int]) -> None:
        """Set the positions that replicas have applied; end each WAIT that is satisfied now."""
        self.positions = positions
        for wait in list(self._waits.values()):
            if (
                wait.position <= self._log.committed
                and self.count_replicas_at(wait.position) >= wait.wanted
            ):
                self._reply_and_unblock(wait)
