"""Identifies Redis, Valkey and Sentinel servers among the members of a running deployment.

Names and images are unreliable, so each member is queried: a reply to INFO shows a server and its
mode. If some nodes form a cluster or have Sentinels, the other nodes are ignored, because they
belong to another database, such as a cache in the same project.

The module implements `harness.environments.plugins.MemberDiscovery`.
"""

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Literal, NamedTuple

import redis
import redis.exceptions as rx
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.environments.docker.containers import as_member
from harness.environments.members import (
    PROBE_TIMEOUT_S,
    Identified,
    Listener,
    Member,
    NoServers,
    format_members,
    probe_all,
)
from harness.environments.plugins import SELECTION_FLAG, DiscoveredContainers, Server
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.addresses import PORT, is_socket
from harness.inputs.credentials import (
    SENTINEL_LOGIN_ADVICE,
    Credentials,
)
from harness.printing import echo
from harness.redis.client.connection import NO_DRIVER_INFO
from harness.redis.client.tls import enable_tls
from harness.redis.cluster_nodes import own_member, parse_cluster_nodes

PROTOCOL = "redis"
SENTINEL_PORT = 26379
# redis-py raises ValueError for a malformed MOVED.
_NO_REPLY_ERRORS = (rx.RedisError, OSError, ValueError)
Kind = Literal["node", "cluster", "sentinel", "refusing"]  # "refusing" rejects the login
_ANNOUNCE_QUERIES = (
    ("CLUSTER", "NODES"),
    ("CONFIG", "GET", "replica-announce-ip"),
    ("SENTINEL", "CONFIG", "GET", "announce-ip"),
)


class _Server(NamedTuple):
    """A server that replied at `route`, when queried with `login`."""

    member: Member
    port: int
    kind: Kind
    route: Address
    login: Credentials
    run_id: str = ""


def identify(members: Sequence[Member], port: int | None, credentials: Credentials) -> Identified:
    """Find the nodes and their Sentinels. Raises `UsageError` if no member has a node."""
    found = probe_all(members, lambda member: _servers_in(member, port, credentials))
    standalone, clustered, sentinels, refusing = (
        [server for servers in found for server in servers if server.kind == kind]
        for kind in ("node", "cluster", "sentinel", "refusing")
    )
    nodes = [*clustered, *standalone]
    _check_logins([each.member for each in refusing], nodes)
    if not nodes:
        raise NoServers(
            f"none of {format_members(members)} responds as a Redis server on port "
            f"{port or f'{PORT} or an exposed port'}; set the port with --port"
        )
    # The target records a blind spot if a Sentinel is missing.
    _report_ignored(
        refusing, f"which rejects the login; if it is a Sentinel, {SENTINEL_LOGIN_ADVICE}"
    )
    monitored, monitors = _monitored_group(nodes, sentinels)
    chosen = monitored or clustered or nodes
    why = "which no Sentinel monitors" if monitored else "which is not a cluster node"
    _report_ignored([each for each in nodes if each not in chosen], why)
    unrelated = [each for each in sentinels if each not in monitors]
    _report_ignored(unrelated, "a Sentinel that monitors other servers")
    return Identified(
        [Listener(each.member, each.port) for each in chosen],
        {f"sentinel{i}": Listener(each.member, each.port) for i, each in enumerate(monitors, 1)},
    )


def find(
    containers: Sequence[Any], port: int | None, credentials: Credentials
) -> DiscoveredContainers:
    """Like `identify`, for callers that use this entry point as a `plugins.Discovery`."""
    found = identify([*map(as_member, containers)], port, credentials)
    nodes = [Server(each.member.native, each.port) for each in found.nodes]
    monitors = {name: Server(m.member.native, m.port) for name, m in found.monitors.items()}
    used = [each.container for each in (*nodes, *monitors.values())]
    return DiscoveredContainers(nodes, monitors, [c for c in containers if c not in used])


def _report_ignored(servers: Sequence[_Server], why: str) -> None:
    for server in servers:
        echo(f"ignoring {server.member}, {why} (port {server.port})", err=True)


