"""Finds the commands that each form of operation sends, so that a report can search for `GET`.

The history records operations, and the pictures reconstruct their commands. Reconstructing the
commands of a million operations would take longer than the rest of the report, so they are
reconstructed for a sample of each form.
"""

from typing import Final

from harness.history.operations import Pair
from harness.history.table import OperationTable
from harness.report.drawings.commands import CommandLabels
from harness.report.operation_columns import OUTCOMES

SAMPLE_SIZE: Final = 100  # for each type and outcome


def command_words(table: OperationTable, labels: CommandLabels) -> dict[str, list[str]]:
    """Return the names and options of the commands that were sent, by the form of the operation."""
    words: dict[str, set[str]] = {}
    for group in table.groups(lambda pair: (pair.invoke.f, pair.type)).values():
        for position in range(0, len(group), 1 + len(group) // SAMPLE_SIZE):
            pair = group[position]
            for command in labels.commands(pair, with_real_key=False):
                found = (word for word in command.split() if word.isalpha() and word.isupper())
                words.setdefault(form_of(pair), set()).update(found)
    return {form: sorted(found) for form, found in words.items()}


def form_of(pair: Pair) -> str:
    """Return an operation's outcome, its type and its kinds of step, such as `0 txn append r`.

    `formOf` in viewer/search.js mirrors this function.
    """
    value = pair.value
    steps = value[1] if isinstance(value, list) and len(value) == 2 else None
    if not isinstance(steps, list):
        steps = []
    kinds = {str(step[0]) for step in steps if isinstance(step, list) and len(step) == 3}
    return " ".join([str(OUTCOMES[pair.type]), pair.invoke.f, *sorted(kinds)])
