"""Corrupts recorded histories by changing a reply, or the time of an operation.

A corruption changes the history of a correct server in one place. The result may still be legal;
`oracle.py` decides that.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.history import NEMESIS, History, Op
from harness.history.operations import Pair

MS = 1_000_000
LATE_MS = (1, 80)  # range by which an operation is moved in time
MOVED_MS = (5, 500)  # range by which a TTL is changed
RETIRED = 100_000  # added to a process number after an unknown outcome
Path = tuple[Any, ...]

WHOLE: Sequence[Path] = [()]
RESULT: Sequence[Path] = [(1,)]
AFTER: Sequence[Path] = [("balances", 0), ("balances", 1)]
# By workload and operation: the paths of the reply within a completion's value, which also repeats
# the request.
PLACES: dict[str, dict[str, Sequence[Path]]] = {
    "bank": {"read": [("0",), ("1",), ("2",), ("transfers",)],
             "transfer": AFTER, "transfer-script": AFTER},
    "counter": {"read": WHOLE, "add": RESULT},
    "keyspace": {**dict.fromkeys(("read", "size", "any"), WHOLE),
                 **dict.fromkeys(("contains", "remove"), RESULT)},
    "lock": {"read": WHOLE, "acquire": RESULT, "release": RESULT},
    "queue": {"read": WHOLE, "pop": WHOLE, "push": RESULT},
    "register": {"read": WHOLE, "cas": [(2,)], "cas-watch": [(2,)]},
    "replica-reads": {"read": WHOLE, "append": RESULT},
    "sessions": {"read": WHOLE, "append": RESULT},
    "set": {"read": WHOLE, "add": RESULT, "contains": RESULT},
    "stream": {"read": WHOLE, "pop": WHOLE, "ack": RESULT, "look": RESULT},
    "ttl": {"read": WHOLE, "left": WHOLE, "touch": WHOLE},
    "wait": {"read": WHOLE},
}  # fmt: skip
SORTED = {"set", "keyspace"}  # workloads whose reads are sorted sets
# Commands whose replies depend on chance, on the time, or on an order that the server may choose.
CHOSEN = {"HRANDFIELD", "SPOP", "SRANDMEMBER", "XADD", "ZRANDMEMBER"}
TIMED = {"EXPIRETIME": 1000, "PEXPIRETIME": 1, "PTTL": 1, "TTL": 1000}  # ms per unit of the reply
UNORDERED = ("GEO", "HGETALL", "HKEYS", "HVALS", "SDIFF", "SINTER", "SMEMBERS", "SUNION")


class Place(NamedTuple):
    """A reply, or a part of a reply, that can be corrupted.

    Attributes:
        path: The indexes and keys that lead to the field within the operation's value.
        kind: Equal for fields whose values can plausibly replace each other.
    """

    pair: Pair
    path: Path
    kind: Any

    @property
    def seen(self) -> Any:
        found = self.pair.done.value[1]
        for key in self.path:
            found = found[key]
        return found

    def with_answer(self, answer: Any) -> Op:
        """Return a copy of the completion in which this field is `reply`."""
        value = copy.deepcopy(self.pair.done.value)
        holder, last = value, 1
        for key in self.path:
            holder, last = holder[last], key
        holder[last] = answer
        return replace(self.pair.done, value=value)


def places(workload: str, pairs: Sequence[Pair]) -> Iterator[Place]:
    """Yield every field of a reply that can be corrupted."""
    for pair in pairs:
        if pair.type != "ok":
            continue
        key, f = pair.invoke.value[0], pair.invoke.f
        if workload == "commands":
            name = pair.invoke.value[1][0][0]
            if f != "watched" and name not in CHOSEN and name not in TIMED:
                yield Place(pair, (1,), name)
        elif f == "kept":
            for i in range(len(pair.done.value[1])):
                yield Place(pair, (i, 1), (key, f, i))
        elif workload in ("rw-register", "list-append"):
            for i, (what, k, _) in enumerate(pair.done.value[1]):
                if what == "r":
                    yield Place(pair, (i, 2), (key, k))
        elif f != "push" or isinstance(pair.done.value[1], list):  # a push may return no length
            for path in PLACES[workload].get(f, ()):
                yield Place(pair, path, (key, f, path))


# --- reply corruptions: (rng, the reply, earlier replies of its kind) -> the corrupted reply

Others = Sequence[Any]


def swapped(rng: random.Random, seen: Any, others: Others) -> Any:
    """Replace the reply, or one of its elements, with another plausible value."""
    if isinstance(seen, list):
        pool = [v for other in others if isinstance(other, list) for v in other] or [-7]
        return _with(seen, rng.randrange(len(seen)), rng.choice(pool)) if seen else pool[:1]
    if isinstance(seen, bool):
        return not seen
    near = [seen + by for by in (-1, 1) if seen + by > 0] if isinstance(seen, int) else []
    return rng.choice([*others, *near] or [seen])


def dropped(rng: random.Random, seen: Any, others: Others) -> Any:
    """Remove an element from a list, or replace a scalar with None if that is plausible."""
    if isinstance(seen, list):
        i = rng.randrange(len(seen) or 1)
        return [*seen[:i], *seen[i + 1 :]]
    return None if None in others else seen


def doubled(rng: random.Random, seen: Any, others: Others) -> Any:
    """Duplicate an element of a list, or replace a scalar with the previous reply."""
    if not isinstance(seen, list):
        return others[-1] if others else seen
    if not seen:
        return seen
    i, j = rng.randrange(len(seen)), rng.randrange(len(seen) + 1)
    return [*seen[:j], seen[i], *seen[j:]]


def turned(rng: random.Random, seen: Any, others: Others) -> Any:
    """Swap two elements of a list."""
    if len(seen) < 2:
        return seen
    i, j = rng.sample(range(len(seen)), 2)
    return _with(_with(seen, i, seen[j]), j, seen[i])


def _with(seen: list, i: int, value: Any) -> list:
    return [*seen[:i], value, *seen[i + 1 :]]


ANSWERS: dict[str, Callable[[random.Random, Any, Others], Any]] = {
    "a value swapped": swapped,
    "an element dropped": dropped,
    "an element doubled": doubled,
    "an order turned": turned,
}


def lie_in_an_answer(
    kind: str, workload: str, rng: random.Random, pairs: Sequence[Pair]
) -> dict[int, Op] | None:
    """Return the corrupted completions by index, or None if the corruption changes nothing."""
    found = list(places(workload, pairs))
    i = rng.randrange(len(found))
    place = found[i]
    if kind == "an order turned" and not isinstance(place.seen, list):
        return _exchanged(place, next((p for p in found[i + 1 :] if p.kind == place.kind), place))
    others = [p.seen for p in found[:i] if p.kind == place.kind]
    if kind == "an order turned" and str(place.kind).startswith(UNORDERED):
        return None
    answer = ANSWERS[kind](rng, place.seen, others)
    if workload in SORTED and isinstance(answer, list):
        answer.sort()
    return None if answer == place.seen else {place.pair.done.index: place.with_answer(answer)}


def _exchanged(one: Place, other: Place) -> dict[int, Op] | None:
    """Return completions in which two operations got each other's reply; None if no change."""
    if one.seen == other.seen or one.pair is other.pair:
        return None
    return {one.pair.done.index: one.with_answer(other.seen),
            other.pair.done.index: other.with_answer(one.seen)}  # fmt: skip


