"""Admission control: whether this node may execute a command now.

A command is rejected only before the engine executes it, because clients take such an error to mean
that nothing happened. Some commands are delayed instead: under backpressure from the log, during
CLIENT PAUSE, while their slots change owner, or until the lease is long enough for them.

The lease is checked when requests are handled. A process that was paused finds requests in its
buffers, and would otherwise reply with data that its successor has since changed.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from operator import length_hint
from typing import Any, Final, Protocol

from harness.points import sometimes
from harness.redis.resp import Command, Error
from harness.topology import slot_of
from targets.engine.protocol import (
    CostEstimatingEngine,
    DirectStringAccess,
    Engine,
    ScriptingEngine,
    TransactionEstimatingEngine,
)
from targets.engine.table import (
    ONE,
    CommandSpec,
    arity_error,
    find,
    unknown_command_error,
)
from targets.memorydb_py.node.access.enforcement import AclEnforcer
from targets.memorydb_py.node.channels import subscriber_mode_error
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.key_sizes import estimate_elements, may_expire
from targets.memorydb_py.node.moving.routing import Routing
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.ownership import crosses_slots
from targets.memorydb_py.thresholds import DEFAULTS
from targets.servers.statistics import Statistics

# The commands that Amazon MemoryDB does not offer, for `--option restricted-commands=1`. They are
# omitted from the node's command table, so every path treats them as unknown: requests, MULTI,
# scripts, COMMAND and HELP.

# Source: https://docs.aws.amazon.com/memorydb/latest/devguide/restrictedcommands.html, which spells
# ADDSLOTS and DELSLOTS without their last letter.
RESTRICTED_COMMANDS: Final = frozenset({
    "ACL|DELUSER", "ACL|LOAD", "ACL|SAVE", "ACL|SETUSER", "BGREWRITEAOF", "BGSAVE",
    "CLUSTER|ADDSLOTS", "CLUSTER|DELSLOTS", "CLUSTER|SETSLOT", "CONFIG", "DEBUG", "MIGRATE",
    "MODULE", "PSYNC", "REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SYNC",
})  # fmt: skip
# The audit at the end of a run needs DEBUG DIGEST, so a restricted node offers it under this name.
DIGEST_COMMAND: Final = "DATASET-DIGEST"


def without_restricted(
    commands: Mapping[bytes, CommandSpec[Any]],
) -> dict[bytes, CommandSpec[Any]]:
    """Return a command table without the restricted commands and their subcommands."""
    allowed = {
        name: spec
        for name, spec in commands.items()
        if RESTRICTED_COMMANDS.isdisjoint((spec.name, spec.name.partition("|")[0]))
    }
    if (digest := commands.get(b"DEBUG|DIGEST")) is not None:
        allowed[DIGEST_COMMAND.encode()] = replace(digest, name=DIGEST_COMMAND, arity=1)
    return allowed


# CLIENT PAUSE delays all commands of clients, or those that may write. The lease is still renewed.

# CLIENT PAUSE WRITE also delays these commands, although they lack the `write` flag.
_WRITE_LIKE_COMMANDS = ("PUBLISH", "SPUBLISH", "PFCOUNT")


class ClientPause:
    """The state of CLIENT PAUSE. `timer` ends the pause; it is None if there is no pause."""

    def __init__(self, engine: Engine, table: Mapping[bytes, CommandSpec[Any]]) -> None:
        self.timer: asyncio.TimerHandle | None = None
        self._engine = engine
        self._table = table
        self._until = 0.0
        self._pauses_all = False
        self._paused_sessions: dict[int, Connection] = {}

    def pause(self, ms: int, *, of_all: bool) -> None:
        """Start a pause. Overlapping pauses use the later end and the stricter mode."""
        loop = asyncio.get_running_loop()
        if self.timer is not None:
            self.timer.cancel()
        self._until = max(self._until, loop.time() + ms / 1000)
        self._pauses_all = self._pauses_all or of_all
        self.timer = loop.call_later(self._until - loop.time(), self.unpause)

    def unpause(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
        self.timer, self._until, self._pauses_all = None, 0.0, False
        held, self._paused_sessions = self._paused_sessions, {}
        for session in held.values():
            session.unblock()

    def remove_session(self, session: Connection) -> None:
        self._paused_sessions.pop(session.number, None)

    def postpone_if_paused(
        self, session: Connection, command: Command, spec: CommandSpec[Any]
    ) -> bool:
        """Postpone a command if the pause applies to it; return whether it was postponed."""
        commands = session.queued if spec.name == "EXEC" and session.queued else [command]
        if self.timer is None or not (self._pauses_all or any(map(self._may_write, commands))):
            return False
        session.postpone(command)
        self._paused_sessions[session.number] = session
        return True

    def _may_write(self, command: Command) -> bool:
        spec = find(self._table, command)
        assert spec is not None, "only known commands get here"
        if spec.nested:
            return not isinstance(self._engine, ScriptingEngine) or self._engine.may_write(command)
        return spec.write or spec.name in _WRITE_LIKE_COMMANDS


CLUSTERDOWN = Error("CLUSTERDOWN The cluster is down")
LOADING = Error("LOADING MemoryDB is loading the dataset in memory")
CROSSSLOT = Error("CROSSSLOT Keys in request don't hash to the same slot")
READONLY = Error("READONLY You can't write against a read only replica.")
TRYAGAIN = Error("TRYAGAIN Too much is waiting for the transaction log")
OOM = Error("OOM command not allowed when used memory > 'maxmemory'.")
NOAUTH = Error("NOAUTH Authentication required.")
FUNCTIONS_MIN_VERSION = 4  # the first engine version that supports functions
ENGINE_TOO_OLD = Error(
    f"ERR functions need engine-version {FUNCTIONS_MIN_VERSION}: upgrade this node"
)
_NO_AUTH_COMMANDS = ("AUTH", "HELLO", "QUIT", "RESET")
# when estimating a large request's work, the bytes that count as one element
BYTES_PER_ELEMENT = 100


class AdmissionNode(Protocol):
    """The part of a node that admission control uses.

    Attributes:
        table: All commands.
        own: The commands that the node implements itself, not the engine.
    """

    context: NodeContext
    engine: Engine
    settings: Settings
    shard: Shard
    cluster: ClusterView
    routing: Routing
    table: Mapping[bytes, CommandSpec[Any]]
    own: Mapping[bytes, CommandSpec[Any]]
    guard: AclEnforcer
    statistics: Statistics

    def count_waiting_replies(self) -> int: ...

    def time_ms(self) -> int: ...


class AdmissionControl:
    """Decides whether a command is executed, rejected or postponed.

    Attributes:
        serving: Whether the node held the lease when the current commands arrived.
        whole: Whether the shard owns all slots, and no slot is frozen for a migration.
        brief: Commands that are always fast unless they have many arguments.
        plain: Single-key `brief` commands, which need no slot check while `whole` is true.
    """

    def __init__(self, node: AdmissionNode) -> None:
        self.serving = self.whole = False
        self._node = node
        self._shard = node.shard
        self._thresholds = node.settings.thresholds
        self._routing = node.routing
        self._appends, self._tracker = node.shard.appends, node.shard.tracker
        self._estimating = node.engine if isinstance(node.engine, CostEstimatingEngine) else None
        self._transaction_work = (
            node.engine.transaction_work
            if isinstance(node.engine, TransactionEstimatingEngine)
            else None
        )
        self._values = (
            node.engine.strings()[0] if isinstance(node.engine, DirectStringAccess) else {}
        )
        self.brief = frozenset() if self._estimating is None else self._estimating.brief
        self.plain = {
            spec.name
            for spec in node.engine.commands.values()
            if spec.name in self.brief and spec.keys == ONE and spec.movable is None
        }

    def check_lease(self) -> bool:
        """Return whether the node holds the lease now, and set `serving`."""
        shard = self._shard
        self.serving = shard.serves()
        self.whole = shard.moves.slots.whole and not self._routing.frozen
        return self.serving

    def admits(self, session: Connection, command: Command, spec: CommandSpec[Any]) -> bool:
        """Return whether a command may execute now. If not, it has been rejected or postponed."""
        size = session.largest
        if (
            self.serving
            and self.whole
            and spec.name in self.plain
            and self.is_brief(command, spec)
            and size <= self._thresholds.large_request_bytes
            and size <= self._node.settings.max_record_bytes
            and self.overload_error() is None
            and not (spec.write and self._appends.is_full)
        ):
            return True  # the common case: a short single-key command on a healthy primary
        error = self.routing_error(session, command, spec) or self.overload_error()
        writes = spec.write or spec.nested
        if writes and size > self._node.settings.max_record_bytes:
            error = error or self._entry_size_error((command,))
        if error is not None:
            self.reject(session, command, error)
            # A postponed command will be retried, so it does not count as rejected.
            self._node.statistics.by_name[spec.name].rejected += not session.postponed
            return False
        if self._routing.may_postpone_commands and self._routing.postpone_if_migrating(
            session, command, spec
        ):
            return False
        if writes and self._appends.is_full and self._postpone_for_backpressure(session, command):
            return False
        if self.is_brief(command, spec) and size <= self._thresholds.large_request_bytes:
            return True
        return self.admits_work(session, command, spec)

    def is_brief(self, command: Command, spec: CommandSpec[Any]) -> bool:
        """Return whether a command needs no estimate. Freeing a collection needs an estimate."""
        if spec.name not in self.brief or len(command) >= DEFAULTS.long_work_elements:
            return False
        if spec.name in self.plain and type(self._values.get(command[1], b"")) is bytes:
            return True
        return spec.name != "SET" and not self._expiring_collections(command, spec)

    def _expiring_collections(self, command: Command, spec: CommandSpec[Any]) -> list[bytes]:
        """Return the keys of the large collections that a command may free by expiry."""
        node = self._node
        try:
            keys = spec.keys_of(command)
        except Error:
            return []
        return [
            key
            for key in keys
            if type(value := self._values.get(key, b"")) is not bytes
            and length_hint(value) >= self._thresholds.long_work_elements
            and may_expire(node.engine, key, spec.name, command, node.time_ms())
        ]

    def admits_work(self, session: Connection, command: Command, spec: CommandSpec[Any]) -> bool:
        """Return whether the lease outlasts a command. If not, the command has been postponed."""
        work = self._estimate_elements(command, spec) + self._request_elements(session, command)
        return work < self._thresholds.long_work_elements or not self._postpone_for_long_lease(
            session, command, work
        )

    def admits_fast_path_batch(self, count: int, size: int) -> bool:
        """Return whether `count` single-key commands of up to `size` bytes may execute now.

        They must fit in one log entry, and within the limit on replies that wait for the log
        (`max_waiting`).
        """
        settings = self._node.settings
        waiting = max(self._node.count_waiting_replies(), self._tracker.waiting)
        has_capacity = waiting + count <= settings.max_waiting
        return (
            has_capacity and count * size <= settings.max_record_bytes and not self._appends.is_full
        )

    def admits_transaction(self, session: Connection) -> bool:
        """Return whether EXEC can be executed or rejected now. If not, it has been postponed."""
        if not self.serving and self.postpone_if_lease_in_doubt(session, (b"EXEC",)):
            return False
        if session.queued and not session.aborted:
            specs = [(c, find(self._node.table, c)) for c in session.queued]
            known = [(c, spec) for c, spec in specs if spec is not None]
            writes = any(spec.write or spec.nested for _, spec in known)
            if (
                writes
                and self._appends.is_full
                and self._postpone_for_backpressure(session, (b"EXEC",))
            ):
                return False
            work = self._estimate_transaction(session, known)
            if work >= self._thresholds.long_work_elements and self._postpone_for_long_lease(
                session, (b"EXEC",), work
            ):
                return False
        return not (
            self._routing.may_postpone_commands
            and self._routing.postpone_transaction_if_migrating(session)
        )

    # --- rejecting commands

    def validation_error(
        self, session: Connection, command: Command, spec: CommandSpec[Any] | None
    ) -> Error | None:
        """Return the error for a command that is invalid whatever the node's role, or None.

        This covers unknown commands, arity, authentication, ACLs, the engine version, `maxmemory`
        and subscriber mode.
        """
        if spec is None:
            return unknown_command_error(self._node.table, command)
        if not spec.has_valid_arity(command):
            return arity_error(spec.name)
        if not session.trusted and spec.name not in _NO_AUTH_COMMANDS:
            return NOAUTH
        error = (
            None
            if session.user.allows_all
            else self._node.guard.noperm_error(session, spec, command)
        )
        if error is None and spec.write and spec.name.startswith("FUNCTION|"):
            error = (
                ENGINE_TOO_OLD
                if self._node.settings.engine_version < FUNCTIONS_MIN_VERSION
                else None
            )
        error = error or self.oom_error(spec)
        return error or (subscriber_mode_error(spec.name) if session.in_subscriber_mode else None)

    def oom_error(self, spec: CommandSpec[Any]) -> Error | None:
        """Return OOM for a `denyoom` command while the primary exceeds `maxmemory`."""
        limit = self._node.settings.maxmemory
        grows = limit and self.serving and "denyoom" in spec.flags
        return OOM if grows and self._node.context.usage().memory > limit else None

    def reject(
        self, session: Connection, command: Command, error: Error, reply: Error | None = None
    ) -> None:
        """Reject a command with `error`, or with `reply` if that is given.

        CLUSTERDOWN also closes the connection. Otherwise, if a primary appeared soon afterwards,
        the client's pipelined commands would execute without this one.
        """
        if error is CLUSTERDOWN and self.postpone_if_lease_in_doubt(session, command):
            return
        session.reply(reply or error)
        if error is CLUSTERDOWN:
            sometimes("a command was refused for want of a primary")
            session.close()

    def routing_error(
        self, session: Connection, command: Command, spec: CommandSpec[Any]
    ) -> Error | None:
        """Return None if this node can serve a command's keys now, or an error such as MOVED."""
        if spec.name.encode() in self._node.own and not spec.keys[0]:
            return None
        keys = spec.keys_of(command)
        if self.serving and len(keys) < 2 and self._shard.slots.whole:
            return None
        slot = slot_of(keys[0]) if keys else 0
        if len(keys) > 1 and crosses_slots(keys):
            return CROSSSLOT
        error = self._routing.moved_error(slot) if keys else None
        if error is not None:
            return error
        if self.serving:
            return None
        uses_data = bool(keys) or spec.write or spec.nested
        uses_data = uses_data or "readonly" in spec.flags or "pubsub" in spec.flags
        uses_data = uses_data or spec.name in ("FUNCTION|LIST", "FUNCTION|DUMP")
        if not uses_data:
            return None
        reads = not spec.write and "pubsub" not in spec.flags
        # A replica never serves another shard's slot. It redirects to its primary, which makes the
        # client wait for the new owner.
        foreign = bool(keys) and self._routing.is_foreign(slot)
        shard = self._shard
        if shard.role == "primary":
            sometimes("a primary refused a command after its lease had ended")
        if session.readonly and reads and shard.role == "replica" and not foreign:
            return None if shard.follower.ready else LOADING
        election = shard.election
        leader = self._node.cluster.addresses.get(election.leader or "")
        if leader is None or not election.has_recent_primary:
            return CLUSTERDOWN
        if spec.write and not keys:
            return READONLY
        host, port = leader
        return Error(f"MOVED {slot} {host}:{port}")

    def overload_error(self) -> Error | None:
        """Return TRYAGAIN while `max_waiting` replies or uncommitted entries wait for the log."""
        limit = self._node.settings.max_waiting
        if self.serving and (
            self._node.count_waiting_replies() >= limit or self._tracker.waiting >= limit
        ):
            sometimes("a command was refused, as too much waited for the log")
            return TRYAGAIN
        return None

    def _entry_size_error(self, commands: Sequence[Command]) -> Error | None:
        """Return an error if the entry of these commands might exceed `max_record_bytes`.

        The limit exists because an entry cannot be split. Only the arguments count, so a command
        such as SPOP or XREADGROUP, whose effects list many elements, can produce a larger entry.
        """
        limit = self._node.settings.max_record_bytes
        size = sum(len(arg) for command in commands for arg in command)
        if size <= limit:
            return None
        sometimes("a command was refused, as its entry would be too big")
        return Error(f"ERR a record of {size} bytes is more than max-record-bytes {limit}")

    def transaction_error(
        self, session: Connection, commands: Sequence[Command], watched: Sequence[bytes]
    ) -> Error | None:
        """Return the error for a transaction that can't be executed, or None."""
        slots: dict[int, None] = dict.fromkeys(slot_of(key) for key in watched)
        for command in commands:
            spec = find(self._node.table, command)
            assert spec is not None, "only known commands are queued"
            # ACLs may have changed since the command was queued.
            error = self._node.guard.noperm_error(session, spec, command)
            error = error or self.routing_error(session, command, spec)
            if error is not None:
                return error
            slots.update(dict.fromkeys(slot_of(key) for key in spec.keys_of(command)))
        error = CROSSSLOT if len(slots) > 1 else None
        return error or self.overload_error() or self._entry_size_error(commands)

    # --- postponing commands

    def postpone_if_lease_in_doubt(self, session: Connection, command: Command) -> bool:
        """Postpone a command while an expired lease may still be renewed; return whether it was.

        On a busy machine a renewal can be acknowledged late.
        """
        if not self._shard.lease.is_in_doubt:
            return False
        session.postpone(command)
        self._shard.lease.call_when_renewed_or_lost(session.unblock)
        return True

    def _postpone_for_backpressure(self, session: Connection, command: Command) -> bool:
        """Postpone a command under backpressure from the log; return whether it was postponed.

        A command waits only once, so that a client that writes continuously cannot starve it.
        """
        if not self.serving or session.has_waited:
            session.has_waited = False
            return False
        session.has_waited = True
        session.postpone(command)
        self._appends.call_when_window_opens(session.unblock)
        return True

    def _postpone_for_long_lease(self, session: Connection, command: Command, work: int) -> bool:
        """Postpone a slow command until the lease outlasts it; return whether it was postponed.

        The command blocks the event loop, so the lease cannot be renewed while it runs.
        """
        if not self.serving or self._shard.lease.covers_work_or_extend(work, session.unblock):
            return False
        session.postpone(command)
        return True

    def estimate_script_command(self, command: Command, spec: CommandSpec[Any]) -> int:
        """Estimate how many elements a command processes if a script calls it now."""
        return 0 if self.is_brief(command, spec) else self._estimate_elements(command, spec)

    def _estimate_elements(self, command: Command, spec: CommandSpec[Any]) -> int:
        if self._estimating is None:
            return 0
        return self._estimating.work(command, spec) + self._estimate_expiry([(command, spec)])

    def _estimate_expiry(self, commands: Sequence[tuple[Command, CommandSpec[Any]]]) -> int:
        """Estimate the work of expiry, which the engine omits because it has no clock."""
        keys = {key for each in commands for key in self._expiring_collections(*each)}
        return sum(estimate_elements(self._node.engine, key, b"UNLINK") for key in keys)

    def _estimate_transaction(
        self, session: Connection, commands: Sequence[tuple[Command, CommandSpec[Any]]]
    ) -> int:
        work = sum(self._request_elements(session, command) for command, _ in commands)
        if self._transaction_work is not None:
            return work + self._transaction_work(commands) + self._estimate_expiry(commands)
        return work + sum(self._estimate_elements(*each) for each in commands)

    def _request_elements(self, session: Connection, command: Command) -> int:
        """Estimate the work that a large request causes by its size alone."""
        if self._estimating is None or session.largest <= self._thresholds.large_request_bytes:
            return 0
        return sum(map(len, command)) // BYTES_PER_ELEMENT
