"""The knowledge of database products that environments load by entry point.

An environment is created before the database, and the fault proxy runs in another process, so a
database object cannot supply these. None is needed to test a database on nodes that the harness
starts.

    harness.executables   an `Executable`: where a server's program is installed
    harness.discovery     a `Discovery`: how to identify servers that are already running
    harness.rewriters     a `Rewriter` class: how to redirect applications to the fault proxy
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from harness import registry
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.credentials import Credentials

EXECUTABLES = "harness.executables"

SELECTION_FLAG = "--label"  # selects containers; for the messages of a discovery


class Executable(NamedTuple):
    """A server's program.

    Attributes:
        name: Its name on the PATH of an image or a remote host.
        find: Returns its path on this machine, given the value of --binary. Raises `UsageError`.
        version_in: Extracts product and version from the output of `--version`; None if the
            program has no such option.
    """

    name: str
    find: Callable[[str | None], Path]
    version_in: Callable[[str], str] | None = None


class Server(NamedTuple):
    """A Docker container in which a server responds, and the server's port."""

    container: Any
    port: int


class Found(NamedTuple):
    """The roles of the selected containers.

    Attributes:
        nodes: The database's nodes.
        monitors: The failover monitors of these nodes, by process name.
        others: All remaining containers.
    """

    nodes: Sequence[Server]
    monitors: Mapping[str, Server]
    others: Sequence[Any]


class Discovery(Protocol):
    """Queries servers that are already running."""

    def find(self, containers: Sequence[Any], port: int | None, credentials: Credentials) -> Found:
        """Return the roles of running containers. Raises `UsageError` if none is a node."""
        ...

    def announced_hosts(self, address: Address, credentials: Credentials) -> Sequence[str]:
        """Return the hosts under which a server announces itself; none if it cannot be queried."""
        ...


class Rewriter(Protocol):
    """Replaces the addresses of servers in replies by those of the fault proxy."""

    def add(self, process: str, hosts: Iterable[str], port: int, public: Address) -> None:
        """Map a process' port, on any of its host names and IP addresses, to `public`."""
        ...

    def renamed(self, process: str, reply: bytes) -> bytes:
        """Return a reply of a process with the addresses replaced."""
        ...


def executables() -> dict[str, Executable]:
    return _load_all(EXECUTABLES)


def executable(kind: str) -> Executable:
    """Return a registered program, or else the program of that name on the PATH."""
    if kind not in registry.names(EXECUTABLES):
        return Executable(kind, partial(_on_path, kind))
    found: Executable = registry.load(EXECUTABLES, kind)
    return found


def _on_path(name: str, given: str | None) -> Path:
    found = shutil.which(given or name)
    if found is None:
        raise UsageError(f"cannot find {given or name}: pass --binary, or put the server on PATH")
    return Path(found).absolute()


def find_servers(containers: Sequence[Any], port: int | None, credentials: Credentials) -> Found:
    """Return the result of the first discovery that finds nodes. Raises `UsageError`."""
    errors = []
    for discovery in _discoveries():
        try:
            return discovery.find(containers, port, credentials)
        except UsageError as e:
            errors.append(e)
    raise errors[0]


def announced_hosts(address: Address, credentials: Credentials) -> list[str]:
    return [host for each in _discoveries() for host in each.announced_hosts(address, credentials)]


def _discoveries() -> Iterable[Discovery]:
    return _load_all("harness.discovery").values()


def rewriters() -> list[Rewriter]:
    return [kind() for kind in _load_all("harness.rewriters").values()]


def _load_all(group: str) -> dict[str, Any]:
    return {name: registry.load(group, name) for name in registry.names(group)}
