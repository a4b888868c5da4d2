"""The names of nodes, of their ports, and of the links between them."""

from __future__ import annotations

from typing import Final

from harness.errors import UsageError

CLIENT: Final = "client"  # the port that every process has
CLIENT_PORT_NUMBER: Final = 6379  # where a process has its own IP address, as in the simulator
NAMED_PORTS_OFFSET: Final = 10_000


def node_names(count: int) -> tuple[str, ...]:
    """Return the names n1, n2, … of `count` nodes."""
    return tuple(f"n{i + 1}" for i in range(count))


def on_port(process: str, port: str) -> str:
    """Return the name of a link's end in grudges and histories: `n1` for the client port, `n1/peer`
    for the port `peer`."""
    return process if port == CLIENT else f"{process}/{port}"


def link_on(pair: tuple[str, str], port: str) -> tuple[str, str]:
    """Return the names of both ends of the link that connects two processes on a port."""
    return on_port(pair[0], port), on_port(pair[1], port)


def port_number(ports: tuple[str, ...], port: str) -> int:
    """Return the number of a port of a process that has its own IP address. `ports`: all of its
    ports, the client port first."""
    if port not in ports:
        raise undeclared_port(port)
    index = ports.index(port)
    return CLIENT_PORT_NUMBER + (NAMED_PORTS_OFFSET + index - 1 if index else 0)


def undeclared_port(port: str) -> UsageError:
    return UsageError(f"the database uses the port {port!r}, which is not in its `ports`")