# --- corrupted times, and lost replies


def _deadline_moved(rng: random.Random, pairs: Sequence[Pair]) -> dict[int, Op] | None:
    """Change the TTL that a client set or read, in the `ttl` workload."""
    f = rng.choice(("set", "left"))
    timed = [p for p in pairs if p.type == "ok" and p.invoke.f == f and p.value[1]]
    pair, by = rng.choice(timed), rng.choice((-1, 1)) * rng.randint(*MOVED_MS)
    key, ms = pair.done.value
    if ms + by <= 0:
        return None
    changed = {pair.done.index: replace(pair.done, value=[key, ms + by])}
    if pair.invoke.f == "set":
        changed[pair.invoke.index] = replace(pair.invoke, value=[key, ms + by])
    return changed


def _time_moved(rng: random.Random, pairs: Sequence[Pair]) -> dict[int, Op] | None:
    """Add some seconds to a TTL or expiry time that the `commands` workload read."""
    timed = [p for p in pairs if p.type == "ok" and p.invoke.value[1][0][0] in TIMED
             and isinstance(p.value[1][1], int) and p.value[1][1] > 0]  # fmt: skip
    if not timed:
        return None
    pair = rng.choice(timed)
    by = rng.randint(2, 20) * 1000 // TIMED[pair.invoke.value[1][0][0]]
    place = Place(pair, (1,), None)
    return {pair.done.index: place.with_answer(place.seen + by)}


def _moment_moved(rng: random.Random, pairs: Sequence[Pair], until: int) -> dict[int, Op] | None:
    """Move an operation that completed before index `until` to an earlier or later time.

    The operation gets a process of its own, so that no process has two operations in flight.
    """
    pair = rng.choice([p for p in pairs if p.done is not None and p.done.index < until])
    by = rng.choice((-1, 1)) * rng.randint(*LATE_MS) * MS
    if pair.invoke.time + by < 0:
        return None
    return {op.index: replace(op, time=op.time + by, process=RETIRED - 1)
            for op in (pair.invoke, pair.done)}  # fmt: skip


def without_answers(history: History, rng: random.Random, count: int) -> History:
    """Return a copy of the history in which `count` successful operations end with `info`."""
    ends = [op for op in history if op.type == "ok" and op.process != NEMESIS]
    lost = {op.index for op in rng.sample(ends, count)}
    changed, asked = [], {}
    retired: dict[Any, int] = {}
    for op in history:
        process = op.process
        if process != NEMESIS:
            op = replace(op, process=process + retired.get(process, 0) * RETIRED)
        if op.type == "invoke":
            asked[process] = op
        if op.index in lost:
            op = replace(asked[process], type="info", time=op.time, index=op.index)
            retired[process] = retired.get(process, 0) + 1
        changed.append(op)
    return History(changed)


KINDS = (*ANSWERS, "a moment moved", "an answer dropped")
OF_WORKLOADS = {
    "ttl": (*KINDS, "a deadline moved"),
    "commands": (*ANSWERS, "a deadline moved", "an answer dropped"),
}


def told(
    kind: str, workload: str, history: History, rng: random.Random, final: int
) -> History | None:
    """Return the history with one corruption, or None if the random choice changes nothing.

    Args:
        final: The index at which the final reads begin.
    """
    if kind == "an answer dropped":
        return without_answers(history, rng, 1)
    pairs = history.pairs()
    if kind == "a deadline moved":
        changed = (_time_moved if workload == "commands" else _deadline_moved)(rng, pairs)
    elif kind == "a moment moved":
        changed = _moment_moved(rng, pairs, final)
    else:
        changed = lie_in_an_answer(kind, workload, rng, pairs)
    return None if changed is None else _renumbered([changed.get(op.index, op) for op in history])


def _renumbered(ops: list[Op]) -> History:
    """Return the operations sorted by time, with their positions as indexes."""
    ops = sorted(ops, key=lambda op: op.time)
    return History(replace(op, index=i) for i, op in enumerate(ops))
