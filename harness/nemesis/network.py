"""Faults that degrade the network links of one process without partitioning it."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any, ClassVar, Literal, get_args

from harness.db import Database
from harness.environments.pods import ManagesPods
from harness.environments.protocol import (
    CanBlackholeConnections,
    CanCutClients,
    CanDisconnect,
    CanDropPackets,
    CanMoveEndpoint,
    CanPartition,
    CanReorderPackets,
    Environment,
    SlowsClientsOnly,
)
from harness.nemesis import victims
from harness.nemesis.availability import ANY_LINKS, Requirement, environment_can, min_nodes
from harness.nemesis.definition import (
    ANY_NODE,
    ANY_PROCESS,
    CompletedFault,
    Definition,
    Injection,
    Parameter,
    integer,
    one_of,
    uniform,
    victim_fields,
)
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System
from harness.registry import Group, load

Way = Literal["both", "in", "out"]
Links = list[tuple[str, str]]  # directed pairs (from, to)
LINK_FAULT_TRAITS = Traits(layer=Layer.LINKS, disturbs=frozenset({"links"}))
WAY = Parameter(
    Way,
    "the affected traffic: `in` (to the victim), `out` (from the victim) or `both`",
    optional=True,
)
# Extends an injection of `half-open` to the connections of applications.
type _Extension = Callable[[System[Any, Any], Arguments, Injection], Awaitable[Injection]]
_FOR_APPLICATIONS = Group[_Extension]("harness.application_faults")


def links_of(system: System[Any, Any], process: str, way: Way = "both") -> Links:
    """Return the links between a process and all other processes and client hosts."""
    everyone = (*system.env.processes, *system.env.client_hosts)
    others = [n for n in everyone if n != process]
    pairs = [pair for other in others for pair in ((process, other), (other, process))]
    # `pair[way == "in"]` is the receiver for `in`, and the sender for `out`.
    return [pair for pair in pairs if way == "both" or pair[way == "in"] == process]


class LinkFault(Definition):
    """A fault that changes a setting of a process's links, such as latency, until healed.

    Attributes:
        level: The name of the parameter that holds the setting's value; None if the setting is only
            on or off.
        counter: The counter in `Network.stats` whose increase shows that the fault had an effect.
        default_way: The direction to record in the history if the arguments have no `way`.
    """

    traits = replace(LINK_FAULT_TRAITS, in_all=False)
    tags = frozenset({"lasting"})
    measures = ("node", "delayed_bytes")
    effective_if = "traffic on the affected links was delayed"
    level: ClassVar[str | None] = None
    counter: ClassVar[str] = "delayed"
    default_way: ClassVar[Way | None] = None

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    async def apply(self, system: System[Any, Any], links: Links, level: int) -> None:
        """Set the fault's setting on `links` to `level`. Level 0 restores the links."""
        raise NotImplementedError

    def limitation(self, system: System[Any, Any], node: str) -> str | None:
        """Describe which links the fault affects, or return None if it affects all of them.

        May raise `Skipped`.
        """
        return None

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Injection:
        node = victims.resolve(arguments["victim"], system)
        links = links_of(system, node, arguments.get("way", "both"))
        fields = {"way": self.default_way, **arguments}
        fields |= {"node": node, "only": self.limitation(system, node)}
        before = await self._read_link_counter(system, node)

        async def heal() -> Effect:
            count = await self._read_link_counter(system, node) - before
            await self.apply(system, links, 0)
            return Effect(count > 0, dict(zip(self.measures, (node, count), strict=True)))

        did = {name: fields[name] for name in self.records if fields.get(name) is not None}
        injection = Injection(did, heal)
        async with rolled_back_on_failure(injection):
            await self.apply(system, links, 1 if self.level is None else arguments[self.level])
        return injection

    async def _read_link_counter(self, system: System[Any, Any], node: str) -> int:
        stats = await system.network.stats()
        return sum(stats.get(link, {}).get(self.counter, 0) for link in links_of(system, node))


async def _update_traffic_shaping(system: System[Any, Any], links: Links, **changes: float) -> None:
    """Change some arguments of `Network.shape`, preserving the values that other faults set."""
    for source, sink in links:
        settings = system.shapes.setdefault((source, sink), {})
        settings |= changes
        await system.network.shape(source, sink, **settings)


def _why_only_clients(system: System[Any, Any]) -> str | None:
    """Return why traffic between nodes cannot be delayed or throttled, or None if it can."""
    if not system.cuts_nodes:
        return f"the {system.env.name} environment cannot affect traffic between nodes"
    network = system.network
    return network.why_not_nodes if isinstance(network, SlowsClientsOnly) else None


def _random_delay_ms(chance: DrawContext, system: System[Any, Any]) -> int:
    maximum = chance.scaled(100)
    return chance.rng.randint(min(10, maximum), maximum)


