"""Which of the containers that somebody has running are nodes, which are Sentinels, and how to
reach them.

Containers are asked, as names and images tell nothing: whoever answers INFO is a server of Redis or
Valkey, and says whether it is a Sentinel. Where Sentinels watch some of the nodes the others are
left out: a cache beside them is another database.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple

import redis
import redis.exceptions as rx
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.environments.docker.engine import elsewhere, ends_here
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.printing import echo

PORT, SENTINEL_PORT = 6379, 26379
PROBE_S = 2.0
_NO_REPLY = (rx.RedisError, OSError, ValueError)  # redis-py raises ValueError for a malformed MOVED
START_S = 25  # what a container may need before its server answers, on a busy machine
AGAIN_S = 0.5  # asking all of them costs time that their servers need to start
COMPOSE_PROJECT = "com.docker.compose.project"
COMPOSE_SERVICE = "com.docker.compose.service"
Kind = Literal["node", "sentinel", "refusing"]  # the login


class Server(NamedTuple):
    """A container in which a server answers, and its port."""

    container: Any
    port: int


class Found(NamedTuple):
    """The containers of a project. `others`: those that are none of the target's, as far as it is
    known."""

    nodes: Sequence[Server]
    sentinels: Sequence[Server]
    others: Sequence[Any]


def find(client: Any, labels: Sequence[str], port: int | None, credentials: Credentials) -> Found:
    """Return what runs in the labelled containers. Raises `UsageError` if no node does."""
    what = " ".join(labels)
    containers = client.containers.list(filters={"label": list(labels)}, ignore_removed=True)
    if not containers:
        raise UsageError(f"no running container has the label {what}; see `docker ps --all`")
    containers.sort(key=lambda c: c.name)
    with ThreadPoolExecutor() as pool:  # whoever is out of reach takes seconds
        asked = list(pool.map(lambda c: _kind_within(c, port, credentials), containers))
    refusing = [c for c, (kind, _) in zip(containers, asked, strict=True) if kind == "refusing"]
    others = [c for c, (kind, _) in zip(containers, asked, strict=True) if kind is None]
    nodes, sentinels = (
        [Server(c, its) for c, (kind, its) in zip(containers, asked, strict=True) if kind == wanted]
        for wanted in ("node", "sentinel")
    )
    _refuse_strangers(refusing, nodes, credentials)
    if not nodes:
        none = (
            f"none of the containers {', '.join(c.name for c in containers)} responds as a Redis "
            "server"
        )
        if not ends_here(s["Gateway"] for c in containers for s in _networks(c).values()):
            raise elsewhere(none)
        usual = f"{PORT} or an exposed port"
        raise UsageError(f"{none} on port {port or usual}; set the port with --port")
    watched = _watched(nodes, sentinels, credentials)
    if not watched and any(_heeds_sentinels(node, credentials) for node in nodes):
        echo(
            "the nodes are monitored by Sentinels that are outside the selected containers or that "
            "reject the login, so a failover may happen without the harness; use credentials that "
            "all Sentinels accept, or a --label that includes them",
            err=True,
        )
    left = [each.container for each in (nodes if watched else sentinels) if each not in watched]
    for node in watched or nodes:
        refuse_removed(node.container)
    others += [*refusing, *left]
    return Found(watched or nodes, sentinels if watched else (), others)


def _kind_within(
    container: Any, port: int | None, credentials: Credentials
) -> tuple[Kind | None, int]:
    """Return what answers in a container, and its port."""
    ports = [port] if port is not None else candidates(container)
    ends = [(at, p) for at in _addresses(container) for p in (*ports, SENTINEL_PORT)]
    try:
        return _answering(ends, credentials, by=_started(container) + START_S)
    except rx.AuthenticationError:
        return "refusing", 0


def _refuse_strangers(
    refusing: Sequence[Any], nodes: Sequence[Server], credentials: Credentials
) -> None:
    """Raise `UsageError` if a container that refuses the login is a node."""
    if refusing and not nodes:
        raise UsageError(
            f"{', '.join(c.name for c in refusing)}: authentication failed; pass --user and "
            "--password"
        )
    for container in refusing:  # else it is a Sentinel, or a server of somebody else's
        if _replicates(container, nodes, credentials):
            raise UsageError(
                f"{container.name} rejects the credentials that {nodes[0].container.name} accepts; "
                "use credentials that all nodes accept"
            )


def refuse_removed(container: Any) -> None:
    """Raise `UsageError` for a container that does not outlast its process."""
    if container.attrs["HostConfig"].get("AutoRemove"):
        raise UsageError(
            f"container {container.name} was started with --rm, so killing it would delete it and "
            "its data; start it without --rm"
        )


def _watched(
    nodes: Sequence[Server], sentinels: Sequence[Server], credentials: Credentials
) -> list[Server]:
    """Return the nodes that the Sentinels watch; tell of others. Raises `UsageError` if they belong
    to several primaries."""
    primaries = {n: hosts for each in sentinels for n, hosts in _told(each, credentials)}
    ours = {
        name: [node for node in nodes if hosts.intersection(names_of(node.container))]
        for name, hosts in primaries.items()
    }
    ours = {name: its for name, its in ours.items() if its}
    if len(ours) > 1:
        raise UsageError(
            f"the Sentinels monitor several primaries ({', '.join(ours)}); use --label to select "
            "the containers of one primary and its replicas"
        )
    watched = next(iter(ours.values()), [])
    told = nodes if watched else sentinels
    why = "which no Sentinel monitors" if watched else "a Sentinel that monitors other servers"
    for each in told:
        if each not in watched:
            echo(f"ignoring container {each.container.name}, {why}", err=True)
    return watched


def _heeds_sentinels(node: Server, credentials: Credentials) -> bool:
    """Return whether Sentinels listen at a node, as they do at all that they watch."""
    for address in _addresses(node.container):
        with (
            contextlib.suppress(*_NO_REPLY),
            _client((address, node.port), credentials) as client,
        ):
            return any(number for _, number in client.pubsub_numsub("__sentinel__:hello"))
    return False


def _told(sentinel: Server, credentials: Credentials) -> Iterator[tuple[str, set[str]]]:
    """Yield the names of the primaries that a Sentinel watches, each with the hosts of its servers;
    nothing if it does not answer."""
    for address in _addresses(sentinel.container):
        for login in _logins(credentials):
            with (
                contextlib.suppress(*_NO_REPLY),
                _client((address, sentinel.port), login) as client,
            ):
                for name, its in client.sentinel_masters().items():
                    replicas = client.sentinel_slaves(name)
                    yield name, {str(each["ip"]) for each in (its, *replicas)}
                return


def _networks(container: Any) -> Mapping[str, Any]:
    """Return the settings of a container's connections by the name of the network."""
    networks: Mapping[str, Any] = container.attrs["NetworkSettings"]["Networks"]
    return networks


