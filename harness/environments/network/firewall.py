"""Rules that cut the links between nodes, in a table of our own of nftables, as text.

A rule stands in the network namespace, or on the host, of the process that no longer hears from
another one, and drops what comes from there. Packets are told apart by their address, and where
several processes share an address, or other things of the user's do, by the ports of TCP.
Functions are pure: what they return is input of `nft -f -`, and what they read is its output.
"""

from __future__ import annotations

import ipaddress
import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

PREFIX = "harness_"
PRIORITY = -310  # before the rules of others


@dataclass(frozen=True, kw_only=True)
class Endpoint:
    """What identifies the packets of a process. `addresses`: IPv4 or IPv6. `listens`: its ports;
    none: everything with these addresses is of this process. `dials`: the first and the last port
    from which it opens connections; None: any."""

    addresses: tuple[str, ...]
    listens: tuple[int, ...] = ()
    dials: tuple[int, int] | None = None


@dataclass(frozen=True, kw_only=True)
class Rule:
    """What happens to the packets from one process to another, in units of 1 of 1000 that are lost;
    1000: all. `counter`: the name of what counts them. `ports`: from and to which the packets go,
    if they are those of one connection alone."""

    source: Endpoint
    sink: Endpoint
    counter: str
    lost: int = 1000
    ports: tuple[int, int] | None = None


def table_name(tag: str) -> str:
    return PREFIX + "".join(c if c.isalnum() else "_" for c in tag)


def ruleset(table: str, rules: Sequence[Rule], counters: Iterable[str]) -> str:
    """Return the input that replaces all rules of our table in one transaction. Counters keep what
    they have counted."""
    lines = [f"add table inet {table}"]
    lines.append(
        f"add chain inet {table} input {{ type filter hook input priority {PRIORITY}; "
        "policy accept; }"
    )
    lines += [f"add counter inet {table} {name}" for name in counters]
    lines.append(f"flush chain inet {table} input")
    for rule in rules:
        for match in _matches(rule.source, rule.sink, rule.ports):
            chance = "" if rule.lost >= 1000 else f"numgen random mod 1000 < {rule.lost} "
            lines.append(
                f"add rule inet {table} input {match}{chance}counter name {rule.counter} drop"
            )
    return "\n".join(lines) + "\n"


def _matches(source: Endpoint, sink: Endpoint, ports: tuple[int, int] | None) -> Iterable[str]:
    """Yield what matches the packets from one to the other: of connections that the source opened,
    and of those that the sink opened."""
    for address in source.addresses:
        where = f"{family(address)} saddr {address} "
        if ports is not None:
            yield f"{where}tcp sport {ports[0]} tcp dport {ports[1]} "
            continue
        if not source.listens and not sink.listens:
            yield where
            continue
        yield where + _ports("dport", sink.listens) + _dialled("sport", source)
        yield where + _ports("sport", source.listens) + _dialled("dport", sink)


def family(address: str) -> str:
    return "ip6" if ":" in address else "ip"


def _ports(what: str, ports: tuple[int, ...]) -> str:
    return f"tcp {what} {{ {', '.join(map(str, ports))} }} " if ports else ""


def _dialled(what: str, end: Endpoint) -> str:
    """Match what a process dialled from; also its own port, to which it may bind."""
    return "" if end.dials is None else f"tcp {what} {end.dials[0]}-{end.dials[1]} "


CONNECTIONS = "cat /proc/self/net/tcp /proc/self/net/tcp6 2>/dev/null || true\n"


def connections(output: str, own: Endpoint, other: Endpoint) -> list[tuple[int, int]]:
    """Return the ports of the connections of a process with another, its own first, from what
    `CONNECTIONS` prints where it runs."""
    found = []
    for words in map(str.split, output.splitlines()):
        if words[3:4] != ["01"]:  # established
            continue
        (_, near), (address, far) = _socket(words[1]), _socket(words[2])
        is_served = near in own.listens or far in other.listens or not own.listens + other.listens
        if address in other.addresses and is_served and _has(own, near) and _has(other, far):
            found.append((near, far))
    return found


def _has(end: Endpoint, port: int) -> bool:
    return end.dials is None or port in end.listens or end.dials[0] <= port <= end.dials[1]


def _socket(text: str) -> tuple[str, int]:
    """Return an address and a port that the kernel has printed, in words of four bytes."""
    digits, _, port = text.partition(":")
    words = [int(digits[i : i + 8], 16) for i in range(0, len(digits), 8)]
    address = ipaddress.ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return str(getattr(address, "ipv4_mapped", None) or address), int(port, 16)


def counted(output: str) -> Mapping[str, tuple[int, int]]:
    """Return the packets and bytes of each counter in the output of `nft -j list counters`."""
    found = (item["counter"] for item in json.loads(output)["nftables"] if "counter" in item)
    return {c["name"]: (c["packets"], c["bytes"]) for c in found}
