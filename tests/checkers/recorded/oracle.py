"""An oracle that decides whether a correct server could have produced a recorded history.

The oracle uses none of the harness's models or checkers. For each key, it searches for an order of
the operations that respects real time and in which a tiny model server returns every recorded reply
(the algorithm of Wing and Gong). TTLs and replica reads, which such a search cannot check, have
their own definitions here.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from harness.history.operations import Pair
from tests.checkers.recorded import servers
from tests.checkers.recorded.servers import Server

Moment = tuple[float, float]  # time in ns, and position in the history to break ties
NEVER: Moment = (inf, inf)
MS = 1_000_000
CLOCK_NS = 10 * MS  # of one reading of the target's clock
ERROR_NS = 2 * CLOCK_NS
ROUNDED_NS = MS  # of a time that is reported in ms
LEASE_NS = 150 * MS
KEYS = 3  # per bank, or per group of registers or lists


@dataclass(frozen=True)
class Step:
    """An operation that the server executed between the moments `call` and `ret`.

    Attributes:
        known: Whether the operation certainly took effect, and its reply is known.
        after: The index of a step that must precede this step, or -1.
    """

    f: str
    asked: Any
    answer: Any
    call: Moment
    ret: Moment
    known: bool = True
    after: int = -1


def step_of(pair: Pair) -> Step:
    known = pair.type == "ok"
    asked = pair.invoke.how if pair.invoke.f == "pop" else pair.invoke.value[1]
    return Step(pair.invoke.f, asked, pair.value[1] if known else None,
                (pair.invoke.time, pair.invoke.index), returned(pair), known)  # fmt: skip


def returned(pair: Pair) -> Moment:
    return (pair.done.time, pair.done.index) if pair.done and pair.type == "ok" else NEVER


def any_state(last: Any) -> bool:
    return True


def in_some_order(
    steps: Sequence[Step], state: Any, serve: Server, accepts: Callable[[Any], bool] = any_state
) -> bool:
    """Whether the server returns every recorded reply in some order that respects real time.

    Steps with an unknown outcome may be omitted.

    Args:
        accepts: Whether a final state is acceptable.
    """
    steps = sorted_steps(steps)
    all_known = sum(1 << i for i, step in enumerate(steps) if step.ret != NEVER)
    tried, left = set(), [(0, state)]
    while left:
        place = left.pop()
        if place in tried:
            continue
        tried.add(place)
        done, state = place
        if done & all_known == all_known and accepts(state):
            return True
        found = []
        for i in reversed(_next(steps, done)):
            step = steps[i]
            answer, after = serve(state, step.f, step.asked, step.answer)
            if step.known and answer == step.answer and after == state:
                # A matching step that changes no state can safely go first, so no alternative is
                # tried.
                found = [(done | 1 << i, after)]
                break
            if not step.known or answer == step.answer:
                found.append((done | 1 << i, after))
        left += found
    return False


def sorted_steps(steps: Sequence[Step]) -> list[Step]:
    """Return the steps sorted by invocation, with `after` adjusted to the new indexes."""
    order = sorted(range(len(steps)), key=lambda i: steps[i].call)
    places = {-1: -1, **{i: place for place, i in enumerate(order)}}
    return [Step(**{**vars(steps[i]), "after": places[steps[i].after]}) for i in order]


def _next(steps: Sequence[Step], done: int) -> list[int]:
    """Return the steps that may run next: those invoked before any remaining step returned.

    Args:
        done: A bit mask of the steps that have run.
    """
    found, first = [], NEVER
    i = (~done & done + 1).bit_length() - 1  # the first remaining step
    while i < len(steps) and steps[i].call <= first:
        if not done >> i & 1:
            first = min(first, steps[i].ret)
            if steps[i].after < 0 or done >> steps[i].after & 1:
                found.append(i)
        i += 1
    return [i for i in found if steps[i].call <= first]


# --- workloads


def ordered(server: Server, state: Any) -> Callable[[Sequence[Pair]], bool]:
    def explains(pairs: Sequence[Pair]) -> bool:
        return in_some_order([step_of(p) for p in pairs], state, server)

    return explains


def in_and_out(server: Server) -> Callable[[Sequence[Pair]], bool]:
    """Return an oracle for a queue.

    If an element is popped before the pop of another element is invoked, it must have been pushed
    first. Other orders of the pushes are pruned, because there are too many to try.
    """

    def explains(pairs: Sequence[Pair]) -> bool:
        steps = [step_of(p) for p in pairs]
        leaves: dict[Any, tuple[Moment, Moment]] = {}
        for step in steps:
            if step.f == "read" and step.known:
                leaves |= {v: ((inf, i), (inf, i)) for i, v in enumerate(step.answer)}
        leaves |= {step.answer: (step.call, step.ret)
                   for step in steps if step.f == "pop" and step.answer is not None}  # fmt: skip

        def serve(state: Any, f: str, asked: Any, seen: Any) -> tuple[Any, Any]:
            if f == "push" and asked in leaves:
                until = leaves[asked][1]
                if any(until < leaves[v][0] for v in state[0] if v in leaves):
                    return "overtaken", state
            return server(state, f, asked, seen)

        return in_some_order(steps, ((), ()), serve)

    return explains


def leases(pairs: Sequence[Pair]) -> bool:
    """Check a lock whose holder loses it when the lease expires, unless it releases it first."""
    steps = [step_of(p) for p in pairs]
    for i, step in enumerate(list(steps)):
        if step.f == "acquire" and (not step.known or step.answer[1] is not None):
            begins, ends = step.call[0] + LEASE_NS, step.ret[0] + LEASE_NS
            steps.append(Step("release", step.asked[0], None, (begins - ERROR_NS, -1),
                              (ends + ERROR_NS, inf), known=False, after=i))  # fmt: skip
    return in_some_order(steps, (None, 0), servers.lock)


def times_to_live(pairs: Sequence[Pair]) -> bool:
    """Check a key that is set once, and expires when a clock reaches its expiry time.

    Each clock reading may be off by up to `MAX_CLOCK_ERROR_NS`.
    """
    reads = [step_of(p) for p in pairs if p.invoke.f != "set" and p.type == "ok"]
    sets = [step_of(p) for p in pairs if p.invoke.f == "set"]
    if not sets:
        return all(read.answer is None for read in reads)
    (asked,) = sets
    if any(read.f != "left" and read.answer not in (None, pairs[0].invoke.value[0])
           for read in reads):  # fmt: skip
        return False  # the value of a key is its own number
    ttl = asked.asked * MS
    ends = {moment[0] for read in reads for moment in (read.call, read.ret)}
    told = {end + read.answer * MS for read in reads if read.f == "left" and read.answer
            for end in (read.call[0], read.ret[0])}  # fmt: skip
    errors = {by + rounded for by in (-ERROR_NS, 0, ERROR_NS) for rounded in (0, ROUNDED_NS)}
    near = {end - ttl + by for end in ends | told for by in errors}
    for begins in sorted({asked.call[0], asked.ret[0], *ends, *near}):
        if asked.call[0] <= begins <= asked.ret[0]:
            last = {begins + ttl + ERROR_NS, *(end + by for end in told for by in errors)}
            near_end = [gone for gone in last | ends if abs(gone - begins - ttl) <= ERROR_NS]
            if any(_lives(reads, begins, gone, begins + ttl) for gone in near_end):
                return True
            if begins == inf:  # the set never took effect
                return all(read.answer is None for read in reads)
    return False


def _lives(reads: Sequence[Step], begins: float, gone: float, ends: float) -> bool:
    """Whether the reads are consistent with a key that existed from `begins` until `gone`.

    Args:
        ends: The key's expiry time if all clocks are exact.
    """
    earliest, latest = max(ends, gone) - CLOCK_NS, min(ends, gone) + CLOCK_NS
    for read in reads:
        first, last = max(read.call[0], begins), min(read.ret[0], gone)
        if read.answer is None:
            if read.call[0] > begins and read.ret[0] < gone:
                return False
        elif first > last:
            return False
        elif read.f == "left":
            earliest = max(earliest, first + read.answer * MS - CLOCK_NS)
            latest = min(latest, last + read.answer * MS + ROUNDED_NS + CLOCK_NS)
    return earliest <= latest


def lists_of_nodes(pairs: Sequence[Pair]) -> bool:
    """Check lists on a primary, of which each replica shows a growing prefix.

    An element that WAIT confirmed on every replica must be in every later read.
    """
    asked_for = [p for p in pairs if p.invoke.node is None or p.done.role == "primary"]
    at_nodes = [p for p in pairs if p.invoke.node is not None and p.type == "ok"]
    appended = {p.invoke.value[1]: p for p in pairs if p.invoke.f == "append"}
    kept = [p for p in appended.values() if p.done is not None and p.done.everywhere]

    def is_prefix(read: Pair, log: tuple) -> bool:
        seen = tuple(read.value[1])
        return seen == log[: len(seen)] and all(
            appended[v].invoke.index < read.done.index for v in seen
        )

    for read in at_nodes:
        earlier = [p for p in at_nodes if p.done.node == read.done.node
                   and p.done.index < read.invoke.index]  # fmt: skip
        if any(len(p.value[1]) > len(read.value[1]) for p in earlier):
            return False
        if any(p.done.index < read.invoke.index and p.invoke.value[1] not in read.value[1]
               for p in kept):  # fmt: skip
            return False
    return in_some_order(
        [step_of(p) for p in asked_for], (), servers.growing_list,
        lambda log: all(is_prefix(read, log) for read in at_nodes),
    )  # fmt: skip


def registers_of_nodes(pairs: Sequence[Pair]) -> bool:
    """Check registers on a primary with replicas.

    A replica may be stale, but must not return a value older than a write that WAIT confirmed on
    every replica.
    """
    writes = [p for p in pairs if p.invoke.f == "write" and p.type == "ok"]
    at_nodes = [p for p in pairs if p.invoke.node is not None and p.type == "ok"]
    for read in at_nodes:
        seen = next((p for p in writes if p.value[1] == read.value[1]), None)
        for kept in writes:
            if not kept.done.everywhere or kept.done.index > read.invoke.index:
                continue
            if read.value[1] is None or (seen and seen.done.index < kept.invoke.index):
                return False
    at_primary = [p for p in pairs if p.invoke.node is None]
    return in_some_order([step_of(p) for p in at_primary], None, servers.register)


ORACLES: dict[str, Callable[[Sequence[Pair]], bool]] = {
    "bank": ordered(servers.bank, ((10,) * KEYS, ())),
    "counter": ordered(servers.counter, 0),
    "keyspace": ordered(servers.keyspace, frozenset()),
    "list-append": ordered(servers.transactions, ((),) * KEYS),
    "lock": leases,
    "queue": in_and_out(servers.queue),
    "register": ordered(servers.register, None),
    "replica-reads": lists_of_nodes,
    "rw-register": ordered(servers.transactions, (None,) * KEYS),
    "sessions": lists_of_nodes,
    "set": ordered(servers.elements, frozenset()),
    "stream": in_and_out(servers.stream),
    "ttl": times_to_live,
    "wait": registers_of_nodes,
}


def explained(workload: str, pairs: Sequence[Pair], right: Sequence[Pair]) -> bool:
    """Whether a correct server could have returned these replies, for every key.

    Args:
        original: The uncorrupted history. In the `commands` workload, one client sends commands
            sequentially, so only the original replies are correct.
    """
    if workload == "commands":
        answers = {p.invoke.index: p.value for p in right}
        return all(p.value == answers[p.invoke.index] for p in pairs if p.type == "ok")
    by_key: dict[Any, list[Pair]] = {}
    for p in pairs:
        if p.type != "fail" and p.invoke.f not in ("waiting", "next"):
            by_key.setdefault(p.invoke.value[0], []).append(p)
    return all(ORACLES[workload](each) for each in by_key.values())
