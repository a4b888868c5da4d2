"""Discovers servers from seed addresses: through a cluster, Sentinels, or a primary."""

from __future__ import annotations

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
from harness.inputs.credentials import Credentials
from harness.printing import echo
from harness.redis.client import SYNC_PARSER, diagnose_tls, tls_arguments
from targets.control import parse_info_fields

DISCOVERY_TIMEOUT_S = 2.0
UNREACHABLE_FLAGS = frozenset({"noaddr", "handshake", "fail"})  # flags of unreachable members
Ask = Callable[..., Any]


class Member(NamedTuple):
    """A line of CLUSTER NODES.

    Attributes:
        primary: The id of a replica's primary, or a primary's own id.
        slots: (first, last) ranges.
        linked: Whether the cluster bus link to the node is connected.
    """

    id: str
    address: Address
    flags: Sequence[str]
    primary: str
    epoch: int
    slots: Sequence[tuple[int, int]]
    linked: bool = True

    @property
    def serves(self) -> bool:
        """Whether the queried node sees this member as a reachable primary."""
        return self.id == self.primary and self.linked and not {"fail", "fail?"} & set(self.flags)


def members(reply: str, *, by_name: bool = False) -> Iterator[Member]:
    """Parse CLUSTER NODES. With `by_name`, prefer announced host names, which TLS verifies."""
    for line in reply.splitlines():
        id, at, flags, primary, _, _, epoch, link, *slots = line.split()
        address, _, bus = at.partition("@")
        host, _, port = address.rpartition(":")
        host = (bus.split(",")[1] if by_name and "," in bus else "") or host
        # Entries in brackets describe slots that are being imported or migrated.
        ranges = (text.partition("-") for text in slots if not text.startswith("["))
        yield Member(
            id, (host, int(port)), flags.split(","), id if primary == "-" else primary, int(epoch),
            [(int(first), int(last or first)) for first, _, last in ranges], link == "connected",
        )  # fmt: skip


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
    ask: Ask


def cluster_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of all nodes of a cluster, given some seed nodes.

    Raises `UsageError` if the seeds are not nodes of one cluster, or `Unreachable`.
    """
    if any(map(is_socket, given)):
        raise UsageError("--nodes: cluster nodes must be given as host:port, not as Unix sockets")
    address, _, ask = _first_responsive_seed(given, credentials)
    if "cluster_enabled:1" not in ask("INFO", "cluster"):
        raise UsageError(
            f"--nodes: {format_server_address(address)} is not running in cluster mode"
        )
    found = {
        member.id: (member.address[0] or address[0], member.address[1])
        for member in members(ask("CLUSTER", "NODES"), by_name=credentials.tls)
        if not UNREACHABLE_FLAGS & set(member.flags)
    }
    for other in given:
        if other != address and other not in found.values():
            _require_same_cluster(other, address, found, credentials)
    return sorted(found.values())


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
    address, login, ask = _first_responsive_seed(given, credentials)
    if mode_of(parse_info_fields(ask("INFO", "server"))) != "sentinel":
        raise UsageError(f"--nodes: {format_server_address(address)} is not a Sentinel")
    primaries = [fields_of(each) for each in ask("SENTINEL", "MASTERS")]
    names = [each["name"] for each in primaries]
    if len(names) != 1:
        raise UsageError(
            "--nodes: the Sentinels must monitor exactly one primary, but they monitor "
            f"{', '.join(names) or 'none'}"
        )
    for other in given:
        if other != address:
            _refuse_another_primary(other, address, primaries[0], login)
    return MonitoredPrimary(names[0], login, int(primaries[0]["down-after-milliseconds"]), ask)


def watched_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of the Sentinels' primary and of its replicas that are not down.

    Raises `UsageError` or `Unreachable`.
    """
    name, _, _, ask = find_monitored_primary(given, credentials)
    host, port = ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    others = []
    for each in map(fields_of, ask("SENTINEL", "REPLICAS", name)):
        at = each["ip"], int(each["port"])
        if "s_down" in each["flags"].split(","):  # Sentinel never forgets a removed replica
            echo(
                f"skipping the replica {format_server_address(at)}, which the "
                "Sentinels report as down",
                err=True,
            )
        else:
            others.append(at)
    return [(host, int(port)), *sorted(others)]


def _refuse_another_primary(
    other: Address, address: Address, its: Mapping[str, str], login: Credentials
) -> None:
    """Raise `UsageError` unless the Sentinel `other` monitors `primary`.

    After a failover, two Sentinels may briefly disagree on the primary's address.

    Args:
        address: The Sentinel that reported `primary`.
        primary: The primary's fields in the reply to SENTINEL MASTERS.
    """
    try:
        primaries = list(map(fields_of, make_query_function(other, login)("SENTINEL", "MASTERS")))
    except Unreachable:
        return  # the harness later waits for a Sentinel that is down
    for each in primaries:
        same = [each.get(name) == its.get(name) for name in ("runid", "port")]
        if each["name"] == its["name"] and any(same):
            return
    raise UsageError(
        f"--nodes: the Sentinels {format_server_address(other)} and "
        f"{format_server_address(address)} do not monitor the same "
        "primary; pass the Sentinels of a single primary"
    )


