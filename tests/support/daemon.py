"""Starts server processes for tests, and fails fast if a server exits.

A server may exit at once, for example because of an unknown option or a port that is in use. A
fixture that keeps waiting, or passes the address to a test, then makes each test time out without
an explanation. Every fixture therefore starts its servers here and waits with `Daemon.until`, which
fails as soon as the process exits and shows the last lines of its output.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import redis

from harness.environments.ports import LOOPBACK

LAST_LINES = 4  # Redis names a bad option in the lines above its final error


def missing_tool_message(packages: Mapping[str, str]) -> str | None:
    """Return an installation hint for the first missing tool, or None if all are installed.

    Args:
        packages: The Debian package of each tool.
    """
    for tool, package in packages.items():
        if shutil.which(tool, path=f"{os.environ['PATH']}:/usr/sbin:/sbin") is None:
            return f"no {tool}: apt install {package}"
    return None


class Daemon:
    """A process that runs until `stop` is called. Keyword options go to `subprocess.Popen`."""

    def __init__(self, argv: Sequence[str | Path], **options: Any) -> None:
        self._name = Path(argv[0]).name
        self._output = tempfile.TemporaryFile()  # noqa: SIM115  (closed by `stop`)
        self.process: subprocess.Popen[bytes] = subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=self._output, stderr=self._output, **options
        )

    def recent_output(self) -> str:
        """Return the last lines of the process's stdout and stderr."""
        size = os.fstat(self._output.fileno()).st_size
        # Use `pread`, because seeking would move the offset at which the process writes.
        end = os.pread(self._output.fileno(), 4000, max(0, size - 4000))
        lines = [line.strip() for line in end.decode(errors="replace").splitlines()]
        return "\n".join([line for line in lines if line][-LAST_LINES:]) or "(no output)"

    def full_output(self) -> str:
        """Return everything that the process has written to stdout and stderr."""
        size = os.fstat(self._output.fileno()).st_size
        return os.pread(self._output.fileno(), size, 0).decode(errors="replace")

    def check(self) -> None:
        """Raise AssertionError if the process has exited."""
        code = self.process.poll()
        if code is not None:
            raise AssertionError(f"{self._name} has ended with {code}: {self.recent_output()}")

    def until(self, condition: Callable[[], object], what: str, timeout_s: float = 30) -> None:
        """Wait until a condition holds, treating connection errors as false. `what` describes the
        failure.
        """
        deadline = time.monotonic() + timeout_s
        while True:
            self.check()
            with contextlib.suppress(OSError, redis.RedisError):
                if condition():
                    return
            if time.monotonic() > deadline:
                raise AssertionError(
                    f"{self._name}: {what} after {timeout_s:g} s: {self.recent_output()}"
                )
            time.sleep(0.02)

    def until_it_listens(self, port: int, host: str = LOOPBACK) -> None:
        def listens() -> bool:
            socket.create_connection((host, port), 1).close()
            return True

        self.until(listens, f"no process is listening on {host}:{port}")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self._output.close()


def redis_process(binary: Path, folder: Path, port: int, *options: str | Path) -> Daemon:
    """Start Redis or Valkey on the data in a folder, and wait until it accepts connections.

    Automatic saves are disabled.
    """
    folder.mkdir(parents=True, exist_ok=True)
    daemon = Daemon(
        [
            binary,
            "--port",
            str(port),
            "--dir",
            folder,
            "--save",
            "",
            "--repl-diskless-sync-delay",
            "0",
            *options,
        ],
        cwd=folder,
    )
    try:
        daemon.until_it_listens(port)
    except BaseException:
        daemon.stop()
        raise
    return daemon
