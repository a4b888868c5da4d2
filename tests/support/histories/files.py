"""Sample history files, and a function that runs `harness check` on them."""

import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.models.base import INCONSISTENT

TRANSFER = (0, "ok", "transfer", {"from": 0, "to": 1, "amount": 3})


def jsonl(*operations: tuple) -> str:
    """Return a sequential history from tuples (process, outcome, f, request[, reply])."""
    lines: list[str] = []
    for process, outcome, f, request, *reply in operations:
        for kind, value in (("invoke", request), (outcome, reply[0] if reply else request)):
            at = len(lines)
            fields = {"index": at, "time": at, "type": kind, "process": process, "f": f}
            lines.append(json.dumps(fields | {"value": value}))
    return "\n".join([*lines, ""])


def txn(process: int, *steps: Sequence, outcome: str = "ok") -> tuple:
    request = [[f, key, None if f in ("r", "read") else value] for f, key, value in steps]
    return process, outcome, "txn", request, list(steps)


CASES = {
    # JSON object keys are always strings, so account "0" must match account 0.
    "bank-accounts": ("bank", [(0, "ok", "read", None, {"0": 10, "1": 0}), TRANSFER,
                               (0, "ok", "read", None, {"0": 7, "1": 3})], 0, ""),
    "bank-lost-before-a-read": ("bank", [TRANSFER, (0, "ok", "read", None, {"0": 3, "1": 0})], 1,
                                "client 0 read 0: 3, 1: 0"),
    # An operation with an unknown outcome is ignored only if its model declares it read-only.
    "unknown-read-that-writes": ("transactions", [(0, "info", "read", [["w", "x", 0]]),
                                                  txn(1, ["r", "x", 0])], 0, ""),
    "own-model": (f"{__name__}:Token", [(0, "ok", "write", 7), (1, "info", "read", None),
                                        (2, "ok", "read", None)], 0, ""),
    # Results are reported exactly as they were recorded.
    "set": ("set", [(0, "ok", "add", 1), (0, "ok", "add", 2), (1, "ok", "read", None, [1])], 1,
            "client 1 read [1] at event 4, without 2, although client 0 added 2"),
    "set-twice": ("set", [(0, "ok", "add", 1), (1, "ok", "read", None, [1, 1])], 1,
                  "read [1, 1] at event 2, which has 1 twice"),
    "failed": ("register", [(1, "fail", "write", 638), (2, "ok", "read", None, 638)], 1,
               "although the write of 638, by client 1 at event 0, had failed"),
    # These are the operation names that Knossos uses.
    "multi-register": ("multi-register", [txn(0, ["write", "x", 1]),
                                          txn(1, ["read", "x", 1], ["read", "y", None])], 0, ""),
    "initial": ("register", [(0, "ok", "read", None, 0)], 2, "pass --initial "),
    "initial-of-transactions": ("serializable", [txn(0, ["r", "x", 0])], 2,
                                "pass --initial "),
    "big": ("register", [(0, "ok", "write", 2**65), (0, "ok", "read", None, 2**65 + 1)], 1, ""),
    "causal-reads-and-writes": ("causal", [(0, "ok", "write", 1), (1, "ok", "read", None, 1)], 0,
                                "2 operations satisfy causal"),
    "causal-transactions": ("causal", [txn(0, ["w", "x", 1]), txn(1, ["r", "x", 1])], 0,
                            "2 transactions satisfy causal"),
    "bank-answers-before-a-read": ("bank", [(*TRANSFER, TRANSFER[3] | {"balances": [95, 105]}),
                                            (0, "ok", "read", None, {"0": 100, "1": 100})], 1, ""),
    "nil-and-empty": ("transactions", [txn(0, ["r", "x", None], ["r", "x", []])], 0, ""),
    "wrong-step": ("transactions", [txn(0, ["inc", "x", 1])], 254,
                   "unknown transaction step 'inc'; expected append"),
    "sessions": ("monotonic-reads", [(0, "ok", "append", 1), (0, "ok", "append", 2),
                                     (1, "ok", "read", None, [1, 2]), (1, "ok", "read", None, [1])],
                 1, "client 1 read [1] from the object, without 2, after it had read [1, 2]"),
}  # fmt: skip


def run_check(path: Path, capsys: pytest.CaptureFixture[str], *options: str) -> tuple[int, str]:
    code = run_command(["check", str(path), *options])
    out, err = capsys.readouterr()
    return code, out + err


GOOD = jsonl((0, "ok", "write", 7), (1, "ok", "read", None, 7))
STALE = jsonl((0, "ok", "write", 1), (0, "ok", "write", 2), (1, "ok", "read", None, 1))
DEEP = jsonl((0, "ok", "write", 1)).replace(": 1}", f": {'[' * 5000}{']' * 5000}}}")


class Token:
    """A user-defined model in which a read consumes the value."""

    recurs = True

    def init(self) -> None:
        return None

    def step(self, state: object, f: str, value: object, known: bool) -> object:
        if f == "write":
            return value
        return INCONSISTENT if known and value != state else None
