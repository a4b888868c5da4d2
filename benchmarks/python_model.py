"""Compare checking speed with a register model written in Python and the built-in model.

    python benchmarks/python_model.py [--operations 100000] [--rounds 7]

The register has five values. Building the input is not timed. Prints the medians of alternating
rounds and their ratio, which should be at most 3. Needs `.[bench]`.
"""

from __future__ import annotations

import argparse
import statistics
import time
from array import array
from typing import Any

from histories import RegisterHistory, generate_register_history

from harness.checkers.linearizability.checker import decide_columns
from harness.checkers.linearizability.outcome import default_budget
from harness.history import columns
from harness.models.base import INCONSISTENT, Model
from harness.models.register import Register


class PythonRegisterModel:
    recurs = True

    def init(self) -> Any:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "write":
            return value
        return state if value == state else INCONSISTENT


def to_checker_columns(history: RegisterHistory) -> columns.Columns:
    """Convert a generated history to the checker's columns, as a file reader would produce."""
    return columns.Columns(
        call=array("q", history.call.tolist()),
        ret=array("q", history.ret.tolist()),
        f=array("i", history.f.tolist()),
        shape=array("i", [0] * len(history)),
        a=array("i", (history.a + 1).tolist()),
        b=array("i", [0] * len(history)),
        c=array("i", [0] * len(history)),
        names=["read", "write"],
        values=[None, *range(int(history.a.max()) + 1)],
    )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--operations", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=7)
    args = parser.parse_args()
    for clients in (5, 10, 20):
        history = generate_register_history(args.operations, clients, values=5)
        rows = to_checker_columns(history)
        models: list[Model] = [PythonRegisterModel(), Register()]
        took: list[list[float]] = [[], []]
        for _ in range(args.rounds):
            for model, seconds in zip(models, took, strict=True):
                began = time.perf_counter()
                _, (outcome,) = decide_columns(rows, model, default_budget(len(rows)))
                seconds.append(time.perf_counter() - began)
                assert outcome.valid, outcome
        in_python, built_in = (statistics.median(seconds) * 1e3 for seconds in took)
        print(f"{len(rows):,} operations, c{clients}: in Python {in_python:.1f} ms, built in "
              f"{built_in:.1f} ms, ratio {in_python / built_in:.2f} (at most 3)")  # fmt: skip


if __name__ == "__main__":
    main()
