"""Applies the convergent models to a run, whose final reads may be stale until a deadline."""

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from harness.checkers.convergence.checker import VIOLATIONS_IN_ANY_READ, check, unconverged_keys
from harness.checkers.convergent_models import MODELS
from harness.checkers.deadlines import (
    Deadline,
    convergence_deadline,
    max_recovery_of,
    with_convergence_time,
)
from harness.checkers.ranking import Ranking
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import key_of, optional_number_of

_NO_OPERATION: Final = -1
# A pop may be empty although elements remain, for example if the broker samples its servers.
EMPTY_POPS_FOR_LOSS: Final = 50


def model_operations(recorded: Recorded) -> list[Pair]:
    """Return a run's operations, with pushes and pops in the format of the queue models."""

    def translate(op: Op, invoke: Op) -> Op:
        if op.f == "push":
            return replace(op, f="enqueue", value=invoke.value)
        return replace(op, f="dequeue") if op.f == "pop" else op

    return [
        Pair(translate(p.invoke, p.invoke), p.done and translate(p.done, p.invoke))
        for p in recorded.primary_pairs
    ]


class Converges:
    """Checks every key of a run against one of `MODELS`.

    Args:
        redelivers: The database may hide an element for a time that only the user knows.
    """

    def __init__(self, model: str, *, redelivers: bool = False) -> None:
        self._model, self._redelivers = model, redelivers

    def unconverged_keys(self, recorded: Recorded) -> list[int]:
        """Return the keys whose final reads must be repeated."""
        pairs = model_operations(recorded)
        return unconverged_keys(pairs, self._model, _indices(self._final_reads(recorded, pairs)))

    def check(self, recorded: Recorded, /) -> Verdict:
        pairs, deadline = model_operations(recorded), _deadline(recorded)
        final = self._final_reads(recorded, pairs)
        lagging = set(unconverged_keys(pairs, self._model, _indices(final)))
        binding = [p for p in final if p.invoke.time >= deadline or key_of(p) not in lagging]
        limit = Deadline.for_convergence(max_recovery_of(recorded))
        advice = limit.explain("an incomplete result counts only after the convergence time")
        if self._redelivers and not limit.is_explicit:
            binding = [p for p in binding if key_of(p) not in lagging]
            advice = (
                "an element may still be redelivered after the default wait, "
                "so set --max-recovery above the broker's redelivery timeout"
            )
        elif MODELS[self._model].read == "dequeue":
            undrained = lagging - _drained_keys(pairs, deadline)
            binding = [p for p in binding if key_of(p) not in undrained]
            advice += f" and {EMPTY_POPS_FOR_LOSS} consecutive empty pops"
        verdict = check(
            pairs,
            self._model,
            final_reads=_indices(binding),
            keyed=True,
            ranking=Ranking.of(recorded),
        )
        if verdict.valid == UNKNOWN and len(binding) < len(final):
            return replace(verdict, why=f"{verdict.why}; {advice}", basis="deadline")
        if verdict.valid is True and (read_at := self._caught_up_at(recorded, pairs, final)):
            return with_convergence_time(verdict, recorded, read_at)
        if verdict.valid is not False:
            return verdict
        if VIOLATIONS_IN_ANY_READ.issuperset(verdict.evidence["violations_by_id"]):
            return replace(verdict, basis="proof")
        return limit.apply(verdict, proofs=VIOLATIONS_IN_ANY_READ)

    def _caught_up_at(
        self, recorded: Recorded, pairs: Sequence[Pair], final: Sequence[Pair]
    ) -> int | None:
        """Return the time of the last read of a key that lagged until the built-in deadline."""
        deadline = convergence_deadline(recorded, None)
        if all(p.invoke.time < deadline for p in final):
            return None
        early = [p for p in pairs if p.invoke.time < deadline]
        reads = self._final_reads(recorded, early)
        lagging = set(unconverged_keys(early, self._model, _indices(reads)))
        lagging &= {key_of(p) for p in reads}
        return max((p.invoke.time for p in final if key_of(p) in lagging), default=None)

    def _final_reads(self, recorded: Recorded, pairs: Sequence[Pair]) -> list[Pair]:
        """Return each key's last final read, and each node's if that came after the deadline."""
        start, f, deadline = recorded.final_index, MODELS[self._model].read, _deadline(recorded)
        if start is None:
            return []
        reads = [p for p in pairs if p.invoke.index >= start and p.invoke.f == f and p.type == "ok"]
        by_key = {key_of(p): p for p in reads}
        by_node = {(key_of(p), p.outcome.node): p for p in reads}
        return [p for p in by_node.values() if p is by_key[key_of(p)] or p.invoke.time >= deadline]


def _drained_keys(pairs: Sequence[Pair], deadline: int) -> set[int]:
    """Return the queues that end with enough empty pops after the deadline to show a loss."""
    empty_pops: dict[int, int] = {}
    for p in pairs:
        if p.invoke.f == "dequeue" and p.type == "ok" and p.invoke.time >= deadline:
            key, is_empty = key_of(p), optional_number_of(p.outcome) is None
            empty_pops[key] = empty_pops.get(key, 0) + 1 if is_empty else 0
    return {key for key, count in empty_pops.items() if count >= EMPTY_POPS_FOR_LOSS}


def _deadline(recorded: Recorded) -> int:
    return convergence_deadline(recorded, max_recovery_of(recorded))


def _indices(final: Sequence[Pair]) -> Collection[int]:
    # Given no index, the models would take a read during the faults as final.
    return {p.invoke.index for p in final} or {_NO_OPERATION}
