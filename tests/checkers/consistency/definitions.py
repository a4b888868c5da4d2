"""A brute-force oracle for consistency models, which tries every order of a few operations."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, combinations
from typing import Any, Final, NamedTuple

from harness.history import History
from harness.history.operations import Pair

MODELS: Final = (
    "sequential",
    "causal-convergence",
    "causal-memory",
    "causal",
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
)


class Step(NamedTuple):
    """An operation that took effect.

    Attributes:
        place: The position in the history.
        completed: Whether the outcome is known. Only then do later operations of the process come
            after this operation.
        wrote: The version that the operation wrote, or None.
        seen: The versions that the operation read, or None if it did not read: all versions of a
            list, or the last version of a register.
        whole: Whether `seen` is a whole list.
    """

    place: int
    process: int | str
    key: Any
    completed: bool
    wrote: Any = None
    seen: tuple[Any, ...] | None = None
    whole: bool = False

    def precedes(self, other: Step) -> bool:
        """Return whether this operation comes before `other` in process order."""
        return self.completed and self.process == other.process and self.place < other.place

    def explained_by(self, writes: Iterable[Step]) -> bool:
        """Return whether this read is correct if exactly `writes` are visible, in that order."""
        versions = tuple(write.wrote for write in writes if write.key == self.key)
        return self.seen is None or self.seen == (versions if self.whole else versions[-1:])


# Maps each operation to the operations that precede it or are visible to it.
Relation = Mapping[Step, Collection[Step]]


def allows(model: str, history: History) -> bool:
    """Return whether a model allows a history whose values are [key, value].

    Every subset of the writes with an unknown outcome is tried as having taken effect.
    """
    pairs = [pair for pair in history.pairs() if pair.type != "fail"]
    steps = [_step_from_pair(position, pair) for position, pair in enumerate(pairs)]
    certain = [step for step in steps if step.completed]
    unknown = [step for step in steps if not step.completed and step.wrote is not None]
    choices = chain.from_iterable(combinations(unknown, n) for n in range(len(unknown) + 1))
    return any(_satisfies_model(model, [*certain, *choice]) for choice in choices)


def _step_from_pair(position: int, pair: Pair) -> Step:
    key, value = pair.value
    completed = pair.type == "ok"
    step = Step(position, pair.invoke.process, key, completed)
    match pair.invoke.f:
        case "write":
            return step._replace(wrote=value)
        case "append":
            return step._replace(wrote=pair.invoke.value[1])
        case "cas":
            old, new, seen = value if completed else (*value, value[0])
            return step._replace(wrote=new if seen == old else None, seen=_versions_in_result(seen))
        case "read" if completed:
            return step._replace(seen=_versions_in_result(value), whole=isinstance(value, list))
    return step


def _versions_in_result(value: Any) -> tuple[Any, ...]:
    if isinstance(value, list):
        return tuple(value)
    return () if value is None else (value,)


def _satisfies_model(model: str, steps: Sequence[Step]) -> bool:
    writers = {(step.key, step.wrote): step for step in steps if step.wrote is not None}
    versions = {step: [(step.key, version) for version in step.seen or ()] for step in steps}
    if any(version not in writers for seen in versions.values() for version in seen):
        return False
    sources = {step: {writers[version] for version in seen} for step, seen in versions.items()}
    process_order = {step: {s for s in steps if s.precedes(step)} for step in steps}
    if model == "sequential":
        return any(
            all(step.explained_by(_writes(order[:i])) for i, step in enumerate(order))
            for order in _total_orders(process_order)
        )
    past = {step: process_order[step] | sources[step] for step in steps}
    if model == "causal-convergence":
        return _is_causally_convergent(past)
    if model == "causal-memory":
        return _is_causal_memory(past)
    if model == "causal":
        return _is_causal(past)
    return _satisfies_session_guarantee(model, steps, sources)


def _is_causal(past: Mapping[Step, set[Step]]) -> bool:
    """Decide causal consistency as defined by Bouajjani et al. (2017).

    The causal past of each operation must have an order that respects causality and explains the
    operation's result. `past` holds the direct causal predecessors of each operation.
    """
    # Extend `past` to its transitive closure. An operation in its own past is a causal cycle.
    while any(_add_steps(past[step], past[s]) for step in past for s in tuple(past[step])):
        pass
    if any(step in earlier for step, earlier in past.items()):
        return False
    return all(
        any(
            step.explained_by(_writes(order))
            for order in _total_orders({s: past[s] for s in past[step]})
        )
        for step in past
        if step.completed
    )


def _is_causal_memory(past: Mapping[Step, set[Step]]) -> bool:
    """Decide causal memory as defined by Ahamad et al. (1995).

    For each process, there must be an order of all writes and that process's reads that respects
    causality. `past` holds the direct causal predecessors of each operation.
    """
    while any(_add_steps(past[step], past[s]) for step in past for s in tuple(past[step])):
        pass
    if any(step in earlier for step, earlier in past.items()):
        return False

    def can_complete_order(
        process: int | str, placed: tuple[Step, ...], left: frozenset[Step]
    ) -> bool:
        return not left or any(
            (step.process != process or not step.completed or step.explained_by(_writes(placed)))
            and can_complete_order(process, (*placed, step), left - {step})
            for step in left
            if past[step].isdisjoint(left)
        )

    return all(
        can_complete_order(
            process,
            (),
            frozenset(
                s for s in past if s.wrote is not None or (s.process == process and s.completed)
            ),
        )
        for process in {step.process for step in past}
    )


def _is_causally_convergent(past: Mapping[Step, set[Step]]) -> bool:
    """Decide causal convergence: a single order of all writes must explain every read.

    This is causal consistency as defined by Biswas and Enea (2019), for transactions of one
    operation. `past` maps each operation to the earlier operations of its process and the writes
    that it read from.
    """
    while any(_add_steps(past[step], past[s]) for step in past for s in tuple(past[step])):
        pass
    return any(
        all(
            step.explained_by(write for write in _writes(order) if write in past[step])
            and (not step.whole or _is_prefix(step, order))
            for step in past
        )
        for order in _total_orders(past)
    )


def _is_prefix(read: Step, order: Iterable[Step]) -> bool:
    versions = [write.wrote for write in _writes(order) if write.key == read.key]
    return read.seen == tuple(versions[: len(read.seen or ())])


def _satisfies_session_guarantee(model: str, steps: Sequence[Step], sources: Relation) -> bool:
    """Decide a session guarantee as defined by Terry et al. (1994).

    Each read sees the smallest set of writes that contains the writes it returned and the writes
    that the guarantee requires. A single order of the writes must explain all reads.
    """
    reads = [step for step in steps if step.seen is not None]
    sees = {read: {*sources[read]} for read in reads}

    def read_before(write: Step) -> set[Step]:
        """Return the writes that the writer had seen, including the read of a compare-and-set."""
        return {s for r in reads if r.precedes(write) or r == write for s in sees[r]}

    def required_writes(read: Step) -> set[Step]:
        match model:
            case "read-your-writes":
                return {write for write in _writes(steps) if write.precedes(read)}
            case "monotonic-reads":
                return {s for r in reads if r.precedes(read) for s in sees[r]}
            case "monotonic-writes":
                return {w for w in _writes(steps) if any(w.precedes(s) for s in sees[read])}
        return {s for write in sees[read] for s in read_before(write)}

    while any(_add_steps(sees[read], required_writes(read)) for read in reads):
        pass
    # A compare-and-set comes after the write that it read.
    before = {write: {*sources[write]} for write in _writes(steps)}
    for write, earlier in before.items():
        if model == "monotonic-writes":
            earlier.update(w for w in before if w.precedes(write))
        elif model == "writes-follow-reads":
            earlier.update(read_before(write))
    return any(
        all(read.explained_by(write for write in order if write in sees[read]) for read in reads)
        for order in _total_orders(before)
    )


def _writes(steps: Iterable[Step]) -> list[Step]:
    return [step for step in steps if step.wrote is not None]


def _add_steps(steps: set[Step], more: Collection[Step]) -> bool:
    """Add the operations in `more` to `steps`, and return whether any is new."""
    size = len(steps)
    steps.update(more)
    return len(steps) > size


def _total_orders(before: Relation, placed: tuple[Step, ...] = ()) -> Iterator[tuple[Step, ...]]:
    """Yield all total orders that extend a relation. A cyclic relation has none."""
    if len(placed) == len(before):
        yield placed
    for step, earlier in before.items():
        if step not in placed and all(s in placed for s in earlier):
            yield from _total_orders(before, (*placed, step))
