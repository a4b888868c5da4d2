"""What keys hold, for those who choose the arguments of commands from it."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from harness.redis.resp import number_text
from targets.engine.datatypes.streams import id_text
from targets.engine.frozen import Frozen, Item
from targets.engine.values import Hash, Set, SortedSet
from targets.engine.words import Word, word_of

HYPERLOGLOG = b"HYLL"
TOLD_MAX = 40  # characters
TOLD_KEYS = 3  # of a state, and states of several


class Consuming(NamedTuple):
    """A group of consumers. `last_id`: of what it got; `pending`: the ids that nobody acknowledged.
    `waiting`: whether there are entries that it has not got."""

    name: str
    last_id: str
    pending: tuple[str, ...]
    waiting: bool


class Contents(NamedTuple):
    """What a key holds. `kind`: its type, as COMMAND DOCS calls groups of commands. `length`: in
    elements, or the bytes of a string. `items`: the string, or the elements, fields, members or ids
    for which there are words. `scores`: of a sorted set, in order. `last_id`, `groups`: of a
    stream. `expires`: whether the key has a time to live."""

    kind: str
    length: int
    items: tuple[Word, ...]
    scores: tuple[str, ...] = ()
    last_id: tuple[int, int] = (0, 0)
    groups: tuple[Consuming, ...] = ()
    expires: bool = False

    def told(self) -> str:
        """Return it in a few words."""
        texts = [item for item in self.items if isinstance(item, str) and len(item) <= TOLD_MAX]
        if self.kind == "string":
            return texts[0] if texts and texts[0] else f"a string of {self.length} bytes"
        whole = len(texts) == self.length and sum(map(len, texts)) + len(texts) <= TOLD_MAX
        kind = self.kind.replace("-", " ")
        return f"the {kind} [{', '.join(texts)}]" if whole else f"a {kind} of size {self.length}"


@lru_cache(10_000)
def contents_of(frozen: Frozen) -> Contents:
    """Return what a value of a state contains."""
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
        Consuming(
            name.decode(errors="replace"),
            id_text(group.last_id).decode(),
            tuple(id_text(i).decode() for i in group.pending),
            group.last_id < value.top_id,
        )
        for name, group in value.groups.items()
    )
    ids = tuple(id_text(i).decode() for i in value.entries)
    return Contents("stream", len(value), ids, (), value.last_id, groups)


def told_states(states: Iterable[Sequence[Item]]) -> str:
    """Return states in words, of which one is the right one."""
    return " or ".join(sorted(map(_told, states))[:TOLD_KEYS])


def _told(state: Sequence[Item]) -> str:
    keys = [
        f"{item.key.decode(errors='backslashreplace')}: {contents_of(item.value).told()}"
        for item in state[:TOLD_KEYS]
    ]
    more = [f"{len(state) - TOLD_KEYS} more keys"] * (len(state) > TOLD_KEYS)
    return "; ".join([*keys, *more]) or "nothing"


def _words(contents: Iterable[bytes]) -> tuple[Word, ...]:
    return tuple(word for word in map(word_of, contents) if word is not None)
