"""Runs each node in its own Linux network namespace, with its own IP address (requires root).

Each process has a namespace of its own, joined to a switch: a bridge in one more namespace, so that
no bridge and no rule appears among those of the machine, and none of its rules reaches the bridge.
The machine itself gets one device with one address. It needs root; it is removed whole when its
namespaces are.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness.environments.local import LocalProcesses
from harness.environments.network import delay_line, tcp
from harness.environments.network.cuts import Placed
from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.nodes import CLIENT_PORT_NUMBER, port_number
from harness.environments.plugins import executable
from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.environments.real import OnRealNetwork
from harness.environments.shell import LocalShell, require
from harness.errors import EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address

# Networks of the range for tests between network devices (RFC 2544): 198.18.0.0/24 and so on.
NETWORKS = 256


class NetnsEnvironment(OnRealNetwork, LocalProcesses):
    """An environment of processes in namespaces, which it can kill, pause and cut off."""

    name = "netns"
    shared_files = True

    def __init__(self, options: EnvironmentOptions) -> None:
        super().__init__(options, table_name("run"))
        if options.first_port is not None:
            raise UsageError(
                "--port does not apply to --env netns, because each node has its own IP address "
                f"and uses port {CLIENT_PORT_NUMBER}; remove the option"
            )
        if not options.only_listed:
            _require_this_machine()
        self._number: int | None = None  # of the network
        self._lock: int | None = None  # the descriptor that reserves it
        self._addresses: dict[str, str] = {}

    def dials_from(self, process: str) -> tuple[int, int] | None:
        return None

    def program(self, kind: str, given: str | None) -> str:
        return sys.executable if kind == "python" else str(executable(kind).find(given))

    # --- namespaces

    def _namespace(self, process: str) -> str:
        return f"harness{self._number}-{process}"

    async def open(self) -> None:
        await self.open_helpers()
        await self.delete_data_at_exit()
        number, self._lock = await asyncio.to_thread(_free_network)
        self._number = number
        removal = ["sh", "-c", _removal(number)]
        await self.guard.register("namespaces", removal)
        await asyncio.to_thread(self._build)
        await self.network.examine(LocalShell(), sys.executable)
        settings = tcp.settings()
        for process in self.processes:
            shell = LocalShell("nsenter", f"--net=/run/netns/{self._namespace(process)}")
            await shell.run("".join(f"echo {v} > {tcp.FOLDER}/{n}\n" for n, v in settings.items()))
            end = Endpoint(addresses=(self._addresses[process],))
            placed = Placed(zone=process, shell=shell, end=end, ports=self._named_ports(process))
            await self.network.placed(process, placed)
            await self.link(process)
        await self.install_library()

    def _build(self) -> None:
        """Make the namespaces, and join each to the switch."""
        from pyroute2 import IPRoute, NetlinkError, NetNS, netns

        number = self._number
        switch = f"harness{number}-switch"
        hosts = ["host", *self.processes]
        try:
            netns.create(switch)
            with IPRoute() as ip, NetNS(switch) as there:
                there.link("add", ifname="bridge", kind="bridge")
                bridge = there.link_lookup(ifname="bridge")[0]
                there.link("set", index=bridge, state="up")
                for i, host in enumerate(hosts, 1):
                    inner, outer = f"h{number}p{i}", f"h{number}s{i}"
                    ip.link("add", ifname=inner, kind="veth", peer={"ifname": outer})
                    ip.link("set", index=ip.link_lookup(ifname=outer)[0], net_ns_fd=switch)
                    port = there.link_lookup(ifname=outer)[0]
                    there.link("set", index=port, master=bridge)
                    there.link("set", index=port, state="up")
                    address = f"198.18.{number}.{i}"
                    if host == "host":
                        _address(ip, inner, address)
                        continue
                    namespace = self._namespace(host)
                    netns.create(namespace)
                    ip.link("set", index=ip.link_lookup(ifname=inner)[0], net_ns_fd=namespace)
                    with NetNS(namespace) as own:
                        own.link("set", index=own.link_lookup(ifname="lo")[0], state="up")
                        _address(own, inner, address)
                    self._addresses[host] = address
        except (NetlinkError, OSError) as e:
            raise EnvironmentFailed(f"cannot create network namespaces: {e}") from e

    # --- processes

    def _listen_address(self, process: str, port: str) -> Address:
        return self._addresses[process], port_number(self._port_names, port)

    async def start(self, spec: ProcessSpec) -> None:
        await self._spawn(spec, "nsenter", f"--net=/run/netns/{self._namespace(spec.name)}", "--")

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        await self._kill_tree(process)
        for left in await asyncio.to_thread(_pids, self._namespace(process)):
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                if await asyncio.to_thread(_name_of, left) != delay_line.PROCESS:
                    os.kill(left, 9)
        await self.proxy.died(process, drop_held=drop_held)

    async def stop(self) -> None:
        await super().stop()  # the guard removes the namespaces
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={p: f"{host}:{CLIENT_PORT_NUMBER}" for p, host in self._addresses.items()},
        )


def _require_this_machine() -> None:
    """Raise `UsageError` if this machine lacks something."""
    if sys.platform != "linux" or os.geteuid() != 0:
        raise UsageError(
            "--env netns requires root on Linux to create network namespaces; run as root, or use "
            "--env local"
        )
    require("nft", "nsenter", "ip", "tc")


def _free_network() -> tuple[int, int]:
    """Return the number of a network that is in use nowhere on this machine, and the descriptor of
    the file whose lock reserves it."""
    from pyroute2 import IPRoute

    with IPRoute() as ip:
        routes = [route.get_attr("RTA_DST") for route in ip.get_routes(family=2)]
    for number in range(NETWORKS):
        lock = os.open(_locks() / str(number), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(lock)
            continue
        taken = Path(f"/run/netns/harness{number}-switch").exists()
        if f"198.18.{number}.0" not in routes and not taken:
            return number, lock
        os.close(lock)
    raise EnvironmentFailed("all networks from 198.18.0.0/24 to 198.18.255.0/24 are in use")


def remove_abandoned() -> list[str]:
    """Remove the namespaces of runs that have ended without doing so; return their names. A run
    that goes on holds the lock of its network."""
    removed: list[str] = []
    numbers = {
        int(found[1]) for path in Path("/run/netns").glob("harness*-*")
        if (found := re.fullmatch(r"harness(\d+)-.*", path.name))
    }  # fmt: skip
    for number in sorted(numbers):
        lock = os.open(_locks() / str(number), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            names = [path.name for path in Path("/run/netns").glob(f"harness{number}-*")]
            if subprocess.run(["sh", "-c", _removal(number)], check=False).returncode == 0:
                removed += sorted(names)
        except OSError:
            continue
        finally:
            os.close(lock)
    return removed


def _locks() -> Path:
    """Return the folder of locks: one for the machine, as its namespaces are."""
    folder = Path("/run/harness-networks")
    folder.mkdir(mode=0o700, exist_ok=True)
    return folder


def _address(ip: Any, device: str, address: str) -> None:
    index = ip.link_lookup(ifname=device)[0]
    ip.addr("add", index=index, address=address, prefixlen=24)
    ip.link("set", index=index, state="up")


def _removal(number: int) -> str:
    """Return the script that ends what runs in the namespaces of a network, and removes them."""
    return (
        f"for file in /run/netns/harness{number}-*; do\n"
        '  [ -e "$file" ] || continue\n'
        "  name=${file##*/}\n"
        '  for pid in $(ip netns pids "$name"); do kill -9 "$pid"; done\n'
        '  ip netns del "$name" || exit 1\n'
        "done\n"
        f"ip link del h{number}p1 2>/dev/null || true\n"
    )


def _name_of(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()


def _pids(namespace: str) -> list[int]:
    """Return the processes of a namespace; none if it is gone."""
    from pyroute2 import netns

    try:
        return list(netns.ns_pids().get(namespace, []))
    except OSError as e:
        if e.errno == errno.ENOENT:
            return []
        raise
