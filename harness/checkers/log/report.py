"""The results of the C++ checker of logs, as `native/log/report.hpp` writes them."""

from typing import Any

from msgspec import Struct

from harness.wording.sentences import format_value

Position = int | str  # a string is a Redis entry id


class Counts(Struct, omit_defaults=True, forbid_unknown_fields=True):
    """How much of a history was checked.

    Attributes:
        acknowledged: Successful appends.
        trimmed_unread: Acknowledged records that were trimmed before any reader received them.
        unread: The other acknowledged records that no successful poll returned.
        polls: Polls that returned records, counted once for each log.
        unread_logs: A run's logs that have an acknowledged record, but no final read.
        lagging_reads: A run's stale reads before the final read.
        missing_results: Successful polls whose results were not recorded.
        altered_steps: Steps that completed with another name, key or value than their invocation.
        unchecked_resumes: The `polls` before which the consumer's position is unknown.
        excused_sends: Reordered sends between which the producer gave up the key.
        unresolved_sends: Indeterminate sends that are not known to have committed.
        committed_unread: The unread sends of partly visible, indeterminate transactions.
        unexplained_moves: Polls that left a known position after `subscribe`, without a rebalance.
        transactions: Operations with a send and further steps.
    """

    logs: int
    acknowledged: int
    trimmed_unread: int
    unread: int
    polls: int
    unread_logs: int
    lagging_reads: int = 0
    missing_results: int = 0
    altered_steps: int = 0
    unchecked_resumes: int = 0
    excused_sends: int = 0
    unresolved_sends: int = 0
    committed_unread: int = 0
    unexplained_moves: int = 0
    transactions: int = 0


class Excerpt(Struct, forbid_unknown_fields=True):
    """The part of a poll where a record is, or should be.

    Attributes:
        preceding: The number of records before the excerpt.
        following: The number of records after the excerpt.
        after: The position that the reader resumed after.
        start: The reply announced that the records before this position were trimmed.
        is_whole: Whether the operation read the whole log.
    """

    records: list[tuple[Position, Any]]
    preceding: int
    following: int
    after: Position | None = None
    start: Position | None = None
    is_from_start: bool = False
    is_whole: bool = False
    has_record: bool = False

    @property
    def action(self) -> str:
        if self.is_from_start:
            return "read" if self.is_whole else "poll from the start"
        return "poll" if self.after is None else f"poll after position {self.after}"


class Source(Struct, forbid_unknown_fields=True):
    """An append or a poll, and the record that it has or lacks.

    Attributes:
        call: The index of the invocation.
        position: None if no reply has the record's position.
    """

    call: int
    key: Any
    value: Any
    position: Position | None = None
    poll: Excerpt | None = None

    @property
    def verb(self) -> str:
        return "received" if self.poll else "appended"

    def describe(self) -> str:
        if (poll := self.poll) is None:
            where = "" if self.position is None else f" at position {self.position}"
            return f"append {format_value(self.value)}{where}"
        shown = [f"{format_value(value)} at {position}" for position, value in poll.records]
        excerpt = ", ".join(
            (["…"] if poll.preceding > 0 else []) + shown + (["…"] if poll.following > 0 else [])
        )
        trimmed = "" if poll.start is None else f" (trimmed before {poll.start})"
        missing = "" if poll.has_record else f", without {format_value(self.value)}"
        return f"{poll.action}{trimmed}{missing}: {excerpt or 'no records'}"


class LogViolation(Struct):
    """A contradiction between `first` and `wrong`, or within `wrong`.

    Attributes:
        id: The type, in `harness.violations`.
        context: The rest of a cycle, or the polls that prove that a transaction committed.
    """

    id: str
    wrong: Source
    context: list[Source]
    first: Source | None = None


class Report(Struct):
    """`undetailed` counts the violations beyond `violations`, by type."""

    counts: Counts
    violations: list[LogViolation]
    undetailed: dict[str, int]
