"""Finds the items that a script took. MONITOR shows a script's pops, but not what they returned.

A string in the script's reply that equals a known payload is either an item or a coincidence: a
flag or a counter can equal a short job id. An item that was already delivered must be recognized
too, because a failover can restore it. First deliveries show at which position of a reply the items
are, and only that position can then show a repeated delivery.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.plugins.applications.recording.activity.sightings import is_ambiguous
from harness.redis.resp import Command

LAST_INDEX: Final = 2  # later elements of an array share a position, as those of a batch do
MAX_DEPTH: Final = 4
MAX_RECENT: Final = 64  # payloads for each position
RELIABLE_SCORE: Final = 16
_IN_TRACE: Final = (-1,)

Position = tuple[int, ...]  # the indexes that lead to a string in nested arrays


class Candidate(NamedTuple):
    """A string that equals a known payload. `is_due`: a copy of it awaits its first delivery."""

    position: Position
    payload: bytes
    is_due: bool


def located_strings(reply: Any) -> Iterator[tuple[Position, bytes]]:
    """Yield the strings of a reply in order, each with its position."""
    pending: list[tuple[Position, Any]] = [((), reply)]
    while pending:
        position, part = pending.pop()
        if type(part) is bytes:
            yield position, part
        elif type(part) is list:
            inner = [(*position, index)[:MAX_DEPTH] for index in range(LAST_INDEX + 1)]
            pending += reversed([(inner[min(at, LAST_INDEX)], e) for at, e in enumerate(part)])


def located_arguments(commands: Sequence[Command]) -> Iterator[tuple[Position, bytes]]:
    """Yield the arguments that can only be ids, and the ids at the end of keys like `job:ID`."""
    for words in commands:
        for at, word in enumerate(words[1:]):
            for text in dict.fromkeys((word, word.rpartition(b":")[2])):
                if not is_ambiguous(text):
                    yield (*_IN_TRACE, hash(words[0]), min(at, LAST_INDEX)), text


class Positions:
    """The positions at which scripts have shown the items of one queue.

    A position's score is the number of replies in which it had a due payload that it had not
    shown recently. A constant therefore scores at most once.
    """

    def __init__(self) -> None:
        self._scores: Counter[Position] = Counter()
        self._recent: defaultdict[Position, set[int]] = defaultdict(set)

    @property
    def best(self) -> Position | None:
        """The position that most probably has an item; None before the first delivery."""
        return min(self._scores, key=lambda each: (-self._scores[each], len(each)), default=None)

    def select(self, candidates: Sequence[Candidate]) -> list[bytes]:
        """Learn from one reply, and return its probable items, the most probable first."""
        scoring = set()
        for position, payload, is_due in candidates:
            if is_due and hash(payload) not in (recent := self._recent[position]):
                if len(recent) >= MAX_RECENT:
                    recent.clear()
                recent.add(hash(payload))
                scoring.add(position)
        self._scores.update(scoring)
        items = [each for each in candidates if each.is_due or self._is_repetition(each)]
        items.sort(key=lambda c: (-self._scores[c.position], len(c.position), not c.is_due))
        return [each.payload for each in items]

    def _is_repetition(self, candidate: Candidate) -> bool:
        position, best = candidate.position, self.best
        if not is_ambiguous(candidate.payload):
            return position in self._scores or (best is None and position[:1] != _IN_TRACE)
        return (
            best is not None
            and len(position) <= len(best)
            and 2 * self._scores[position] > min(self._scores[best], RELIABLE_SCORE)
        )
