"""Data directories of the reference MemoryDB, as each release wrote them.

An archive `reference-RELEASE.tar.xz` has two folders, `whole` (a complete log) and `trimmed` (a log
whose beginning was dropped, and the snapshots that it needs). Each contains the folders of the log
replicas (AZs), `objects` with the snapshots, and `digests.json`, a digest of every key. From
c9740fa9 on, a third folder, `functions`, is like `trimmed` but has a function library (snapshot
format 3). To create an archive, pass a Python in which that release is installed:

    python -m tests.stored.reference_data .../bin/python tests/stored/reference-RELEASE.tar.xz
"""

import hashlib
import json
import os
import random
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Generator
from pathlib import Path
from typing import Any

import redis
import redis.exceptions as rx
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.environments.ports import PortReservations
from tests.stored import strip_owner_and_mtime

HERE = Path(__file__).parent
RELEASES = (
    "d120ed1",
    "8f14c01",
    "c9740fa9",
    "f63831ef",
    "eff13469",
    "02fa604a",
    "0c0fb45c",
    "9d3ae770",
    "e2cb4307d",
    "4810e0437",
)
AZS = ("az1", "az2", "az3")
SNAPSHOT_INTERVAL = 40  # entries between snapshots
LIBRARY = "#!lua name=stored\nredis.register_function('answer', function() return 42 end)"
YEAR_2100_MS = 4_102_444_800_000
# The command that reads a key of each type. The key is inserted after the command name.
READS: dict[bytes, tuple[str, ...]] = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", "0", "-1"),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", "0", "-1", "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}


def unpack_release_data(release: str, to: Path) -> Path:
    """Unpack the data of a release into a folder; return it."""
    with tarfile.open(HERE / f"reference-{release}.tar.xz") as archive:
        archive.extractall(to)
    return to


def digests() -> Generator[tuple[Any, ...], Any, dict[str, str]]:
    """Compute a digest of each key's type, value, expiry time and stream groups.

    The generator yields commands, receives their RESP2 replies, and returns the digests by key.
    """
    found = {}
    for key in sorted((yield ("KEYS", "*"))):
        kind = yield ("TYPE", key)
        first, *rest = READS[bytes(kind)]
        value = yield (first, key, *rest)
        if first == "SMEMBERS":
            value = sorted(value)
        if first == "HGETALL":
            value = sorted(zip(value[::2], value[1::2], strict=True))
        groups = []
        if first == "XRANGE":
            groups = [group[:8] for group in (yield ("XINFO", "GROUPS", key))]
        expires = yield ("PEXPIRETIME", key)
        description = repr((bytes(kind), value, groups, expires)).encode()
        found[key.decode()] = hashlib.sha256(description).hexdigest()[:16]
    return found


class Cluster:
    """Real processes of the reference MemoryDB: three log replicas, a node and a snapshotter.

    Their data is in the folders `az1` to `az3` and `objects`, and their output in `NAME.log`.
    """

    def __init__(self, folder: Path, python: str, every: int = SNAPSHOT_INTERVAL) -> None:
        """Reserve ports for the processes, without starting them.

        Args:
            python: The interpreter that runs the processes, which selects the release.
            every: The number of log entries between snapshots, or 0 to disable snapshots.
        """
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._python = python
        self._snapshot_interval = every
        self._ports = PortReservations()
        self._port = {name: self._ports.take() for name in (*AZS, "n1", "snapshotter")}

    def start(self, *names: str, create: bool = False) -> None:
        """Start the named processes, or all processes if no names are given."""
        for name in names or self._port:
            if name in AZS:
                self._spawn("az", name, "--dir", str(self.folder / name), *["--create"] * create)
            elif name == "n1":
                node = ["--node", f"n1=127.0.0.1:{self._port[name]}", "--option", "lease-ms=1000"]
                self._spawn(
                    "node", name, *node, "--option", "backoff-ms=2000", *self._snapshot_options()
                )
            elif self._snapshot_interval:
                self._spawn(
                    "snapshotter",
                    name,
                    "--every",
                    str(self._snapshot_interval),
                    *self._snapshot_options(),
                )

    def _snapshot_options(self) -> list[str]:
        return ["--snapshots", str(self.folder / "objects")] if self._snapshot_interval else []

    def _spawn(self, role: str, name: str, *more: str) -> None:
        argv = [self._python, "-m", "targets.memorydb_py", role, "--name", name, *more]
        argv += ["--listen", f"127.0.0.1:{self._port[name]}"]
        for az in AZS:
            argv += ["--az", f"{az}=127.0.0.1:{self._port[az]}"]
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                argv, stdout=log, stderr=log, cwd=self.folder, env=os.environ | {"PYTHONPATH": ""}
            )

    def kill(self, *names: str) -> None:
        """Send SIGKILL to the named processes, or to all processes if no names are given."""
        victims = [self.processes.pop(name) for name in names or list(self.processes)]
        for process in victims:
            process.kill()
        for process in victims:
            process.wait()

    def close(self) -> None:
        self.kill()
        self._ports.close()

    def client(self, timeout_s: float = 5.0) -> redis.Redis:
        """Return a client that returns raw replies and never retries.

        A command without a reply may have been executed, so a retry could apply it twice.
        """
        client = redis.Redis(
            port=self._port["n1"], socket_timeout=timeout_s, protocol=2, retry=Retry(NoBackoff(), 0)
        )
        client.response_callbacks.clear()
        return client

    def wait(self, within_s: float = 60.0) -> None:
        """Wait until the node accepts writes."""
        end = time.monotonic() + within_s
        while time.monotonic() < end and all(p.poll() is None for p in self.processes.values()):
            try:
                with self.client() as client:
                    client.execute_command("DEL", "none")
                return
            except rx.RedisError:
                time.sleep(0.05)
        logs = "".join(path.read_text() for path in self.folder.glob("*.log"))
        raise TimeoutError(f"the node does not serve:\n{logs}")

    def digests(self) -> dict[str, str]:
        with self.client() as client:
            commands, reply = digests(), None
            try:
                while True:
                    reply = client.execute_command(*commands.send(reply))
            except StopIteration as end:
                return end.value


