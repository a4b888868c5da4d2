"""The evidence that excuses a missing write, and its check against the surviving replies.

`loss_effects` proposes the witnesses while it follows the lost writes. `check_witnesses` shares
none of that reasoning: it starts from the contents that a witness claims for a key, and executes
the key's surviving operations up to the final read.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Any, Literal, NamedTuple

from msgspec import Struct

from harness.history.events import EvictionPeriod
from harness.plugins.applications.checking.execution import (
    execute_or_forget,
    overwritten_keys,
    try_execute,
)
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation


class Witness(Struct, eq=False, frozen=True):
    """Why the absence of a write makes no difference to one key.

    Attributes:
        kind: A later write *replaced* the effect, another write *cancelled* it, the key already
            had the contents (*repeated*), or the key *expired* or was *evicted*.
        by: That other write, or the operation whose reply shows the eviction.
        expires_ms: The earliest Unix time at which the key expires both with and without the write.
        period: A period in which the server counted evictions that can explain the key.
        contents: A snapshot of the key, which must be the same without the write.
        at: The number of operations of the followed history that precede the snapshot.
    """

    kind: Literal["replaced", "cancelled", "repeated", "expired", "evicted"]
    key: bytes
    by: AppOperation | None = None
    expires_ms: int | None = None
    period: EvictionPeriod | None = None
    contents: Any = None
    at: int = 0

    def is_complete(self, write: AppOperation) -> bool:
        """Return whether the witness has the evidence that its kind requires for a write."""
        if self.kind == "expired":
            return self.expires_ms is not None
        if self.by is None:
            return False
        if self.kind == "evicted":
            return self.by.known and self.period is not None and bool(self.period.keys)
        return self.kind != "replaced" or self.by.ret > write.call


class Refutation(NamedTuple):
    """A read that contradicts a witness."""

    witness: Witness
    read: AppOperation


def check_witnesses(
    model: ServerModel,
    witnesses: Mapping[AppOperation, Sequence[Witness]],
    history: Sequence[AppOperation],
    skipped: Container[AppOperation],
) -> dict[AppOperation, Refutation]:
    """Return the writes with a witness that a read contradicts.

    `skipped` are the operations of `history` that did not run on the surviving branch.
    """
    claimed = dict.fromkeys(each for found in witnesses.values() for each in found)
    reads = _contradicted_contents(model, claimed, history, skipped)
    reads |= _contradicted_expiries(model, claimed, (op for op in history if op not in skipped))
    return {
        write: Refutation(each, reads[each])
        for write, found in witnesses.items()
        for each in found
        if each in reads
    }


def _contradicted_contents(
    model: ServerModel,
    witnesses: Iterable[Witness],
    history: Sequence[AppOperation],
    skipped: Container[AppOperation],
) -> dict[Witness, AppOperation]:
    """Follow each key from its witnesses, until an answered write replaces it or a read differs."""
    starts, pending = defaultdict(list), dict[bytes, list[Witness]]()
    for each in witnesses:
        if each.contents is not None:
            starts[each.at].append(each)
    keyspace, found = model.keyspace(), dict[Witness, AppOperation]()
    for at, op in enumerate(history):
        for each in starts.get(at, ()):
            keyspace.restore_keys({each.key: each.contents})
            pending.setdefault(each.key, []).append(each)
        if op in skipped:
            continue
        if op.whole:
            pending.clear()
        if not (keys := op.keys & pending.keys()) or op.value.name == "WATCH":
            continue
        keyspace.forget(op.keys - keys)
        # A reply about several keys does not show which of them differs.
        if op.is_read and len(keys) == 1 and not try_execute(keyspace, op):
            found |= dict.fromkeys(pending.pop(min(keys)), op)
        elif not op.is_read:
            execute_or_forget(keyspace, op)
            for key in keys & overwritten_keys(model, op) if op.known else ():
                del pending[key]
    return found


def _contradicted_expiries(
    model: ServerModel, witnesses: Iterable[Witness], surviving: Iterable[AppOperation]
) -> dict[Witness, AppOperation]:
    """Find the expired keys that their final read shows, although no write has recreated them."""
    written_ms, final = dict[bytes, int](), dict[bytes, AppOperation]()
    for op in surviving:
        for key in op.keys:
            if op.writes:
                final.pop(key, None)
                ended_ms = op.value.ended_ms if op.known else 2**62
                written_ms[key] = max(ended_ms, written_ms.get(key, 0))
            elif op.is_read:
                final[key] = op
    return {
        each: read
        for each in witnesses
        if each.expires_ms is not None and (read := final.get(each.key)) is not None
        if written_ms.get(each.key, 0) < each.expires_ms < read.value.called_ms - model.slack_ms
        if not try_execute(model.keyspace(read.keys - {each.key}), read)
    }
