"""Rewrites the server addresses in replies, so that applications stay behind the fault proxy.

A Redis Cluster or Sentinel client connects wherever the servers send it. Servers announce their
own addresses, or proxy ports that are meant for their peers. So the proxy rewrites MOVED, ASK,
REDIRECT, CLUSTER SLOTS, SHARDS and NODES, ROLE, INFO, the replies to SENTINEL, and Sentinel events
such as `+switch-master`.

The rewriter searches for known addresses instead of parsing each command's reply: in all of them a
host is followed by its port, or both are named fields. CLUSTER NODES and SLOTS also contain a
node's other host name or address, which clients combine with the same port, so that is rewritten
too.

For example, if the proxy for 10.0.0.2:6379 listens on 127.0.0.1:7002, the reply `-MOVED 42
10.0.0.2:6379` becomes `-MOVED 42 127.0.0.1:7002`.
"""

import re
from collections.abc import Iterable
from typing import Final

from harness.host import Address
from harness.redis.resp import MAP_TYPES, STRING_TYPES, Tree, encode_tree, parse_tree

# Separates a host from its port in MOVED, CLUSTER NODES, Sentinel messages and INFO.
HOST_PORT_SEPARATOR: Final = rb"(:| |,port=|\r\nmaster_port:)"
HOST_PORT_FIELDS: Final = (
    *((host, port) for host in (b"ip", b"hostname") for port in (b"port", b"tls-port")),
    (b"master-host", b"master-port"),
)
HOST_FIELDS: Final = (b"ip", b"endpoint", b"hostname")
SENTINEL_CHANNEL: Final = re.compile(rb"[+-][a-z-]+")
REDIRECTIONS: Final = (b"-MOVED ", b"-ASK ", b"-REDIRECT ")
# Matches the optional `@busport,hostname` that follows the port in CLUSTER NODES.
HOST_NAME: Final = rb"(?:(@\d+,)[^\s,]+)?"
NAMED_NODE: Final = re.compile(rb"(?<= )\S*:(\d+)(@\d+,)([^\s,]+)")  # `ip:port@busport,hostname`
MESSAGES: Final = (b"message", b"pmessage")


