"""Discovers servers from seed addresses: through a cluster, Sentinels, or a primary."""

import contextlib
import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import redis
import redis.exceptions as rx
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.errors import LoginRefused, Unreachable, UsageError
from harness.host import Address
from harness.inputs.addresses import format_server_address, is_socket
from harness.inputs.credentials import (
    SENTINEL_LOGIN_ADVICE,
    Credentials,
)
from harness.printing import echo
from harness.redis.client import (
    NO_DRIVER_INFO,
    SYNC_PARSER,
    BlockingTlsConnection,
    diagnose_tls,
    log_in_blocking,
)
from harness.redis.client.replies import pairs_to_dict
from harness.redis.cluster_nodes import parse_cluster_nodes
from harness.redis.info import parse_info_fields, parse_subfields

DISCOVERY_TIMEOUT_S = 2.0
UNREACHABLE_FLAGS = frozenset({"noaddr", "handshake", "fail"})  # flags of unreachable members
QueryFunction = Callable[..., Any]


class MonitoredPrimary(NamedTuple):
    """The primary that Sentinels monitor.

    Attributes:
        name: Its name in the Sentinels' configuration.
        login: The credentials for the Sentinels themselves.
        down_after_ms: The Sentinels' down-after-milliseconds.
        ask: Sends a command to one Sentinel.
    """

    name: str
    login: Credentials
    down_after_ms: int
    ask: QueryFunction


