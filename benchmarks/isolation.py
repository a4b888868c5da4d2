"""Measure how checking each isolation level scales with the number of transactions.

    python benchmarks/isolation.py [--most 100000] [--only PATTERN] [--rounds 1] [--objects]
                                   [--awdit PROGRAM]

Histories are valid and use ten keys at a time; `SHAPES` has their parameters. Each measurement runs
in a new process and reports the CPU time to read and check the file, peak memory, and memory
growth. List histories are JSON Lines in time order. Register histories use Plume's text format,
grouped by session.

`--awdit` also runs https://github.com/lassemoldrup/AWDIT on the register files for the three levels
that it supports, and uses the checking time that AWDIT reports.
"""

import argparse
import itertools
import multiprocessing
import random
import re
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import Levels
from harness.formats.lazy_history import Dialect, scan
from harness.history import History, Op, encode

KEYS = 10
SIZES = (1_000, 10_000, 100_000, 1_000_000)
AWDIT_LEVELS = ("read-committed", "read-atomic", "causal")


class HistoryShape(NamedTuple):
    """The parameters of a generated history.

    Attributes:
        least: The minimum number of reads and writes per transaction.
        most: The maximum number of reads and writes per transaction.
        writes: The number of writes after which a key is retired in favour of a new key.
    """

    processes: int
    least: int
    most: int
    writes: int


SHAPES: Final = {"append": HistoryShape(20, 4, 4, 50), "w": HistoryShape(10, 1, 4, 32)}


def generate_transaction_events(count: int, writes: str) -> Iterator[tuple[str, int, list[Any]]]:
    """Yield the events of `count` transactions, each of which takes effect at its completion.

    Args:
        writes: `append` for lists or `w` for registers.
    """
    rng, shape = random.Random(1), SHAPES[writes]
    keys, written = list(range(KEYS)), [0] * KEYS
    data: dict[int, Any] = {}
    running: dict[int, list[Any]] = {}
    while count or running:
        process = rng.randrange(shape.processes)
        if process not in running and count:
            count -= 1
            steps: list[Any] = []
            for _ in range(rng.randint(shape.least, shape.most)):
                i = rng.randrange(KEYS)
                if rng.random() < 0.5:
                    steps.append(["r", keys[i], None])
                    continue
                written[i] += 1
                steps.append([writes, keys[i], written[i]])
                if written[i] == shape.writes:
                    keys[i], written[i] = max(keys) + 1, 0
            running[process] = steps
            yield "invoke", process, steps
        elif process in running:
            done = []
            for f, key, value in running.pop(process):
                if f == "append":
                    data[key] = [*data.get(key, ()), value]
                elif f == "w":
                    data[key] = value
                seen = data.get(key, [] if writes == "append" else None)
                done.append([f, key, seen if f == "r" else value])
            yield "ok", process, done


def write_transaction_history(path: Path, count: int, writes: str) -> None:
    """Write a list history as JSON Lines, or a register history in Plume's format."""
    with path.open("wb") as file:
        if writes == "append":
            for i, (kind, process, steps) in enumerate(generate_transaction_events(count, writes)):
                op = Op(i, i, kind, process, "txn", steps)  # type: ignore[arg-type]
                file.write(encode(op) + b"\n")
            return
        sessions: list[list[str]] = [[] for _ in range(SHAPES[writes].processes)]
        done = (o for o in generate_transaction_events(count, writes) if o[0] == "ok")
        for transaction, (_, process, steps) in enumerate(done):
            sessions[process] += [
                f"{f}({key},{value or 0},{process},{transaction})\n" for f, key, value in steps
            ]
        for lines in sessions:  # in Plume's format, 0 stands for a key's initial value
            file.write("".join(lines).encode())


def run_in_subprocess(function: Callable[..., None], *args: Any) -> None:
    """Run a function in a subprocess, to keep this process's peak memory low.

    Child processes inherit the peak, which would distort later measurements.
    """
    process = multiprocessing.get_context("spawn").Process(target=function, args=args)
    process.start()
    process.join()
    if process.exitcode:
        raise SystemExit(process.exitcode)


class CheckCost(NamedTuple):
    """The resources used by one check.

    Attributes:
        read: CPU seconds to read the history.
        check: CPU seconds to check it.
        memory: Peak memory in MB.
        before: Peak memory in MB before reading began.
    """

    read: float
    check: float
    memory: float
    before: float = 0


def peak_memory_mb(who: int = resource.RUSAGE_SELF) -> float:
    """Return the peak resident memory in MB. `who` is passed to `getrusage`."""
    return resource.getrusage(who).ru_maxrss / 1024


