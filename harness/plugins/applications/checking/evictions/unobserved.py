"""Finds the intervals in which a key could have been evicted without any reply showing it.

Such an interval begins when the key was last seen intact, and ends when the key is overwritten,
flushed or expires.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from harness.plugins.applications.checking.evictions.finder import (
    COUNTING_COMMANDS,
    KeyState,
    independent_parts,
)
from harness.plugins.applications.checking.execution import overwritten_keys, reads_value
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.eviction_marks import marked, marks_of


class Unobserved(NamedTuple):
    """An interval in which an eviction would have removed `writes` unnoticed.

    Attributes:
        operations: The operations since the key was last seen intact, beginning with that one.
        until: The end of the interval, in ns.
    """

    writes: list[AppOperation]
    operations: list[AppOperation]
    until: int
    has_ttl: bool


def unobserved_intervals(
    model: ServerModel,
    key: bytes,
    history: Iterable[AppOperation],
    states: Mapping[int, KeyState],
    end_ms: int,
) -> Iterator[Unobserved]:
    """Yield the intervals of a key.

    Args:
        history: The operations on the key, and the flushes.
        states: The key's state after each reply, by invocation index.
        end_ms: The server's time at the end of the history.
    """
    writes, unseen = list[AppOperation](), list[AppOperation]()
    expires_ms, has_ttl, may_be_recreated = 0, False, False
    for op in sorted(history, key=lambda op: op.ret if op.known else op.call):
        if not unseen or key in marks_of(op.value).evicted:
            writes, unseen = [], []
        elif expires_ms <= op.value.called_ms:
            yield _until_expiry(writes, unseen, expires_ms)
            writes, unseen = [], []
        else:
            if op.known and not op.whole and _is_seen(model, key, op, in_full=may_be_recreated):
                unseen = []
            is_gone = op.call in states and not states[op.call].expires_ms
            is_expired = is_gone and expires_ms <= op.value.ended_ms
            if op.whole or is_expired or key in overwritten_keys(model, op):
                if unseen:
                    yield Unobserved([*writes], [*unseen, op], op.completion_time, has_ttl)
                if op.known:
                    writes, unseen = [], []
        if op.known and (state := states.get(op.call)) is not None:
            expires_ms, has_ttl = state.expires_ms, state.has_ttl or (has_ttl and bool(unseen))
            may_be_recreated = bool(unseen) and (may_be_recreated or op.may_change_data)
            if op.may_change_data:
                writes.append(op)
            unseen.append(op)
            if not expires_ms:
                unseen = []
    if unseen and expires_ms <= end_ms:
        yield _until_expiry(writes, unseen, expires_ms)


def _until_expiry(
    writes: list[AppOperation], unseen: list[AppOperation], expires_ms: int
) -> Unobserved:
    remaining_ns = (expires_ms - unseen[-1].value.called_ms) * 10**6
    return Unobserved(writes, unseen, unseen[-1].completion_time + remaining_ns, True)


def _is_seen(model: ServerModel, key: bytes, op: AppOperation, *, in_full: bool) -> bool:
    """Return whether a reply shows that a key exists or, with `in_full`, shows its whole value."""
    if op.value.name.upper() in COUNTING_COMMANDS:
        return not in_full
    return any(
        part.is_read and reads_value(model, part, key)
        if in_full
        else not model.keyspace(part.keys - {key}).execute(part.f, marked(part.value, None), True)
        for part in independent_parts(model, op)
        if key in part.keys
    )
