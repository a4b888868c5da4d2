"""Measure the CPU time and memory of `harness check` on large history files.

    python benchmarks/files.py [--operations 1000000] [--transactions 2400000] [--rounds 3]

Checks run sequentially, each in a new process. Register histories, with and without a stale read,
are checked as JSON Lines and EDN. List-append transactions come from `isolation.py`; 2,400,000 take
1 GB as JSON Lines. Needs `.[bench]`.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import isolation
from histories import NEVER_COMPLETED, READ, RegisterHistory, generate_register_history

from harness.history import Op, encode

FUNCTION_NAMES = ("read", "write", "cas")


def history_events(history: RegisterHistory) -> Iterator[Op]:
    """Yield the invocations and completions of a register history, a microsecond apart."""
    found: list[Op | None] = [None] * (2 * len(history))
    for process, call, ret, f, a in zip(
        history.process.tolist(), history.call.tolist(), history.ret.tolist(), history.f.tolist(),
        history.a.tolist(), strict=True,
    ):  # fmt: skip
        value = None if a < 0 else a
        found[call] = Op(call, call * 1000, "invoke", process, FUNCTION_NAMES[f],
                         None if f == READ else value)  # fmt: skip
        if ret != NEVER_COMPLETED:
            found[ret] = Op(ret, ret * 1000, "ok", process, FUNCTION_NAMES[f], value)
    return (op for op in found if op is not None)


def format_edn(op: Op) -> bytes:
    """Return an event of an operation as Jepsen writes it."""
    value = "nil" if op.value is None else op.value
    return (
        f"{{:type :{op.type}, :f :{op.f}, :value {value}, :time {op.time}, "
        f":process {op.process}, :index {op.index}}}\n"
    ).encode()


def write_register_history(path: Path, operations: int, stale_at: float | None) -> None:
    """Write a register history as EDN or JSON Lines, depending on the file's suffix."""
    with path.open("wb") as file:
        for op in history_events(generate_register_history(operations, 20, stale_at=stale_at)):
            file.write(format_edn(op) if path.suffix == ".edn" else encode(op) + b"\n")


def time_check(path: Path, model: str, expected: int) -> tuple[float, float]:
    """Run `harness check` on a file; return its seconds of CPU time, and its memory in MB."""
    program = Path(sys.executable).with_name("harness")
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            [program, "check", "--model", model, path], stdout=output, stderr=subprocess.STDOUT
        )
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode != expected:
            output.seek(0)
            raise SystemExit(f"exit code {process.returncode}: {output.read().decode()}")
    return used.ru_utime + used.ru_stime, used.ru_maxrss / 1024


def print_check_cost(name: str, path: Path, model: str, expected: int, rounds: int) -> None:
    """Print the median CPU time and memory of checking a file, with exit code `expected`."""
    costs = [time_check(path, model, expected) for _ in range(rounds)]
    took, memory = (statistics.median(column) for column in zip(*costs, strict=True))
    print(f"{name}, {path.stat().st_size / 1e6:.0f} MB: {took:.2f} s, {memory:.0f} MB of memory",
          flush=True)  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--operations", type=int, default=1_000_000)
    parser.add_argument("--transactions", type=int, default=0)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        for about, stale_at in (("valid", None), ("one stale read", 0.9)):
            for suffix in ("jsonl", "edn"):
                path = Path(folder, f"history.{suffix}")
                isolation.run_in_subprocess(write_register_history, path, args.operations, stale_at)
                name = f"{args.operations:,} operations in {suffix}, {about}"
                print_check_cost(name, path, "register", 0 if stale_at is None else 1, args.rounds)
        if args.transactions:
            path = Path(folder, "transactions.jsonl")
            isolation.run_in_subprocess(
                isolation.write_transaction_history, path, args.transactions, "append"
            )
            name = f"{args.transactions:,} transactions in jsonl"
            print_check_cost(name, path, "serializable", 0, args.rounds)


if __name__ == "__main__":
    main()
