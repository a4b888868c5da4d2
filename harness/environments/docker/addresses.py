"""Restarts and reconnects containers at their former IP addresses.

Docker assigns the lowest free address, and accepts a requested address only on a network with an
explicit subnet. So placeholder containers occupy the lower free addresses while a container joins
its networks. This also leaves the container's configuration unchanged.
"""

import contextlib
import itertools
import shutil
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

from harness.environments.dependencies import server_files
from harness.environments.docker.containers import networks_of
from harness.environments.docker.image import build_if_missing

PLACEHOLDER_LABEL = "harness.placeholder-for"  # its value is the id of the joining container
PLACEHOLDER_LIFETIME_S = 60  # frees the address even if the harness and its guard are killed
MAX_PLACEHOLDERS = 16  # on each network; more would delay a restart too much

NetworkState = Mapping[str, Mapping[str, Any]]  # NetworkSettings.Networks, by container id


class AddressKeeper:
    """Returns containers to the addresses in `original`. Its methods block."""

    def __init__(self, client: Any, original: NetworkState) -> None:
        self._client, self.original = client, original
        self._lock = threading.RLock()  # containers that join together compete for addresses

    def bring_back(self, container: Any) -> None:
        """Start a container unless it is running, and connect it to all its original networks."""
        from docker.errors import DockerException

        with self._lock, contextlib.ExitStack() as afterwards:
            container.reload()
            networks, current = self.original[container.id], networks_of(container)
            for name in networks:
                if not current.get(name, {}).get("IPAddress"):
                    # A new address, which the run reports, is better than a stopped container.
                    with contextlib.suppress(DockerException, OSError):
                        self._make_next_address(container.id, name, afterwards)
            try:
                if not container.attrs["State"]["Running"]:
                    container.start()
                for name in networks.keys() - current.keys():
                    reconnect_container(self._client, name, container, networks[name])
            finally:
                self.remove_placeholders()

    def _make_next_address(self, owner: str, name: str, afterwards: contextlib.ExitStack) -> None:
        """Make a container's original address the next one that the network `name` assigns."""
        settings, network = self.original[owner][name], self._client.networks.get(name)
        wanted = settings["IPAddress"]
        if holder := _holders(network.attrs).get(wanted):
            if name not in self.original.get(holder, ()):
                return  # the user did not select that container
            # Typically an application that crashed without its database, and was restarted.
            network.disconnect(holder)
            afterwards.callback(self.bring_back, self._client.containers.get(holder))
        if not wanted or (settings.get("IPAMConfig") or {}).get("IPv4Address"):
            return
        if 0 < (count := count_free_below(network.attrs, wanted)) <= MAX_PLACEHOLDERS:
            sleep = shutil.which("sleep") or "/bin/sleep"
            image = build_if_missing(self._client, server_files(Path(sleep)))
            with ThreadPoolExecutor() as pool:
                for _ in range(count):
                    pool.submit(
                        self._client.containers.run,
                        image,
                        [sleep, str(PLACEHOLDER_LIFETIME_S)],
                        network=name,
                        labels={PLACEHOLDER_LABEL: owner},
                        detach=True,
                    )

    def remove_placeholders(self) -> None:
        """Remove the placeholders and their image, including those of a killed run."""
        from docker.errors import APIError

        api = self._client.api
        for each in api.containers(all=True, filters={"label": PLACEHOLDER_LABEL}):
            if each["Labels"][PLACEHOLDER_LABEL] in self.original:
                with contextlib.suppress(APIError):  # the image is in use until the last removal
                    api.remove_container(each["Id"], force=True)
                    api.remove_image(each["ImageID"])


def _holders(network: Mapping[str, Any]) -> dict[str, str]:
    """Return the id of the container at each IPv4 address of an inspected network."""
    endpoints = (network["Containers"] or {}).items()
    return {e["IPv4Address"].partition("/")[0]: key for key, e in endpoints if e["IPv4Address"]}


def count_free_below(network: Mapping[str, Any], address: str) -> int:
    """Return how many addresses an inspected network would assign before `address`."""
    wanted = ip_address(address)
    for pool in network["IPAM"]["Config"] or ():
        subnet = ip_network(pool["Subnet"], strict=False)
        assignable = ip_network(pool.get("IPRange") or subnet, strict=False)
        if wanted in assignable:
            lower = itertools.takewhile(address.__ne__, map(str, assignable))
            reserved = (pool.get("AuxiliaryAddresses") or {}).values()
            free = {*lower} - {str(subnet[0]), pool.get("Gateway"), *reserved, *_holders(network)}
            return len(free) - (not pool.get("Gateway"))  # an unlisted gateway has the first one
    return 0


def reconnect_container(
    client: Any, network: str, container: Any, settings: Mapping[str, Any]
) -> None:
    """Reconnect a container to a network with its former aliases and static addresses.

    `settings` is the container's former entry in NetworkSettings.Networks.
    """
    static = settings.get("IPAMConfig") or {}
    client.networks.get(network).connect(
        container,
        aliases=settings.get("Aliases") or None,
        links=settings.get("Links") or None,
        ipv4_address=static.get("IPv4Address") or None,
        ipv6_address=static.get("IPv6Address") or None,
    )
