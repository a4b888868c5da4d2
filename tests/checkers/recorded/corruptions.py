"""Corrupts recorded histories by changing a reply, or the time of an operation.

A corruption changes the history of a correct server in one place. The result may still be legal;
`oracle.py` decides that.
"""

import copy
import random
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.history import NEMESIS, History, Op
from harness.history.operations import Pair

MS = 1_000_000
OPERATION_SHIFT_MS = (1, 80)  # range by which an operation is moved in time
TTL_SHIFT_MS = (5, 500)  # range by which a TTL is changed
RETIRED_PROCESS_OFFSET = 100_000  # added to a process number after an unknown outcome
Path = tuple[Any, ...]

WHOLE_VALUE: Sequence[Path] = [()]
RESULT_FIELD: Sequence[Path] = [(1,)]
BALANCE_FIELDS: Sequence[Path] = [("balances", 0), ("balances", 1)]
# By workload and operation: the index paths that lead to the reply within a completion's value,
# which also repeats the request.
REPLY_PATHS: dict[str, dict[str, Sequence[Path]]] = {
    "bank": {
        "read": [("0",), ("1",), ("2",), ("transfers",)],
        "transfer": BALANCE_FIELDS,
        "transfer-script": BALANCE_FIELDS,
    },
    "counter": {"read": WHOLE_VALUE, "add": RESULT_FIELD},
    "keyspace": {
        **dict.fromkeys(("read", "size", "any"), WHOLE_VALUE),
        **dict.fromkeys(("contains", "remove"), RESULT_FIELD),
    },
    "lock": {"read": WHOLE_VALUE, "acquire": RESULT_FIELD, "release": RESULT_FIELD},
    "queue": {"read": WHOLE_VALUE, "pop": WHOLE_VALUE, "push": RESULT_FIELD},
    "register": {"read": WHOLE_VALUE, "cas": [(2,)], "cas-watch": [(2,)]},
    "replica-reads": {"read": WHOLE_VALUE, "append": RESULT_FIELD},
    "sessions": {"read": WHOLE_VALUE, "append": RESULT_FIELD},
    "set": {"read": WHOLE_VALUE, "add": RESULT_FIELD, "contains": RESULT_FIELD},
    "stream": {"read": WHOLE_VALUE, "pop": WHOLE_VALUE, "ack": RESULT_FIELD, "look": RESULT_FIELD},
    "ttl": {"read": WHOLE_VALUE, "left": WHOLE_VALUE, "touch": WHOLE_VALUE},
    "wait": {"read": WHOLE_VALUE},
}
SORTED_READ_WORKLOADS = {"set", "keyspace"}  # workloads whose reads are sorted sets
# Commands whose replies depend on chance, on the time, or on an order that the server may choose.
NONDETERMINISTIC_COMMANDS = {"HRANDFIELD", "SPOP", "SRANDMEMBER", "XADD", "ZRANDMEMBER"}
# Milliseconds per unit of the reply.
TTL_UNIT_MS = {"EXPIRETIME": 1000, "PEXPIRETIME": 1, "PTTL": 1, "TTL": 1000}
UNORDERED_REPLY_COMMANDS = (
    "GEO",
    "HGETALL",
    "HKEYS",
    "HVALS",
    "SDIFF",
    "SINTER",
    "SMEMBERS",
    "SUNION",
)


class ReplyField(NamedTuple):
    """A reply, or a part of a reply, that can be corrupted.

    Attributes:
        path: The indexes and keys that lead to the field within the operation's value.
        kind: Equal for fields whose values can plausibly replace each other.
    """

    pair: Pair
    path: Path
    kind: Any

    @property
    def value(self) -> Any:
        found = self.pair.done.value[1]
        for key in self.path:
            found = found[key]
        return found

    def with_value(self, reply: Any) -> Op:
        """Return a copy of the completion in which this field is `reply`."""
        value = copy.deepcopy(self.pair.done.value)
        holder, last = value, 1
        for key in self.path:
            holder, last = holder[last], key
        holder[last] = reply
        return replace(self.pair.done, value=value)


