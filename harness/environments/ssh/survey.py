"""Lists SSH hosts as members, and finds the services that run their nodes and monitors."""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from harness.environments.members import Listener, Member, NoServers
from harness.environments.plugins import identify
from harness.environments.protocol import EnvironmentOptions
from harness.environments.shell import Shell
from harness.environments.ssh import supervisors
from harness.environments.ssh.hosts import Hosts
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.inputs.addresses import PORT


class Service(NamedTuple):
    """A running server on an SSH host.

    Attributes:
        host: The host's key in `Hosts.by_node`.
        ports: All ports on which the server listens.
        functions: The shell functions that control the server; see `supervisors`.
        is_supervised: Whether a service manager can start the server again.
    """

    listener: Listener
    host: str
    ports: tuple[int, ...]
    functions: str
    is_supervised: bool


class _Socket(NamedTuple):
    pid: str
    port: int
    program: str


async def find_services(
    hosts: Hosts, name: str, options: EnvironmentOptions
) -> tuple[list[Service], dict[str, Service]]:
    """Return the nodes, which run as the service `name`, and their monitors by process name."""
    pids = await _running_pids(hosts, name)
    sockets = {key: await _listening(host.root) for key, host in hosts.by_node.items()}
    own = {each.port for key, pid in pids.items() for each in sockets[key] if each.pid == pid}
    port = options.first_port or (PORT if PORT in own else min(own, default=PORT))
    members = _as_members(hosts, sockets, port)
    try:
        found = await asyncio.to_thread(identify, members, replace(options, first_port=port))
    except NoServers as e:
        raise Unreachable(str(e)) from e
    nodes = [each for each in found.nodes if each.member.native in pids]
    for member in members:
        expected = nodes if member.native in pids else found.monitors.values()
        if all(each.member != member for each in expected):
            raise UsageError(
                f"{member} has no service {name} that is a node of the database on port {port}; "
                "remove the host from --hosts, or set --port"
            )

    async def describe(listener: Listener, service: str | None) -> Service:
        key = listener.member.native
        pid = next((each.pid for each in sockets[key] if each.port == listener.port), "0")
        ports = {listener.port, *(each.port for each in sockets[key] if each.pid == pid)}
        service = service or await _service_of(hosts.by_node[key].root, pid)
        functions = supervisors.service_functions(service) if service else supervisors.bare(pid)
        return Service(listener, key, tuple(sorted(ports)), functions, service is not None)

    monitors = {process: await describe(each, None) for process, each in found.monitors.items()}
    return [await describe(each, name) for each in nodes], monitors


async def _running_pids(hosts: Hosts, name: str) -> dict[str, str]:
    """Return a service's pid on each host that has the service. Other hosts may have a monitor."""
    pids, errors = {}, []
    for key, host in hosts.by_node.items():
        try:
            state, pids[key] = await query_state(host.root, supervisors.service_functions(name))
        except EnvironmentFailed as e:
            if supervisors.UNKNOWN_SERVICE not in str(e):
                raise
            errors.append(e)
            continue
        if state == "dead":
            raise UsageError(
                f"the service is not running on {host.login.name}; start it before the test"
            )
    if not pids:
        raise errors[0]
    return pids


def _as_members(hosts: Hosts, sockets: Mapping[str, Sequence[_Socket]], port: int) -> list[Member]:
    # A host runs unrelated services too, so list only the ports of the database's own program.
    programs = {each.program for found in sockets.values() for each in found if each.port == port}
    return [
        Member(
            kind="host",
            name=host.login.name,
            addresses=[host.address],
            aliases=[host.login.host, *hosts.addresses[key]],
            ports=sorted({each.port for each in sockets[key] if each.program in programs}),
            native=key,
        )
        for key, host in hosts.by_node.items()
    ]


async def _listening(shell: Shell) -> list[_Socket]:
    rows = (line.split(" ", 2) for line in (await shell.run(supervisors.SOCKETS)).splitlines())
    return [_Socket(pid, int(port, 16), program) for pid, port, program in rows]


async def _service_of(shell: Shell, pid: str) -> str | None:
    """Return the service whose main process is `pid`."""
    for name in dict.fromkeys((await shell.run(f"pid={pid}\n{supervisors.CANDIDATES}")).split()):
        with contextlib.suppress(EnvironmentFailed):
            if (await query_state(shell, supervisors.service_functions(name)))[1] == pid:
                return name
    return None


async def query_state(shell: Shell, functions: str) -> tuple[str, str]:
    """Return the state of a server and its process id."""
    state, *pid = (await shell.run(functions + supervisors.STATE)).split()
    known = {"dead": "dead", "Z": "dead", "X": "dead", "T": "paused", "t": "paused"}
    return known.get(state, "running"), pid[0] if pid else ""
