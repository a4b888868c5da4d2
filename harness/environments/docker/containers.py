"""Selects existing containers, and reads their names, networks and ports."""

import itertools
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from harness.environments.docker.engine import has_local_gateway, remote_engine_error
from harness.environments.members import Identified, Member, NoServers
from harness.environments.plugins import identify
from harness.environments.protocol import EnvironmentOptions
from harness.errors import UsageError
from harness.inputs.addresses import PORT
from harness.printing import echo

COMPOSE_PROJECT = "com.docker.compose.project"
COMPOSE_SERVICE = "com.docker.compose.service"


def containers_with_labels(client: Any, labels: Sequence[str]) -> list[Any]:
    """Return the running containers that have all `labels`, sorted by name.

    Raises `UsageError` if there are none.
    """
    containers = client.containers.list(filters={"label": list(labels)}, ignore_removed=True)
    if not containers:
        raise UsageError(
            f"no running container has the label {' '.join(labels)}; see `docker ps --all`"
        )
    return sorted(containers, key=lambda container: container.name)


def identify_containers(containers: Sequence[Any], options: EnvironmentOptions) -> Identified:
    """Find the target's servers in running containers. Raises `UsageError`."""
    try:
        found = identify([*map(as_member, containers)], options)
    except NoServers as e:
        if has_local_gateway(s["Gateway"] for c in containers for s in networks_of(c).values()):
            raise
        raise remote_engine_error(str(e).partition(";")[0]) from e
    # Faults act on whole containers, so stopping such a monitor would stop a node unnoticed. The
    # target reports the omitted monitors as a blind spot.
    nodes, monitors = [each.member for each in found.nodes], dict(found.monitors)
    for name, (member, _) in found.monitors.items():
        if member in nodes:
            echo(f"ignoring {name} in {member}; give it a container of its own", err=True)
            del monitors[name]
    return Identified(found.nodes, monitors)


def as_member(container: Any) -> Member:
    addresses = addresses_of(container)
    return Member(
        kind="container",
        name=container.name,
        addresses=addresses,
        aliases=[*names_of(container)],
        ports=candidate_ports(container),
        started_at=started_at(container) if addresses else 0,
        native=container,
    )


def networks_of(container: Any) -> Mapping[str, Any]:
    """Return a container's settings for each network that it is connected to, by name."""
    networks: Mapping[str, Any] = container.attrs["NetworkSettings"]["Networks"]
    return networks


def addresses_of(container: Any) -> list[str]:
    return [s["IPAddress"] for s in networks_of(container).values() if s["IPAddress"]]


def names_of(container: Any) -> Collection[str]:
    """Return all host names and IP addresses of a container."""
    aliases = [alias for s in networks_of(container).values() for alias in s["Aliases"] or ()]
    return [container.name, service_of(container), *aliases, *addresses_of(container)]


def service_of(container: Any) -> str:
    """Return a container's Compose service name, or else the container's name."""
    return str(container.labels.get(COMPOSE_SERVICE, container.name))


def common_network(containers: Sequence[Any]) -> str:
    """Return the first network on which every container has an address. Raises `UsageError`."""
    first, *others = map(networks_of, containers)
    for name, settings in first.items():
        if settings["IPAddress"] and all(other.get(name, {}).get("IPAddress") for other in others):
            return str(name)
    raise UsageError(
        f"the containers {', '.join(c.name for c in containers)} have no common Docker network on "
        "which each has an IP address"
    )


def candidate_ports(container: Any) -> list[int]:
    """Return the ports on which a container's server may listen, the most likely first.

    These are the ports in its command line, its exposed ports, and the default port.
    """
    command = [*(container.attrs["Args"] or [])]
    named = [
        int(value.rpartition(":")[2])
        for option, value in itertools.pairwise(command)
        if option in ("--port", "--tls-port", "--listen") and value.rpartition(":")[2].isdecimal()
    ]
    exposed = container.attrs["Config"].get("ExposedPorts") or {}
    tcp = [int(port.partition("/")[0]) for port in exposed if port.endswith("/tcp")]
    return list(dict.fromkeys([*named, *tcp, PORT]))


def started_at(container: Any) -> float:
    """Return the Unix time of a container's last start."""
    text = str(container.attrs["State"]["StartedAt"])  # UTC, with nanoseconds
    return datetime.fromisoformat(text[:19]).replace(tzinfo=UTC).timestamp()


def reject_auto_remove(container: Any) -> None:
    """Raise `UsageError` for a container that Docker deletes when it exits (--rm)."""
    if container.attrs["HostConfig"].get("AutoRemove"):
        raise UsageError(
            f"container {container.name} was started with --rm, so killing it would delete it and "
            "its data; start it without --rm"
        )
