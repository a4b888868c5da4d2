"""Runs real server binaries on simulated machines; see docs/design/real-servers.md.

Servers store and pass on IP addresses, so each process has the address of its machine and ports of
its own. The harness's admin connections use those addresses too.
"""

import contextlib
import os
import shutil
import signal
from collections.abc import Coroutine, Sequence
from itertools import permutations
from pathlib import Path
from typing import Any, Final, NoReturn

from msgspec.structs import replace

from harness.environments.nodes import CLIENT, port_number
from harness.environments.processes import count_lines, tail
from harness.environments.protocol import (
    FROZEN_PPM,
    EnvironmentOptions,
    Exit,
    LostPower,
    ProcessSpec,
)
from harness.environments.simulated_disks import SimulatedDisks
from harness.environments.simulated_machines import SimulatedMachines
from harness.environments.simulated_server_links import TIMING_OPTIONS, ServerLinks, parse_timings
from harness.errors import EnvironmentFailed, UsageError
from harness.history.event_types.observations import LongComputation
from harness.history.record import EnvironmentInfo, SimulatedBinaries
from harness.host import Address
from harness.random_streams import stream
from harness.simulation.lockstep.affinity import SharedCpu
from harness.simulation.lockstep.process import (
    Escaped,
    LockstepProcess,
    check_binary,
    library_path,
)
from harness.simulation.lockstep.server import SimulatedServer
from harness.simulation.process import Process
from harness.simulation.sandbox import outside_sandbox
from harness.simulation.transport import Transport
from harness.spec import SimulatorConfig

# A seed's network is that of one data center: from one rack to neighbouring availability zones.
LATENCIES_NS: Final = (25_000, 50_000, 100_000, 250_000, 500_000)
JITTER_FACTORS: Final = (0.5, 1, 2, 4)
PORTS_PER_PROCESS: Final = 100  # the distance between the ports of processes on one machine
# A shorter computation is not recorded, because no timeout of a run is that short.
MIN_LONG_COMPUTATION_NS: Final = 50_000_000


def default_delays_ns(seed: int) -> tuple[int, int]:
    """Return the latency and the jitter that a seed chooses for the network of real servers."""
    rng = stream(seed, "latency")
    latency_ns = rng.choice(LATENCIES_NS)
    return latency_ns, round(latency_ns * rng.choice(JITTER_FACTORS))


