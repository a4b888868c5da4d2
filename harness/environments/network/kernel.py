"""Link faults for environments whose processes have real IP addresses.

Client links go through the fault proxy, with one port for each client host. Links between processes
are cut by firewall rules at the receiver. The kernel drops those packets, and TCP retransmits them
after the partition heals.

Client links need the proxy because all clients share one IP address.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.network import firewall, shaping
from harness.environments.network.firewall import Endpoint, Rule
from harness.environments.network.shaping import Delay
from harness.environments.nodes import link_end_names
from harness.environments.protocol import Grudge
from harness.environments.shell import NamespaceGone, Shell
from harness.errors import EnvironmentFailed

Pair = tuple[str, str]


@dataclass(frozen=True, kw_only=True)
class Location:
    """The current network location of a process.

    Attributes:
        zone: The name of the network namespace or host that holds the process's firewall rules.
        shell: Runs scripts in that namespace or on that host.
        end: Identifies the process's packets.
        ports: The numbers of its ports other than the client port, by name.
    """

    zone: str
    shell: Shell
    end: Endpoint
    ports: Mapping[str, int] = field(default_factory=dict)

    def on_port(self, port: str) -> Endpoint:
        """Return the `Endpoint` that matches the process's traffic on one of its named ports."""
        return replace(self.end, listens=(self.ports[port],))


@dataclass
class _NamespaceState:
    """The rules and delays that are installed in one network namespace or host."""

    shell: Shell
    text: str = ""
    dirty: bool = False  # the last script failed, so the kernel's state is unknown
    delays: tuple[tuple[Pair, Delay], ...] = ()
    # Whether the user-space script `delay_line` delays the packets, rather than netem.
    uses_delay_line: bool = False
    # The last totals of packet counters that no longer exist in the kernel.
    saved_counts: dict[str, int] = field(default_factory=dict)
    # The totals at the last reading, for a namespace that vanishes without notice.
    last_counts: dict[str, int] = field(default_factory=dict)