def _servers_in(member: Member, port: int | None, credentials: Credentials) -> list[_Server]:
    """Return a member's first node, first Sentinel, and first server that rejects the login."""
    node_ports = [*member.ports, PORT, SENTINEL_PORT] if port is None else [port]
    found: dict[Kind, _Server] = {}
    for number in dict.fromkeys((*node_ports, *member.ports, SENTINEL_PORT)):
        replies = (_probe(member, number, at, credentials) for at in member.routes_to(number))
        server = next(filter(None, replies), None)
        if server is None:
            continue
        if server.kind in ("sentinel", "refusing"):
            found.setdefault(server.kind, server)
        elif number in node_ports:
            found.setdefault("node", server)
        if "node" in found and ("sentinel" in found or found["node"].kind == "cluster"):
            break
    return list(found.values())


def _check_logins(refusing: Sequence[Member], nodes: Sequence[_Server]) -> None:
    """Raise `UsageError` if a server that rejects the login is a node."""
    if refusing and not nodes:
        raise UsageError(
            f"{', '.join(each.name for each in refusing)}: authentication failed; pass --user and "
            "--password"
        )

    def is_peer(member: Member) -> bool:
        return any(member.known_as.intersection(_replication_peers(node)) for node in nodes)

    # Such a server may be a Sentinel or unrelated, which is not an error. Poll, because a replica
    # that has just started may not be connected to its primary yet.
    for member in refusing:
        if all(node.member != member for node in nodes) and member.poll(is_peer):
            raise UsageError(
                f"{member.name} rejects the credentials that {nodes[0].member.name} accepts; "
                "use credentials that all nodes accept"
            )


def _monitored_group(
    nodes: Sequence[_Server], sentinels: Sequence[_Server]
) -> tuple[list[_Server], list[_Server]]:
    """Return the monitored nodes and their Sentinels. Raises `UsageError` for several groups.

    The name of the primary defines a group, so that Sentinels which disagree are all tested.
    """
    reports = [dict(_monitored_primaries(each)) for each in sentinels]
    groups = {}
    for name in dict.fromkeys(name for report in reports for name in report):
        listed = {each for report in reports for each in report.get(name, ())}
        if group := [node for node in nodes if listed & _identifiers(node)]:
            groups[name] = group
    if len(groups) > 1:
        raise UsageError(
            f"the Sentinels monitor several primaries ({', '.join(groups)}); use "
            f"{SELECTION_FLAG} to select the {nodes[0].member.kind}s of one primary and its "
            "replicas"
        )
    if not groups:
        return [], []
    name, group = groups.popitem()
    monitors = [s for s, seen in zip(sentinels, reports, strict=True) if name in seen or not seen]
    # Sentinels take up to 10 s to list a new replica, and never list a second primary.
    hosts = {host for each in (*group, *monitors) for host in each.member.known_as}
    return [n for n in nodes if hosts & {n.member.name, *_replication_peers(n)}], monitors


def _identifiers(node: _Server) -> set[str]:
    """Return a node's hosts, and its run id, which also identifies it under an unknown alias."""
    return {*node.member.known_as, node.run_id} - {""}


def _monitored_primaries(sentinel: _Server) -> Iterator[tuple[str, set[str]]]:
    """Yield the name of each primary that a Sentinel monitors, with its nodes' hosts and run ids.

    Yields nothing if the Sentinel does not respond.
    """
    with (
        contextlib.suppress(*_NO_REPLY_ERRORS),
        _create_client(sentinel.route, sentinel.login) as client,
    ):
        for name, primary in client.sentinel_masters().items():
            servers = primary, *client.sentinel_slaves(name)
            yield name, {str(each[field]) for each in servers for field in ("ip", "runid")}


def _replication_peers(node: _Server) -> list[str]:
    """Return a replica's primary, or a primary's replicas, by name or address.

    Uses INFO, because ROLE omits replicas that are still in their initial sync.
    """
    with contextlib.suppress(KeyError, *_NO_REPLY_ERRORS):
        with _create_client(node.route, node.login) as client:
            info = client.info("replication")
        replicas = [str(info[f"slave{i}"]["ip"]) for i in range(info["connected_slaves"])]
        return [str(info["master_host"])] if info["role"] == "slave" else replicas
    return []


