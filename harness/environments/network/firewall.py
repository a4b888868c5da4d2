"""Generates the nftables rules that cut links between nodes, in a dedicated table.

A rule is installed in the receiver's network namespace or host, and drops the packets from one
sender. Packets are identified by address, and also by TCP port where the address is shared with
other processes. All functions are pure: they return input for `nft -f -`, or parse output.
"""

import ipaddress
import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

PREFIX = "harness_"
PRIORITY = -310  # a low value, so that the chain runs before other firewall rules


@dataclass(frozen=True, kw_only=True)
class Endpoint:
    """Identifies the packets of a process.

    Attributes:
        addresses: Its IPv4 or IPv6 addresses.
        listens: Its listening ports. If empty, all traffic of these addresses belongs to it.
        dials: The first and last source port of its outgoing connections; None for any.
    """

    addresses: tuple[str, ...]
    listens: tuple[int, ...] = ()
    dials: tuple[int, int] | None = None


@dataclass(frozen=True, kw_only=True)
class Rule:
    """A rule that drops packets from one process to another.

    Attributes:
        counter: The name of the nftables counter for the dropped packets.
        lost: How many of 1000 packets are dropped.
        ports: The source and destination port, if the rule applies to a single connection.
    """

    source: Endpoint
    sink: Endpoint
    counter: str
    lost: int = 1000
    ports: tuple[int, int] | None = None


def table_name(tag: str) -> str:
    return PREFIX + "".join(c if c.isalnum() else "_" for c in tag)


def ruleset(table: str, rules: Sequence[Rule], counters: Iterable[str]) -> str:
    """Return nft input that replaces the table's rules atomically, preserving its counters."""
    lines = [f"add table inet {table}"]
    lines.append(
        f"add chain inet {table} input {{ type filter hook input priority {PRIORITY}; "
        "policy accept; }"
    )
    lines += [f"add counter inet {table} {name}" for name in counters]
    lines.append(f"flush chain inet {table} input")
    for rule in rules:
        for match in _packet_matches(rule.source, rule.sink, rule.ports):
            chance = "" if rule.lost >= 1000 else f"numgen random mod 1000 < {rule.lost} "
            lines.append(
                f"add rule inet {table} input {match}{chance}counter name {rule.counter} drop"
            )
    return "\n".join(lines) + "\n"


def _packet_matches(
    source: Endpoint, sink: Endpoint, ports: tuple[int, int] | None
) -> Iterable[str]:
    """Yield nft expressions that match the packets from `source` to `sink`.

    They cover connections that either process opened.
    """
    for address in source.addresses:
        where = f"{family(address)} saddr {address} "
        if ports is not None:
            yield f"{where}tcp sport {ports[0]} tcp dport {ports[1]} "
            continue
        if not source.listens and not sink.listens:
            yield where
            continue
        yield where + _match_ports("dport", sink.listens) + _match_source_ports("sport", source)
        yield where + _match_ports("sport", source.listens) + _match_source_ports("dport", sink)


def family(address: str) -> str:
    return "ip6" if ":" in address else "ip"


def _match_ports(direction: str, ports: tuple[int, ...]) -> str:
    return f"tcp {direction} {{ {', '.join(map(str, ports))} }} " if ports else ""


def _match_source_ports(direction: str, end: Endpoint) -> str:
    """Return an nft expression for a process's range of source ports.

    The range includes the listening port, which the process may also bind.
    """
    return "" if end.dials is None else f"tcp {direction} {end.dials[0]}-{end.dials[1]} "


LIST_CONNECTIONS_SCRIPT = "cat /proc/self/net/tcp /proc/self/net/tcp6 2>/dev/null || true\n"


def parse_connections(output: str, own: Endpoint, other: Endpoint) -> list[tuple[int, int]]:
    """Return (local port, remote port) for each connection between two processes.

    Args:
        output: The output of `LIST_CONNECTIONS_SCRIPT` on the host of `own`.
    """
    found = []
    for columns in map(str.split, output.splitlines()):
        if columns[3:4] != ["01"]:  # 01 is the state ESTABLISHED
            continue
        (_, local), (address, remote) = _parse_socket(columns[1]), _parse_socket(columns[2])
        is_served = (
            local in own.listens or remote in other.listens or not own.listens + other.listens
        )
        if (
            address in other.addresses
            and is_served
            and _may_use_port(own, local)
            and _may_use_port(other, remote)
        ):
            found.append((local, remote))
    return found


def _may_use_port(end: Endpoint, port: int) -> bool:
    return end.dials is None or port in end.listens or end.dials[0] <= port <= end.dials[1]


def _parse_socket(text: str) -> tuple[str, int]:
    """Parse an address and a port from /proc/net/tcp, which prints 32-bit words in host order."""
    digits, _, port = text.partition(":")
    words = [int(digits[i : i + 8], 16) for i in range(0, len(digits), 8)]
    address = ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return str(getattr(address, "ipv4_mapped", None) or address), int(port, 16)


def parse_counters(output: str) -> Mapping[str, tuple[int, int]]:
    """Return the packets and bytes of each counter in the output of `nft -j list counters`."""
    found = (item["counter"] for item in json.loads(output)["nftables"] if "counter" in item)
    return {c["name"]: (c["packets"], c["bytes"]) for c in found}
