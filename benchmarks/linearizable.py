"""Compare the linearizability checker with Porcupine on the histories of `histories.py`.

    python benchmarks/linearizable.py [--rounds 5] [--quick] [--porcupine PROGRAM] [--only TEXT]

Each row shows the operation count, verdict, median time, target time, memory, speedup and
algorithm. Time and memory exclude building the input arrays. Checks use one thread unless the row
says otherwise. PROGRAM is Porcupine's driver; without it, recorded timings are used and marked
`*`. `>` means that Porcupine exceeded 20 s or 8 GB. Needs `.[bench]`.
"""

import argparse
import ctypes
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from histories import (
    CAS,
    NEVER_COMPLETED,
    NO_VALUE,
    READ,
    WRITE,
    ContainerHistory,
    RegisterHistory,
    generate_container_history,
    generate_register_history,
)
from peer import Porcupine

from harness.native import _core

ANY, KEEP = -1, -1
FIVE_VALUE_CAS: dict[str, Any] = {"values": 5, "writes": 0.3, "swaps": 0.3}


@dataclass
class BenchmarkCase:
    """One history to check.

    Attributes:
        make: Generates the history.
        goal_ms: The target time of the check.
        porcupine_s: Porcupine's recorded time; None if it exceeded 20 s or 8 GB.
        quick: Whether `--quick` includes the case.
    """

    name: str
    make: Callable[[], RegisterHistory | ContainerHistory]
    goal_ms: float | None = None
    porcupine_s: float | None = None
    threads: int = 1
    quick: bool = True


def register_case(
    name: str,
    goal_ms: float | None,
    porcupine_s: float | None,
    n: int,
    clients: int,
    threads: int = 1,
    **more: Any,
) -> BenchmarkCase:
    return BenchmarkCase(
        name,
        lambda: generate_register_history(n, clients, **more),
        goal_ms,
        porcupine_s,
        threads,
        n <= 1_000_000,
    )


def container_case(
    name: str, goal_ms: float | None, n: int, clients: int, goes_next: str, **more: Any
) -> BenchmarkCase:
    return BenchmarkCase(
        name,
        lambda: generate_container_history(n, clients, goes_next, **more),
        goal_ms,
        None,
        1,
        True,
    )


CASES = [
    register_case("A unique writes, c5, 1e5", 4, 18.3, 100_000, 5),
    register_case("A unique writes, c5, 1e6", 40, None, 1_000_000, 5),
    register_case("A unique writes, c100, 1e6", 40, None, 1_000_000, 100),
    register_case("A unique writes, c5, 1e7", None, None, 10_000_000, 5),
    register_case("A unique writes, c100, 1e7", None, None, 10_000_000, 100),
    register_case("B one stale read, c100, 1e6", 40, None, 1_000_000, 100, stale_at=0.9),
    register_case("B one stale read, c100, 1e7", None, None, 10_000_000, 100, stale_at=0.9),
    register_case(
        "C unique, failing CAS, c20, 1e6", 250, None, 1_000_000, 20, writes=0.25, swaps=0.25
    ),
    register_case("D five values, CAS, c5, 1e5", None, 5.1, 100_000, 5, **FIVE_VALUE_CAS),
    register_case("D five values, CAS, c10, 1e5", 60, None, 100_000, 10, **FIVE_VALUE_CAS),
    register_case("D five values, CAS, c20, 1e5", 200, None, 100_000, 20, **FIVE_VALUE_CAS),
    register_case("D five values, CAS, c50, 1e4", 1000, None, 10_000, 50, seed=2, **FIVE_VALUE_CAS),
    register_case("D five values, CAS, c10, 1e6", None, None, 1_000_000, 10, **FIVE_VALUE_CAS),
    register_case(
        "E phantom read, c10, 1e5", None, None, 100_000, 10, phantom_at=0.9, **FIVE_VALUE_CAS
    ),
    register_case(
        "H five values, 1 % unknown, c5, 1e5", None, 2.7, 100_000, 5, unknown=0.01, **FIVE_VALUE_CAS
    ),
    register_case(
        "H five values, 5 % unknown, c5, 1e5", 120, None, 100_000, 5, unknown=0.05, **FIVE_VALUE_CAS
    ),
    register_case("I 1000 keys, unique, c50, 1e6", None, 3.5, 1_000_000, 50, keys=1000),
    register_case("I 1000 keys, unique, c50, 1e6, 2 threads", 30, 3.5, 1_000_000, 50, 2, keys=1000),
    register_case(
        "J 10 keys, 1 % unknown, c20, 1e6", None, None, 1_000_000, 20, keys=10, unknown=0.01
    ),
    register_case(
        "K 100 keys, five values, c20, 1e6", None, 6.8, 1_000_000, 20, keys=100, **FIVE_VALUE_CAS
    ),
    register_case(
        "L 100 keys, one stale read, c20, 1e6", None, 5.7, 1_000_000, 20, keys=100, stale_at=0.9
    ),
    container_case("FIFO queue, c20, 1e6", 120, 1_000_000, 20, "first"),
    container_case(
        "FIFO queue, two exchanged, c20, 1e6", 120, 1_000_000, 20, "first", swapped_at=0.9
    ),
    container_case("stack, c20, 1e6", None, 1_000_000, 20, "last"),
    container_case("stack, two exchanged, c20, 1e6", None, 1_000_000, 20, "last", swapped_at=0.9),
    container_case("priority queue, c20, 1e6", None, 1_000_000, 20, "least"),
    container_case(
        "priority queue, two exchanged, c20, 1e6", None, 1_000_000, 20, "least", swapped_at=0.9
    ),
]


