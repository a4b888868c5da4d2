"""Places an application's processes on the two sides of a partition between servers.

All connections of an application use the links of one client host, so that every other fault
affects them alike. A split blocks single connections, by the process that opened them. The
connections of a test that controls the faults, and those of unidentified processes, are on no side.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from socket import socket
from typing import Final, TypedDict

from harness.environments.fault_proxy.callers import (
    PROC,
    find_descriptor,
    link_target,
    socket_inode,
)
from harness.environments.process_tree import status

MAX_LISTED_PROCESSES: Final = 3  # on each side, so that a split fits into a line of the history
MAX_NAME_CHARS: Final = 60
_PF_FORKNOEXEC: Final = 0x40  # from <linux/sched.h>
_INTERPRETER: Final = re.compile(r"python|pypy|node|bun|deno|ruby|perl|php|java|bash")


class Side(TypedDict):
    """The servers of one side, and the names of the first of its `count` application processes."""

    servers: Sequence[str]
    processes: Sequence[str]
    count: int


@dataclass
class AppProcess:
    """A process of the application that has connected.

    Attributes:
        program: The name of its script or executable.
        origin: The pid of its parent, if it is a fork of a process that had connected.
        side: The index of its side in the active splits; None if there are none.
        descriptor: The number of its latest connection's file descriptor.
    """

    pid: int
    program: str
    command: bytes
    started: int
    origin: int | None
    side: int | None = None
    descriptor: str = ""

    @property
    def name(self) -> str:
        return f"{self.program} (pid {self.pid})"


class Sides:
    """Identifies the processes of an application, and decides which servers each can reach.

    Args:
        sessions: The server's name for each session that the harness has started, or "" for a
            user's program.
        on_change: Receives all blocked pairs of a pid and a server, whenever they change.

    Attributes:
        is_enabled: Whether the connections are an application's, as opposed to a driver's.
        tester: The pid of a test whose subprocesses are the application.
    """

    def __init__(
        self,
        sessions: Mapping[int, str],
        on_change: Callable[[list[tuple[int, str]]], None],
    ) -> None:
        self.is_enabled = False
        self.tester: int | None = None
        self._sessions, self._on_change = sessions, on_change
        self._connected: dict[int, AppProcess] = {}  # by pid, in order of the first connection
        self._exited: list[AppProcess] = []  # their held data must wait for the healing too
        self._has_identified = False
        self._membership: dict[int, bool] = {}  # whether a pid of this machine is the application's
        self._splits: dict[int, Sequence[Sequence[str]]] = {}  # the servers of each side

    # --- identification

    def owner_of(self, sock: socket) -> AppProcess | None:
        """Return the process that opened a connection, and place it on a side if it is new."""
        if not self.is_enabled or not (link := socket_link(sock)):
            return None
        # A process that connects for each request usually gets the same descriptor again.
        for known in self._connected.values():
            if link_target(f"{PROC}/{known.pid}/fd/{known.descriptor}") == link:
                return known
        for pid in self._candidates():
            if descriptor := find_descriptor(pid, link):
                found = None if pid == self.tester else self._connected.get(pid) or self._add(pid)
                if found is not None:
                    found.descriptor = descriptor
                return found
        return None

    def _candidates(self) -> Iterator[int]:
        """Yield the pids that may own a connection, the likeliest first."""
        yield from filter(None, [self.tester, *self._connected])
        pids = [int(name) for name in os.listdir(PROC) if name.isdecimal()]
        known, self._membership = self._membership, {}
        for pid in reversed(pids):
            self._membership[pid] = known[pid] if pid in known else self._is_member(pid)
        yield from (
            p for p, is_own in self._membership.items() if is_own and p not in self._connected
        )

    def _is_member(self, pid: int) -> bool:
        """Return whether a process descends from the tester or the harness, and is no server."""
        harness = os.getppid()
        # The harness is a subprocess of the tester too, and so are the servers that it starts.
        while pid != harness and (found := status(pid)) is not None:
            if found.session in self._sessions:
                return not self._sessions[found.session]
            if found.parent == (self.tester or harness):
                return True
            pid = found.parent
        return False

    def _add(self, pid: int) -> AppProcess | None:
        self._forget_exited()
        try:
            command = (PROC / str(pid) / "cmdline").read_bytes()
            program, is_fork = _program(pid, command), _is_fork(pid)
        except OSError, IndexError:  # it exited before or during a read
            return None
        if (found := status(pid)) is None:
            return None
        origin = found.parent if is_fork and found.parent in self._connected else None
        process = AppProcess(pid, program, command, found.started, origin)
        self._connected[pid], self._has_identified = process, True
        if self._splits:
            self._place(process, with_origin=True)
            self._apply()
        return process

    def _forget_exited(self) -> None:
        for pid, process in list(self._connected.items()):
            if (found := status(pid)) is None or found.started != process.started:
                del self._connected[pid]
                if process.side is not None:
                    self._exited.append(process)

    # --- splits

    def split(self, partition: int, servers: Sequence[Sequence[str]]) -> list[Side] | str:
        """Put processes with each of two groups of servers, and return the sides.

        If that is impossible, return the reason: `one-process` or `unidentified`.
        """
        self._forget_exited()
        if not self._splits and not self._place_all():
            return "one-process" if self._has_identified else "unidentified"
        self._splits[partition] = servers
        self._apply()
        names = [[p.name for p in self._connected.values() if p.side == side] for side in (0, 1)]
        return [
            Side(servers=group, processes=own[:MAX_LISTED_PROCESSES], count=len(own))
            for group, own in zip(servers, names, strict=True)
        ]

    def heal(self, partition: int) -> None:
        self._splits.pop(partition, None)
        if not self._splits:
            self._clear_sides()
        self._apply()

    def separates(self, process: AppProcess | None, server: str) -> bool:
        if process is None or process.side is None:
            return False
        return any(server in sides[1 - process.side] for sides in self._splits.values())

    def _place_all(self) -> bool:
        """Place all processes, and return whether both sides have one.

        A fork stays with its parent, as the process in which rq runs a job does. But if that leaves
        one side empty, a parent's several forks are a pool of workers, and are separated.
        """
        forks = Counter(each.origin for each in self._connected.values())
        for separates_pools in (False, True):
            for each in self._connected.values():
                self._place(each, with_origin=not separates_pools or forks[each.origin] < 2)
            if len({each.side for each in self._connected.values()}) == 2:
                return True
            self._clear_sides()
        return False

    def _place(self, process: AppProcess, *, with_origin: bool) -> None:
        """Choose a side, so that the copies of each command, and of each program, alternate."""
        if with_origin and process.origin in self._connected:
            process.side = self._connected[process.origin].side
            return
        placed = [each for each in self._connected.values() if each.side is not None]
        copies = Counter(each.side for each in placed if each.command == process.command)
        similar = Counter(each.side for each in placed if each.program == process.program)
        everyone = Counter(each.side for each in placed)
        process.side = min((0, 1), key=lambda side: (copies[side], similar[side], everyone[side]))

    def _clear_sides(self) -> None:
        for each in (*self._connected.values(), *self._exited):
            each.side = None
        self._exited.clear()

    def _apply(self) -> None:
        servers = sorted({each for sides in self._splits.values() for s in sides for each in s})
        processes = *self._connected.values(), *self._exited
        self._on_change([(p.pid, s) for p in processes for s in servers if self.separates(p, s)])


def socket_link(accepted: socket) -> str:
    """Return how /proc names the other end of a connection; "" if no local process has it."""
    try:
        inode = socket_inode(accepted.getpeername(), accepted.getsockname())
    except OSError:  # the connection was reset, or this system has no /proc
        return ""
    return f"socket:[{inode}]" if inode else ""


def _is_fork(pid: int) -> bool:
    """Return whether a process still runs its parent's program."""
    fields = (PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
    return bool(int(fields[6]) & _PF_FORKNOEXEC)


def _program(pid: int, command: bytes) -> str:
    """Return the name of a process's script or module, or else of its executable.

    No other part of the command line is used, because an argument or a title may be a secret.
    Raises `OSError` if the process has exited.
    """
    folder = PROC / str(pid)
    executable = (folder / "exe").readlink().name
    if _INTERPRETER.match(executable):
        for before, each in pairwise(command.decode(errors="replace").split("\0")):
            if before == "-m" or os.path.isfile(folder / "cwd" / each):
                return Path(each).name[:MAX_NAME_CHARS]
    return executable[:MAX_NAME_CHARS]
