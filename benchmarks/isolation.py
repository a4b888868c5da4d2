"""How the check of each isolation level grows with the number of transactions.

    python benchmarks/isolation.py [--most 100000] [--only PATTERN] [--rounds 1] [--objects]
                                   [--awdit PROGRAM]

Valid histories on ten keys at a time. Of lists: 20 processes, four steps in a transaction, each key
replaced after 50 writes. Of registers: ten processes, one to four steps, 32 writes. Each line is a
process of its own: the CPU time to read the file and to check it, and the memory of the whole
process, and how much of it came after the start. Lists are read from JSON Lines in the order of
time, registers from texts as Plume writes them, session by session.

With the program of https://github.com/lassemoldrup/AWDIT, the same files of registers are given to
it for the three levels that it knows. The time of its check is the one that it says.
"""

from __future__ import annotations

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
from harness.formats.scanned import Dialect, scan
from harness.history import History, Op, encode

KEYS = 10
SIZES = (1_000, 10_000, 100_000, 1_000_000)
AWDIT_LEVELS = ("read-committed", "read-atomic", "causal")


class Shape(NamedTuple):
    """How many processes there are, steps in a transaction, and writes to a key."""

    processes: int
    least: int
    most: int
    writes: int


SHAPES: Final = {"append": Shape(20, 4, 4, 50), "w": Shape(10, 1, 4, 32)}


def operations(count: int, writes: str) -> Iterator[tuple[str, int, list[Any]]]:
    """Yield invocations and completions of a store that executes a transaction when it answers.
    `writes`: `append` or `w`."""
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
            for what, key, value in running.pop(process):
                if what == "append":
                    data[key] = [*data.get(key, ()), value]
                elif what == "w":
                    data[key] = value
                seen = data.get(key, [] if writes == "append" else None)
                done.append([what, key, seen if what == "r" else value])
            yield "ok", process, done


def write(path: Path, count: int, writes: str) -> None:
    """Write a history: of lists as JSON Lines, of registers as Plume has them."""
    with path.open("wb") as file:
        if writes == "append":
            for i, (kind, process, steps) in enumerate(operations(count, writes)):
                op = Op(i, i, kind, process, "txn", steps)  # type: ignore[arg-type]
                file.write(encode(op) + b"\n")
            return
        sessions: list[list[str]] = [[] for _ in range(SHAPES[writes].processes)]
        done = (o for o in operations(count, writes) if o[0] == "ok")
        for transaction, (_, process, steps) in enumerate(done):
            sessions[process] += [
                f"{what}({key},{value or 0},{process},{transaction})\n"
                for what, key, value in steps
            ]
        for lines in sessions:  # zero stands for the initial value
            file.write("".join(lines).encode())


def apart(function: Callable[..., None], *given: Any) -> None:
    """Run a function in a process of its own: the kernel counts what this one has needed as memory
    of those that it starts."""
    process = multiprocessing.get_context("spawn").Process(target=function, args=given)
    process.start()
    process.join()
    if process.exitcode:
        raise SystemExit(process.exitcode)


class Cost(NamedTuple):
    """Seconds of CPU time. `memory`: of the process, in MB; `before`: what it had of that before
    it began to read."""

    read: float
    check: float
    memory: float
    before: float = 0


def memory(who: int = resource.RUSAGE_SELF) -> float:
    """Return the most that a process has needed, in MB. `who`: as for `getrusage`."""
    return resource.getrusage(who).ru_maxrss / 1024


def measure(path: Path, writes: str, level: str, *, objects: bool) -> Cost:
    """`objects`: the transactions are read from objects in memory, as those of a run are."""
    lists = writes == "append"
    lines = path.read_bytes().splitlines() if objects else ()
    pairs = History(map(msgspec.json.Decoder(Op).decode, lines)).pairs()
    before, began = memory(), time.process_time()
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
    return Cost(read - began, time.process_time() - read, memory(), before)


def measure_awdit(program: str, path: Path, level: str) -> Cost:
    """Its memory is measured by GNU time: that of this process would count otherwise."""
    command = [program, "check", "--stack-size", "4096", "--isolation", level, str(path)]
    done = subprocess.run(["time", "-f", "%M", *command], capture_output=True, text=True,
                          check=False)  # fmt: skip
    took = re.search(r"Done checking: (\d+)ms", done.stdout)
    if took is None or "Inconsistent" in done.stdout:
        raise SystemExit(f"AWDIT, exit code {done.returncode}: {done.stdout[-200:]}")
    used, check = resource.getrusage(resource.RUSAGE_CHILDREN), int(took[1]) / 1000
    return Cost(used.ru_utime + used.ru_stime - check, check, int(done.stderr.split()[-1]) / 1024)


def compare(lines: Mapping[str, Sequence[str]], most: int, rounds: int) -> None:
    """Print the medians of some measurements, which take turns: those of other sizes too, as the
    speed of a machine changes. `lines`: by name, what is written and further arguments of a process
    that measures."""
    sizes = [size for size in SIZES if size <= most]
    costs: dict[tuple[int, str], list[list[float]]] = {
        (n, name): [] for n in sizes for name in lines
    }
    with tempfile.TemporaryDirectory() as folder:
        for count, writes in dict.fromkeys((count, lines[name][0]) for count, name in costs):
            apart(write, Path(folder, f"{writes}{count}"), count, writes)
        for name, count in [*itertools.product(lines, sizes)] * rounds:
            path = Path(folder, f"{lines[name][0]}{count}")
            command = [sys.executable, __file__, "--one", str(path), *lines[name]]
            costs[count, name].append([*map(float, subprocess.check_output(command).split())])
    smaller: dict[str, float] = {}
    for (count, name), all in costs.items():
        cost = Cost(*map(statistics.median, zip(*all, strict=True)))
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
    given = parser.parse_args()
    if given.one:
        path, writes, level = given.one
        if given.awdit:
            print(*measure_awdit(given.awdit, Path(path), level))
        else:
            print(*measure(Path(path), writes, level, objects=given.objects))
        return
    lines = {f"append {level}": ["append", level] for level in LEVELS}
    if given.objects:
        lines |= {f"{name}, objects": [*its, "--objects"] for name, its in lines.items()}
    lines |= {f"w {level}": ["w", level] for level, its in LEVELS.items() if not its.timed}
    for level in AWDIT_LEVELS if given.awdit else ():
        lines[f"w {level}, AWDIT"] = ["w", level, "--awdit", given.awdit]
    wanted = {name: its for name, its in lines.items() if re.search(given.only, name)}
    compare(wanted, given.most, given.rounds)


if __name__ == "__main__":
    main()
