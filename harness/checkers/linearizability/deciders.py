"""The algorithms that decide linearizability, and the order in which they are tried.

Deciding linearizability is NP-complete (Gibbons & Korach 1997), so the general search may run out
of budget. The *deciders* before it in `DECIDERS` exploit the structure of a model, and need a
smaller search or none. Each decider receives the remaining keys and returns outcomes by key number.
Keys that a decider omits go to the next decider. A decider that takes a key and then gives up
returns an undecided outcome.

Example: a key of the `Set` model, with four operations that do not overlap.

    add 1      |----|
    add 2             |----|
    remove 2                 |----|
    read []                         |----|

`_decide_by_parts` would check each element separately, but the read covers the whole set, so it
declines. `_decide_by_snapshots` notices that 1 was added before the read began, was never removed,
and is missing. It returns an invalid outcome, and the search never runs. Had 1 been added twice,
that decider would have declined too, and the key would have moved down the list.

A decider may reduce its problem to a smaller one and translate the outcome, but it must not guess:
valid means that a linearization exists, and invalid that none does. The tests compare every decider
with brute force. The deciders form a table so that `decide` alone handles the fallback and merges
the outcomes.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from harness.checkers.linearizability import declared
from harness.checkers.linearizability.counters import as_register
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, KeyOutcome, with_indices_mapped
from harness.checkers.linearizability.problem import OperationsByKey, Problem
from harness.checkers.linearizability.search import outcome_from_native, search
from harness.history.columns import OPEN
from harness.models.base import (
    Constrained,
    Container,
    DecidesWithoutSearch,
    DeclaresRegister,
    InfersIntervals,
    Model,
    MonotonicModel,
    Partitionable,
    Projectable,
    Simplifiable,
    implements_protocol,
    only_reads,
)
from harness.models.counter import Counter
from harness.models.list_queue import ListQueue
from harness.models.register import CasRegister
from harness.models.set import Set
from harness.models.transactions import WRITES, Transactions
from harness.native import _core

# Search limits. A configuration is one search state: the operations linearized so far, and the
# model's state.
FIRST_ROUND_CONFIGURATIONS: Final = 20_000  # per key, in the first round of a search
# Search states per key. Rounds with a larger budget skip the unmodified model, and use only its
# variant that prunes dead ends.
MAX_PLAIN_CONFIGURATIONS: Final = 8 * FIRST_ROUND_CONFIGURATIONS
SHORT_SEARCH_CONFIGURATIONS: Final = 5_000  # for transactions, before dependencies are analyzed
EASY_CONCURRENCY: Final = 32  # concurrent operations that the search handles well
# Limits on search states times peak concurrency, for keys with more than EASY_CONCURRENCY
# concurrent operations. The limit for queues (about 1 s) is lower than the limit for sets, because
# the search states of queues are the most expensive.
MAX_SET_WORK: Final = 100_000_000
MAX_QUEUE_WORK: Final = 1_000_000

OutcomesByKey = Mapping[int, KeyOutcome]


def _decide_declared_registers(problem: Problem) -> OutcomesByKey:
    return declared.decide(problem)


def _decide_by_parts(problem: Problem) -> OutcomesByKey:
    """Split each key into independent parts, such as set elements, and decide each part.

    A key gets the worst outcome of its parts. If any operation covers a whole object, no key is
    decided.
    """
    parts: dict[Hashable, tuple[int, list[int], list[Entry]]] = {}
    model: Any = problem.model
    for k, entries in enumerate(problem.keys.entries):
        for i, e in enumerate(entries):
            found = model.part(e.f, e.value, e.known)
            # A read without a result constrains nothing, so it does not prevent the split.
            if found is None and not e.known and only_reads(model, e.f, e.value, e.known):
                continue
            if found is None:
                return {}
            name, value = found
            _, indices, part_entries = parts.setdefault((k, name), (k, [], []))
            indices.append(i)
            part_entries.append(replace(e, value=value))
    keys = OperationsByKey(part_entries for _, _, part_entries in parts.values())
    decided = decide(Problem(keys, model.part_model, problem.budget))
    outcomes = {k: KeyOutcome(True, "nothing to check") for k in range(len(problem.keys))}
    for (k, indices, _), outcome in zip(parts.values(), decided, strict=True):
        outcomes[k] = _worse_outcome(outcomes[k], with_indices_mapped(outcome, indices.__getitem__))
    return outcomes


def _worse_outcome(first: KeyOutcome, second: KeyOutcome) -> KeyOutcome:
    """Return the worse outcome of two parts (invalid > undecided > valid), with the costs added."""
    worst = max(
        first, second, key=lambda o: (o.valid is False, o.valid is None, bool(o.configurations))
    )
    if first.how == "nothing to check":
        worst = second
    return replace(
        worst,
        configurations=first.configurations + second.configurations,
        bytes=max(first.bytes, second.bytes),
    )


def _decide_by_snapshots(problem: Problem) -> OutcomesByKey:
    """Decide sets with unique elements from their reads of all members."""
    from harness.checkers.linearizability import set_snapshots

    return _decide_each_key(problem, set_snapshots.decide)


def _decide_by_model_algorithm(problem: Problem) -> OutcomesByKey:
    """Decide each key with the model's own algorithm, which needs no search."""

    def decided(entries: Sequence[Entry]) -> KeyOutcome | None:
        valid = cast(DecidesWithoutSearch, problem.model).decided(entries)
        return None if valid is None else KeyOutcome(valid, "order")

    return _decide_each_key(problem, decided)


