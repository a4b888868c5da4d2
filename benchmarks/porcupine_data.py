"""Benchmark the checker on Porcupine's test data: etcd logs and key-value histories.

    python benchmarks/porcupine_data.py FOLDER [--rounds 50]

FOLDER is Porcupine's test_data directory. Prints the median single-threaded time in the native
checker, and the time for a full verdict with a counterexample for every invalid key. Porcupine's
timings are recorded: individually for the key-value histories and slowest etcd logs, and as an
overall median for the rest.
"""

import argparse
import math
import statistics
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from harness.checkers.linearizability import search
from harness.checkers.linearizability.checker import check_columns, decide_columns
from harness.checkers.linearizability.outcome import default_budget
from harness.formats import FORMATS
from harness.history import History
from harness.history.columns import columns_of
from harness.history.recorded import Recorded
from harness.models.base import Model
from harness.models.register import CasRegister
from harness.models.text import Text
from harness.native import _core

PORCUPINE_RECORDED_US = {
    "c01-bad": 46,
    "c01-ok": 71,
    "c10-bad": 248,
    "c10-ok": 359,
    "c50-bad": 20_100,
    "c50-ok": 156_000,
    "etcd_002": 207_000,
    "etcd_007": 167_000,
    "etcd_057": 59_000,
    "etcd_099": 58_000,
    "etcd_075": 18_200,
    "etcd_040": 10_300,
    "etcd_080": 9_200,
}
ETCD_MEDIAN_US = 75


class _TimedCore:
    """Wraps the native checker and accumulates the time spent in `check`."""

    def __init__(self) -> None:
        self.seconds = 0.0
        self._check: Any = _core.check

    def __getattr__(self, name: str) -> Any:
        return getattr(_core, name)

    def check(self, *args: Any) -> Any:
        began = time.perf_counter()
        # The last argument is the thread count; use one thread.
        result = self._check(*args[:-1], 1)
        self.seconds += time.perf_counter() - began
        return result


def median_check_times(check: Callable[[], Any], rounds: int) -> tuple[float, float]:
    """Return the median microseconds of a check: in the native checker alone, and in total."""
    in_core, total = [], []
    module: Any = search
    for _ in range(rounds):
        module._core = clock = _TimedCore()
        began = time.perf_counter()
        check()
        total.append(time.perf_counter() - began)
        in_core.append(clock.seconds)
    module._core = _core
    return statistics.median(in_core) * 1e6, statistics.median(total) * 1e6


def operations_by_index(history: History) -> Any:
    return Recorded(history).by_index


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path)
    parser.add_argument("--rounds", type=int, default=50)
    args = parser.parse_args()
    ratios, etcd = [], []
    for path in [
        *sorted(args.folder.glob("jepsen/*.log")),
        *sorted(args.folder.glob("kv/*.txt")),
    ]:
        model: Model = Text() if path.suffix == ".txt" else CasRegister()
        form = FORMATS["kv" if path.suffix == ".txt" else "jepsen-log"]
        history, _ = form.read(path, True, form.keyed)
        columns = columns_of(history.pairs(), independent=form.keyed)
        if not len(columns):
            continue
        budget = default_budget(len(columns))
        check = partial(decide_columns, columns, model, budget)
        in_core, whole = median_check_times(check, args.rounds)
        if path.suffix == ".log":
            etcd.append(in_core)
        porcupine_us = PORCUPINE_RECORDED_US.get(path.stem, ETCD_MEDIAN_US)
        ratios.append(porcupine_us / in_core)
        if path.stem in PORCUPINE_RECORDED_US:
            began = time.perf_counter()
            verdict = check_columns(
                columns, model, partial(operations_by_index, history), witnesses=10
            )
            seconds = time.perf_counter() - began
            cores = [len(w["operations"]) for w in verdict.evidence.get("witnesses", [])]
            minimal = all(w["minimal"] for w in verdict.evidence.get("witnesses", []))
            summary = f"cores of {cores} operations, all minimal: {minimal}" if cores else ""
            print(
                f"{path.stem:9} {len(columns):5} operations: {in_core:8.1f} us in the core, "
                f"{whole:8.1f} from Python; Porcupine {porcupine_us:,}* us, "
                f"ratio {ratios[-1]:,.1f}; verdict {verdict.valid} "
                f"in {seconds * 1e3:.1f} ms {summary}"
            )
    if etcd:
        print(
            f"{len(etcd)} logs of etcd: {sum(etcd) / 1e3:.2f} ms together, median "
            f"{statistics.median(etcd):.1f} us, max {max(etcd):.0f}; Porcupine's median "
            f"{ETCD_MEDIAN_US}* us"
        )
    mean = math.exp(statistics.fmean(math.log(r) for r in ratios))
    print(
        f"geometric mean of the ratios: {mean:.1f} (logs without a recorded figure are "
        "compared with the median); * recorded"
    )


if __name__ == "__main__":
    main()
