"""Lua scripts and functions on a node: permissions, and handling of long-running scripts.

Redis replies BUSY by running its event loop inside a Lua hook. The asyncio loop is not reentrant,
Lua 5.1 cannot yield from a hook, and a thread would not work in a simulation. A script therefore
runs in a greenlet, from which the hook switches back; to the node, this looks like an asynchronous
engine. While the script is paused, the lease is renewed and other commands wait or receive BUSY.

A script therefore needs a long lease only for a step that cannot pause: a command on many elements,
a library call on a large value, or sending a large reply or log entry. It pauses before that step
until the long lease is committed, and keeps the long lease until it ends, because it may still hold
large values. A step that is underestimated costs a failover, but not consistency: the script's
writes are committed only if no other primary has been elected.

A script that has written cannot be killed, because its partial writes would remain. After
`script-limit-ms` the primary steps down instead and rebuilds its data from the log, which contains
none of the script's writes.

A slot migration waits while a script is paused (`wait_until_finished`), because it would otherwise
copy partial writes, or move a slot that the script is using.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from copy import copy
from typing import Any, Protocol

from greenlet import getcurrent, greenlet

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import OK, Command, Error, Map
from harness.topology import slot_of
from targets.engine.lua.functions import function_stats_reply
from targets.engine.lua.scripts import READ_ONLY
from targets.engine.protocol import Context, Engine, Outcome, ScriptAborted, ScriptingEngine
from targets.engine.table import FORBIDDEN, FUNCTIONS, WRONG_NUMBER_IN_SCRIPT, CommandSpec, find
from targets.memorydb_py.node.access.enforcement import AclEnforcer
from targets.memorydb_py.node.admission import BYTES_PER_ELEMENT, AdmissionControl
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.monitoring import CommandMonitoring
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.thresholds import DEFAULTS
from targets.servers.statistics import Statistics

COMMANDS_PER_PAUSE = 200  # simulated cost, in commands, of a script's work between two pauses
KILLED = Error("ERR Script killed by user with SCRIPT KILL...")
TOO_LONG = Error("ERR script ran for too long")
UNKILLABLE = Error(
    "UNKILLABLE Sorry the script already executed write commands against the dataset. You can "
    "either wait the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE "
    "command."
)
OTHER_SLOT = Error("ERR Script attempted to access keys that do not hash to the same slot")
_ACL_DENIAL_MESSAGES = {
    "command": "can't run this command or subcommand",
    "key": "can't access at least one of the keys mentioned in the command arguments",
    "channel": "can't publish to the channel mentioned in the command",
}


class ScriptNode(Protocol):
    """The part of a node that `ScriptRunner` uses."""

    host: Host
    engine: Engine
    settings: Settings
    shard: Shard
    table: Mapping[bytes, CommandSpec[Any]]
    own: Mapping[bytes, CommandSpec[Any]]
    guard: AclEnforcer
    admission: AdmissionControl
    activity: CommandMonitoring
    caches: TrackingTable
    statistics: Statistics


def _switch_to_node() -> None:
    """Suspend the current script until `ScriptRunner` resumes it."""
    parent = getcurrent().parent
    assert parent is not None, "a script has a greenlet of its own"
    parent.switch()


class RunningScript:
    """A running script; implements the engine's `ScriptHost`.

    Attributes:
        ended: The error with which the script must abort, or None.
        position: The log position that the script's reply must wait for because the script called
            commands that the node implements itself, outside the engine.
        long_work: The elements of the script's largest step that needs a long lease; 0 if none.
    """

    def __init__(
        self, node: ScriptNode, session: Connection, command: Command, spec: CommandSpec[Any]
    ) -> None:
        self.command = command
        self.is_function = spec.name in FUNCTIONS
        self.began_ns = node.host.spent_ns()
        self.wrote = False
        self.ended: Error | None = None
        self.position = self.long_work = 0
        self._entry_work = 0  # the size of the script's log entry so far, in elements
        self._node = node
        self._session = session
        self._keys = spec.keys_of(command)
        self._first_key = self._keys[0] if self._keys else None

    def pause(self, *, wrote: bool, before_long_call: bool = False) -> None:
        self.wrote = wrote
        if before_long_call:
            self.long_work = max(self.long_work, self._node.settings.thresholds.long_work_elements)
        _switch_to_node()
        if self.ended is not None:
            raise ScriptAborted(self.ended)

    def may(self, command: Command) -> bool:
        spec = find(self._node.table, command)
        if spec is None:
            name = "server" if self._node.settings.version.kind == "valkey" else "redis"
            raise Error(f"ERR Invalid command passed to {name}.acl_check_cmd()")
        return (
            spec.has_valid_arity(command) and self._session.user.find_denial(spec, command) is None
        )

    def call(
        self,
        command: Command,
        run: Callable[[Command], Any],
        *,
        one_slot: bool,
        may_grow: bool,
        wrote: bool,
    ) -> Any:
        node, session = self._node, self._session
        spec = find(node.table, command)
        if spec is None:
            return run(command)
        error = self._validation_error(command, spec, one_slot=one_slot)
        error = error or (None if may_grow else node.admission.oom_error(spec))
        if error is not None:
            node.statistics.by_name[spec.name].rejected += 1
            return error
        own = node.own.get(spec.name.encode())
        self._extend_lease_if_slow(command, spec, wrote=wrote)
        began = node.host.spent_ns()
        if own is None:
            reply = run(command)
        else:
            reply = session.capture_reply(own.run, node, command)
            self.position = max(self.position, session.diverted_position)
        node.activity.record_command(session, spec, command, began, reply)
        if node.activity.monitors and reply is not READ_ONLY:  # MONITOR shows no refused command
            node.activity.feed_monitors("lua", spec, command)
        if session.tracking is not None and "readonly" in spec.flags:
            # Before Redis 7.2, a read in a script also makes CLIENT TRACKING track all the keys
            # that the script declared.
            declared = () if node.settings.version.since((7, 2), (7, 2)) else self._keys
            node.caches.record_read(session, (*declared, *spec.keys_of(command)))
        return reply

    def _extend_lease_if_slow(
        self, command: Command, spec: CommandSpec[Any], *, wrote: bool
    ) -> None:
        """Pause for a long lease if a command is slow, or makes the script's log entry large."""
        if spec.write:
            self._entry_work += 1 + sum(map(len, command)) // BYTES_PER_ELEMENT
        work = max(self._node.admission.estimate_script_command(command, spec), self._entry_work)
        # The lease is extended for twice the work, so that a loop over a growing key need not pause
        # before each command.
        if work >= max(self._node.settings.thresholds.long_work_elements, 2 * self.long_work):
            self.long_work = work
            self.pause(wrote=wrote)

    def _validation_error(
        self, command: Command, spec: CommandSpec[Any], *, one_slot: bool
    ) -> Error | None:
        if not spec.has_valid_arity(command):
            return WRONG_NUMBER_IN_SCRIPT
        if spec.noscript:
            return Error(FORBIDDEN)
        if not self._session.user.allows_all:
            denial = self._node.guard.check_and_log(self._session, spec, command, b"lua")
            if denial is not None:
                return Error(
                    f"ERR The user executing the script {_ACL_DENIAL_MESSAGES[denial.reason]}"
                )
        for key in spec.keys_of(command) if one_slot else ():
            self._first_key = key if self._first_key is None else self._first_key
            if slot_of(key) != slot_of(self._first_key):
                return OTHER_SLOT
        return None


