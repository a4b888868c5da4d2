"""Base classes for workloads whose operations each act on one numbered key."""

from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec

from harness.checkers.durability.ledger import Effect
from harness.generators import Generator
from harness.history.operations import Op
from harness.history.values.keyed_values import elements_of, key_of, payload_of
from harness.workloads.base import Workload, WorkloadOptions, final_reads, is_list

# For each kind of operation: the type of its result, and a description for error messages.
Results = Mapping[str, tuple[Any, str]]


class KeyedWorkload(Workload):
    """A workload whose invocations are [key, argument] and whose completions are [key, result].

    It reads every used key after the faults are healed.

    Attributes:
        results: The format of the results that a client must return.
        echoed: The kinds of operation whose result is the argument, or a list that begins with it.
        blind: The kinds of operation whose replies depend on writes without identifying them, such
            as a sum.
        protected: The checks that ignore replies which depend on writes that the write concern has
            not confirmed.
    """

    results: Results = {}
    echoed: frozenset[str] = frozenset()
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()

    def on_send(self, op: Op) -> None:
        self.used.setdefault(key_of(op))

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used))

    def malformed(self, op: Op, value: Any) -> str | None:
        kind, description = self.results.get(op.f, (Any, "..."))
        expected = f"[{key_of(op)}, {description}]"
        if not is_list(value, 2) or value[0] != key_of(op):
            return expected
        try:
            msgspec.convert(value[1], kind)
        except msgspec.ValidationError:
            return expected
        # A client that returned only the new sum or length would be blamed on the database.
        if op.f in self.echoed and isinstance(value[1], int) and value[1] != payload_of(op):
            return expected
        return None

    def effects(self, op: Op) -> list[Effect]:
        """Return an operation's writes that can be identified in a reply or a transaction log.

        There are none by default.
        """
        return []

    def shown(self, op: Op) -> list[Effect]:
        """Return the writes that an operation's reply reveals; none by default."""
        return []


class ListWorkload(KeyedWorkload):
    """A workload that appends unique elements to lists, and reads whole lists.

    The first key that `keys_of` returns must be the list.
    """

    any_key = True
    reads = frozenset({"read"})
    results: Results = {
        "append": (tuple[int, int | None], "[element, the new length or None]"),
        "read": (list[int], "a list of elements"),
    }
    append_action = "append"

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        # cached, since reads return the same elements many times
        self._cached_effect = cache(self._effect)

    def wrote(self, op: Op) -> bool:
        return op.f == "append"

    def effects(self, op: Op) -> list[Effect]:
        if op.f != "append":
            return []
        return [self._cached_effect(self.keys_of(op)[0], element_of(op))]

    def shown(self, op: Op) -> list[Effect]:
        name = self.keys_of(op)[0]
        return (
            [self._cached_effect(name, each) for each in elements_of(op)] if op.f == "read" else []
        )

    def effects_by_key(self, op: Op) -> dict[str, list[Effect]]:
        # A binding's `effects` may include writes to other keys, which no read shows.
        return {self.keys_of(op)[0]: ListWorkload.effects(self, op) or self.shown(op)}

    def _effect(self, name: str, element: int) -> Effect:
        return self.append_action, name, str(element)


def element_of(op: Op) -> int:
    """Return the element that a write inserts, from its invocation or its completion."""
    value: int | list[int] = op.value[1]
    return value[0] if isinstance(value, list) else value
