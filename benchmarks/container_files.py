"""Writes histories of stacks, queues and priority queues, as CSV and in fastlin's format.

A violation changes the results of one or two removals of a valid history, so its files are copies
of the valid files with these lines replaced.
"""

import itertools
import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from histories import (
    NO_VALUE,
    REMOVE,
    ContainerHistory,
    generate_container_history,
    settled_removal,
    swapped_results,
)

CLIENTS = 16
# The fraction of the removals that precede a violation.
POSITIONS = {"early": 0.002, "middle": 0.5, "late": 0.95}


class Container(NamedTuple):
    """The names of one container in both programs.

    Attributes:
        goes_next: The argument of `generate_container_history`.
        functions: The harness's names for an insertion and a removal.
    """

    goes_next: str
    model: str
    functions: tuple[str, str]
    fastlin_type: str
    fastlin_functions: tuple[str, str]


CONTAINERS = (
    Container("last", "stack", ("push", "pop"), "stack", ("push", "pop")),
    Container("first", "fifo-queue", ("enqueue", "dequeue"), "queue", ("enq", "deq")),
    Container(
        "least", "priority-queue", ("insert", "remove-min"), "priorityqueue", ("insert", "poll")
    ),
)


def _repeated_result(history: ContainerHistory, at: float) -> dict[int, int]:
    earlier = settled_removal(history, at / 2)
    return {settled_removal(history, at): int(history.value[earlier])}


# Each function returns the new results of some removals, by row.
VIOLATIONS: Mapping[str, Callable[[ContainerHistory, float], dict[int, int]]] = {
    "wrong order": swapped_results,
    "empty while a value is inside": lambda history, at: {settled_removal(history, at): NO_VALUE},
    "removed twice": _repeated_result,
    "never inserted": lambda history, at: {settled_removal(history, at): len(history)},
}


class Files(NamedTuple):
    """One history in both formats."""

    ours: Path
    theirs: Path


def _lines(container: Container, count: int, *row: int) -> tuple[str, str]:
    """Return the line of an operation in each format.

    All times differ, because the programs treat intervals that touch differently. The priority
    queue of fastlin removes the greatest value, so it gets the values in reverse order.
    """
    client, kind, value, call, ret = row
    is_empty = value == NO_VALUE
    number = -1 if is_empty else count - value if container.goes_next == "least" else value
    return (
        f"{client},{container.functions[kind]},{'' if is_empty else value},{call + 1},{ret + 1}\n",
        f"{container.fastlin_functions[kind]} {number} {call + 1} {ret + 1}\n",
    )


def write_valid(files: Files, changes: Path, container: Container, count: int, seed: int) -> None:
    """Write a valid history, and to `changes` the lines that each violation replaces."""
    history = generate_container_history(count, CLIENTS, container.goes_next, seed=seed)
    columns = history.process, history.kind, history.value, history.call, history.ret
    rows = list(zip(*(each.tolist() for each in columns), strict=True))
    with files.ours.open("w") as table, files.theirs.open("w") as log:
        table.write("client,op,value,start,end\n")
        log.write(f"# {container.fastlin_type}\n")
        for row in rows:
            ours, theirs = _lines(container, count, *row)
            table.write(ours)
            log.write(theirs)
    replaced = {
        f"{kind}, {position}": [
            (row, _lines(container, count, rows[row][0], REMOVE, result, *rows[row][3:]))
            for row, result in results(history, at).items()
        ]
        for (kind, results), (position, at) in itertools.product(
            VIOLATIONS.items(), POSITIONS.items()
        )
    }
    changes.write_text(json.dumps(replaced))


def write_invalid(
    valid: Files, invalid: Files, replaced: Sequence[tuple[int, Sequence[str]]]
) -> None:
    """Copy the valid files with one violation, which is an entry of `write_valid`'s `changes`."""
    for form, (source, target) in enumerate(zip(valid, invalid, strict=True)):
        new = {row: lines[form].encode() for row, lines in replaced}
        with source.open("rb") as old, target.open("wb") as file:
            file.writelines(map(new.get, itertools.count(-1), old))  # row -1 is the header
