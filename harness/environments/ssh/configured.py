"""What the user's OpenSSH would do for a host: `ssh -G` prints it.

A reader of ssh_config was rejected: paramiko's follows no Include, and takes each `Match` that it
does not know for one that holds. It remains for machines without the program, and expands what
`ssh -G` leaves as it was written: `~` and `%r` in the names of keys, `%h` and `%p` in a command.
"""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.errors import UsageError
from harness.inputs.addresses import is_ipv6
from harness.inputs.typed import listed
from harness.printing import echo

ASK_S = 10.0
FILE = Path("~/.ssh/config")
# All others are the business of OpenSSH alone.
READ = ("hostname", "user", "port", "identityfile", "proxyjump", "proxycommand",
        "userknownhostsfile", "globalknownhostsfile")  # fmt: skip


_HOST = re.compile(r"(?P<host>\[[^\]]+\]|[^:\s]+)(?::(?P<port>\d+))?")


@dataclass(frozen=True)
class Login:
    """How to reach a host. `name`: as the user wrote it."""

    name: str
    host: str
    user: str | None
    port: int | None


def parse_hosts(text: str) -> list[Login]:
    """Return the hosts in `[user@]host[:port],…`; raises `UsageError`."""
    logins = []
    for part in listed(text):
        user, _, place = part.removeprefix("ssh://").rpartition("@")
        found = _HOST.fullmatch(f"[{place}]" if is_ipv6(place) else place)
        if found is None or "@" in user:
            raise UsageError(
                f"--hosts: {part!r} is not a valid host; expected [user@]host[:port], as in "
                "root@10.0.0.1"
            )
        port = int(found["port"]) if found["port"] else None
        logins.append(Login(part, found["host"].strip("[]"), user or None, port))
    if len({(login.host, login.port) for login in logins}) < len(logins):
        raise UsageError(f"--hosts {text}: the same host is listed more than once")
    return logins


@dataclass(frozen=True, kw_only=True)
class Configured:
    """How to reach a host. `known_hosts`: files with keys of hosts; empty: those that are usual.
    `proxy`: a command whose input and output lead there."""

    host: str
    port: int = 22
    user: str | None = None
    keys: Sequence[str] = ()
    known_hosts: Sequence[str] = ()
    proxy: str | None = None


def configured(login: Login, *, file: Path | None = None) -> Configured:
    """Return what OpenSSH's configuration says of a host; what the user gave takes precedence.
    `file`: instead of the usual ones. Raises `UsageError`."""
    found = _read(login, file)
    host, port = str(found.get("hostname", login.host)), login.port or int(found.get("port", 22))
    known = f"{found.get('userknownhostsfile', '')} {found.get('globalknownhostsfile', '')}"
    return Configured(
        host=host,
        port=port,
        user=login.user or found.get("user"),
        keys=[key for key in found.get("identityfile", []) if Path(key).is_file()],
        known_hosts=[str(Path(name).expanduser()) for name in known.split()],
        proxy=_proxy(found, host, port),
    )


def _read(login: Login, file: Path | None) -> dict[str, Any]:
    import paramiko

    try:
        text = _asked(login, file)
        lines = [line for line in text.splitlines() if line.partition(" ")[0] in READ]
        config = paramiko.SSHConfig.from_text("\n".join(["Host *", *lines]))
    except FileNotFoundError:
        used = (file or FILE).expanduser()
        if not used.is_file():
            return {}
        echo("warning: ssh is not installed, so Include directives and some Match conditions in "
        f"{used} are ignored", err=True)  # fmt: skip
        try:
            config = paramiko.SSHConfig.from_path(str(used))
        except (paramiko.SSHException, OSError) as e:
            raise UsageError(f"cannot use the SSH configuration {used}: {e}") from e
    return dict(config.lookup(login.host))


def _asked(login: Login, file: Path | None) -> str:
    """Return what `ssh -G` prints. Raises FileNotFoundError without the program, `UsageError`."""
    argv = ["ssh", "-G"]
    argv += ["-F", str(file)] if file is not None else []
    argv += ["-l", login.user] if login.user else []
    argv += ["-p", str(login.port)] if login.port else []
    try:
        done = subprocess.run(
            [*argv, "--", login.host], stdin=subprocess.DEVNULL, capture_output=True, text=True,
            errors="replace", timeout=ASK_S, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired as e:
        raise UsageError(f"--hosts {login.name}: `ssh -G` timed out after {ASK_S:g} s") from e
    if done.returncode != 0:
        said = (done.stderr.strip().splitlines() or ["no error output"])[-1]
        raise UsageError(f"--hosts {login.name}: `ssh -G` rejected the SSH configuration: {said}")
    return done.stdout


def _proxy(found: dict[str, Any], host: str, port: int) -> str | None:
    """Return the command that leads to a host, as OpenSSH makes it for ProxyJump."""
    jumps = str(found.get("proxyjump", "none"))
    if jumps != "none":
        *before, last = jumps.split(",")
        through = ["-J", ",".join(before)] if before else []
        url = last if last.startswith("ssh://") else f"ssh://{last}"
        return shlex.join(["ssh", "-o", "BatchMode=yes", *through, "-W", f"[{host}]:{port}", url])
    command = found.get("proxycommand")
    return None if command in (None, "none") else str(command)
