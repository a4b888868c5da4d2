"""Reviews the replicas and Sentinels of a Compose file, each with its own settings.

The run gives every node the primary's settings, and has its own number of nodes. These findings
name what differs, and what would keep the user's deployment from failing over.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.wording.sentences import format_count, join_with_and
from targets.replicated.config import review, review_replaced
from targets.replicated.config.base import Config
from targets.replicated.config.directives import is_optional, is_placeholder, shown_name
from targets.replicated.config.review_replaced import LOOPBACK, is_host_name, proven
from targets.replicated.config.sentinel import SentinelConfig
from targets.replicated.config.server import ServerConfig

if TYPE_CHECKING:
    from targets.replicated.config.compose.deployment import Deployment
    from targets.replicated.config.compose.member import Member

_DEFAULTS: Final = {
    "appendonly": "no",
    "appendfsync": "everysec",
    "cluster-node-timeout": "15000",
    "replica-read-only": "yes",
}
_IRRELEVANT: Final = ("loglevel", "always-show-logo", "tcp-backlog", "replica-priority")
_MAX_NAMED_SETTINGS: Final = 6
# A failover needs the votes of a majority of the primaries, so three shards with a replica each.
_MIN_SHARDS: Final = 3
_MIN_CLUSTER_NODES: Final = 2 * _MIN_SHARDS


def review_topology(
    servers: ServerConfig, deployment: Deployment, sentinels: SentinelConfig | None, nodes: int
) -> Iterator[ConfigFinding]:
    """Name the run's topology if it differs, and report one that cannot fail over."""
    replicas, monitors = _count(deployment.replicas), _count(deployment.sentinels)
    tested = _describe(nodes - 1, sentinels.options["sentinels"] if sentinels else 0)
    own = _describe(replicas, monitors)
    if (servers.value("cluster-enabled") or "").lower() == "yes":
        members = [deployment.primary, *deployment.other_primaries]
        tested, own = format_count(nodes, "node"), format_count(_count(members), "node")
        yield from _cluster_without_replicas(servers, deployment)
    if tested != own:
        text = f"the run has {tested}, but the file has {own}{deployment.inactive}"
        text += "" if deployment.is_complete else ", and servers whose roles it does not show"
        yield ConfigFinding(kind=Kind.TOPOLOGY, origin=servers.origin, text=text)
    if sentinels is not None:
        yield from _monitored_by_name(deployment, sentinels)
    if sentinels is None or not monitors or not deployment.is_complete:
        return
    monitor = sentinels.directives.get("sentinel monitor")
    if monitor is not None and int(monitor.arguments[-1]) > monitors:
        yield ConfigFinding(
            kind=Kind.TOPOLOGY,
            origin=monitor.origin,
            text=f"the quorum is {monitor.shown(monitor.arguments[-1], 'number')}, but "
            f"{servers.path} has only "
            f"{format_count(monitors, 'Sentinel')}{deployment.inactive}, so your deployment cannot "
            "fail over",
            effect=Effect.NO_FAILOVER,
        )
    if not replicas:
        text = f"the file has Sentinels but no replica{deployment.inactive}"
        text += ", so your deployment cannot fail over"
        yield ConfigFinding(
            kind=Kind.TOPOLOGY, origin=servers.origin, text=text, effect=Effect.NO_FAILOVER
        )


def _cluster_without_replicas(
    servers: ServerConfig, deployment: Deployment
) -> Iterator[ConfigFinding]:
    members = [deployment.primary, *deployment.other_primaries]
    # A script may enable the cluster mode, and so may the settings that could not be read.
    started = [each for each in members if each.service.program]
    nodes = _count(m for m in started if m.is_cluster_node or m.error or m.service.has_script)
    shows_all = any(each.is_cluster_node for each in members) and not deployment.has_includes
    only = f"the file has only {nodes}{deployment.inactive}"
    if unknown := [each.service.name for each in members if each not in started]:
        only += f", not counting {join_with_and(unknown)}, in which the harness finds no server"
    replicas = deployment.creation.replicas
    if deployment.creation.is_cut:
        reason = "Compose cuts off the command that creates the cluster at an unquoted operator"
    elif replicas == 0:
        reason = "the file's commands create a cluster without replicas"
    elif shows_all and nodes < _MIN_CLUSTER_NODES:
        reason = f"three shards with a replica each need {_MIN_CLUSTER_NODES} nodes, but {only}"
    elif shows_all and replicas and nodes < _MIN_SHARDS * (1 + replicas):
        reason = f"redis-cli needs more nodes for this --cluster-replicas, but {only}"
    else:
        return
    yield ConfigFinding(
        kind=Kind.TOPOLOGY,
        origin=servers.origin,
        text=f"{reason}; a shard without a replica cannot fail over",
        effect=Effect.NO_FAILOVER,
    )


