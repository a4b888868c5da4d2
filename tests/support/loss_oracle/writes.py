"""Reads the writes of `set`, `list-append`, `register` and `counter` from a history."""

from collections.abc import Iterator
from typing import NamedTuple

from harness.history.operations import Pair
from harness.judging.checked_run import CheckedRun


class Write(NamedTuple):
    """A change of one key that may have been executed.

    Attributes:
        key: The key's name on the servers.
        value: The new element, or the new value of a register or a counter.
        is_batch: Whether it created a batch of keys, of which only the existence is checked.
    """

    pair: Pair
    key: str
    value: int
    is_batch: bool = False


def writes_of(checked: CheckedRun) -> Iterator[Write]:
    """Yield the writes in the order of their invocation, except increments without a reply."""
    for pair in checked.recorded.primary_pairs:
        if pair.type == "fail" or pair.invoke.f in ("read", "contains"):
            continue
        keys, argument = checked.workload.keys_of(pair.invoke), pair.invoke.value[1]
        result = pair.outcome.value[1] if pair.type == "ok" else None
        if checked.record.spec.workload == "list-append":
            steps = zip(keys, argument, strict=True)
            yield from (Write(pair, key, value) for key, (f, _, value) in steps if f == "append")
        elif checked.record.spec.workload == "counter":
            yield from [Write(pair, keys[0], result[1])] if result else ()
        elif not pair.invoke.f.startswith("cas"):
            yield Write(pair, keys[-1], argument, is_batch=len(keys) > 1)
        elif result is None or result[2] == argument[0]:
            yield Write(pair, keys[0], argument[1])


def lost_writes(checked: CheckedRun) -> list[tuple[Write, Pair]]:
    """Return each acknowledged element of `set` that a final read lacks, with that read."""
    recorded = checked.recorded
    if checked.record.spec.workload != "set" or recorded.final_index is None:
        return []
    reads = {
        checked.workload.keys_of(each.invoke)[0]: each
        for each in recorded.primary_pairs
        if (each.invoke.f, each.type) == ("read", "ok")
        if each.invoke.index >= recorded.final_index
    }
    return [
        (each, reads[each.key])
        for each in writes_of(checked)
        if each.pair.type == "ok" and each.key in reads
        if each.value not in reads[each.key].outcome.value[1]
    ]
