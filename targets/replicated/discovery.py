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
from harness.inputs.addresses import is_socket, shown
from harness.inputs.credentials import Credentials
from harness.printing import echo
from harness.redis.client import SYNC_PARSER, diagnose_tls, tls_arguments
from targets.control import fields

ASK_S = 2.0
AWAY = frozenset({"noaddr", "handshake", "fail"})  # flags of members that can't be asked
Ask = Callable[..., Any]


class Member(NamedTuple):
    """A line of CLUSTER NODES. `primary`: the id of a replica's primary, else its own. `slots`:
    ranges, (first, last) each. `linked`: whether the bus to it works."""

    id: str
    address: Address
    flags: Sequence[str]
    primary: str
    epoch: int
    slots: Sequence[tuple[int, int]]
    linked: bool = True

    @property
    def serves(self) -> bool:
        """Whether it is a primary that can be reached, as far as the node knows that was asked."""
        return self.id == self.primary and self.linked and not {"fail", "fail?"} & set(self.flags)


def members(said: str, *, by_name: bool = False) -> Iterator[Member]:
    """Yield the nodes that CLUSTER NODES lists. `by_name`: at the host names that they announce, if
    they do, as certificates have them."""
    for line in said.splitlines():
        id, at, flags, primary, _, _, epoch, link, *slots = line.split()
        address, _, bus = at.partition("@")
        host, _, port = address.rpartition(":")
        host = (bus.split(",")[1] if by_name and "," in bus else "") or host
        ranges = (text.partition("-") for text in slots if not text.startswith("["))
        yield Member(
            id, (host, int(port)), flags.split(","), id if primary == "-" else primary, int(epoch),
            [(int(first), int(last or first)) for first, _, last in ranges], link == "connected",
        )  # fmt: skip


class Watched(NamedTuple):
    """The primary that Sentinels watch. `name`: its name there. `login`: what the Sentinels
    themselves want. `down_after_ms`: after what time without an answer they find it down. `ask`:
    asks one of them."""

    name: str
    login: Credentials
    down_after_ms: int
    ask: Ask


def cluster_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of all nodes of a cluster. `given`: some of them. Raises `UsageError` if
    they are none, `Unreachable`."""
    if any(map(is_socket, given)):
        raise UsageError("--nodes: cluster nodes must be given as host:port, not as Unix sockets")
    address, _, ask = _answering(given, credentials)
    if "cluster_enabled:1" not in ask("INFO", "cluster"):
        raise UsageError(f"--nodes: {shown(address)} is not running in cluster mode")
    found = {
        member.id: (member.address[0] or address[0], member.address[1])
        for member in members(ask("CLUSTER", "NODES"), by_name=credentials.tls)
        if not AWAY & set(member.flags)
    }
    for other in given:
        if other != address and other not in found.values():
            _refuse_stranger(other, address, found, credentials)
    return sorted(found.values())


def _refuse_stranger(
    other: Address, address: Address, found: Container[str], credentials: Credentials
) -> None:
    """Raise `UsageError` unless a server is a node of the cluster of another one. `found`: the ids
    of the nodes there that are up."""
    try:
        id = asker(other, credentials)("CLUSTER", "MYID")
    except Unreachable as e:
        raise UsageError(
            f"{e}, and {shown(address)} lists no running cluster node at that address"
        ) from e
    if id not in found:
        raise UsageError(
            f"--nodes: {shown(other)} is not in the same cluster as {shown(address)}; pass nodes "
            "of a single cluster"
        )


def watched(given: Sequence[Address], credentials: Credentials) -> Watched:
    """Return what Sentinels watch. Raises `UsageError` unless it is one primary; `Unreachable`."""
    address, login, ask = _answering(given, credentials)
    if mode_of(fields(ask("INFO", "server"))) != "sentinel":
        raise UsageError(f"--nodes: {shown(address)} is not a Sentinel")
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
    return Watched(names[0], login, int(primaries[0]["down-after-milliseconds"]), ask)


def watched_nodes(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of the primary that Sentinels watch and of its replicas, without those
    that are down. Raises as `watched` does."""
    name, _, _, ask = watched(given, credentials)
    host, port = ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    others = []
    for each in map(fields_of, ask("SENTINEL", "REPLICAS", name)):
        at = each["ip"], int(each["port"])
        if "s_down" in each["flags"].split(","):  # Sentinel forgets none that is gone
            echo(f"skipping the replica {shown(at)}, which the Sentinels report as down", err=True)
        else:
            others.append(at)
    return [(host, int(port)), *sorted(others)]


def _refuse_another_primary(
    other: Address, address: Address, its: Mapping[str, str], login: Credentials
) -> None:
    """Raise `UsageError` if a Sentinel does not watch the primary that another one watches. `its`:
    what the other one says of that; after a failover they may differ in the address for a while."""
    try:
        told = list(map(fields_of, asker(other, login)("SENTINEL", "MASTERS")))
    except Unreachable:
        return  # a Sentinel that is down is waited for
    for each in told:
        same = [each.get(name) == its.get(name) for name in ("runid", "port")]
        if each["name"] == its["name"] and any(same):
            return
    raise UsageError(
        f"--nodes: the Sentinels {shown(other)} and {shown(address)} do not monitor the same "
        "primary; pass the Sentinels of a single primary"
    )


