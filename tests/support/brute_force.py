"""A brute-force linearizability checker, used as a test oracle, and random histories for it."""

import random
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from harness.checkers.linearizability.checker import OPEN, Entry
from harness.models.base import INCONSISTENT, Model


def is_linearizable_by_brute_force(entries: list[Entry], model: Model) -> bool:
    """Try every order that respects real time; indeterminate operations may be left out."""
    seen = set()

    def extend(done: frozenset[int], state: Any) -> bool:
        left = [i for i in range(len(entries)) if i not in done]
        if all(entries[i].ret == OPEN for i in left):
            return True
        if (done, state) in seen:
            return False
        seen.add((done, state))
        # An operation cannot come next if another remaining operation completed before it began.
        earliest_return = min(entries[i].ret for i in left)
        for i in left:
            e = entries[i]
            if e.call > earliest_return:
                continue
            after = model.step(state, e.f, e.value, e.known)
            if after is not INCONSISTENT and extend(done | {i}, after):
                return True
        return False

    return extend(frozenset(), model.init())


READ_OPERATIONS = (
    "read",
    "get",
    "dequeue",
    "pop",
    "remove-min",
    "contains",
    "size",
    "any",
    "score",
)
# For these operations, the result is the last item of the value tuple.
OPERATIONS_WITH_RESULT = ("add", "remove", "contains", "set", "delete", "score")
# A `RequestGenerator` returns a random (f, value). A `ResultFunction` maps (f, value, state before,
# state after) to the operation's result.
RequestGenerator = Callable[[random.Random, int], tuple[str, Any]]
ResultFunction = Callable[[str, Any, Any, Any], Any]


def random_history(
    model: Model,
    generate_request: RequestGenerator,
    compute_result: ResultFunction,
    rng: random.Random,
    operations: int = 7,
) -> list[Entry]:
    """Return a random concurrent history that may or may not be linearizable.

    The operations take effect in a random order, and some outcomes become unknown. In most
    histories one result is then replaced by another, so that both verdicts occur. Timestamps may
    tie.
    """
    span, longest = rng.choice([(4, 2), (12, 4), (40, 6), (40, 20)])
    starts = sorted(rng.randrange(span) for _ in range(operations))
    spans = [(start, start + rng.randrange(longest)) for start in starts]
    requests = [generate_request(rng, i) for i in range(operations)]
    effects = sorted(range(operations), key=lambda i: (rng.uniform(*spans[i]), i))
    state, entries = model.init(), []
    for i in effects:
        f, value = requests[i]
        unknown = f != "read" and rng.random() < 0.25
        if unknown and rng.random() < 0.5:
            entries.append(Entry(f, value, False, spans[i][0], OPEN))
            continue
        before = state
        state = model.step(state, f, value, False)
        if state is INCONSISTENT:
            state = before
            if f in ("acquire", "release") and rng.random() < 0.8:
                continue  # the lock operation failed, so the history omits it
            if unknown:
                entries.append(Entry(f, value, False, spans[i][0], OPEN))
                continue
        result = compute_result(f, value, before, state)
        if unknown:
            entries.append(Entry(f, value, False, spans[i][0], OPEN))
        else:
            entries.append(Entry(f, result, True, spans[i][0], spans[i][1]))
    reads = [k for k, e in enumerate(entries) if e.f in READ_OPERATIONS and e.known]
    a = rng.choice(reads) if reads else 0
    same_function = [k for k in reads if k != a and entries[k].f == entries[a].f]
    if same_function and rng.random() < 0.8:
        b = rng.choice(same_function)
        first, second = entries[a], entries[b]
        entries[a] = replace(first, value=second.value)
        # Usually swap the two results instead of copying one, because a history that removes an
        # element twice is too easy to refute.
        if first.f != "read" and rng.random() < 0.7:
            entries[b] = replace(second, value=first.value)
    with_result = [
        k
        for k, e in enumerate(entries)
        if e.f in OPERATIONS_WITH_RESULT and e.known and isinstance(e.value, tuple)
    ]
    a = rng.choice(with_result) if with_result else 0
    same_function = [k for k in with_result if entries[k].f == entries[a].f]
    if same_function and rng.random() < 0.4:
        other = entries[rng.choice(same_function)]
        entries[a] = replace(entries[a], value=(*entries[a].value[:-1], other.value[-1]))
    rng.shuffle(entries)
    return entries
