"""Command monitoring: INFO commandstats, SLOWLOG, LATENCY and MONITOR.

As in Redis, durations cover execution only, not the time that a reply waits for the log. MONITOR
also shows a command when it executes, so it can show a write that a failover then loses.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.host import Host
from harness.redis.resp import Command, Error, Simple
from targets.engine.table import CommandSpec
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.settings import Settings
from targets.servers.statistics import Statistics

SLOWLOG_MAX_ARGS, SLOWLOG_MAX_ARG_BYTES = 32, 128  # the same limits as in Redis
# Per event, as in Redis.
MAX_LATENCY_SAMPLES = 160
# A threshold that no duration reaches.
NEVER_NS = 1 << 62
REDACTED = b"(redacted)"
_ESCAPES = {
    **{code: f"\\x{code:02x}" for code in (*range(32), *range(127, 256))},
    **{ord(c): "\\" + name for c, name in zip('\\"\n\r\t\a\b', '\\"nrtab', strict=True)},
}


class SlowLogEntry(NamedTuple):
    """An entry of SLOWLOG GET."""

    number: int
    time_s: int
    microseconds: int
    words: list[bytes]
    address: bytes
    name: bytes


class LatencyHistory:
    """The LATENCY history of one event: (time in s, worst latency in ms) per second."""

    def __init__(self) -> None:
        self.samples: deque[tuple[int, int]] = deque(maxlen=MAX_LATENCY_SAMPLES)
        self.most_ms = 0

    def add(self, time_s: int, ms: int) -> None:
        if self.samples and self.samples[-1][0] == time_s:
            ms = max(ms, self.samples.pop()[1])
        self.samples.append((time_s, ms))
        self.most_ms = max(self.most_ms, ms)


class CommandMonitoring:
    """The slow log, the latency monitor and the MONITOR clients of a node.

    Attributes:
        slow: SLOWLOG entries, newest first.
        spikes: Latency histories by event name.
        long_ns: The lower of the SLOWLOG and LATENCY thresholds.
    """

    def __init__(self, host: Host, statistics: Statistics) -> None:
        self.slow: deque[SlowLogEntry] = deque()
        self.spikes: dict[bytes, LatencyHistory] = {}
        self.monitors: dict[int, Connection] = {}
        self.script_monitors: set[int] = set()  # the monitors that sent MONITOR-SCRIPTS
        self.announced_writers: set[str] = set()  # the addresses that those monitors know
        self.long_ns = self._slow_ns = self._spike_ns = NEVER_NS
        self._host = host
        self._spent_ns = host.spent_ns
        self._by_name = statistics.by_name
        self._next_slowlog_id = 0

    def apply_settings(self, settings: Settings) -> None:
        slow_us, spike_ms = settings.slowlog_log_slower_than, settings.latency_monitor_threshold
        self._slow_ns = NEVER_NS if slow_us < 0 else slow_us * 1000
        self._spike_ns = spike_ms * 1_000_000 or NEVER_NS
        self.long_ns = min(self._slow_ns, self._spike_ns)
        max_len = settings.slowlog_max_len
        self.slow = deque(list(self.slow)[:max_len], maxlen=max_len)

    def record_command(
        self, session: Connection, spec: CommandSpec[Any], command: Command, began: int, reply: Any
    ) -> None:
        """Record a finished command. `began` is a reading of `Host.spent_ns`."""
        ns = self._spent_ns() - began
        calls = self._by_name[spec.name]
        calls.ns += ns
        calls.by_bits[ns.bit_length()] += 1
        if isinstance(reply, Error):
            calls.failed += 1
        if ns >= self.long_ns and "skip_slowlog" not in spec.flags:
            self._record_slow_command(session, spec, command, ns)

    def record_latency(self, event: bytes, ns: int) -> None:
        """Record an event for LATENCY if it reached the threshold."""
        if ns >= self._spike_ns:
            time_s = self._host.wall_ns() // 10**9
            self.spikes.setdefault(event, LatencyHistory()).add(time_s, ns // 1_000_000)

    def _record_slow_command(
        self, session: Connection, spec: CommandSpec[Any], command: Command, ns: int
    ) -> None:
        time_s = self._host.wall_ns() // 10**9
        self.record_latency(b"fast-command" if "fast" in spec.flags else b"command", ns)
        if ns >= self._slow_ns:
            args = _truncate_args(_redact_passwords(spec.name, command))
            address = session.address().encode()
            self.slow.appendleft(
                SlowLogEntry(self._next_slowlog_id, time_s, ns // 1000, args, address, session.name)
            )
            self._next_slowlog_id += 1

    def feed_monitors(self, origin: str, spec: CommandSpec[Any], command: Command) -> None:
        """Send a command to the MONITOR clients. `origin` is the client's address, or `lua`."""
        is_script_traffic = origin == "lua" or spec.nested or spec.name == "PING"
        if spec.write and not is_script_traffic:
            self.announce_writer(origin, command)
        if "admin" in spec.flags or not (is_script_traffic or self.has_full_monitor):
            return
        args = _quote(_redact_passwords(spec.name, command))
        seconds, ns = divmod(self._host.wall_ns(), 10**9)
        line = f"{seconds}.{ns // 1000:06d} [0 {origin}] {args}"
        for number, monitor in list(self.monitors.items()):
            if is_script_traffic or number not in self.script_monitors:
                monitor.push(Simple(line.encode()))

    def announce_writer(self, origin: str, command: Command) -> None:
        """Show the start of a connection's first write to the MONITOR-SCRIPTS clients."""
        if self.script_monitors and origin not in self.announced_writers:
            self.announced_writers.add(origin)
            line = Simple(f"first-write [0 {origin}] {_quote(command[:2])}".encode())
            for number in sorted(self.script_monitors):
                self.monitors[number].push(line)

    @property
    def has_full_monitor(self) -> bool:
        """Whether a monitor needs every command, including those of the native fast path."""
        return len(self.monitors) > len(self.script_monitors)

    def stop_monitoring(self, session: Connection) -> None:
        self.monitors.pop(session.number, None)
        self.script_monitors.discard(session.number)


