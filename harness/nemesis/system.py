"""The system that faults act on, with the state of the active faults."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Generic, Protocol, TypeVar

from harness.db import Database, Reconfigurable
from harness.environments.protocol import CanCutClients, CanPartition, Environment, Grudge, Network
from harness.nemesis.grudges import blocked_links, join

E_co = TypeVar("E_co", bound=Environment, covariant=True)
T_co = TypeVar("T_co", bound=Database, covariant=True)


class DamageState(Protocol):
    """The part of `damaged_node.DamagedNode` that the last phases of a run use."""

    is_excluded: bool

    @property
    def is_damaged(self) -> bool: ...
    @property
    def was_ever_damaged(self) -> bool: ...
    def was_damaged_at(self, time: int) -> bool: ...
    async def has_stopped(self) -> bool: ...
    async def repair(self) -> str: ...
    def exclude(self) -> bool: ...


@dataclass
class System(Generic[E_co, T_co]):  # noqa: UP046 (mypy infers no covariance for a dataclass)
    """What a fault acts on: the database, its environment, and the state of the active faults.

    The type parameters are the kinds of environment and database that the fault requires.

    Attributes:
        beyond_tolerance: Also inject faults that exceed the database's fault tolerance.
        any_node: Clients use every node, and not only the primaries.
        grudges: The active grudges, by the number that `hold` returned.
        down: The processes that faults have killed.
        paused: The processes that faults have paused or disconnected.
        wiped: The transaction log's replicas that lost their data and have not been readmitted.
        borrowed: Settings and shards that a fault will restore. No other fault may change them.
        keys: The keys that clients have used so far.
        knows_keys: The workload names the keys of its operations. Otherwise `keys` stays empty.
        failing: The processes whose disks are failing.
        moved: The nodes whose first address is dead.
        departing: The members whose removal has begun, and that have not rejoined. They are also
            in `down`, and only the fault that removed them may start them.
        successors: The nodes that were chosen in planned failovers. Redis' FAILOVER connects the
            old primary directly to its successor, until the harness repoints it.
        shapes: For each link, the arguments of `Network.shape` that faults have set.
        damaged: The nodes on which file faults have acted.
        concurrency: The number of clients, if it is known.
        filler_prefix: The prefix of the keys that a fault may add temporarily; None if the run's
            clients or checks would notice such keys.
        injections: The number of injections that have begun, except those that were skipped.
        after_healing: The rest of earlier healings, which the nemesis calls once after the next.
    """

    env: E_co
    target: T_co
    beyond_tolerance: bool = False
    grudges: dict[int, Grudge] = field(default_factory=dict)
    down: set[str] = field(default_factory=set)
    paused: set[str] = field(default_factory=set)
    wiped: set[str] = field(default_factory=set)
    borrowed: set[str] = field(default_factory=set)
    keys: dict[str, None] = field(default_factory=dict)
    failing: set[str] = field(default_factory=set)
    shapes: dict[tuple[str, str], dict[str, float]] = field(default_factory=dict)
    moved: set[str] = field(default_factory=set)
    any_node: bool = False
    departing: set[str] = field(default_factory=set)
    successors: set[str] = field(default_factory=set)
    damaged: dict[str, DamageState] = field(default_factory=dict)
    concurrency: int | None = None
    filler_prefix: str | None = None
    injections: int = 0
    knows_keys: bool = False
    after_healing: list[Callable[[], Awaitable[None]]] = field(default_factory=list)

    @property
    def helpers(self) -> list[str]:
        """The auxiliary processes of the target: those that are not nodes."""
        return [p for p in self.env.processes if p not in self.env.nodes]

    @property
    def is_consensus_group(self) -> bool:
        """Whether the nodes are expected to lose nothing when a majority of them stops."""
        target = self.target
        return len(self.env.nodes) >= 3 and (
            target.features.consistency in ("linearizable", "strict-serializable")
            or (isinstance(target, Reconfigurable) and not target.why_unsupported(Reconfigurable))
        )

    @property
    def network(self) -> Network:
        """The network that faults can disturb: all links if possible, otherwise only client
        links."""
        env = self.env
        if isinstance(env, CanPartition):
            return env.network
        assert isinstance(env, CanCutClients), (
            "the fault needs an environment that can partition the network"
        )
        return env.client_network

    @property
    def cuts_nodes(self) -> bool:
        """Whether the environment can block links between nodes, and not only client links."""
        return isinstance(self.env, CanPartition)

    @property
    def azs(self) -> list[str]:
        """The replicas of the target's transaction log, one for each availability zone."""
        return list(self.target.features.azs)

    @property
    def hosts(self) -> list[str]:
        return list(dict.fromkeys(self.env.processes.values()))

    @property
    def used_client_hosts(self) -> list[str]:
        """The client hosts that are certain to have a client.

        Clients are assigned to the hosts in order. If they use every node, that order holds only
        for the first client of each node.
        """
        hosts = list(self.env.client_hosts[: self.concurrency])
        return hosts[: len(self.env.nodes)] if self.any_node else hosts

    @property
    def up(self) -> list[str]:
        """The nodes that no fault has killed or paused."""
        return [n for n in self.env.nodes if n not in self.down | self.paused]

    def ms_since(self, began_ns: int) -> int:
        return round((self.env.now() - began_ns) / 1e6)

    def on(self, host: str) -> list[str]:
        """Return the processes that run on a host."""
        return [p for p, h in self.env.processes.items() if h == host]

    def tolerated(self, more: Iterable[str], grudge: Grudge | None = None) -> bool:
        """Return whether the target tolerates the active faults plus the loss of further processes.

        Args:
            more: The further processes.
            grudge: The partitions to assume, instead of the union of the active grudges.
        """
        if self.beyond_tolerance:
            return True
        unavailable = self.down | self.paused | self.wiped | self.failing | set(more)
        return self.target.tolerates(
            unavailable, blocked_links(self.grudge() if grudge is None else grudge)
        )

    def grudge(self) -> Grudge:
        """Return the union of the active grudges."""
        return join(self.grudges.values())

    def hold(self, grudge: Grudge) -> int:
        """Register an active grudge, without applying it. Return its key in `grudges`."""
        number = max(self.grudges, default=0) + 1
        self.grudges[number] = grudge
        return number
