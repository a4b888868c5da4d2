"""Which process of this machine has opened a TCP connection, by Linux' tables of sockets."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterable, Mapping
from pathlib import Path

from harness.environments.process_tree import ProcessTree
from harness.host import Address

PROC = Path("/proc")
# Of <linux/sock_diag.h> and <linux/inet_diag.h>.
SOCK_DIAG, BY_FAMILY, REQUEST, ANY_STATE = 4, 20, 1, 0xFFFFFFFF
HEADER_BYTES = 16
INODE_AT = HEADER_BYTES + 68


def caller(
    peer: Address, own: Address, groups: Mapping[int, str], trees: Iterable[ProcessTree] = ()
) -> str | None:
    """Return the name of the process group that has opened a connection; None if it is none of
    these. `peer`, `own`: the addresses at the other end and at ours. `groups`: names by group id.
    `trees`: those of the groups' leaders; their other members count as the group.
    """
    inode = _inode(peer, own)
    if inode is None:
        return None
    found = f"socket:[{inode}]"
    if (leader := next((pid for pid in groups if _has(pid, found)), None)) is not None:
        return groups[leader]
    for pid, group in _others(groups):  # a launcher may have started the server
        if _has(pid, found):
            return groups[group]
    for tree in trees:  # or daemonized it
        if any(_has(pid, found) for pid in tree.members()):
            return groups[tree.leader]
    return None


def _inode(local: Address, remote: Address) -> int | None:
    """Return the inode of a socket, by its local and its remote address."""
    return _asked(local, remote) or _listed(local, remote)


def _asked(local: Address, remote: Address) -> int | None:
    """Ask the kernel for one socket (sock_diag(7)). None if it does not tell. The table of all
    sockets takes it a thousand times as long when thousands of connections were closed lately."""
    ends = struct.pack(
        "!HH16s16s", local[1], remote[1], socket.inet_aton(local[0]), socket.inet_aton(remote[0])
    )
    any_interface, any_cookie = 0, 0xFFFFFFFF
    asked = struct.pack("=BBBBI", socket.AF_INET, socket.IPPROTO_TCP, 0, 0, ANY_STATE) + ends
    asked += struct.pack("=III", any_interface, any_cookie, any_cookie)
    header = struct.pack("=IHHII", HEADER_BYTES + len(asked), BY_FAMILY, REQUEST, 1, 0)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, SOCK_DIAG) as kernel:
            kernel.send(header + asked)
            reply = kernel.recv(1 << 13)
    except OSError:
        return None
    (kind,) = struct.unpack_from("=H", reply, 4)
    return int(struct.unpack_from("=I", reply, INODE_AT)[0]) or None if kind == BY_FAMILY else None


def _listed(local: Address, remote: Address) -> int | None:
    """Find a socket in the table of all, which every kernel has."""
    wanted = f" {_hex(local)} {_hex(remote)} "
    text = (PROC / "net" / "tcp").read_text()
    at = text.find(wanted)
    return None if at < 0 else int(text[at:].split(maxsplit=9)[8])


def _hex(address: Address) -> str:
    """Return an IPv4 address as the kernel prints it."""
    (number,) = struct.unpack("=I", socket.inet_aton(address[0]))
    return f"{number:08X}:{address[1]:04X}"


def _others(groups: Mapping[int, str]) -> Iterable[tuple[int, int]]:
    """Return the members of some process groups, each with its group."""
    for entry in PROC.iterdir():
        if entry.name.isdecimal():
            try:
                if (group := os.getpgid(int(entry.name))) in groups:
                    yield int(entry.name), group
            except ProcessLookupError:
                continue


def _has(pid: int, link: str) -> bool:
    """Return whether a process has an open file, by what its link says."""
    try:
        with os.scandir(PROC / str(pid) / "fd") as files:
            return any(_target(file.path) == link for file in files)
    except OSError:
        return False


def _target(path: str) -> str:
    try:
        return os.readlink(path)
    except OSError:
        return ""
