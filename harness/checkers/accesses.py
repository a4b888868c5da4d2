"""Infers from an operation's name and value which values it wrote, read or removed.

The result is used only to explain violations, never to decide a verdict. An unrecognized operation
has no accesses.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.history.columns import freeze

READS: Final = frozenset({"read", "get"})
OVERWRITES: Final = frozenset({"write", "put", "set"})
INSERTS: Final = frozenset({"append", "add", "push", "insert", "enqueue"})
REMOVALS: Final = frozenset({"pop", "dequeue", "remove", "remove-min", "pop-min"})


class Access(NamedTuple):
    """A read, write or removal of one object by an operation.

    Attributes:
        part: The key within a transaction; None if the operation has only one object.
        value: The object's whole value, or the one element that is inserted or removed.
        collection: Whether the object is a list or a set rather than a register.
        read: Whether the operation returned the value, rather than writing or removing it.
        removed: Whether the operation removed the element.
    """

    part: Any
    value: Any
    collection: bool
    read: bool
    removed: bool = False


def accesses(f: str, value: Any, *, opaque: bool = False) -> Iterator[Access]:
    """Yield an operation's reads, then its writes.

    Args:
        f: The name of the operation.
        value: The operation's recorded value, without its key.
        opaque: Whether reads and writes have plain values, even if they look like transactions,
            commands or accounts.
    """
    is_list = isinstance(value, list)
    if opaque and (f in READS or f in OVERWRITES):
        yield Access(None, value, collection=False, read=f in READS)
    elif is_transaction(value):
        yield from _transaction_accesses(value)
    elif is_list and value and isinstance(value[0], list | tuple) and _is_command(value[0]):
        return  # a raw command with its reply; only its model can interpret it
    elif f in READS:
        seen = value.get("transfers", value) if isinstance(value, dict) else value
        if not isinstance(seen, dict):
            yield Access(None, seen, isinstance(seen, list), read=True)
    elif f in OVERWRITES:
        yield Access(None, value, collection=False, read=False)
    elif f.startswith("cas") and is_list and len(value) in (2, 3):
        # The value is [expected, new], or [expected, new, observed].
        observed = value[2] if len(value) == 3 else value[0]
        yield Access(None, observed, collection=False, read=True)
        if observed == value[0]:
            yield Access(None, value[1], collection=False, read=False)
    elif f in INSERTS:
        yield Access(None, element_of(value), collection=True, read=False)
    elif f == "remove" and is_list and value[1:] == [True]:
        yield Access(None, value[0], collection=True, read=False, removed=True)
    elif isinstance(value, dict) and value.get("amount") and "number" in value:
        yield Access(None, value["number"], collection=True, read=False)


def element_of(value: Any) -> Any:
    """Return the element of an insertion or a removal, whose value may include a result."""
    return value[0] if isinstance(value, list) and value else value


def is_transaction(value: Any) -> bool:
    """Return whether a value is a list of [action, key, value] micro-operations."""
    return (
        isinstance(value, list)
        and bool(value)
        and all(isinstance(step, list) and len(step) == 3 for step in value)
        and all(isinstance(step[0], str) for step in value)
    )


def _is_command(arguments: Sequence[Any]) -> bool:
    return bool(arguments) and isinstance(arguments[0], str)


def _transaction_accesses(steps: Sequence[Sequence[Any]]) -> Iterator[Access]:
    """Yield a transaction's external reads, then its final writes to each key."""
    writes_by_key: dict[Any, list[Access]] = {}
    for action, name, value in steps:
        key = freeze(name)
        if action in ("r", "read"):
            # Skip a read of a register that the transaction has written itself.
            if key not in writes_by_key or writes_by_key[key][-1].collection:
                yield Access(key, value, isinstance(value, list), read=True)
        elif action == "append":
            writes_by_key.setdefault(key, []).append(
                Access(key, value, collection=True, read=False)
            )
        else:
            writes_by_key[key] = [Access(key, value, collection=False, read=False)]
    for writes in writes_by_key.values():
        yield from writes
