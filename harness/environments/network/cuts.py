"""The links of a run where processes have real addresses.

Links of clients go through the proxy, one client host a port; links between processes are cut by
the kernel, where the process is that no longer hears. What a cut of the kernel stops is dropped,
and TCP sends it again after healing.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.network import firewall, shaping
from harness.environments.network.firewall import Endpoint, Rule
from harness.environments.network.shaping import Delay
from harness.environments.nodes import link_on
from harness.environments.protocol import Grudge
from harness.environments.shell import Shell, ZoneGone
from harness.errors import EnvironmentFailed

Pair = tuple[str, str]


@dataclass(frozen=True, kw_only=True)
class Placed:
    """Where a process runs now.

    Attributes:
        zone: The network namespace or host that has its firewall rules.
        shell: Runs scripts in that zone.
        end: Identifies its packets.
        ports: The numbers of its named ports, other than the client port.
    """

    zone: str
    shell: Shell
    end: Endpoint
    ports: Mapping[str, int] = field(default_factory=dict)

    def on_port(self, port: str) -> Endpoint:
        return replace(self.end, listens=(self.ports[port],))


@dataclass
class _Zone:
    """What our table holds in a namespace or on a host."""

    shell: Shell
    text: str = ""
    unsure: bool = False  # whether the last script failed, so that the kernel may hold anything
    delays: tuple[tuple[Pair, Delay], ...] = ()
    by_line: bool = False  # whether the delay line has them, and not netem
    had: dict[str, int] = field(default_factory=dict)  # counted by earlier tables, and lost since


class CutNetwork:
    """`Network` by the proxy and the kernel. `table`: the name of our table of nftables."""

    def __init__(self, proxy: ProxyControl, client_hosts: Sequence[str], table: str) -> None:
        self.why_not_nodes: str | None = None
        self._has_netem = True
        self._python = ""  # that runs delay lines
        self._why_no_line: str | None = None
        self._proxy = proxy
        self._clients = frozenset(client_hosts)
        self._table = table
        self._placed: dict[str, Placed] = {}
        self._zones: dict[str, _Zone] = {}
        self._grudge: Grudge = {}
        self._lost: dict[Pair, float] = {}
        self._delays: dict[Pair, Delay] = {}
        self._silent: dict[Pair, list[tuple[int, int]]] = {}  # the ports of connections
        self._numbers: dict[tuple[str, str, str], str] = {}  # counters by kind and pair
        self._lock = asyncio.Lock()

    async def examine(self, shell: Shell, python: str, kernel: str = "this kernel") -> None:
        """Find out how packets can be delayed where a shell runs, with root's rights."""
        no_netem = await shaping.why_not(shell, kernel)
        no_line = await shaping.why_no_line(shell, python)
        self._python = python
        self._has_netem = self._has_netem and no_netem is None
        self._why_no_line = self._why_no_line or no_line
        if not self._has_netem and self._why_no_line is not None:
            lacks = no_netem or "the kernel of a host has no netem"
            self.why_not_nodes = (
                f"{lacks}, and the user-space fallback for delaying packets cannot run "
                f"({self._why_no_line})"
            )

    # --- where processes are

    async def placed(self, process: str, placed: Placed) -> None:
        """Note where a process runs; what is cut now is cut there too."""
        self._placed[process] = placed
        zone = self._zones.get(placed.zone)
        if zone is None:
            self._zones[placed.zone] = _Zone(placed.shell)
        elif zone.shell is not placed.shell:  # a namespace of the same name, but a new one
            self._zones[placed.zone] = _Zone(placed.shell, had=zone.had)
        await self._update()

    async def leaving(self, process: str) -> None:
        """Note that the namespace of a process is about to vanish with its counters."""
        placed = self._placed.pop(process, None)
        zone = self._zones.get(placed.zone) if placed is not None else None
        if zone is None or not zone.text:
            return
        try:
            found = await self._counted(zone)
        except EnvironmentFailed:
            return
        zone.had = found
        zone.text, zone.delays = "", ()

    # --- Network

    async def apply(self, grudge: Grudge) -> None:
        clients = {
            sink: frozenset(s for s in sources if sink in self._clients or s in self._clients)
            for sink, sources in grudge.items()
        }
        self._grudge = grudge
        await self._proxy.apply(clients)
        await self._update()

    async def heal(self) -> None:
        self._grudge = {}
        self._lost.clear()
        self._delays.clear()
        self._silent.clear()
        await self._proxy.heal()
        await self._update()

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
            await self._delay((source, sink), **times, bytes_per_s=bytes_per_s)

    async def garble(self, source: str, sink: str, share: float) -> None:
        """Repeat or reorder a share of the packets between two processes; clients have none."""
        if share and self._why_no_line is not None:
            raise EnvironmentFailed(
                f"cannot duplicate or reorder packets in this environment: {self._why_no_line}"
            )
        if source not in self._clients:
            await self._delay((source, sink), garbled=share)

    async def _delay(self, pair: Pair, **changes: Any) -> None:
        before = self._delays.pop(pair, None)
        if pair[1] in self._placed:
            usual = Delay(sink=self._placed[pair[1]].end)
            after = replace(before or usual, sink=usual.sink, **changes)
            if after != usual:
                self._delays[pair] = after
        try:
            await self._update()
        except EnvironmentFailed:  # it must not fail all later updates, too
            self._delays.pop(pair, None)
            raise

    async def silence(self, pairs: Sequence[Pair], *, silent: bool) -> None:
        await self._proxy.silence(pairs, silent=silent)
        for source, sink in pairs:
            self._silent.pop((source, sink), None)
            if silent and source in self._placed and sink in self._placed:
                own, other = self._placed[source], self._placed[sink]
                listed = await own.shell.run(firewall.CONNECTIONS)
                self._silent[source, sink] = firewall.connections(listed, own.end, other.end)
        await self._update()

    async def lose(self, source: str, sink: str, share: float) -> None:
        """Lose a share of the segments between two processes. Links of clients lose none: the
        proxy's connections to the servers are those of the harness, too."""
        if source in self._clients or sink in self._clients:
            return
        self._lost.pop((source, sink), None)
        if share:
            self._lost[source, sink] = share
        await self._update()

    async def reset(self, source: str, sink: str) -> int:
        return await self._proxy.reset(source, sink)

    async def stats(self) -> dict[Pair, dict[str, int]]:
        found = await self._proxy.stats()
        zones = [zone for zone in self._zones.values() if zone.text or zone.had or zone.delays]
        counted: dict[str, int] = {}
        for each in await asyncio.gather(*(self._counted(zone) for zone in zones)):
            for name, value in each.items():
                counted[name] = counted.get(name, 0) + value
        for (kind, source, sink), name in self._numbers.items():
            of_pair = found.setdefault((source, sink), {"held_total": 0, "lost": 0, "delayed": 0})
            of_pair.setdefault("lost", 0)
            of_pair[kind] = of_pair.get(kind, 0) + counted.get(name, 0)
        for of_pair in found.values():
            of_pair.setdefault("lost", 0)
        return found

    async def _counted(self, zone: _Zone) -> dict[str, int]:
        """Return what the counters of a zone have counted so far, bytes or packets."""
        try:
            return await self._counted_now(zone)
        except ZoneGone:
            return dict(zone.had)

    async def _counted_now(self, zone: _Zone) -> dict[str, int]:
        total = dict(zone.had)
        lost = {name for (kind, _, _), name in self._numbers.items() if kind == "lost"}
        if zone.text:
            out = await zone.shell.run(f"nft -j list counters table inet {self._table}\n")
            for name, (packets, size) in firewall.counted(out).items():
                total[name] = total.get(name, 0) + (packets if name in lost else size)
        if zone.delays:
            sent = await self._sent(zone)
            for i, (pair, _) in enumerate(zone.delays, 1):
                name = self._counter("delayed", pair)
                total[name] = total.get(name, 0) + sent.get(i, 0)
        return total

    async def _sent(self, zone: _Zone) -> dict[int, int]:
        """Return the bytes of each delay, by its number from 1."""
        if not zone.by_line:
            return shaping.sent(await zone.shell.run(shaping.sent_script()))
        said = await zone.shell.run(shaping.line_script(self._table, self._python, None))
        return dict(enumerate(json.loads(said), 1))

    # --- rules

    def _counter(self, kind: str, pair: Pair) -> str:
        return self._numbers.setdefault((kind, *pair), f"c{len(self._numbers)}")

    def _rules(self, zone: str) -> list[Rule]:
        """Return the rules of a zone: those of the processes in it."""
        rules = []
        for sink, placed in self._placed.items():
            if placed.zone != zone or sink in self._clients:
                continue
            cut = self._grudge.get(sink, frozenset())
            for source, other in self._placed.items():
                pair = source, sink
                kind = "held_total" if source in cut else "lost"
                lost = 1000 if source in cut else round(self._lost.get(pair, 0) * 1000)
                if lost:
                    counter = self._counter(kind, pair)
                    rules.append(
                        Rule(source=other.end, sink=placed.end, counter=counter, lost=lost)
                    )
                for ports in self._silent.get(pair, ()):
                    counter = self._counter("held_total", pair)
                    rules.append(
                        Rule(source=other.end, sink=placed.end, counter=counter, ports=ports)
                    )
                for port in placed.ports:
                    link = link_on(pair, port)
                    if link[0] in self._grudge.get(link[1], frozenset()):
                        counter = self._counter("held_total", link)
                        ends = other.on_port(port), placed.on_port(port)
                        rules.append(Rule(source=ends[0], sink=ends[1], counter=counter))
        return rules

    async def _update(self) -> None:
        """Bring the table of every zone to the present state."""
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
            await self._bring_up_to_date(name, zone)
        except ZoneGone:  # when it comes back, it has no rules
            zone.text, zone.delays, zone.unsure = "", (), False

    async def _bring_up_to_date(self, name: str, zone: _Zone) -> None:
        here = {process for process, placed in self._placed.items() if placed.zone == name}
        if not here:
            return
        rules = self._rules(name)
        text = firewall.ruleset(self._table, rules, dict.fromkeys(r.counter for r in rules))
        unsure, zone.unsure = zone.unsure, True
        if unsure or (text != zone.text and (rules or zone.text)):
            await zone.shell.run(f"nft -f - <<'RULES'\n{text}RULES\n")
            zone.text = text
        delays = tuple((pair, d) for pair, d in self._delays.items() if pair[0] in here)
        if delays != zone.delays or (unsure and self.why_not_nodes is None):
            zone.had = await self._kept(zone)
            await self._slow_down(zone, [delay for _, delay in delays])
            zone.delays = delays
        zone.unsure = False

    async def _slow_down(self, zone: _Zone, delays: Sequence[Delay]) -> None:
        by_line = bool(delays) and (not self._has_netem or any(each.garbled for each in delays))
        if zone.by_line and not by_line:
            await zone.shell.run(shaping.line_script(self._table, self._python, []))
        zone.by_line = by_line
        if by_line:
            await zone.shell.run(shaping.line_script(self._table, self._python, delays))
        else:
            await zone.shell.run(shaping.slow_script(self._table, delays))

    async def _kept(self, zone: _Zone) -> dict[str, int]:
        """Return `had` with what the present delays have counted, before they are replaced."""
        of_delays = replace(zone, text="")
        return await self._counted(of_delays)