class ScriptRunner:
    """Runs scripts in greenlets, and handles other clients while a script is paused.

    Attributes:
        running: The paused script, or None.
        busy: Whether that script has run so long that other clients receive BUSY instead of
            waiting.
    """

    def __init__(self, node: ScriptNode) -> None:
        self.running: RunningScript | None = None
        self.busy = False
        self._node = node
        self._waiting: list[Connection] = []
        self._finished = asyncio.Event()

    def execute(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any],
        context: Context,
        *,
        pause_first: bool = False,
    ) -> Outcome | Awaitable[Outcome]:
        """Execute a script command, with the same contract as `Engine.execute`.

        With `pause_first`, the script lets the node do other work before it starts.
        """
        # Copy the context, because the shared object changes while the script is paused.
        script_context = copy(context)
        script_context.caller = running = RunningScript(self._node, session, command, spec)
        script = greenlet(self._run_in_greenlet)
        outcome: Outcome | Awaitable[Outcome] = script.switch(
            running, script_context, context, pause_first
        )
        if script.dead:
            return outcome
        sometimes("a script paused")
        self.running = running
        self._finished.clear()
        return self._resume_until_done(script, running, self._node.shard.progress.generation)

    def _run_in_greenlet(
        self, running: RunningScript, script_context: Context, shared: Context, pause_first: bool
    ) -> Outcome | Awaitable[Outcome]:
        if pause_first:
            _switch_to_node()
        outcome = self._node.engine.execute(running.command, script_context)
        shared.room = script_context.room  # the remaining size budget of an enclosing transaction
        if isinstance(outcome, Outcome) and running.position > self._node.shard.tracker.committed:
            # Make the reply wait for all uncommitted entries, which include `running.position`.
            outcome.whole = True
        return outcome

    async def _resume_until_done(
        self, script: greenlet, running: RunningScript, generation: int
    ) -> Outcome:
        host, loop = self._node.host, asyncio.get_running_loop()
        units = self._node.settings.thresholds.script_pause_units
        try:
            while True:
                commands = COMMANDS_PER_PAUSE * units // DEFAULTS.script_pause_units
                # Even with a small threshold, other clients' requests must have time to arrive.
                host.charge(max(COMMANDS_PER_PAUSE // 4, commands))
                units = min(2 * units, DEFAULTS.script_pause_units)  # as the engine does
                turn: asyncio.Future[None] = loop.create_future()
                # Resume by a timer, as `SessionScheduler` does, so that other work runs first.
                loop.call_later(0, turn.set_result, None)
                await turn
                await self._wait_for_long_lease(running)
                self._enforce_time_limits(running, generation)
                outcome: Outcome = script.switch()
                if script.dead:
                    return outcome
        finally:
            self.running, self.busy = None, False
            # Wake slot migrations before clients, whose next scripts would otherwise starve them.
            self._finished.set()
            self._unblock_waiting_clients()

    async def _wait_for_long_lease(self, running: RunningScript) -> None:
        """Wait until the lease outlasts the script's slowest step, or this node has no lease."""
        shard = self._node.shard
        # Check again after each renewal, because a shorter renewal may have been sent after it.
        while (
            running.long_work
            and running.ended is None
            and shard.role == "primary"
            and self.duration_ms() < self._node.settings.script_limit_ms
        ):
            renewed = asyncio.Event()
            if shard.lease.covers_work_or_extend(2 * running.long_work, renewed.set):
                return
            await renewed.wait()

    def _enforce_time_limits(self, running: RunningScript, generation: int) -> None:
        node = self._node
        ms = self.duration_ms()
        if not self.busy and ms >= node.settings.busy_reply_threshold:
            self.busy = True
            self._unblock_waiting_clients()
        if ms >= node.settings.script_limit_ms and running.ended is None:
            running.ended = TOO_LONG
            if running.wrote:
                node.host.log(f"role: gives up, to undo a script that has taken {ms} ms")
                node.shard.demote()
        if node.shard.progress.generation != generation:
            running.ended = TOO_LONG  # the reply is discarded and the data is being rebuilt

    def duration_ms(self) -> int:
        assert self.running is not None
        return (self._node.host.spent_ns() - self.running.began_ns) // 1_000_000

    async def wait_until_finished(self) -> None:
        """Wait until no script is paused, so that every write in the engine has a log entry."""
        while self.running is not None:
            await self._finished.wait()

    # --- other clients

    def block_during_script(self, session: Connection) -> None:
        """Block a client until the script ends or exceeds the BUSY threshold."""
        session.block()
        self._waiting.append(session)

    def _unblock_waiting_clients(self) -> None:
        waiting, self._waiting = self._waiting, []
        for session in waiting:
            session.unblock()

    def busy_error(self) -> Error:
        """Return the BUSY error that other clients receive while a long script runs."""
        assert self.running is not None
        kind = "FUNCTION" if self.running.is_function else "SCRIPT"
        return Error(
            f"BUSY Redis is busy running a script. You can only call {kind} KILL or "
            "SHUTDOWN NOSAVE."
        )

    def handle_while_busy(self, name: str) -> Any:
        """Execute SCRIPT KILL, FUNCTION KILL or FUNCTION STATS while the engine is busy."""
        running, engine = self.running, self._node.engine
        assert running is not None
        assert isinstance(engine, ScriptingEngine)
        if name.startswith("FUNCTION") != running.is_function:
            return self.busy_error()
        if name == "FUNCTION|STATS":
            fields = running.command[1], list(running.command), self.duration_ms()
            named = Map(zip((b"name", b"command", b"duration_ms"), fields, strict=True))
            return function_stats_reply(*engine.scripts()[1:], named)
        if running.wrote:
            return UNKILLABLE
        running.ended = KILLED
        return OK
