"""SSH connections with paramiko, and persistent shells on them.

A shell is one `sh` that reads scripts from a channel, so a script costs one round trip and no new
SSH session. Scripts never appear in process arguments, where other users could read them.
"""

import asyncio
import contextlib
import functools
import os
import re
import secrets
import shlex
import threading
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness.environments.shell import SCRIPT_TIMEOUT_S
from harness.environments.ssh.config import HostConfig, Login, host_config
from harness.environments.ssh.known_hosts import HostKeyRejected, KnownHost
from harness.environments.ssh.proxy_command import ProxyCommand
from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.deployment_options import Place
from harness.inputs.files import TooLarge, read_bounded, require_small_file

CONNECT_TIMEOUT_S = 8.0
UPLOAD_TIMEOUT_S = 60.0  # without any progress
UPLOAD_CHUNK_BYTES = 256 * 1024
KEEPALIVE_S = 5
SPARE_SHELLS = 6  # OpenSSH allows 10 channels on a connection by default
PASSWORD = "HARNESS_SSH_PASSWORD"


class HostConnection:
    """An SSH connection to one host.

    Attributes:
        address: The IP address at which the host was reached.
        here: This machine's address, as the host sees it.
        uid: The login user's numeric id on the host.
        user: A shell of the login user.
        root: A root shell if sudo needs no password; otherwise the same as `user`.
    """

    def __init__(self, login: Login, place: Place) -> None:
        self.login = login
        self.address = ""
        self.here = ""
        self.uid = ""
        self._place = place
        self._client: Any = None
        self._proxy_command: ProxyCommand | None = None
        self._threads = ThreadPoolExecutor(
            max_workers=4 + SPARE_SHELLS, thread_name_prefix=f"ssh-{login.name}"
        )
        self.user = RemoteShell(self, "exec sh")
        self.root = self.user
        self._spare: asyncio.LifoQueue[RemoteShell] = asyncio.LifoQueue()
        for _ in range(SPARE_SHELLS):  # a shell opens its channel on first use
            self._spare.put_nowait(RemoteShell(self, "exec sh"))

    @functools.cached_property
    def config(self) -> HostConfig:
        """The host's settings in the user's SSH configuration. Raises `UsageError`."""
        return host_config(self.login)

    @contextlib.asynccontextmanager
    async def spare_shell(self) -> AsyncIterator[RemoteShell]:
        """Borrow a shell for a slow script, which would delay heartbeats and faults in `user`."""
        shell = await self._spare.get()
        try:
            yield shell
        finally:
            self._spare.put_nowait(shell)

    async def in_thread(self, call: Any, *args: Any) -> Any:
        return await asyncio.get_running_loop().run_in_executor(self._threads, call, *args)

    async def open(self) -> None:
        """Connect. Raises `UsageError` for a configuration error, else `EnvironmentFailed`."""
        await self.in_thread(self._connect)
        # SSH_CONNECTION holds the client's address and port, then the server's address and port.
        script = "id -u; echo ${SSH_CONNECTION:--}; sudo -n true 2>/dev/null && echo sudo\ntrue\n"
        fields = (await self.user.run(script)).split()
        if len(fields) < (2 if self.address else 5) or not fields[0].isdecimal():
            raise EnvironmentFailed(
                f"host {self.login.name}: the SSH user's login shell is not a POSIX shell"
            )
        self.uid = fields[0]
        if self.address:
            self.here = fields[1]  # this machine's address, as the host sees it
        else:  # connected through a jump host, which may itself be a host of the run
            self.address = fields[3]
        if fields[0] != "0" and "sudo" in fields:
            self.root = RemoteShell(self, "exec sudo -n sh")

    def _connect(self) -> None:
        import paramiko

        name = self.login.name
        client = paramiko.SSHClient()
        if self._place.identity is not None and not Path(self._place.identity).is_file():
            raise UsageError(f"--identity {self._place.identity}: no such file")
        destination = self.config
        for key in [self._place.identity] if self._place.identity else destination.keys:
            try:
                require_small_file(key)
            except TooLarge as e:
                raise UsageError(f"cannot read the SSH key {key}: {e.strerror}") from e
            except OSError:
                pass  # paramiko reports an unreadable key
        known_host = self._read_known_hosts(destination)
        client.set_missing_host_key_policy(known_host)
        try:
            self._proxy_command = (
                None if destination.proxy is None else ProxyCommand(destination.proxy)
            )
            client.connect(
                destination.host,
                port=destination.port,
                username=destination.user,
                key_filename=self._place.identity or destination.keys or None,
                sock=None if self._proxy_command is None else self._proxy_command.socket,
                password=os.environ.get(PASSWORD),
                timeout=CONNECT_TIMEOUT_S,
                banner_timeout=CONNECT_TIMEOUT_S,
                auth_timeout=CONNECT_TIMEOUT_S,
                transport_factory=known_host.create_transport,
            )
        except HostKeyRejected as e:
            client.close()
            raise UsageError(f"--hosts {name}: {e}") from e
        except paramiko.SSHException as e:
            if not known_host.is_verified:
                raise EnvironmentFailed(f"host {name}: {self._failure_reason(e)}") from e
            reason = _login_failure(client.get_transport(), e)
            client.close()
            raise UsageError(
                f"--hosts {name}: SSH authentication failed ({reason}); specify user@host, pass "
                f"--identity, use an SSH agent, or set {PASSWORD}"
            ) from e
        except (OSError, EOFError) as e:
            if known_host.is_verified and isinstance(e, OSError) and e.filename:
                client.close()
                raise UsageError(f"cannot read the SSH key {e.filename}: {e.strerror}") from e
            raise EnvironmentFailed(f"cannot reach host {name}: {self._failure_reason(e)}") from e
        transport = client.get_transport()
        transport.set_keepalive(KEEPALIVE_S)
        if destination.proxy is None:
            self.address = transport.sock.getpeername()[0]
        self._client = client

    def _failure_reason(self, error: Exception) -> str:
        """Return why connecting failed, preferring the proxy command's error message."""
        return (self._proxy_command.last_error() if self._proxy_command is not None else "") or str(
            error
        )

    def _read_known_hosts(self, destination: HostConfig) -> KnownHost:
        """Read the --known-hosts file, or else the existing files of OpenSSH."""
        given = self._place.known_hosts
        usual = destination.known_hosts or [str(Path.home() / ".ssh/known_hosts")]
        files = [each for each in usual if Path(each).is_file()] if given is None else [given]
        try:
            text = b"\n".join(map(read_bounded, files)).decode(errors="replace")
        except OSError as e:
            raise UsageError(f"--known-hosts {e.filename or given}: {e.strerror}") from e
        if destination.key_alias is not None:
            return KnownHost(text, destination.key_alias, 22)
        return KnownHost(text, destination.host, destination.port)

    def channel(self, command: str) -> Any:
        """Open a channel that runs a command. Raises OSError or paramiko's errors."""
        if self._client is None:
            raise OSError("not connected")
        transport = self._client.get_transport()
        if transport is None or not transport.is_active():
            raise OSError("the SSH connection was lost")
        channel = transport.open_session(timeout=CONNECT_TIMEOUT_S)
        channel.exec_command(command)
        return channel

    async def upload(self, content: bytes, to: str) -> None:
        """Write a file on the host. Raises `EnvironmentFailed`."""
        await self.in_thread(self._upload, content, to)

    def _upload(self, content: bytes, destination: str) -> None:
        """Upload with `cat`, because not every host offers SFTP."""
        import paramiko

        try:
            channel = self.channel(f"cat > {shlex.quote(destination)}")
            channel.settimeout(UPLOAD_TIMEOUT_S)
            # `sendall` copies its remaining bytes after each packet, which takes quadratic time.
            for start in range(0, len(content), UPLOAD_CHUNK_BYTES):
                channel.sendall(content[start : start + UPLOAD_CHUNK_BYTES])
            channel.shutdown_write()
            error = channel.makefile_stderr("rb").read().decode(errors="replace").strip()
            if channel.recv_exit_status() != 0:
                raise OSError(error)
        except (paramiko.SSHException, OSError, EOFError) as e:
            raise EnvironmentFailed(
                f"host {self.login.name}: cannot write {destination}: {e}"
            ) from e

    async def close(self) -> None:
        if self._client is not None:
            with contextlib.suppress(Exception):
                await asyncio.wait_for(self.in_thread(self._client.close), CONNECT_TIMEOUT_S)
        if self._proxy_command is not None:
            self._proxy_command.close()
        self._threads.shutdown(wait=False, cancel_futures=True)


