"""A node of the model: its role, and how it handles commands before and after execution."""

import asyncio
import heapq
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import NIL_ARRAY, Command, Error, RequestParser, pack
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.engine.table import CommandSpec, arity_error, find, merged, unknown_command_error
from targets.replicated.redis_model.persistence import AppendOnlyFile
from targets.replicated.redis_model.replication import (
    PrimaryLink,
    ReplicaManager,
    ReplicaSession,
    ReplicationStream,
)
from targets.replicated.redis_model.settings import Settings
from targets.servers.session import SessionScheduler
from targets.servers.statistics import Statistics
from targets.servers.transactions import (
    ABORTED,
    NESTED_MULTI,
    NESTED_WATCH,
    NOT_ALLOWED,
    Transactions,
    exec_abort_error,
)

READONLY = Error("READONLY You can't write against a read only replica.")
NOREPLICAS = Error("NOREPLICAS Not enough good replicas to write.")
_NESTING_ERRORS = {"MULTI": NESTED_MULTI, "WATCH": NESTED_WATCH}

# The handler of a command that the node executes itself. It replies or blocks the session.
Run = Callable[["Node", ReplicaSession, Command], None]
OwnCommands = Mapping[bytes, CommandSpec[Run]]


class Node:
    """A Redis server with asynchronous replication. It is the primary if `link` is None.

    Each reply waits for a position, which is a byte offset in the append-only file. With
    `appendfsync always` the reply is sent once the file is synced up to that offset. Otherwise all
    positions are 0, and replies are sent at once.
    """

    def __init__(self, host: Host, settings: Settings, commands: OwnCommands) -> None:
        """Create a node. `commands` are those that the node handles itself, outside the engine."""
        self.host = host
        self.engine = PythonEngine()
        self.stream = ReplicationStream(lambda: f"{host.rng.getrandbits(160):040x}")
        self.link: PrimaryLink | None = None
        self.sessions: dict[int, ReplicaSession] = {}
        self.primary = ReplicaManager(self)
        self.transactions = Transactions(self.engine.keys)
        self.statistics = Statistics()
        self.turns = SessionScheduler(host.spent_ns)
        self.port = 0
        self.committed = 0
        self.parked = 0
        self._own_commands = commands
        self._table: Mapping[bytes, CommandSpec[Any]] = merged([self.engine.commands, commands])
        self._settings = settings
        self._file: AppendOnlyFile | None = None
        if settings.appendonly:
            self._file = AppendOnlyFile(host, settings.appendfsync, self._on_file_synced)
        self._engine_context = Context(0, host.rng)
        self._replies_wait_for_fsync = settings.appendonly and settings.appendfsync == "always"
        # propagated, but not yet sent to replicas
        self._unsent = bytearray()
        # propagated, but not yet appended to the file
        self._unlogged = bytearray()
        self._accepted_count = 0
        # a heap of callbacks, by the AOF offset that they wait for
        self._waiters: list[tuple[int, int, Callable[[int], None]]] = []
        self._waiter_ids = count()

    async def run(self, primary: str | None) -> None:
        """Load the append-only file, then serve until the process ends.

        Args:
            primary: The name of the process to replicate from, or None to start as a primary.
        """
        if self._file is not None:
            for command in await self._file.open():
                self._apply(command)
        server = await self.host.serve(self._create_session)
        self.port = server.sockets[0].getsockname()[1]  # type: ignore[attr-defined]
        if primary is None:
            self.host.log("role: primary")
        else:
            self.link = PrimaryLink(self, self.host.address(primary))
        work = [self.primary.heartbeat_loop(self._settings.repl_ping_replica_period)]
        if self._file is not None:
            work.append(self._file.periodic_sync_loop())
        await asyncio.gather(*work)

    def _create_session(self) -> ReplicaSession:
        self._accepted_count += 1
        return ReplicaSession(self, self._accepted_count)

    def begin(self, session: ReplicaSession) -> None:
        self.sessions[session.number] = session

    def end(self, session: ReplicaSession) -> None:
        self.sessions.pop(session.number, None)
        self.transactions.unwatch(session)
        self.primary.replicas.pop(session.number, None)
        self.primary.cancel_wait(session)

    def over_limit(self, session: ReplicaSession, size: int) -> bool:
        return False

    def time_ms(self) -> int:
        """Return the time of day in milliseconds since 1970."""
        return self.host.wall_ns() // 1_000_000

    # --- the append-only file

    def position(self) -> int:
        """Return the AOF offset that must be synced before a reply shows the current data."""
        if self._file is None or not self._replies_wait_for_fsync:
            return 0
        return self._file.appended + len(self._unlogged)

    def replication(self) -> dict[str, str]:
        """Return the fields of INFO REPLICATION."""
        previous_id, until = self.stream.previous_id_and_offset
        return {
            "role": "master" if self.link is None else "slave",
            "master_replid": self.stream.id,
            "master_repl_offset": str(self.stream.offset),
            "master_replid2": previous_id,
            "second_repl_offset": str(until),
        }

    def wait_for(self, position: int, then: Callable[[int], None]) -> None:
        heapq.heappush(self._waiters, (position, next(self._waiter_ids), then))

    def _on_file_synced(self, position: int) -> None:
        self.committed = position
        while self._waiters and self._waiters[0][0] <= position:
            heapq.heappop(self._waiters)[2](position)

    # --- the replication stream

    def propagate(self, entries: Sequence[Command], *, lasting: bool = True) -> None:
        """Queue commands for the replicas and, if `lasting`, for the AOF, until `flush`."""
        for entry in entries:
            data = pack(entry)
            self.stream.add(data)
            self._unsent += data
            if lasting:
                self._unlogged += data

    def flush(self) -> None:
        """Append the propagated commands to the AOF, then send them to replicas."""
        if not self._unsent:
            return
        data, lasting = bytes(self._unsent), bytes(self._unlogged)
        self._unsent.clear()
        self._unlogged.clear()
        if self._file is not None:
            self._file.append(lasting)
        position = self.position()
        for feed in list(self.primary.replicas.values()):
            feed.session.send(data, position)

    def snapshot(self) -> bytes:
        """Return commands that recreate the dataset in an empty replica."""
        return b"".join(pack(command) for command in self.engine.rewritten())

    # --- as a replica

    def apply(self, entries: Sequence[Command]) -> None:
        """Apply a transaction or single command from the primary.

        Propagate it to this node's own replicas at the same offsets.
        """
        for entry in entries:
            self.host.charge(1)
            self.transactions.touch(self._apply(entry))
        self.propagate(entries, lasting=entries[0][0] not in (b"PING", b"REPLCONF"))

    def _apply(self, entry: Command) -> Iterable[bytes]:
        """Apply a command from the replication stream or the AOF; return the changed keys."""
        if entry[0].upper() not in self.engine.commands:  # MULTI, EXEC, REPLCONF
            return ()
        outcome = self.engine.apply([entry])
        if isinstance(outcome.reply, Error):
            raise ValueError(
                f"cannot apply {entry[0]!r} from the replication stream: {outcome.reply}"
            )
        return outcome.writes

    def replace(self, payload: bytes, stream_id: str, offset: int) -> None:
        """Replace the dataset with the primary's, which the commands in `payload` recreate."""
        self.flush()
        changed = dict.fromkeys(self.engine.keys)
        if changed:
            sometimes("a replica replaced data that it had")
        self.engine.clear()
        for command in RequestParser().feed(payload):
            changed.update(dict.fromkeys(self._apply(command)))
        if self._file is not None:
            self._file.rewrite(payload)
        self.primary.disconnect_replicas_and_waiters()
        self.stream.restart(stream_id, offset)
        self.transactions.touch(changed)

    # --- commands

    def handle(self, session: ReplicaSession, todo: deque[Command]) -> None:
        while todo and not session.blocked:
            self._handle_command(session, todo.popleft())
        self.flush()

    def _handle_command(self, session: ReplicaSession, command: Command) -> None:
        self.host.charge(1)
        spec = find(self._table, command)
        error = self._rejection_error(command, spec)
        if session.queued is not None:
            if error is None and spec is not None:
                no_multi = NOT_ALLOWED if "no_multi" in spec.flags else None
                error = no_multi or _NESTING_ERRORS.get(spec.name)
            if error is not None and command[0].upper() == b"EXEC":
                self.transactions.end(session)
                session.reply(exec_abort_error(error), self.position())
                return
            if error is not None or (spec is not None and spec.name not in ("EXEC", "DISCARD")):
                queued = self.transactions.queue(session, command, error)
                session.reply(queued, self.position())
                return
        if error is not None or spec is None:
            session.reply(error, self.position())
            return
        own = self._own_commands.get(spec.name.encode())
        if own is not None:
            own.run(self, session, command)
        else:
            replies = self.execute(session, [command])
            session.reply(replies[0], self.position())
        session.written = self.stream.offset

    def _rejection_error(self, command: Command, spec: CommandSpec[Any] | None) -> Error | None:
        if spec is None:
            return unknown_command_error(self._table, command)
        if not spec.has_valid_arity(command):
            return arity_error(spec.name)
        return self.denied() if spec.write else None

    def denied(self) -> Error | None:
        """Return the error with which write commands are currently rejected, or None."""
        if self.link is not None:
            return READONLY
        if self._file is not None and self._file.error is not None:
            return Error(f"MISCONF Errors writing to the AOF file: {self._file.error}")
        wanted = self._settings.min_replicas_to_write
        if wanted:
            now = asyncio.get_running_loop().time()
            if (
                self.primary.count_healthy_replicas(self._settings.min_replicas_max_lag, now)
                < wanted
            ):
                sometimes("a write was refused for want of replicas")
                return NOREPLICAS
        return None

    def execute(self, session: ReplicaSession, commands: Sequence[Command]) -> list[Any]:
        """Execute commands, propagate their writes as one transaction, and return the replies."""
        context = self._engine_context
        context.time_ms = self.time_ms()
        replies: list[Any] = []
        effects: list[Command] = []
        for command in commands:
            spec = find(self._table, command)
            own = None if spec is None else self._own_commands.get(spec.name.encode())
            if own is not None:  # a command that the node handles itself, queued in a transaction
                replies.append(session.capture_reply(own.run, self, command))
                continue
            # Check for every command, because the transaction may contain REPLICAOF.
            context.deny, context.always_expires = self.denied(), self.link is None
            outcome = self.engine.execute(command, context)
            replies.append(outcome.reply)
            effects += [e for e in outcome.effects if e[0] not in (b"MULTI", b"EXEC")]
            if outcome.writes:
                self.transactions.touch(outcome.writes)
        if len(effects) > 1:
            effects = [(b"MULTI",), *effects, (b"EXEC",)]
        self.propagate(effects)
        return replies

    def exec(self, session: ReplicaSession) -> None:
        """Execute the session's transaction."""
        commands, _, aborted, touched = self.transactions.take_for_exec(session, self.time_ms())
        deny = self.denied()
        if aborted:
            session.reply(ABORTED, self.position())
        elif touched:
            sometimes("WATCH ended a transaction")
            session.reply(NIL_ARRAY, self.position())
        # The node may have been demoted, or have lost replicas, since the writes were queued.
        elif deny is not None and any(self._is_write_command(command) for command in commands):
            session.reply(exec_abort_error(deny), self.position())
        else:
            replies = self.execute(session, commands)
            session.reply(replies, self.position())

    def _is_write_command(self, command: Command) -> bool:
        spec = find(self._table, command)
        return spec is not None and spec.write
