"""Compare performance with recorded baselines.

    python benchmarks/bars.py [--only TEXT] [--rounds 5] [--quick]

Each result is the CPU time of a fixed workload divided by that of a comparison workload. The two
alternate, so load on the machine affects both. Lists each ratio that exceeds its baseline in
`BASELINES` by more than `TOLERANCE`. A shared machine can cause that too, so the exit status does
not depend on it. Needs redis-server and redis-benchmark on PATH, and `.[bench]`.

Update `BASELINES` after a speedup or a deliberate slowdown, and justify a slowdown in the commit.
Baselines are fixed because comparing with the previous commit lets small regressions accumulate.
Porcupine is not used here: it needs a compiled driver, and takes a hundred times as long.
"""

import argparse
import asyncio
import gc
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

# The baseline ratios, measured by `python benchmarks/bars.py --rounds 15`, each with the commit
# that was measured. An earlier release can run this file too, with `--only`, because each
# group of benchmarks imports only the code that it needs.
BASELINES = {
    "GET": (1.1, "d13a406"),
    "SET": (1.8, "2151b703"),
    "SET, with the log": (3.9, "2151b703"),
    "GET, pipelined": (0.84, "d13a406"),
    "SET, pipelined": (8.4, "2151b703"),
    "simulated run": (5.9, "2151b703"),
    "checking the run": (1.0, "2151b703"),
    "register": (0.72, "2151b703"),
    "queue": (0.67, "2151b703"),
    "serializable": (0.27, "2151b703"),
    "causal": (0.19, "952a347"),
    "hot keys": (1.45, "2151b703"),
    "declared model": (1.85, "2151b703"),
    "start of check": (1.7, "2151b703"),
    "start of run --help": (2.2, "2151b703"),
    "start of list": (12.7, "65ff9cc9"),
    "two-second run": (50, "2151b703"),
}
TOLERANCE = 0.2  # Tolerated slowdown: the noise of five rounds on a busy machine.

Workload = Callable[[], Any]


@dataclass(frozen=True)
class BenchmarkPair:
    """A workload and its comparison workload. Each function runs one and returns its CPU time."""

    name: str
    ours: Callable[[], float]
    peer: Callable[[], float]


def cpu_time_of(work: Workload) -> float:
    """Return the CPU seconds that `work` takes in this process."""
    gc.collect()  # Keep garbage from earlier work out of the measurement.
    began = time.process_time()
    work()
    return time.process_time() - began


# --- the MemoryDB reference compared with redis-server

# The pipeline depth of each of the 50 clients, and the total number of requests.
REQUESTS = {
    "GET": (1, 20_000),
    "SET": (1, 10_000),
    "SET, with the log": (1, 10_000),
    "GET, pipelined": (16, 100_000),
    "SET, pipelined": (16, 40_000),
}