DISCIPLINES = {"first": 0, "last": 1, "least": 2}


@dataclass
class CheckMeasurement:
    """The result and cost of one check.

    Attributes:
        verdict: 1 if linearizable, 0 if not, -1 if undecided.
        how: The algorithms that the native checker reports having used.
        mb: The peak memory growth of the process.
    """

    verdict: int
    how: str
    seconds: float
    mb: float
    configurations: int


def encode_transitions(history: RegisterHistory) -> tuple[Any, Any, int]:
    """Return the register value that each operation requires and writes, and the value count.

    This is the native checker's input. Values are encoded as state numbers, and state 0 is the
    initial value.
    """
    failed = (history.f == CAS) & ~history.swapped & (history.ret != NEVER_COMPLETED)
    requires = np.where(history.f == WRITE, ANY, history.a + 1)
    requires = np.where(failed, -3 - (history.a + 1), requires)
    installs = np.where(history.f == WRITE, history.a + 1, history.b + 1)
    installs = np.where((history.f == READ) | failed, KEEP, installs)
    states = int(max(history.a.max(), history.b.max(), NO_VALUE)) + 2
    return requires.astype(np.int32), installs.astype(np.int32), states


def as_native_column(values: Any, kind: Any) -> Any:
    """Convert an array to the element type that the native checker expects."""
    return values.astype(kind)


def prepare_check(
    history: RegisterHistory | ContainerHistory, threads: int, configurations: int
) -> Callable[[], list[Any]]:
    """Return a function that runs the native checker on the history and returns its results."""
    call, ret = as_native_column(history.call, np.int64), as_native_column(history.ret, np.int64)
    if isinstance(history, ContainerHistory):
        kind, value = (
            as_native_column(history.kind, np.int32),
            as_native_column(history.value, np.int32),
        )
        discipline = DISCIPLINES[history.goes_next]
        return lambda: _core.containers(discipline, call, ret, None, kind, value, 1)
    requires, installs, states = encode_transitions(history)
    key = as_native_column(history.key, np.int32) if history.key.max() else None
    return lambda: _core.check(
        call,
        ret,
        key,
        None,
        requires,
        installs,
        states,
        True,
        None,
        None,
        None,
        configurations,
        4 << 30,
        None,
        True,
        False,
        threads,
    )[1]


def measure_check(
    history: RegisterHistory | ContainerHistory,
    threads: int = 1,
    rounds: int = 5,
    configurations: int = 20_000_000,
) -> CheckMeasurement:
    """Check a history `rounds` times; return the verdict, median time and memory growth."""
    check = prepare_check(history, threads, configurations)
    ctypes.CDLL(None).malloc_trim(0)  # exclude memory from making the history
    Path("/proc/self/clear_refs").write_text("5")  # reset the peak
    before = _proc_status_mb("VmRSS")
    result = check()
    mb = _proc_status_mb("VmHWM") - before
    took = []
    for _ in range(rounds):
        began = time.perf_counter()
        result = check()
        took.append(time.perf_counter() - began)
    how = ", ".join(sorted({r[1] for r in result}))
    return CheckMeasurement(
        min(r[0] for r in result), how, statistics.median(took), mb, sum(r[3] for r in result)
    )


def _proc_status_mb(name: str) -> float:
    """Return an entry of /proc/self/status in MB."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith(name + ":"):
            return int(line.split()[1]) / 1000
    raise LookupError(name)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--quick", action="store_true", help="skip histories longer than a million")
    parser.add_argument("--only", default="", help="only cases whose names contain this")
    parser.add_argument("--porcupine", metavar="PROGRAM", help="Porcupine's driver")
    args = parser.parse_args()
    peer = Porcupine(args.porcupine) if args.porcupine else None
    print(
        f"{'':42}{'operations':>11}{'verdict':>9}{'ms':>9}{'goal':>7}{'MB':>7}{'Porcupine s':>13}"
        f"{'ratio':>9}  how"
    )
    for c in CASES:
        if (args.quick and not c.quick) or args.only not in c.name:
            continue
        history = c.make()
        result = measure_check(history, c.threads, args.rounds)
        assert result.verdict < 0 or bool(result.verdict) is history.valid, f"{c.name}: {result}"
        verdict_name = {1: "valid", 0: "invalid", -1: "unknown"}[result.verdict]
        seconds, mark = c.porcupine_s, "*"
        if peer is not None and isinstance(history, RegisterHistory):
            porcupine_result = peer.check(history, c.threads)
            seconds, mark = porcupine_result.seconds, ""
            assert porcupine_result.verdict in ("Unknown", "Ok" if history.valid else "Illegal"), (
                porcupine_result
            )
        # Porcupine takes over 15 s for 1,000 queue operations.
        if isinstance(history, ContainerHistory):
            seconds, mark = None, "*"
        porcupine = f"{seconds:.3g}{mark}" if seconds else f"> 20{mark}"
        ratio = f"{(seconds or 20) / result.seconds:,.0f}"
        print(
            f"{c.name:42}{len(history):>11,}{verdict_name:>9}{result.seconds * 1e3:>9.2f}"
            f"{c.goal_ms if c.goal_ms else '':>7}{result.mb:>7.0f}{porcupine:>13}"
            f"{ratio if seconds else '> ' + ratio:>9}  {result.how}",
            flush=True,
        )


if __name__ == "__main__":
    main()
