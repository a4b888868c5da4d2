"""Lists the operations of a counterexample in words, with their times."""

from __future__ import annotations

from typing import Final

from harness.checkers.linearizability.actions import (
    action_text,
    clause,
    process_text,
)
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.prefixes import Prefix
from harness.checkers.linearizability.shrink import Core
from harness.history.columns import OPEN
from harness.history.moments import are_real
from harness.history.sentences import counted
from harness.history.wording import decimals

LISTED_MAX: Final = 4  # operations of a prefix that are listed
LINES_MAX: Final = 60
OPEN_MAX: Final = 8  # operations of unknown outcome; of more, all but four are left out


class Explanation:
    """Describes a core in lines. If the history has no timestamps, times are positions in it."""

    def __init__(self, core: Core) -> None:
        self._core = core
        pairs = [e.pair for e in core.entries if e.pair is not None]
        shown = [*(p.invoke for p in pairs), *(p.done for p in pairs if p.done is not None)]
        self._timed = are_real(shown)
        self._decimals = decimals(op.time for op in shown)

    def lines(self) -> list[str]:
        """Return one line per operation; if there are many, some in the middle are left out."""
        core = self._core.entries
        lines = []
        if self._core.initial is not None:
            lines.append(f"before {self.call_time(core[0])}: any initial state")
        unknown = [e for e in core if e.ret == OPEN]
        left_out = unknown[3:-1] if len(unknown) > OPEN_MAX else []
        if len(core) > LINES_MAX:
            left_out = core[3 : 3 - LINES_MAX]
        hidden = {id(e) for e in left_out}
        for e in core:
            if left_out and e is left_out[0]:
                lines.append(
                    f"… {counted(len(left_out), 'more operation')}, from "
                    f"{self.call_time(left_out[0])} to {self.call_time(left_out[-1])} …"
                )
            if id(e) not in hidden:
                lines.append(self._line(e))
        return lines

    def _line(self, e: Entry) -> str:
        if e.pair is None or e.pair.type != "ok":
            return f"from {self.call_time(e)}: {clause(e)}, with unknown outcome"
        return f"{self.call_time(e)} to {self.return_time(e)}: {clause(e)}"

    def call_time(self, e: Entry) -> str:
        return self.time(e.pair.invoke.time if e.pair is not None else 0, e.call)

    def return_time(self, e: Entry) -> str:
        done = e.pair.done if e.pair is not None else None
        return self.time(*(done.time, done.index) if done is not None else (0, e.ret))

    def time(self, nanos: int, position: int) -> str:
        return f"{nanos / 1e9:.{self._decimals}f} s" if self._timed else f"event {position}"


def prefix_words(prefix: Prefix) -> str:
    """Return `client 1 wrote 3; cannot be extended by client 2 read 2, because …`."""
    done = [f"{process_text(e)} {action_text(e)}" for e in prefix.order]
    if len(done) > LISTED_MAX:
        done = [f"{len(done) - LISTED_MAX} operations", *done[-LISTED_MAX:]]
    then = "; ".join(
        f"{process_text(e)} {action_text(e)}, because {why}"
        for e, why in prefix.rejected[:LISTED_MAX]
    )
    return f"{', '.join(done) or 'empty'}; cannot be extended by {then}"
