"""Queues that many clients use at once are decided without a search."""

import random
from collections import deque

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability import deciders, queues
from harness.checkers.linearizability.checker import OPEN, Budget, Entry, decide_by_key
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.models.list_queue import ListQueue
from tests.support.brute_force import is_linearizable_by_brute_force


def random_queue_entries(
    rng: random.Random, clients: int, pushes: int, *, lengths: bool = True, unknown: float = 0.0
) -> list[Entry]:
    """Return the operations of continuously busy clients on a correct queue, and a final read.

    Args:
        lengths: Whether a push returns the new length of the queue.
        unknown: The probability that the outcome of an operation is unknown.
    """
    queue: deque[int] = deque()
    entries: list[Entry] = []
    busy: dict[int, int] = {}  # the invocation time of each client's pending operation
    now = pushed = 0
    while pushed < pushes or busy:
        now += 1
        client = rng.randrange(clients)
        if client not in busy:
            if pushed < pushes:
                busy[client] = now
            continue
        f, value = "pop", None
        if rng.random() < 0.5 and pushed < pushes:
            queue.append(pushed)
            f, value = "push", (pushed, len(queue)) if lengths else pushed
            pushed += 1
        elif queue:
            value = queue.popleft()
        call, now = busy.pop(client), now + 1
        if rng.random() < unknown:
            argument = None if f == "pop" else value[0] if lengths else value
            entries.append(Entry(f, argument, False, call, OPEN))
        else:  # the reply may be delayed
            entries.append(Entry(f, value, True, call, now + rng.randrange(3 * clients)))
    end = max((e.ret for e in entries if e.ret != OPEN), default=0) + now
    entries.append(Entry("read", tuple(queue), True, end, end + 1))
    return sorted(entries, key=lambda e: e.call)


def decide_queue(entries: list[Entry]) -> KeyOutcome:
    return decide_by_key({0: entries}, ListQueue(), Budget())[0]


@pytest.mark.parametrize("clients", [50, 500])
@pytest.mark.parametrize("lengths", [True, False])
def test_many_clients_need_no_search(clients: int, lengths: bool) -> None:
    entries = random_queue_entries(random.Random(clients), clients, 50, lengths=lengths)
    found = decide_queue(entries)
    assert (found.valid, found.configurations) == (True, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_queue_needs_no_search_even_if_the_first_guessed_order_fails(seed: int) -> None:
    """For some of these 30 queues, the first order that the algorithm tries is wrong."""
    rng = random.Random(seed)
    keys = [random_queue_entries(rng, 100, 50) for _ in range(30)]
    first = [queues.decide([entries])[0] for entries in keys]
    assert all(outcome is not None and outcome.valid is True for outcome in first)


def test_a_queue_without_a_final_read_needs_no_search() -> None:
    rng = random.Random(1)
    for _ in range(10):
        found = decide_queue(random_queue_entries(rng, 100, 50)[:-1])
        assert (found.valid, found.how) == (True, "construction")


def test_a_push_without_a_length_may_follow_a_pop_that_emptied_the_queue() -> None:
    steps = [("push", (1, 1)), ("pop", 1), ("pop", None), ("push", 2), ("push", (3, 2))]
    found = decide_queue([Entry(f, v, True, 2 * i, 2 * i + 1) for i, (f, v) in enumerate(steps)])
    assert (found.valid, found.how) == (True, "construction")


def test_keys_that_need_a_search_share_a_small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every key is searched, and reports that it reached the limit on explored configurations."""
    monkeypatch.setattr(queues, "decide", lambda keys: [None] * len(keys))
    shorter = [d._replace(work=50_000) if d.of is ListQueue else d for d in deciders.DECIDERS]
    monkeypatch.setattr(deciders, "DECIDERS", shorter)
    rng = random.Random(2)
    keys = {k: random_queue_entries(rng, 200, 50) for k in range(5)}
    found = decide_by_key(keys, ListQueue(), Budget()).values()
    assert {(o.valid, o.how) for o in found} == {(None, "configurations")}
    assert all(o.configurations > 0 for o in found)


def test_an_element_that_was_delivered_twice_is_found_without_a_search() -> None:
    entries = random_queue_entries(random.Random(1), 100, 200, lengths=False)
    popped = next(e for e in entries if e.f == "pop" and e.value is not None)
    again = replace(popped, call=entries[-1].call - 2, ret=entries[-1].call - 1)
    found = decide_queue([*entries[:-1], again, entries[-1]])
    assert (found.valid, found.configurations) == (False, 0)


def corrupted_value(e: Entry, rng: random.Random) -> object:
    """Return a randomly altered result for the entry."""
    if e.f == "push":
        return e.value[0], e.value[1] + rng.choice((-1, 1))
    return rng.choice((None, 0, 1, 2)) if e.f == "pop" else e.value[1:] or (0,)


@pytest.mark.slow
def test_small_queues_agree_with_brute_force() -> None:
    rng = random.Random(7)
    seen = set()
    for _ in range(400):
        entries = random_queue_entries(rng, rng.randint(1, 4), rng.randint(1, 4), unknown=0.15)
        changed = rng.randrange(len(entries))
        e = entries[changed]
        if rng.random() < 0.6 and e.known:
            entries[changed] = replace(e, value=corrupted_value(e, rng))
        found = decide_queue(entries)
        assert found.valid is is_linearizable_by_brute_force(entries, ListQueue()), entries
        seen.add((found.valid, found.how))
    assert {(True, "construction"), (False, "fifo")} <= seen


@pytest.mark.parametrize("length", [-5, 0, 2.5, 10**12, 2**70])
def test_an_impossible_length_is_a_violation(length: float) -> None:
    entries = random_queue_entries(random.Random(5), 2, 10)
    first = next(i for i, e in enumerate(entries) if e.f == "push" and e.known)
    entries[first] = replace(entries[first], value=(entries[first].value[0], length))
    budget = Budget(configurations=500_000, bytes=1 << 26)
    assert decide_by_key({0: entries}, ListQueue(), budget)[0].valid is False


@pytest.mark.slow
def test_a_wrong_length_is_found_in_little_memory() -> None:
    """Many orders of concurrent pushes lead to the same queue, and need not be tried one by one."""
    entries = random_queue_entries(random.Random(5), 5, 60)
    last = max(i for i, e in enumerate(entries) if e.f == "push")
    e = entries[last]
    entries[last] = replace(e, value=(e.value[0], e.value[1] + 1))
    budget = Budget(configurations=500_000, bytes=1 << 26)
    assert decide_by_key({0: entries}, ListQueue(), budget)[0].valid is False


def test_the_conditions_for_a_fifo_queue_prove_a_plain_queue_valid() -> None:
    entries = [Entry("push", 1, True, 0, 1), Entry("pop", 1, True, 2, 3)]
    outcome = decide_queue(entries)
    assert (outcome.valid, outcome.how) == (True, "fifo")
