"""Finds the writes whose data was moved to a key that could not be checked.

After `RENAME a b`, a read of `a` gives the same reply whether or not the earlier writes to `a` were
lost. Only `b` can show the loss, so those writes are unchecked if the RENAME is unchecked on `b`.
The same holds for a command that copies data, such as SUNIONSTORE, if its source key later changes
or expires.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import pairwise

from harness.redis.application.checking.hidden_losses import Commands, has_untraced_script
from harness.redis.application.checking.loss_effects import overwrites
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation

# The source keys and the destination keys of a write.
Flow = tuple[Collection[bytes], Collection[bytes]]


def moved_writes(
    model: ServerModel,
    order: Sequence[AppOperation],
    *,
    writes: Collection[AppOperation],
    unchecked: Mapping[AppOperation, Mapping[bytes, str]],
    commands_of: Commands,
    exists: Callable[[bytes], bool],
    checks_value: Callable[[AppOperation, bytes], bool],
) -> Iterator[tuple[AppOperation, bytes, str, int]]:
    """Yield the writes whose data later moved to a key on which it could not be checked.

    Args:
        model: The model of the server.
        order: The operations on one database, in the order in which the model executed them.
        writes: The operations in `order` that are writes.
        unchecked: The reason why a write's loss would go unnoticed, by write and key.
        commands_of: Returns the commands that an operation and its scripts executed.
        exists: Returns whether a key may exist at the end.
        checks_value: Returns whether a read compared the whole value of a key with the model.

    Yields:
        The write, its key, the reason why it is unchecked, and the time in ns of the last read of
        the value before it moved (-1 if there was none).
    """
    written = {key for op in writes for key in op.keys}
    # The keys whose current value will move to an unchecked key, with the reason to report.
    moved: dict[bytes, str] = {}
    read_at: dict[bytes, int] = {}
    changed: set[bytes] = set()  # the keys that later commands write
    # Walk backwards: if a key cannot be checked, neither can the keys whose data moved into it.
    for op in reversed(order):
        if op.whole and op.known:
            # A flush erased all earlier writes, so they do not matter.
            return
        reasons = {key: moved[key] for key in sorted(op.keys) if key in moved}
        if op not in writes:
            for key in reasons if op.is_read else ():
                if key not in read_at and checks_value(op, key):
                    read_at[key] = op.pair.invoke.time
            continue
        for key, reason in reasons.items():
            yield op, key, reason, read_at.get(key, -1)
            if overwrites(model, op, key):
                del moved[key]
        reasons.update(unchecked.get(op, {}))
        for sources, destinations in reversed([*_data_flows(model, op, commands_of, written)]):
            changed.update(destinations)
            unchecked_destinations = sorted(key for key in destinations if key in reasons)
            for key in sources if unchecked_destinations else ():
                # A source that stays unchanged until the end is checked by the final read.
                if unchecked_destinations != [key] and (key in changed or not exists(key)):
                    moved[key] = reasons[key] = reasons[unchecked_destinations[0]]
                    read_at.pop(key, None)


def _data_flows(
    model: ServerModel, op: AppOperation, commands_of: Commands, keys: Collection[bytes]
) -> Iterator[Flow]:
    """Yield (source keys, destination keys) for each command of an operation.

    A script can also pass data between keys in its variables, which only its trace shows. Without a
    trace, data may therefore flow between any of the operation's keys. `keys` are the keys that a
    BY or GET pattern of SORT may match.
    """
    if op.f == "other" or has_untraced_script(model, op):
        yield op.keys, op.keys
        return
    for command in commands_of(op):
        sources, destinations = model.data_flow(command) or (op.keys, op.keys)
        if destinations and command[0].upper() == b"SORT":
            prefixes = tuple(
                pattern.partition(b"*")[0]
                for option, pattern in pairwise(command[2:])
                if option.upper() in (b"BY", b"GET") and b"*" in pattern
            )
            if prefixes:
                sources = [*sources, *(key for key in keys if key.startswith(prefixes))]
        yield sources, destinations
