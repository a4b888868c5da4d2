"""The marks with which a check passes evictions to the model. Histories do not store them."""

from typing import Any, NamedTuple

from harness.redis.history.recorded_commands import RecordedCommand


class EvictionMarks(NamedTuple):
    """What happened to keys just before a command.

    A replay applies `evicted` and `returned`. A search treats every eviction as optional, so a
    wrong mark cannot cause a violation.

    Attributes:
        evicted: The keys that had been evicted.
        returned: The evicted keys that may exist again, because a fork lost their eviction.
        evictable: The keys that may have been evicted.
        volatile: The keys that may have been evicted if they had a TTL.
        ignores_reply: Whether a search accepts any reply.
    """

    evicted: frozenset[bytes] = frozenset()
    returned: frozenset[bytes] = frozenset()
    evictable: frozenset[bytes] = frozenset()
    volatile: frozenset[bytes] = frozenset()
    ignores_reply: bool = False


class MarkedCommand(RecordedCommand):
    """A command with marks. It is a subclass so that all other commands stay small and fast."""

    marks: EvictionMarks

    def _replace(self, **changes: Any) -> Any:
        return marked(super()._replace(**changes), self.marks)

    def __eq__(self, other: object) -> bool:
        return type(other) is MarkedCommand and (*self, self.marks) == (*other, other.marks)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash((*self, self.marks))


def marked(value: RecordedCommand, marks: EvictionMarks | None) -> RecordedCommand:
    """Return a command with other marks, or without marks."""
    if marks is None:
        return RecordedCommand(*value) if type(value) is MarkedCommand else value
    command = MarkedCommand(*value)
    command.marks = marks
    return command


def marks_of(value: RecordedCommand) -> EvictionMarks:
    return value.marks if type(value) is MarkedCommand else EvictionMarks()
