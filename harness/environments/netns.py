"""Runs each node in its own Linux network namespace, with its own IP address (requires root).

Each process's namespace is connected to a switch: a bridge in a further namespace. No bridge or
firewall rule is therefore added to the host, and the host's rules do not affect the bridge. The
host gets one device with one address, which disappears with the namespaces.
"""

import asyncio
import contextlib
import fcntl
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from harness.environments.local import LocalProcesses
from harness.environments.network import delay_line, tcp
from harness.environments.network.firewall import Endpoint, table_name
from harness.environments.network.kernel import Location
from harness.environments.nodes import CLIENT_PORT_NUMBER, port_number
from harness.environments.plugins import executable
from harness.environments.protocol import EnvironmentOptions
from harness.environments.real import OnRealNetwork
from harness.environments.shell import LocalShell, require_programs
from harness.errors import USE_LINUX, EnvironmentFailed, UsageError
from harness.history.record import EnvironmentInfo
from harness.host import Address

# The number of usable /24 networks, starting at 198.18.0.0/24. RFC 2544 reserves these addresses
# for benchmarks.
NETWORK_COUNT = 256


class NetnsEnvironment(OnRealNetwork, LocalProcesses):
    """Local processes in network namespaces, which can be killed, paused and partitioned."""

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
            _check_requirements()
        self._network_number: int | None = None  # N in 198.18.N.0/24
        # The file descriptor of the lock that reserves the network.
        self._network_lock: int | None = None
        self._addresses: dict[str, str] = {}

    def dials_from(self, process: str) -> tuple[int, int] | None:
        return None

    def program(self, kind: str, given: str | None) -> str:
        return sys.executable if kind == "python" else str(executable(kind).find(given))

    # --- namespaces

    def _namespace(self, process: str) -> str:
        return f"harness{self._network_number}-{process}"

    async def open(self) -> None:
        await self.open_helpers()
        await self.delete_data_at_exit()
        routes = await LocalShell().run("ip -4 route show table all")
        number, self._network_lock = await asyncio.to_thread(_reserve_network, routes)
        self._network_number = number
        # Register the removal first, so that a partly built network is removed too.
        removal = ["sh", "-c", _removal_script(number)]
        await self.guard.register("namespaces", removal)
        await self._create_namespaces()
        await self.network.detect_delay_support(LocalShell(), sys.executable)
        settings = tcp.settings()
        for process in self.processes:
            shell = LocalShell("nsenter", f"--net=/run/netns/{self._namespace(process)}")
            await shell.run("".join(f"echo {v} > {tcp.FOLDER}/{n}\n" for n, v in settings.items()))
            endpoint = Endpoint(addresses=(self._addresses[process],))
            location = Location(
                zone=process, shell=shell, end=endpoint, ports=self._named_ports(process)
            )
            await self.network.register_location(process, location)
            await self.link(process)
        await self.install_library()

    async def _create_namespaces(self) -> None:
        """Create the network namespaces, and connect each to the run's bridge.

        This uses the program `ip`, because pyroute2 forks and then terminates a copy of this
        process, whose inherited signal handlers can make it hang.
        """
        number, switch = self._network_number, self._namespace("switch")
        assert number is not None, "the network is reserved first"
        switch_ip = f"nsenter --net=/run/netns/{switch} ip"
        script = ["set -e", _lock_command(number), f"ip netns add {switch}"]
        script.append(f"{switch_ip} link add bridge up type bridge")
        for i, process in enumerate([None, *self.processes], 1):  # None is this machine
            inner, outer, address = f"h{number}p{i}", f"h{number}s{i}", f"198.18.{number}.{i}"
            script += [
                f"ip link add {inner} type veth peer name {outer} netns {switch}",
                f"{switch_ip} link set {outer} master bridge up",
            ]
            ip = "ip"
            if process is not None:
                namespace = shlex.quote(self._namespace(process))
                ip = shlex.join([*self._prefix(process), "ip"])
                script += [
                    f"ip netns add {namespace}",
                    f"ip link set {inner} netns {namespace}",
                    f"{ip} link set lo up",
                ]
                self._addresses[process] = address
            script += [f"{ip} address add {address}/24 dev {inner}", f"{ip} link set {inner} up"]
        try:
            await LocalShell().run("\n".join(script))
        except EnvironmentFailed as e:
            raise EnvironmentFailed(f"cannot create network namespaces: {e}") from e

    # --- processes

    def _listen_address(self, process: str, port: str) -> Address:
        return self._addresses[process], port_number(self._port_names, port)

    def _prefix(self, process: str) -> Sequence[str]:
        return "nsenter", f"--net=/run/netns/{self._namespace(process)}", "--"

    async def kill(self, process: str, *, drop_held: bool = False) -> None:
        await self._kill_tree(process)
        # Kill whatever else runs in the namespace, except the process that delays its packets.
        for pid in await _pids_in_namespace(self._namespace(process)):
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                if await asyncio.to_thread(_process_name, pid) != delay_line.PROCESS_NAME:
                    os.kill(pid, 9)
        await self.proxy.handle_killed(process, drop_held=drop_held)

    async def stop(self) -> None:
        await super().stop()  # the cleanup process removes the namespaces
        if self._network_lock is not None:
            os.close(self._network_lock)
            self._network_lock = None

    def describe(self) -> EnvironmentInfo:
        return EnvironmentInfo(
            environment=self.name,
            addresses={p: f"{host}:{CLIENT_PORT_NUMBER}" for p, host in self._addresses.items()},
        )


