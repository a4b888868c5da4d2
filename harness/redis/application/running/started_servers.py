"""Detects writes that bypass the recorder on servers that the run started.

Such servers have no unrelated clients, so every unrecorded write is a blind spot. MONITOR names the
connection of each write. Without MONITOR, the servers' command counters reveal a surplus, but the
commands that a process executed after its last poll can hide as many unrecorded writes.
"""

from __future__ import annotations

from collections import Counter

from harness.environments.real import RealTimeEnvironment
from harness.history.event_types.application import UnrecordedTrafficSeen
from harness.redis.application.recording.operations import Calls, Recording
from harness.redis.application.running.existing_servers import new_bypass_probe
from harness.redis.application.running.monitor_observer import MonitorObserver
from harness.redis.application.running.unrecorded_writes import (
    MIGRATION_COMMANDS,
    blind_spot_of,
    exceeds_background,
    unexamined,
)
from harness.redis.command_table import CommandTable
from harness.redis.database import CountsCommands, RedisDatabase
from harness.redis.probes.bypass import (
    SCRIPT_COMMANDS,
    BypassProbe,
    parse_command_counts,
    script_may_call,
)
from harness.redis.probes.recovery import KEY_INFIX
from harness.running.context import RunContext


class BypassDetector:
    """Finds the writes that neither the recorder, replication nor the harness sent."""

    def __init__(self, run: RunContext, observer: MonitorObserver, table: CommandTable) -> None:
        self._run, self._observer, self._table = run, observer, table
        self._counters: BypassProbe | None = None
        self._sent_before = self._control_commands()

    async def start(self) -> None:
        if not self._observer.sees_all_nodes:
            self._counters = new_bypass_probe(self._run)
            await self._run.undo.enter_async_context(self._counters.watched())

    async def note_writes(self, recording: Recording) -> None:
        """Add any unrecorded writes to the history. The recording must be complete."""
        own = self._control_commands() - self._sent_before
        probes = Counter({(node, b"DEL"): count for node, count in self._run.tried.items()})
        if self._counters is None:
            calls = await self._monitored() + (self._unmonitored(recording) - probes)
            seen = _as_event(calls - own)
        else:
            recorded = recording.executed + recording.unanswered + own + probes
            seen = await self._counters.seen(recorded, {}, recording.seen.scripts.values())
            if seen.untold and not self._counters.has_compared:
                # Other servers need not implement these commands, and could then never be valid.
                is_administered = self._control is not None
                self._run.note(unexamined(seen.untold, is_required=is_administered))
        if exceeds_background(seen, UnrecordedTrafficSeen(), scale=0, unanswered=0):
            self._run.note(seen)
            self._run.note(blind_spot_of(seen))

    @property
    def _control(self) -> CountsCommands | None:
        target = self._run.target
        return target.control if isinstance(target, RedisDatabase) else None

    def _control_commands(self) -> Calls:
        """Return the commands that the target has sent to administer its nodes."""
        return Counter(self._control.sent if self._control else ())

    def _unmonitored(self, recording: Recording) -> Calls:
        """Return the unrecorded writes that restarted primaries counted before MONITOR resumed."""
        writes = {name.lower() for name in self._table.named("write")} | SCRIPT_COMMANDS
        surplus: Calls = Counter()
        for restart, recorded in recording.unmonitored.items():
            may_be_from_script = script_may_call(recorded, recording.seen.scripts.values())
            counted = {
                (restart.node, name.upper().encode()): count
                for name, count in parse_command_counts(restart.info, writes.__contains__).items()
                if name in SCRIPT_COMMANDS or not may_be_from_script(name)
            }
            surplus += Counter(counted) - recorded
        return surplus

    async def _monitored(self) -> Calls:
        env, monitor = self._run.env, self._observer.monitor()
        assert isinstance(env, RealTimeEnvironment)
        calls: Calls = Counter()
        for node in env.nodes:
            # A replica shows replicated commands with the port to which it has connected.
            known = {env.control_address(peer)[1] for peer in env.nodes}
            known.update(await env.proxy.send_command("known_ports", sink=node))
            for name, first in monitor.commands_of_other_ports(node, known):
                facts = self._table.get(self._table.name_of((name, first)))
                is_probe = name == b"DEL" and KEY_INFIX.encode() in first
                if facts is not None and facts.may_write and not is_probe:
                    calls[node, name.upper()] += 1
        return calls


def _as_event(calls: Calls) -> UnrecordedTrafficSeen:
    written: dict[str, dict[str, int]] = {}
    for (node, name), count in calls.items():
        if (command := name.decode().lower()) not in MIGRATION_COMMANDS:
            written.setdefault(node, {})[command] = count
    return UnrecordedTrafficSeen(written=written)
