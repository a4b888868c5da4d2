"""Runs the nodes in a deterministic simulation with virtual time, reproducible from the seed.

The runner, the clients and the nemesis share the simulated event loop, but run on none of the
simulated machines. An address names both ends of a link: `n1@c2` is the node n1, reached from the
client host c2. The harness itself connects from the host `OPERATOR`, whose links are never
partitioned.
"""

from __future__ import annotations

import contextlib
import inspect
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from typing import IO, Any

from harness.environments.nodes import CLIENT, node_names, port_number
from harness.environments.protocol import (
    DiskCall,
    EnvironmentOptions,
    Exit,
    Grudge,
    ProcessSpec,
    damaged_bit,
    newest_segment,
)
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address
from harness.native._core import START_NS
from harness.points import subscribe_to_marks
from harness.simulation.disk import FSYNC_NS
from harness.simulation.failpoints import NameFilter, WatchedPoints
from harness.simulation.link import Delays
from harness.simulation.process import Process
from harness.simulation.queued_work import pause_when_busy
from harness.simulation.trace import Trace
from harness.simulation.world import EPOCH_NS, OPERATOR
from harness.simulation.world import World as SimulatedWorld
from harness.spec import SimulatorConfig

MS = 1_000_000  # in nanoseconds
_MAX_LOSS_RATE = 0.9


class SimulatedLinks:
    """Implements the `Network` protocol on the simulator's links."""

    def __init__(self, world: SimulatedWorld) -> None:
        self._world = world

    async def apply(self, grudge: Grudge) -> None:
        self._world.cut((source, sink) for sink, sources in grudge.items() for source in sources)

    async def heal(self) -> None:
        self._world.cut(())
        self._world.note("links healed")
        for link in self._world.network.links():
            link.shape(0, 0, 0)
            link.loss_per_1024 = 0

    async def shape(
        self,
        source: str,
        sink: str,
        *,
        delay_s: float = 0.0,
        jitter_s: float = 0.0,
        bytes_per_s: float = 0.0,
    ) -> None:
        self._world.note(f"shape {source}>{sink} {delay_s} {jitter_s} {bytes_per_s}")
        self._world.network.link(source, sink).shape(delay_s, jitter_s, bytes_per_s)

    async def reset(self, source: str, sink: str) -> int:
        return self._world.network.reset(source, sink)

    async def silence(self, pairs: Sequence[tuple[str, str]], *, silent: bool) -> None:
        for source, sink in pairs:
            self._world.network.silence(source, sink, silent=silent)

    async def stats(self) -> dict[tuple[str, str], dict[str, int]]:
        return {(each.source, each.sink): each.stats() for each in self._world.network.links()}