def _decide_each_key(
    problem: Problem, decide: Callable[[Sequence[Entry]], KeyOutcome | None]
) -> OutcomesByKey:
    """Apply `decide` to each key, and return the outcomes that are not None.

    Keys with an operation that has a result but no completion are skipped. Shrinking creates such
    operations, and the specialized algorithms do not support them.
    """
    found = {}
    for k, entries in enumerate(problem.keys.entries):
        outcome = None if _has_result_without_completion(entries) else decide(entries)
        if outcome is not None:
            found[k] = outcome
    return found


def _has_result_without_completion(entries: Sequence[Entry]) -> bool:
    return any(e.known and e.ret == OPEN for e in entries)


def _decide_by_short_search(problem: Problem) -> OutcomesByKey:
    """Try a short search on each key whose transactions write registers.

    Only valid outcomes are returned. Dependencies between register writes leave many version orders
    open, and trying these orders is slower than a search that follows the clients' reads. Keys with
    only lists are skipped, because reads of a list reveal its version order.
    """
    from harness.checkers.isolation.analysis import normalize_steps
    from harness.checkers.linearizability import dependencies

    limit = min(problem.budget.configurations, SHORT_SEARCH_CONFIGURATIONS)
    budget = replace(problem.budget, configurations=limit)

    def linearize(entries: Sequence[Entry]) -> KeyOutcome | None:
        steps = [step for e in entries for step in normalize_steps(cast(Any, e.value) or ())]
        if not any(kind in WRITES for kind, _, _ in steps):
            return None
        remaining = [entries[i] for i in dependencies.relevant_indices(entries)]
        (outcome,) = search(Problem(OperationsByKey([remaining]), problem.model, budget))
        return outcome if outcome.valid is True else None

    return _decide_each_key(problem, linearize)


def _decide_by_dependencies(problem: Problem) -> OutcomesByKey:
    from harness.checkers.linearizability import dependencies

    model = cast(Transactions, problem.model)
    if model.init() != frozenset():  # a user's subclass with another initial state
        return {}
    return _decide_each_key(problem, lambda entries: dependencies.decide(entries, model))


def _decide_list_queues(problem: Problem) -> OutcomesByKey:
    from harness.checkers.linearizability import queues

    found = queues.decide(problem.keys.entries)
    return {k: outcome for k, outcome in enumerate(found) if outcome is not None}


def _decide_counters(problem: Problem) -> OutcomesByKey:
    """Decide counters by reducing them to compare-and-set registers."""
    if problem.model.init() != 0 or OPEN not in problem.keys.times()[1]:
        return {}
    reduced = {k: as_register(entries) for k, entries in enumerate(problem.keys.entries)}
    registers = {k: entries for k, entries in reduced.items() if entries is not None}
    outcomes = search(Problem(OperationsByKey(registers.values()), CasRegister(0), problem.budget))
    # Discard the register's counterexample (`core`). It omits the additions that fill no gap in the
    # whole history, although they might fill a gap in the counterexample.
    return {k: replace(o, core=[]) for k, o in zip(registers, outcomes, strict=True)}


def _decide_containers(problem: Problem) -> OutcomesByKey:
    """Decide queues, stacks and priority queues with the native container algorithms."""
    keys, model = problem.keys, cast(Container, problem.model)
    if not problem.zones:
        return {}
    kinds, values = keys.container_columns(model)
    decided = _core.containers(
        model.discipline, *keys.times(), keys.key_numbers(), kinds, values, len(keys)
    )
    outcomes = keys.with_key_local_indices([outcome_from_native(*result) for result in decided])
    # If the caller needs a linearization, accept only invalid outcomes, and leave the valid keys to
    # the search.
    wanted = (False,) if problem.orders else (False, True)
    return {k: outcome for k, outcome in enumerate(outcomes) if outcome.valid in wanted}


