"""Replies that name servers, with the addresses at which other programs reach those.

A client of Redis Cluster or of Sentinel goes where the servers send it. Servers of our own announce
the ports of the fault proxy; those that run already announce themselves, so the proxy changes what
they say: MOVED, ASK, REDIRECT, CLUSTER SLOTS, SHARDS, NODES, ROLE, INFO, the replies of SENTINEL,
and its messages such as `+switch-master`. It looks for known addresses, not for commands: in all of
them a host is followed by its port, or both have names. CLUSTER NODES and SLOTS also give a node's
other host name or address, which clients combine with the same port, so that is rewritten too.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from harness.host import Address

LINES: Final = b"+-:_#,("  # the kinds of RESP that are a line; `$=!` are strings
STRINGS: Final = b"$=!"
PAIRED: Final = b"%|"
# Between a host and its port in a text: MOVED and CLUSTER NODES, messages of Sentinels, INFO.
BETWEEN: Final = rb"(:| |,port=|\r\nmaster_port:)"
FIELDS: Final = ((b"ip", b"port"), (b"ip", b"tls-port"), (b"master-host", b"master-port"))
SAME_HOST: Final = (b"ip", b"endpoint", b"hostname")
OF_SENTINELS: Final = re.compile(rb"[+-][a-z-]+")  # channels
REDIRECTIONS: Final = (b"-MOVED ", b"-ASK ", b"-REDIRECT ")
HOST_NAME: Final = rb"(?:(@\d+,)[^\s,]+)?"  # after the port in CLUSTER NODES
MESSAGES: Final = (b"message", b"pmessage")

# A part of a reply: its kind, and its text, its parts, or None.
Part = tuple[int, "bytes | list[Part] | None"]


class Names:
    """The public addresses of servers, by those that the servers know."""

    def __init__(self) -> None:
        self._public: dict[tuple[bytes, bytes], tuple[bytes, bytes]] = {}
        self._own: dict[str, bytes] = {}  # the host of each process
        self._known: re.Pattern[bytes] | None = None

    def __bool__(self) -> bool:
        return bool(self._public)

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
        part, end = _parsed(reply, 0)
        if end < len(reply) or _is_of_users(part):  # after attributes, which no server sends here
            return reply
        return _encoded(self._changed(part, self._own.get(process, b"")))

    def _changed(self, part: Part, own: bytes) -> Part:
        kind, value = part
        if isinstance(value, bytes):
            return kind, self._in_text(value, own)
        if value is None:
            return part
        parts = [self._changed(each, own) for each in value]
        self._change_pairs(parts, own)
        if kind in PAIRED or len(parts) % 2 == 0:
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

    def _change_pairs(self, parts: list[Part], own: bytes) -> None:
        """Change each host that is followed by its port."""
        for i in range(len(parts) - 1):
            (kind, host), (kind_of_port, port) = parts[i : i + 2]
            if isinstance(host, list) or not isinstance(port, bytes):
                continue
            at = self._public.get((host or own, port))
            if at is not None:
                parts[i] = kind if kind in STRINGS else STRINGS[0], at[0]
                parts[i + 1] = kind_of_port, at[1]
                # A node in CLUSTER SLOTS is its host, port, id, and a map with its other names.
                if i == 0 and len(parts) == 4 and isinstance(metadata := parts[3][1], list):
                    _set_hosts(metadata, at[0])

    def _change_fields(self, parts: list[Part], own: bytes) -> None:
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


def _set_hosts(fields: list[Part], host: bytes) -> None:
    """Replace the host names and addresses in a list of alternating names and values."""
    for i in range(1, len(fields), 2):
        if fields[i - 1][1] in SAME_HOST and fields[i][1]:
            fields[i] = STRINGS[0], host


def _is_text(value: object) -> bool:
    return isinstance(value, bytes)


def _is_of_users(part: Part) -> bool:
    """Return whether it is a message of an application, and of no Sentinel."""
    _, parts = part
    if not isinstance(parts, list) or not parts or parts[0][1] not in MESSAGES:
        return False
    channel = parts[-2][1]
    return not (isinstance(channel, bytes) and OF_SENTINELS.fullmatch(channel))


def _parsed(data: bytes, at: int) -> tuple[Part, int]:
    """Return the part of a reply that begins at a position, and where the next one does."""
    end = data.index(b"\r\n", at)
    kind, head, after = data[at], data[at + 1 : end], end + 2
    if kind in LINES:
        return (kind, head), after
    size = int(head)
    if size < 0:
        return (kind, None), after
    if kind in STRINGS:
        return (kind, data[after : after + size]), after + size + 2
    parts: list[Part] = []
    for _ in range(size * (2 if kind in PAIRED else 1)):
        part, after = _parsed(data, after)
        parts.append(part)
    return (kind, parts), after


def _encoded(part: Part) -> bytes:
    kind, value = part
    if value is None:
        return b"%c-1\r\n" % kind
    if isinstance(value, list):
        size = len(value) // 2 if kind in PAIRED else len(value)
        return b"%c%d\r\n" % (kind, size) + b"".join(map(_encoded, value))
    if kind in LINES:
        return b"%c%s\r\n" % (kind, value)
    return b"%c%d\r\n%s\r\n" % (kind, len(value), value)
