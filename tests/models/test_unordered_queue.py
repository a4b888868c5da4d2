"""Compares the unordered queue model with a brute-force search."""

import random
import time

import pytest

from harness.checkers.linearizability.checker import OPEN, Budget, Entry, decide_by_key
from harness.models.unordered_queue import UnorderedQueue


def is_linearizable_by_brute_force(entries: list[Entry]) -> bool:
    """Try every order, and every element that an operation of unknown outcome may have removed."""
    seen = set()

    def extend(done: frozenset[int], content: tuple[int, ...]) -> bool:
        remaining = [i for i in range(len(entries)) if i not in done]
        if all(entries[i].ret == OPEN for i in remaining):
            return True
        if (done, content) in seen:
            return False
        seen.add((done, content))
        deadline = min(entries[i].ret for i in remaining)
        return any(
            extend(done | {i}, after)
            for i in remaining
            if entries[i].call <= deadline
            for after in next_states(entries[i], content)
        )

    return extend(frozenset(), ())


def next_states(e: Entry, content: tuple[int, ...]) -> list[tuple[int, ...]]:
    """Return every queue content that the operation can produce from the given content."""
    if e.f == "enqueue":
        return [tuple(sorted((*content, e.value)))]
    if e.known and e.value is None:
        return [] if content else [()]
    return [
        (*content[:i], *content[i + 1 :])
        for i, value in enumerate(content)
        if not e.known or value == e.value
    ]


def random_entries(rng: random.Random) -> list[Entry]:
    """Generate operations, many of which find the queue empty."""
    entries, values = [], rng.choice([3, 100])
    for i in range(rng.randint(3, 8)):
        call = rng.randrange(12)
        ret = OPEN if rng.random() < 0.25 else call + rng.randrange(6)
        if rng.random() < 0.45:
            entries.append(Entry("enqueue", i % values, ret != OPEN, call, ret))
            continue
        value = None if ret == OPEN or rng.random() < 0.5 else rng.randrange(min(i + 1, values))
        entries.append(Entry("dequeue", value, ret != OPEN, call, ret))
    return entries


@pytest.mark.slow
def test_verdicts_match_brute_force_search() -> None:
    rng = random.Random(5)
    verdicts = {True: 0, False: 0}
    for _ in range(4000):
        entries = random_entries(rng)
        expected = is_linearizable_by_brute_force(entries)
        outcome = decide_by_key({"k": entries}, UnorderedQueue(), Budget())["k"]
        assert outcome.valid is expected, entries
        verdicts[expected] += 1
    assert min(verdicts.values()) > 500, verdicts


@pytest.mark.slow
def test_a_long_history_is_decided_without_search() -> None:
    """With 50 concurrent clients and empty dequeues, a search would have too many orders to try."""
    entries, at = [], 0
    for first in range(0, 20_000, 50):
        for i in range(first, first + 50):
            entries.append(Entry("enqueue", i, True, at + i % 50, at + 100))
            entries.append(Entry("dequeue", i, True, at + i % 50, at + 100))
        entries.append(Entry("dequeue", None, True, at + 1, at + 100))
        at += 101
    began = time.process_time()
    outcome = decide_by_key({"k": entries}, UnorderedQueue(), Budget())["k"]
    assert (outcome.valid, outcome.configurations) == (True, 0)
    assert time.process_time() - began < 5
    entries.append(Entry("enqueue", -1, True, at, at + 1))
    entries.append(Entry("dequeue", None, True, at + 2, at + 3))
    assert decide_by_key({"k": entries}, UnorderedQueue(), Budget())["k"].valid is False