class SlowLinks(LinkFault):
    """Add latency and jitter to every network link of one process. If the environment cannot delay
    traffic between nodes, only client links are delayed, and the history records that."""

    name = "slow"
    tags = frozenset({"lasting", "only-delays"})
    traits = replace(LINK_FAULT_TRAITS, widens=True)
    requires = (ANY_LINKS,)
    parameters = {
        "delay_ms": Parameter(
            integer(1, 60_000),
            "the added latency; jitter is up to a quarter of this value (random: 10 to 100 ms)",
            _random_delay_ms,
        ),
        "victim": ANY_PROCESS,
        "way": WAY,
    }
    level = "delay_ms"
    records = ("node", "delay_ms", "way", "only")
    sentence, detail = "{links} were delayed by {delay_ms:duration}", "only {only}"
    by_hand = "Delay the node's packets by the stated time with `tc qdisc … netem delay`."

    def limitation(self, system: System[Any, Any], node: str) -> str | None:
        """Return a note for the history if only client links can be delayed, else None."""
        reason = _why_only_clients(system)
        if reason is not None and node not in system.env.nodes:
            raise Skipped(f"no client has a link to {node}, and {reason}")
        return None if reason is None else f"links of clients: {reason}"

    async def apply(self, system: System[Any, Any], links: Links, level: int) -> None:
        await _update_traffic_shaping(
            system, links, delay_s=level / 1000, jitter_s=level / 1000 / 4
        )


class Throttle(LinkFault):
    """Limit the bandwidth of each network link of one node, in one or both directions."""

    name = "throttle"
    requires = (ANY_LINKS,)
    parameters = {
        "victim": ANY_NODE,
        "kb_per_s": Parameter(
            integer(1, 10**7),
            "the bandwidth limit of each link in kB/s (random: 10 to 300)",
            one_of(10, 30, 100, 300),
        ),
        "way": replace(WAY, draw=one_of(*get_args(Way))),
    }
    level = "kb_per_s"
    default_way = "both"
    records = ("node", "kb_per_s", "way", "only")
    sentence = "{links} were throttled to {kb_per_s:g} kB/s"
    by_hand = "Limit the node's links to the stated rate with `tc qdisc … netem rate`."

    def limitation(self, system: System[Any, Any], node: str) -> str | None:
        """Return a note for the history if only client links can be throttled, else None."""
        reason = _why_only_clients(system)
        return None if reason is None else f"links of clients: {reason}"

    async def apply(self, system: System[Any, Any], links: Links, level: int) -> None:
        await _update_traffic_shaping(system, links, bytes_per_s=1000 * level)


class LossyLinks(LinkFault):
    """Drop some TCP segments on every link of one process, which causes retransmission delays."""

    name = "lossy"
    traits = LINK_FAULT_TRAITS
    requires = (environment_can(CanDropPackets, "inject packet loss"),)
    parameters = {
        "percent": Parameter(
            integer(1, 90),
            "the percentage of TCP segments to drop (random: 1 to 20)",
            lambda chance, system: chance.rng.randint(1, min(80, chance.scaled(20))),
        ),
        "victim": ANY_PROCESS,
        "way": WAY,
    }
    level = "percent"
    counter = "lost"
    records = ("node", "percent", "way")
    measures = ("node", "lost_segments")
    effective_if = "at least one TCP segment was dropped"
    sentence = "{links} lost {percent:g} % of their TCP segments"
    by_hand = "Drop the stated share of the node's packets with `tc qdisc … netem loss`."

    async def apply(
        self, system: System[CanDropPackets, Database], links: Links, level: int
    ) -> None:
        for source, sink in links:
            await system.env.lose(source, sink, level / 100)


class Garble(LinkFault):
    """Duplicate and reorder the network packets of one process, delaying them by up to 20 ms. TCP
    repairs the stream, and treats the disorder as congestion."""

    name = "garble"
    requires = (environment_can(CanReorderPackets, "duplicate or reorder packets"), min_nodes(2))
    parameters = {
        "percent": Parameter(
            integer(1, 90),
            "the percentage of packets to duplicate or reorder (random: 5 to 50)",
            uniform(5, 50),
        ),
        "victim": ANY_PROCESS,
        "way": WAY,
    }
    level = "percent"
    default_way = "both"
    records = ("node", "percent", "way")
    effective_if = "packets were duplicated or delayed"
    sentence = "{links} duplicated or reordered {percent:g} % of their packets"
    by_hand = "Duplicate and reorder the node's packets with `tc qdisc … netem`."

    async def apply(
        self, system: System[CanReorderPackets, Database], links: Links, level: int
    ) -> None:
        for source, sink in links:
            await system.env.garble(source, sink, level / 100)


