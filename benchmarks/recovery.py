"""Measure how long a node takes to recover a million keys from a snapshot and the log's tail.

    python benchmarks/recovery.py [keys]

Three log replicas, a node and the snapshotter run as real processes. For comparison, the same node
also recovers from the whole log, without snapshots.
"""

import argparse
import contextlib
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis

from harness.environments.ports import PortReservations
from harness.redis.bench.servers import is_primary_serving

KEYS = 1_000_000
TAIL_WRITES = 50_000  # SETs sent after the snapshot, capped at the number of keys.
VALUE_BYTES = 100


class LocalShard:
    """Starts and kills the processes of one shard on this machine, by name."""

    def __init__(self, where: Path, nodes: int = 1) -> None:
        self._folder = where
        self._reserved = PortReservations()
        ports = [self._reserved.take() for _ in range(3 + nodes)]
        azs, self.node = ports[:3], ports[3]
        self.ports = {f"n{i + 1}": port for i, port in enumerate(ports[3:])}
        self._azs = [f"az{i + 1}=127.0.0.1:{port}" for i, port in enumerate(azs)]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        for az in self._azs:
            self._start_process("az", az[:3], az[4:], "--create")

    def _start_process(self, role: str, name: str, listen: str, *more: str) -> None:
        argv = [sys.executable, "-m", "targets.memorydb_py", role, "--name", name]
        argv += ["--listen", listen, "--dir", str(self._folder / name)]
        for az in self._azs:
            argv += ["--az", az]
        with (self._folder / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen([*argv, *more], stdout=log, stderr=log)

    def spawn_node(self, name: str, *more: str) -> None:
        """Start a node without waiting for it."""
        nodes = [f"--node={node}=127.0.0.1:{port}" for node, port in self.ports.items()]
        self._start_process("node", name, f"127.0.0.1:{self.ports[name]}", *nodes, *more)

    def start_node(self, *more: str) -> float:
        """Start the first node; return the seconds until it serves."""
        began = time.monotonic()
        self.spawn_node("n1", *more)
        while not is_primary_serving(self.node):
            time.sleep(0.05)
        return time.monotonic() - began

    def start_snapshotter(self, every: int | None = 1000) -> None:
        interval = () if every is None else ("--every", str(every))
        self._start_process(
            "snapshotter", "s1", "127.0.0.1:1", "--snapshots", self.snapshot_folder, *interval
        )

    @property
    def snapshot_folder(self) -> str:
        return str(self._folder / "snapshots")

    def kill(self, name: str) -> None:
        self._processes[name].kill()
        self._processes[name].wait()

    def kill_all(self) -> None:
        for name in self._processes:
            self.kill(name)
        self._reserved.close()

    def output(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text()

    def disk_mb(self, name: str) -> int:
        size = 0
        for file in (self._folder / name).rglob("*"):
            with contextlib.suppress(FileNotFoundError):  # a segment may be trimmed meanwhile
                size += file.stat().st_size
        return size >> 20

    def peak_memory_mb(self, name: str) -> int:
        """Return the peak memory of a process so far."""
        status = Path(f"/proc/{self._processes[name].pid}/status").read_text()
        line = next(line for line in status.splitlines() if line.startswith("VmHWM"))
        return int(line.split()[1]) // 1024

    def write_keys(self, first: int, count: int) -> None:
        value = b"x" * VALUE_BYTES
        with redis.Redis(port=self.node) as client:
            for start in range(first, first + count, 10_000):
                pipe = client.pipeline(transaction=False)
                for i in range(start, min(start + 10_000, first + count)):
                    pipe.set(f"key:{i}", value)
                pipe.execute()

    def keys(self) -> int:
        with redis.Redis(port=self.node) as client:
            return int(client.dbsize())


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("keys", type=int, nargs="?", default=KEYS)
    keys = parser.parse_args().keys
    tail = min(TAIL_WRITES, keys)
    with tempfile.TemporaryDirectory() as folder:
        shard = LocalShard(Path(folder))
        try:
            shard.start_node()
            shard.write_keys(0, keys)
            began = time.monotonic()
            shard.start_snapshotter()
            found: list[Path] = []
            while not found:
                time.sleep(0.1)
                found = sorted(Path(shard.snapshot_folder).glob("*.rdb"))
            took = time.monotonic() - began
            size = found[-1].stat().st_size >> 20
            print(f"{keys:,} keys of {VALUE_BYTES} bytes, in a log of {keys:,} entries")
            print(
                f"snapshot             {took:6.1f} s   {shard.peak_memory_mb('s1'):6,} MB   "
                f"{size} MB in the store"
            )
            shard.kill("s1")
            shard.write_keys(keys, tail)
            shard.kill("n1")
            for what, more in (
                ("snapshot and tail", ("--snapshots", shard.snapshot_folder)),
                ("the whole log", ()),
            ):
                took = shard.start_node(*more)
                assert shard.keys() == keys + tail
                print(
                    f"{what:20} {took:6.1f} s   "
                    f"{shard.peak_memory_mb('n1'):6,} MB   until it serves"
                )
                shard.kill("n1")
        finally:
            shard.kill_all()


if __name__ == "__main__":
    main()