def _login_failure(transport: Any, error: Exception) -> str:
    """Return why a login failed.

    paramiko parses a key file as each kind of key in turn, and raises only the last error. A parse
    error therefore hides that the host has rejected the key.
    """
    import paramiko

    if isinstance(error, paramiko.AuthenticationException):
        return str(error)
    if transport.auth_handler is not None:
        return "the host rejected the key"
    return f"no key in the OpenSSH or traditional PEM format was found: {error}"


class ScriptFailed(EnvironmentFailed):
    """A host was reached and ran a script, but the script's exit code was not 0."""


class RemoteShell:
    """A persistent `sh` on a host, which runs one script at a time."""

    def __init__(self, connection: HostConnection, command: str) -> None:
        self._connection = connection
        self._command = command
        self._channel: Any = None
        self._lock = threading.Lock()

    async def run(self, script: str, timeout_s: float = SCRIPT_TIMEOUT_S) -> str:
        out, code, error = await self.capture(script, timeout_s)
        if code != 0:
            lines = (error or out).strip().splitlines() or ["no error output"]
            raise ScriptFailed(
                f"host {self._connection.login.name}: exit code {code}: {lines[0][:200]}"
            )
        return out

    async def capture(self, script: str, timeout_s: float) -> tuple[str, int, str]:
        """Run a script, and return its stdout, exit code and stderr."""
        out, code, error = await self._connection.in_thread(self._run_blocking, script, timeout_s)
        return out, code, error

    def _run_blocking(self, script: str, timeout_s: float) -> tuple[str, int, str]:
        import paramiko

        name, mark = self._connection.login.name, secrets.token_hex(12)
        # The channel stays open, so a random marker delimits the script and ends each output
        # stream. The script's stdin is /dev/null, so that it cannot read from the channel.
        text = (
            f"sh /dev/fd/3 3<<'{mark}' </dev/null\n{script}\n{mark}\n"
            f"code=$?; echo {mark} >&2; printf '\\n%s %d\\n' {mark} $code\n"
        )
        with self._lock:
            try:
                if self._channel is None:
                    self._channel = self._connection.channel(self._command)
                channel = self._channel
                channel.settimeout(1.0)
                channel.sendall(text.encode())
                deadline = time.monotonic() + timeout_s
                out, code = _read_until(channel.recv, rf"\n{mark} (\d+)\n", deadline)
                error, _ = _read_until(channel.recv_stderr, rf"({mark})\n", deadline)
            except (paramiko.SSHException, OSError, EOFError, TimeoutError) as e:
                if self._channel is not None:
                    self._channel.close()
                self._channel = None  # the next script opens a new channel
                raise EnvironmentFailed(
                    f"host {name}: a script run over SSH did not complete: {e}"
                ) from e
        return out.decode(errors="replace"), int(code), error.decode(errors="replace")


def _read_until(receive: Callable[[int], bytes], end: str, deadline: float) -> tuple[bytes, bytes]:
    """Read until the regex `end` matches. Return the preceding bytes and the first group."""
    pattern, found = re.compile(end.encode()), b""
    while True:
        data = None
        with contextlib.suppress(TimeoutError):
            data = receive(1 << 16)
        if data == b"":
            raise EOFError("the remote shell exited")
        found += data or b""
        # Search only the new data, with an overlap for a marker that is split between reads.
        ended = pattern.search(found, max(0, len(found) - len(data or b"") - 64))
        if ended is not None:
            return found[: ended.start()], ended[1]
        if time.monotonic() > deadline:
            raise TimeoutError("the command on the SSH host timed out")
