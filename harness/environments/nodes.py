"""The names of nodes, of their ports, and of the links between them."""

from typing import Final

from harness.errors import UsageError

CLIENT: Final = "client"  # the name of the port on which every process serves clients
# The client port of a process that has its own IP address, as in the simulator.
CLIENT_PORT_NUMBER: Final = 6379
# The first named port is 16379, as is Redis Cluster's bus port (the client port + 10000).
NAMED_PORTS_OFFSET: Final = 10_000


def node_names(count: int) -> tuple[str, ...]:
    """Return the names n1, n2, … of `count` nodes."""
    return tuple(f"n{i + 1}" for i in range(count))


def link_end_name(process: str, port: str) -> str:
    """Return the name of a link's end, as it appears in grudges and histories.

    The name is `n1` for the client port of n1, and `n1/peer` for its port `peer`.
    """
    return process if port == CLIENT else f"{process}/{port}"


def link_end_names(pair: tuple[str, str], port: str) -> tuple[str, str]:
    """Return the names of both ends of the link that connects two processes on a port."""
    return link_end_name(pair[0], port), link_end_name(pair[1], port)


def port_number(ports: tuple[str, ...], port: str) -> int:
    """Return the number of a named port, for a process that has its own IP address.

    Args:
        ports: The names of all ports of the process, the client port first.
        port: The name to look up.
    """
    if port not in ports:
        raise undeclared_port_error(port)
    index = ports.index(port)
    return CLIENT_PORT_NUMBER + (NAMED_PORTS_OFFSET + index - 1 if index else 0)


def undeclared_port_error(port: str) -> UsageError:
    return UsageError(f"the database uses the port {port!r}, which is not in its `ports`")
