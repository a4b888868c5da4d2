"""The ledger: the writes of a history, with their outcomes and acknowledgements.

Every check for lost writes reads or filters a ledger. Checks that only count writes build it from
the kinds of operation. Checks that follow individual writes build it from their effects, the unique
(action, key, value) changes that each write makes.
"""

from bisect import bisect_left
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

from harness.history.columns import OPEN
from harness.history.operations import Op, Pair

# An observable change that identifies a write, as (action, key, value). Checkers only compare
# effects for equality and use their keys, so a workload or its protocol plug-in may choose any
# action names.
Effect = tuple[str, ...]

_TIME_SORT_KEY: Final = attrgetter("time")


class TraceableWorkload(Protocol):
    """A workload whose writes make unique changes, so a read shows which writes it saw."""

    def effects(self, op: Op) -> list[Effect]:
        """Return the (action, key, value) changes that an operation makes, all unique to it.

        The result assumes that the operation is executed.
        """
        ...

    def shown(self, op: Op) -> list[Effect]:
        """Return the (action, key, value) changes that a successful operation observed."""
        ...


class Write(NamedTuple):
    """An operation that wrote, or tried to write.

    Attributes:
        pair: The invocation and its completion.
        op: The completion if the write was acknowledged, else the invocation.
        effects: The (action, key, value) changes that identify the write; set only by
            `Ledger.by_effects`.
    """

    pair: Pair
    op: Op
    effects: Sequence[Effect] = ()

    @property
    def time(self) -> int:
        """When the write was acknowledged, or else invoked, in ns."""
        return self.op.time

    @property
    def node(self) -> str | None:
        """The node that acknowledged the write."""
        return self.op.node


class Ledger:
    """The writes of a history, with any outcome, in order of invocation."""

    def __init__(self, writes: Iterable[Write]) -> None:
        self.writes = list(writes)

    @classmethod
    def by_kind(cls, pairs: Iterable[Pair], reads: Container[str]) -> Ledger:
        """Return a ledger that counts every operation as a write, except the kinds in `reads`."""
        return cls(Write(p, p.outcome) for p in pairs if p.invoke.f not in reads)

    @classmethod
    def by_effects(cls, pairs: Iterable[Pair], workload: TraceableWorkload) -> Ledger:
        """Return a ledger of the operations that make identifiable changes, with those changes."""
        ops = ((p, p.outcome) for p in pairs)
        return cls(Write(p, op, effects) for p, op in ops if (effects := workload.effects(op)))

    def where(self, predicate: Callable[[Write], object]) -> Ledger:
        """Return the ledger of the writes that satisfy a predicate."""
        return Ledger(filter(predicate, self.writes))

    @cached_property
    def acknowledged(self) -> list[Write]:
        """The acknowledged writes, by the time of acknowledgement."""
        return sorted((w for w in self.writes if w.pair.type == "ok"), key=_TIME_SORT_KEY)

    def acknowledged_by(self, node: str | None, start: int, end: int = OPEN) -> Iterator[Write]:
        """Yield the writes that a node acknowledged from `start` until before `end`, in ns."""
        writes, times = self._by_node.get(node, []), self._times_by_node.get(node, [])
        return (writes[i] for i in range(bisect_left(times, start), bisect_left(times, end)))

    @cached_property
    def _times_by_node(self) -> dict[str | None, list[int]]:
        return {node: [write.time for write in writes] for node, writes in self._by_node.items()}

    @cached_property
    def _by_node(self) -> dict[str | None, list[Write]]:
        by_node: dict[str | None, list[Write]] = {}
        for write in self.acknowledged:
            by_node.setdefault(write.node, []).append(write)
        return by_node
