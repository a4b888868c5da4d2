"""Identifies Redis, Valkey and Sentinel servers in containers that are already running.

Names and images of containers are unreliable, so each container is queried: a reply to INFO shows a
server, and whether it is a Sentinel. If Sentinels monitor some of the nodes, the other nodes are
ignored, because they belong to another database, such as a cache in the same project.

The module implements `harness.environments.plugins.Discovery`.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any, Literal

import redis
import redis.exceptions as rx
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.environments.docker.containers import (
    addresses_of,
    candidate_ports,
    names_of,
    networks_of,
    started_at,
)
from harness.environments.docker.engine import has_local_gateway, remote_engine_error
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
from harness.redis.client.tls import tls_arguments

SENTINEL_PORT = 26379
PROBE_TIMEOUT_S = 2.0
# redis-py raises ValueError for a malformed MOVED.
_NO_REPLY_ERRORS = (rx.RedisError, OSError, ValueError)
# How long after its start a container's server may take to respond, allowing for a busy machine.
STARTUP_TIMEOUT_S = 25
# Do not poll more often: polling takes CPU time from the servers that are starting.
POLL_INTERVAL_S = 0.5
Kind = Literal["node", "sentinel", "refusing"]  # "refusing" means a server that rejects the login.
_ANNOUNCE_QUERIES = (
    ("CLUSTER", "NODES"),
    ("CONFIG", "GET", "replica-announce-ip"),
    ("SENTINEL", "CONFIG", "GET", "announce-ip"),
)


def find(
    containers: Sequence[Any], port: int | None, credentials: Credentials
) -> DiscoveredContainers:
    """Sort running containers into nodes, Sentinels and others.

    Raises `UsageError` if none is a node.
    """
    # Probe in parallel, because an unreachable container takes seconds to time out.
    with ThreadPoolExecutor() as pool:
        kinds = list(pool.map(lambda c: _identify_container(c, port, credentials), containers))
    refusing = [c for c, (kind, _) in zip(containers, kinds, strict=True) if kind == "refusing"]
    others = [c for c, (kind, _) in zip(containers, kinds, strict=True) if kind is None]
    nodes, sentinels = (
        [
            Server(c, server_port)
            for c, (kind, server_port) in zip(containers, kinds, strict=True)
            if kind == wanted
        ]
        for wanted in ("node", "sentinel")
    )
    _check_logins(refusing, nodes, credentials)
    if not nodes:
        problem = (
            f"none of the containers {', '.join(c.name for c in containers)} responds as a Redis "
            "server"
        )
        if not has_local_gateway(s["Gateway"] for c in containers for s in networks_of(c).values()):
            raise remote_engine_error(problem)
        default_ports = f"{PORT} or an exposed port"
        raise UsageError(f"{problem} on port {port or default_ports}; set the port with --port")
    monitored = _monitored_nodes(nodes, sentinels, credentials)
    for container in refusing:  # the target records a blind spot if a Sentinel is missing
        echo(
            f"ignoring container {container.name}, which rejects the login; if it is a Sentinel, "
            f"{SENTINEL_LOGIN_ADVICE}",
            err=True,
        )
    ignored = [
        each.container for each in (nodes if monitored else sentinels) if each not in monitored
    ]
    others += [*refusing, *ignored]
    monitors = {f"sentinel{i}": each for i, each in enumerate(sentinels, 1)} if monitored else {}
    return DiscoveredContainers(monitored or nodes, monitors, others)


def _identify_container(
    container: Any, port: int | None, credentials: Credentials
) -> tuple[Kind | None, int]:
    """Return the kind of server in a container, and its port."""
    ports = [port] if port is not None else candidate_ports(container)
    addresses = [(at, p) for at in addresses_of(container) for p in (*ports, SENTINEL_PORT)]
    try:
        return _find_responding_server(
            addresses, credentials, deadline=started_at(container) + STARTUP_TIMEOUT_S
        )
    except rx.AuthenticationError:
        return "refusing", 0


def _check_logins(
    refusing: Sequence[Any], nodes: Sequence[Server], credentials: Credentials
) -> None:
    """Raise `UsageError` if a container that rejects the login is a node."""
    if refusing and not nodes:
        raise UsageError(
            f"{', '.join(c.name for c in refusing)}: authentication failed; pass --user and "
            "--password"
        )
    # Such a container may be a Sentinel or an unrelated server, which is not an error.
    for container in refusing:
        if _is_replication_peer(container, nodes, credentials):
            raise UsageError(
                f"{container.name} rejects the credentials that {nodes[0].container.name} accepts; "
                "use credentials that all nodes accept"
            )


def _monitored_nodes(
    nodes: Sequence[Server], sentinels: Sequence[Server], credentials: Credentials
) -> list[Server]:
    """Return the nodes that the Sentinels monitor, and report the ignored containers.

    Raises `UsageError` if the nodes belong to several primaries.
    """
    primaries = {
        n: hosts for each in sentinels for n, hosts in _monitored_primaries(each, credentials)
    }
    nodes_by_primary = {
        name: [node for node in nodes if hosts.intersection(names_of(node.container))]
        for name, hosts in primaries.items()
    }
    nodes_by_primary = {name: members for name, members in nodes_by_primary.items() if members}
    if len(nodes_by_primary) > 1:
        raise UsageError(
            f"the Sentinels monitor several primaries ({', '.join(nodes_by_primary)}); use "
            f"{SELECTION_FLAG} to select the containers of one primary and its replicas"
        )
    monitored = next(iter(nodes_by_primary.values()), [])
    candidates = nodes if monitored else sentinels
    why = "which no Sentinel monitors" if monitored else "a Sentinel that monitors other servers"
    for each in candidates:
        if each not in monitored:
            echo(f"ignoring container {each.container.name}, {why}", err=True)
    return monitored


def _monitored_primaries(
    sentinel: Server, credentials: Credentials
) -> Iterator[tuple[str, set[str]]]:
    """Yield the name of each primary that a Sentinel monitors, with the hosts of its nodes.

    Yields nothing if the Sentinel does not respond.
    """
    for address in addresses_of(sentinel.container):
        for login in _logins_to_try(credentials):
            with (
                contextlib.suppress(*_NO_REPLY_ERRORS),
                _create_client((address, sentinel.port), login) as client,
            ):
                for name, primary in client.sentinel_masters().items():
                    replicas = client.sentinel_slaves(name)
                    yield name, {str(each["ip"]) for each in (primary, *replicas)}
                return


def _is_replication_peer(container: Any, found: Sequence[Server], credentials: Credentials) -> bool:
    """Return whether a container is the primary or a replica of one of the nodes found.

    Polls, because a replica that has just started may not be connected to its primary yet.
    """
    deadline = started_at(container) + STARTUP_TIMEOUT_S
    while True:
        peers = {name for server in found for name in _replication_peers(*server, credentials)}
        if peers.intersection(names_of(container)):
            return True
        if time.clock_gettime(time.CLOCK_REALTIME) > deadline:
            return False
        time.sleep(0.1)


def _replication_peers(container: Any, port: int, credentials: Credentials) -> list[str]:
    """Return a replica's primary, or a primary's replicas, by name or address.

    Uses INFO, because ROLE omits replicas that are still in their initial sync.
    """
    for address in addresses_of(container):
        with contextlib.suppress(*_NO_REPLY_ERRORS):
            with _create_client((address, port), credentials) as client:
                info = client.info("replication")
            replicas = [str(info[f"slave{i}"]["ip"]) for i in range(info["connected_slaves"])]
            return [str(info["master_host"])] if info["role"] == "slave" else replicas
    return []


def _find_responding_server(
    addresses: Sequence[Address], credentials: Credentials, *, deadline: float
) -> tuple[Kind | None, int]:
    """Return the kind and port of the first server that responds.

    Polls until the Unix time `deadline`, because the server may be starting. Raises
    `AuthenticationError`.
    """
    while addresses:
        for address in addresses:
            kind = _identify_server(address, credentials)
            if kind is not None:
                return kind, address[1]
        if time.clock_gettime(time.CLOCK_REALTIME) > deadline:
            break
        time.sleep(POLL_INTERVAL_S)
    return None, 0


def _logins_to_try(credentials: Credentials) -> list[Credentials]:
    """Return the logins for a server that may be a Sentinel, beginning with that of the nodes."""
    logins = (credentials, *credentials.sentinel_logins())
    return [*dict.fromkeys(e if e.password else replace(e, username=None) for e in logins)]


def _identify_server(address: Address, credentials: Credentials) -> Kind | None:
    """Return the kind of server at an address, or None if it is neither Redis nor Valkey.

    Raises `AuthenticationError` if the server rejects the login.
    """
    refused = rx.AuthenticationError()
    for login in _logins_to_try(credentials):
        client = _create_client(address, login)
        try:
            info = client.info("server")  # Valkey reports the mode as `server_mode`
            modes = info.get("redis_mode"), info.get("server_mode")
            return "sentinel" if "sentinel" in modes else "node"
        except rx.AuthenticationError as e:
            refused = e
        # An error such as NOPERM also identifies Redis.
        except (rx.ResponseError, rx.BusyLoadingError):
            return "node"
        except _NO_REPLY_ERRORS:
            return None
        finally:
            client.close()
    raise refused


def _create_client(address: Address, login: Credentials) -> redis.Redis:
    return redis.Redis(
        *address, username=login.username, password=login.password, decode_responses=True,
        ssl=login.tls, **tls_arguments(login),
        socket_timeout=PROBE_TIMEOUT_S, socket_connect_timeout=PROBE_TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
    )  # fmt: skip


def announced_hosts(address: Address, credentials: Credentials) -> list[str]:
    """Return the hosts that a server or Sentinel announces; none if it cannot be queried."""
    for login in dict.fromkeys((credentials, *credentials.sentinel_logins())):
        try:
            nodes, *settings = _query_announced_addresses(address, login)
        except (redis.RedisError, OSError):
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
    elif login.tls:
        where |= {"ssl": True, **tls_arguments(login)}
    where["username"], where["password"] = login.encoded()
    with redis.Redis(
        **where, protocol=2, driver_info=NO_DRIVER_INFO, decode_responses=True,
        encoding_errors="replace", socket_timeout=PROBE_TIMEOUT_S,
        socket_connect_timeout=PROBE_TIMEOUT_S, retry=Retry(NoBackoff(), 0),
    ) as client:  # fmt: skip
        client.response_callbacks.clear()
        pipeline = client.pipeline(transaction=False)
        for query in _ANNOUNCE_QUERIES:
            pipeline.execute_command(*query)
        return list(pipeline.execute(raise_on_error=False))


def _parse_own_hosts(nodes: str) -> list[str]:
    """Return the address and host name from a node's own line of CLUSTER NODES.

    The line begins with `id ip:port@bus,hostname flags`.
    """
    for fields in map(str.split, nodes.splitlines()):
        if len(fields) > 2 and "myself" in fields[2].split(","):
            address, _, bus = fields[1].partition("@")
            return [address.rpartition(":")[0], *bus.split(",")[1:2]]
    return []
