"""Searches delivered replies for the items and messages that did not arrive in the usual way.

An application can recover a payload through another queue, a log or a sweep of its keys. A reply
that contains the payload does not prove a recovery, but the loss is then no longer certain.
"""

import re
from collections import defaultdict, deque
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import msgspec

from harness.plugins.applications.recording.activity.queue_commands import Step, members, strings

MAX_PAYLOAD_BYTES: Final = 512  # identifiers are taken from this prefix
SAMPLE_SIZE: Final = 32
MIN_DISTINCT: Final = 0.9  # the share of an identifier's values; retries repeat a few
_WORD: Final = re.compile(rb"[\w.-]+")
_AMBIGUOUS: Final = re.compile(rb".{0,3}|[\d.-]{0,15}")  # may equal a counter, a score or a flag

Field = tuple[bytes, bytes]  # a label, and the word that follows it
Mark = int | bytes | Field  # the hash of a whole payload, or an identifier


def is_ambiguous(payload: bytes) -> bool:
    """Return whether a payload is so short or numeric that other data may equal it."""
    return _AMBIGUOUS.fullmatch(payload) is not None


def _fields(payload: bytes) -> Iterator[Field]:
    return pairwise([b"", *_WORD.findall(payload, 0, MAX_PAYLOAD_BYTES)])


class Sample:
    """The first payloads of a queue or channel, which show what distinguishes its payloads.

    Attributes:
        received: The latest payloads that reached a client.
    """

    def __init__(self) -> None:
        self.payloads: list[bytes] = []
        self.received: deque[bytes] = deque(maxlen=SAMPLE_SIZE)
        self._labels: set[bytes] | None = None

    def add(self, payload: bytes) -> None:
        if len(self.payloads) < SAMPLE_SIZE:
            self.payloads.append(payload[:MAX_PAYLOAD_BYTES])
            self._labels = None

    def identifiers(self, payload: bytes) -> Iterator[Mark]:
        """Yield the fields of a payload that have another value in each payload of the sample."""
        if self._labels is None:
            values = defaultdict(list)
            for label, word in (field for each in self.payloads for field in set(_fields(each))):
                values[label].append(word)
            self._labels = {
                label
                for label, words in values.items()
                if len(set(words)) >= MIN_DISTINCT * max(2, len(words), len(self.payloads) / 2)
            }
        for label, word in _fields(payload):
            if label in self._labels and not is_ambiguous(word):
                yield word
            elif label in self._labels and label:
                yield label, word


class Search(msgspec.Struct, eq=False):
    """The search for one payload.

    Attributes:
        key: The item's queue, whose account already counts equal payloads; None for a message.
        is_ambiguous: The payload is short or common, so it counts only as a collection's member.
    """

    digest: int
    key: bytes | None
    marks: set[Mark]
    is_ambiguous: bool
    is_found: bool = False


class Sightings:
    """The open searches. Replies need to be examined only while `wanted` has entries."""

    def __init__(self) -> None:
        self.wanted: dict[Mark, set[Search]] = {}

    def start(self, digest: int, payload: bytes, sample: Sample, key: bytes | None) -> Search:
        is_common = is_ambiguous(payload) or sample.payloads.count(payload) > 1
        search = Search(digest, key, {digest, *sample.identifiers(payload)}, is_common)
        # A producer that retries may have sent an earlier copy in another envelope.
        earlier = (each for each in sample.received if each != payload)
        if any(not search.marks.isdisjoint(sample.identifiers(each)) for each in earlier):
            search.marks, search.is_found = set(), True
        for mark in search.marks:
            self.wanted.setdefault(mark, set()).add(search)
        return search

    def stop(self, *searches: Search) -> None:
        for search in searches:
            while search.marks:
                self.wanted[mark := search.marks.pop()].remove(search)
                if not self.wanted[mark]:
                    del self.wanted[mark]

    def delivered(self, step: Step) -> None:
        """Examine a reply that has reached its client."""
        key, elements = members(step)
        for text in strings(step.reply):
            digest, words = hash(text), _WORD.findall(text)
            marks = self.wanted.keys() & {digest, *words, *pairwise(words)}
            for search in {each for mark in marks for each in self.wanted[mark]}:
                is_coincidence = search.is_ambiguous and text not in elements
                if search.digest != digest or not (is_coincidence or search.key == key):
                    search.is_found = True
                    self.stop(search)