def server_benchmarks(divisor: int, folder: Path, stack: ExitStack) -> Iterator[BenchmarkPair]:
    """Yield benchmarks that compare a MemoryDB node with redis-server; one includes the log."""
    from harness.redis.bench.servers import running

    ours, peer = stack.enter_context(running(("memorydb", "redis"), folder))
    for server in (ours, peer):  # so that GET finds values, even if `--only` omits SET
        server_cpu_time(server.port, (), command="set", depth=16, requests=40_000 // divisor)
    for name, (depth, requests) in REQUESTS.items():
        command = name.lower().partition(",")[0]
        load = partial(server_cpu_time, command=command, depth=depth, requests=requests // divisor)
        # The node starts last, after the log replicas.
        counted = ours.processes if name.endswith("with the log") else ours.processes[-1:]
        yield BenchmarkPair(
            name, partial(load, ours.port, counted), partial(load, peer.port, peer.processes)
        )


def server_cpu_time(
    port: int, processes: Sequence[Any], *, command: str, depth: int, requests: int
) -> float:
    """Return the CPU seconds that a server's processes spend on a run of redis-benchmark."""
    before = sum(process_cpu_seconds(each.pid) for each in processes)
    subprocess.run(
        [
            "redis-benchmark",
            "-p",
            str(port),
            "-c",
            "50",
            "-P",
            str(depth),
            "-n",
            str(requests),
            "-d",
            "100",
            "-r",
            "10000",
            "-t",
            command,
            "--csv",
        ],
        capture_output=True,
        check=True,
    )
    return sum(process_cpu_seconds(each.pid) for each in processes) - before


def process_cpu_seconds(pid: int) -> float:
    """Return the total CPU seconds of a process's threads."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(each.read_text().split()[0]) for each in threads) / 1e9


# --- simulation and checkers


def run_python_baseline(count: int) -> None:
    """Run a typical Python workload of object allocations and dictionary lookups."""
    seen: dict[tuple[int, int], list[int]] = {}
    for i in range(count):
        seen.setdefault((i % 1000, i & 7), []).append(i)


async def run_asyncio_baseline(count: int) -> None:
    """Pass `count` messages back and forth between two asyncio tasks."""
    there: asyncio.Queue[int] = asyncio.Queue()
    back: asyncio.Queue[int] = asyncio.Queue()

    async def echo_messages() -> None:
        for _ in range(count):
            back.put_nowait(await there.get())

    other = asyncio.create_task(echo_messages())
    for i in range(count):
        there.put_nowait(i)
        await back.get()
    await other


def simulation_benchmarks(divisor: int, folder: Path, stack: ExitStack) -> Iterator[BenchmarkPair]:
    """Yield benchmarks for simulating two seconds of MemoryDB and for checking that run."""
    from harness import Run, Spec, pipeline

    spec = Spec(target="memorydb", environment="simulated", seed=1, time_limit_s=2 / divisor)
    runs = [Run(folder / "run-0")]
    pipeline.execute(spec, runs[0])

    def execute_run() -> None:
        runs.append(Run(folder / f"run-{len(runs)}"))
        pipeline.execute(spec, runs[-1])

    peer = partial(cpu_time_of, lambda: asyncio.run(run_asyncio_baseline(10_000 // divisor)))
    yield BenchmarkPair("simulated run", partial(cpu_time_of, execute_run), peer)
    peer = partial(cpu_time_of, partial(run_python_baseline, 100_000 // divisor))
    yield BenchmarkPair(
        "checking the run", partial(cpu_time_of, lambda: pipeline.judge(runs[0])), peer
    )


def linearizability_benchmarks(
    divisor: int, folder: Path, stack: ExitStack
) -> Iterator[BenchmarkPair]:
    """Yield benchmarks that compare the native checker with a NumPy sort, which is also native."""
    import numpy as np
    from histories import generate_container_history, generate_register_history
    from linearizable import FIVE_VALUE_CAS, prepare_check

    numbers = np.random.default_rng(1).integers(0, 1 << 60, 1_000_000 // divisor)
    peer = partial(cpu_time_of, partial(np.sort, numbers, kind="stable"))
    for name, history in (
        ("register", generate_register_history(200_000 // divisor, 10, **FIVE_VALUE_CAS)),
        ("queue", generate_container_history(500_000 // divisor, 20, "first")),
    ):
        yield BenchmarkPair(name, partial(cpu_time_of, prepare_check(history, 1, 20_000_000)), peer)


def isolation_benchmarks(divisor: int, folder: Path, stack: ExitStack) -> Iterator[BenchmarkPair]:
    """Yield benchmarks that compare checking 5,000 transactions with a plain Python workload."""
    from isolation import generate_transaction_events

    from harness.checkers.isolation import Isolation
    from harness.history import History, Op
    from harness.history.recorded import Recorded

    def check_isolation(ops: Sequence[Op], level: str) -> None:
        Isolation(level).check(Recorded(History(ops)))

    peer = partial(cpu_time_of, partial(run_python_baseline, 200_000 // divisor))
    for level, writes in (("serializable", "append"), ("causal", "w")):
        ops = [
            Op(i, i, kind, process, "txn", steps)  # type: ignore[arg-type]
            for i, (kind, process, steps) in enumerate(
                generate_transaction_events(5_000 // divisor, writes)
            )
        ]
        yield BenchmarkPair(level, partial(cpu_time_of, partial(check_isolation, ops, level)), peer)


def search_benchmarks(divisor: int, folder: Path, stack: ExitStack) -> Iterator[BenchmarkPair]:
    """Yield benchmarks for an unknown version order, and for a register model in Python."""
    from histories import generate_register_history
    from python_model import DeclaredRegisterModel, to_checker_columns
    from unordered import SHAPES, SimulatedDatabase, session_events

    from harness.checkers.isolation import Isolation
    from harness.checkers.linearizability.checker import decide_columns
    from harness.checkers.linearizability.outcome import default_budget
    from harness.history import History
    from harness.history.recorded import Recorded

    shape = next(each for each in SHAPES if each.name == "100 hot keys")
    shape = shape._replace(transactions=shape.transactions // divisor)
    ops = list(session_events(SimulatedDatabase(shape, 0, snapshots=False).run_sessions()))
    rows = to_checker_columns(generate_register_history(20_000 // divisor, 20))

    def search_version_order() -> None:
        assert Isolation("serializable", timed=False).check(Recorded(History(ops))).valid is True

    def decide_register() -> None:
        _, (outcome,) = decide_columns(rows, DeclaredRegisterModel(), default_budget(len(rows)))
        assert outcome.valid is True

    peer = partial(cpu_time_of, partial(run_python_baseline, 200_000 // divisor))
    yield BenchmarkPair("hot keys", partial(cpu_time_of, search_version_order), peer)
    yield BenchmarkPair("declared model", partial(cpu_time_of, decide_register), peer)


# --- start-up, compared with a Python process that imports the libraries of every command

STARTUP_COMMANDS = {
    "start of check": "check --model register register.jsonl",
    "start of run --help": "run --help",
    "start of list": "list",
    "two-second run": "run --target memorydb --time-limit 2 --seed 1",
}


def startup_benchmarks(divisor: int, folder: Path, stack: ExitStack) -> Iterator[BenchmarkPair]:
    """Yield benchmarks of short commands, as whole processes with all their children."""
    from startup import cpu_seconds, write_histories

    write_histories(folder)
    program = Path(sys.executable).with_name("harness")
    peer = partial(cpu_seconds, [sys.executable, "-c", "import click, msgspec"], folder)
    for name, command in STARTUP_COMMANDS.items():
        yield BenchmarkPair(name, partial(cpu_seconds, [program, *command.split()], folder), peer)


BENCHMARK_GROUPS = {
    server_benchmarks: tuple(REQUESTS),
    simulation_benchmarks: ("simulated run", "checking the run"),
    linearizability_benchmarks: ("register", "queue"),
    isolation_benchmarks: ("serializable", "causal"),
    search_benchmarks: ("hot keys", "declared model"),
    startup_benchmarks: tuple(STARTUP_COMMANDS),
}


def measure_ratios(pairs: Sequence[BenchmarkPair], rounds: int) -> Iterator[tuple[str, float]]:
    """Yield the name and median ratio of each benchmark.

    Rounds are interleaved, so a burst of load affects only a few rounds of each benchmark.
    """
    ratios_by_round = [[pair.ours() / pair.peer() for pair in pairs] for _ in range(rounds + 1)]
    # The first round is a warm-up and is discarded.
    for pair, ratios in zip(pairs, zip(*ratios_by_round[1:], strict=True), strict=True):
        yield pair.name, statistics.median(ratios)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", default="", help="only benchmarks whose names contain this")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--quick", action="store_true", help="try it with a hundredth of the work")
    args = parser.parse_args()
    if not any(args.only in name for name in BASELINES):
        parser.error(f"--only matches none of the benchmarks: {'; '.join(BASELINES)}")
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")
    regressions = []
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        pairs = [
            pair
            for part, names in BENCHMARK_GROUPS.items()
            if any(args.only in name for name in names)
            for pair in part(100 if args.quick else 1, Path(folder), stack)
            if args.only in pair.name
        ]
        print(f"{'':20}{'ratio':>8}{'baseline':>10}")
        for name, ratio in measure_ratios(pairs, args.rounds):
            baseline, commit = BASELINES[name]
            print(f"{name:20}{ratio:>8.2f}{baseline:>10.2f}")
            if ratio > baseline * (1 + TOLERANCE):
                regressions.append(f"{name}: {ratio / baseline - 1:.0%} slower than {commit}")
    if regressions and not args.quick:
        print("\nMeasure these again on an idle machine, with --only:", *regressions, sep="\n")


if __name__ == "__main__":
    main()
