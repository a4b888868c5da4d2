"""Database-specific plugins that environments load by entry point.

An environment is created before the database, and the fault proxy runs in another process, so a
database object cannot supply these plugins. No plugin is needed to test a database on nodes that
the harness starts.

    harness.executables   an `Executable`: where a server's program is installed
    harness.discovery     a `MemberDiscovery`: how to identify servers that are already running
    harness.rewriters     a `Rewriter` class: how to redirect applications to the fault proxy
"""

import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

from harness import registry
from harness.environments.members import Identified, Listener, Member, identify_by_port
from harness.environments.protocol import Environment, EnvironmentOptions, Remote
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.printing import echo

# The command-line option that selects members, for the error messages of discovery plugins.
SELECTION_FLAG = "--label"


class Executable(NamedTuple):
    """Describes how to find a server's executable and its version.

    Attributes:
        name: The executable's name on the PATH of an image or a remote host.
        find: Returns its path on this machine, given the value of --binary. Raises `UsageError`.
        version_in: Extracts product and version from the output of `--version`; None if the program
            has no such option.
    """

    name: str
    find: Callable[[str | None], Path]
    version_in: Callable[[str], str] | None = None


@runtime_checkable
class MemberDiscovery(Protocol):
    """A plugin that identifies running servers for the targets whose `protocol` is `PROTOCOL`."""

    PROTOCOL: str

    def identify(
        self, members: Sequence[Member], port: int | None, credentials: Credentials
    ) -> Identified:
        """Query the members for nodes and monitors. Raises `UsageError` if there is no node."""
        ...

    def announced_hosts(self, address: Address, credentials: Credentials) -> Sequence[str]:
        """Return the host names that a server announces; empty if it cannot be queried."""
        ...


class Server(NamedTuple):
    """A Docker container in which a server responds, and the server's port."""

    container: Any
    port: int


class DiscoveredContainers(NamedTuple):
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
    """A discovery plugin that applies to every target, but only to Docker containers."""

    def find(
        self, containers: Sequence[Any], port: int | None, credentials: Credentials
    ) -> DiscoveredContainers:
        """Sort running containers into nodes, failover monitors and others.

        Raises `UsageError` if no container is a node.
        """
        ...

    def announced_hosts(self, address: Address, credentials: Credentials) -> Sequence[str]:
        """Return the host names that a server announces; empty if it cannot be queried."""
        ...


class Rewriter(Protocol):
    """Replaces server addresses in replies with the corresponding fault proxy addresses."""

    def add(self, process: str, hosts: Iterable[str], port: int, public: Address) -> None:
        """Register `public` as the replacement for a server's `port` on any of its `hosts`."""
        ...

    def renamed(self, process: str, reply: bytes) -> bytes:
        """Return a server's reply with the registered addresses replaced."""
        ...


EXECUTABLES = registry.Group[Executable]("harness.executables")
_DISCOVERIES = registry.Group[MemberDiscovery | Discovery]("harness.discovery")
_REWRITERS = registry.Group[type[Rewriter]]("harness.rewriters")


def executables() -> dict[str, Executable]:
    return _load_all(EXECUTABLES)


def executable(kind: str) -> Executable:
    """Return the `Executable` registered as `kind`, or else one that searches the PATH."""
    if kind not in registry.names(EXECUTABLES):
        return Executable(kind, partial(_find_on_path, kind))
    return registry.load(EXECUTABLES, kind)


def find_program(env: Environment, name: str, given: str | None = None) -> str:
    """Return the path at which the nodes of an environment find a program. Raises `UsageError`.

    Call this for each program before the environment opens, which is when programs are copied to a
    Docker image or to SSH hosts.

    Args:
        name: The program's name on the PATH, or its path.
        given: The path that the user passed instead, as with --binary.
    """
    if isinstance(env, Remote):
        # `Remote.program` reserves the name `python` for the harness's own interpreter.
        return env.program(*(("python3", given or name) if name == "python" else (name, given)))
    return str(executable(name).find(given))


def _find_on_path(name: str, given: str | None) -> Path:
    found = shutil.which(given or name)
    if found is None:
        raise UsageError(
            f"cannot find {given or name}: install it on the PATH, or give its full path, such as "
            "with --binary"
        )
    return Path(found).absolute()


def identify(members: Sequence[Member], options: EnvironmentOptions) -> Identified:
    """Find the target's servers among one or more members. It blocks, and raises `UsageError`.

    The first plugin that finds nodes decides. If no plugin knows the target's protocol, the nodes
    are the members that listen on the client port.
    """
    port, credentials = options.first_port, options.credentials
    errors, is_known_protocol = [], False
    for plugin in _discoveries():
        try:
            if not isinstance(plugin, MemberDiscovery):
                if members[0].kind == "container":
                    found = plugin.find([each.native for each in members], port, credentials)
                    return _from_containers(found, members)
            elif options.target_protocol in (None, plugin.PROTOCOL):
                is_known_protocol = True
                return plugin.identify(members, port, credentials)
        except UsageError as e:
            errors.append(e)
    if is_known_protocol:
        raise errors[0]
    for error in errors:
        echo(f"note: {error}", err=True)
    return identify_by_port(members, port)


def _from_containers(found: DiscoveredContainers, members: Sequence[Member]) -> Identified:
    by_name = {each.name: each for each in members}

    def convert(server: Server) -> Listener:
        return Listener(by_name[server.container.name], server.port)

    monitors = {name: convert(each) for name, each in found.monitors.items()}
    return Identified([*map(convert, found.nodes)], monitors)


def announced_hosts(address: Address, credentials: Credentials) -> list[str]:
    return [host for each in _discoveries() for host in each.announced_hosts(address, credentials)]


def _discoveries() -> Iterable[MemberDiscovery | Discovery]:
    return _load_all(_DISCOVERIES).values()


def rewriters() -> list[Rewriter]:
    return [kind() for kind in _load_all(_REWRITERS).values()]


def _load_all[T](group: registry.Group[T]) -> dict[str, T]:
    return {name: registry.load(group, name) for name in registry.names(group)}
