"""Summarizes the values of keys, for generating command arguments and describing states."""

from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from harness.redis.resp import number_text
from targets.engine.datatypes.streams import id_text
from targets.engine.frozen_state import FrozenEntry, FrozenValue
from targets.engine.history_encoding import Word, to_history_argument
from targets.engine.values import Hash, Set, SortedSet

HYPERLOGLOG = b"HYLL"
MAX_DESCRIPTION_CHARS = 40
MAX_DESCRIBED = 3  # limits both the keys shown per state and the number of states shown


class GroupSummary(NamedTuple):
    """A summary of a consumer group.

    Attributes:
        last_id: The last delivered id.
        pending: The unacknowledged ids.
        waiting: Whether the stream has undelivered entries.
    """

    name: str
    last_id: str
    pending: tuple[str, ...]
    waiting: bool


class ValueSummary(NamedTuple):
    """A summary of a key's value.

    Attributes:
        kind: The type, named like the command groups of COMMAND DOCS.
        length: The number of elements, or the bytes of a string.
        items: The string, or the elements, fields, members or ids that are short enough for a
            history.
        scores: The scores of a sorted set, in order.
        last_id, groups: For a stream.
        expires: Whether the key has a TTL.
    """

    kind: str
    length: int
    items: tuple[Word, ...]
    scores: tuple[str, ...] = ()
    last_id: tuple[int, int] = (0, 0)
    groups: tuple[GroupSummary, ...] = ()
    expires: bool = False

    def describe(self) -> str:
        """Return a short description."""
        texts = [
            item
            for item in self.items
            if isinstance(item, str) and len(item) <= MAX_DESCRIPTION_CHARS
        ]
        if self.kind == "string":
            return texts[0] if texts and texts[0] else f"a string of {self.length} bytes"
        is_listable = (
            len(texts) == self.length and sum(map(len, texts)) + len(texts) <= MAX_DESCRIPTION_CHARS
        )
        kind = self.kind.replace("-", " ")
        return (
            f"the {kind} [{', '.join(texts)}]" if is_listable else f"a {kind} of size {self.length}"
        )


@lru_cache(10_000)
def summarize_value(frozen: FrozenValue) -> ValueSummary:
    """Summarize the value of a key in a model state: its type, size and short elements."""
    value = frozen.value
    if isinstance(value, bytes):
        kind = "hyperloglog" if value.startswith(HYPERLOGLOG) else "string"
        return ValueSummary(kind, len(value), _history_arguments([value]))
    if isinstance(value, deque):
        return ValueSummary("list", len(value), _history_arguments(value))
    if isinstance(value, Hash):
        return ValueSummary("hash", len(value), _history_arguments(sorted(value)))
    if isinstance(value, Set):
        return ValueSummary("set", len(value), _history_arguments(sorted(value)))
    if isinstance(value, SortedSet):
        scores = tuple(number_text(score).decode() for score, _ in value.order)
        return ValueSummary(
            "sorted-set", len(value), _history_arguments(m for _, m in value.order), scores
        )
    groups = tuple(
        GroupSummary(
            name.decode(errors="replace"),
            id_text(group.last_id).decode(),
            tuple(id_text(i).decode() for i in group.pending),
            group.last_id < value.top_id,
        )
        for name, group in value.groups.items()
    )
    ids = tuple(id_text(i).decode() for i in value.entries)
    return ValueSummary("stream", len(value), ids, (), value.last_id, groups)


def describe_states(states: Iterable[Sequence[FrozenEntry]]) -> str:
    """Describe the keys of several possible states of the model, joined by "or"."""
    return " or ".join(sorted(map(_describe_state, states))[:MAX_DESCRIBED])


def _describe_state(state: Sequence[FrozenEntry]) -> str:
    keys = [
        f"{item.key.decode(errors='backslashreplace')}: {summarize_value(item.value).describe()}"
        for item in state[:MAX_DESCRIBED]
    ]
    more = [f"{len(state) - MAX_DESCRIBED} more keys"] if len(state) > MAX_DESCRIBED else []
    return "; ".join([*keys, *more]) or "nothing"


def _history_arguments(contents: Iterable[bytes]) -> tuple[Word, ...]:
    """Encode strings as arguments for a history file, omitting those that are too long."""
    return tuple(word for word in map(to_history_argument, contents) if word is not None)
