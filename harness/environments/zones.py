"""The availability zones of a simulation: which host is in which zone, and how far apart they are.

Nodes and client hosts take the zones in turn. A target with several shards calls `spread_shards`,
and one with replicated auxiliary processes calls `spread_hosts`. Any other host is regional, like
an object store: it is in no zone, near to all zones, and survives the loss of any zone.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import cycle, zip_longest
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from harness.environments.protocol import Environment
from harness.history.record import Zones
from harness.spec import SimulatorConfig

OPTION: Final = "zones"
ZONES: Final = (1, 2, 3)


def with_zone_network(config: SimulatorConfig) -> SimulatorConfig:
    """Return a configuration with the links inside a zone, and a client host for each zone.

    The links are the same for every target and seed, so that latencies can be compared.
    """
    usual = SimulatorConfig()
    return replace(
        config,
        low_ns=50_000,
        high_ns=100_000,
        slow_per_1024=usual.slow_per_1024,
        bytes_per_s=usual.bytes_per_s,
        client_hosts=len(ZONES),
    )


def place_shards(shards: Sequence[Sequence[str]]) -> dict[str, int]:
    """Return the zone of each node, given the nodes of each shard.

    A node joins a zone with the fewest nodes of its shard, and among those the emptiest. The first
    nodes of all shards are placed first, because a cluster's primaries vote in its elections.
    """
    zone_by_node: dict[str, int] = {}
    for peers in zip_longest(*shards):
        for node, shard in zip(peers, shards, strict=True):
            if node is None:
                continue
            copies = Counter(zone_by_node.get(each) for each in shard)
            nodes = Counter(zone_by_node.values())
            # Among equal zones, follow the first node, so that the last shard has a choice too.
            first = zone_by_node.get(shard[0], ZONES[0])
            ranks = ((copies[z], nodes[z], (z - first) % len(ZONES), z) for z in ZONES)
            zone_by_node[node] = min(ranks)[-1]
    return zone_by_node


class Placement:
    """The zones of a simulation's hosts. It may change only until the first process starts.

    Args:
        round_trip_ns: What a round trip between two zones takes longer than one inside a zone.
        processes: The environment's live mapping from each process to its host.
    """

    def __init__(
        self,
        round_trip_ns: int,
        nodes: Sequence[str],
        client_hosts: Sequence[str],
        processes: Mapping[str, str],
    ) -> None:
        self.round_trip_ns = round_trip_ns
        self.hosts = place_shards([nodes])
        self._client_hosts = dict(zip(client_hosts, cycle(ZONES)))
        self._processes = processes

    def zone_of(self, name: str) -> int | None:
        """Return the zone of a process or host; None for a regional one, and for the harness."""
        return self._client_hosts.get(name) or self.hosts.get(self._processes.get(name, name))

    def members(self, zone: int) -> list[str]:
        """Return the processes of a zone, followed by its client hosts."""
        everyone = (*self._processes, *self._client_hosts)
        return [each for each in everyone if self.zone_of(each) == zone]

    def distance_ns(self, sender: str, receiver: str) -> int:
        """Return the one-way delay that the zones add to a link."""
        one, other = self.zone_of(sender), self.zone_of(receiver)
        return 0 if one is None or other is None or one == other else self.round_trip_ns // 2

    def describe(self) -> Zones:
        return Zones(
            round_trip_ns=self.round_trip_ns,
            hosts=dict(self.hosts),
            client_hosts=dict(self._client_hosts),
        )


@runtime_checkable
class CanHaveZones(Protocol):
    """An environment whose hosts may be in availability zones."""

    placement: Placement | None


def placement_of(env: Environment) -> Placement | None:
    """Return the zones of an environment, or None if it has none."""
    return env.placement if isinstance(env, CanHaveZones) else None


def spread_shards(env: Environment, shards: Iterable[Sequence[str]]) -> None:
    """Spread the nodes of each shard over the zones, if there are any."""
    if (placement := placement_of(env)) is not None:
        placement.hosts |= place_shards(list(shards))


def spread_hosts(env: Environment, usual: Mapping[str, str]) -> dict[str, str]:
    """Return a host for each of a group of processes, which take the zones in turn.

    A process shares the host of a node, or gets its own in a zone without nodes. Call this after
    `spread_shards`.

    Args:
        usual: The host of each process in a run without zones.
    """
    if (placement := placement_of(env)) is None:
        return dict(usual)
    hosts: dict[str, str] = {}
    for process, zone in zip(usual, cycle(ZONES)):
        taken = Counter(hosts.values())
        nodes = (node for node in env.nodes if placement.hosts[node] == zone)
        hosts[process] = min(nodes, key=taken.__getitem__, default=process)
        placement.hosts[hosts[process]] = zone
    return hosts