class SimulatedServers(SimulatedMachines, SimulatedDisks):
    """Runs unmodified server binaries in lock step with the simulation's virtual time.

    Attributes:
        long_computations: When a server was charged much virtual time without any wait. The times
            are those of `now`.
    """

    runs_models = False
    options = {**SimulatedMachines.options, **TIMING_OPTIONS, **SimulatedDisks.options}

    def __init__(self, options: EnvironmentOptions) -> None:
        library_path()
        super().__init__(options)
        self.given = options
        self.first_specs = {}
        self.preload()
        self.long_computations: list[LongComputation] = []
        self._timings = parse_timings(options.own)
        self._network = self._links = ServerLinks(
            self.world, self._timings.stagger_ns, options.seed
        )
        self.world.network.backs_off = self._timings.backoff
        self.world.network.closed_end_can_win = False  # so that a plan agrees with --env local
        self._delay_replication(self._timings.replication_delay_ns)
        self._hashes: dict[str, str] = {}
        self._servers: dict[str, SimulatedServer] = {}  # those that are alive
        self._shutting_down: set[str] = set()  # the processes that were asked to exit
        self._frozen: set[str] = set()  # the processes that were paused together with their clocks
        self._cpu = SharedCpu()
        self.world.on_exit = self._record_exit
        # A real server writes its own log, so the world logs only the simulator's own errors.
        self.world.on_log = lambda process, text: self.abort(process.name, text)

    def _default_config(self, seed: int) -> SimulatorConfig:
        latency_ns, jitter_ns = default_delays_ns(seed)
        return SimulatorConfig(low_ns=latency_ns, high_ns=latency_ns + jitter_ns)

    def _delay_replication(self, limit_ns: int) -> None:
        """Slow down the links between nodes. The cluster bus has links of its own."""
        if limit_ns:
            # A rare slow segment takes up to 17 times as long, which would act as a partition.
            spread_ns = self.delays.spread_ns + limit_ns
            slow = replace(self.delays, spread_ns=spread_ns, slow_per_1024=0)
            self.world.network.own_delays = dict.fromkeys(permutations(self.nodes, 2), slow)

    def admit_binary(self, binary: Path, version: str) -> None:
        if not self.given.only_listed:
            self._hashes[check_binary(binary)] = version

    def describe(self) -> EnvironmentInfo:
        binaries = SimulatedBinaries(
            versions_by_sha256=dict(self._hashes),
            latency_ns=self.delays.low_ns,
            jitter_ns=self.delays.high_ns - self.delays.low_ns,
            spread_ns=self.delays.spread_ns,
            timings=self._timings,
        )
        return replace(super().describe(), binaries=binaries)

    # --- addresses

    def announce(self) -> None:
        """Do nothing: each process already has one address for all its peers."""

    def control_address(self, process: str, port: str = CLIENT) -> Address:
        host = self.processes[process]
        neighbours = [name for name, each in self.processes.items() if each == host]
        number = port_number(self._port_names, port)
        return self.world.machines[host].ip, number + PORTS_PER_PROCESS * neighbours.index(process)

    def address(self, process: str, *, seen_from: str, port: str = CLIENT) -> Address:
        ip, number = self.control_address(process, port)
        return f"{process}@{seen_from}" if seen_from in self.client_hosts else ip, number

    async def open(self) -> None:
        await super().open()
        await self.install_library()
        for process, host in self.processes.items():
            for port in self._port_names:
                _, number = self.control_address(process, port)
                self.world.reserve(process, self.world.machines[host], number)
                if port != CLIENT:
                    self.world.network.port_names[number] = port

    # --- processes

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        try:
            self.world.run(main)
        finally:
            self._cpu.release()
            self._kill_servers()  # `main` may have been abandoned before it closed the environment
            shutil.rmtree(self._run_dir / "data", ignore_errors=True)

    async def start(self, spec: ProcessSpec) -> None:
        if spec.name in self._servers:
            raise EnvironmentFailed(f"{spec.name} is already running")
        if not spec.argv:
            raise UsageError(f"{spec.name} has no command line")
        try:
            real = self._spawn(await self.intercepted(spec))
        except OSError as e:
            raise EnvironmentFailed(f"cannot start {spec.name}: {e}") from e
        server = SimulatedServer(spec.name, self.world.machines[spec.node], real, self.world, self)
        if self._timings.short_reads:
            server.shorten_reads()
        self._servers[spec.name], self._processes[spec.name] = server, server.process
        self._shutting_down.discard(spec.name)

    def _spawn(self, spec: ProcessSpec) -> LockstepProcess:
        directory = Path(self.data_dir_for_shell(spec.name))
        directory.mkdir(parents=True, exist_ok=True)
        for name, contents in spec.files.items():
            (directory / name).touch(mode=0o600)
            (directory / name).write_bytes(contents)
        log = self._log_path(spec.name, spec.node)
        log.parent.mkdir(parents=True, exist_ok=True)
        return LockstepProcess([*map(os.fspath, spec.argv)], directory, log, spec.env)

    async def terminate(self, process: str) -> None:
        if server := self._servers.get(process):
            self.world.note(f"terminate {server.process!r}")
            self._shutting_down.add(process)
            server.send_signal(signal.SIGTERM)

    async def pause(self, process: str) -> None:
        if self._machine_of(process).clock.drift_ppm == FROZEN_PPM:
            self._frozen.add(process)
        else:
            self._frozen.discard(process)
        await super().pause(process)

    async def resume(self, process: str) -> None:
        server = self._servers.get(process)
        # A process on a frozen machine was not stopped by a signal, so no call fails with EINTR.
        if server is not None and server.process.state == "paused" and process not in self._frozen:
            server.send_signal(signal.SIGCONT)
        await super().resume(process)

    async def jump_clock(self, node: str, ns: int) -> None:
        await super().jump_clock(node, ns)
        for server in self._servers.values():
            if server.process.machine is self._machine_of(node):
                server.notice_clock_jump()

    def expect_exit(self, process: str, *, expected: bool) -> None:
        if expected:
            self._shutting_down.add(process)
        else:
            self._shutting_down.discard(process)

    async def power_off(self, nodes: Sequence[str]) -> LostPower:
        victims = [process for process, host in self.processes.items() if host in nodes]
        async with self._links.isolating(victims, self.processes):
            for node in nodes:
                self.world.power_off(self.world.machines[node])
        return await super().power_off(nodes)

    def _record_exit(self, process: Process, code: int, was_killed: bool) -> None:
        name = process.name
        try:
            with outside_sandbox():
                self._servers.pop(name).real.close()
                lines = count_lines(self._read_log(name))
        except (Escaped, OSError) as e:
            self.abort(name, str(e))
            return
        has_shut_down = name in self._shutting_down and code in (0, -signal.SIGTERM)
        expected = was_killed or has_shut_down
        self.exits.append(
            Exit(process=name, code=code, time=self.now(), expected=expected, log_lines=lines)
        )

    async def log_tail(self, process: str, lines: int = 2) -> str:
        return tail(self._read_log(process), lines) if process in self._processes else ""

    async def close(self) -> None:
        for server in list(self._servers.values()):
            self.world.kill(server.process)

    def _kill_servers(self) -> None:
        while self._servers:
            _, server = self._servers.popitem()
            with contextlib.suppress(Escaped):
                server.real.close()

    # --- the interface `Supervisor`

    def cpu_for_next_turn(self) -> int:
        return self._cpu.for_next_turn()

    def send(self, transport: Transport, data: bytes) -> None:
        self._links.send(transport, data)

    def note_computation(self, process: str, duration_ns: int) -> None:
        if duration_ns < MIN_LONG_COMPUTATION_NS:
            return
        # Each turn of a computation reports its length so far.
        until = self.now()
        since = until - duration_ns
        for earlier in self.long_computations:
            if earlier.process == process and earlier.until >= since:
                since = min(since, earlier.since)
                self.long_computations.remove(earlier)
                break
        self.long_computations.append(LongComputation(process=process, since=since, until=until))

    def abort(self, process: str, reason: str) -> None:
        # The error is raised outside all tasks, so that no part of the run can mistake it for a
        # failure of the database.
        self.world.loop.events.at(0, process, _fail, f"{process} {reason}")


def _fail(reason: str) -> NoReturn:
    raise EnvironmentFailed(
        f"the simulation cannot continue: {reason}. This is a limit of the simulator, not a "
        "finding about the server; use --env local"
    )
