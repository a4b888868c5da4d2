"""Finds and signals all descendants of a server on this machine.

Neither the process group nor the parent identifies them all: PostgreSQL's backends have groups of
their own, and a daemon has neither its launcher's session nor a living parent. Each server
therefore gets a random *marker*, which its descendants inherit: the soft value of RLIMIT_LOCKS, a
limit that Linux has not enforced since 2.4.25. An environment variable would not work, because
Redis and PostgreSQL overwrite /proc/PID/environ with their process title.

Without /proc, as on macOS, `ps` lists the processes, and there is no marker. The tree then consists
of the session and its descendants, and lacks a daemon that has left both.
"""

import calendar
import contextlib
import ctypes
import os
import resource
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from signal import SIGCONT, SIGKILL, Signals
from typing import Final, NamedTuple

RLIMIT_LOCKS: Final = 10  # Python's `resource` module does not define this constant
# The states in /proc/PID/stat of a process that a signal or a tracer has stopped.
STOPPED_STATES: Final = ("T", "t")
MAX_SCANS: Final = 100  # bounds the race with a process that keeps forking
MAX_STAT_BYTES: Final = 4096  # /proc/PID/stat has 52 numbers and a short name
_PR_SET_PDEATHSIG: Final = 1
_HAS_PROC: Final = sys.platform == "linux" and os.path.exists("/proc/self/stat")


class Status(NamedTuple):
    """The kernel's status of a live process.

    Attributes:
        state: The state letter, such as R, S or T.
        parent: The parent's pid.
        session: The session id.
        started: The start time, in clock ticks since boot; without /proc, in seconds since 1970.
    """

    state: str
    parent: int = 0
    session: int = 0
    started: int = 0


def new_marker() -> int:
    """Return a random RLIMIT_LOCKS value with which to mark a server's processes.

    The value fits in 32 bits and is far above any real number of locks.
    """
    return 2**30 + secrets.randbelow(2**30 - 1)


def set_marker(marker: int) -> None:
    """Set RLIMIT_LOCKS to `marker` for this process and its future descendants.

    Does nothing if the hard limit is too low.
    """
    if sys.platform == "linux":
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(RLIMIT_LOCKS, (marker, resource.getrlimit(RLIMIT_LOCKS)[1]))


def prepare_child(parent: int, marker: int | None) -> Callable[[], None]:
    """Return the function that a child process runs between fork and exec.

    The function sets RLIMIT_LOCKS to any `marker`, by which `ProcessTree` recognizes descendants.
    It also asks Linux to kill the child when `parent` exits, and exits if `parent` already has.
    """

    def prepare() -> None:
        if marker is not None:
            set_marker(marker)
        if sys.platform == "linux":
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, SIGKILL)
            if os.getppid() != parent:
                os._exit(1)

    return prepare


