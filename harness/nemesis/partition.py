"""Network partitions: cut links hold their bytes while connections stay open.

A grudge is drawn among roles (`primary`; `replica 1`, the first of the other nodes) and names of
hosts, processes of the log and client hosts. Roles are resolved when it is injected, and a host is
cut off with all processes on it.

Many random grudges would test nothing: two replicas of Redis do not talk to each other, and a log
whose AZs are all apart only waits. So grudges are drawn until one cuts a link in use and leaves
what the target tolerates, whichever node is the primary by then. What a cut did is measured by the
bytes that it held.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, ClassVar, Literal, TypedDict

from msgspec import Meta

from harness.db import HasBus, Target
from harness.environments.nodes import BUS
from harness.environments.protocol import CanAnnounce, Environment, Grudge
from harness.errors import UsageError
from harness.history.sentences import counted
from harness.nemesis import grudges, victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    NoPrimary,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.slow import CUTS, LINKS
from harness.nemesis.system import System
from harness.nemesis.wipe import LOG
from harness.topology import Shard, Topology

TRIES = 50  # attempts to draw a grudge that cuts a link in use and is tolerated by the target
Draw = Callable[[list[str], System[Any, Any], random.Random], Grudge]


def _one_way(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    primary, *others = hosts
    if rng.random() < 0.5:
        return grudges.one_way([primary], others)
    return grudges.one_way(others, [primary])


def _clients(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    clients = list(system.env.client_hosts)
    some = rng.sample(clients, rng.randint(1, max(1, len(clients) - 1)))
    return grudges.split(some, hosts[:1])


def _az(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    az = rng.choice(system.azs)
    return grudges.split([az], [p for p in system.env.processes if p != az])


def _azs(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    az = rng.choice(system.azs)
    return grudges.split([az], [other for other in system.azs if other != az])


def _replicas(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    followed = {
        primary: [h for h in hosts if re.fullmatch(rf"replica \d+{primary[len('primary') :]}", h)]
        for primary in hosts
        if primary.startswith("primary")
    }
    able = [primary for primary, replicas in followed.items() if replicas]
    return grudges.split([primary := rng.choice(able)], followed[primary]) if able else {}


def _primaries(hosts: list[str], system: System[Any, Any], rng: random.Random) -> Grudge:
    primaries = [host for host in hosts if host.startswith("primary")]
    some = rng.sample(primaries, rng.randint(1, max(1, (len(primaries) - 1) // 2)))
    return grudges.split(some, [host for host in hosts if host not in some])


# By kind: the least number of hosts, and the function that draws a grudge among them.
KINDS: Mapping[str, tuple[int, Draw]] = {
    "one": (2, lambda hosts, system, rng: grudges.one_host(hosts, rng.choice(hosts))),
    "primary": (2, lambda hosts, system, rng: grudges.one_host(hosts, hosts[0])),
    "halves": (2, lambda hosts, system, rng: grudges.halves(hosts, rng)),
    "minority": (2, lambda hosts, system, rng: grudges.minority(hosts, rng)),
    "ring": (4, lambda hosts, system, rng: grudges.majorities_ring(hosts, rng)),
    "bridge": (3, lambda hosts, system, rng: grudges.bridge(hosts, rng)),
    "one-way": (2, _one_way),
    "client": (1, _clients),
}
LOG_KINDS: Mapping[str, Draw] = {
    "log": lambda hosts, system, rng: grudges.split(hosts[:1], system.azs),
    "acks": lambda hosts, system, rng: grudges.one_way(system.azs, hosts[:1]),
    "az": _az,
    "azs": _azs,
}
WITHIN_A_HOST = frozenset(LOG_KINDS)  # kinds that cut single processes, not hosts
CLUSTER_KINDS: Mapping[str, Draw] = {
    "replicas": _replicas,
    "primaries": _primaries,
    "bus": lambda hosts, system, rng: grudges.one_host(hosts, hosts[0]),
}
DRAWS = {**{kind: draw for kind, (_, draw) in KINDS.items()}, **LOG_KINDS, **CLUSTER_KINDS}
CLUSTER = (HasBus, "is not a Redis Cluster")
BUS_ALONE = (CanAnnounce, "cannot block the cluster bus separately from other traffic")
DRAWN = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}))
NAMED = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}), in_all=False)


def check_grudge(grudge: dict[str, list[str]], system: System[Any, Any]) -> None:
    """Raise `UsageError` for names that are neither a host, a process nor a role of a node."""
    shards = system.target.topology().shards
    roles = [role for shard in shards for role in _names(shard, of_several=len(shards) > 1)]
    known = (*roles, *system.hosts, *system.env.processes, *system.env.client_hosts)
    for sink, sources in grudge.items():
        for name in (sink, *sources):
            if name not in known:
                raise UsageError(
                    f"unknown host or role {name!r}; choose from: {', '.join(dict.fromkeys(known))}"
                )


class Grudges(TypedDict):
    """Arguments of a partition. `kind`: those of `LOG_KINDS` have a grudge among processes, the
    others among hosts. `grudge`: {name: names whose packets it drops}, on the cluster bus alone if
    the kind is `bus`."""

    kind: Literal[
        "one", "primary", "halves", "minority", "ring", "bridge", "one-way", "client", "log",
        "acks", "az", "azs", "replicas", "primaries", "bus",
    ]  # fmt: skip
    grudge: Annotated[dict[str, list[str]], Meta(extra={"check": check_grudge})]


class Partition:
    """Partition the network in a shape that is chosen at random."""

    name = "partition"
    traits = DRAWN
    takes = Grudges
    kind: ClassVar[str | None] = None

    def available(self, target: Target, env: Environment) -> str | None:
        kind = self.kind or ""
        if kind == "bus" and (reason := lacking(target, env, environment=BUS_ALONE)):
            return reason
        if kind == "primaries" and len(target.topology().shards) < 3 and isinstance(target, HasBus):
            return (
                "isolating a minority of primaries needs at least three shards; pass --option "
                "shards=3"
            )
        return lacking(
            target, env, environment=LINKS if kind in ("", "client") else CUTS,
            capability=LOG if kind in LOG_KINDS else CLUSTER if kind in CLUSTER_KINDS else None,
            nodes=KINDS[kind][0] if kind in KINDS else 2 if kind in CLUSTER_KINDS else 1,
        )  # fmt: skip

    def draw(self, chance: DrawContext, system: System[Environment, Target]) -> Arguments:
        """Draw a grudge that cuts a link in use, and that the target tolerates, whichever node is
        the primary when it is injected. Raises `UsageError` if there is none."""
        kinds = [self.kind] if self.kind is not None else _kinds(chance, system)
        topology = system.target.topology()
        hosts = _roles(system, victims.draw_shard(chance.rng, topology)[0])
        for _ in range(TRIES):
            kind = chance.rng.choice(kinds)
            grudge = DRAWS[kind](hosts, system, chance.rng)
            assumed = [topology.with_primary(node) for node in system.env.nodes]
            if all(_fits(system, kind, grudge, each, chance) for each in assumed):
                return {"kind": kind, "grudge": grudges.as_json(grudge)}
        raise UsageError(
            f"--nemesis {self.name}: with {counted(len(system.env.nodes), 'node')}, this partition "
            "would either block no link that is in use, or block more links than the target is "
            "designed to tolerate; use more nodes or another fault"
        )

    async def inject(self, system: System[Environment, Target], arguments: Arguments) -> Cut:
        topology, kind = system.target.topology(), arguments["kind"]
        grudge = _resolved(system, kind, grudges.from_json(arguments["grudge"]), topology)
        if not grudges.flows(grudge) & _used(system, topology):
            raise Skipped("the partition would not block any link that is in use")
        cut = await prepared(system, grudge, {"kind": kind, "primaries": topology.primaries})
        async with rolled_back_on_failure(cut):
            await system.network.apply(system.grudge())
        return cut


async def prepared(
    system: System[Any, Any], grudge: Grudge, did: dict[str, Any], lost: Sequence[str] = ()
) -> Cut:
    """Return a cut that is active from the next time on that the system's grudge is applied. `did`:
    what else to tell of it; `lost`: processes that are to be lost with it. Raises `Skipped`."""
    if not system.tolerated(lost, grudges.join([*system.grudges.values(), grudge])):
        raise Skipped(
            "together with the active faults, it would exceed the target's fault tolerance"
        )
    before = await system.network.stats()
    did = {**did, "grudge": grudges.as_json(grudge)}
    return Cut(system, system.hold(grudge), grudge, before, did)


class Cut:
    def __init__(
        self,
        system: System[Environment, Target],
        number: int,
        grudge: Grudge,
        before: dict[tuple[str, str], dict[str, int]],
        did: dict[str, Any],
    ) -> None:
        self.did = did
        self._system = system
        self._number = number
        self._flows = grudges.flows(grudge)
        self._before = before
        self._is_healed = False

    async def heal(self) -> Effect:
        """Heal the partition; the effect is the number of bytes held on the links that it cut."""
        network = self._system.network
        try:
            after = await network.stats()
        finally:
            if not self._is_healed:  # at a second attempt its number may be another cut's
                self._system.grudges.pop(self._number, None)
            self._is_healed = True
            await network.apply(self._system.grudge())
        held = {
            pair: after[pair]["held_total"] - self._before.get(pair, {}).get("held_total", 0)
            for pair in sorted(self._flows)
            if pair in after
        }
        total = sum(held.values())
        by_link = {f"{a}>{b}": n for (a, b), n in held.items() if n > 0}
        return Effect(total > 0, {"bytes_held": total, "by_link": by_link})


def _roles(system: System[Any, Any], first: Shard) -> list[str]:
    """Return the hosts: nodes by role, the primary of `first` first, others by name."""
    shards = system.target.topology().shards
    roles: list[str] = []
    for shard in sorted(shards, key=lambda shard: shard.name != first.name):
        roles += _names(shard, of_several=len(shards) > 1)
    return [*roles, *(host for host in system.hosts if host not in system.env.nodes)]


def _names(shard: Shard, *, of_several: bool) -> list[str]:
    """Return the roles in a shard, the primary first."""
    suffix = f" of {shard.name}" if of_several else ""
    replicas = (f"replica {i}{suffix}" for i in range(1, len(shard.nodes)))
    return [f"primary{suffix}", *replicas]


def _kinds(chance: DrawContext, system: System[Any, Any]) -> list[str]:
    """Return the kinds that can cut a link here; between servers, if the primary moves."""
    if not system.cuts_nodes:
        return ["client"]
    count = len(system.hosts)
    separate = chance.primary_moves and count > 1
    kinds = [k for k, (least, _) in KINDS.items()
             if least <= count and not (separate and k == "client")]  # fmt: skip
    if isinstance(system.target, HasBus):
        least = {"bus": isinstance(system.env, CanAnnounce),
                 "primaries": len(system.target.topology().shards) > 2}  # fmt: skip
        kinds += [kind for kind in CLUSTER_KINDS if least.get(kind, True)]
    return [*kinds, *LOG_KINDS] if system.azs else kinds


def _used(system: System[Any, Any], topology: Topology) -> set[tuple[str, str]]:
    """Return the links in use."""
    bus = system.target.bus_links() if isinstance(system.target, HasBus) else set()
    return bus | set(system.target.links(topology))


def _resolved(system: System[Any, Any], kind: str, grudge: Grudge, topology: Topology) -> Grudge:
    """Resolve a grudge to processes. Raises `Skipped` if a primary that it names is not known."""
    names: dict[str, str] = {}
    mentioned = {*grudge, *(source for sources in grudge.values() for source in sources)}
    for shard in topology.shards:
        roles = _names(shard, of_several=len(topology.shards) > 1)
        if shard.primary is not None:
            names |= zip(roles, [shard.primary, *shard.replicas], strict=True)
        elif mentioned & set(roles):
            raise NoPrimary
    named = {
        names.get(sink, sink): frozenset(names.get(source, source) for source in sources)
        for sink, sources in grudge.items()
    }
    if kind == "bus":
        return {sink + BUS: frozenset(s + BUS for s in sources) for sink, sources in named.items()}
    return named if kind in WITHIN_A_HOST else grudges.expand(named, system.env.processes)


def _fits(
    system: System[Any, Any], kind: str, grudge: Grudge, topology: Topology, chance: DrawContext
) -> bool:
    """Return whether a grudge cuts a link in use, and the target tolerates it, with a topology.
    If the primary moves, its replication stream to some replica must be cut."""
    found = _resolved(system, kind, grudge, topology)
    cut = grudges.flows(found)
    if chance.primary_moves and kind not in ("client", "bus") and not system.azs:
        streams = ((s.primary, replica) for s in topology.shards for replica in s.replicas)
        if not any(stream in cut for stream in streams):
            return False
    elif not cut & _used(system, topology):
        return False
    return system.tolerated((), found)


class PartitionOne(Partition):
    """Partition one node from all other nodes."""

    name = "partition-one"
    kind = "one"
    traits = NAMED


class PartitionPrimary(Partition):
    """Partition the primary from all other nodes."""

    name = "partition-primary"
    kind = "primary"
    traits = NAMED


class PartitionHalves(Partition):
    """Partition the nodes into two halves."""

    name = "partition-halves"
    kind = "halves"
    traits = NAMED


class PartitionMinority(Partition):
    """Partition a minority of the nodes from the majority."""

    name = "partition-minority"
    kind = "minority"
    traits = NAMED


class PartitionRing(Partition):
    """Partition the nodes so that each node reaches a majority, but no two reach the same
    majority."""

    name = "partition-ring"
    kind = "ring"
    traits = NAMED


class PartitionBridge(Partition):
    """Split the nodes into two groups, with one bridge node that can reach both."""

    name = "partition-bridge"
    kind = "bridge"
    traits = NAMED


class PartitionOneWay(Partition):
    """Block traffic between the primary and the other nodes in one direction only."""

    name = "partition-one-way"
    kind = "one-way"
    traits = NAMED


class PartitionClient(Partition):
    """Partition some client hosts from the primary."""

    name = "partition-client"
    kind = "client"
    traits = NAMED


class PartitionReplicas(Partition):
    """Partition the primary of a cluster shard from its replicas, but not from other shards."""

    name = "partition-replicas"
    kind = "replicas"
    traits = NAMED


class PartitionPrimaries(Partition):
    """Partition a minority of a cluster's primaries from all other nodes."""

    name = "partition-primaries"
    kind = "primaries"
    traits = NAMED


class PartitionBus(Partition):
    """Block only the cluster bus of a primary; clients and its replicas can still reach it."""

    name = "partition-bus"
    kind = "bus"
    traits = NAMED


class PartitionLog(Partition):
    """Partition the primary from the transaction log, leaving its other links intact."""

    name = "partition-log"
    kind = "log"
    traits = NAMED


class PartitionAcks(Partition):
    """Block traffic from the transaction log to the primary, but not in the other direction."""

    name = "partition-acks"
    kind = "acks"
    traits = NAMED


class PartitionAzs(Partition):
    """Partition one transaction log replica from the other log replicas, but not from the nodes."""

    name = "partition-azs"
    kind = "azs"
    traits = NAMED


class PartitionAz(Partition):
    """Isolate one replica of the transaction log (an availability zone) from all other
    processes."""

    name = "partition-az"
    kind = "az"
    traits = NAMED
