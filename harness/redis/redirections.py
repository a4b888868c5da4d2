"""Rewrites the server addresses in replies, so that applications stay behind the fault proxy.

A Redis Cluster or Sentinel client connects wherever the servers send it. Servers that the harness
starts announce the proxy's ports. Servers that were already running announce their own addresses,
so the proxy rewrites MOVED, ASK, REDIRECT, CLUSTER SLOTS, SHARDS and NODES, ROLE, INFO, the replies
to SENTINEL, and Sentinel events such as `+switch-master`.

The rewriter searches for known addresses instead of parsing each command's reply: in all of them a
host is followed by its port, or both are named fields. CLUSTER NODES and SLOTS also contain a
node's other host name or address, which clients combine with the same port, so that is rewritten
too.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from harness.host import Address
from harness.redis.resp import MAP_TYPES, STRING_TYPES, Tree, encode_tree, parse_tree

# Between a host and its port in a text: MOVED and CLUSTER NODES, messages of Sentinels, INFO.
BETWEEN: Final = rb"(:| |,port=|\r\nmaster_port:)"
FIELDS: Final = ((b"ip", b"port"), (b"ip", b"tls-port"), (b"master-host", b"master-port"))
SAME_HOST: Final = (b"ip", b"endpoint", b"hostname")
SENTINEL_CHANNEL: Final = re.compile(rb"[+-][a-z-]+")
REDIRECTIONS: Final = (b"-MOVED ", b"-ASK ", b"-REDIRECT ")
HOST_NAME: Final = rb"(?:(@\d+,)[^\s,]+)?"  # after the port in CLUSTER NODES
MESSAGES: Final = (b"message", b"pmessage")


class Names:
    """Maps the addresses that servers announce to the proxy's; a `plugins.Rewriter`."""

    def __init__(self) -> None:
        self._public: dict[tuple[bytes, bytes], tuple[bytes, bytes]] = {}
        self._own: dict[str, bytes] = {}  # the host of each process
        self._known: re.Pattern[bytes] | None = None

    def add(self, process: str, hosts: Iterable[str], port: int, public: Address) -> None:
        """Add a process. `hosts`: what others may call its host."""
        at = public[0].encode(), b"%d" % public[1]
        for host in hosts:
            self._own.setdefault(process, host.encode())
            self._public[host.encode(), b"%d" % port] = at
        hosts_known = sorted({host for host, _ in self._public}, key=len, reverse=True)
        any_host = b"|".join(map(re.escape, hosts_known))
        self._known = re.compile(rb"(?<![\w.-])(%b)%b(\d+)%b" % (any_host, BETWEEN, HOST_NAME))

    def renamed(self, process: str, reply: bytes) -> bytes:
        """Return a reply of a process with the public addresses."""
        if reply[:1] == b"-" and not reply.startswith(REDIRECTIONS):
            return reply
        part, end = parse_tree(reply, 0)
        # Trailing data follows attributes, which no server sends in these replies.
        if end < len(reply) or _is_user_message(part):
            return reply
        return encode_tree(self._changed(part, self._own.get(process, b"")))

    def _changed(self, part: Tree, own: bytes) -> Tree:
        kind, value = part
        if isinstance(value, bytes):
            return kind, self._in_text(value, own)
        if value is None:
            return part
        parts = [self._changed(each, own) for each in value]
        self._change_pairs(parts, own)
        if kind in MAP_TYPES or len(parts) % 2 == 0:
            self._change_fields(parts, own)
        return kind, parts

    def _in_text(self, text: bytes, own: bytes) -> bytes:
        """Change the addresses in a text. A node that does not know its host names none."""
        if self._known is None:
            return text
        text = re.sub(rb"(?<= ):(?=\d+(@|$))", own + b":", text)
        return self._known.sub(self._replaced, text)

    def _replaced(self, found: re.Match[bytes]) -> bytes:
        host, between, port, bus = found.groups()
        at = self._public.get((host, port))
        if at is None:
            return found[0]
        return at[0] + between + at[1] + (bus + at[0] if bus else b"")

    def _change_pairs(self, parts: list[Tree], own: bytes) -> None:
        """Change each host that is followed by its port."""
        for i in range(len(parts) - 1):
            (kind, host), (kind_of_port, port) = parts[i : i + 2]
            if isinstance(host, list) or not isinstance(port, bytes):
                continue
            at = self._public.get((host or own, port))
            if at is not None:
                parts[i] = kind if kind in STRING_TYPES else STRING_TYPES[0], at[0]
                parts[i + 1] = kind_of_port, at[1]
                # A node in CLUSTER SLOTS is its host, port, id, and a map with its other names.
                if i == 0 and len(parts) == 4 and isinstance(metadata := parts[3][1], list):
                    _set_hosts(metadata, at[0])

    def _change_fields(self, parts: list[Tree], own: bytes) -> None:
        """Change hosts and ports that have names, which come in any order."""
        where = {text: i + 1 for i, (_, text) in enumerate(parts) if i % 2 == 0 and _is_text(text)}
        for host, port in FIELDS:
            if host not in where or port not in where:
                continue
            said = parts[where[host]][1]
            at = self._public.get((said or own, parts[where[port]][1]))  # type: ignore[arg-type]
            if at is None:
                continue
            parts[where[port]] = parts[where[port]][0], at[1]
            for name in SAME_HOST if host in SAME_HOST else (host,):
                if name in where and parts[where[name]][1]:
                    parts[where[name]] = parts[where[name]][0], at[0]


def _set_hosts(fields: list[Tree], host: bytes) -> None:
    """Replace the host names and addresses in a list of alternating names and values."""
    for i in range(1, len(fields), 2):
        if fields[i - 1][1] in SAME_HOST and fields[i][1]:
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
