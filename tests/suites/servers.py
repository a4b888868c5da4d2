"""Starts the servers for third-party test suites. Each server owns all hash slots."""

import contextlib
import subprocess
import tempfile
import time
from pathlib import Path

import redis

from harness.environments.ports import PortReservations
from harness.redis.bench import servers

# Keep the log in RAM if possible, because a suite waits for each write to become durable.
RAM_DISK = "/dev/shm" if Path("/dev/shm").is_dir() else None


@contextlib.contextmanager
def reference_server(options=()):
    """Run one node of the reference MemoryDB with its transaction log; yield the node's port."""
    with (
        tempfile.TemporaryDirectory(dir=RAM_DISK) as folder,
        servers.running([servers.REFERENCE], Path(folder), options) as (server,),
    ):
        yield server.port


@contextlib.contextmanager
def single_node_cluster(program):
    """Run a Redis or a Valkey in cluster mode; yield its port."""
    ports = PortReservations()
    port, bus = ports.take(), ports.take()
    options = {
        "bind": "127.0.0.1",
        "port": port,
        "cluster-port": bus,
        "cluster-enabled": "yes",
        "save": "",
        "enable-protected-configs": "yes",
        "enable-debug-command": "yes",
    }
    arguments = [word for name, value in options.items() for word in (f"--{name}", str(value))]
    with contextlib.closing(ports), tempfile.TemporaryDirectory() as folder:
        process = subprocess.Popen(
            [Path(program).absolute(), *arguments], cwd=folder, stdout=subprocess.DEVNULL
        )
        try:
            while not servers.is_primary_serving(port):
                assert process.poll() is None, f"{program} has exited"
                time.sleep(0.05)
            with redis.Redis(port=port) as client:
                client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
                while b"cluster_state:ok" not in client.execute_command("CLUSTER", "INFO"):
                    time.sleep(0.05)
            yield port
        finally:
            process.kill()
            process.wait()
