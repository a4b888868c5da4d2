"""Runs commands in forks of a process that has already imported the harness.

Imports are half of the cost of a short run. The warm process, `warm_server`, runs no command
itself, and knows only what Python needs at start-up. A command therefore cannot depend on an
earlier command. It receives the other variables, its folder and its streams with its request.

The pytest plugin loads this file by its path, so it imports only the standard library.
"""

import _socket  # a user's tests may have replaced `socket.socket`, as pytest-socket does
import contextlib
import io
import json
import os
import resource
import selectors
import signal
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

# The prefixes of the variables that Python, the C libraries and coverage.py read at start-up.
STARTUP_VARIABLES: Final = (
    *("PYTHON", "_PYTHON", "HOME", "LANG", "LC_", "TZ"),
    *("LD_", "GLIBC_", "MALLOC_", "OPENSSL_", "ASAN_", "UBSAN_", "COV"),
)
STOP_TIMEOUT_S: Final = 2.0  # between interrupting an abandoned command and killing it
_LIMITS: Final = range(16)  # all resource limits of Linux; `resource` does not name each
_MAX_REPLY_BYTES: Final = 64


def can_fork() -> bool:
    """Return whether the caller may use a `WarmProcess`, which dies with the caller's thread."""
    return sys.platform == "linux" and threading.current_thread() is threading.main_thread()


def startup_variables(env: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in env.items() if name.startswith(STARTUP_VARIABLES)}


def _inherited_state() -> object:
    """Return the settings that a new child would inherit, and that a test may have changed."""
    assert sys.platform == "linux"
    os.umask(mask := os.umask(0o077))
    user = os.getresuid(), os.getresgid(), os.getgroups()
    scheduling = os.nice(0), os.sched_getaffinity(0)
    return os.getpid(), mask, user, scheduling, [resource.getrlimit(each) for each in _LIMITS]


def _socket_pair() -> tuple[_socket.socket, _socket.socket]:
    pair = _socket.socketpair(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    for each in pair:
        each.setblocking(True)  # despite `socket.setdefaulttimeout`
    return pair


class WarmProcess:
    """Starts a warm process on demand, and replaces it when a new one would differ.

    Args:
        command: A command that calls `warm_server.serve`.
    """

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._running: tuple[subprocess.Popen[bytes], _socket.socket, object] | None = None

    def connect(self, env: Mapping[str, str]) -> _socket.socket:
        """Return the socket for commands with these variables. PYTHONPATH must be absolute."""
        variables = startup_variables(env)
        state = variables, _inherited_state()
        if self._running is not None:
            process, requests, original = self._running
            if state == original and process.poll() is None:
                return requests
        self.close()
        requests, server_end = _socket_pair()
        with contextlib.closing(server_end):
            process = subprocess.Popen(
                self._command,
                stdin=server_end.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,  # after a failure, a new process repeats the error
                cwd="/",
                env=variables,
                start_new_session=True,
            )
        self._running = process, requests, state
        return requests

    def close(self) -> None:
        """Kill the warm process, and with it any remaining forks."""
        if self._running is not None:
            (process, requests, _), self._running = self._running, None
            requests.close()
            process.kill()
            process.wait()


@contextlib.contextmanager
def forked(
    requests: _socket.socket,
    argv: Sequence[str],
    cwd: str | os.PathLike[str],
    env: Mapping[str, str],
    streams: Sequence[int],
) -> Iterator[_socket.socket | None]:
    """Start a command, and yield the argument for `exit_code`, or None if it could not start.

    An exception in the block, such as a test's timeout, stops the command.

    Args:
        streams: The descriptors of standard output, standard error and standard input.
    """
    request = {"name": "harness", "argv": argv, "folder": os.path.abspath(cwd), "env": dict(env)}
    replies, server_end = _socket_pair()
    descriptors = b"".join(struct.pack("i", each) for each in (server_end.fileno(), *streams))
    with contextlib.closing(replies):
        # Sending fails if the warm process has died, or if the request is too large.
        with contextlib.closing(server_end), contextlib.suppress(OSError):
            message = json.dumps(request).encode()
            requests.sendmsg([message], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, descriptors)])
        pid = replies.recv(_MAX_REPLY_BYTES)
        if not pid.isdigit():
            yield None
            return
        try:
            yield replies
        except BaseException:
            _stop(int(pid), replies)
            raise


def exit_code(replies: _socket.socket) -> int:
    """Wait for a forked command to exit. Without a reply, it died with the warm process."""
    reply = replies.recv(_MAX_REPLY_BYTES)
    return int(reply.split()[1]) if reply else -signal.SIGKILL


def _stop(pid: int, replies: _socket.socket) -> None:
    """Interrupt a command as Ctrl-C does, kill it if necessary, and wait for its exit."""
    with selectors.DefaultSelector() as selector:
        selector.register(replies, selectors.EVENT_READ)
        if not selector.select(0):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGINT)
            selector.select(STOP_TIMEOUT_S)
    replies.shutdown(_socket.SHUT_WR)  # the warm process then kills the command
    exit_code(replies)


def run_forked(
    requests: _socket.socket,
    argv: Sequence[str],
    cwd: str | os.PathLike[str],
    env: Mapping[str, str],
    *,
    timeout_s: float | None = None,
    merge_stderr: bool = False,
) -> subprocess.CompletedProcess[str] | None:
    """Like `subprocess.run` with captured text and no input. Returns None if it cannot fork."""
    with contextlib.ExitStack() as stack:
        with contextlib.ExitStack() as child_ends:
            outputs, streams = {}, []
            for _ in range(2):
                reader, writer = os.pipe()
                stack.callback(os.close, reader)
                child_ends.callback(os.close, writer)
                outputs[reader] = io.BytesIO()
                streams.append(writer)
            if merge_stderr:
                streams[1] = streams[0]
            streams.append(child_ends.enter_context(io.FileIO(os.devnull)).fileno())
            replies = stack.enter_context(forked(requests, argv, cwd, env, streams))
        if replies is None:
            return None
        if not _collect(outputs, replies, timeout_s):
            printed, errors = (each.getvalue() for each in outputs.values())
            raise subprocess.TimeoutExpired(argv, timeout_s or 0, printed, errors)
        code = exit_code(replies)
    out, err = (
        io.TextIOWrapper(io.BytesIO(each.getvalue()), "locale").read() for each in outputs.values()
    )
    return subprocess.CompletedProcess(argv, code, out, err)


def _collect(
    outputs: Mapping[int, io.BytesIO], replies: _socket.socket, timeout_s: float | None
) -> bool:
    """Read pipes until they end and the exit code has arrived. Returns False after a timeout."""
    started = time.monotonic()
    with selectors.DefaultSelector() as selector:
        for descriptor in (*outputs, replies.fileno()):
            selector.register(descriptor, selectors.EVENT_READ)
        while selector.get_map():
            left_s = None if timeout_s is None else started + timeout_s - time.monotonic()
            if left_s is not None and left_s <= 0:
                return False
            for key, _ in selector.select(left_s):
                if key.fd in outputs and (data := os.read(key.fd, io.DEFAULT_BUFFER_SIZE)):
                    outputs[key.fd].write(data)
                else:
                    selector.unregister(key.fd)
    return True
