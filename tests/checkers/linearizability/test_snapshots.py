"""Linearizability of a set with many concurrent clients is decided without a search.

A server's keyspace is such a set.
"""

import random
from collections.abc import Callable
from heapq import heapify, heappop, heappush

import pytest
from msgspec.structs import replace

from harness.checkers.linearizability import deciders, set_segments, set_snapshots
from harness.checkers.linearizability.checker import OPEN, Budget, Entry, decide_by_key
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.checkers.linearizability.shrink import shrink_to_core
from harness.models.set import Set
from tests.support.brute_force import is_linearizable_by_brute_force
from tests.support.exploration import amount


def random_set_entries(rng: random.Random, clients: int, operations: int) -> list[Entry]:
    """Return the operations of continuously busy clients on a correct set.

    The operations are those of the `keyspace` workload.
    """
    members: set[int] = set()
    entries: list[Entry] = []
    acknowledged: list[int] = []  # elements whose addition was acknowledged
    added, steps = 0, [(rng.random(), client, "ask", ("", 0.0, None)) for client in range(clients)]
    heapify(steps)
    while steps:
        now, client, phase, (f, call, value) = heappop(steps)
        if phase == "ask":
            f, value = (
                rng.choice(("add", "remove", *2 * ("contains",), "size", "any", "read")),
                None,
            )
            if f == "add" or (f == "remove" and len(acknowledged) < 10):
                f, value, added = "add", added, added + 1
            elif f == "remove":
                value = acknowledged.pop(rng.randrange(len(acknowledged)))
            elif f == "contains":
                value = max(0, added - 1 - rng.randrange(40))
            heappush(steps, (now + rng.uniform(1, 3), client, "take effect", (f, now, value)))
        elif phase == "take effect":
            if f == "add":
                members.add(value)
            elif f == "remove":
                members.remove(value)
                value = value, True
            elif f == "contains":
                value = value, value in members
            else:
                value = {
                    "size": len(members),
                    "any": min(members, default=None),
                    "read": tuple(sorted(members)),
                }[f]
            heappush(steps, (now + rng.uniform(1, 3), client, "answer", (f, call, value)))
        else:
            if f == "add":
                acknowledged.append(value)
            entries.append(Entry(f, value, True, round(call * 1e6), round(now * 1e6)))
            if len(entries) + clients <= operations:
                heappush(steps, (now + rng.random() / 10, client, "ask", ("", 0.0, None)))
    return sorted(entries, key=lambda e: e.call)


def decide_set(entries: list[Entry]) -> KeyOutcome:
    return decide_by_key({0: entries}, Set(), Budget())[0]


@pytest.mark.slow
@pytest.mark.parametrize("clients", [5, 10, 15, 30, 100, 500])
def test_busy_clients_need_no_search(clients: int) -> None:
    for seed in range(amount(1)):
        found = set_snapshots.decide(
            random_set_entries(random.Random(1_000 * clients + seed), clients, 2_000)
        )
        assert found is not None
        assert found.valid is True


def first_index_after(
    entries: list[Entry], matches: Callable[[Entry], bool], since: int = 1_000
) -> int:
    return next(i for i, e in enumerate(entries) if i > since and matches(e))


def test_a_missing_element_is_found_without_a_search_and_has_a_small_witness() -> None:
    entries = random_set_entries(random.Random(2), 50, 1_500)
    i = first_index_after(entries, lambda e: e.f == "read")
    stayed = {e.value for e in entries if e.f == "add" and e.ret < entries[i].call}
    stayed -= {e.value[0] for e in entries if e.f == "remove" and e.call < entries[i].ret}
    left = tuple(v for v in entries[i].value if v != max(stayed))
    entries[i] = replace(entries[i], value=left)
    found = decide_set(entries)
    assert (found.valid, found.configurations) == (False, 0)
    core = shrink_to_core(entries, Set(), found)
    assert core.minimal
    assert {"add", "read"} <= {e.f for e in core.entries}
    assert len(core.entries) <= 3


