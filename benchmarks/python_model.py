"""Compare checking speed with a register model written in Python and the built-in model.

    python benchmarks/python_model.py [--operations 100000] [--rounds 7]

With five values, the Python model has only `step`, and the ratio should be at most 3. With unique
values, which the search cannot decide, the model declares `register_roles`. That case is measured
for a valid history and for one with a stale read. Building the input is not timed. Prints the
median CPU times of alternating rounds and their ratio. Needs `.[bench]`.
"""

import argparse
import statistics
import time
from array import array
from collections.abc import Mapping
from typing import Any

from histories import RegisterHistory, generate_register_history

from harness.checkers.linearizability.checker import decide_columns
from harness.checkers.linearizability.outcome import default_budget
from harness.history import columns
from harness.models.base import INCONSISTENT, READ, WRITE, Model
from harness.models.register import Register


class PythonRegisterModel:
    recurs = True

    def init(self) -> Any:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == "write":
            return value
        return state if value == state else INCONSISTENT


class DeclaredRegisterModel(PythonRegisterModel):
    register_roles: Mapping[str, int] = {"read": READ, "write": WRITE}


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


def compare(about: str, history: RegisterHistory, in_python: Model, rounds: int) -> None:
    """Print the CPU times of deciding a history with a Python model and with the built-in model."""
    rows = to_checker_columns(history)
    took: list[list[float]] = [[], []]
    for _ in range(rounds):
        for model, seconds in zip((in_python, Register()), took, strict=True):
            began = time.process_time()
            _, (outcome,) = decide_columns(rows, model, default_budget(len(rows)))
            seconds.append(time.process_time() - began)
            assert outcome.valid is history.valid, outcome
    python_ms, built_in_ms = (statistics.median(seconds) * 1e3 for seconds in took)
    print(
        f"{len(rows):,} operations, {about}: in Python {python_ms:.1f} ms, built in "
        f"{built_in_ms:.1f} ms, ratio {python_ms / built_in_ms:.2f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--operations", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=7)
    args = parser.parse_args()
    for clients in (5, 10, 20):
        history = generate_register_history(args.operations, clients, values=5)
        compare(f"c{clients}, five values", history, PythonRegisterModel(), args.rounds)
    for about, stale_at in (("valid", None), ("one stale read", 0.9)):
        history = generate_register_history(args.operations, 20, stale_at=stale_at)
        compare(f"c20, unique values, {about}", history, DeclaredRegisterModel(), args.rounds)


if __name__ == "__main__":
    main()