def _decide_by_alternating_search(problem: Problem) -> OutcomesByKey:
    """Search alternately with the plain model and with a model that prunes dead ends.

    The pruning model is built from the key's history. The two models complement each other. A state
    of the plain model is only the object's contents, so many orders reach the same state: the plain
    model can refute in thousands of configurations a history on which the pruning search runs out
    of memory. The pruning model detects dead ends sooner when many operations overlap.

    The keys share the budget in rounds, so that an expensive key does not hide a violation in
    another key.
    """
    keys, model, budget = problem.keys.entries, cast(Constrained, problem.model), problem.budget
    outcomes = {k: KeyOutcome(None, "configurations") for k in range(len(keys))}
    undecided = list(outcomes)
    remaining = budget.configurations
    share = min(FIRST_ROUND_CONFIGURATIONS, remaining // (2 * len(keys) or 1) + 1)
    while undecided and remaining > 0:
        for k in undecided:
            outcome = outcomes[k]
            for pruning in (False, True) if share <= MAX_PLAIN_CONFIGURATIONS else (True,):
                if remaining <= 0:
                    break
                tried = replace(
                    problem,
                    keys=OperationsByKey([keys[k]]),
                    model=model.constrained(keys[k]) if pruning else problem.model,
                    budget=replace(budget, configurations=min(remaining, share)),
                )
                (outcome,) = search(tried)
                remaining -= outcome.configurations
                if outcome.valid is not None:
                    break
            # The variant of the model that prunes dead ends draws conclusions from all operations
            # of unknown outcome, so the counterexample (`core`) must include all of them.
            unknown_indices = [i for i, e in enumerate(keys[k]) if e.ret == OPEN]
            core = sorted({*outcome.core, *unknown_indices}) if outcome.core else []
            outcomes[k] = replace(outcome, core=core)
        if any(o.valid is False for o in outcomes.values()):
            break
        # Retry only searches that hit the limit on search states: a retry gets no more memory.
        undecided = [k for k in undecided if outcomes[k].how == "configurations"]
        share *= 8
    return outcomes


def _decide_by_reduced_search(problem: Problem) -> OutcomesByKey:
    """Search after dropping operations of unknown outcome, or narrowing their time intervals."""
    remaining = [_unordered_operations(entries, problem.model) for entries in problem.keys.entries]
    keys = OperationsByKey([e for _, e in key_operations] for key_operations in remaining)
    return {
        k: with_indices_mapped(outcome, [i for i, _ in remaining[k]].__getitem__)
        for k, outcome in enumerate(search(replace(problem, keys=keys)))
    }


def _unordered_operations(entries: Sequence[Entry], model: Model) -> list[tuple[int, Entry]]:
    """Return the operations that the search must still order, with their indices."""
    from harness.checkers.linearizability import dependencies

    if not _has_result_without_completion(entries):
        if isinstance(model, Transactions):
            return [(i, entries[i]) for i in dependencies.relevant_indices(entries)]
        spans = cast(InfersIntervals, model).placed(entries)
        if spans is not None:
            return [(i, replace(entries[i], call=call, ret=ret)) for i, call, ret in spans]
    return list(enumerate(entries))


def _decide_by_search(problem: Problem) -> OutcomesByKey:
    # The shortcut for registers (`zones`, Gibbons & Korach 1997) needs unique values, and queues
    # and stacks with unique values are already decided.
    zones = problem.zones and not implements_protocol(problem.model, Container)
    return dict(enumerate(search(replace(problem, zones=zones))))


class Decider(NamedTuple):
    """An algorithm that decides linearizability, and the conditions under which it applies.

    Attributes:
        of: The class or protocol of the models that the algorithm supports.
        decide: Returns the outcomes of the keys that the algorithm accepts, by key number.
        derived: Whether subclasses of `of`, which may override `step`, are supported too.
        always: Whether the algorithm also runs if the caller forces the search or needs a
            linearization.
        work: The limit on search states times concurrency for the keys that the algorithm declines,
            or None to leave the budget unchanged.
    """

    of: Any
    decide: Callable[[Problem], OutcomesByKey]
    derived: bool = True
    always: bool = False
    work: int | None = None

    def supports_model(self, model: Model) -> bool:
        """Return whether this decider supports the model."""
        return implements_protocol(model, self.of) if self.derived else type(model) is self.of


DECIDERS: Final[Sequence[Decider]] = (
    # Models that declare themselves registers: the register algorithms decide, and the model's
    # `step` confirms the verdict (declared.py).
    Decider(DeclaresRegister, _decide_declared_registers),
    # Objects with independent parts, if no operation covers the whole object. The history is
    # linearizable if each part's is (Herlihy & Wing 1990; for sets, Horn & Kroening 2015).
    Decider(Partitionable, _decide_by_parts),
    # Sets with unique elements: reads of all members determine the order of the additions and
    # removals, and the constructed order is verified (set_snapshots.py).
    Decider(Set, _decide_by_snapshots, derived=False, work=MAX_SET_WORK),
    # Models that decide some histories directly. Each model's file has the correctness argument.
    Decider(DecidesWithoutSearch, _decide_by_model_algorithm),
    # Transactions on registers for which a short search finds a linearization.
    Decider(Transactions, _decide_by_short_search),
    # Transactions that write unique values. They are linearizable if and only if they are strictly
    # serializable, which their dependency graph decides (dependencies.py).
    Decider(Transactions, _decide_by_dependencies),
    # Lists used as queues, with unique elements: refuted by the conditions for FIFO queues
    # (Henzinger, Sezgin & Vafeiadis 2013), or proved by a verified order (queues.py).
    Decider(ListQueue, _decide_list_queues, derived=False, work=MAX_QUEUE_WORK),
    # Counters with equal increments, some of unknown outcome: each sum identifies its addition, so
    # the additions are compare-and-sets on a register (counters.py).
    Decider(Counter, _decide_counters, derived=False),
    # Queues, stacks and priority queues with unique values: the times of each value's insertion and
    # removal suffice (native/linearizability/containers.hpp).
    Decider(Container, _decide_containers, always=True),
    # Models that use the whole history to prune dead ends: two exact searches alternate, with and
    # without pruning.
    Decider(Constrained, _decide_by_alternating_search, always=True),
    # Operations of unknown outcome whose effect was never observed can be left out of the search.
    Decider(InfersIntervals, _decide_by_reduced_search),
    Decider(Transactions, _decide_by_reduced_search),
    # The fallback: the zone algorithm for registers with unique values (Gibbons & Korach 1997),
    # otherwise depth-first search (Wing & Gong 1993); see native/linearizability/key_checker.hpp.
    Decider(object, _decide_by_search, always=True),
)


def decide(problem: Problem) -> list[KeyOutcome]:
    """Return the outcome of each key, from the first algorithm that accepts the key."""
    outcomes: dict[int, KeyOutcome] = {}
    remaining: Sequence[int] = range(len(problem.keys))
    requires_search = not problem.zones or problem.orders
    for decider in DECIDERS:
        if not remaining:
            break
        if not decider.supports_model(problem.model) or (requires_search and not decider.always):
            continue
        found = decider.decide(problem)
        outcomes |= {remaining[k]: outcome for k, outcome in found.items()}
        rest = [k for k in range(len(remaining)) if k not in found]
        problem = replace(problem, keys=problem.keys.only(rest))
        remaining = [remaining[k] for k in rest]
        if remaining and decider.work is not None:
            problem = replace(problem, budget=_reduced_budget(problem, found, decider.work))
    return [outcomes[k] for k in range(len(outcomes))]


def _reduced_budget(problem: Problem, found: OutcomesByKey, work: int) -> Budget:
    """Return a reduced budget for the keys that a specialized algorithm could not decide.

    Once a key is invalid the verdict is settled, so the others get only a short search. With many
    concurrent operations, a full search would take minutes and rarely reach a result.
    """
    limit = problem.budget.configurations
    if any(outcome.valid is False for outcome in found.values()):
        limit = min(limit, FIRST_ROUND_CONFIGURATIONS)
    concurrency = max(map(_peak_concurrency, problem.keys.entries))
    if concurrency > EASY_CONCURRENCY:
        limit = min(limit, work // concurrency)
    return replace(problem.budget, configurations=limit)


def _peak_concurrency(entries: Sequence[Entry]) -> int:
    """Return the largest number of completed operations that were in flight at the same time."""
    done = [e for e in entries if e.ret != OPEN]
    returns = sorted(e.ret for e in done)
    calls = sorted(e.call for e in done)
    return max((i + 1 - bisect_left(returns, call) for i, call in enumerate(calls)), default=0)


def decide_keys(
    keys: Sequence[Sequence[Entry]], model: Model, budget: Budget, *, zones: bool, orders: bool
) -> list[KeyOutcome]:
    """Decide the linearizability of each key from its operations. `Problem` explains the flags."""
    return decide(Problem(OperationsByKey(keys), model, budget, zones, orders))


def needs_search(model: Model) -> bool:
    """Return whether a model goes straight to the search, with its operations unchanged."""
    merged = implements_protocol(model, MonotonicModel) and implements_protocol(model, Projectable)
    return not merged and not any(decider.supports_model(model) for decider in DECIDERS[:-1])


def simplest_equivalent_model(model: Model, names: Collection[str]) -> Model:
    """Return the simplest model that is equivalent for histories of only the named operations."""
    return (
        cast(Simplifiable, model).suited(names)
        if implements_protocol(model, Simplifiable)
        else model
    )
