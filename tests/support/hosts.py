"""SSH hosts for tests: one sshd in each of several network namespaces of this machine.

    python -m tests.support.hosts FOLDER COUNT

This command creates the hosts, prints the options that reach them, and runs until stdin is closed.

The hosts are joined by a bridge in a further namespace, so this machine's firewall rules do not
affect the bridge. They share this machine's files, except for /var/tmp. The module needs root,
iproute2 and openssh-server.
"""

import contextlib
import glob
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.support.daemon import Daemon, missing_tool_message


def _unused_tag() -> int:
    """Return a number for the hosts' names and subnet that no other test session has used.

    The pid keeps concurrent sessions apart. A killed session leaves its hosts, so they are skipped.
    """
    tags = [(os.getpid() + offset) % 250 for offset in range(250)]
    return next((tag for tag in tags if not glob.glob(f"/run/netns/hosttest{tag}-*")), tags[0])


TAG = _unused_tag()
NETWORK = f"10.212.{TAG}"
SWITCH, DEVICE = f"hosttest{TAG}-switch", f"ht{TAG}-0"

REQUIRED_TOOLS = {
    "ip": "iproute2",
    "sshd": "openssh-server",
    "ssh-keygen": "openssh-client",
    "nft": "nftables",
}


def unavailable_reason() -> str | None:
    """Return why this machine cannot create the SSH hosts, or None if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "hosts in network namespaces need root on Linux"
    return missing_tool_message(REQUIRED_TOOLS)


def _run_command(*argv: str) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


class SshHosts:
    """SSH hosts in network namespaces. `names` lists the namespaces, and `addresses` the host
    addresses.
    """

    def __init__(self, folder: Path, count: int) -> None:
        self.folder = folder
        self.names = [f"hosttest{TAG}-{i}" for i in range(1, count + 1)]
        self.addresses = [f"{NETWORK}.{i + 1}" for i in range(1, count + 1)]
        self.identity = folder / "identity"
        self.known_hosts = folder / "known_hosts"
        self.daemons: list[Daemon] = []

    @property
    def options(self) -> list[str]:
        """The options with which `harness run` connects to these hosts."""
        return [
            "--hosts",
            ",".join(f"root@{a}" for a in self.addresses),
            "--identity",
            str(self.identity),
            "--known-hosts",
            str(self.known_hosts),
        ]

    def up(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        _run_command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.identity))
        _run_command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.folder / "host"))
        Path("/run/sshd").mkdir(exist_ok=True)
        _run_command("ip", "netns", "add", SWITCH)
        _run_command("ip", "-n", SWITCH, "link", "add", "bridge", "type", "bridge")
        _run_command("ip", "-n", SWITCH, "link", "set", "bridge", "up")
        self._connect_to_bridge("", DEVICE, f"{NETWORK}.1")
        key = (self.folder / "host.pub").read_text().split()
        known = []
        for i, (name, address) in enumerate(zip(self.names, self.addresses, strict=True), 1):
            _run_command("ip", "netns", "add", name)
            _run_command("ip", "-n", name, "link", "set", "lo", "up")
            self._connect_to_bridge(name, f"ht{TAG}-{i}", address)
            config = self.folder / f"{name}.conf"
            config.write_text(
                f"ListenAddress {address}\nHostKey {self.folder / 'host'}\n"
                f"AuthorizedKeysFile {self.identity}.pub\nPermitRootLogin yes\nStrictModes no\n"
                f"PidFile none\nUsePAM no\nSubsystem sftp internal-sftp\n"
                f"SetEnv SVDIR={self.folder / name / 'service'} HOSTNAME={name}\n"
            )
            private_tmp = self.folder / name / "tmp"  # each host has a /var/tmp of its own
            private_tmp.mkdir(parents=True)
            sshd = shutil.which("sshd") or "/usr/sbin/sshd"
            inside = f"mount --bind {private_tmp} /var/tmp && exec {sshd} -D -e -f {config}"
            argv = ["ip", "netns", "exec", name, "sh", "-c", inside]
            self.daemons.append(Daemon(argv, start_new_session=True))
            known.append(f"{address} {key[0]} {key[1]}\n")
        self.known_hosts.write_text("".join(known))
        for daemon, address in zip(self.daemons, self.addresses, strict=True):
            daemon.until_it_listens(22, address)

    def _connect_to_bridge(self, name: str, device: str, address: str) -> None:
        """Connect the namespace `name` to the bridge. An empty name stands for this machine."""
        _run_command("ip", "link", "add", device, "type", "veth", "peer", "name", f"{device}s")
        _run_command("ip", "link", "set", f"{device}s", "netns", SWITCH)
        _run_command("ip", "-n", SWITCH, "link", "set", f"{device}s", "master", "bridge", "up")
        inside = []
        if name:
            _run_command("ip", "link", "set", device, "netns", name)
            inside = ["-n", name]
        _run_command("ip", *inside, "address", "add", f"{address}/24", "dev", device)
        _run_command("ip", *inside, "link", "set", device, "up")

    def down(self) -> None:
        for daemon in self.daemons:
            daemon.process.terminate()
            daemon.process.wait()
            daemon.stop()
        for name in (SWITCH, *self.names):
            with contextlib.suppress(subprocess.CalledProcessError):
                for pid in _run_command("ip", "netns", "pids", name).split():
                    subprocess.run(["kill", "-9", pid], check=False)
                _run_command("ip", "netns", "del", name)
        subprocess.run(["ip", "link", "del", DEVICE], capture_output=True, check=False)


@contextlib.contextmanager
def ssh_hosts(folder: Path, count: int = 3) -> Iterator[SshHosts]:
    hosts = SshHosts(folder, count)
    try:
        hosts.up()
        yield hosts
    finally:
        hosts.down()


if __name__ == "__main__":
    with ssh_hosts(Path(sys.argv[1]), int(sys.argv[2])) as made:
        print(" ".join(made.options), flush=True)
        sys.stdin.read()