def measure_isolation_check(path: Path, writes: str, level: str, *, objects: bool) -> CheckCost:
    """Measure one check. With `objects`, read the history from Python objects, as a run does."""
    lists = writes == "append"
    lines = path.read_bytes().splitlines() if objects else ()
    pairs = History(map(msgspec.json.Decoder(Op).decode, lines)).pairs()
    before, began = peak_memory_mb(), time.process_time()
    if objects:
        levels = Levels(pairs)
    else:
        scanned = scan(path, Dialect(own=lists, sessions=not lists), drops_nil=False, keyed=False)
        assert scanned is not None
        core = scanned.transactions(grouped=False, timed=lists, initial=None)
        levels = Levels(scanned, timed=lists, core=core)
    read = time.process_time()
    verdict = levels.verdict(level)
    if verdict.valid is not True:
        raise SystemExit(verdict.why)
    return CheckCost(read - began, time.process_time() - read, peak_memory_mb(), before)


def measure_awdit(program: str, path: Path, level: str) -> CheckCost:
    """Measure AWDIT, using GNU time so that this process's memory is not counted."""
    command = [program, "check", "--stack-size", "4096", "--isolation", level, str(path)]
    done = subprocess.run(
        ["time", "-f", "%M", *command], capture_output=True, text=True, check=False
    )
    took = re.search(r"Done checking: (\d+)ms", done.stdout)
    if took is None or "Inconsistent" in done.stdout:
        raise SystemExit(f"AWDIT, exit code {done.returncode}: {done.stdout[-200:]}")
    used, check = resource.getrusage(resource.RUSAGE_CHILDREN), int(took[1]) / 1000
    return CheckCost(
        used.ru_utime + used.ru_stime - check, check, int(done.stderr.split()[-1]) / 1024
    )


def print_cost_table(rows: Mapping[str, Sequence[str]], max_transactions: int, rounds: int) -> None:
    """Print the median time and memory of checks, by history size.

    Measurements are interleaved because the machine's speed varies.

    Args:
        rows: For each table row, the arguments of the subprocess that measures it. The first is
            `append` for lists or `w` for registers.
    """
    sizes = [size for size in SIZES if size <= max_transactions]
    costs: dict[tuple[int, str], list[list[float]]] = {
        (n, name): [] for n in sizes for name in rows
    }
    with tempfile.TemporaryDirectory() as folder:
        for count, writes in dict.fromkeys((count, rows[name][0]) for count, name in costs):
            run_in_subprocess(
                write_transaction_history, Path(folder, f"{writes}{count}"), count, writes
            )
        for name, count in [*itertools.product(rows, sizes)] * rounds:
            path = Path(folder, f"{rows[name][0]}{count}")
            command = [sys.executable, __file__, "--one", str(path), *rows[name]]
            costs[count, name].append([*map(float, subprocess.check_output(command).split())])
    smaller: dict[str, float] = {}
    for (count, name), all in costs.items():
        cost = CheckCost(*map(statistics.median, zip(*all, strict=True)))
        took = cost.read + cost.check
        growth = f" {took / smaller[name]:5.1f} times the last" if name in smaller else ""
        smaller[name] = took
        times = f"{cost.read:7.3f} s to read {cost.check:7.3f} s to check"
        used = f"{cost.memory:5.0f} MB, {cost.memory - cost.before:5.0f} MB more"
        print(f"{name:44} {count:9,} {times} {used}{growth}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--most", type=int, default=100_000)
    parser.add_argument("--only", metavar="PATTERN", default="", help="of the names of lines")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--objects", action="store_true", help="read lists from memory, too")
    parser.add_argument("--awdit", metavar="PROGRAM", default="", help="needs GNU time")
    parser.add_argument("--one", nargs=3, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.one:
        path, writes, level = args.one
        if args.awdit:
            print(*measure_awdit(args.awdit, Path(path), level))
        else:
            print(*measure_isolation_check(Path(path), writes, level, objects=args.objects))
        return
    lines = {f"append {level}": ["append", level] for level in LEVELS}
    if args.objects:
        lines |= {f"{name}, objects": [*entry, "--objects"] for name, entry in lines.items()}
    lines |= {f"w {level}": ["w", level] for level, entry in LEVELS.items() if not entry.timed}
    for level in AWDIT_LEVELS if args.awdit else ():
        lines[f"w {level}, AWDIT"] = ["w", level, "--awdit", args.awdit]
    wanted = {name: entry for name, entry in lines.items() if re.search(args.only, name)}
    print_cost_table(wanted, args.most, args.rounds)


if __name__ == "__main__":
    main()