def _check_can_block_connections(target: Database, env: Environment) -> str | None:
    network: object = None
    if isinstance(env, CanPartition):
        network = env.network
    elif isinstance(env, CanCutClients):
        network = env.client_network
    if isinstance(network, CanBlackholeConnections):
        return env.why_forbidden("partition") if isinstance(env, ManagesPods) else None
    return f"the {env.name} environment cannot block individual connections"


class HalfOpen(LinkFault):
    """Silently drop all traffic on a process's existing connections; new connections still work.
    Neither end notices when the other end closes, as when a firewall loses its connection state.
    An application's connections stay dead after healing, and its keepalive probes go unanswered."""

    name = "half-open"
    tags = LinkFault.tags | {"reconnects-at-once", "drops-silently"}
    requires = (
        ANY_LINKS,
        Requirement(
            "an environment that can block individual connections", _check_can_block_connections
        ),
    )
    parameters = {
        "victim": ANY_PROCESS,
        "after": Parameter(
            Literal["dead", "resume"],
            "whether an application's connections stay `dead` after healing (default) or `resume`",
            optional=True,
        ),
    }
    counter = "held_total"
    records = ("node", "only", "applications", "after", "keepalive")
    measures = ("node", "bytes_held")
    effective_if = "traffic or an application's connection was blocked"
    sentence, detail = "the connections of {node} became half-open", "{keepalive}"
    by_hand = (
        "Drop the packets of the node's established connections with a firewall, and allow new "
        "connections."
    )

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> Injection:
        blocked = await super().inject(system, arguments)
        if not isinstance(system.env, CanMoveEndpoint) or not system.env.admits:
            return blocked
        async with rolled_back_on_failure(blocked):
            extend: _Extension = load(_FOR_APPLICATIONS, "half-open")
            return await extend(system, arguments, blocked)

    def limitation(self, system: System[Any, Any], node: str) -> str | None:
        """Return a note for the history if only client links can be blocked, else None."""
        return None if system.cuts_nodes else "links of clients"

    async def apply(self, system: System[Any, Any], links: Links, level: int) -> None:
        network = system.network
        assert isinstance(network, CanBlackholeConnections)
        await network.silence(links, silent=level > 0)


class Reset(Definition):
    """Reset all connections of a node at once; reconnecting is allowed. This affects client
    connections and, if the environment supports it, connections to other processes."""

    name = "reset"
    tags = frozenset({"momentary", "reconnects-at-once"})
    traits = LINK_FAULT_TRAITS
    requires = (ANY_LINKS,)
    parameters = {"victim": ANY_NODE}
    records = ("node", "only")
    measures = ("node", "connections")
    effective_if = "connections were reset"
    sentence, detail = "the connections of {node} were reset", "only {only}"
    by_hand = "Reset the node's connections with `ss --kill`."

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    async def inject(self, system: System[Any, Any], arguments: Arguments) -> CompletedFault:
        node = victims.resolve(arguments["victim"], system)
        found = {pair: await system.network.reset(*pair) for pair in links_of(system, node)}
        count = sum(found.values())
        did = {"node": node}
        if not any(n for pair, n in found.items() if not {*pair} & {*system.env.client_hosts}):
            did["only"] = "links of clients"
        return CompletedFault(did, Effect(count > 0, {"node": node, "connections": count}))


class Disconnect(Definition):
    """Disconnect a node from the network entirely, as if its cable were pulled. The node has no
    address during the fault, and all its connections break, including the harness's control
    connection."""

    name = "disconnect"
    traits = replace(LINK_FAULT_TRAITS, layer=Layer.PROCESSES, in_all=False)
    tags = frozenset({"lasting", "stops-or-blocks"})
    requires = (environment_can(CanDisconnect, "disconnect a node from its network"),)
    parameters = {"victim": ANY_PROCESS}
    records = ("node", "was_primary")
    measures = ("node",)
    effective_if = "the container had no network"
    sentence = "{victim} was disconnected from the network"
    by_hand = "Disconnect the node's container or machine from its network."

    def destroys_data(self, arguments: Arguments) -> str | None:
        return None

    async def inject(
        self, system: System[CanDisconnect, Database], arguments: Arguments
    ) -> Injection:
        node = victims.resolve(arguments["victim"], system)

        async def heal() -> Effect:
            effective = not await system.env.connected(node)
            await system.env.reconnect(node)
            system.paused.discard(node)
            return Effect(effective, {"node": node})

        disconnected = Injection(victim_fields(system, node), heal)
        async with rolled_back_on_failure(disconnected):
            # Other faults must treat a disconnected node like a paused one: running, but
            # unreachable.
            system.paused.add(node)
            await system.env.disconnect(node)
        return disconnected
