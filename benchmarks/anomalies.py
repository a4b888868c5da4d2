"""Measure whether, and how fast, a textbook anomaly is found among many transactions.

    python benchmarks/anomalies.py [--most 100000]

Inserts a few concurrent transactions on two extra keys into the first or last percent of a history
from `isolation.py`. Prints the reported anomaly, the length of its cycle, and the CPU time of the
in-memory check with and without the anomaly.
"""

import argparse
import time
from collections.abc import Iterable, Sequence
from typing import Any

from isolation import SIZES, generate_transaction_events

from harness.checkers.isolation.checker import Levels
from harness.checkers.verdict import Verdict
from harness.formats.lazy_history import LazyEventHistory, ScanRules
from harness.history import Op, encode
from harness.native import _core

# Where the anomaly is inserted, as a fraction of the history's length.
ANOMALY_POSITIONS = (0.005, 0.995)
INDEX_STRIDE = 100  # Gaps between event indices leave space for the anomaly's events.

# The isolation level and transactions of each anomaly. A write is (key, number). A read is (key,
# True) if it returns 1, and (key, False) if the key is empty.
ANOMALIES: dict[str, tuple[str, list[list[tuple[str, bool | int]]]]] = {
    "lost update": ("snapshot-isolation", [[("a", False), ("a", 1)], [("a", False), ("a", 2)]]),
    "write skew": (
        "serializable",
        [[("a", False), ("b", False), ("a", 1)], [("a", False), ("b", False), ("b", 1)]],
    ),
    "circular information flow": (
        "read-committed",
        [[("a", 1), ("b", True)], [("b", 1), ("a", True)]],
    ),
    "long fork": (
        "snapshot-isolation",
        [[("a", 1)], [("b", 1)], [("a", True), ("b", False)], [("a", False), ("b", True)]],
    ),
}


def anomaly_events(transactions: list[list[tuple[str, bool | int]]], writes: str) -> list[Any]:
    """Return the events of an anomaly: all invocations, then all completions.

    Args:
        writes: The write type: `append` for lists or `w` for registers.
    """
    read_results = {True: [1], False: []} if writes == "append" else {True: 1, False: None}
    completed = [
        [
            ["r", key, read_results[argument]]
            if isinstance(argument, bool)
            else [writes, key, argument]
            for key, argument in steps
        ]
        for steps in transactions
    ]
    return [
        (kind, 100 + i, steps) for kind in ("invoke", "ok") for i, steps in enumerate(completed)
    ]


def encode_events(events: Iterable[tuple[str, int, Any]], first: int, space: int) -> list[bytes]:
    """Encode events as JSON lines, with indices that start at `first` and increase by `space`."""
    return [
        encode(Op(first + space * i, first + space * i, kind, process, "txn", steps)) + b"\n"  # type: ignore[arg-type]
        for i, (kind, process, steps) in enumerate(events)
    ]


def time_check(text: Sequence[bytes], level: str) -> tuple[Verdict, float]:
    """Return the verdict on a history, and the CPU time of its check."""
    events = LazyEventHistory(_core.Text(b"".join(text), False, ScanRules(own=True)), own=True)
    core = events.transactions(grouped=False, timed=True, initial=None)
    began = time.process_time()
    verdict = Levels(events, core=core).verdict(level)
    return verdict, time.process_time() - began


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--most", type=int, default=SIZES[-1])
    max_transactions = parser.parse_args().most
    for count in (size for size in SIZES if size <= max_transactions):
        for writes in ("append", "w"):
            text = encode_events(generate_transaction_events(count, writes), 0, INDEX_STRIDE)
            for name, (level, transactions) in ANOMALIES.items():
                _, valid_s = time_check(text, level)
                for share in ANOMALY_POSITIONS:
                    at = int(share * len(text))
                    anomaly_lines = encode_events(
                        anomaly_events(transactions, writes),
                        INDEX_STRIDE * at - INDEX_STRIDE + 1,
                        1,
                    )
                    verdict, took = time_check([*text[:at], *anomaly_lines, *text[at:]], level)
                    anomaly_names = ", ".join(
                        a["name"] for a in verdict.evidence.get("anomalies", ())
                    )
                    steps = len(verdict.evidence.get("cycle", ()))
                    cycle = f"cycle of {steps}" if steps else "no cycle"
                    print(
                        f"{writes:7} {count:8,} {name:26} at {share:4.1%} {level:19} "
                        f"{verdict.valid!s:8} {anomaly_names:28} {cycle:10} {took:7.3f} s, "
                        f"valid {valid_s:7.3f} s",
                        flush=True,
                    )


if __name__ == "__main__":
    main()