def _monitored_by_name(deployment: Deployment, tested: SentinelConfig) -> Iterator[ConfigFinding]:
    """Yield one remark if Sentinels depend on a name that exists only while a container runs."""
    servers = [deployment.primary, *deployment.replicas]
    names = {name for each in servers for name in each.service.host_names if is_host_name(name)}
    lines = [tested.directives.get("sentinel monitor")]
    lines += [each.upstream for each in deployment.sentinels]
    for line in filter(None, lines):
        if names.intersection(line.arguments[2:3]):
            yield ConfigFinding(
                kind=Kind.TOPOLOGY,
                origin=line.origin,
                text="a Sentinel monitors a container by name, and the run uses addresses; the "
                "name stops resolving when the container stops, and a slow name lookup can keep "
                "Sentinels in TILT mode, without a failover; monitor a fixed `ipv4_address`",
            )
            return


def _count(members: Iterable[Member]) -> int:
    return sum(each.service.count for each in members)


def _describe(replicas: int, sentinels: int) -> str:
    counts = (replicas, "replica"), (sentinels, "Sentinel")
    return " and ".join(format_count(n, noun) if n else f"no {noun}" for n, noun in counts)


def review_replicas(
    servers: ServerConfig,
    deployment: Deployment,
    sentinels: SentinelConfig | None,
    never_promoted: Mapping[str, str],
) -> Iterator[ConfigFinding]:
    """Yield the findings about the replicas, and about the primary as a future replica."""
    by_replica = []
    for member in deployment.replicas:
        try:
            replica = servers.of_member(member)
        except UsageError as e:
            by_replica.append([_unreadable(member, e, Kind.UNREAD_PART, Effect.REPAIR)])
            continue
        by_replica.append([*_replica_findings(replica, servers, sentinels, never_promoted)])
        if deployment.sentinels and (problem := review.replication_problem(replica, servers)):
            yield ConfigFinding(
                kind=Kind.REPLICATION_LOGIN,
                origin=servers.origin,
                text=f"{problem}, so the old primary cannot rejoin after a failover",
                effect=Effect.REPAIR,
            )
    yield from _unless_one_works(by_replica)
    if deployment.primary.is_cluster_node:
        yield from _other_cluster_nodes(servers, deployment, never_promoted)


def _other_cluster_nodes(
    servers: ServerConfig, deployment: Deployment, never_promoted: Mapping[str, str]
) -> Iterator[ConfigFinding]:
    """Compare the other nodes with the tested node. Any of them may become a replica."""
    members = [
        each
        for each in deployment.other_primaries
        if each.is_cluster_node or (each.error and each.service.program)
    ]
    by_node = []
    for member in members:
        try:
            by_node.append([*_own_settings(servers.of_member(member), servers, never_promoted)])
        except UsageError as e:
            by_node.append([_unreadable(member, e, Kind.UNREAD_PART, Effect.REPAIR)])
    needed = _MIN_CLUSTER_NODES - deployment.primary.service.count
    yield from _unless_one_works(by_node, [each.service.count for each in members], needed)


def _replica_findings(
    replica: ServerConfig,
    primary: ServerConfig,
    sentinels: SentinelConfig | None,
    never_promoted: Mapping[str, str],
) -> Iterator[ConfigFinding]:
    effect = proven(replica, Effect.NO_FAILOVER)
    yield from replica.member.findings if replica.member else ()
    yield from _upstream(replica, primary)
    yield from review_replaced.review_start(replica, Effect.NO_FAILOVER)
    yield from review_replaced.review_disk(replica)
    yield from review_replaced.review_reachability(replica, has_peers=sentinels is not None)
    yield from review.renamed_commands(replica, sentinels)
    if problem := review.replication_problem(primary, replica):
        yield ConfigFinding(
            kind=Kind.REPLICATION_LOGIN,
            origin=replica.origin,
            text=f"{problem}, so it cannot replicate; the harness supplies the login",
            effect=proven(primary, effect),
        )
    if sentinels is not None and sentinels.path is not None:
        yield from review.sentinel_login(replica, sentinels)
    yield from _own_settings(replica, primary, never_promoted)


def _own_settings(
    replica: ServerConfig, primary: ServerConfig, never_promoted: Mapping[str, str]
) -> Iterator[ConfigFinding]:
    effect = proven(replica, Effect.NO_FAILOVER)
    for name, value in never_promoted.items():
        if (line := replica.with_value(name)) and line.arguments == (value,):
            text = f"with `{name} {value}`, {replica.label} is never promoted, unlike the run's"
            yield ConfigFinding(
                kind=Kind.NEVER_PROMOTED, origin=line.origin, text=text, effect=effect
            )
    if names := _differing_settings(primary, replica):
        is_weaker = _durability(replica) < _durability(primary)
        yield ConfigFinding(
            kind=Kind.ROLE_SETTINGS,
            origin=replica.origin,
            text=f"the run's replicas have the primary's settings, but {replica.label} differs in "
            f"{names}",
            effect=Effect.UNDECIDED if is_weaker else Effect.REPAIR,
        )


def _durability(server: ServerConfig) -> int:
    """Return a number that is larger if the append-only file is synced sooner; 0 without one."""
    if (server.value("appendonly") or "").lower() != "yes":
        return 0
    return {"no": 1, "always": 3}.get((server.value("appendfsync") or "").lower(), 2)