class SimulatedEnvironment:
    """Runs nodes as coroutines on simulated machines, with simulated faults.

    Options that locate containers or hosts are ignored, so a command line that has them can be
    tried in the simulator first.
    """

    name = "simulated"
    simulated = True

    def __init__(self, options: EnvironmentOptions) -> None:
        options.refuse_addresses(self.name)
        if options.first_port is not None:
            raise UsageError(
                "--port does not apply to --env simulated, because simulated servers use no real "
                "ports; remove the option"
            )
        config = options.world or SimulatorConfig()
        delays = Delays(
            low_ns=config.low_ns,
            high_ns=config.high_ns,
            slow_per_1024=config.slow_per_1024,
            bytes_per_s=config.bytes_per_s,
        )
        self.nodes = node_names(options.nodes)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self.client_hosts = tuple(f"c{i + 1}" for i in range(config.client_hosts))
        self.exits: list[Exit] = []
        self.on_log: Callable[[str, str], None] = lambda process, text: None
        self.world = SimulatedWorld(
            options.seed,
            delays=delays,
            service_ns=config.service_ns,
            trace=Trace(options.trace),
        )
        self._network = SimulatedLinks(self.world)
        self._port_names: tuple[str, ...] = (CLIENT,)
        self._run_dir = options.run_dir
        self._processes: dict[str, Process] = {}
        self._logs: dict[str, IO[str]] = {}
        self._log_lines: Counter[str] = Counter()
        self._points = WatchedPoints()
        self.world.on_exit = self._record_exit
        self.world.on_log = self._write_log
        for node in self.nodes:
            self.world.add_machine(node)
        for host in self.client_hosts:
            self.world.add_client_host(host)

    @property
    def network(self) -> SimulatedLinks:
        return self._network

    def now(self) -> int:
        return self.world.loop.events.now - START_NS

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        try:
            with subscribe_to_marks(self._points.reached):
                self.world.run(main)
        finally:
            self._close_logs()  # `main` may have been abandoned before closing them

    def declare_ports(self, names: Sequence[str]) -> None:
        self._port_names = tuple(dict.fromkeys((*self._port_names, *names)))

    def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
        is_harness = seen_from in self.client_hosts or seen_from == OPERATOR
        host = f"{process}@{seen_from}" if is_harness else process
        return host, port_number(self._port_names, port)

    def control_address(self, process: str, port: str = CLIENT) -> Address:
        return f"{process}@{OPERATOR}", port_number(self._port_names, port)

    def data_dir(self, process: str) -> str:
        return f"/{process}"

    def declare(self, process: str, host: str) -> None:
        self.processes[process] = host
        if host not in self.world.machines:
            self.world.add_machine(host)

    async def wipe(self, process: str) -> None:
        self.world.disk(process).wipe()

    async def damage(self, process: str, part: float) -> str | None:
        disk = self.world.disk(process)
        found = disk.largest()
        if found is None:
            return None
        name, size = found
        if part < 0:
            sizes = disk.durable_sizes()
            name = newest_segment(name, sizes)
            if name not in sizes:
                return None
            size = sizes[name]
        disk.flip(name, *damaged_bit(size, part))
        return name

    async def slow_disk(self, process: str, fsync_ms: int) -> int:
        disk = self.world.disk(process)
        disk.fsync_ns = (fsync_ms * MS, 2 * fsync_ms * MS) if fsync_ms else FSYNC_NS
        return disk.fsyncs

    async def fail_disk(self, process: str, call: DiskCall, part: float | None) -> int:
        disk = self.world.disk(process)
        self.world.note(f"disk {process} fails {call} {part}")
        if call == "sync":
            disk.failing_fsyncs = int(part is not None)
        elif call == "write":
            disk.capacity = None if part is None else 0
        else:
            disk.readable = part
        return disk.failed[call]

    async def open(self) -> None:
        (self._run_dir / "logs").mkdir(parents=True, exist_ok=True)
        self.world.trace.open()

    async def start(self, spec: ProcessSpec) -> None:
        if spec.main is None:
            raise UsageError(
                f"{spec.name} is an external program, so it cannot run in the simulator"
            )
        if not callable(spec.main) or not inspect.iscoroutinefunction(
            getattr(spec.main, "func", spec.main)
        ):
            raise UsageError(f"{spec.name}: `main` must be an async function that takes a Host")
        if spec.name not in self._logs:
            folder = self._run_dir / "logs" / spec.node
            folder.mkdir(parents=True, exist_ok=True)
            path = folder / f"{spec.name}.log"
            self._logs[spec.name] = path.open("a", buffering=1, encoding="utf-8")
        machine = self.world.machines[spec.node]
        self._processes[spec.name] = self.world.start(spec.name, machine, spec.main)

    def _record_exit(self, process: Process, code: int, expected: bool) -> None:
        name, lines = process.name, self._log_lines[process.name]
        self.exits.append(
            Exit(process=name, code=code, time=self.now(), expected=expected, log_lines=lines)
        )

    def _write_log(self, process: Process, text: str) -> None:
        self._logs[process.name].write(f"{self.now() / 1e9:.9f} {process!r} {text}\n")
        self._log_lines[process.name] += text.count("\n") + 1
        self.on_log(process.name, text)

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        self.world.kill(self._processes[process])
        if drop_held:
            self.world.network.drop_held(process)

    async def pause(self, process: str) -> None:
        self.world.pause(self._processes[process])

    async def pause_when_busy(self, process: str, seed: int, wait_s: float) -> str | None:
        return await pause_when_busy(self.world, self._processes[process], seed, wait_s)

    async def resume(self, process: str) -> None:
        self.world.resume(self._processes[process])

    async def state(self, process: str) -> str:
        found = self._processes.get(process)
        return "dead" if found is None else found.state

    async def log_tail(self, process: str, lines: int = 2) -> str:
        printed = [line for line in self._read_log(process).strip().splitlines() if line.strip()]
        return " | ".join(printed[-lines:])

    async def logs(self) -> dict[str, str | None]:
        return {process: self._read_log(process) for process in self._logs}

    def _read_log(self, process: str) -> str:
        node = self._processes[process].machine.name
        path = self._run_dir / "logs" / node / f"{process}.log"
        return path.read_bytes().decode(errors="replace")

    def _close_logs(self) -> None:
        for log in self._logs.values():
            with contextlib.suppress(OSError):
                log.close()

    async def close(self) -> None:
        self._close_logs()
        self.world.on_log = lambda process, text: None
        self.world.on_exit = lambda process, code, expected: None

    async def helpers_ended(self) -> list[str]:
        return []

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(environment=self.name, simulated=True)

    # --- clock skew, power loss, packet loss

    async def drift_clock(self, node: str, ppm: int) -> None:
        self.world.drift(self.world.machines[node], ppm)

    async def jump_clock(self, node: str, ns: int) -> None:
        self.world.jump(self.world.machines[node], ns)

    async def clock_error(self, node: str) -> tuple[int, int]:
        now = self.world.loop.now_ns
        clock = self.world.machines[node].clock
        return clock.wall(now) - (now + EPOCH_NS), clock.count(now) - now

    async def power_off(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self.world.power_off(self.world.machines[node])

    async def lose(self, source: str, sink: str, share: float) -> None:
        self.world.note(f"lose {source}>{sink} {share}")
        self.world.network.link(source, sink).loss_per_1024 = round(
            min(share, _MAX_LOSS_RATE) * 1024
        )

    # --- failpoints

    async def next_point(
        self, is_chosen: Callable[[int], bool], named: NameFilter = None, *, holds: bool = False
    ) -> tuple[str, str]:
        return await self._points.next(is_chosen, named, self._hold_messages if holds else None)

    def _hold_messages(self, process: str) -> None:
        self.world.network.extend_cut((process, peer) for peer in self.processes)

    # --- the trace

    def note(self, text: str) -> None:
        self.world.note(text)

    def trace_digest(self) -> tuple[str, int]:
        return self.world.trace.digest(), self.world.trace.text.count
