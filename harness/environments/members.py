"""The containers, pods or hosts of a running deployment, independent of any database.

An environment lists its members, and `plugins.identify` finds the target's servers among them.
"""

import socket
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from harness.errors import UsageError
from harness.host import Address
from harness.printing import echo

PROBE_TIMEOUT_S = 2.0
# How long after its start a member's server may take to respond, allowing for a busy machine.
STARTUP_TIMEOUT_S = 25
# Do not poll more often: polling takes CPU time from the servers that are starting.
POLL_INTERVAL_S = 0.5


class NoServers(UsageError):
    """No member responds as a server of the target."""


@dataclass(frozen=True, kw_only=True)
class Member:
    """A container, pod or host, which may run a node, a failover monitor, both or neither.

    Attributes:
        kind: `container`, `pod` or `host`.
        name: Its identity, which outlasts a change of address.
        addresses: The IP addresses at which its peers reach it.
        aliases: Its other host names, and virtual addresses that lead to it.
        ports: The TCP ports on which it may listen, the most likely first.
        started_at: The Unix time of its last start, if its servers may still be starting.
        forward: Returns a local address that leads to a port, if this machine cannot reach
            `addresses`. It is called from several threads, also for ports not in `ports`.
        native: The environment's own object, such as a container of the Docker SDK.
    """

    kind: str
    name: str
    addresses: Sequence[str]
    aliases: Sequence[str] = ()
    ports: Sequence[int] = ()
    started_at: float = 0
    forward: Callable[[int], Address] | None = field(default=None, compare=False)
    native: Any = field(default=None, compare=False)

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"

    @property
    def known_as(self) -> frozenset[str]:
        """All names and addresses by which its peers may refer to it."""
        return frozenset((self.name, *self.addresses, *self.aliases))

    def routes_to(self, port: int) -> list[Address]:
        """Return the addresses at which this machine may reach a port."""
        return [self.forward(port)] if self.forward else [(at, port) for at in self.addresses]

    def poll[T](self, probe: Callable[[Member], T]) -> T:
        """Repeat a probe until its result is true, or the member has had time to start."""
        deadline = self.started_at + STARTUP_TIMEOUT_S
        while not (found := probe(self)) and time.clock_gettime(time.CLOCK_REALTIME) < deadline:
            time.sleep(POLL_INTERVAL_S)
        return found


class Listener(NamedTuple):
    """A server in a member, and the port on which it serves clients there."""

    member: Member
    port: int


class Identified(NamedTuple):
    """The target's servers. A member has at most one node and one monitor.

    Attributes:
        nodes: The database's nodes, in the order of their members.
        monitors: The failover monitors of these nodes, by process name.
    """

    nodes: Sequence[Listener]
    monitors: Mapping[str, Listener]


def probe_all[T](members: Sequence[Member], probe: Callable[[Member], T]) -> list[T]:
    """Poll the members in parallel, because an unreachable member takes seconds to time out."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda member: member.poll(probe), members))


def format_members(members: Sequence[Member]) -> str:
    return f"the {members[0].kind}s {', '.join(each.name for each in members)}"


def identify_by_port(members: Sequence[Member], port: int | None) -> Identified:
    """Return as nodes the members that listen on `port`, or else on the only open port."""

    def listeners(member: Member) -> list[Listener]:
        ports = member.ports if port is None else [port]
        return [Listener(member, each) for each in ports if _listens(member, each)]

    found = probe_all(members, listeners)
    nodes = [listener for each in found for listener in each]
    if not nodes:
        raise NoServers(
            f"none of {format_members(members)} listens on "
            f"{f'port {port}' if port else 'an exposed port'}; set the client port with --port"
        )
    if len(ports := sorted({each.port for each in nodes})) > 1:
        raise UsageError(
            f"{format_members(members)} listen on the ports {', '.join(map(str, ports))}; set the "
            "database's client port with --port"
        )
    for member, listening in zip(members, found, strict=True):
        if not listening:
            echo(f"ignoring {member}, which does not listen on port {ports[0]}", err=True)
    return Identified(nodes, {})


def _listens(member: Member, port: int) -> bool:
    for address in member.routes_to(port):
        try:
            with socket.create_connection(address, PROBE_TIMEOUT_S) as connection:
                # A forwarder accepts every connection, and closes it if the member refuses.
                return member.forward is None or connection.recv(1) != b""
        except OSError as e:
            if member.forward is not None:
                return isinstance(e, TimeoutError)
    return False
