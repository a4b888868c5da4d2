"""Lists the operations of a counterexample in full, for the report of a checked file.

A picture shows only the reads and writes that the violation needs. The table has all of them, with
the events by which a reader finds the operation in the file.
"""

from typing import NamedTuple

from harness.checkers.accesses import is_transaction
from harness.checkers.finding_table import OUTCOME_LABELS
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.report.drawings.bars import STEP_NAMES
from harness.report.explanations import Explanation
from harness.report.story_steps import format_times
from harness.wording.names import client_name
from harness.wording.sentences import format_value


class TransactionRow(NamedTuple):
    """An operation of a counterexample.

    Attributes:
        invoked, completed: The indices of its events. An operation may never have completed.
        time: The time of its invocation; empty if the file has no timestamps.
        is_wrong: Whether the picture shows it in red.
    """

    invoked: int
    completed: int | None
    time: str
    client: str
    outcome: str
    steps: list[str]
    is_wrong: bool


class TransactionTable(NamedTuple):
    """The rows of one explanation. `noun` says whether they are transactions or operations."""

    noun: str
    rows: list[TransactionRow]


def transaction_table(explanation: Explanation, recorded: Recorded) -> TransactionTable:
    """Return every operation of an explanation's counterexample."""
    wrong = {o.index for o in explanation.operations if o.kind == "stuck"}
    pairs = [recorded.by_index[index] for index in sorted({*explanation.counterexample})]
    times = format_times([pair.invoke.time for pair in pairs])
    rows = [
        TransactionRow(
            invoked=pair.invoke.index,
            completed=pair.done.index if pair.done else None,
            time=time if explanation.timed else "",
            client=client_name(pair.invoke.process),
            outcome=OUTCOME_LABELS[pair.type],
            steps=_steps_of(pair),
            is_wrong=pair.invoke.index in wrong,
        )
        for pair, time in zip(pairs, times, strict=True)
    ]
    are_transactions = all(is_transaction(pair.value) for pair in pairs)
    return TransactionTable("transaction" if are_transactions else "operation", rows)


def _steps_of(pair: Pair) -> list[str]:
    if not is_transaction(pair.value):
        return [f"{pair.invoke.f} {format_value(pair.value)}"]
    return [
        # The file has no result for the reads of a transaction that did not succeed.
        f"read {key}"
        if kind == "r" and pair.type != "ok"
        else f"{STEP_NAMES.get(kind, kind)} {key}: {format_value(value)}"
        for kind, key, value in pair.value
    ]
