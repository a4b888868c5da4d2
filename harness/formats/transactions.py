"""Reads transaction histories in the formats of AWDIT, Plume, PolySI and dbcop.

Each transaction becomes an operation `txn`, whose process is its session. The formats do not record
real time, so the order across sessions has no meaning. Like the original tools, these readers treat
a read of 0 as a key's initial value, unless the history writes 0 to that key.
"""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import msgspec

from harness.errors import HistoryError
from harness.formats.text import nonempty_lines, read_text
from harness.history import History, Op
from harness.history.operations import OpType, Pair

_PLUME = re.compile(r"([rw])\(([^,()]+),([^,()]+),([^,()]+),([^,()]+)\)\Z")
ABORTED = "-1"  # The transaction id that marks aborted transactions.
Step = list[str | int | None]


def read_awdit(path: Path) -> History:
    """Read a history in AWDIT's format. Raises `HistoryError`.

    Steps are lines of `w KEY VALUE` or `r KEY VALUE`. `-----` separates transactions, and `=====`
    separates sessions.
    """
    session, found = 0, False
    steps: list[Step] = []
    done: list[tuple[int, list[Step]]] = []
    for number, words in enumerate(map(str.split, read_text(path).split("\n")), 1):
        if len(words) == 3 and words[0] in ("r", "w"):
            found = True
            steps.append([*words])
        elif len(words) == 1 and set(words[0]) in ({"-"}, {"="}):
            done.append((session, steps))
            steps = []
            session += words[0][0] == "="
        elif words:
            raise HistoryError(f"{path}:{number}: expected 'r KEY VALUE', 'w KEY VALUE', -- or ==")
    if not found:
        raise HistoryError(f"{path}: the file contains no transactions")
    return _build_history([(session, "ok", steps) for session, steps in [*done, (session, steps)]])


def read_plume(path: Path) -> History:
    """Read a history in the format of Plume, IsoVista and PolySI. Raises `HistoryError`.

    Each line is `w(KEY,VALUE,SESSION,TRANSACTION)` or `r(…)`.
    """
    done: dict[tuple[str, str], list[Step]] = {}
    for number, line in nonempty_lines(path):
        match = _PLUME.match(line)
        if match is None:
            raise HistoryError(
                f"{path}:{number}: expected 'r(KEY,VALUE,SESSION,TRANSACTION)' or "
                "'w(KEY,VALUE,SESSION,TRANSACTION)'"
            )
        what, key, value, session, transaction = (part.strip() for part in match.groups())
        done.setdefault((session, transaction), []).append([what, key, value])
    if not done:
        raise HistoryError(f"{path}: the file contains no transactions")
    sessions: dict[str, int] = {}
    return _build_history(
        [
            (sessions.setdefault(session, len(sessions)), "fail" if t == ABORTED else "ok", steps)
            for (session, t), steps in done.items()
        ]
    )


def split_step(line: str, is_plume: bool) -> list[str]:
    """Return the operation, key and value of a step, as far as a cut line has them."""
    return [part.strip() for part in re.split("[(,]", line)] if is_plume else line.split()


class _DbcopAccess(msgspec.Struct):
    variable: int | str
    version: int | str | None


class _DbcopTransaction(msgspec.Struct):
    events: list[dict[Literal["Read", "Write"], _DbcopAccess]]
    committed: bool

    def steps(self) -> list[Step]:
        return [
            ["r" if kind == "Read" else "w", access.variable, access.version]
            for event in self.events
            for kind, access in event.items()
        ]


class _DbcopFile(msgspec.Struct):
    data: list[list[_DbcopTransaction]]


def read_dbcop(path: Path) -> History:
    """Read dbcop's JSON: a list of sessions, alone or under `data`. Raises `HistoryError`."""
    decoder = msgspec.json.Decoder(_DbcopFile | list[list[_DbcopTransaction]])
    try:
        found = decoder.decode(read_text(path))
    except msgspec.DecodeError as e:
        raise HistoryError(f"{path}: not a valid dbcop history: {e}") from e
    sessions = found.data if isinstance(found, _DbcopFile) else found
    if not any(sessions):
        raise HistoryError(f"{path}: the file contains no transactions")
    return _build_history(
        [
            (number, "ok" if each.committed else "fail", each.steps())
            for number, session in enumerate(sessions)
            for each in session
        ]
    )


def parse_plume_transaction(
    session: int, lines: bytes, index: int, has_zero: Callable[[str], bool]
) -> Pair:
    """Parse one transaction from lines in Plume's format.

    Args:
        index: The index of the transaction's invocation.
        has_zero: Returns whether the history writes 0 to a key. If not, a read of 0 means the
            initial value.
    """
    steps, outcome = [], "ok"
    for line in lines.decode().split():
        match = _PLUME.match(line)
        assert match is not None
        what, key, value, _, number = match.groups()
        is_initial = what == "r" and value == "0" and not has_zero(key)
        steps.append([what, key, None if is_initial else value])
        outcome = "fail" if number == ABORTED else "ok"
    invoke = Op(index, index, "invoke", session, "txn", steps)
    return Pair(invoke, Op(index + 1, index + 1, outcome, session, "txn", steps))  # type: ignore[arg-type]


def _build_history(transactions: list[tuple[int, OpType, list[Step]]]) -> History:
    """Build a history from (session, outcome, steps) tuples."""
    written = {
        key
        for _, _, steps in transactions
        for what, key, value in steps
        if what == "w" and value in ("0", 0)
    }
    history = History()
    for session, outcome, steps in transactions:
        if not steps:
            continue
        for step in steps:
            if step[2] in ("0", 0) and step[0] == "r" and step[1] not in written:
                step[2] = None
        for kind in ("invoke", outcome):
            at = len(history)
            history.append(Op(at, at, kind, session, "txn", steps))
    return history
