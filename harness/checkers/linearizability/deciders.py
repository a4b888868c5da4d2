"""How histories are decided: `DECIDERS`, in the order in which they are tried.

A decider takes the keys that are not decided yet and returns outcomes for those that it decides, by
number; the rest goes to the next one. The last is the search, which takes every history, but may
run out of its budget: deciding linearizability is NP-complete (Gibbons & Korach 1997). Those before
it use what is special about a model, and need no search, or a smaller one. A decider that gives up
on a key that it took returns an outcome without a verdict.

A decider may pose another, smaller problem, and translate the outcome. It must not guess: what it
calls valid has a linearization, and what it refutes has none. The tests compare each of them with
trying every order.

One function that chooses an algorithm by the model would do as well, but each branch of it would
call the search, and join its outcomes with its own, in a way of its own.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from harness.checkers.isolation.observed import plain
from harness.checkers.linearizability import dependencies, queues, snapshots
from harness.checkers.linearizability.counters import as_register
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, Outcome, with_indices_mapped
from harness.checkers.linearizability.problem import Keys, Problem
from harness.checkers.linearizability.search import outcome_of, search
from harness.history.columns import OPEN
from harness.models.base import (
    Constrained,
    Container,
    Deciding,
    Growing,
    Model,
    Parted,
    Placing,
    Projectable,
    Suited,
    offers,
    only_reads,
)
from harness.models.counter import Counter
from harness.models.list_queue import ListQueue
from harness.models.register import CasRegister
from harness.models.set import Set
from harness.models.transactions import WRITES, Transactions
from harness.native import _core

FIRST_SHARE: Final = 20_000  # configurations of each key before the hard ones get more
PLAIN_MOST: Final = 8 * FIRST_SHARE  # of each key with a model that is not made for it
SOON: Final = 5_000  # configurations after which dependencies are looked at
AT_ONCE: Final = 32  # operations at a time that a search is good at
WORK: Final = 100_000_000  # configurations times operations at a time, where there are more
WORK_ON_QUEUES: Final = 1_000_000  # the same for queues, whose configurations cost most: about 1 s

Found = Mapping[int, Outcome]


def _by_parts(problem: Problem) -> Found:
    """Decide each part of each key alone. An outcome of a key is the worst one of its parts."""
    parts: dict[Hashable, tuple[int, list[int], list[Entry]]] = {}
    model: Any = problem.model
    for k, entries in enumerate(problem.keys.entries):
        for i, e in enumerate(entries):
            found = model.part(e.f, e.value, e.known)
            if found is None and not e.known and only_reads(model, e.f, e.value, e.known):
                continue
            if found is None:
                return {}
            name, value = found
            _, places, of_part = parts.setdefault((k, name), (k, [], []))
            places.append(i)
            of_part.append(replace(e, value=value))
    keys = Keys(of_part for _, _, of_part in parts.values())
    decided = decide(Problem(keys, model.part_model, problem.budget))
    outcomes = {k: Outcome(True, "nothing to check") for k in range(len(problem.keys))}
    for (k, places, _), outcome in zip(parts.values(), decided, strict=True):
        outcomes[k] = _worse(outcomes[k], with_indices_mapped(outcome, places.__getitem__))
    return outcomes


def _worse(one: Outcome, other: Outcome) -> Outcome:
    """Return the worse outcome of two parts (invalid > undecided > valid), with the costs added."""
    worst = max(
        one, other, key=lambda o: (o.valid is False, o.valid is None, bool(o.configurations))
    )
    if one.how == "nothing to check":
        worst = other
    return replace(
        worst,
        configurations=one.configurations + other.configurations,
        bytes=max(one.bytes, other.bytes),
    )


def _by_snapshots(problem: Problem) -> Found:
    return _each(problem, snapshots.decided)


def _by_model(problem: Problem) -> Found:
    def decided(entries: Sequence[Entry]) -> Outcome | None:
        valid = cast(Deciding, problem.model).decided(entries)
        return None if valid is None else Outcome(valid, "order")

    return _each(problem, decided)


def _each(problem: Problem, decide: Callable[[Sequence[Entry]], Outcome | None]) -> Found:
    """Return the outcomes of the keys that a function decides. It gets none that has an operation
    without a return, but with a result, as while a witness shrinks."""
    found = {}
    for k, entries in enumerate(problem.keys.entries):
        outcome = None if _half_open(entries) else decide(entries)
        if outcome is not None:
            found[k] = outcome
    return found


def _half_open(entries: Sequence[Entry]) -> bool:
    return any(e.known and e.ret == OPEN for e in entries)


def _soon(problem: Problem) -> Found:
    """Search each key for a short time, if it has registers: their dependencies leave many orders
    open, each of which takes longer than to follow what clients saw. Those of lists tell theirs."""
    most = min(problem.budget.configurations, SOON)
    budget = replace(problem.budget, configurations=most)

    def explained(entries: Sequence[Entry]) -> Outcome | None:
        steps = [step for e in entries for step in plain(cast(Any, e.value) or ())]
        if not any(what in WRITES for what, _, _ in steps):
            return None
        left = [entries[i] for i in dependencies.noticed(entries)]
        (outcome,) = search(Problem(Keys([left]), problem.model, budget))
        return outcome if outcome.valid else None

    return _each(problem, explained)


def _by_dependencies(problem: Problem) -> Found:
    model = cast(Transactions, problem.model)
    if model.init() != frozenset():  # of a class of the user's
        return {}
    return _each(problem, lambda entries: dependencies.decided(entries, model))


def _by_construction(problem: Problem) -> Found:
    found = queues.decided(problem.keys.entries)
    return {k: outcome for k, outcome in enumerate(found) if outcome is not None}


def _by_gaps(problem: Problem) -> Found:
    if problem.model.init() != 0 or OPEN not in problem.keys.times()[1]:
        return {}
    made = {k: as_register(entries) for k, entries in enumerate(problem.keys.entries)}
    registers = {k: entries for k, entries in made.items() if entries is not None}
    outcomes = search(Problem(Keys(registers.values()), CasRegister(0), problem.budget))
    # A core of the chain lacks additions that fill no gap of it, but may fill one of the core.
    return {k: replace(o, core=[]) for k, o in zip(registers, outcomes, strict=True)}


def _by_insertions(problem: Problem) -> Found:
    keys, model = problem.keys, cast(Container, problem.model)
    if not problem.zones:
        return {}
    kinds, values = keys.contents(model)
    decided = _core.containers(
        model.discipline, *keys.times(), keys.numbers(), kinds, values, len(keys)
    )
    outcomes = keys.placed([outcome_of(*result) for result in decided])
    wanted = (False,) if problem.orders else (False, True)
    return {k: outcome for k, outcome in enumerate(outcomes) if outcome.valid in wanted}


def _by_rounds(problem: Problem) -> Found:
    """Search with the model itself and with one made for the key. The keys share the budget of
    configurations, in rounds: a hard key does not hide a violation in another.

    The model's own states are what is inside, and not how it came there, so that many orders lead
    to the same one: it refutes in thousands of configurations what the other search runs out of
    memory for. That one sees sooner that an order can't go on, where many operations overlap."""
    keys, model, budget = problem.keys.entries, cast(Constrained, problem.model), problem.budget
    outcomes = {k: Outcome(None, "configurations") for k in range(len(keys))}
    undecided = list(outcomes)
    left = budget.configurations
    share = min(FIRST_SHARE, left // (2 * len(keys) or 1) + 1)
    while undecided and left > 0:
        for k in undecided:
            outcome = outcomes[k]
            for made in (False, True) if share <= PLAIN_MOST else (True,):
                if left <= 0:
                    break
                tried = replace(
                    problem,
                    keys=Keys([keys[k]]),
                    model=model.constrained(keys[k]) if made else problem.model,
                    budget=replace(budget, configurations=min(left, share)),
                )
                (outcome,) = search(tried)
                left -= outcome.configurations
                if outcome.valid is not None:
                    break
            # The model made for the key knows what operations of unknown outcome did not do.
            opened = [i for i, e in enumerate(keys[k]) if e.ret == OPEN]
            core = sorted({*outcome.core, *opened}) if outcome.core else []
            outcomes[k] = replace(outcome, core=core)
        if any(o.valid is False for o in outcomes.values()):
            break
        # A search that is out of memory would be so again.
        undecided = [k for k in undecided if outcomes[k].how == "configurations"]
        share *= 8
    return outcomes


def _by_remainder(problem: Problem) -> Found:
    left = [_remaining(entries, problem.model) for entries in problem.keys.entries]
    keys = Keys([e for _, e in its] for its in left)
    return {
        k: with_indices_mapped(outcome, [i for i, _ in left[k]].__getitem__)
        for k, outcome in enumerate(search(replace(problem, keys=keys)))
    }


def _remaining(entries: Sequence[Entry], model: Model) -> list[tuple[int, Entry]]:
    """Return the operations that remain to be explained, with their places."""
    if not _half_open(entries):
        if isinstance(model, Transactions):
            return [(i, entries[i]) for i in dependencies.noticed(entries)]
        spans = cast(Placing, model).placed(entries)
        if spans is not None:
            return [(i, replace(entries[i], call=call, ret=ret)) for i, call, ret in spans]
    return list(enumerate(entries))


def _by_search(problem: Problem) -> Found:
    # Zones need values that are written once: such containers are decided already.
    zones = problem.zones and not offers(problem.model, Container)
    return dict(enumerate(search(replace(problem, zones=zones))))


class Decider(NamedTuple):
    """`of`: the class or the protocol of the models that it is made for. `derived`: also for models
    of classes derived from it, which may do other steps. `always`: also where the search alone is
    asked for, or a linearization. `work`: configurations times operations at a time that a search
    may take for what it leaves; None: as many as there are."""

    of: Any
    decide: Callable[[Problem], Found]
    derived: bool = True
    always: bool = False
    work: int | None = None

    def takes(self, model: Model) -> bool:
        """Return whether it is made for a model."""
        return offers(model, self.of) if self.derived else type(model) is self.of


DECIDERS: Final[Sequence[Decider]] = (
    # An object of independent parts, if no operation is on the whole: it is linearizable if each
    # part is (Herlihy & Wing 1990; for sets Horn & Kroening 2015).
    Decider(Parted, _by_parts),
    # Sets to which each element is added once: reads of all members order its changes, and an order
    # that is found is checked by itself (snapshots.py).
    Decider(Set, _by_snapshots, derived=False, work=WORK),
    # Models that need no search for some histories: each proves in its own file that it is right.
    Decider(Deciding, _by_model),
    # Transactions on registers that a short search explains: an order that it finds is a proof.
    Decider(Transactions, _soon),
    # Transactions whose values tell who wrote them: they are linearizable if and only if they are
    # strictly serializable, which their dependencies tell (dependencies.py).
    Decider(Transactions, _by_dependencies),
    # Lists that are used as queues, with elements that are pushed once: refuted as a FIFO queue is
    # (Henzinger, Sezgin & Vafeiadis 2013), or explained by an order that is checked (queues.py).
    Decider(ListQueue, _by_construction, derived=False, work=WORK_ON_QUEUES),
    # Counters whose additions are equal, some of unknown outcome: each sum names the addition that
    # made it, so that they are compare-and-sets of a register (counters.py).
    Decider(Counter, _by_gaps, derived=False),
    # Queues, stacks and priority queues, with values that are inserted once: the times of a value's
    # insertion and removal suffice (native/linearizability/containers.hpp).
    Decider(Container, _by_insertions, always=True),
    # Models that can tell from the whole history which steps lead nowhere: two searches in turn,
    # with and without that knowledge, each of which is exact.
    Decider(Constrained, _by_rounds, always=True),
    # Operations of unknown outcome that nobody noticed need no place in an order: the search is
    # among the others.
    Decider(Placing, _by_remainder),
    Decider(Transactions, _by_remainder),
    # Every history: zones for registers whose values are written once (Gibbons & Korach 1997), else
    # a depth-first search (Wing & Gong 1993), both in native/linearizability/key_checker.hpp.
    Decider(object, _by_search, always=True),
)


def decide(problem: Problem) -> list[Outcome]:
    """Return the outcome of each key, of the first decider that has one."""
    outcomes: dict[int, Outcome] = {}
    left: Sequence[int] = range(len(problem.keys))
    exact = not problem.zones or problem.orders
    for decider in DECIDERS:
        if not left:
            break
        if not decider.takes(problem.model) or (exact and not decider.always):
            continue
        found = decider.decide(problem)
        outcomes |= {left[k]: outcome for k, outcome in found.items()}
        rest = [k for k in range(len(left)) if k not in found]
        problem = replace(problem, keys=problem.keys.only(rest))
        left = [left[k] for k in rest]
        if left and decider.work is not None:
            problem = replace(problem, budget=_shorter(problem, found, decider.work))
    return [outcomes[k] for k in range(len(outcomes))]


def _shorter(problem: Problem, found: Found, work: int) -> Budget:
    """Return the budget for what a decider left. Once a key is refuted it is a short one, for what
    is easy. Where many operations are under way at a time, a search would take minutes, and hardly
    ever find anything."""
    most = problem.budget.configurations
    if any(outcome.valid is False for outcome in found.values()):
        most = min(most, FIRST_SHARE)
    at_once = max(map(_at_once, problem.keys.entries))
    if at_once > AT_ONCE:
        most = min(most, work // at_once)
    return replace(problem.budget, configurations=most)


def _at_once(entries: Sequence[Entry]) -> int:
    """Return how many operations that completed were under way at the same time."""
    done = [e for e in entries if e.ret != OPEN]
    returns = sorted(e.ret for e in done)
    calls = sorted(e.call for e in done)
    return max((i + 1 - bisect_left(returns, call) for i, call in enumerate(calls)), default=0)


def decide_keys(
    keys: Sequence[Sequence[Entry]], model: Model, budget: Budget, *, zones: bool, orders: bool
) -> list[Outcome]:
    """Return the outcome of each key, given as entries. See `Problem`."""
    return decide(Problem(Keys(keys), model, budget, zones, orders))


def needs_search(model: Model) -> bool:
    """Return whether no decider but the last is made for a model, which then gets all operations
    as they are."""
    merged = offers(model, Growing) and offers(model, Projectable)
    return not merged and not any(decider.takes(model) for decider in DECIDERS[:-1])


def suited(model: Model, names: Collection[str]) -> Model:
    """Return the model to use where no operations but these occur: a simpler one if there is."""
    return cast(Suited, model).suited(names) if offers(model, Suited) else model
