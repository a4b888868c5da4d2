"""Generates the nftables rules that divert containers' connections to the fault proxy.

The rules are on this machine's side of Docker's bridges. Rules inside a container would vanish at
each restart, and would miss its first commands. For the same reason they list the exempt sources:
the address of a new container is known only after the container may have connected.
"""

import json
from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Interface
from typing import NamedTuple

from harness.environments.shell import Shell
from harness.host import Address


class Bridge(NamedTuple):
    """This machine's interface on a Docker network."""

    address: IPv4Interface
    mac: str

    def reaches(self, host: str) -> bool:
        return IPv4Address(host) in self.address.network


async def list_bridges(shell: Shell) -> list[Bridge]:
    return [
        Bridge(IPv4Interface((each["local"], each["prefixlen"])), link["address"])
        for link in json.loads(await shell.run("ip -json address show type bridge"))
        for each in link.get("addr_info", ())
        if each.get("family") == "inet"
    ]


def ruleset(
    table: str,
    bridges: Collection[Bridge],
    routes: Mapping[Address, Address],
    exempt: Collection[str],
    *,
    accepts: bool,
) -> str:
    """Return nft input that replaces the rules atomically.

    Args:
        routes: The proxy's address for each address of a server.
        exempt: The IP addresses that still reach the servers directly.
        accepts: Whether new connections reach the proxy. Otherwise they wait.
    """
    frames, nat, gate = f"bridge {table} frames", f"ip {table} divert", f"ip {table} gate"
    lines = [
        removal(table),
        f"add table bridge {table}",
        f"add table ip {table}",
        f"add chain {frames} {{ type filter hook prerouting priority -300; }}",
        f"add chain {nat} {{ type nat hook prerouting priority -110; }}",
        f"add chain {gate} {{ type filter hook input priority -10; }}",
    ]
    for source in sorted(exempt):
        lines += [f"add rule {chain} ip saddr {source} return" for chain in (frames, nat)]
    for (host, port), (proxy_host, proxy_port) in routes.items():
        for bridge in (each for each in bridges if each.reaches(host)):
            match = f"ip saddr {bridge.address.network} ip daddr {host} tcp dport {port}"
            # Without br_netfilter, NAT applies only to the frames that are addressed to the bridge.
            lines += [
                f"add rule {frames} {match} meta pkttype set host ether daddr set {bridge.mac}",
                f"add rule {nat} {match} dnat to {proxy_host}:{proxy_port}",
            ]
        to_proxy = f"add rule {gate} ip daddr {proxy_host} tcp dport {proxy_port} ct state new"
        if accepts:
            lines.append(f"{to_proxy} ct status dnat accept")
        lines.append(f"{to_proxy} drop")  # the proxy must not expose the servers to other networks
    return "\n".join(lines)


def removal(table: str) -> str:
    """Return nft input that removes the rules, if they exist."""
    return "\n".join(
        f"{verb} table {family} {table}"
        for family in ("bridge", "ip")
        for verb in ("add", "delete")
    )