@pytest.mark.slow
def test_snapshots_that_contradict_each_other_are_found_among_many_clients() -> None:
    """The history of each element alone is linearizable, but no common order exists."""
    shown = 0
    for seed in range(6):
        rng = random.Random(seed)
        entries = random_set_entries(rng, 100, 1_000)
        i = first_index_after(entries, lambda e: e.f == "read", since=300)
        entries[i] = replace(entries[i], value=entries[i].value[:-1])
        found = set_snapshots.decide(entries)
        assert found is not None
        if found.how != "snapshots" or found.valid is True:
            continue
        core = shrink_to_core(entries, Set(), found)
        assert core.minimal
        assert len(core.entries) <= 12
        shown += 1
    assert shown >= 1


@pytest.mark.parametrize("by", [-20, 20])
def test_a_size_that_the_set_never_had_is_found_without_a_search(by: int) -> None:
    entries = random_set_entries(random.Random(3), 30, 1_000)
    i = first_index_after(entries, lambda e: e.f == "size" and e.value > 20, since=300)
    entries[i] = replace(entries[i], value=entries[i].value + by)
    found = decide_set(entries)
    assert (found.valid, found.how, found.configurations) == (False, "size", 0)
    core = shrink_to_core(entries, Set(), found).entries
    assert [e.f for e in core if e.f not in ("add", "remove")] == ["size"]
    assert decide_set(core).valid is False


def test_the_search_gives_up_sooner_with_more_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    """With more clients, each configuration costs more, and a longer search rarely helps."""
    entries = random_set_entries(random.Random(4), 100, 1_000)
    first = next(e for e in entries if e.f == "add")
    # The specialized set algorithm cannot decide a repeated add, so the general search is used.
    entries.insert(entries.index(first) + 1, first)
    shorter = [d._replace(work=200_000) if d.of is Set else d for d in deciders.DECIDERS]
    monkeypatch.setattr(deciders, "DECIDERS", shorter)
    found = decide_set(entries)
    assert (found.valid, found.how) == (None, "configurations")
    assert found.configurations <= 200_000 / 90


def test_a_segment_is_linearized_if_possible() -> None:
    rng = random.Random(9)
    seen = []
    for _ in range(400):
        entries = random_set_entries(rng, rng.randint(2, 5), rng.randint(2, 9))
        sizes = [i for i, e in enumerate(entries) if e.f in ("size", "read")]
        if sizes and rng.random() < 0.7:
            i = rng.choice(sizes)
            value = entries[i].value
            value = value + rng.choice((-1, 1)) if entries[i].f == "size" else value[1:]
            entries[i] = replace(entries[i], value=value)
        order = set_segments.linearize_segment(entries, frozenset())
        assert (order is not None) is is_linearizable_by_brute_force(entries, Set()), entries
        assert order is None or set_snapshots.is_linearization(order, entries)
        seen.append(order is not None)
    assert 50 < sum(seen) < 350


@pytest.mark.slow
def test_small_sets_agree_with_brute_force() -> None:
    rng = random.Random(5)
    seen = set()
    for _ in range(1_500):
        entries = random_set_entries(rng, rng.randint(1, 4), rng.randint(1, 8))
        i = rng.randrange(len(entries))
        e = entries[i]
        if e.f == "read" and rng.random() < 0.8:
            entries[i] = replace(e, value=e.value[1:] or (0,))
        elif e.f == "size" and rng.random() < 0.8:
            entries[i] = replace(e, value=e.value + rng.choice((-1, 1)))
        elif e.f in ("add", "remove") and rng.random() < 0.5:
            value = e.value[0] if e.f == "remove" else e.value
            entries[i] = replace(e, value=value, known=False, ret=OPEN)
        found = decide_set(entries)
        assert found.valid is is_linearizable_by_brute_force(entries, Set()), entries
        seen.add((found.valid, found.how))
    assert {(True, "snapshots"), (False, "element"), (False, "size")} <= seen


def test_a_removal_without_a_result_may_have_come_first() -> None:
    entries = [
        Entry("remove", 0, True, 0, 1),
        Entry("add", 0, True, 2, 3),
        Entry("read", (0,), True, 4, 5),
    ]
    assert decide_set(entries).valid is True