def review_sentinels(
    servers: ServerConfig, deployment: Deployment, tested: SentinelConfig
) -> Iterator[ConfigFinding]:
    """Yield the findings about the file's Sentinels, of which `tested` is one, or none."""
    by_sentinel = []
    ids: dict[str, str] = {}  # the service that first has each id
    for member in deployment.sentinels:
        try:
            own = SentinelConfig(servers.path, tested.options, {}, member)
        except UsageError as e:
            by_sentinel.append([_unreadable(member, e, Kind.UNREAD_SENTINEL, Effect.UNDECIDED)])
            continue
        found = [
            replace(each, kind=Kind.UNREAD_SENTINEL) if each.kind == Kind.UNREAD_PART else each
            for each in member.findings
        ]
        found += _upstream(own, servers)
        found += review_replaced.review_start(own, Effect.NO_FAILOVER)
        found += review_replaced.review_sentinel(own)
        found += review_replaced.review_reachability(
            own, has_peers=_count(deployment.sentinels) > 1
        )
        found += review.sentinel_login(servers, own)
        line = own.directives.get("sentinel myid")
        if line and (first := ids.setdefault(line.arguments[-1], own.label)) != own.label:
            text = f"{own.label} has the `myid` of {first}, so they count as one Sentinel"
            shared = ConfigFinding(kind=Kind.TOPOLOGY, origin=line.origin, text=text)
            found.append(replace(shared, effect=proven(own, Effect.NO_FAILOVER)))
        if names := _differing_settings(tested, own):
            text = f"{own.label} differs from the run's Sentinels in {names}"
            found.append(ConfigFinding(kind=Kind.ROLE_SETTINGS, origin=own.origin, text=text))
        by_sentinel.append(found)
    monitor = tested.directives.get("sentinel monitor")
    counts = [member.service.count for member in deployment.sentinels]
    yield from _unless_one_works(by_sentinel, counts, int(monitor.arguments[-1]) if monitor else 1)


def _unless_one_works(
    by_service: Sequence[Sequence[ConfigFinding]], counts: Sequence[int] = (), needed: int = 1
) -> Iterator[ConfigFinding]:
    """Yield the services' findings. None prevents a failover if `needed` containers still work."""
    working = sum(
        count
        for findings, count in zip(by_service, counts or [1] * len(by_service), strict=True)
        if all(each.effect != Effect.NO_FAILOVER for each in findings)
    )
    for findings in by_service:
        yield from review.without_proof(findings) if working >= needed else findings


def _unreadable(member: Member, error: UsageError, kind: Kind, effect: Effect) -> ConfigFinding:
    reason = str(error).partition("; ")[0].removeprefix(f"{member.service.origin}: ")
    text = f"the harness cannot read the service {member.service.name} ({reason}); {member.advice}"
    return ConfigFinding(kind=kind, origin=member.service.origin, text=text, effect=effect)


def _upstream(follower: Config, primary: ServerConfig) -> Iterator[ConfigFinding]:
    """Yield a finding if a replica or Sentinel has another address than the primary's."""
    if follower.member is None or primary.member is None:
        return
    line, address = follower.member.upstream, follower.member.upstream_address
    if line is None or len(address) != 2 or any(map(is_placeholder, address)):
        return
    host, port = address
    ports = [primary.with_value(name) for name in ("port", "tls-port")]
    served = [each.arguments[0] for each in ports if each] + ["6379"] * (ports[0] is None)
    own, other = follower.member.service, primary.member.service
    effect, text = proven(follower, Effect.NO_FAILOVER), ""
    if host in other.host_names:
        if port not in served and not any(map(is_placeholder, served)):
            effect = proven(primary, effect)
            text = f"names a port on which {primary.label} does not listen"
        elif own.has_own_network and other.has_own_network and not own.networks & other.networks:
            text = f"shares no network with {primary.label}"
    elif own.has_own_network and LOOPBACK.fullmatch(host):
        host = line.shown(host, "address")
        text = f"connects to {host}, where it finds only its own container, and not {primary.label}"
    elif own.has_own_network:
        effect = Effect.REMARK
        text = f"names a host that the harness assumes to be {primary.label}"
    if text:
        yield ConfigFinding(
            kind=Kind.TOPOLOGY, origin=line.origin, text=f"{follower.label} {text}", effect=effect
        )


def _differing_settings(tested: Config, other: Config) -> str:
    def values(config: Config) -> dict[str, str]:
        return _DEFAULTS | {name: each.value.lower() for name, each in config.settings.items()}

    ours, theirs = values(tested), values(other)
    lines = tested.directives | other.directives
    names = [
        shown_name(lines[name]) if name in lines else name
        for name in sorted(ours.keys() | theirs.keys())
        if ours.get(name) != theirs.get(name) and name not in (*_IRRELEVANT, "sentinels")
        if not is_optional(name)
    ]
    if more := names[_MAX_NAMED_SETTINGS:]:
        names[_MAX_NAMED_SETTINGS:] = [format_count(len(more), "other setting")]
    return join_with_and(names) if names else ""
