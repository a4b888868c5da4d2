"""A private Docker engine for tests.

The engine runs in its own network namespace, so it does not change this machine's firewall rules or
addresses. It also has its own mount namespace, so that its mounts end with it: a mount that an
interrupted session leaves in pytest's temporary directory fails every later session, which cannot
delete that directory. It needs root, iproute2, and Debian's docker.io or another dockerd.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.support.conditions import wait_until
from tests.support.daemon import Daemon, missing_tool_message

ENGINE_PREFIX = "dockertest"
NAMESPACE = f"{ENGINE_PREFIX}{os.getpid()}"  # the pid keeps concurrent test runs apart
POOL, BRIDGE = "10.214.0.0/16", "10.215.0.1/24"

REQUIRED_TOOLS = {
    "dockerd": "docker.io",
    "containerd": "docker.io",
    "ip": "iproute2",
    "nsenter": "util-linux",
    "unshare": "util-linux",
    "nft": "nftables",
}


def unavailable_reason() -> str | None:
    """Return why this machine cannot run a private Docker engine, or None if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a Docker engine in a namespace needs root on Linux"
    return missing_tool_message(REQUIRED_TOOLS)


class Engine:
    """A private Docker engine.

    Attributes:
        prefix: The command prefix that runs a program where it can reach the containers.
        env: The environment variables that select this engine.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.socket = folder / "docker.sock"
        self.prefix = ["nsenter", f"--net=/run/netns/{NAMESPACE}"]
        self.env = {"DOCKER_HOST": f"unix://{self.socket}"}
        self._daemon: Daemon | None = None
        self._client = None

    def up(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        subprocess.run(["ip", "netns", "add", NAMESPACE], check=True)
        subprocess.run(["ip", "-n", NAMESPACE, "link", "set", "lo", "up"], check=True)
        argv = [
            *self.prefix,
            "unshare",
            "--mount",
            "--propagation=slave",
            shutil.which("dockerd") or "/usr/sbin/dockerd",
            "--data-root",
            str(self.folder / "data"),
            "--exec-root",
            str(self.folder / "exec"),
            "--pidfile",
            str(self.folder / "pid"),
            "--host",
            f"unix://{self.socket}",
            "--bip",
            BRIDGE,
            "--default-address-pool",
            f"base={POOL},size=24",
        ]
        self._daemon = Daemon(argv, start_new_session=True)
        self._daemon.until(self._responds_to_ping, "dockerd does not answer")

    def _responds_to_ping(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            probe.connect(str(self.socket))
        return bool(self.client().ping())

    def client(self):
        """Return the engine's Docker client, which is created on first use."""
        import docker

        if self._client is None:
            self._client = docker.DockerClient(base_url=f"unix://{self.socket}", timeout=30)
        return self._client

    def remove_all(self) -> None:
        """Remove all containers and their networks.

        Leftover containers would use CPU time until the session ends, and leftover networks would
        clash with later networks of the same name.
        """
        for container in self.client().containers.list(all=True):
            container.remove(force=True)
        self.client().networks.prune()

    def down(self) -> None:
        if self._daemon is not None:
            with contextlib.suppress(Exception):
                self.remove_all()
                self.client().close()
            self._daemon.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._daemon.process.wait(20)
            self._daemon.stop()
        pids = subprocess.run(
            ["ip", "netns", "pids", NAMESPACE], capture_output=True, text=True, check=False
        ).stdout.split()
        for pid in pids:
            subprocess.run(["kill", "-9", pid], check=False, capture_output=True)
        subprocess.run(["ip", "netns", "del", NAMESPACE], check=False, capture_output=True)

    def compose(
        self, image: str, project: str, services: dict[str, Sequence[str]], **options: object
    ) -> list[str]:
        """Start containers with the labels, names and network that `docker compose up` would use.

        Return the names of the containers.

        Args:
            services: The command of each service, by service name.
            options: Passed to `containers.create` for each container.
        """
        client = self.client()
        label = {"com.docker.compose.project": project}
        network = f"{project}_default"
        client.networks.create(network, labels=label)
        names = []
        for service, command in services.items():
            name = f"{project}-{service}-1"
            container = client.containers.create(
                image,
                entrypoint=[command[0]],
                command=list(command[1:]),
                name=name,
                labels={**label, "com.docker.compose.service": service},
                network=network,
                networking_config={network: _endpoint_with_alias(client, service)},
                **options,
            )
            container.start()
            names.append(name)
        return names

    def until_replicated(self, primary: str, replicas: int) -> None:
        """Wait until the Redis server in a container replies, with this many replicas online."""
        networks = self.client().containers.get(primary).attrs["NetworkSettings"]["Networks"]
        (network,) = networks.values()
        argv = [*self.prefix, "redis-cli", "-h", network["IPAddress"], "INFO", "replication"]

        def is_ready() -> bool:
            info = subprocess.run(argv, capture_output=True, text=True, check=False).stdout
            return "role:master" in info and info.count("state=online") == replicas

        wait_until(is_ready, 0.1)


def _endpoint_with_alias(client, name: str):
    import docker

    return docker.types.EndpointConfig(client.api._version, aliases=[name])


@contextlib.contextmanager
def docker_engine(folder: Path) -> Iterator[Engine]:
    engine = Engine(folder)
    try:
        engine.up()
        yield engine
    finally:
        engine.down()
