"""Measure isolation checking on histories whose reads do not reveal the version order.

    python benchmarks/unordered.py [--only TEXT] [--seeds 10] [--solver]

Histories contain blind register writes, grouped by session and without timestamps. They follow
published workloads: PolySI's default (Huang et al., VLDB 2023), Cheng in Viper (Zhang et al.,
EuroSys 2023) and Cobra's BlindW (Tan et al., OSDI 2020). A simulated store executes them serially
or under snapshot isolation.

Each row runs in a new process and shows the counts of correct and unknown verdicts, the CPU time of
the slowest check, and memory growth. `--solver` also checks the serializable histories with a SAT
solver (`polygraph.py`), for at most a minute each.
"""

import argparse
import bisect
import itertools
import random
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from harness.checkers.isolation import Isolation
from harness.history import History, Op
from harness.history.recorded import Recorded


class WorkloadShape(NamedTuple):
    """The parameters of a generated workload.

    Attributes:
        skew: The Zipf exponent of the key distribution; 0 is uniform.
        deletes: The fraction of writes that are deletions.
        anonymous: Hide the sessions, by shuffling the transactions into one session each.
    """

    name: str
    sessions: int
    transactions: int
    steps: int
    keys: int
    reads: float
    skew: float
    deletes: float = 0.0
    anonymous: bool = False


SHAPES = (
    WorkloadShape("PolySI, default", 20, 2_000, 15, 10_000, 0.5, 1.0),
    WorkloadShape("PolySI, hot keys", 20, 2_000, 15, 1_000, 0.5, 1.0),
    WorkloadShape("PolySI, large", 25, 10_000, 20, 10_000, 0.5, 0.0),
    WorkloadShape("Viper, Cheng RM", 24, 5_000, 8, 10_000, 0.9, 0.0),
    WorkloadShape("Viper, Cheng RW", 24, 5_000, 8, 2_000, 0.5, 0.0),
    WorkloadShape("Cobra, BlindW-RM", 24, 10_000, 8, 10_000, 0.9, 0.0),
    WorkloadShape("Cobra, BlindW-RW", 24, 10_000, 8, 10_000, 0.5, 0.0),
    WorkloadShape("with deletes", 20, 5_000, 8, 10_000, 0.5, 0.0, deletes=0.2),
    WorkloadShape("deletes, hot keys", 20, 1_000, 4, 100, 0.5, 0.0, deletes=0.2),
    WorkloadShape("100 hot keys", 50, 10_000, 8, 100, 0.5, 1.0),
    WorkloadShape("no sessions", 20, 10_000, 8, 100, 0.5, 1.0, anonymous=True),
)
LEVELS = ("serializable", "snapshot-isolation")
SOLVER_ROW_NAME = "serializable, SAT"
SOLVER_SECONDS = 60  # The solver's CPU time limit per history.


class SimulatedDatabase:
    """A simulated database that executes the transactions of concurrent sessions.

    Args:
        snapshots: Use snapshot isolation (first committer wins) instead of serial execution.
    """

    def __init__(self, shape: WorkloadShape, seed: int, *, snapshots: bool) -> None:
        self._shape = shape
        self._rng = random.Random(seed)
        self._snapshots = snapshots
        weights = (1 / (rank + 1) ** shape.skew for rank in range(shape.keys))
        self._weights = list(itertools.accumulate(weights))
        self._written = itertools.count(1)

    def run_sessions(self) -> list[list[list[Any]]]:
        """Execute the workload; return each committed transaction's operations, by session."""
        shape, rng = self._shape, self._rng
        by_session: list[list[list[Any]]] = [[] for _ in range(shape.sessions)]
        versions: dict[int, list[tuple[int, int | None]]] = {}  # (commit time, value) pairs by key
        running: dict[int, tuple[int, list[tuple[bool, int]]]] = {}
        remaining, now = shape.transactions, 0
        while remaining or running:
            now += 1
            session = rng.randrange(shape.sessions)
            if session not in running:
                if remaining:
                    remaining -= 1
                    running[session] = now, [self._random_step() for _ in range(shape.steps)]
                continue
            began, steps = running.pop(session)
            written = {key for is_read, key in steps if not is_read}
            has_write_conflict = self._snapshots and any(
                versions.get(k, [(0, 0)])[-1][0] > began for k in written
            )
            if not has_write_conflict:
                seen_at = began if self._snapshots else now
                by_session[session].append(self._execute_transaction(steps, versions, seen_at, now))
        if shape.anonymous:
            by_session = [[steps] for session in by_session for steps in session]
            rng.shuffle(by_session)
        return by_session

    def _random_step(self) -> tuple[bool, int]:
        """Choose a micro-operation: return whether it is a read, and its Zipf-distributed key."""
        at = self._rng.random() * self._weights[-1]
        return self._rng.random() < self._shape.reads, bisect.bisect_left(self._weights, at)

    def _execute_transaction(
        self,
        steps: list[tuple[bool, int]],
        versions: dict[int, list[tuple[int, int | None]]],
        seen_at: int,
        now: int,
    ) -> list[Any]:
        own_writes: dict[int, int | None] = {}
        done: list[Any] = []
        for is_read, key in steps:
            if not is_read:
                is_delete = self._rng.random() < self._shape.deletes
                own_writes[key] = None if is_delete else next(self._written)
                done.append(["w", key, own_writes[key]])
                continue
            entries = versions.get(key, [])
            before = bisect.bisect_right(entries, seen_at, key=lambda version: version[0])
            done.append(["r", key, own_writes.get(key, entries[before - 1][1] if before else None)])
        for key, value in own_writes.items():
            versions.setdefault(key, []).append((now, value))
        return done