def mode_of(info: Mapping[str, str]) -> str:
    """Return `standalone`, `cluster` or `sentinel` from INFO; Valkey renamed the field."""
    return info.get("server_mode") or info.get("redis_mode", "standalone")


def fields_of(reply: Sequence[str]) -> dict[str, str]:
    """Convert a flat reply of alternating names and values to a dict."""
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _first_responsive_seed(
    given: Sequence[Address], credentials: Credentials
) -> tuple[Address, Credentials, Ask]:
    """Return (address, credentials, query function) for the first seed that replies.

    Each seed is also tried without a password: Sentinels often need none although their servers do.
    """
    error: Exception | None = None
    for address in given:
        for each in dict.fromkeys(
            (credentials, replace(credentials, username=None, password=None))
        ):
            ask = make_query_function(address, each)
            try:
                ask("PING")
            except (UsageError, Unreachable) as e:
                error = error or e
                continue
            return address, each, ask
    assert error is not None, "an address was given"
    if cause := diagnose_tls(given[0], credentials):
        raise Unreachable(f"--nodes: {cause}")
    raise error


def make_query_function(address: Address, credentials: Credentials) -> Ask:
    """Return a function that sends a command on a connection of its own, and returns the reply."""
    kind: Any = redis.connection.Connection
    where: dict[str, Any] = {"host": address[0], "port": address[1]}
    if is_socket(address):
        kind, where = redis.connection.UnixDomainSocketConnection, {"path": address[0]}
    elif credentials.tls:
        kind = redis.connection.SSLConnection
        where |= tls_arguments(credentials)
    username, password = credentials.encoded()
    connection = kind(
        **where,
        username=username,
        password=password,
        decode_responses=True,
        protocol=2,
        driver_info=None,
        socket_timeout=DISCOVERY_TIMEOUT_S,
        socket_connect_timeout=DISCOVERY_TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
        parser_class=SYNC_PARSER,
        encoding_errors="replace",
    )

    def ask(*command: Any) -> Any:
        try:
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

    return ask


# Discovery of replicas that a primary lists but the user did not name. The address of a primary
# stands for the whole database, and a write that a replica has lost surfaces in the next failover.
# So replicas are checked too if they are reachable at the addresses that the primary lists. The run
# reports the unreachable replicas as not checked.

Said = Mapping[str, str]  # fields of INFO
_REPLICA = re.compile(r"slave\d+")


def with_replicas(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the given addresses and those of all their direct and chained replicas."""
    found = {address: _info(address, credentials) for address in given}
    runs = {info["run_id"] for info in found.values() if "run_id" in info}
    queue = list(found)
    while queue:
        upstream = queue.pop(0)
        for address in replicas_of(found[upstream]):
            info = {} if address in found else _info(address, credentials)
            same = info.get("master_replid", "") == found[upstream].get("master_replid")
            if info.get("role") != "slave" or not same or info.get("run_id") in runs:
                continue  # a duplicate, or an unrelated server at that address
            echo(
                f"also testing {format_server_address(address)}, a replica of "
                f"{format_server_address(upstream)}",
                err=True,
            )
            found[address] = info
            runs.add(info.get("run_id", ""))
            queue.append(address)
    return list(found)


def replicas_of(info: Said) -> Iterator[Address]:
    """Yield the addresses of a server's replicas, skipping stream consumers without a port."""
    for name, text in info.items():
        if _REPLICA.fullmatch(name):
            replica = dict(part.partition("=")[::2] for part in text.split(","))
            if replica.get("state") == "online" and replica.get("port", "0") != "0":
                yield replica["ip"], int(replica["port"])


def find_unchecked_replicas(
    said: Mapping[str, Said], addresses: Mapping[str, Address]
) -> dict[Address, str]:
    """Return the replicas that the run does not check, each with the node that lists it.

    Args:
        said: Each node's INFO REPLICATION.
        addresses: The nodes' addresses for the harness, which may differ from the listed ones.
    """
    known = set(addresses.values())
    left = {a: node for node, info in said.items() for a in replicas_of(info) if a not in known}
    listed = {a for info in said.values() for a in replicas_of(info)}
    histories = {
        info.get("master_replid") for info in said.values() if info.get("role") == "master"
    }
    for node, info in said.items():
        follows = info.get("master_host", ""), int(info.get("master_port", 0))
        linked = info.get("master_link_status") == "up" and info.get("master_replid") in histories
        # A linked replica that is not listed under its own address must be one of the unknown
        # addresses, for example behind a port mapping.
        if linked and follows not in left and addresses[node] not in listed and left:
            left.pop(_guess_listed_address(left, addresses[node]))
    return left


def _guess_listed_address(left: Mapping[Address, str], own: Address) -> Address:
    """Guess under which address a primary lists a node: prefer the node's own port."""
    return next((address for address in left if address[1] == own[1]), next(iter(left)))


def _info(address: Address, credentials: Credentials) -> dict[str, str]:
    """Return a server's INFO fields; empty if it does not reply."""
    with contextlib.suppress(Unreachable, UsageError):
        ask = make_query_function(address, credentials)
        return parse_info_fields(ask("INFO", "server")) | parse_info_fields(
            ask("INFO", "replication")
        )
    return {}
