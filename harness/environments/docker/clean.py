"""Takes back what a run did with containers.

    python -m harness.environments.docker.clean remove RUN
    python -m harness.environments.docker.clean restore TABLE STATE

`remove` removes the containers and networks of a run. `restore` gives containers that were there
before the run the state in which it found them, which is JSON: {id: {network: settings}}. Both may
be run again, and do nothing where nothing is left to do.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping
from typing import Any

from harness.environments.docker.engine import OWNER, RUN, connect, owner
from harness.environments.guard import in_use
from harness.environments.network.shaping import stop_script
from harness.environments.shell import as_root


def remove(client: Any, run: str) -> int:
    """Remove the containers and networks of a run; return how many."""
    from docker.errors import NotFound

    filters = {"label": f"{RUN}={run}"}
    found = [*client.containers.list(all=True, filters=filters, ignore_removed=True)]
    for container in found:
        try:
            container.remove(force=True, v=True)
        except NotFound:
            continue
    networks = client.networks.list(filters=filters)
    for network in networks:
        try:
            network.remove()
        except NotFound:
            continue
    return len(found) + len(networks)


def abandoned(client: Any) -> list[str]:
    """Return the runs that have left containers or networks, and have no guard any more. Runs of
    other users and machines are none of ours: where their guards are is not known here."""
    alive = in_use()
    found: dict[str, None] = {}
    filters = {"label": f"{OWNER}={owner()}"}
    for each in client.containers.list(all=True, filters=filters, ignore_removed=True):
        found.setdefault(each.labels[RUN])
    for network in client.networks.list(filters=filters):
        found.setdefault(network.attrs["Labels"][RUN])
    return [run for run in found if run not in alive]


def restore(client: Any, table: str, state: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Unpause, reconnect and start containers, and take our rules and queues out of their
    namespaces; return what failed, in words."""
    from docker.errors import DockerException, NotFound

    failed = []
    for name, networks in state.items():
        try:
            _restore_one(client, client.containers.get(name), table, networks)
        except NotFound:  # its owner removed it
            continue
        except (DockerException, OSError, subprocess.SubprocessError) as e:
            failed.append(f"container {name[:12]}: {e}")
    return failed


def _restore_one(client: Any, container: Any, table: str, networks: Mapping[str, Any]) -> None:
    status = container.attrs["State"]["Status"]
    if status == "paused":
        container.unpause()
    elif status != "running":
        container.start()
    container.reload()
    connected = container.attrs["NetworkSettings"]["Networks"]
    for network, settings in networks.items():
        if network not in connected:
            connect_again(client, network, container, settings)
    container.reload()
    pid = container.attrs["State"]["Pid"]
    if not pid:  # it ended at once: there is no namespace, and so nothing of ours
        return
    script = f"nft delete table inet {table} 2>/dev/null\n{stop_script(table)}"
    enter = [*as_root(), "nsenter", "-t", str(pid), "-n", "sh", "-s"]
    subprocess.run(enter, input=script, text=True, check=True, capture_output=True, timeout=15)


def connect_again(client: Any, network: str, container: Any, settings: Mapping[str, Any]) -> None:
    """Connect a container to a network with the names, and where they were given the addresses,
    that it had there. `settings`: its former part of NetworkSettings.Networks."""
    given = settings.get("IPAMConfig") or {}
    client.networks.get(network).connect(
        container,
        aliases=settings.get("Aliases") or None,
        links=settings.get("Links") or None,
        ipv4_address=given.get("IPv4Address") or None,
        ipv6_address=given.get("IPv6Address") or None,
    )


def main() -> None:
    what, *arguments = sys.argv[1:]
    client = connect()
    if what == "remove":
        remove(client, arguments[0])
        return
    failed = restore(client, arguments[0], json.loads(arguments[1]))
    if failed:
        sys.exit("; ".join(failed))


if __name__ == "__main__":
    main()