def _check_requirements() -> None:
    """Raise `UsageError` unless this machine can create network namespaces."""
    if sys.platform != "linux":
        raise UsageError(f"--env netns requires Linux; {USE_LINUX}")
    if os.geteuid() != 0:
        raise UsageError(
            "--env netns requires root on Linux to create network namespaces; run as root, or use "
            "--env local"
        )
    require_programs("nft", "nsenter", "ip", "tc", "flock")


def _reserve_network(routes: str) -> tuple[int, int]:
    """Reserve an unused network. `routes` is the output of `ip route`.

    Returns the network's number and the file descriptor of its lock.
    """
    for number in range(NETWORK_COUNT):
        lock = os.open(_lock_dir() / str(number), os.O_RDWR | os.O_CREAT, 0o600)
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


def remove_abandoned_namespaces() -> list[str]:
    """Remove the namespaces that killed runs left behind, and return their names.

    A live run holds the lock of its network, so its namespaces are skipped.
    """
    removed: list[str] = []
    numbers = {
        int(found[1])
        for path in Path("/run/netns").glob("harness*-*")
        if (found := re.fullmatch(r"harness(\d+)-.*", path.name))
    }
    for number in sorted(numbers):
        lock = os.open(_lock_dir() / str(number), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            names = [path.name for path in Path("/run/netns").glob(f"harness{number}-*")]
            if subprocess.run(["sh", "-c", _removal_script(number)], check=False).returncode == 0:
                removed += sorted(names)
        except OSError:
            continue
        finally:
            os.close(lock)
    return removed


def _lock_dir() -> Path:
    """Return the lock directory, which is machine-wide like the namespaces."""
    folder = Path("/run/harness-networks")
    folder.mkdir(mode=0o700, exist_ok=True)
    return folder


def _lock_command(number: int) -> str:
    """Return the shell command with which removal waits for the setup script of a killed run."""
    return f"exec 9>{_lock_dir()}/scripts-{number}; flock 9"


def _removal_script(number: int) -> str:
    """Return a script that kills the processes in a network's namespaces and removes them."""
    return (
        f"{_lock_command(number)}\n"
        f"for file in /run/netns/harness{number}-*; do\n"
        '  [ -e "$file" ] || continue\n'
        "  name=${file##*/}\n"
        '  for pid in $(ip netns pids "$name"); do kill -9 "$pid"; done\n'
        '  ip netns del "$name" || exit 1\n'
        "done\n"
        f"ip link del h{number}p1 2>/dev/null || true\n"
    )


def _process_name(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()


async def _pids_in_namespace(namespace: str) -> list[int]:
    """Return the pids in a network namespace; an empty list if the namespace is gone."""
    name = shlex.quote(namespace)
    listed = await LocalShell().run(f"[ ! -e /run/netns/{name} ] || ip netns pids {name}")
    return [int(pid) for pid in listed.split()]