def reply_fields(workload: str, pairs: Sequence[Pair]) -> Iterator[ReplyField]:
    """Yield every field of a reply that can be corrupted."""
    for pair in pairs:
        if pair.type != "ok":
            continue
        key, f = pair.invoke.value[0], pair.invoke.f
        if workload == "commands":
            name = pair.invoke.value[1][0][0]
            if f != "watched" and name not in NONDETERMINISTIC_COMMANDS and name not in TTL_UNIT_MS:
                yield ReplyField(pair, (1,), name)
        elif f == "kept":
            for i in range(len(pair.done.value[1])):
                yield ReplyField(pair, (i, 1), (key, f, i))
        elif workload in ("rw-register", "list-append"):
            for i, (step_f, k, _) in enumerate(pair.done.value[1]):
                if step_f == "r":
                    yield ReplyField(pair, (i, 2), (key, k))
        elif f != "push" or isinstance(pair.done.value[1], list):  # a push may return no length
            for path in REPLY_PATHS[workload].get(f, ()):
                yield ReplyField(pair, path, (key, f, path))


# --- reply corruptions: (rng, the reply, earlier replies of its kind) -> the corrupted reply

EarlierReplies = Sequence[Any]


def replace_value(rng: random.Random, reply: Any, earlier_replies: EarlierReplies) -> Any:
    """Replace the reply, or one of its elements, with another plausible value."""
    if isinstance(reply, list):
        pool = [v for other in earlier_replies if isinstance(other, list) for v in other] or [-7]
        return (
            _with_element(reply, rng.randrange(len(reply)), rng.choice(pool)) if reply else pool[:1]
        )
    if isinstance(reply, bool):
        return not reply
    near = [reply + by for by in (-1, 1) if reply + by > 0] if isinstance(reply, int) else []
    return rng.choice([*earlier_replies, *near] or [reply])


def drop_element(rng: random.Random, reply: Any, earlier_replies: EarlierReplies) -> Any:
    """Remove an element from a list, or replace a scalar with None if that is plausible."""
    if isinstance(reply, list):
        i = rng.randrange(len(reply) or 1)
        return [*reply[:i], *reply[i + 1 :]]
    return None if None in earlier_replies else reply


def duplicate_element(rng: random.Random, reply: Any, earlier_replies: EarlierReplies) -> Any:
    """Duplicate an element of a list, or replace a scalar with the previous reply."""
    if not isinstance(reply, list):
        return earlier_replies[-1] if earlier_replies else reply
    if not reply:
        return reply
    i, j = rng.randrange(len(reply)), rng.randrange(len(reply) + 1)
    return [*reply[:j], reply[i], *reply[j:]]


def swap_elements(rng: random.Random, reply: Any, earlier_replies: EarlierReplies) -> Any:
    """Swap two elements of a list."""
    if len(reply) < 2:
        return reply
    i, j = rng.sample(range(len(reply)), 2)
    return _with_element(_with_element(reply, i, reply[j]), j, reply[i])


def _with_element(reply: list, i: int, value: Any) -> list:
    return [*reply[:i], value, *reply[i + 1 :]]


REPLY_CORRUPTIONS: dict[str, Callable[[random.Random, Any, EarlierReplies], Any]] = {
    "a value swapped": replace_value,
    "an element dropped": drop_element,
    "an element doubled": duplicate_element,
    "an order turned": swap_elements,
}


def corrupt_reply(
    kind: str, workload: str, rng: random.Random, pairs: Sequence[Pair]
) -> dict[int, Op] | None:
    """Return the corrupted completions by index, or None if the corruption changes nothing."""
    found = list(reply_fields(workload, pairs))
    i = rng.randrange(len(found))
    field = found[i]
    if kind == "an order turned" and not isinstance(field.value, list):
        return _exchange_replies(
            field, next((p for p in found[i + 1 :] if p.kind == field.kind), field)
        )
    earlier_replies = [p.value for p in found[:i] if p.kind == field.kind]
    if kind == "an order turned" and str(field.kind).startswith(UNORDERED_REPLY_COMMANDS):
        return None
    corrupted = REPLY_CORRUPTIONS[kind](rng, field.value, earlier_replies)
    if workload in SORTED_READ_WORKLOADS and isinstance(corrupted, list):
        corrupted.sort()
    return (
        None if corrupted == field.value else {field.pair.done.index: field.with_value(corrupted)}
    )


def _exchange_replies(one: ReplyField, other: ReplyField) -> dict[int, Op] | None:
    """Return completions in which two operations got each other's reply; None if no change."""
    if one.value == other.value or one.pair is other.pair:
        return None
    return {
        one.pair.done.index: one.with_value(other.value),
        other.pair.done.index: other.with_value(one.value),
    }


