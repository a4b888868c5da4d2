"""Partitions pods with firewall rules, which an ephemeral container installs in each pod.

The rules apply only while the harness renews a lease, an element of an nftables set with a timeout.
The kernel therefore heals a partition even if the harness dies or loses the API server.
"""

import asyncio
import contextlib
import functools
from collections.abc import Sequence
from typing import Final

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.kubernetes.api import Api, ApiError
from harness.environments.kubernetes.objects import Pod
from harness.environments.kubernetes.tracker import PodTracker, Slot
from harness.environments.network.firewall import Endpoint, Rule, table_name
from harness.environments.network.kernel import KernelNetwork, Location, _NamespaceState
from harness.environments.protocol import Grudge
from harness.environments.shell import NamespaceGone
from harness.errors import EnvironmentFailed
from harness.printing import echo

CONTAINER: Final = "harness-network"
TABLE: Final = table_name("run")
LEASE_S, RENEWAL_S = 15, 4.0
START_TIMEOUT_S: Final = 20.0
# PID 1 ignores SIGTERM unless it has a handler, which would delay every deletion of the pod.
IDLE_SCRIPT: Final = "trap 'exit 0' TERM; while :; do sleep 3600 & wait; done"
REMOVE_TABLE: Final = f"nft 'add table inet {TABLE}; delete table inet {TABLE}'"
RENEW_LEASE: Final = (
    f"add table inet {TABLE}; add set inet {TABLE} lease {{ type nf_proto; flags timeout; }}; "
    f"flush set inet {TABLE} lease; "
    f"add element inet {TABLE} lease {{ ipv4 timeout {LEASE_S}s, ipv6 timeout {LEASE_S}s }}"
)


async def provide_container(api: Api, pod: Pod, image: str, *, dry_run: bool = False) -> str:
    """Return the name of the pod's container for firewall rules, and add it if necessary."""
    earlier = [each for each in pod.spec.ephemeral_containers if each.name.startswith(CONTAINER)]
    for each in earlier:
        if each.image == image and "terminated" not in pod.state_of(each.name):
            return each.name
    name = f"{CONTAINER}-{len(earlier) + 1}"
    capabilities = {"drop": ["ALL"], "add": ["NET_ADMIN"]}
    container = {
        "name": name,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", IDLE_SCRIPT],
        "securityContext": {"runAsUser": 0, "runAsNonRoot": False, "capabilities": capabilities},
    }
    await api.request(
        "PATCH",
        f"pods/{pod.name}/ephemeralcontainers",
        json={"metadata": {"uid": pod.uid}, "spec": {"ephemeralContainers": [container]}},
        headers={"Content-Type": "application/strategic-merge-patch+json"},
        params={"dryRun": "All"} if dry_run else {},
    )
    if not dry_run:
        _announce_containers()
    return name


@functools.cache
def _announce_containers() -> None:
    echo(
        f"adding an ephemeral container {CONTAINER} to each partitioned pod; it cannot be removed, "
        "so it stays idle until the pod is replaced, and later runs reuse it",
        err=True,
    )


class PodShell:
    """Runs scripts in the network namespace of one pod. The first script adds the container."""

    def __init__(self, api: Api, tracker: PodTracker, slot: Slot, image: str) -> None:
        self.pod, self.container = slot.pod, ""
        self._api, self._tracker, self._slot, self._image = api, tracker, slot, image
        self._lock = asyncio.Lock()

    def _is_ending(self) -> bool:
        return not self._slot.holds(self.pod) or self._slot.pod.is_deleted

    async def run(self, script: str) -> str:
        try:
            async with self._lock:
                if not self.container and not self._is_ending():
                    self.container = await self._start_container()
            if self.container and self._slot.holds(self.pod):
                return await self._api.execute(self.pod.name, self.container, script)
        except ApiError:
            if not self._is_ending():
                raise
        raise NamespaceGone(f"pod {self.pod.name} was deleted")

    async def _start_container(self) -> str:
        slot = self._slot
        name = await provide_container(self._api, slot.pod, self._image)
        await self._tracker.wait(
            lambda: self._is_ending() or slot.pod.state_of(name).keys() - {"waiting"},
            START_TIMEOUT_S,
        )
        if "running" not in (state := slot.pod.state_of(name)):
            why = ", ".join(each.get("reason", "") for each in state.values()) or "timeout"
            raise ApiError(
                f"the ephemeral container of pod {self.pod.name} did not start ({why}); pass an "
                "--image with sh and nft that the cluster can pull"
            )
        await self._api.execute(self.pod.name, name, REMOVE_TABLE)  # of a run that was killed
        return name


class PodNetwork(KernelNetwork):
    """Blocks links between pods.

    Attributes:
        failures: The errors after which a partition may have been incomplete.
    """

    def __init__(self, proxy: ProxyControl, client_hosts: Sequence[str]) -> None:
        super().__init__(proxy, client_hosts, TABLE)
        self.why_not_nodes = "the harness does not delay packets between pods"
        self.failures: set[str] = set()
        self._shells: dict[str, PodShell] = {}  # by host

    def _ruleset(self, rules: Sequence[Rule]) -> str:
        unless_expired = f"insert rule inet {TABLE} input meta nfproto != @lease accept"
        return f"{super()._ruleset(rules)}{RENEW_LEASE}\n{unless_expired}\n"

    async def move(
        self, host: str, processes: Sequence[str], shell: PodShell, ips: Sequence[str]
    ) -> None:
        """Apply the current partition to a host's new pod, or forget a pod that has no `ips`."""
        self._shells[host] = shell
        counts = self._zones[host].last_counts if host in self._zones else {}
        self._zones[host] = _NamespaceState(shell, saved_counts=counts, last_counts=counts)
        location = Location(zone=host, shell=shell, end=Endpoint(addresses=tuple(ips)))
        for process in processes:
            self._locations.pop(process, None)
        self._locations |= dict.fromkeys(processes if ips else (), location)
        try:
            await self._apply_faults()
        except EnvironmentFailed as e:
            self.failures.add(str(e))

    async def apply(self, grudge: Grudge) -> None:
        # Start all containers first, so that the partition begins everywhere at once.
        hosts = {
            location.zone
            for sink, location in self._locations.items()
            if grudge.get(sink, frozenset()) - self._clients
        }
        new = [host for host in hosts if not self._shells[host].container]
        if errors := await self._run_on(new, "true"):
            raise EnvironmentFailed(errors[0])
        await super().apply(grudge)

    async def renew_leases(self) -> None:
        """Keep the rules in effect until cancelled."""
        while True:
            await asyncio.sleep(RENEWAL_S)
            hosts = [h for h, zone in self._zones.items() if zone.text and self._firewall_rules(h)]
            self.failures.update(await self._run_on(hosts, f"nft '{RENEW_LEASE}'"))

    async def remove_tables(self) -> None:
        await self._run_on([h for h, each in self._shells.items() if each.container], REMOVE_TABLE)
        self._shells.clear()

    async def _run_on(self, hosts: Sequence[str], script: str) -> list[str]:
        """Run a script in those of the hosts' pods that still exist, and return the errors."""

        async def run(host: str) -> None:
            with contextlib.suppress(NamespaceGone):
                await self._shells[host].run(script)

        return [str(e) for e in await asyncio.gather(*map(run, hosts), return_exceptions=True) if e]
