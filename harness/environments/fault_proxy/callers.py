"""Identifies the local process that opened a TCP connection, using Linux's socket tables."""

import os
import socket
import struct
from collections.abc import Iterable, Mapping
from pathlib import Path

from harness.environments.process_tree import ProcessTree
from harness.environments.tcp_sockets import inode_of
from harness.host import Address

PROC = Path("/proc")


def identify_caller(
    peer: Address, own: Address, groups: Mapping[int, str], trees: Iterable[ProcessTree] = ()
) -> str | None:
    """Return the name of the process group that opened a connection; None if it is unknown.

    Args:
        peer: The address of the connection's other end.
        own: The address of the proxy's end.
        groups: Process names by process group id.
        trees: The process trees of the group leaders. Their members count as part of the group.
    """
    inode = socket_inode(peer, own)
    # No process owns a closed socket. Searching for one would delay the other connections, until
    # clients with short timeouts abandon those too.
    if not inode:
        return None
    link = f"socket:[{inode}]"
    if (leader := next((pid for pid in groups if find_descriptor(pid, link)), None)) is not None:
        return groups[leader]
    # The server may be a child of the group leader, if that is a launcher.
    for pid, group in _group_members(groups):
        if find_descriptor(pid, link):
            return groups[group]
    for tree in trees:  # The server may be a daemon that has left the process group.
        if any(find_descriptor(pid, link) for pid in tree.members()):
            return groups[tree.leader]
    return None


def socket_inode(local: Address, remote: Address) -> int | None:
    """Return the inode of a socket, by its local and its remote address; 0 if it is closed."""
    inode = inode_of(local, remote)
    return _inode_from_proc(local, remote) if inode is None else inode


def _inode_from_proc(local: Address, remote: Address) -> int | None:
    """Look up a socket in /proc/net/tcp, which every kernel supports.

    After thousands of connections were closed, this takes a thousand times as long as `inode_of`.
    """
    wanted = f" {_proc_net_address(local)} {_proc_net_address(remote)} "
    text = (PROC / "net" / "tcp").read_text()
    at = text.find(wanted)
    return None if at < 0 else int(text[at:].split(maxsplit=9)[8])


def _proc_net_address(address: Address) -> str:
    """Return an IPv4 address as the kernel prints it."""
    (number,) = struct.unpack("=I", socket.inet_aton(address[0]))
    return f"{number:08X}:{address[1]:04X}"


def _group_members(groups: Mapping[int, str]) -> Iterable[tuple[int, int]]:
    """Yield (pid, group id) for the members of the process groups."""
    for entry in PROC.iterdir():
        if entry.name.isdecimal():
            try:
                if (group := os.getpgid(int(entry.name))) in groups:
                    yield int(entry.name), group
            except ProcessLookupError:
                continue


def find_descriptor(pid: int, link: str) -> str | None:
    """Return the number of a process's descriptor that links to `link`."""
    folder = f"{PROC}/{pid}/fd"
    try:
        numbers = os.listdir(folder)
    except OSError:
        return None
    # A new connection usually has a high number.
    return next((n for n in reversed(numbers) if link_target(f"{folder}/{n}") == link), None)


def link_target(path: str) -> str:
    try:
        return os.readlink(path)
    except OSError:
        return ""