# --- corrupted times, and lost replies


def _shift_ttl(rng: random.Random, pairs: Sequence[Pair]) -> dict[int, Op] | None:
    """Change the TTL that a client set or read, in the `ttl` workload."""
    f = rng.choice(("set", "left"))
    timed = [p for p in pairs if p.type == "ok" and p.invoke.f == f and p.value[1]]
    pair, by = rng.choice(timed), rng.choice((-1, 1)) * rng.randint(*TTL_SHIFT_MS)
    key, ms = pair.done.value
    if ms + by <= 0:
        return None
    changed = {pair.done.index: replace(pair.done, value=[key, ms + by])}
    if pair.invoke.f == "set":
        changed[pair.invoke.index] = replace(pair.invoke, value=[key, ms + by])
    return changed


def _shift_ttl_reply(rng: random.Random, pairs: Sequence[Pair]) -> dict[int, Op] | None:
    """Add some seconds to a TTL or expiry time that the `commands` workload read."""
    timed = [
        p
        for p in pairs
        if p.type == "ok"
        and p.invoke.value[1][0][0] in TTL_UNIT_MS
        and isinstance(p.value[1][1], int)
        and p.value[1][1] > 0
    ]
    if not timed:
        return None
    pair = rng.choice(timed)
    by = rng.randint(2, 20) * 1000 // TTL_UNIT_MS[pair.invoke.value[1][0][0]]
    field = ReplyField(pair, (1,), None)
    return {pair.done.index: field.with_value(field.value + by)}


def _shift_operation(rng: random.Random, pairs: Sequence[Pair], until: int) -> dict[int, Op] | None:
    """Move an operation that completed before index `until` to an earlier or later time.

    The operation gets a process of its own, so that no process has two operations in flight.
    """
    pair = rng.choice([p for p in pairs if p.done is not None and p.done.index < until])
    by = rng.choice((-1, 1)) * rng.randint(*OPERATION_SHIFT_MS) * MS
    if pair.invoke.time + by < 0:
        return None
    return {
        op.index: replace(op, time=op.time + by, process=RETIRED_PROCESS_OFFSET - 1)
        for op in (pair.invoke, pair.done)
    }


def drop_replies(history: History, rng: random.Random, count: int) -> History:
    """Return a copy of the history in which `count` successful operations end with `info`."""
    ends = [op for op in history if op.type == "ok" and op.process != NEMESIS]
    lost = {op.index for op in rng.sample(ends, count)}
    changed, invocations = [], {}
    retired: dict[Any, int] = {}
    for op in history:
        process = op.process
        if process != NEMESIS:
            op = replace(op, process=process + retired.get(process, 0) * RETIRED_PROCESS_OFFSET)
        if op.type == "invoke":
            invocations[process] = op
        if op.index in lost:
            op = replace(invocations[process], type="info", time=op.time, index=op.index)
            retired[process] = retired.get(process, 0) + 1
        changed.append(op)
    return History(changed)


KINDS = (*REPLY_CORRUPTIONS, "a moment moved", "an answer dropped")
KINDS_BY_WORKLOAD = {
    "ttl": (*KINDS, "a deadline moved"),
    "commands": (*REPLY_CORRUPTIONS, "a deadline moved", "an answer dropped"),
}


def corrupt_history(
    kind: str, workload: str, history: History, rng: random.Random, final: int
) -> History | None:
    """Return the history with one corruption, or None if the random choice changes nothing.

    Args:
        final: The index at which the final reads begin.
    """
    if kind == "an answer dropped":
        return drop_replies(history, rng, 1)
    pairs = history.pairs()
    if kind == "a deadline moved":
        changed = (_shift_ttl_reply if workload == "commands" else _shift_ttl)(rng, pairs)
    elif kind == "a moment moved":
        changed = _shift_operation(rng, pairs, final)
    else:
        changed = corrupt_reply(kind, workload, rng, pairs)
    return (
        None
        if changed is None
        else _sort_and_renumber([changed.get(op.index, op) for op in history])
    )


def _sort_and_renumber(ops: list[Op]) -> History:
    """Return the operations sorted by time, with their positions as indexes."""
    ops = sorted(ops, key=lambda op: op.time)
    return History(replace(op, index=i) for i, op in enumerate(ops))