def discover_cluster_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of all nodes of a cluster, given some seed nodes.

    Unreachable replicas are left out, unless they are seeds; the run reports them as not checked.
    Raises `UsageError` if the seeds are not nodes of one cluster, or `Unreachable`.
    """
    if any(map(is_socket, given)):
        raise UsageError("--nodes: cluster nodes must be given as host:port, not as Unix sockets")
    anonymous = replace(credentials, username=None, password=None)
    address, _, query = _first_responsive_seed(given, (credentials, anonymous))
    enabled = parse_info_fields(query("INFO", "cluster")).get("cluster_enabled")
    if enabled == "0" or not (enabled or _hosts_for_clients(query)):
        raise UsageError(
            f"--nodes: {format_server_address(address)} is not running in cluster mode"
        )
    reply = query("CLUSTER", "NODES")
    members, named = [*parse_cluster_nodes(reply)], [*parse_cluster_nodes(reply, by_name=True)]
    names = {each.address[0] for each in named} - {each.address[0] for each in members}
    # A replaced node keeps its name, but may get another IP address.
    if names and (credentials.tls or names & _hosts_for_clients(query)):
        members = named
    found = {
        member.id: (member.address[0] or address[0], member.address[1])
        for member in members
        if not UNREACHABLE_FLAGS & set(member.flags)
    }
    for other in given:
        if other != address and other not in found.values():
            _require_same_cluster(other, address, found, credentials)
    required = {*given, *(found.get(each.id) for each in members if each.is_primary)}
    addresses = sorted(set(found.values()))
    return [at for at in addresses if at in required or _is_reachable(at, credentials)]


def _hosts_for_clients(query: QueryFunction) -> set[str]:
    """Return the hosts to which CLUSTER SLOTS directs clients; none without cluster mode."""
    with contextlib.suppress(UsageError):
        return {primary[0] for _, _, primary, *_ in query("CLUSTER", "SLOTS")}
    return set()


def _is_reachable(address: Address, credentials: Credentials) -> bool:
    """Return whether a node replies, if only with an error. INFO works during a full sync."""
    try:
        with contextlib.suppress(LoginRefused, UsageError):
            make_query_function(address, credentials)("INFO", "cluster")
    except Unreachable:
        return False
    return True


def _require_same_cluster(
    other: Address, address: Address, found: Container[str], credentials: Credentials
) -> None:
    """Raise `UsageError` unless `other` is among `found`, the live node ids of a cluster."""
    try:
        id = make_query_function(other, credentials)("CLUSTER", "MYID")
    except Unreachable as e:
        raise UsageError(
            f"{e}, and {format_server_address(address)} lists no running cluster node "
            "at that address"
        ) from e
    if id not in found:
        raise UsageError(
            f"--nodes: {format_server_address(other)} is not in the same cluster as "
            f"{format_server_address(address)}; pass nodes "
            "of a single cluster"
        )


def find_monitored_primary(given: Sequence[Address], credentials: Credentials) -> MonitoredPrimary:
    """Return the one primary that Sentinels monitor. Raises `UsageError` or `Unreachable`."""
    try:
        address, login, query = _first_responsive_seed(given, credentials.sentinel_logins())
    except LoginRefused as e:
        raise LoginRefused(f"{e}, or {SENTINEL_LOGIN_ADVICE}") from e
    if server_mode(parse_info_fields(query("INFO", "server"))) != "sentinel":
        raise UsageError(f"--nodes: {format_server_address(address)} is not a Sentinel")
    primaries = [pairs_to_dict(each) for each in query("SENTINEL", "MASTERS")]
    names = [each["name"] for each in primaries]
    if len(names) != 1:
        raise UsageError(
            "--nodes: the Sentinels must monitor exactly one primary, but they monitor "
            f"{', '.join(names) or 'none'}"
        )
    for other in given:
        if other != address:
            _require_same_primary(other, address, primaries[0], login)
    return MonitoredPrimary(names[0], login, int(primaries[0]["down-after-milliseconds"]), query)


def discover_sentinel_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of the Sentinels' primary and of its replicas that are not down.

    Raises `UsageError` or `Unreachable`.
    """
    name, _, _, query = find_monitored_primary(given, credentials)
    host, port = query("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    replicas = []
    for each in map(pairs_to_dict, query("SENTINEL", "REPLICAS", name)):
        address = each["ip"], int(each["port"])
        if "s_down" in each["flags"].split(","):  # Sentinel never forgets a removed replica
            echo(
                f"skipping the replica {format_server_address(address)}, which the "
                "Sentinels report as down",
                err=True,
            )
        else:
            replicas.append(address)
    return [(host, int(port)), *sorted(replicas)]


def discover_sentinels(given: Sequence[Address], monitored: MonitoredPrimary) -> list[Address]:
    """Return the given Sentinels, and those of their peers that accept the same login."""

    def id_at(address: Address) -> str | None:
        with contextlib.suppress(Unreachable, UsageError, LoginRefused):
            return str(make_query_function(address, monitored.login)("SENTINEL", "MYID"))
        return None

    found, known = list(given), set(map(id_at, given))
    with contextlib.suppress(Unreachable, UsageError):
        for peer in map(pairs_to_dict, monitored.ask("SENTINEL", "SENTINELS", monitored.name)):
            address = peer["ip"], int(peer["port"])
            is_new = peer["runid"] not in known and address not in found
            if is_new and "s_down" not in peer["flags"] and id_at(address) == peer["runid"]:
                found.append(address)
    return found


def _require_same_primary(
    other: Address, address: Address, primary: Mapping[str, str], login: Credentials
) -> None:
    """Raise `UsageError` unless the Sentinel `other` monitors `primary`.

    After a failover, two Sentinels may briefly disagree on the primary's address.

    Args:
        address: The Sentinel that reported `primary`.
        primary: The primary's fields in the reply to SENTINEL MASTERS.
    """
    try:
        primaries = list(
            map(pairs_to_dict, make_query_function(other, login)("SENTINEL", "MASTERS"))
        )
    except Unreachable:
        return  # the harness later waits for a Sentinel that is down
    for each in primaries:
        same = [each.get(name) == primary.get(name) for name in ("runid", "port")]
        if each["name"] == primary["name"] and any(same):
            return
    raise UsageError(
        f"--nodes: the Sentinels {format_server_address(other)} and "
        f"{format_server_address(address)} do not monitor the same "
        "primary; pass the Sentinels of a single primary"
    )


def server_mode(info: Mapping[str, str]) -> str:
    """Return `standalone`, `cluster` or `sentinel` from INFO; Valkey renamed the field."""
    return info.get("server_mode") or info.get("redis_mode", "standalone")


def _first_responsive_seed(
    seeds: Sequence[Address], logins: Sequence[Credentials]
) -> tuple[Address, Credentials, QueryFunction]:
    """Return (address, credentials, query function) for the first seed that accepts a login."""
    error: Exception | None = None
    for address in seeds:
        for each in dict.fromkeys(logins):
            query = make_query_function(address, each)
            try:
                query("PING")
            except (UsageError, Unreachable) as e:
                error = error or e
                continue
            return address, each, query
    assert error is not None, "an address was given"
    if cause := diagnose_tls(seeds[0], logins[0]):
        raise Unreachable(f"--nodes: {cause}")
    raise error


def make_query_function(address: Address, credentials: Credentials) -> QueryFunction:
    """Return a function that sends a command on a connection of its own, and returns the reply."""
    connection_class: Any = redis.connection.Connection
    endpoint: dict[str, Any] = {"host": address[0], "port": address[1]}
    if is_socket(address):
        connection_class, endpoint = (
            redis.connection.UnixDomainSocketConnection,
            {"path": address[0]},
        )
    elif credentials.tls:
        connection_class = BlockingTlsConnection
        endpoint["credentials"] = credentials
    username, _ = credentials.encoded()
    connection = connection_class(
        **endpoint,
        username=username,
        decode_responses=True,
        protocol=2,
        driver_info=NO_DRIVER_INFO,
        socket_timeout=DISCOVERY_TIMEOUT_S,
        socket_connect_timeout=DISCOVERY_TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
        parser_class=SYNC_PARSER,
        encoding_errors="replace",
    )

    def connect(password: bytes | None) -> None:
        connection.password = password
        connection.connect()

    def query(*command: Any) -> Any:
        try:
            if connection._sock is None:
                log_in_blocking(address, credentials, connect)
            connection.send_command(*command)
            return connection.read_response()
        except rx.AuthenticationError as e:
            raise LoginRefused.from_error(f"--nodes: {format_server_address(address)}", e) from e
        except rx.ResponseError as e:
            raise UsageError(
                f"--nodes: {format_server_address(address)} rejected {command[0]}: {e}"
            ) from e
        except (rx.RedisError, OSError) as e:
            raise Unreachable(
                f"--nodes: {format_server_address(address)} is unreachable: {e}"
            ) from e

    return query


# Discovery of replicas that a primary lists but the user did not name. The address of a primary
# stands for the whole database, and a write that a replica has lost surfaces in the next failover.
# So replicas are checked too if they are reachable at the addresses that the primary lists. The run
# reports the unreachable replicas as not checked.

InfoFields = Mapping[str, str]  # fields of INFO
_REPLICA_FIELD = re.compile(r"slave\d+")


def discover_replicas(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the given addresses and those of all their direct and chained replicas."""
    found = {address: _query_info_fields(address, credentials) for address in given}
    run_ids = {info["run_id"] for info in found.values() if "run_id" in info}
    queue = list(found)
    while queue:
        upstream = queue.pop(0)
        for address in listed_replica_addresses(found[upstream]):
            info = {} if address in found else _query_info_fields(address, credentials)
            same_history = info.get("master_replid", "") == found[upstream].get("master_replid")
            if info.get("role") != "slave" or not same_history or info.get("run_id") in run_ids:
                continue  # a duplicate, or an unrelated server at that address
            echo(
                f"also testing {format_server_address(address)}, a replica of "
                f"{format_server_address(upstream)}",
                err=True,
            )
            found[address] = info
            run_ids.add(info.get("run_id", ""))
            queue.append(address)
    return list(found)


def listed_replica_addresses(info: InfoFields) -> Iterator[Address]:
    """Yield the addresses of a server's replicas, skipping stream consumers without a port."""
    for name, text in info.items():
        if _REPLICA_FIELD.fullmatch(name):
            replica = parse_subfields(text)
            if replica.get("state") == "online" and replica.get("port", "0") != "0":
                yield replica["ip"], int(replica["port"])


def followed_address(info: InfoFields) -> Address | None:
    """Return the address from which a replica replicates, as it was configured."""
    port = info.get("master_port", "")
    return (info["master_host"], int(port)) if "master_host" in info and port.isdecimal() else None


def find_unchecked_replicas(
    said: Mapping[str, InfoFields],
    addresses: Mapping[str, Address],
    is_stale: Callable[[Address], bool] = lambda _: False,
) -> dict[Address, str]:
    """Return the replicas that the run does not check, each with the node that lists it.

    Args:
        said: Each node's INFO REPLICATION.
        addresses: The nodes' addresses for the harness, which may differ from the listed ones.
        is_stale: Recognizes a node's former address, which a primary lists until it times out.
    """
    known = set(addresses.values())
    unchecked = {
        a: node
        for node, info in said.items()
        for a in listed_replica_addresses(info)
        if a not in known and not is_stale(a)
    }
    listed = {a for info in said.values() for a in listed_replica_addresses(info)}
    histories = {
        info.get("master_replid") for info in said.values() if info.get("role") == "master"
    }
    # A connected replica that the harness knows, but that no server lists under that address, must
    # be one of the unknown listed addresses, for example behind a port mapping.
    aliased = {
        node: followed_address(info)
        for node, info in said.items()
        if info.get("master_link_status") == "up" and info.get("master_replid") in histories
        if addresses[node] not in listed
    }
    # A chain is resolved from its primary downwards, whatever the order of the nodes.
    while unchecked and (ready := [n for n, at in aliased.items() if at not in unchecked]):
        node = ready[0]
        del aliased[node]
        others = {at: by for at, by in unchecked.items() if by != node and by not in aliased}
        unchecked.pop(_guess_listed_address(others or unchecked, addresses[node]))
    return unchecked


def _guess_listed_address(candidates: Mapping[Address, str], own: Address) -> Address:
    """Guess under which address a primary lists a node: prefer the node's own port."""
    return next((address for address in candidates if address[1] == own[1]), next(iter(candidates)))


def _query_info_fields(address: Address, credentials: Credentials) -> dict[str, str]:
    """Return a server's INFO fields; empty if it does not reply."""
    with contextlib.suppress(Unreachable, UsageError):
        query = make_query_function(address, credentials)
        return parse_info_fields(query("INFO", "server")) | parse_info_fields(
            query("INFO", "replication")
        )
    return {}
