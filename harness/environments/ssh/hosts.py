"""Manages the SSH hosts of a run: their connections, addresses and watchdogs.

Changes to a host must be undone even if the harness is killed or the host becomes unreachable. A
watchdog is therefore installed on each host before any link or process there is touched. The
watchdog undoes all changes when the harness's heartbeats stop. Later scripts first check that the
watchdog has not cleaned up yet.
"""

import asyncio
import contextlib
import ipaddress
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial

from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.network.kernel import KernelNetwork, Location
from harness.environments.protocol import EnvironmentOptions
from harness.environments.shell import Shell
from harness.environments.ssh import scripts
from harness.environments.ssh.config import parse_hosts
from harness.environments.ssh.connection import HostConnection, ScriptFailed
from harness.errors import EnvironmentFailed, UsageError
from harness.printing import echo


class Hosts:
    """The SSH hosts of a run, named n1, n2, … in the order of --hosts."""

    def __init__(
        self,
        options: EnvironmentOptions,
        name: str,
        tag: str,
        network: KernelNetwork,
        lost: dict[str, None],
    ) -> None:
        """Parse --hosts, without connecting yet.

        Args:
            name: The environment's name, for error messages.
            tag: Distinguishes this run from other runs on the hosts.
            lost: Collects the names of the hosts' cleanup watchdogs that fire before the run has
                ended.
        """
        if options.place.hosts is None:
            raise UsageError(f"--env {name} requires --hosts [user@]host[:port],…")
        logins = parse_hosts(options.place.hosts)
        self.folder = f"{scripts.RUN_FOLDER_PREFIX}{tag}"
        self.table = table_name(tag)
        self.by_node = {
            f"n{i}": HostConnection(login, options.place) for i, login in enumerate(logins, 1)
        }
        self.network = network
        self.addresses: dict[str, tuple[str, ...]] = {}  # the SSH address comes first
        # A script prefix that aborts the script if the host's cleanup watchdog has already undone
        # the run's changes.
        self.unless_undone = scripts.abort_if_cleaned_up(self.folder)
        self._shells = {
            node: _FirewallShell(host, self.unless_undone) for node, host in self.by_node.items()
        }
        self._cleanup_scripts: dict[str, str] = {}
        self._lost_watchdogs = lost
        self._heartbeats: list[asyncio.Task[None]] = []
        self._opened: dict[str, HostConnection] = {}  # hosts on which the run's folder exists

    @property
    def destination(self) -> str:
        return "SSH hosts " + ", ".join(str(host.config) for host in self.by_node.values())

    async def open(self, undo_more: str | Mapping[str, str] = "true") -> None:
        """Connect, and install on each host a watchdog that cleans up if the harness disappears.

        `undo_more` is an additional cleanup script for all hosts, or one for each host.
        """
        await self.connect()
        undo = dict.fromkeys(self.by_node, undo_more) if isinstance(undo_more, str) else undo_more
        await run_concurrently(partial(self._prepare_host, n, undo[n]) for n in self.by_node)
        hosts = self.by_node.values()
        self._heartbeats = [asyncio.create_task(self._send_heartbeats(host)) for host in hosts]

    async def connect(self) -> None:
        """Connect, find the hosts' addresses, and remove the leftovers of earlier runs."""
        hosts = list(self.by_node.values())
        await run_concurrently(host.open for host in hosts)
        if len({host.address for host in hosts}) < len(hosts):
            raise UsageError("--hosts: two entries refer to the same host")
        await run_concurrently(partial(self._find_addresses, node) for node in self.by_node)
        counts = Counter(a for addresses in self.addresses.values() for a in addresses)
        self.addresses = {  # drop shared addresses, such as that of a container bridge
            node: tuple(a for a in addresses if counts[a] == 1)
            for node, addresses in self.addresses.items()
        }
        if {a for addresses in self.addresses.values() for a in addresses} & {
            h.here for h in hosts
        }:
            raise UsageError(
                "--hosts includes the machine that runs the harness, so client traffic cannot be "
                "distinguished from traffic between servers; run the harness on another machine"
            )
        with contextlib.suppress(EnvironmentFailed):  # as for the leftovers of other users
            await run_concurrently(
                partial(host.root.run, scripts.clean_up_earlier_runs(host.uid)) for host in hosts
            )

    async def _find_addresses(self, node: str) -> None:
        """Record all addresses of a host, since it may use another one for its peers."""
        host = self.by_node[node]
        found = parse_host_addresses(await host.user.run(scripts.print_addresses()))
        if host.address not in found:
            raise EnvironmentFailed(
                f"host {host.login.name} is reached at {host.address}, but none of its network "
                "interfaces has that address; hosts behind NAT cannot be partitioned"
            )
        self.addresses[node] = (host.address, *(a for a in found if a != host.address))

    async def _prepare_host(self, node: str, undo_more: str) -> None:
        host = self.by_node[node]
        await host.user.run(scripts.create_run_folder(self.folder))
        self._opened[node] = host
        script = scripts.clean_up_run(self.folder, self.table, undo_more)
        self._cleanup_scripts[node] = script
        await host.root.run(scripts.install_watchdog(self.folder, script))
        await self.network.detect_delay_support(
            host.root, "python3", f"the kernel of {host.login.name}"
        )

    async def _send_heartbeats(self, host: HostConnection) -> None:
        number = 0
        while True:
            number += 1
            try:
                await host.user.run(scripts.write_heartbeat(self.folder, number))
            except ScriptFailed:  # the run's folder is gone: the watchdog has cleaned up
                self._lost_watchdogs.setdefault(f"the watchdog of {host.login.name}")
                return
            except EnvironmentFailed:  # the host may be reachable again before its watchdog acts
                pass
            await asyncio.sleep(scripts.HEARTBEAT_INTERVAL_S)

    def user_shell(self, node: str) -> Shell:
        """Return a shell of the login user that refuses scripts once the host was cleaned up."""
        return _WatchdogCheckedShell(self.by_node[node].user, self.unless_undone)

    async def register_process(
        self, process: str, node: str, end: Endpoint, ports: Mapping[str, int]
    ) -> None:
        """Register where a process runs, so that link faults can be applied to it.

        `ports` has the numbers of its ports other than the client port, by name.
        """
        placed = Location(zone=node, shell=self._shells[node], end=end, ports=ports)
        await self.network.register_location(process, placed)

    async def close(self) -> None:
        """Undo all changes on the hosts. If that fails, each host's cleanup watchdog does it
        later."""
        for task in self._heartbeats:
            task.cancel()
        await asyncio.gather(*self._heartbeats, return_exceptions=True)
        await asyncio.gather(*map(self._clean_up, self._opened))
        await asyncio.gather(*(host.close() for host in self.by_node.values()))

    async def _clean_up(self, node: str) -> None:
        host = self._opened[node]
        try:
            await host.root.run(self._cleanup_scripts.get(node) or f"rm -rf {self.folder}\n")
        except EnvironmentFailed as e:
            echo(
                f"{e}; the watchdog process on that host will clean up after the run "
                f"{scripts.HEARTBEAT_TIMEOUT_S} s after the harness's last heartbeat",
                err=True,
            )


