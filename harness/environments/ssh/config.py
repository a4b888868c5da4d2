"""Resolves the user's OpenSSH configuration for a host, using `ssh -G`.

paramiko's ssh_config parser is not enough: it ignores Include, and treats every `Match` that it
does not know as true. It is the fallback on machines without `ssh`, and it expands what `ssh -G`
leaves unexpanded: `~` and `%r` in key paths, `%h` and `%p` in a command.
"""

import getpass
import re
import shlex
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.errors import UsageError
from harness.inputs.addresses import format_server_address, is_ipv6
from harness.inputs.files import read_bounded
from harness.inputs.quantities import split_list
from harness.printing import echo

SSH_G_TIMEOUT_S = 10.0
FILE = Path("~/.ssh/config")
# The settings that the harness uses.
USED_SETTINGS = (
    "hostname",
    "user",
    "port",
    "identityfile",
    "proxyjump",
    "proxycommand",
    "userknownhostsfile",
    "globalknownhostsfile",
    "hostkeyalias",
)


_HOST = re.compile(r"(?P<host>\[[^\]]+\]|[^:\s]+)(?::(?P<port>\d+))?")


@dataclass(frozen=True)
class Login:
    """One entry of --hosts. `name` is the entry as the user wrote it."""

    name: str
    host: str
    user: str | None
    port: int | None


def parse_hosts(text: str) -> list[Login]:
    """Return the hosts in `[user@]host[:port],…`; raises `UsageError`."""
    logins = []
    for part in split_list(text):
        user, _, address = part.removeprefix("ssh://").rpartition("@")
        settings = _HOST.fullmatch(f"[{address}]" if is_ipv6(address) else address)
        if settings is None or "@" in user:
            raise UsageError(
                f"--hosts: {part!r} is not a valid host; expected [user@]host[:port], as in "
                "root@10.0.0.1"
            )
        port = int(settings["port"]) if settings["port"] else None
        logins.append(Login(part, settings["host"].strip("[]"), user or None, port))
    if len({(login.host, login.port) for login in logins}) < len(logins):
        raise UsageError(f"--hosts {text}: the same host is listed more than once")
    return logins


@dataclass(frozen=True, kw_only=True)
class HostConfig:
    """The resolved connection settings for a host.

    Attributes:
        known_hosts: Files with host keys; empty for the default files.
        proxy: A command whose stdin and stdout connect to the host.
        key_alias: The name that replaces the host and port in known_hosts.
    """

    host: str
    port: int = 22
    user: str | None = None
    keys: Sequence[str] = ()
    known_hosts: Sequence[str] = ()
    proxy: str | None = None
    key_alias: str | None = None

    def __str__(self) -> str:
        """Return `user@host:port`. The proxy command is omitted, because it may hold a secret."""
        address = format_server_address((self.host, self.port))
        route = " through a proxy" if self.proxy else ""
        return f"{self.user or getpass.getuser()}@{address}{route}"


def host_config(login: Login, *, file: Path | None = None) -> HostConfig:
    """Return the settings for a host; values in `login` take precedence. Raises `UsageError`.

    `file` replaces the default configuration files.
    """
    settings = _read_settings(login, file)
    host, port = (
        str(settings.get("hostname", login.host)),
        login.port or int(settings.get("port", 22)),
    )
    known = f"{settings.get('userknownhostsfile', '')} {settings.get('globalknownhostsfile', '')}"
    return HostConfig(
        host=host,
        port=port,
        user=login.user or settings.get("user"),
        keys=[key for key in settings.get("identityfile", []) if Path(key).is_file()],
        known_hosts=[str(Path(name).expanduser()) for name in known.split()],
        proxy=_proxy_command(settings, host, port),
        key_alias=settings.get("hostkeyalias"),
    )


def _read_settings(login: Login, file: Path | None) -> dict[str, Any]:
    import paramiko

    try:
        text = _run_ssh_g(login, file)
        lines = [line for line in text.splitlines() if line.partition(" ")[0] in USED_SETTINGS]
        config = paramiko.SSHConfig.from_text("\n".join(["Host *", *lines]))
    # `ssh` is not installed
    except FileNotFoundError:
        used = (file or FILE).expanduser()
        if not used.is_file():
            return {}
        echo(
            "warning: ssh is not installed, so Include directives and some Match conditions in "
            f"{used} are ignored",
            err=True,
        )
        try:
            config = paramiko.SSHConfig.from_text(read_bounded(used).decode(errors="replace"))
        except (paramiko.SSHException, OSError) as e:
            raise UsageError(f"cannot use the SSH configuration {used}: {e}") from e
    return dict(config.lookup(login.host))


def _run_ssh_g(login: Login, file: Path | None) -> str:
    """Return the output of `ssh -G`. Raises `UsageError`, or FileNotFoundError without `ssh`."""
    argv = ["ssh", "-G"]
    argv += ["-F", str(file)] if file is not None else []
    argv += ["-l", login.user] if login.user else []
    argv += ["-p", str(login.port)] if login.port else []
    try:
        done = subprocess.run(
            [*argv, "--", login.host],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=SSH_G_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as e:
        raise UsageError(
            f"--hosts {login.name}: `ssh -G` timed out after {SSH_G_TIMEOUT_S:g} s"
        ) from e
    if done.returncode != 0:
        reason = (done.stderr.strip().splitlines() or ["no error output"])[-1]
        raise UsageError(f"--hosts {login.name}: `ssh -G` rejected the SSH configuration: {reason}")
    return done.stdout


def _proxy_command(settings: dict[str, Any], host: str, port: int) -> str | None:
    """Return the host's ProxyCommand, or the command that OpenSSH derives from ProxyJump."""
    jumps = str(settings.get("proxyjump", "none"))
    if jumps != "none":
        *before, last = jumps.split(",")
        through = ["-J", ",".join(before)] if before else []
        url = last if last.startswith("ssh://") else f"ssh://{last}"
        return shlex.join(["ssh", "-o", "BatchMode=yes", *through, "-W", f"[{host}]:{port}", url])
    command = settings.get("proxycommand")
    return None if command in (None, "none") else str(command)
