"""Writes register histories with one violation of each kind that the checker distinguishes.

`files.py` compares the cost of checking these files with that of a valid history. Each violation is
a short sequence of operations by an additional client, while the other clients are idle.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from histories import CAS, NEVER_COMPLETED, NO_VALUE, READ, generate_register_history

CLIENTS = 20
KEY_COUNTS = (1, 1000)
OLD, NEW, OTHER = 2_000_000_001, 2_000_000_002, 2_000_000_003  # no other client writes these


class Step(NamedTuple):
    """One operation of a violation."""

    f: str
    value: int | list[int] | None
    outcome: str = "ok"


class Violation(NamedTuple):
    """A violation, and the history around it.

    Attributes:
        name: The name in the benchmark's output.
        steps: The operations on key 0 that cause the violation.
        at: The fraction of the other clients' operations that precede the steps.
        first_steps: Operations on key 0 before all others.
        last_steps: Operations on key 0 after all others.
        swaps: The fraction of the other operations that are compare-and-sets. Most of them fail.
        values: The number of distinct values that the other clients write; None for unique values.
        clients: The number of other clients. With repeated values, refuting a history takes a
            search that is exponential in this number.
    """

    name: str
    steps: Sequence[Step]
    at: float = 0.7
    first_steps: Sequence[Step] = ()
    last_steps: Sequence[Step] = ()
    swaps: float = 0.0
    values: int | None = None
    clients: int = CLIENTS

    @property
    def model(self) -> str:
        """The argument of `--model`."""
        return "cas-register" if self.swaps else "register"


_MISSED = (Step("write", OLD), Step("write", NEW), Step("read", OLD))
_FAILED = (Step("write", NEW, "fail"), Step("read", NEW))
VALID = Violation("valid", ())
VIOLATIONS = (
    Violation("stale read", (*_MISSED, Step("read", NEW))),
    Violation("write that is never read", _MISSED),
    Violation("write that is never read, at the start", _MISSED, at=0.001),
    Violation("lost write", (*_MISSED, Step("read", OLD)), at=1),
    Violation("read of the first value", [Step("read", OLD)], first_steps=[Step("write", OLD)]),
    Violation("read of nil", (Step("write", NEW), Step("read", None))),
    Violation(
        "non-monotonic read",
        (Step("write", OLD), Step("write", NEW, "info"), Step("read", NEW), Step("read", OLD)),
    ),
    Violation("value never written", [Step("read", NEW)]),
    Violation("read of a failed write", _FAILED),
    Violation("read from the future", [Step("read", NEW)], last_steps=[Step("write", NEW)]),
    Violation("stale read, repeated values", _MISSED, values=5, clients=5),
    Violation(
        "two swaps from one value",
        (Step("write", OLD), Step("cas", [OLD, NEW]), Step("cas", [OLD, OTHER])),
        swaps=0.25,
    ),
    Violation(
        "lost swap", (Step("write", OLD), Step("cas", [OLD, NEW]), Step("read", OLD)), swaps=0.25
    ),
    Violation(
        "read of a failed swap",
        (Step("write", OLD), Step("cas", [OLD, NEW], "fail"), Step("read", NEW)),
        swaps=0.25,
    ),
)


def check_arguments(violation: Violation, keys: int) -> list[str]:
    """Return the options of `harness check` for a file of `write_violation`."""
    return ["--model", violation.model, *(["--independent"] if keys > 1 else [])]


def write_violation(path: Path, violation: Violation, operations: int, keys: int) -> None:
    """Write a history with a violation as JSON Lines.

    With several keys, values are [key, value].
    """
    with path.open("w") as file:
        for index, event in enumerate(_events(violation, operations, keys)):
            process, type, f, key, value = event
            text = "null" if value is None else str(value).replace(" ", "")
            file.write(
                f'{{"index":{index},"time":{index * 1000},"type":"{type}","process":{process},'
                f'"f":"{f}","value":{f"[{key},{text}]" if keys > 1 else text}}}\n'
            )


Event = tuple[int, str, str, int, object]  # process, type, name, key, value


def _events(violation: Violation, operations: int, keys: int) -> Iterator[Event]:
    """Yield the events of a valid history, with the violation's steps at an idle moment."""
    yield from _step_events(violation.first_steps, CLIENTS)
    before = round(operations * violation.at)
    yield from _valid_events(violation, before, keys, 0)
    yield from _step_events(violation.steps, CLIENTS + 1)
    yield from _valid_events(violation, operations - before, keys, before)
    yield from _step_events(violation.last_steps, CLIENTS + 2)


def _step_events(steps: Sequence[Step], process: int) -> Iterator[Event]:
    for step in steps:
        yield process, "invoke", step.f, 0, None if step.f == "read" else step.value
        yield process, step.outcome, step.f, 0, step.value
        if step.outcome == "info":  # a client continues as a new process
            process += CLIENTS


def _valid_events(violation: Violation, count: int, keys: int, offset: int) -> Iterator[Event]:
    """Yield a history that is valid from any state, because it begins by writing every key.

    Args:
        offset: The number of earlier operations, which keeps unique values apart.
    """
    if not count:
        return
    history = generate_register_history(
        count,
        violation.clients,
        keys=keys,
        values=violation.values,
        writes=0.5 - violation.swaps,
        swaps=violation.swaps,
        seed=1 + offset,
    )
    assert NEVER_COMPLETED not in history.ret
    shift = 0 if violation.values else offset
    initial = -1 - offset
    a, b = (np.where(x == NO_VALUE, initial, x + shift).tolist() for x in (history.a, history.b))
    for key in range(keys):
        yield 0, "invoke", "write", key, initial
        yield 0, "ok", "write", key, initial
    process, key_of, f = history.process.tolist(), history.key.tolist(), history.f.tolist()
    swapped = history.swapped.tolist()
    for event in np.argsort(np.concatenate([history.call, history.ret])).tolist():
        is_completion, row = divmod(event, count)
        type = "ok" if is_completion else "invoke"
        if f[row] == READ:
            yield process[row], type, "read", key_of[row], a[row] if is_completion else None
        elif f[row] == CAS:
            type = "fail" if is_completion and not swapped[row] else type
            yield process[row], type, "cas", key_of[row], [a[row], b[row]]
        else:
            yield process[row], type, "write", key_of[row], a[row]