def mode_of(info: Mapping[str, str]) -> str:
    """Return `standalone`, `cluster` or `sentinel`, from INFO: Valkey has its own name for it."""
    return info.get("server_mode") or info.get("redis_mode", "standalone")


def fields_of(reply: Sequence[str]) -> dict[str, str]:
    """Return the fields of a reply that lists names and values in turn."""
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _answering(
    given: Sequence[Address], credentials: Credentials
) -> tuple[Address, Credentials, Ask]:
    """Return the first address at which a server answers, how to log in there, and a function that
    asks it. Sentinels often need no password where their servers do."""
    error: Exception | None = None
    for address in given:
        for each in dict.fromkeys(
            (credentials, replace(credentials, username=None, password=None))
        ):
            ask = asker(address, each)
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


def asker(address: Address, credentials: Credentials) -> Ask:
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
        **where, username=username, password=password, decode_responses=True, protocol=2,
        driver_info=None, socket_timeout=ASK_S, socket_connect_timeout=ASK_S,
        retry=Retry(NoBackoff(), 0), parser_class=SYNC_PARSER,
        encoding_errors="replace",
    )  # fmt: skip

    def ask(*command: Any) -> Any:
        try:
            connection.send_command(*command)
            return connection.read_response()
        except rx.AuthenticationError as e:
            raise LoginRefused.by(f"--nodes: {shown(address)}", e) from e
        except rx.ResponseError as e:
            raise UsageError(f"--nodes: {shown(address)} rejected {command[0]}: {e}") from e
        except (rx.RedisError, OSError) as e:
            raise Unreachable(f"--nodes: {shown(address)} is unreachable: {e}") from e

    return ask


# Replicas that a primary lists but the user did not name. The address of a primary stands for the
# whole database, and a write that a replica has lost surfaces in the next failover. So replicas are
# checked too if they are reachable at the addresses that the primary lists. The run reports the
# others as not checked.

Said = Mapping[str, str]  # fields of INFO
_REPLICA = re.compile(r"slave\d+")


def with_replicas(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of servers, and of those that replicate from them, directly or not."""
    found = {address: _info(address, credentials) for address in given}
    runs = {said["run_id"] for said in found.values() if "run_id" in said}
    queue = list(found)
    while queue:
        of = queue.pop(0)
        for address in replicas_of(found[of]):
            said = {} if address in found else _info(address, credentials)
            same = said.get("master_replid", "") == found[of].get("master_replid")
            if said.get("role") != "slave" or not same or said.get("run_id") in runs:
                continue  # given by another name, or somebody else's behind the same address
            echo(f"also testing {shown(address)}, a replica of {shown(of)}", err=True)
            found[address] = said
            runs.add(said.get("run_id", ""))
            queue.append(address)
    return list(found)


def replicas_of(said: Said) -> Iterator[Address]:
    """Yield the addresses of the replicas that follow a server. Programs that only copy the stream
    have no port."""
    for name, text in said.items():
        if _REPLICA.fullmatch(name):
            its = dict(part.partition("=")[::2] for part in text.split(","))
            if its.get("state") == "online" and its.get("port", "0") != "0":
                yield its["ip"], int(its["port"])


def unlooked(said: Mapping[str, Said], addresses: Mapping[str, Address]) -> dict[Address, str]:
    """Return the replicas at which nobody looks, with the node that lists them. `said`: what nodes
    say of their replication; `addresses`: where they are reached, which may be other addresses than
    those that they know of each other."""
    known = set(addresses.values())
    left = {a: node for node, its in said.items() for a in replicas_of(its) if a not in known}
    listed = {a for its in said.values() for a in replicas_of(its)}
    histories = {its.get("master_replid") for its in said.values() if its.get("role") == "master"}
    for node, its in said.items():
        follows = its.get("master_host", ""), int(its.get("master_port", 0))
        linked = its.get("master_link_status") == "up" and its.get("master_replid") in histories
        if linked and follows not in left and addresses[node] not in listed and left:
            left.pop(_likeliest(left, addresses[node]))
    return left


def _likeliest(left: Mapping[Address, str], own: Address) -> Address:
    """Return the address by which a node is listed that is not listed by its own."""
    return next((address for address in left if address[1] == own[1]), next(iter(left)))


def _info(address: Address, credentials: Credentials) -> dict[str, str]:
    """Return what a server says of itself; nothing if it does not answer."""
    with contextlib.suppress(Unreachable, UsageError):
        ask = asker(address, credentials)
        return fields(ask("INFO", "server")) | fields(ask("INFO", "replication"))
    return {}
