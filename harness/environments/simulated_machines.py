"""What the simulations of Python models and of real servers share: machines, links and clocks.

The runner, the clients and the nemesis share the simulated event loop, but run on none of the
simulated machines. An address names both ends of a link: `n1@c2` is the node n1, reached from the
client host c2. The harness itself connects from the host `OPERATOR`, whose links are never
partitioned.
"""

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from harness.environments import zones
from harness.environments.nodes import CLIENT, node_names
from harness.environments.protocol import EnvironmentOptions, Exit, Grudge
from harness.errors import UsageError
from harness.history.record import EnvironmentInfo
from harness.inputs.quantities import parse_duration_s
from harness.native._core import NANOS, START_NS
from harness.simulation.link import Delays
from harness.simulation.process import Machine, Process
from harness.simulation.trace import Trace
from harness.simulation.world import EPOCH_NS
from harness.simulation.world import World as SimulatedWorld
from harness.spec import SimulatorConfig

_MAX_LOSS_RATE = 0.9
# For the one-way delay of a link. The harness's own connections have `latency` and `jitter` too,
# and from about 70 ms they exceed the timeouts with which it starts and observes Sentinels.
MAX_DELAY_MS: Final = 50
# From about 70 ms between zones, the log of the reference MemoryDB cannot keep a leader.
MAX_ZONE_TRIP_MS: Final = 40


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
        for link in self._world.network.links_between(source, sink):
            link.shape(delay_s, jitter_s, bytes_per_s)

    async def reset(self, source: str, sink: str) -> int:
        return self._world.network.reset(source, sink)

    async def silence(self, pairs: Sequence[tuple[str, str]], *, silent: bool) -> None:
        for source, sink in pairs:
            self._world.network.silence(source, sink, silent=silent)

    async def stats(self) -> dict[tuple[str, str], dict[str, int]]:
        return {(each.source, each.sink): each.stats() for each in self._world.network.links()}


class SimulatedMachines:
    """The base of the simulated environments, with the faults that need no disk.

    Options that locate containers or hosts are ignored, so a command line that has them can be
    tried in the simulator first.

    Attributes:
        delays: The latency and bandwidth of every link, without the distance between zones.
        placement: The availability zones; None without the option `zones`.
    """

    name = "simulated"
    simulated = True
    options: Mapping[str, str] = {
        "latency": "Minimum one-way delay of every link, such as 2ms. With a range, such as "
        "1ms..20ms, the seed chooses a delay for each direction of each link. [default: 50us for a "
        "Python model; for a real server, the seed chooses it]",
        "jitter": "Largest random delay that is added to the latency. [default: 200us for a Python "
        "model; for a real server, the seed chooses it]",
        zones.OPTION: "Spread the hosts and the clients over three availability zones, and add "
        "this time to each round trip between two zones, such as 2ms. Latency and jitter then "
        "default to 50us each. [default: no zones]",
    }

    def __init__(self, options: EnvironmentOptions) -> None:
        options.refuse_addresses(self.name)
        if options.first_port is not None:
            raise UsageError(
                "--port does not apply to --env simulated, because simulated servers use no real "
                "ports; remove the option"
            )
        config = options.world or self._default_config(options.seed)
        zone_trip_ns = _parse_zone_trip_ns(options.own)
        if zone_trip_ns is not None:
            config = zones.with_zone_network(config)
        latency_ns, spread_ns, jitter_ns = config.low_ns, 0, config.high_ns - config.low_ns
        if "latency" in options.own:
            latency_ns, spread_ns = _parse_latency_ns(options.own["latency"])
        if "jitter" in options.own:
            jitter_ns = parse_delay_ns("jitter", options.own["jitter"])
        if options.own.keys() & {"latency", "jitter"}:
            _require_tolerable(latency_ns + spread_ns + jitter_ns)
        if zone_trip_ns is not None:
            _require_tolerable_zones(zone_trip_ns, latency_ns + spread_ns + jitter_ns)
        self.delays = Delays(
            low_ns=latency_ns,
            high_ns=latency_ns + jitter_ns,
            slow_per_1024=config.slow_per_1024,
            bytes_per_s=config.bytes_per_s,
            spread_ns=spread_ns,
        )
        self.nodes = node_names(options.nodes)
        self.processes: dict[str, str] = {node: node for node in self.nodes}
        self.client_hosts = tuple(f"c{i + 1}" for i in range(config.client_hosts))
        self.exits: list[Exit] = []
        self.world = SimulatedWorld(
            options.seed,
            delays=self.delays,
            service_ns=config.service_ns,
            trace=Trace(options.trace),
        )
        self.placement: zones.Placement | None = None
        if zone_trip_ns is not None:
            self.placement = zones.Placement(
                zone_trip_ns, self.nodes, self.client_hosts, self.processes
            )
            self.world.network.distance_ns = self.placement.distance_ns
        self._network = SimulatedLinks(self.world)
        self._port_names: tuple[str, ...] = (CLIENT,)
        self._run_dir = options.run_dir
        self._processes: dict[str, Process] = {}
        for node in self.nodes:
            self.world.add_machine(node)
        for host in self.client_hosts:
            self.world.add_client_host(host)

    def _default_config(self, seed: int) -> SimulatorConfig:
        return SimulatorConfig()

    @property
    def network(self) -> SimulatedLinks:
        return self._network

    def describe(self) -> EnvironmentInfo:
        placed = None if self.placement is None else self.placement.describe()
        return EnvironmentInfo(environment=self.name, simulated=True, zones=placed)

    def now(self) -> int:
        return self.world.loop.events.now - START_NS

    def declare_ports(self, names: Sequence[str]) -> None:
        self._port_names = tuple(dict.fromkeys((*self._port_names, *names)))

    def declare(self, process: str, host: str) -> None:
        self.processes[process] = host
        if host not in self.world.machines:
            self.world.add_machine(host)

    async def open(self) -> None:
        (self._run_dir / "logs").mkdir(parents=True, exist_ok=True)
        self.world.trace.open()

    def _log_path(self, process: str, node: str) -> Path:
        return self._run_dir / "logs" / node / f"{process}.log"

    def _read_log(self, process: str) -> str:
        path = self._log_path(process, self._processes[process].machine.name)
        return path.read_bytes().decode(errors="replace")

    async def logs(self) -> dict[str, str | None]:
        return {process: self._read_log(process) for process in self._processes}

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        self.world.kill(self._processes[process])
        if drop_held:
            self.world.network.drop_held(process)

    async def pause(self, process: str) -> None:
        self.world.pause(self._processes[process])

    async def resume(self, process: str) -> None:
        self.world.resume(self._processes[process])

    async def state(self, process: str) -> str:
        found = self._processes.get(process)
        return "dead" if found is None else found.state

    async def helpers_ended(self) -> list[str]:
        return []

    # --- clock skew and packet loss

    def _machine_of(self, name: str) -> Machine:
        """Return the machine of a host or a process, whose clock all its processes share."""
        return self.world.machines[self.processes.get(name, name)]

    async def drift_clock(self, node: str, ppm: int) -> None:
        self.world.drift(self._machine_of(node), ppm)

    async def jump_clock(self, node: str, ns: int) -> None:
        self.world.jump(self._machine_of(node), ns)

    async def clock_error(self, node: str) -> tuple[int, int]:
        now = self.world.loop.now_ns
        clock = self._machine_of(node).clock
        return clock.wall(now) - (now + EPOCH_NS), clock.count(now) - now

    async def lose(self, source: str, sink: str, share: float) -> None:
        self.world.note(f"lose {source}>{sink} {share}")
        for link in self.world.network.links_between(source, sink):
            link.loss_per_1024 = round(min(share, _MAX_LOSS_RATE) * 1024)

    # --- the trace

    def note(self, text: str) -> None:
        self.world.note(text)

    def trace_digest(self) -> tuple[str, int]:
        return self.world.trace.digest(), self.world.trace.text.count