def session_events(sessions: list[list[list[Any]]]) -> Iterator[Op]:
    """Yield the invocations and completions of all transactions, one session at a time."""
    index = itertools.count()
    for process, entries in enumerate(sessions):
        for steps in entries:
            for kind in ("invoke", "ok"):
                at = next(index)
                yield Op(at, at, kind, process, "txn", steps)


def measure_checker(shape: WorkloadShape, level: str, seeds: int) -> None:
    decided, correct, slowest = 0, 0, 0.0
    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    for seed in range(seeds):
        store = SimulatedDatabase(shape, seed, snapshots=level == "snapshot-isolation")
        recorded = Recorded(History(session_events(store.run_sessions())))
        began = time.process_time()
        verdict = Isolation(level, timed=False).check(recorded)
        slowest = max(slowest, time.process_time() - began)
        decided += verdict.valid != "unknown"
        correct += verdict.valid is True
    grew = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) // 1024
    print(
        f"{shape.name:18} {level:20} {correct:3} of {seeds} right, {seeds - decided} undecided "
        f"{slowest:7.2f} s {grew:5} MB",
        flush=True,
    )


def measure_solver(shape: WorkloadShape, seeds: int) -> None:
    from polygraph import Polygraph  # Imported late because python-sat is optional.

    def raise_timeout(*_: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGPROF, raise_timeout)
    correct, undecided, slowest = 0, 0, 0.0
    for seed in range(seeds):
        sessions = SimulatedDatabase(shape, seed, snapshots=False).run_sessions()
        began = time.process_time()
        signal.setitimer(signal.ITIMER_PROF, SOLVER_SECONDS)
        try:
            correct += Polygraph(sessions).is_serializable()
        except TimeoutError:
            undecided += 1
        signal.setitimer(signal.ITIMER_PROF, 0)
        slowest = max(slowest, time.process_time() - began)
    print(
        f"{shape.name:18} {SOLVER_ROW_NAME:20} {correct:3} of {seeds} right, {undecided} "
        f"undecided {slowest:7.2f} s",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", default="")
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--solver", action="store_true", help="needs python-sat")
    parser.add_argument("--one", nargs=2, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.one:
        name, level = args.one
        shape = next(shape for shape in SHAPES if shape.name == name)
        if level in LEVELS:
            measure_checker(shape, level, args.seeds)
        else:
            measure_solver(shape, args.seeds)
        return
    for shape in SHAPES:
        for level in (*LEVELS[:1], SOLVER_ROW_NAME, *LEVELS[1:]) if args.solver else LEVELS:
            if args.only in f"{shape.name} {level}" and not (
                shape.deletes and level == SOLVER_ROW_NAME
            ):
                command = [sys.executable, __file__, "--one", shape.name, level]
                subprocess.run([*command, "--seeds", str(args.seeds)], check=True)


if __name__ == "__main__":
    main()
