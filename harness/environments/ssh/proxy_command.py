"""Connects to an SSH host through a command, for ProxyJump and ProxyCommand.

The command's stdin and stdout are one end of a socket pair. paramiko's own `ProxyCommand` is not
used, because it reads pipes in its own loop and leaks the process and the pipes.
"""

import shlex
import socket
import subprocess
import tempfile


class ProxyCommand:
    """A running SSH proxy command. The constructor raises OSError if it cannot start.

    Attributes:
        socket: Connected to the command's stdin and stdout, and thereby to the host.
    """

    def __init__(self, command: str) -> None:
        self.socket, child_end = socket.socketpair()
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115  # closed by `close`
        with child_end:
            try:
                self._process = subprocess.Popen(
                    shlex.split(command),
                    stdin=child_end.fileno(),
                    stdout=child_end.fileno(),
                    stderr=self._stderr,
                )
            except OSError, ValueError:
                self.socket.close()
                self._stderr.close()
                raise

    def last_error(self) -> str:
        """Return the last line of the command's error output."""
        self._stderr.seek(0)
        lines = self._stderr.read().decode(errors="replace").strip().splitlines()
        return lines[-1] if lines else ""

    def close(self) -> None:
        self.socket.close()
        self._process.kill()
        self._process.wait()
        self._stderr.close()
