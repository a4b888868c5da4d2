"""Which acknowledged writes are known to be lost."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol, runtime_checkable

from harness.account.attempts import DescribesWrites
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded


class GrowOnlyWorkload(Protocol):
    """A workload that never removes elements.

    The first (action, key, value) change that `effects` returns for an insertion appears in every
    later read of its key, as `shown` returns it.
    """

    def effects(self, op: Op) -> list[tuple[str, ...]]: ...
    def shown(self, op: Op) -> list[tuple[str, ...]]: ...
    def keys_of(self, op: Op, /) -> Sequence[str]: ...


@runtime_checkable
class FindsLostWrites(Protocol):
    """A checker that identifies every lost write, instead of only proving that one exists."""

    def lost_writes(self, recorded: Recorded, /) -> Sequence[Pair] | None: ...


def known_lost_writes(recorded: Recorded, workload: DescribesWrites) -> Sequence[Pair] | None:
    """Return the acknowledged writes that are known to be lost, for any workload.

    Returns None if the run cannot determine which writes were retained.
    """
    for checker in workload.claims().values():
        if isinstance(checker, FindsLostWrites):
            return checker.lost_writes(recorded)
    return None


class Insertions(NamedTuple):
    """The acknowledged insertions, by time of acknowledgement.

    Attributes:
        unread: The insertions into keys without a final read, which may be retained or lost.
    """

    retained: list[Pair]
    lost: list[Pair]
    unread: list[Pair]

    @classmethod
    def of(cls, recorded: Recorded, workload: GrowOnlyWorkload) -> Insertions | None:
        """Return the insertions of a run; None if the run has no final reads."""
        return recorded.derived(_FinalComparison(workload))


@dataclass(eq=False)
class _FinalComparison:
    """Derives `Insertions`. As a cache key, it identifies a workload, which may be unhashable."""

    workload: GrowOnlyWorkload

    def __hash__(self) -> int:
        return id(self.workload)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _FinalComparison) and other.workload is self.workload

    def __call__(self, recorded: Recorded) -> Insertions | None:
        start, workload = recorded.final_index, self.workload
        if start is None:
            return None
        succeeded = [p for p in recorded.primary_pairs if p.type == "ok"]
        reads = [p.outcome for p in succeeded if p.invoke.index >= start and p.invoke.f == "read"]
        keys = {key for read in reads for key in workload.keys_of(read)}
        if not keys:
            return None
        shown = {effect for read in reads for effect in workload.shown(read)}
        found = Insertions([], [], [])
        for pair in sorted(succeeded, key=lambda p: p.outcome.time):
            if not (effects := workload.effects(pair.outcome)):
                continue
            # A binding may store one of a workload's keys in several keys of the database.
            own_keys = workload.keys_of(pair.outcome)
            if effects[0][1] in keys or (own_keys and keys.issuperset(own_keys)):
                (found.retained if effects[0] in shown else found.lost).append(pair)
            else:
                found.unread.append(pair)
        return found