def _quote(args: Sequence[bytes]) -> str:
    return " ".join(f'"{each.decode("latin-1").translate(_ESCAPES)}"' for each in args)


def _redact_passwords(name: str, command: Command) -> Sequence[bytes]:
    """Return a command's arguments with passwords redacted."""
    if name in ("AUTH", "ACL|SETUSER"):
        name_length = name.count("|") + 1
        return [*command[:name_length], *[REDACTED] * (len(command) - name_length)]
    if name not in ("HELLO", "CONFIG|SET"):
        return command
    keyword, count = (b"AUTH", 2) if name == "HELLO" else (b"REQUIREPASS", 1)
    secret_indexes = {
        i + n + 1 for i, w in enumerate(command) if w.upper() == keyword for n in range(count)
    }
    return [REDACTED if i in secret_indexes else arg for i, arg in enumerate(command)]


def _truncate_args(command: Sequence[bytes]) -> list[bytes]:
    """Shorten a command for SLOWLOG, with the same placeholders as Redis."""
    logged_args = command if len(command) <= SLOWLOG_MAX_ARGS else command[: SLOWLOG_MAX_ARGS - 1]
    args = [
        arg[:SLOWLOG_MAX_ARG_BYTES] + b"... (%d more bytes)" % (len(arg) - SLOWLOG_MAX_ARG_BYTES)
        if len(arg) > SLOWLOG_MAX_ARG_BYTES
        else arg
        for arg in logged_args
    ]
    if len(logged_args) < len(command):
        args.append(b"... (%d more arguments)" % (len(command) - len(logged_args)))
    return args