class KernelNetwork:
    """Injects link faults: for clients in the fault proxy, between nodes in the kernel.

    Args:
        table: The name of the nftables table for the run's firewall rules.
    """

    def __init__(self, proxy: ProxyControl, client_hosts: Sequence[str], table: str) -> None:
        self.why_not_nodes: str | None = None
        self._has_netem = True
        self._python = ""  # the interpreter for the user-space delay script `delay_line`
        self._delay_line_error: str | None = None
        self._proxy = proxy
        self._clients = frozenset(client_hosts)
        self._table = table
        self._locations: dict[str, Location] = {}
        self._zones: dict[str, _NamespaceState] = {}
        self._grudge: Grudge = {}
        self._loss_rates: dict[Pair, float] = {}
        self._delays: dict[Pair, Delay] = {}
        self._blackholed: dict[Pair, list[tuple[int, int]]] = {}  # ports of blackholed connections
        self._counter_names: dict[tuple[str, str, str], str] = {}  # counter names by kind and pair
        self._lock = asyncio.Lock()

    async def detect_delay_support(
        self, shell: Shell, python: str, kernel: str = "this kernel"
    ) -> None:
        """Detect whether netem, or else the script `delay_line`, can delay packets on a machine.

        Args:
            shell: A root shell on the machine.
            python: The interpreter that runs `delay_line` there.
            kernel: How error messages refer to the machine's kernel.
        """
        netem_error = await shaping.netem_error(shell, kernel)
        delay_line_error = await shaping.delay_line_error(shell, python)
        self._python = python
        self._has_netem = self._has_netem and netem_error is None
        self._delay_line_error = self._delay_line_error or delay_line_error
        if not self._has_netem and self._delay_line_error is not None:
            reason = netem_error or "the kernel of a host has no netem"
            self.why_not_nodes = (
                f"{reason}, and the user-space fallback for delaying packets cannot run "
                f"({self._delay_line_error})"
            )

    # --- locations of processes

    async def register_location(self, process: str, placed: Location) -> None:
        """Record where a process runs, and apply the current faults there."""
        self._locations[process] = placed
        zone = self._zones.get(placed.zone)
        if zone is None:
            self._zones[placed.zone] = _NamespaceState(placed.shell)
        elif zone.shell is not placed.shell:  # the namespace was recreated, as by a restart
            self._zones[placed.zone] = _NamespaceState(placed.shell, saved_counts=zone.saved_counts)
        await self._apply_faults()

    async def unregister_location(self, process: str) -> None:
        """Forget a process whose namespace is about to be destroyed, and save its counters."""
        placed = self._locations.pop(process, None)
        zone = self._zones.get(placed.zone) if placed is not None else None
        if zone is None or not zone.text:
            return
        try:
            found = await self._counter_totals(zone)
        except EnvironmentFailed:
            return
        zone.saved_counts = found
        zone.text, zone.delays = "", ()

    # --- Network

    async def apply(self, grudge: Grudge) -> None:
        clients = {
            sink: frozenset(s for s in sources if sink in self._clients or s in self._clients)
            for sink, sources in grudge.items()
        }
        self._grudge = grudge
        await self._proxy.apply(clients)
        await self._apply_faults()

    async def heal(self) -> None:
        self._grudge = {}
        self._loss_rates.clear()
        self._delays.clear()
        self._blackholed.clear()
        await self._proxy.heal()
        await self._apply_faults()

    async def shape(
        self,
        source: str,
        sink: str,
        *,
        delay_s: float = 0.0,
        jitter_s: float = 0.0,
        bytes_per_s: float = 0.0,
    ) -> None:
        if source in self._clients or sink in self._clients:
            await self._proxy.shape(
                source, sink, delay_s=delay_s, jitter_s=jitter_s, bytes_per_s=bytes_per_s
            )
            return
        if self.why_not_nodes is None:
            times = {"delay_ms": delay_s * 1000, "jitter_ms": jitter_s * 1000}
            await self._change_delay((source, sink), **times, bytes_per_s=bytes_per_s)

    async def garble(self, source: str, sink: str, share: float) -> None:
        """Duplicate or reorder a fraction of the packets between two nodes; clients are exempt."""
        if share and self._delay_line_error is not None:
            raise EnvironmentFailed(
                f"cannot duplicate or reorder packets in this environment: {self._delay_line_error}"
            )
        if source not in self._clients:
            await self._change_delay((source, sink), garbled=share)

    async def _change_delay(self, pair: Pair, **changes: Any) -> None:
        before = self._delays.pop(pair, None)
        if pair[1] in self._locations:
            no_delay = Delay(sink=self._locations[pair[1]].end)
            after = replace(before or no_delay, sink=no_delay.sink, **changes)
            if after != no_delay:
                self._delays[pair] = after
        try:
            await self._apply_faults()
        except EnvironmentFailed:  # a delay that cannot be applied must not break later updates
            self._delays.pop(pair, None)
            raise

    async def silence(self, pairs: Sequence[Pair], *, silent: bool) -> None:
        await self._proxy.silence(pairs, silent=silent)
        for source, sink in pairs:
            self._blackholed.pop((source, sink), None)
            if silent and source in self._locations and sink in self._locations:
                own, other = self._locations[source], self._locations[sink]
                listed = await own.shell.run(firewall.LIST_CONNECTIONS_SCRIPT)
                self._blackholed[source, sink] = firewall.parse_connections(
                    listed, own.end, other.end
                )
        await self._apply_faults()

    async def lose(self, source: str, sink: str, share: float) -> None:
        """Drop a share of the segments between two processes.

        Client links are exempt, because the proxy's connections to the servers cannot be told apart
        from the harness's admin connections.
        """
        if source in self._clients or sink in self._clients:
            return
        self._loss_rates.pop((source, sink), None)
        if share:
            self._loss_rates[source, sink] = share
        await self._apply_faults()

    async def reset(self, source: str, sink: str) -> int:
        return await self._proxy.reset(source, sink)

    async def stats(self) -> dict[Pair, dict[str, int]]:
        found = await self._proxy.stats()
        zones = [
            zone for zone in self._zones.values() if zone.text or zone.saved_counts or zone.delays
        ]
        counted: dict[str, int] = {}
        for each in await asyncio.gather(*(self._counter_totals(zone) for zone in zones)):
            for name, value in each.items():
                counted[name] = counted.get(name, 0) + value
        for (kind, source, sink), name in self._counter_names.items():
            pair_stats = found.setdefault(
                (source, sink), {"held_total": 0, "lost": 0, "delayed": 0}
            )
            pair_stats.setdefault("lost", 0)
            pair_stats[kind] = pair_stats.get(kind, 0) + counted.get(name, 0)
        for pair_stats in found.values():
            pair_stats.setdefault("lost", 0)
        return found

    async def _counter_totals(self, zone: _NamespaceState) -> dict[str, int]:
        """Return a namespace's byte and packet counts by name, including removed counters."""
        try:
            totals = await self._read_counts(zone)
        except NamespaceGone:
            return dict(zone.saved_counts)
        zone.last_counts = zone.last_counts | totals
        return totals

    async def _read_counts(self, zone: _NamespaceState) -> dict[str, int]:
        total = dict(zone.saved_counts)
        lost = {name for (kind, _, _), name in self._counter_names.items() if kind == "lost"}
        if zone.text:
            out = await zone.shell.run(f"nft -j list counters table inet {self._table}\n")
            for name, (packets, size) in firewall.parse_counters(out).items():
                total[name] = total.get(name, 0) + (packets if name in lost else size)
        if zone.delays:
            sent = await self._delayed_bytes(zone)
            for i, (pair, _) in enumerate(zone.delays, 1):
                name = self._counter_name("delayed", pair)
                total[name] = total.get(name, 0) + sent.get(i, 0)
        return total

    async def _delayed_bytes(self, zone: _NamespaceState) -> dict[int, int]:
        """Return the bytes that each delay rule of a namespace has handled, by 1-based index."""
        if not zone.uses_delay_line:
            return shaping.parse_sent_bytes(await zone.shell.run(shaping.class_statistics_script()))
        output = await zone.shell.run(shaping.delay_line_script(self._table, self._python, None))
        return dict(enumerate(json.loads(output), 1))

    # --- rules

    def _counter_name(self, kind: str, pair: Pair) -> str:
        return self._counter_names.setdefault((kind, *pair), f"c{len(self._counter_names)}")

    def _firewall_rules(self, zone: str) -> list[Rule]:
        """Return the firewall rules for the processes in one network namespace or host."""
        rules = []
        for sink, placed in self._locations.items():
            if placed.zone != zone or sink in self._clients:
                continue
            cut = self._grudge.get(sink, frozenset())
            for source, other in self._locations.items():
                pair = source, sink
                kind = "held_total" if source in cut else "lost"
                lost = 1000 if source in cut else round(self._loss_rates.get(pair, 0) * 1000)
                if lost:
                    counter = self._counter_name(kind, pair)
                    rules.append(
                        Rule(source=other.end, sink=placed.end, counter=counter, lost=lost)
                    )
                for ports in self._blackholed.get(pair, ()):
                    counter = self._counter_name("held_total", pair)
                    rules.append(
                        Rule(source=other.end, sink=placed.end, counter=counter, ports=ports)
                    )
                for port in placed.ports:
                    link = link_end_names(pair, port)
                    if link[0] in self._grudge.get(link[1], frozenset()):
                        counter = self._counter_name("held_total", link)
                        ends = other.on_port(port), placed.on_port(port)
                        rules.append(Rule(source=ends[0], sink=ends[1], counter=counter))
        return rules

    def _ruleset(self, rules: Sequence[Rule]) -> str:
        return firewall.ruleset(self._table, rules, dict.fromkeys(r.counter for r in rules))

    async def _apply_faults(self) -> None:
        """Apply the current faults in every network namespace or host."""
        async with self._lock:
            done = await asyncio.gather(
                *map(self._update_zone, list(self._zones)), return_exceptions=True
            )
        for result in done:
            if isinstance(result, BaseException):
                raise result

    async def _update_zone(self, name: str) -> None:
        zone = self._zones[name]
        try:
            await self._apply_to_zone(name, zone)
        except NamespaceGone:  # a recreated namespace starts without rules
            zone.text, zone.delays, zone.dirty = "", (), False

    async def _apply_to_zone(self, name: str, zone: _NamespaceState) -> None:
        here = {process for process, placed in self._locations.items() if placed.zone == name}
        if not here:
            return
        rules = self._firewall_rules(name)
        text = self._ruleset(rules)
        # `zone.dirty` stays set if a script below fails, so that the next update installs all rules
        # again.
        dirty, zone.dirty = zone.dirty, True
        if dirty or (text != zone.text and (rules or zone.text)):
            await zone.shell.run(f"nft -f - <<'RULES'\n{text}RULES\n")
            zone.text = text
        delays = tuple((pair, d) for pair, d in self._delays.items() if pair[0] in here)
        if delays != zone.delays or (dirty and self.why_not_nodes is None):
            zone.saved_counts = await self._counts_with_delays(zone)
            await self._apply_delays(zone, [delay for _, delay in delays])
            zone.delays = delays
        zone.dirty = False

    async def _apply_delays(self, zone: _NamespaceState, delays: Sequence[Delay]) -> None:
        # Reordering and duplication always use the user-space script `delay_line`, because
        # `netem_script` does not set them up.
        uses_delay_line = bool(delays) and (
            not self._has_netem or any(each.garbled for each in delays)
        )
        if zone.uses_delay_line and not uses_delay_line:
            await zone.shell.run(shaping.delay_line_script(self._table, self._python, []))
        zone.uses_delay_line = uses_delay_line
        if uses_delay_line:
            await zone.shell.run(shaping.delay_line_script(self._table, self._python, delays))
        else:
            await zone.shell.run(shaping.netem_script(self._table, delays))

    async def _counts_with_delays(self, zone: _NamespaceState) -> dict[str, int]:
        """Return a namespace's saved counter totals, plus the bytes that its delay rules handled.

        This preserves the counts when the delay rules are replaced.
        """
        delays_only = replace(zone, text="")
        return await self._counter_totals(delays_only)
