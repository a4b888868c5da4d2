"""A real process that has the lockstep library preloaded. Every wait for it has a deadline."""

import contextlib
import functools
import hashlib
import os
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from harness.errors import UsageError
from harness.native import _core
from harness.simulation.lockstep.protocol import Kind, Message, decode, encode, is_whole_turn
from harness.simulation.sandbox import outside_sandbox

LIBRARY: Final = "libharness-lockstep.so"
# The real time that one turn may take. A turn usually takes microseconds, but a command that never
# reads a clock is a single turn, and the machine may be busy.
TURN_TIMEOUT_S = 30
_SLOW_TURN_US: Final = 1000  # after each such time, the library checks whether a thread spins
_READ_BYTES: Final = 64 << 10
# jemalloc would return memory to the kernel after a random number of allocations. It seeds that
# with an address that address randomization changes, and INFO shows the result. Redis' own copy of
# jemalloc has the prefix JE_.
_NO_DECAY: Final = "dirty_decay_ms:-1,muzzy_decay_ms:-1"
_VARIABLES: Final = {"TZ": "UTC0", "JE_MALLOC_CONF": _NO_DECAY, "MALLOC_CONF": _NO_DECAY}


class Escaped(Exception):
    """A process cannot be simulated any further. The message follows the process's name."""


def library_path() -> Path:
    """Return the path of the lockstep library. Raises `UsageError` if it was not built."""
    path = Path(_core.__file__).with_name(LIBRARY)
    if not path.is_file():
        raise UsageError(
            "real servers can be simulated only on x86-64 Linux with glibc; use --env local, or "
            "--target redis-model"
        )
    return path


class LockstepProcess:
    """Starts a program, which does nothing until it receives its first turn. Raises `OSError`.

    Args:
        directory: The working directory. The library is linked into its parent.
        log: The file to which the program's output is appended.
        variables: Further environment variables. The program inherits none. Libraries in
            LD_PRELOAD are loaded after the lockstep library.

    Attributes:
        has_replied: Whether the library in the process has sent anything.
    """

    def __init__(
        self, argv: Sequence[str], directory: Path, log: Path, variables: Mapping[str, str]
    ) -> None:
        # Paths that differ between machines would change the size of the server's allocations and
        # replies, so the server sees only the names of the library and of its own binary.
        name, *arguments = argv
        preloaded = f"../{LIBRARY} {variables.get('LD_PRELOAD', '')}".strip()
        self.has_replied = False
        with outside_sandbox():
            with contextlib.suppress(FileExistsError):
                (directory.parent / LIBRARY).symlink_to(library_path())
            ours, theirs = socket.socketpair()
            with ours, theirs, log.open("ab") as output:
                timeout = struct.pack("ll", 0, _SLOW_TURN_US)
                ours.setblocking(True)
                ours.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeout)
                ours.setsockopt(
                    socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", TURN_TIMEOUT_S, 0)
                )
                theirs.setblocking(True)
                self._popen = subprocess.Popen(
                    [os.path.basename(name), *arguments],
                    executable=name,
                    cwd=directory,
                    env={**_VARIABLES, **variables, "LD_PRELOAD": preloaded},
                    stdin=theirs.fileno(),
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                )
                self._fd = ours.detach()

    def take_turn(self, events: bytes) -> list[Message]:
        """Send the events of a turn, and return the process's messages. Raises `Escaped`.

        The last message is WAIT, or EXIT if the process has exited for any reason.
        """
        messages: list[Message] = []
        try:
            while events:
                events = events[os.write(self._fd, events) :]
            rest = b""
            while not is_whole_turn(messages):
                data = self._read()
                if not data:
                    raise ConnectionResetError
                self.has_replied = True
                rest = decode(rest + data, messages)
        except ConnectionError:  # a signal killed it before it could end its turn
            messages.append(Message(Kind.EXIT, 0, [], b""))
        except BlockingIOError:
            raise Escaped(
                f"ran for {TURN_TIMEOUT_S} s of real time without any call that the simulator "
                "intercepts, so it spins or blocks outside the simulation"
            ) from None
        if messages[-1].kind == Kind.ESCAPE:
            raise Escaped(messages[-1].payload.decode(errors="replace"))
        return messages

    def _read(self) -> bytes:
        """Return the next bytes of the stream. Raises `BlockingIOError` after the time limit."""
        deadline = None
        while True:
            try:
                return os.read(self._fd, _READ_BYTES)
            except BlockingIOError:
                now = os.times().elapsed  # the sandbox replaces the clocks of the module `time`
                deadline = deadline or now + TURN_TIMEOUT_S
                if now >= deadline:
                    raise
                os.killpg(self._popen.pid, signal.SIGURG)  # see spinning.c

    def exit_code(self) -> int:
        """Wait for a process that has sent EXIT, and return its exit code. Raises `Escaped`."""
        self._wait_until_gone()
        code = self._popen.wait()
        if code == -signal.SIGSYS:
            raise Escaped("made a system call that is not simulated")
        if code == -signal.SIGKILL:
            raise Escaped("was killed from outside the simulation, perhaps for lack of memory")
        return code

    def close(self) -> None:
        """Kill the process and its children, if they still run. Raises `Escaped`."""
        if self._fd < 0:
            return
        try:
            if self._popen.returncode is None:  # otherwise its pid may have been reused
                os.killpg(self._popen.pid, signal.SIGKILL)
                self._wait_until_gone()
                self._popen.wait()
        finally:
            os.close(self._fd)
            self._fd = -1

    def _wait_until_gone(self) -> None:
        """Wait for the end of the stream: the process and all its children have then exited."""
        try:
            with contextlib.suppress(ConnectionError):
                while self._read():
                    continue
        except BlockingIOError:
            raise Escaped(f"did not exit within {TURN_TIMEOUT_S} s of real time") from None


def check_binary(binary: Path) -> str:
    """Return the SHA-256 hash of a server binary. Raises `UsageError` if it cannot be simulated."""
    return _check_version_of_binary(binary, binary.stat().st_ctime_ns)


@functools.cache  # a hunt assembles hundreds of runs
def _check_version_of_binary(binary: Path, changed_ns: int) -> str:
    """Run the binary with --version, which is harmless even if it does not load the library."""
    with tempfile.TemporaryDirectory(prefix="harness-binary-") as folder:
        directory = Path(folder) / "data"
        directory.mkdir()
        process = LockstepProcess([str(binary), "--version"], directory, directory / "log", {})
        try:
            turn = encode(Kind.START, 0, 0, 0, 1) + encode(Kind.RUN, 0, 0, 0, -1)
            while (last := process.take_turn(turn)[-1]).kind == Kind.WAIT:
                turn = encode(Kind.RUN, 0, last.values[0], last.values[0], -1)
            if not process.has_replied:
                raise Escaped("is a script, or is not linked dynamically against glibc")
        except Escaped as e:
            raise UsageError(f"{binary} cannot be simulated: it {e}; use --env local") from None
        finally:
            process.close()
    with binary.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