def _addresses(container: Any) -> list[str]:
    return [s["IPAddress"] for s in _networks(container).values() if s["IPAddress"]]


def names_of(container: Any) -> Collection[str]:
    """Return all by which others may know a container: names and addresses."""
    aliases = [alias for s in _networks(container).values() for alias in s["Aliases"] or ()]
    return [container.name, service_of(container), *aliases, *_addresses(container)]


def _replicates(container: Any, found: Sequence[Server], credentials: Credentials) -> bool:
    """Return whether a container replicates with one of the data nodes that were found. One that
    has only just been started may not have connected to its primary."""
    by = _started(container) + START_S
    while True:
        others = {name for end in found for name in _replicating_with(*end, credentials)}
        if others.intersection(names_of(container)):
            return True
        if time.clock_gettime(time.CLOCK_REALTIME) > by:
            return False
        time.sleep(0.1)


def _replicating_with(container: Any, port: int, credentials: Credentials) -> list[str]:
    """Return the primary and the replicas of a data node, by name or address. ROLE would leave out
    replicas that are still being given the data."""
    for address in _addresses(container):
        with contextlib.suppress(*_NO_REPLY):
            with _client((address, port), credentials) as client:
                info = client.info("replication")
            replicas = [str(info[f"slave{i}"]["ip"]) for i in range(info["connected_slaves"])]
            return [str(info["master_host"])] if info["role"] == "slave" else replicas
    return []