class ProcessTree:
    """A session leader and its descendants, including descendants that outlive it."""

    def __init__(self, leader: int, marker: int | None = None) -> None:
        self.leader = leader
        self.marker = marker
        found = status(leader)
        self._started = None if found is None else found.started
        # A process can only inherit its session or create one. A session leader therefore has no
        # descendant among the kernel's threads, whose session is 0, or in this process's session.
        leads_session = found is not None and found.session == leader
        self._foreign_sessions = {0, os.getsid(0)} - {leader} if leads_session else set[int]()

    def members(self) -> dict[int, Status]:
        """Return the tree's live processes by pid, parents before their children."""
        living, marked = self._scan() if _HAS_PROC else (_list_with_ps("-A"), set())
        reused = self.leader in living and living[self.leader].started != self._started
        session = None if reused else self.leader  # a launcher's pid can be reused after it exits
        known = {p for p, s in living.items() if s.session == session or p in marked}
        children: dict[int, list[int]] = {}
        for pid, each in living.items():
            children.setdefault(each.parent, []).append(pid)
        order = [pid for pid in sorted(known) if living[pid].parent not in known]
        # Breadth-first search: `order` grows during the loop. Children count even without the
        # tree's RLIMIT_LOCKS value, because `su` and `sudo` may reset that limit.
        for pid in order:
            order += children.pop(pid, ())
        return {pid: living[pid] for pid in order}

    def _scan(self) -> tuple[dict[int, Status], set[int]]:
        """Return the live processes that may belong to the tree, and the pids that have its marker.

        A listed process may fork and exit before it is inspected, as a daemon does when it starts.
        The scan therefore continues until /proc lists no new process.
        """
        seen: set[str] = set()
        living, marked = {}, set[int]()
        for _ in range(MAX_SCANS):
            new = [name for name in os.listdir("/proc") if name.isdecimal() and name not in seen]
            if not new:
                break
            seen.update(new)
            pids = list(filter(self._may_be_member, map(int, new)))
            living.update({pid: found for pid in pids if (found := status(pid))})
            marked.update(filter(self.is_marked, pids))
        return living, marked

    def _may_be_member(self, pid: int) -> bool:
        """Exclude a process by its session, which is much cheaper to query than its status."""
        try:
            return os.getsid(pid) not in self._foreign_sessions
        except OSError:  # the status decides whether the process has exited
            return True

    def is_marked(self, pid: int) -> bool:
        if sys.platform != "linux" or self.marker is None:
            return False
        try:
            return resource.prlimit(pid, RLIMIT_LOCKS)[0] == self.marker
        except OSError:  # the process has exited, or is another user's and cannot be signalled
            return False

    def signal(self, number: Signals) -> list[int]:
        """Signal all processes of the tree, even newly forked ones, and return their pids.

        Parents are stopped and killed first and continued last, so that a launcher never reacts to
        the signal that its child received.
        """
        signalled: dict[int, None] = {}
        for _ in range(MAX_SCANS):
            new = [pid for pid in self.members() if pid not in signalled]
            for pid in reversed(new) if number == SIGCONT else new:
                signalled[pid] = None
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, number)
            if not new or number == SIGCONT:
                break
        return list(signalled)

    def is_stopped(self) -> bool:
        """Return whether the whole tree is stopped.

        A process in uninterruptible sleep counts as stopped, because it stops as soon as it wakes.
        """
        states = [each.state for each in self.members().values()]
        return any(s in STOPPED_STATES for s in states) and all(
            s in (*STOPPED_STATES, "D") for s in states
        )


def status(pid: int) -> Status | None:
    """Return the status of a process; None if it has exited."""
    if not _HAS_PROC:
        return _list_with_ps("-p", str(pid)).get(pid)
    try:
        # A signal reads this file for every process, and pathlib and buffers would slow that down.
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            # The command name is in parentheses, and may itself contain spaces and parentheses.
            fields = file.read(MAX_STAT_BYTES).rpartition(b")")[2].split()
        state, threads = fields[0].decode(), int(fields[17])
    except OSError, IndexError:  # it exited before or during the read
        return None
    # A zombie main thread counts as alive while other threads still hold the files and ports.
    if state in ("Z", "X") and threads <= 1:
        return None
    return Status(state, int(fields[1]), int(fields[3]), started=int(fields[19]))


def _list_with_ps(*selection: str) -> dict[int, Status]:
    """Return the live processes that the arguments of `ps` select, by pid."""
    argv = ["ps", *selection, "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "lstart="]
    variables = {**os.environ, "LC_ALL": "C", "TZ": "UTC"}
    listing = subprocess.run(argv, capture_output=True, text=True, check=False, env=variables)
    living = {}
    for line in listing.stdout.splitlines():
        # The process may have exited since. The `ps` of macOS prints no session id.
        with contextlib.suppress(OSError, ValueError):
            pid, parent, state, date = line.strip().split(maxsplit=3)
            started = calendar.timegm(time.strptime(date, "%a %b %d %H:%M:%S %Y"))
            if not state.startswith("Z"):
                living[int(pid)] = Status(state[0], int(parent), os.getsid(int(pid)), started)
    return living
