"""Builds the table that a report shows for a violation: its operations and the active faults."""

from collections.abc import Sequence

import msgspec

from harness.account.faults import Faults
from harness.account.promotions import TermStarts
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.inputs.known_secrets import conceal
from harness.violations.wording import process_of

MAX_FAULT_ROWS = 6  # in the table of one violation
MAX_FAULT_CHARS = 300  # in the description of a fault
OUTCOME_LABELS = {"ok": "succeeded", "fail": "failed", "info": "outcome unknown"}


class Row(msgspec.Struct, kw_only=True):
    """A row in the table of a violation: an operation or a fault.

    Attributes:
        begin_s: The start, in seconds since the clients started.
        end_s: The end; None if it did not end.
        who: The client process, the node that replied, or both; or the name of the fault.
        what: A description of the operation or the fault.
        outcome: How the operation ended.
        index: The history index of the invocation, for an operation.
        fault: The number of the fault, for a fault.
    """

    begin_s: float
    end_s: float | None
    who: str
    what: str
    outcome: str = ""
    index: int | None = None
    fault: int | None = None


class TableBuilder:
    """Builds the table of a violation: its operations, the active faults and the primary."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._promotions = TermStarts.of(recorded)

    def rows(self, pairs: Sequence[tuple[Pair, str]]) -> list[Row]:
        """Return the rows of the described operations and of the faults during them, by time."""
        rows = [self._operation_row(pair, what) for pair, what in pairs]
        if pairs:
            begin = min(pair.invoke.time for pair, _ in pairs)
            end = max((p.done or p.invoke).time for p, _ in pairs)
            rows += self._fault_rows(begin, end)
        return sorted(rows, key=lambda row: row.begin_s)

    def _operation_row(self, pair: Pair, what: str) -> Row:
        invoke, done = pair.invoke, pair.done
        who = [process_of(pair)]
        node = done.node if done is not None and done.node else invoke.node
        if node:
            role = f" ({done.role})" if done is not None and done.role else ""
            who.append(f"{node}{role}")
        outcome = OUTCOME_LABELS[pair.type]
        if pair.type != "ok" and done is not None and done.error:
            outcome += f": {done.error}"
        if invoke.node is None:
            actual_primary = (
                None if node is None else self._promotions.other_primary(node, invoke.time)
            )
            if actual_primary is not None:
                outcome += f"; the primary was {actual_primary[1]}"
        return Row(
            begin_s=invoke.time / 1e9,
            end_s=None if done is None else done.time / 1e9,
            who=" at ".join(who),
            what=what,
            outcome=outcome,
            index=invoke.index,
        )

    def _fault_rows(self, begin: int, end: int) -> list[Row]:
        """Return the rows of the faults that were active between two times.

        If there are more than `MAX_FAULT_ROWS`, the rows in the middle are omitted.
        """
        rows = [
            Row(
                begin_s=each.began / 1e9,
                end_s=None if each.ended is None else each.ended / 1e9,
                who=each.fault,
                what=conceal(str(each.sentence))[:MAX_FAULT_CHARS],
                fault=each.number,
            )
            for each in Faults.of(self._recorded).injected().possibly_active(begin, end)
        ]
        # The first fault may have caused the violation, and the last may have exposed it.
        half = MAX_FAULT_ROWS // 2
        return rows if len(rows) <= MAX_FAULT_ROWS else [*rows[:half], *rows[-half:]]
