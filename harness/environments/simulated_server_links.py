"""The network of simulated real servers, with the uneven timings that hunts add to it."""

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence, Set
from contextlib import asynccontextmanager
from typing import Final

from harness.environments.protocol import Grudge
from harness.environments.simulated_machines import SimulatedLinks, parse_delay_ns
from harness.errors import UsageError
from harness.history.record import UnevenTimings
from harness.native._core import NANOS
from harness.random_streams import stream
from harness.simulation.transport import Transport
from harness.simulation.world import World

STAGGER_STEPS: Final = 3
# FAILOVER needs five round trips between two nodes, and the servers allow it 5 s.
MAX_UNEVEN_DELAY_MS: Final = 400
TIMING_OPTIONS: Final = {
    "replication-delay": "Largest further delay between two nodes, such as 300ms. The seed chooses "
    "a delay for each direction. The cluster bus and Sentinels are not affected. [default: 0ms]",
    "stagger": "Time over which a partition, its healing or a power failure reaches the affected "
    "links, such as 300ms. [default: 0ms]",
    "backoff": "With yes, TCP doubles its wait between retransmissions as on Linux, so a "
    "connection may stay silent long after a partition. [default: no]",
    "short-reads": "With yes, half of a server's socket reads return only a part of the received "
    "bytes, as when TCP splits a write into segments. [default: no]",
}


def parse_timings(options: Mapping[str, str]) -> UnevenTimings:
    """Return the timings that --env-option selects. Raises `UsageError`."""
    return UnevenTimings(
        replication_delay_ns=_parse_limited_ns("replication-delay", options),
        stagger_ns=_parse_limited_ns("stagger", options),
        backoff=_parse_yes_or_no("backoff", options),
        short_reads=_parse_yes_or_no("short-reads", options),
    )


def _parse_yes_or_no(name: str, options: Mapping[str, str]) -> bool:
    value = options.get(name, "no")
    if value not in ("yes", "no"):
        raise UsageError(f"--env-option {name}={value}: expected yes or no")
    return value == "yes"


def _parse_limited_ns(name: str, options: Mapping[str, str]) -> int:
    delay_ns = parse_delay_ns(name, options[name]) if name in options else 0
    if delay_ns > MAX_UNEVEN_DELAY_MS * 10**6:
        raise UsageError(
            f"--env-option {name}={options[name]}: the limit is {MAX_UNEVEN_DELAY_MS} ms; for "
            "longer delays, use --nemesis slow"
        )
    return delay_ns


class ServerLinks(SimulatedLinks):
    """Links whose partitions may be staggered, and that implement `CanCloseAtByte`."""

    def __init__(self, world: World, stagger_ns: int, seed: int) -> None:
        super().__init__(world)
        self._stagger_ns = stagger_ns
        self._rng = stream(seed, "stagger")
        # By server and client: the bytes that may still pass; 0 once the limit has been reached.
        self._limits: dict[tuple[str, str], int] = {}

    async def apply(self, grudge: Grudge) -> None:
        await self._change_cuts({(source, sink) for sink in grudge for source in grudge[sink]})

    @asynccontextmanager
    async def isolating(
        self, processes: Collection[str], peers: Iterable[str]
    ) -> AsyncIterator[None]:
        """Silence processes at a different moment for each peer, for the duration of the block."""
        if not self._stagger_ns:
            yield
            return
        before = self._world.network.cuts
        links = {(process, peer) for peer in peers for process in processes}
        try:
            await self._change_cuts(before | links)
            yield
        finally:
            self._world.cut(before)

    async def _change_cuts(self, wanted: Set[tuple[str, str]]) -> None:
        """Block exactly these links.

        This returns after the last link has changed, so the recorded interval of an injection or a
        healing covers all its steps, and the checks need not know about them.
        """
        cuts = set(self._world.network.cuts)
        if self._stagger_ns and (changed := sorted(cuts ^ wanted)):
            step_of = {link: self._rng.randrange(STAGGER_STEPS + 1) for link in changed}
            for step in range(min(step_of.values()), max(step_of.values())):
                cuts ^= {link for link in changed if step_of[link] == step}
                self._world.cut(cuts)
                await asyncio.sleep(self._stagger_ns / STAGGER_STEPS / NANOS)
        self._world.cut(wanted)

    async def close_after(self, limits: Sequence[tuple[str, str, int]]) -> int:
        reached = 0
        for server, client, count in limits:
            reached += self._limits.pop((server, client), None) == 0
            if count:
                self._limits[server, client] = count
        return reached

    def send(self, transport: Transport, data: bytes) -> None:
        """Write a server's data, or only the part before a limit."""
        end = transport.end
        pair = (end.link.source, end.link.sink)
        remaining = self._limits.get(pair)
        is_accepted = end.number % 2 == 1
        if not remaining or not is_accepted or end.gone:
            transport.write(data)
            return
        transport.write(data[:remaining])
        self._limits[pair] = max(0, remaining - len(data))
        if len(data) >= remaining:
            end.send("fin")
            end.fail(ConnectionResetError())