class AddressRewriter:
    """Replaces the addresses that servers announce with the addresses of their proxies.

    Implements `harness.environments.plugins.Rewriter`.
    """

    def __init__(self) -> None:
        self._proxy_by_address: dict[tuple[bytes, bytes], tuple[bytes, bytes]] = {}
        # These hosts replace an empty host in a process's replies.
        self._host_by_process: dict[str, bytes] = {}
        self._address_pattern: re.Pattern[bytes] | None = None

    def add(self, process: str, hosts: Iterable[str], port: int, public: Address) -> None:
        """Map a process's addresses to `public`. `hosts` lists all names of its host."""
        proxy = public[0].encode(), b"%d" % public[1]
        for host in hosts:
            self._host_by_process.setdefault(process, host.encode())
            self._proxy_by_address[host.encode(), b"%d" % port] = proxy
        hosts_known = sorted({host for host, _ in self._proxy_by_address}, key=len, reverse=True)
        any_host = b"|".join(map(re.escape, hosts_known))
        self._address_pattern = re.compile(
            rb"(?<![\w.-])(%b)%b(\d+)%b" % (any_host, HOST_PORT_SEPARATOR, HOST_NAME)
        )

    def renamed(self, process: str, reply: bytes) -> bytes:
        """Return a process's reply with each known address replaced by the proxy's."""
        if reply[:1] == b"-" and not reply.startswith(REDIRECTIONS):
            return reply
        part, end = parse_tree(reply, 0)
        # Extra data after the first value means that the reply starts with RESP3 attributes. No
        # server sends those in the replies that contain addresses.
        if end < len(reply) or _is_user_message(part):
            return reply
        return encode_tree(self._rewrite_tree(part, self._host_by_process.get(process, b"")))

    def _rewrite_tree(self, part: Tree, own_host: bytes) -> Tree:
        kind, value = part
        if isinstance(value, bytes):
            return kind, self._rewrite_text(value, own_host)
        if value is None:
            return part
        parts = [self._rewrite_tree(each, own_host) for each in value]
        self._rewrite_pairs(parts, own_host)
        if kind in MAP_TYPES or len(parts) % 2 == 0:
            self._rewrite_fields(parts, own_host)
        return kind, parts

    def _rewrite_text(self, text: bytes, own_host: bytes) -> bytes:
        """Rewrite the addresses in a string. An empty host means the node that replied."""
        if self._address_pattern is None:
            return text
        text = re.sub(rb"(?<= ):(?=\d+(@|$))", own_host + b":", text)
        text = NAMED_NODE.sub(self._address_by_name, text)
        return self._address_pattern.sub(self._rewrite_match, text)

    def _address_by_name(self, found: re.Match[bytes]) -> bytes:
        """Prefer a node's known host name, because a replaced node has a new IP address."""
        port, bus, name = found.groups()
        is_known = (name, port) in self._proxy_by_address
        return b"%b:%b%b%b" % (name, port, bus, name) if is_known else found[0]

    def _rewrite_match(self, found: re.Match[bytes]) -> bytes:
        host, between, port, bus = found.groups()
        proxy = self._proxy_by_address.get((host, port))
        if proxy is None:
            return found[0]
        return proxy[0] + between + proxy[1] + (bus + proxy[0] if bus else b"")

    def _rewrite_pairs(self, parts: list[Tree], own_host: bytes) -> None:
        """Rewrite each host element that is followed by its port."""
        for i in range(len(parts) - 1):
            (kind, host), (kind_of_port, port) = parts[i : i + 2]
            if isinstance(host, list) or not isinstance(port, bytes):
                continue
            proxy = self._proxy_by_address.get((host or own_host, port))
            if proxy is not None:
                parts[i] = kind if kind in STRING_TYPES else STRING_TYPES[0], proxy[0]
                parts[i + 1] = kind_of_port, proxy[1]
                # A node in CLUSTER SLOTS is its host, port, id, and a map with its other names.
                if i == 0 and len(parts) == 4 and isinstance(metadata := parts[3][1], list):
                    _replace_host_fields(metadata, proxy[0])

    def _rewrite_fields(self, parts: list[Tree], own_host: bytes) -> None:
        """Rewrite hosts and ports in named fields, which may come in any order."""
        index_of = {
            text: i + 1 for i, (_, text) in enumerate(parts) if i % 2 == 0 and _is_text(text)
        }
        for host, port in HOST_PORT_FIELDS:
            if host not in index_of or port not in index_of:
                continue
            announced = parts[index_of[host]][1]
            if host == b"hostname" and not announced:
                continue
            proxy = self._proxy_by_address.get((announced or own_host, parts[index_of[port]][1]))  # type: ignore[arg-type]
            if proxy is None:
                continue
            parts[index_of[port]] = parts[index_of[port]][0], proxy[1]
            for name in HOST_FIELDS if host in HOST_FIELDS else (host,):
                if name in index_of and parts[index_of[name]][1]:
                    parts[index_of[name]] = parts[index_of[name]][0], proxy[0]


def _replace_host_fields(fields: list[Tree], host: bytes) -> None:
    """Replace the host names and addresses in a list of alternating names and values."""
    for i in range(1, len(fields), 2):
        if fields[i - 1][1] in HOST_FIELDS and fields[i][1]:
            fields[i] = STRING_TYPES[0], host


def _is_text(value: object) -> bool:
    return isinstance(value, bytes)


def _is_user_message(part: Tree) -> bool:
    """Return whether a reply is a Pub/Sub message from an application, not from a Sentinel."""
    _, parts = part
    if not isinstance(parts, list) or not parts or parts[0][1] not in MESSAGES:
        return False
    channel = parts[-2][1]
    return not (isinstance(channel, bytes) and SENTINEL_CHANNEL.fullmatch(channel))