def write_sample_keys(client: redis.Redis, seed: int) -> None:
    """Write keys of every type, and delete some."""
    rng = random.Random(seed)
    for i in range(12):
        send = client.execute_command
        send("SET", f"string{i}", rng.randbytes(rng.choice([0, 3, 60])))
        send("SET", f"expires{i}", seed, "PXAT", YEAR_2100_MS + rng.randrange(1000))
        send("INCRBY", f"number{i}", rng.randrange(-(10**12), 10**12))
        send("HSET", f"hash{i}", *(rng.randrange(100) for _ in range(2 * rng.randint(1, 9))))
        send("RPUSH", f"list{i}", *(rng.randrange(100) for _ in range(rng.randint(1, 9))))
        send("SADD", f"set{i}", *(rng.randrange(100) for _ in range(rng.randint(1, 9))))
        send("ZADD", f"zset{i}", rng.choice(["1.5", "-inf", "3e-7"]), rng.randrange(100))
        send("XADD", f"stream{i}", f"{seed}-{i + 1}", "field", rng.randrange(100))
    client.execute_command("DEL", f"list{seed % 12}")
    if seed == 1:
        client.execute_command("XGROUP", "CREATE", "stream1", "group", "0")
    client.execute_command(
        "XREADGROUP", "GROUP", "group", "a", "COUNT", 1, "STREAMS", "stream1", ">"
    )
    client.execute_command(
        "EVAL", "redis.call('SET', KEYS[1], 1); redis.call('INCR', KEYS[2])", 2, "{t}one", "{t}two"
    )


def is_trimmed(folder: Path) -> bool:
    """Return whether every log replica (AZ) has trimmed the beginning of its log."""
    return not list(folder.glob(f"az?/*segment-000000-{1:020}"))


def make_release_archive(python: str, archive: Path) -> None:
    """Write sample data with an installed release, and archive it."""
    with tempfile.TemporaryDirectory() as where, tarfile.open(archive, "w:xz", preset=9) as out:
        for state, every in (
            ("whole", 0),
            ("trimmed", SNAPSHOT_INTERVAL),
            ("functions", SNAPSHOT_INTERVAL),
        ):
            if state == "functions" and any(old in archive.name for old in RELEASES[:2]):
                continue
            folder = Path(where, state)
            folder.mkdir()
            cluster = Cluster(folder, python, every)
            try:
                cluster.start(create=True)
                cluster.wait()
                if state == "functions":
                    with cluster.client() as client:
                        client.execute_command("FUNCTION", "LOAD", LIBRARY)
                seed = 0
                while seed < 2 or (every and not is_trimmed(folder)):
                    seed += 1
                    with cluster.client() as client:
                        write_sample_keys(client, seed)
                    time.sleep(3 if every else 0)
                found = cluster.digests()
            finally:
                cluster.close()
            (folder / "digests.json").write_text(json.dumps(found, sort_keys=True))
            for name in (*AZS, "objects", "digests.json"):
                if (folder / name).exists():
                    out.add(folder / name, f"{state}/{name}", filter=strip_owner_and_mtime)


if __name__ == "__main__":
    make_release_archive(sys.argv[1], Path(sys.argv[2]))
