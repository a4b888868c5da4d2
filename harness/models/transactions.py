"""Atomic transactions on named lists and registers.

A history is linearizable under this model if and only if it is strictly serializable.
"""

from collections.abc import Collection, Hashable
from types import NoneType
from typing import Any

from harness.models.base import ANY, INCONSISTENT, KEEP
from harness.models.initial import PerKey, initial_of, key_name
from harness.models.signatures import CONVENTIONAL, Signatures
from harness.wording.sentences import format_value

READS = ("r", "read")
STEPS = (*READS, "w", "write", "append")
WRITES = ("w", "write")


def in_group(group: Any, value: Any) -> Any:
    """Prefix each key in the transaction `value` with the namespace `group`, as in `2/x`.

    A value that is not a transaction is returned unchanged.
    """
    if not isinstance(value, list | tuple) or not all(
        isinstance(step, list | tuple) and len(step) == 3 and step[0] in STEPS for step in value
    ):
        return value
    return [[kind, f"{group}/{key}", each] for kind, key, each in value]


class Transactions:
    """Atomic transactions over multiple registers and lists. An operation has any `f`, and its
    value is an ordered list of steps: (`append`, key, element) for a list, (`w`, key, value) for a
    register, and (`r`, key, value seen) for either; `write` and `read` are synonyms. The reads of a
    transaction with unknown outcome are ignored. Every list starts empty, and every register starts
    with the value `initial`."""

    signatures: Signatures = {"txn": CONVENTIONAL["txn"]}
    recurs = True
    cost = 20  # cost of this model's Python `step`, relative to a step in native code

    def __init__(self, initial: Hashable = None, registers: Collection[Hashable] = ()) -> None:
        """Create the model.

        Args:
            initial: The initial value of every register, or a `PerKey`.
            registers: All keys, if they are known. This speeds up transactions that read all keys
                or write all keys.
        """
        self.initial = initial
        self._registers = frozenset(registers)

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        contents = dict(state)
        for kind, key, each in value or ():
            if kind == "append":
                current = contents.get(key, self._explicit_initial_value(key))
                if not isinstance(current, tuple | NoneType):
                    raise ValueError(
                        f"cannot append to {key!r}: its value {current!r} is not a list"
                    )
                contents[key] = (*(current or ()), each)
            elif kind in WRITES:
                contents[key] = each
            elif kind not in READS:
                raise ValueError(f"unknown transaction step {kind!r}; expected append, w or r")
            elif known and each not in self._readable_values(contents, key):
                return INCONSISTENT
        return self._canonical_state(contents)

    def told(self, state: frozenset[Any]) -> str:
        """Format a state as text for a counterexample."""
        return rows_text(state)

    def _explicit_initial_value(self, key: Hashable) -> Any:
        """Return the initial value that was set for this key in particular.

        Unlike the initial value that all registers share, a per-key value also applies to a list.
        """
        return self.initial.values.get(key_name(key)) if isinstance(self.initial, PerKey) else None

    def _readable_values(self, contents: dict[Any, Any], key: Hashable) -> Collection[Any]:
        """Return the values that a read may return. An empty list equals an absent one."""
        current = contents[key] if key in contents else initial_of(self.initial, key)
        if current in (None, ()):
            return None, ()
        return (
            (current,)
            if key in contents or self._explicit_initial_value(key) is not None
            else (current, ())
        )

    def _canonical_state(self, contents: dict[Any, Any]) -> frozenset[Any]:
        """Return a hashable state without the keys that have their initial value.

        Equal contents thus give equal states, whether or not a key was ever written.
        """
        if self.initial is None:
            return frozenset(item for item in contents.items() if item[1] not in (None, ()))
        return frozenset(
            (key, each) for key, each in contents.items() if each != initial_of(self.initial, key)
        )

    def reads(self, f: str, value: Any) -> bool:
        return all(kind in READS for kind, _, _ in value or ())

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Return the (required, resulting) states of a transaction on all registers.

        Returns None unless the transaction only reads, or only writes, every register. A read-only
        transaction of unknown outcome is legal in every state.
        """
        reads = self.reads(f, value)
        if reads and not known:
            return ANY, KEEP
        contents = {key: each for _, key, each in value or ()}
        if not contents or len(value) != len(contents) or contents.keys() != self._registers:
            return None
        if reads:
            return self._canonical_state(contents), KEEP
        return (
            (ANY, self._canonical_state(contents)) if all(s[0] in WRITES for s in value) else None
        )


def rows_text(state: Collection[tuple[Hashable, Any]]) -> str:
    """Format the values of keys, such as `x: 1, y: 2`."""
    return (
        ", ".join(f"{key}: {format_value(value)}" for key, value in sorted(state, key=repr))
        or "empty"
    )
