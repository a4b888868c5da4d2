"""The fork server: imports the modules of a Python server once, and forks each of its processes.

Imports are most of the CPU time that a Python server needs to start. A forked process has its own
session, working directory, log and `ProcessTree` marker, like a process that the harness executes.
It shares the fork server's command line, environment variables and hash seed.

The harness sends each request with one end of a new socket pair. On that socket, the forked process
sends its pid once it can be signalled, and the fork server later sends `exit CODE`. Linux kills the
fork server when the harness exits, and the forked processes when the fork server exits.

The fork server of `multiprocessing` does not fit: a program can have only one, whereas each set of
environment variables needs its own, and it cannot be stopped and reaped at the end of a run.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from harness.environments.process_tree import new_marker, prepare_child
from harness.inputs.search_path import python_command

if TYPE_CHECKING:
    from harness.environments.protocol import ProcessSpec

MAX_REQUEST_BYTES: Final = 1 << 20
_EXIT: Final = b"exit "
# The start of every command that runs a module with this interpreter.
_PYTHON: Final = python_command("")[:-1]


def can_fork(spec: ProcessSpec) -> bool:
    """Return whether `spec` permits forking, and a fork is equivalent to executing its command."""
    return (
        sys.platform == "linux"
        and bool(spec.fork_after_imports)
        and list(spec.argv[: len(_PYTHON)]) == _PYTHON
        # The library for disk and clock faults attaches to one process when the process is loaded.
        and "LD_PRELOAD" not in spec.env
    )


class ForkedProcess:
    """A child of the fork server, with the `pid` and `wait` of `asyncio.subprocess.Process`."""

    def __init__(self, pid: int, replies: socket.socket) -> None:
        self.pid = pid
        self._replies = replies

    async def wait(self) -> int:
        """Wait for the process to exit, and return its exit code. Call it only once."""
        with self._replies:
            reply = await _receive(self._replies)
        # Without a reply, the fork server has died, and Linux kills its children.
        return int(reply.removeprefix(_EXIT)) if reply else -signal.SIGKILL


class ForkServer:
    """The harness's handle to a fork server."""

    def __init__(
        self, process: asyncio.subprocess.Process, requests: socket.socket, log: Path
    ) -> None:
        self._process = process
        self._requests = requests
        self._log = log

    @classmethod
    async def open(cls, modules: Sequence[str], env: Mapping[str, str], log: Path) -> ForkServer:
        """Start a fork server that imports `modules`. Raises OSError."""
        with log.open("ab") as output:
            requests, server_end = _socket_pair()
            with server_end, contextlib.ExitStack() as on_error:
                on_error.enter_context(requests)
                process = await asyncio.create_subprocess_exec(
                    *python_command(__name__, *modules),
                    stdin=server_end.fileno(),
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    cwd=log.parent,
                    env=env,
                    start_new_session=True,
                    preexec_fn=prepare_child(os.getpid(), new_marker()),
                )
                on_error.pop_all()
        return cls(process, requests, log)

    async def fork(self, spec: ProcessSpec, folder: str, log: int, marker: int) -> ForkedProcess:
        """Run a spec that `can_fork` in `folder`, with its output on the descriptor `log`.

        Raises OSError.
        """
        argv = [os.fspath(argument) for argument in spec.argv[len(_PYTHON) :]]
        request = json.dumps({"name": spec.name, "argv": argv, "folder": folder, "marker": marker})
        replies, server_end = _socket_pair()
        with contextlib.ExitStack() as on_error:
            on_error.enter_context(replies).setblocking(False)
            with server_end, contextlib.suppress(ConnectionError):
                descriptors = [server_end.fileno(), log, log]
                socket.send_fds(self._requests, [request.encode()], descriptors)
            reply = await _receive(replies)
            if not reply.isdigit():
                raise ChildProcessError(0, f"the fork server failed; see {self._log}")
            on_error.pop_all()
        return ForkedProcess(int(reply), replies)

    @property
    def ended(self) -> bool:
        return self._process.returncode is not None

    async def close(self) -> None:
        """Kill the fork server, and with it any remaining children."""
        self._requests.close()
        with contextlib.suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return connected sockets that preserve message boundaries and report when the peer closes."""
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


async def _receive(replies: socket.socket) -> bytes:
    """Return the next reply, or b"" if the fork server has exited."""
    return await asyncio.get_running_loop().sock_recv(replies, 64)


# --- the fork server's process


def serve(requests: socket.socket) -> dict[str, Any]:
    """Fork a process for each request. Returns only in a child, with its request.

    A request's descriptors are the socket for replies, standard output, standard error and,
    optionally, standard input.
    """
    server_pid = os.getpid()
    children: dict[int, socket.socket] = {}  # the socket for replies, by pid
    child_exited, wakeup = _socket_pair()
    wakeup.setblocking(False)
    signal.set_wakeup_fd(wakeup.fileno(), warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    while True:
        ready, _, _ = select.select([child_exited, requests, *children.values()], [], [])
        for pid, replies in children.items():
            if replies in ready:  # the harness has closed its end, because the start was cancelled
                os.kill(pid, signal.SIGKILL)
        if child_exited in ready:
            child_exited.recv(1)
            _report_exits(children)
        if requests not in ready:
            continue
        request, descriptors, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 4)
        if not request:
            sys.exit()
        replies, streams = socket.socket(fileno=descriptors[0]), descriptors[1:]
        if pid := os.fork():
            children[pid] = replies
            for stream in streams:
                os.close(stream)
            continue
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
        for inherited in (requests, child_exited, wakeup, *children.values()):
            inherited.close()
        return _enter_child(json.loads(request), server_pid, replies, streams)


def _report_exits(children: dict[int, socket.socket]) -> None:
    for pid in list(children):
        exited, status = os.waitpid(pid, os.WNOHANG)
        if exited:
            with children.pop(pid) as replies, contextlib.suppress(ConnectionError):
                replies.send(_EXIT + b"%d" % os.waitstatus_to_exitcode(status))


def _enter_child(
    request: dict[str, Any], server_pid: int, replies: socket.socket, streams: Sequence[int]
) -> dict[str, Any]:
    """Give a forked process the state of an executed one, and return its request."""
    os.setsid()
    prepare_child(server_pid, request.get("marker"))()
    os.chdir(request["folder"])
    with contextlib.suppress(OSError):  # the name that `top` and `ps -e` show
        Path("/proc/self/comm").write_text(request["name"], encoding="utf-8")
    with replies:
        replies.send(b"%d" % os.getpid())
    for stream, standard in zip(streams, (1, 2, 0), strict=False):
        os.dup2(stream, standard)
        os.close(stream)
    return request


def warm_up(modules: Iterable[str]) -> socket.socket:
    """Import modules for all forks, and return the socket for requests, which was stdin."""
    requests = socket.socket(fileno=os.dup(0))
    with Path(os.devnull).open("rb") as empty:
        os.dup2(empty.fileno(), 0)
    gc.disable()  # imports create many objects, but almost no garbage
    for module in modules:
        # A module may be optional. If a child needs it, the error appears in the child's log.
        with contextlib.suppress(ImportError):
            importlib.import_module(module)
    gc.freeze()  # a collection in a child would otherwise copy the shared memory pages
    gc.enable()
    return requests


def main() -> None:
    sys.argv = serve(warm_up(sys.argv[1:]))["argv"]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
