"""Check that the reference MemoryDB keeps its primary during bulk loads on a busy machine.

    python benchmarks/bulk_load.py [--keys 1000000] [--loads 5] [--busy-loops 2] [--report-only]

Three log replicas, two nodes and the snapshotter run as real processes with default settings. Each
load sets the same keys by pipelines. Slower writes continue until a snapshot has all keys. Then the
primary is killed. The exit code is 1 if the primary changed before that, or if the failover took
more than 1.5 times that of the empty database.
"""

import argparse
import itertools
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import redis
from recovery import KEYS, VALUE_BYTES, LocalShard

from harness.redis.resp import OK, encode, pack

PIPELINE_COMMANDS = 10_000
FAILOVER_RATIO_MAX = 1.5
TIMEOUT_S = 600


def wait_until(condition: Callable[[], bool], what: str, pause_s: float = 0.01) -> float:
    """Poll a condition, and return the seconds until it held. Exits after `TIMEOUT_S`."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > TIMEOUT_S:
            sys.exit(f"waited {TIMEOUT_S} s in vain for {what}")
        time.sleep(pause_s)
    return time.monotonic() - began


def set_keys(port: int, keys: range) -> bool:
    """Set keys in one pipeline; return whether the node acknowledged all of them."""
    command = pack([b"SET", b"key:########", b"x" * VALUE_BYTES]).replace(b"########", b"%08d")
    ok = encode(OK)
    try:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
            connection.sendall(b"".join([command % key for key in keys]))
            with connection.makefile("rb") as replies:
                return all(replies.readline() == ok for _ in keys)
    except OSError:
        return False


class LoadedShard(LocalShard):
    """A shard of two nodes, with a client that follows the primary."""

    primary, replica = "n1", "n2"

    def write(self, keys: range) -> float:
        """Set keys on whichever node is the primary; return the seconds until that succeeded."""

        def attempt() -> bool:
            if set_keys(self.ports[self.primary], keys):
                return True
            self.primary, self.replica = self.replica, self.primary
            return False

        return wait_until(attempt, "a primary")

    def position(self, node: str) -> int:
        """Return a node's log position, or -1 if the node is starting."""
        try:
            with redis.Redis("127.0.0.1", self.ports[node]) as client:
                return int(client.info("replication")["master_repl_offset"])
        except redis.RedisError:
            return -1

    def elections(self) -> int:
        return sum(self.output(node).count("role: primary") for node in self.ports)

    def snapshot_keys(self) -> list[int]:
        """Return the number of keys in each snapshot so far."""
        return [int(keys) for keys in re.findall(r"rdb, (\d+) keys", self.output("s1"))]

    def wait_for_replica(self) -> float:
        """Return the seconds until the replica has applied all earlier writes."""
        self.write(range(1))
        position = self.position(self.primary)
        return wait_until(lambda: self.position(self.replica) > position, "the replica")

    def fail_over(self) -> float:
        """Kill the primary; return the seconds until a write succeeds."""
        self.wait_for_replica()
        began = time.monotonic()
        self.kill(self.primary)
        self.write(range(1))
        return time.monotonic() - began


def measure(shard: LoadedShard, keys: int, loads: int) -> bool:
    """Print the measurements, and return whether they are within the limits."""
    for node in shard.ports:
        shard.spawn_node(node, "--snapshots", shard.snapshot_folder)
    # With few keys, the default interval would take too long to pass.
    shard.start_snapshotter(every=keys if keys < 100_000 else None)
    empty_s = shard.fail_over()
    shard.spawn_node(shard.replica, "--snapshots", shard.snapshot_folder)
    shard.wait_for_replica()
    elections = shard.elections()
    for load in range(1, loads + 1):
        starts = range(0, keys, PIPELINE_COMMANDS)
        took = [shard.write(range(n, min(n + PIPELINE_COMMANDS, keys))) for n in starts]
        lag = shard.position(shard.primary) - shard.position(shard.replica)
        print(
            f"load {load}: {sum(took):.1f} s, slowest pipeline {max(took):.2f} s, replica "
            f"{max(lag, 0):,} entries behind, log {shard.disk_mb('az1')} MB, "
            f"{shard.elections() - elections} failovers",
            flush=True,
        )
    starts_forever = itertools.cycle(range(0, keys, 500))

    def write_and_find_snapshot() -> bool:
        start = next(starts_forever)
        shard.write(range(start, min(start + 500, keys)))
        return keys in shard.snapshot_keys()

    snapshot_s = wait_until(write_and_find_snapshot, "a snapshot of all keys", pause_s=0.1)
    print(f"snapshots: {len(shard.snapshot_keys())}, all keys {snapshot_s:.1f} s after the loads")
    roles = {"primary": shard.primary, "log replica": "az1", "snapshotter": "s1"}
    print("peak memory:", ", ".join(f"{r} {shard.peak_memory_mb(n)} MB" for r, n in roles.items()))
    failovers = shard.elections() - elections
    print(f"unwanted failovers: {failovers}")
    full_s = shard.fail_over()
    print(f"failover: {full_s:.2f} s, {full_s / empty_s:.2f} times that of the empty database")
    return failovers == 0 and full_s <= FAILOVER_RATIO_MAX * empty_s


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--loads", type=int, default=5)
    parser.add_argument("--busy-loops", type=int, default=2, help="processes that only use CPU")
    parser.add_argument("--report-only", action="store_true", help="do not enforce the limits")
    args = parser.parse_args()
    if min(args.keys, args.loads) < 1:
        parser.error("--keys and --loads must be at least 1")
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        for _ in range(args.busy_loops):
            loop = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(loop.kill)
        shard = LoadedShard(Path(folder), nodes=2)
        stack.callback(shard.kill_all)
        if not measure(shard, args.keys, args.loads) and not args.report_only:
            names = (*shard.ports, "az1", "az2", "az3", "s1")
            logs = "".join(f"--- {name}\n{shard.output(name)}" for name in names)
            sys.exit(f"a limit was exceeded; the processes logged:\n{logs}")


if __name__ == "__main__":
    main()
