"""A suggested next step after a run. `harness.report.advice` chooses the steps."""

from collections.abc import Iterator
from typing import Any

import msgspec

from harness.history.record import RunRecord

QUOTA = "Each request counts against the provider's quota."


class Advice(msgspec.Struct, kw_only=True):
    """A suggestion, with an optional command. FOLDER in a command is the run's folder.

    Attributes:
        states_cause: The text explains how the target's design or settings cause the failure.
    """

    text: str
    command: str = ""
    states_cause: bool = False


def suggest(record: RunRecord, text: str, /, **changes: Any) -> Iterator[Advice]:
    """Yield advice to repeat the run with changes, if they result in another valid spec."""
    if spec := record.spec.changed(**changes):
        text = f"{text} {QUOTA}" if spec.requested_failovers else text
        yield Advice(text=text, command=spec.command())