def _logins_to_try(credentials: Credentials) -> list[Credentials]:
    """Return the logins for a server that may be a Sentinel, beginning with that of the nodes."""
    logins = (credentials, *credentials.sentinel_logins())
    return [*dict.fromkeys(e if e.password else replace(e, username=None) for e in logins)]


def _probe(member: Member, port: int, route: Address, credentials: Credentials) -> _Server | None:
    """Return the server on a member's port, or None if it does not speak Redis' protocol."""
    logins = _logins_to_try(credentials)
    if any(login.password for login in logins) and not _speaks_resp(route, credentials):
        return None
    for login in logins:
        try:
            with _create_client(route, login) as client:
                info = client.info("server")
        except rx.AuthenticationError:
            continue
        except rx.ResponseError, rx.BusyLoadingError:
            info = {}  # an error such as NOPERM also identifies Redis
        except _NO_REPLY_ERRORS:
            return None
        mode: Any = info.get("server_mode") or info.get("redis_mode")  # Valkey renamed the field
        kind: Kind = mode if mode in ("sentinel", "cluster") else "node"
        return _Server(member, port, kind, route, login, str(info.get("run_id", "")))
    return _Server(member, port, "refusing", route, credentials)


def _speaks_resp(route: Address, credentials: Credentials) -> bool:
    """Query a port without the password, which a sidecar or an application might log."""
    try:
        with _create_client(route, replace(credentials, username=None, password=None)) as client:
            client.ping()
    except rx.AuthenticationError, rx.ResponseError, rx.BusyLoadingError:
        return True
    except _NO_REPLY_ERRORS:
        return False
    return True


def _create_client(address: Address, login: Credentials) -> redis.Redis:
    client = redis.Redis(
        *address,
        username=login.username,
        password=login.current_password,
        protocol=2,
        decode_responses=True,
        socket_timeout=PROBE_TIMEOUT_S,
        socket_connect_timeout=PROBE_TIMEOUT_S,
        retry=Retry(NoBackoff(), 1, (rx.TimeoutError,)),  # a port-forward may be slow to open
    )
    if login.tls:
        enable_tls(client, login)
    return client


def announced_hosts(address: Address, credentials: Credentials) -> list[str]:
    """Return the hosts that a server or Sentinel announces; none if it cannot be queried."""
    for login in dict.fromkeys((credentials, *credentials.sentinel_logins())):
        try:
            nodes, *settings = _query_announced_addresses(address, login)
        except redis.RedisError, OSError:
            continue
        hosts = _parse_own_hosts(nodes) if isinstance(nodes, str) else []
        hosts += [each[1] for each in settings if isinstance(each, list) and len(each) == 2]
        return [host for host in hosts if host and isinstance(host, str)]
    return []


def _query_announced_addresses(address: Address, login: Credentials) -> list[Any]:
    """Return the replies to `_ANNOUNCE_QUERIES`, with an exception for each refused query."""
    where: dict[str, Any] = {"host": address[0], "port": address[1]}
    if is_socket(address):
        where = {"unix_socket_path": address[0]}
    where["username"], where["password"] = login.encoded()
    with redis.Redis(
        **where,
        protocol=2,
        driver_info=NO_DRIVER_INFO,
        decode_responses=True,
        encoding_errors="replace",
        socket_timeout=PROBE_TIMEOUT_S,
        socket_connect_timeout=PROBE_TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
    ) as client:
        if login.tls and not is_socket(address):
            enable_tls(client, login)
        client.response_callbacks.clear()
        pipeline = client.pipeline(transaction=False)
        for query in _ANNOUNCE_QUERIES:
            pipeline.execute_command(*query)
        return list(pipeline.execute(raise_on_error=False))


def _parse_own_hosts(nodes: str) -> list[str]:
    """Return the address and host name from a node's own line of CLUSTER NODES."""
    with contextlib.suppress(ValueError):
        own = (own_member(parse_cluster_nodes(nodes, by_name=each)) for each in (False, True))
        return list(dict.fromkeys(member.address[0] for member in own))
    return []
