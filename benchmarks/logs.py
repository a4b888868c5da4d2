"""Compare the CPU time of checking a log history with that of a register history of equal length.

    python benchmarks/logs.py [--operations 250000,1000000] [--kinds log,kafka] [--rounds 1]

Each figure is the fastest of `--rounds` whole `harness check` processes on a JSON Lines file. Ten
clients overlap, and half of their operations write. `log` has the shape of that workload: three
active logs of 64 records, each followed by three or four readers. `kafka` has the same operations
in Maelstrom's format, on three logs that grow throughout. The register's values are unique.
"""

import argparse
import itertools
import random
import resource
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.history import Op
from harness.history.files import encode
from harness.workloads.log import ACTIVE_LOGS, RECORDS_PER_LOG

CLIENTS = 10
Operation = tuple[str, Any, Any]  # the kind, and the values of the invocation and the completion


def register_operations(count: int) -> Iterator[Operation]:
    rng, value = random.Random(1), 0
    for i in range(count):
        if not i or rng.random() < 0.5:
            value = i
            yield "write", value, value
        else:
            yield "read", None, value


def log_operations(count: int, size: int = RECORDS_PER_LOG) -> Iterator[Operation]:
    rng, appended = random.Random(1), 0
    logs: dict[int, list[tuple[int, int]]] = defaultdict(list)
    cursors = {client: (client % ACTIVE_LOGS, 0) for client in range(CLIENTS)}
    for i in range(count):
        client, oldest = i % CLIENTS, appended // (size * ACTIVE_LOGS) * ACTIVE_LOGS
        if rng.random() < 0.5 and i < count - 2 * CLIENTS:  # at the end, the readers catch up
            key, appended = oldest + appended % ACTIVE_LOGS, appended + 1
            logs[key].append((i, appended))
            yield "append", [key, appended], [key, [appended, i]]
        else:
            key, seen = cursors[client]
            yield "poll", [key, logs[key][seen - 1][0] if seen else None], [key, logs[key][seen:]]
            cursors[client] = (key + ACTIVE_LOGS, 0) if key < oldest else (key, len(logs[key]))


def kafka_operations(count: int) -> Iterator[Operation]:
    for client in range(CLIENTS):
        yield "assign", [str(client % ACTIVE_LOGS)], [str(client % ACTIVE_LOGS)]
    for f, (key, argument), (_, result) in log_operations(count - CLIENTS, count):
        if f == "append":
            yield "send", [["send", str(key), argument]], [["send", str(key), result[::-1]]]
        else:
            yield "poll", [["poll"]], [["poll", {str(key): result}]]


KINDS = {"register": register_operations, "log": log_operations, "kafka": kafka_operations}


def write_history(path: Path, operations: Iterator[Operation]) -> None:
    index = 0
    with path.open("wb") as file:
        while batch := list(itertools.islice(operations, CLIENTS)):
            for side in (1, 2):
                for client, each in enumerate(batch):
                    op = Op(
                        index,
                        index * 1000,
                        "invoke" if side == 1 else "ok",
                        client,
                        each[0],
                        each[side],
                    )
                    file.write(encode(op) + b"\n")
                    index += 1


def cpu_seconds(path: Path, model: str) -> float:
    """Check a file, which must be valid."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, "-m", "harness", "check", "--model", model, str(path)]
    subprocess.run(command, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--operations", default="250000,1000000")
    parser.add_argument("--kinds", default="log,kafka")
    parser.add_argument("--rounds", type=int, default=1)
    args = parser.parse_args()
    for count in map(int, args.operations.split(",")):
        seconds = {}
        for kind in ("register", *args.kinds.split(",")):
            with tempfile.TemporaryDirectory() as folder:
                path = Path(folder, "history.jsonl")
                write_history(path, KINDS[kind](count))
                model = "register" if kind == "register" else "log"
                seconds[kind] = min(cpu_seconds(path, model) for _ in range(args.rounds))
            ratio = seconds[kind] / seconds["register"]
            print(f"{count:>9,} {kind:8} {seconds[kind]:6.2f} s {ratio:5.1f}x", flush=True)


if __name__ == "__main__":
    main()