def service_of(container: Any) -> str:
    """Return the name of a container's service in its compose file, else its own."""
    return str(container.labels.get(COMPOSE_SERVICE, container.name))


def common_network(containers: Sequence[Any]) -> str:
    """Return the first network on which all of these have an address. Raises `UsageError`."""
    first, *others = map(_networks, containers)
    for name, settings in first.items():
        if settings["IPAddress"] and all(other.get(name, {}).get("IPAddress") for other in others):
            return str(name)
    raise UsageError(
        f"the containers {', '.join(c.name for c in containers)} have no common Docker network on "
        "which each has an IP address"
    )


def candidates(container: Any) -> list[int]:
    """Return the ports on which a container may serve: what its command names, what it exposes, and
    the usual one."""
    command = [*(container.attrs["Args"] or [])]
    named = [
        int(word.rpartition(":")[2])
        for option, word in itertools.pairwise(command)
        if option in ("--port", "--tls-port", "--listen") and word.rpartition(":")[2].isdecimal()
    ]
    exposed = container.attrs["Config"].get("ExposedPorts") or {}
    tcp = [int(port.partition("/")[0]) for port in exposed if port.endswith("/tcp")]
    return list(dict.fromkeys([*named, *tcp, PORT]))


def _started(container: Any) -> float:
    """Return when a container was started last, in seconds since 1970."""
    text = str(container.attrs["State"]["StartedAt"])  # with nanoseconds, of UTC
    return datetime.fromisoformat(text[:19]).replace(tzinfo=UTC).timestamp()


def _answering(
    ends: Sequence[Address], credentials: Credentials, *, by: float
) -> tuple[Kind | None, int]:
    """Return what answers, if anything does, and on which port. One that has only just been started
    is asked again until that time, in seconds since 1970. Raises `AuthenticationError`."""
    while ends:
        for end in ends:
            kind = _kind_of(end, credentials)
            if kind is not None:
                return kind, end[1]
        if time.clock_gettime(time.CLOCK_REALTIME) > by:
            break
        time.sleep(AGAIN_S)
    return None, 0


def _logins(credentials: Credentials) -> Iterator[Credentials]:
    """Yield the logins to try: a Sentinel may want none."""
    yield credentials if credentials.password else replace(credentials, username=None)
    if credentials.password:
        yield replace(credentials, username=None, password=None)


def _kind_of(address: Address, credentials: Credentials) -> Kind | None:
    """Return what answers at an address, if it is Redis or Valkey. Raises `AuthenticationError` for
    one that refuses the login."""
    refused = rx.AuthenticationError()
    for login in _logins(credentials):
        client = _client(address, login)
        try:
            info = client.info("server")  # Valkey has its own name for the mode
            modes = info.get("redis_mode"), info.get("server_mode")
            return "sentinel" if "sentinel" in modes else "node"
        except rx.AuthenticationError as e:
            refused = e
        except (rx.ResponseError, rx.BusyLoadingError):  # as NOPERM: it is Redis
            return "node"
        except _NO_REPLY:
            return None
        finally:
            client.close()
    raise refused


def _client(address: Address, login: Credentials) -> redis.Redis:
    return redis.Redis(
        *address, username=login.username, password=login.password, decode_responses=True,
        ssl=login.tls, **login.of_redis_py(),
        socket_timeout=PROBE_S, socket_connect_timeout=PROBE_S, retry=Retry(NoBackoff(), 0),
    )  # fmt: skip
