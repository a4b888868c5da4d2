"""Summarizes the values of keys, for generating command arguments and describing states."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from harness.redis.resp import number_text
from targets.engine.datatypes.streams import id_text
from targets.engine.frozen_state import Frozen, Item
from targets.engine.history_encoding import Word, word_of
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


class Contents(NamedTuple):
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
        whole = (
            len(texts) == self.length and sum(map(len, texts)) + len(texts) <= MAX_DESCRIPTION_CHARS
        )
        kind = self.kind.replace("-", " ")
        return f"the {kind} [{', '.join(texts)}]" if whole else f"a {kind} of size {self.length}"


@lru_cache(10_000)
def contents_of(frozen: Frozen) -> Contents:
    """Summarize a frozen value."""
    value = frozen.value
    if isinstance(value, bytes):
        kind = "hyperloglog" if value.startswith(HYPERLOGLOG) else "string"
        return Contents(kind, len(value), _words([value]))
    if isinstance(value, deque):
        return Contents("list", len(value), _words(value))
    if isinstance(value, Hash):
        return Contents("hash", len(value), _words(sorted(value)))
    if isinstance(value, Set):
        return Contents("set", len(value), _words(sorted(value)))
    if isinstance(value, SortedSet):
        scores = tuple(number_text(score).decode() for score, _ in value.order)
        return Contents("sorted-set", len(value), _words(m for _, m in value.order), scores)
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
    return Contents("stream", len(value), ids, (), value.last_id, groups)


def describe_states(states: Iterable[Sequence[Item]]) -> str:
    """Describe a set of alternative states."""
    return " or ".join(sorted(map(_describe_state, states))[:MAX_DESCRIBED])


def _describe_state(state: Sequence[Item]) -> str:
    keys = [
        f"{item.key.decode(errors='backslashreplace')}: {contents_of(item.value).describe()}"
        for item in state[:MAX_DESCRIBED]
    ]
    more = [f"{len(state) - MAX_DESCRIBED} more keys"] * (len(state) > MAX_DESCRIBED)
    return "; ".join([*keys, *more]) or "nothing"


def _words(contents: Iterable[bytes]) -> tuple[Word, ...]:
    """Convert strings to their history form, omitting those that are too long."""
    return tuple(word for word in map(word_of, contents) if word is not None)
