"""Detects writes that bypass the recorder on servers that the run started.

Such servers have no unrelated clients, so every unrecorded write is a blind spot. MONITOR names the
connection of each write. Where MONITOR is missing or was interrupted, the servers' command counters
reveal a surplus. They are also polled before each fault, because a killed server loses them.
"""

from collections import Counter
from typing import Final

from msgspec import structs

from harness.environments.real import RealTimeEnvironment
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.recording.operations import Calls, Recording
from harness.plugins.applications.running.bypass import (
    SCRIPT_COMMANDS,
    max_script_calls,
    parse_command_counts,
)
from harness.plugins.applications.running.existing_servers import new_bypass_probe
from harness.plugins.applications.running.monitor_observer import MonitorObserver
from harness.plugins.applications.running.unrecorded_writes import (
    MIGRATION_COMMANDS,
    blind_spot_of,
    exceeds_background,
    unexamined,
)
from harness.redis.command_table import CommandTable
from harness.redis.database import CountsCommands, RedisDatabase
from harness.redis.probes.recovery import KEY_INFIX
from harness.running.context import RunContext

# MONITOR identifies a connection by its source port. After this many recorded connections to a
# node, an unrecorded connection may reuse one of their ports.
MAX_DISTINCT_PORTS: Final = 500


class BypassDetector:
    """Finds the writes that neither the recorder, replication nor the harness sent."""

    def __init__(self, run: RunContext, observer: MonitorObserver, table: CommandTable) -> None:
        self._run, self._observer, self._table = run, observer, table
        self._counters = new_bypass_probe(run)
        self._has_monitor = observer.sees_all_nodes
        self._sent_before = self._control_commands()

    async def start(self) -> None:
        await self._run.undo.enter_async_context(self._counters.watched())
        self._run.before_fault = self._counters.before_fault

    def last_polls(self) -> list[tuple[str, int]]:
        """Return when the counts of former primaries end; later commands would hide a surplus."""
        return self._counters.last_polls()

    async def note_writes(self, recording: Recording) -> None:
        """Add any unrecorded writes to the history. The recording must be complete."""
        own = self._control_commands() - self._sent_before
        probes = Counter({(node, b"DEL"): count for node, count in self._run.tried.items()})
        seen, counted = UnrecordedTrafficSeen(), set(self._run.env.nodes)
        if self._has_monitor:
            ports = await self._known_ports()
            calls = self._monitored(ports) + (self._unmonitored(recording) - probes)
            seen = _as_event(calls - own)
            counted = {node for node, known in ports.items() if len(known) > MAX_DISTINCT_PORTS}
            counted |= self._observer.nodes_with_gaps
        if counted and not seen.written:
            seen = await self._surplus(recording, own + probes, counted)
        if exceeds_background(seen, UnrecordedTrafficSeen(), scale=0, unanswered=0):
            self._run.note(seen)
            self._run.note(blind_spot_of(seen))

    async def _surplus(
        self, recording: Recording, own: Calls, nodes: set[str]
    ) -> UnrecordedTrafficSeen:
        """Return the writes that `nodes` counted beyond the recorded ones and the harness's own."""
        recorded = recording.executed + recording.unanswered + own
        seen = await self._counters.seen(recorded, {}, recording.seen.scripts.values())
        if seen.untold:
            # A server of another kind need not implement these commands. Its application was only
            # given the recorder's addresses.
            is_administered = self._control is not None
            self._run.note(unexamined(seen.untold, is_required=is_administered))
        written = {node: counts for node, counts in seen.written.items() if node in nodes}
        return structs.replace(seen, written=written)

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
            from_scripts = max_script_calls(recorded, recording.seen.scripts.values())
            counted = {
                (restart.node, name.upper().encode()): int(count - from_scripts(name))
                for name, count in parse_command_counts(restart.info, writes.__contains__).items()
                if count > from_scripts(name)
            }
            surplus += Counter(counted) - recorded
        return surplus

    async def _known_ports(self) -> dict[str, set[int]]:
        """Return each node's ports of recorded and replicated writes, as MONITOR shows them."""
        env = self._run.env
        assert isinstance(env, RealTimeEnvironment)
        # A replica shows replicated commands with the port to which it has connected.
        peers = {env.control_address(peer)[1] for peer in env.nodes}
        return {
            node: peers.union(await env.proxy.send_command("known_ports", sink=node))
            for node in env.nodes
        }

    def _monitored(self, ports: dict[str, set[int]]) -> Calls:
        monitor = self._observer.monitor()
        calls: Calls = Counter()
        for node, known in ports.items():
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
