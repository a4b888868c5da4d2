"""Two connected network namespaces for tests of packet filters."""

import asyncio
import os
import subprocess
from collections.abc import Iterator

import pytest

from harness.environments.network.firewall import Endpoint
from harness.environments.shell import LocalShell

N1 = Endpoint(addresses=("10.9.0.1",))
N2 = Endpoint(addresses=("10.9.0.2", "fd09::2"))


class NamespacePair:
    """Two network namespaces, joined by a veth pair with IPv4 and IPv6 addresses."""

    # The pid avoids the namespaces of a concurrent or killed test session.
    names = (f"firewalltest{os.getpid()}-1", f"firewalltest{os.getpid()}-2")

    def __init__(self) -> None:
        # Use nsenter, as the environments do; it leaves this machine's /sys mounted.
        self.shells = [LocalShell("nsenter", f"--net=/run/netns/{name}") for name in self.names]

    def run(self, which: int, script: str) -> str:
        return asyncio.run(self.shells[which].run(script))

    def reaches(self, which: int, address: str) -> bool:
        """Whether the address is reachable from namespace number `which`.

        The probe connects to a closed port, which refuses the connection unless the link is
        blocked.
        """
        argv = [
            "ip",
            "netns",
            "exec",
            self.names[which],
            "timeout",
            "0.5",
            "bash",
            "-c",
            f"</dev/tcp/{address}/9",
        ]
        return subprocess.run(argv, capture_output=True, check=False).returncode == 1

    def send(self, which: int, count: int, address: str, size: int = 10) -> None:
        """Send datagrams to the discard port."""
        script = f'text=$(printf %{size}s); for i in $(seq {count}); do echo "$text"; done'
        argv = [
            "ip",
            "netns",
            "exec",
            self.names[which],
            "bash",
            "-c",
            f'exec 3>/dev/udp/{address}/9; {script} | while IFS= read -r l; do echo "$l" '
            ">&3; sleep 0.001; done; true",
        ]
        subprocess.run(argv, capture_output=True, check=False)


@pytest.fixture
def pair(namespaces: None) -> Iterator[NamespacePair]:
    joined = NamespacePair()
    one, two = joined.names
    script = f"""set -e
    ip netns add {one}; ip netns add {two}
    ip -n {one} link add v type veth peer name v netns {two}
    for n in {one} {two}; do ip -n $n link set lo up; ip -n $n link set v up; done
    ip -n {one} addr add 10.9.0.1/24 dev v; ip -n {two} addr add 10.9.0.2/24 dev v
    ip -n {one} addr add fd09::1/64 dev v nodad; ip -n {two} addr add fd09::2/64 dev v nodad
    """
    try:
        subprocess.run(["sh", "-c", script], check=True)
        yield joined
    finally:
        for name in joined.names:
            subprocess.run(["ip", "netns", "del", name], check=False)
