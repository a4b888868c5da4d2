"""Removes or restores Docker containers after a run.

    python -m harness.environments.docker.clean remove RUN
    python -m harness.environments.docker.clean restore TABLE STATE [OTHERS]

`remove` deletes the containers and networks of a run. `restore` returns existing containers to
their state before the run, passed as JSON: {id: {network: settings}}. OTHERS describes the other
selected containers, which may have taken the address of a stopped one. Both actions are idempotent.
"""

import json
import subprocess
import sys
from collections.abc import Mapping
from ipaddress import IPv4Address
from typing import Any

from harness.environments.docker.addresses import AddressKeeper, NetworkState
from harness.environments.docker.containers import networks_of
from harness.environments.docker.context import engine_to_attach
from harness.environments.docker.engine import OWNER_LABEL, RUN_LABEL, connect, owner_id
from harness.environments.guard import live_journal_text
from harness.environments.network.shaping import stop_script
from harness.environments.shell import root_prefix


def remove_run(client: Any, run: str) -> int:
    """Remove the containers and networks of a run, and return their number."""
    from docker.errors import NotFound

    filters = {"label": f"{RUN_LABEL}={run}"}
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


def abandoned_runs(client: Any) -> list[str]:
    """Return the runs that left containers or networks behind and have no live cleanup process.

    Runs of other users and machines are skipped, because their cleanup processes cannot be seen
    from here.
    """
    live_journals = live_journal_text()
    found: dict[str, None] = {}
    filters = {"label": f"{OWNER_LABEL}={owner_id()}"}
    for each in client.containers.list(all=True, filters=filters, ignore_removed=True):
        found.setdefault(each.labels[RUN_LABEL])
    for network in client.networks.list(filters=filters):
        found.setdefault(network.attrs["Labels"][RUN_LABEL])
    return [run for run in found if run not in live_journals]


def restore(
    client: Any, table: str, state: NetworkState, others: NetworkState | None = None
) -> list[str]:
    """Unpause, start and reconnect containers, and remove the harness's firewall rules and qdiscs.

    Returns an error message for each container that could not be restored.
    """
    from docker.errors import DockerException, NotFound

    failed = []
    keeper = AddressKeeper(client, {**(others or {}), **state})
    keeper.remove_placeholders()
    # In ascending order of addresses, Docker assigns most of them without placeholders.
    for name, networks in sorted(keeper.original.items(), key=lambda each: _addresses(each[1])):
        try:
            container = client.containers.get(name)
            if name in state:
                _restore_container(keeper, container, table)
            elif container.status == "running" and networks.keys() - networks_of(container).keys():
                keeper.bring_back(container)  # the run was killed while it moved this container
        except NotFound:  # the container was removed
            continue
        except (DockerException, OSError, subprocess.SubprocessError) as e:
            failed.append(f"container {name[:12]}: {e}")
    return failed


def _addresses(networks: Mapping[str, Any]) -> list[IPv4Address]:
    return [IPv4Address(each["IPAddress"]) for each in networks.values() if each["IPAddress"]]


def _restore_container(keeper: AddressKeeper, container: Any, table: str) -> None:
    if container.status == "paused":
        container.unpause()
    keeper.bring_back(container)
    container.reload()
    pid = container.attrs["State"]["Pid"]
    if not pid:  # the container exited immediately, so it has no namespace to clean
        return
    script = f"nft delete table inet {table} 2>/dev/null\n{stop_script(table)}"
    enter = [*root_prefix(), "nsenter", "-t", str(pid), "-n", "sh", "-s"]
    subprocess.run(enter, input=script, text=True, check=True, capture_output=True, timeout=15)


def main() -> None:
    action, *arguments = sys.argv[1:]
    if action == "remove":
        remove_run(connect(), arguments[0])
        return
    client = connect(engine_to_attach())
    failed = restore(client, arguments[0], *map(json.loads, arguments[1:]))
    if failed:
        sys.exit("; ".join(failed))


if __name__ == "__main__":
    main()