def parse_host_addresses(output: str) -> list[str]:
    """Return the externally usable addresses in the output of `scripts.print_addresses`."""
    ipv4 = re.findall(r"-- ([\d.]+)\n +/32 host LOCAL", output)
    ipv6 = re.findall(r"^([0-9a-f]{32}) \S+ \S+ 00 ", output, re.MULTILINE)
    found = [*ipv4, *(str(ipaddress.IPv6Address(int(each, 16))) for each in ipv6)]
    return [a for a in dict.fromkeys(found) if not ipaddress.ip_address(a).is_loopback]


class _WatchdogCheckedShell:
    """A shell that refuses to run scripts once the host's watchdog has cleaned up."""

    def __init__(self, shell: Shell, unless_undone: str) -> None:
        self._shell = shell
        self._unless_undone = unless_undone

    async def run(self, script: str) -> str:
        return await self._shell.run(self._unless_undone + script)


class _FirewallShell:
    """A root shell for firewall rules, with clear errors if nftables or privileges are missing."""

    def __init__(self, host: HostConnection, unless_undone: str) -> None:
        self._host = host
        self._unless_undone = unless_undone

    async def run(self, script: str) -> str:
        try:
            return await self._host.root.run(scripts.EXTEND_PATH + self._unless_undone + script)
        except EnvironmentFailed as e:
            name = self._host.login.name
            if "not found" in str(e):
                raise EnvironmentFailed(
                    f"host {name} has no nft command; install nftables there"
                ) from e
            if "not permitted" in str(e) or "must be root" in str(e):
                raise EnvironmentFailed(
                    f"host {name}: network partitions require root privileges; log in as root, or "
                    "allow sudo without a password"
                ) from e
            raise


async def run_concurrently(calls: Iterable[Callable[[], Awaitable[object]]]) -> None:
    """Run the calls concurrently. After all have finished, raise the first error."""
    done = await asyncio.gather(*(call() for call in calls), return_exceptions=True)
    for result in done:
        if isinstance(result, BaseException):
            raise result