def _parse_latency_ns(text: str) -> tuple[int, int]:
    """Return the start and the width of a range of delays, or of one delay. Raises `UsageError`."""
    first, is_range, last = text.partition("..")
    low_ns = parse_delay_ns("latency", first)
    high_ns = parse_delay_ns("latency", last) if is_range else low_ns
    if high_ns < low_ns:
        raise UsageError(
            f"--env-option latency={text}: put the shorter delay first, as in 1ms..20ms"
        )
    return low_ns, high_ns - low_ns


def _parse_zone_trip_ns(options: Mapping[str, str]) -> int | None:
    """Return the round trip between zones, or None without zones. Raises `UsageError`."""
    if (text := options.get(zones.OPTION)) is None:
        return None
    # A plain number is refused, because `zones=3` looks like the number of zones.
    if text.strip()[-1:].isalpha():
        with contextlib.suppress(UsageError):
            return parse_delay_ns(zones.OPTION, text)
    raise UsageError(
        f"--env-option {zones.OPTION}={text}: expected the time that a round trip between two "
        f"zones adds, with its unit, as in {zones.OPTION}=2ms; there are always three zones"
    )


def parse_delay_ns(name: str, text: str) -> int:
    """Return the value of an --env-option that is a delay. Raises `UsageError`."""
    return round(parse_duration_s(text, f"--env-option {name}", bare="ms") * NANOS)


def _require_tolerable(delay_ns: int) -> None:
    if delay_ns > MAX_DELAY_MS * 10**6:
        raise UsageError(
            f"--env-option latency and --env-option jitter add up to {delay_ns / 1e6:g} ms, but "
            f"the limit is {MAX_DELAY_MS} ms; for longer delays, use --nemesis slow"
        )


def _require_tolerable_zones(trip_ns: int, inside_ns: int) -> None:
    limit_ns = min(MAX_ZONE_TRIP_MS * 10**6, 2 * (MAX_DELAY_MS * 10**6 - inside_ns))
    if trip_ns > limit_ns:
        raise UsageError(
            f"--env-option {zones.OPTION} adds {trip_ns / 1e6:g} ms to a round trip, but the "
            f"limit is {limit_ns / 1e6:g} ms in this network; for longer delays, use --nemesis slow"
        )
