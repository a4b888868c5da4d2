"""The fewest operations that still show a violation.

Shrinking only relaxes, so it can't create a violation: drop a read, open an operation (it may then
take effect at any later time), forget a result, remove every trace of one value, begin later with
any initial state. Every step is re-checked. The result is 1-minimal: no single relaxation leaves a
violation. The work is limited; beyond the limit the result is a violation, but may not be minimal.

This is delta debugging with other steps. To drop an operation is no relaxation if it writes: a read
of its value would seem to come from nowhere. So a write is opened first, and dropped only if
nothing needs what it installs. The smallest core of all is not looked for: that takes a check of
each subset, and readers do well with a minimal one.

In a long history the last operations before the failure are tried first, beginning with any state,
so that the rest need not be looked at; with a model of many keys, those that `slicing` finds. Steps
are tried on many operations at once, and on half of them where that is too much. One that takes far
more work than it took to refute the core is put off, so that little is spent on those that fail.
"""

from __future__ import annotations

import contextlib
import copy
from bisect import bisect_right
from collections.abc import Callable, Hashable, Sequence
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from harness.checkers.linearizability.alphabet import Letters, OutOfMemory
from harness.checkers.linearizability.deciders import decide_keys, needs_search, suited
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, Outcome
from harness.checkers.linearizability.search import Subsets
from harness.checkers.linearizability.slicing import depended_on
from harness.history.columns import OPEN, Marker
from harness.models.base import (
    ANY,
    BOUND,
    KEEP,
    REMOVED,
    AllBut,
    Growing,
    Model,
    Parted,
    Projectable,
    Registers,
    Suited,
    Texts,
    Touching,
    Versioned,
    offers,
    only_reads,
)

# Limits of one re-check: a core that takes more work to refute would not be easier to understand.
CONFIGURATIONS_MAX = 200_000
BYTES_MAX = 1 << 28
STEP_COST = 20  # of a model that is not Versioned, relative to one that is
OTHER = Marker("OTHER")  # a state that no operation requires
WINDOWS = (32, 128, 512, 2048)  # sizes, in operations, of the windows tried first in a long history


class Core(Struct, frozen=True):
    """Operations, in order of invocation, that are not linearizable.

    `initial`: the possible initial states, where earlier operations are left out; None: the model's
    initial state. `minimal`: whether no single relaxation leaves a violation.
    """

    entries: list[Entry]
    initial: Sequence[Hashable] | None
    minimal: bool


def shrunk(
    entries: Sequence[Entry],
    model: Model,
    outcome: Outcome,
    *,
    of_reads: bool = False,
    work: int = 1_000_000,
) -> Core:
    """Return a core of a refuted partition. `entries`: in order of invocation.

    `of_reads`: prefer a core in which reads contradict each other over one with an acknowledged
    write. `work`: the limit of all re-checks together, in entries plus configurations.
    """
    if offers(model, Suited):
        model = suited(model, {e.f for e in entries})
    if outcome.counted:
        return Core([entries[i] for i in sorted(outcome.core)], None, minimal=False)
    shrinker = _Shrinker([], model, work)
    if _steps_in_python(entries, model):
        shrinker.weight = STEP_COST
    if offers(model, Touching) and outcome.stuck >= 0 and shrinker.slice(entries, outcome.stuck):
        return shrinker.shrunk()
    short = len(entries) <= WINDOWS[-1]
    if short:
        shrinker.core = entries = list(entries)
        shrinker.prepare()
    of_reads = of_reads and not shrinker.cumulative
    if not (short and of_reads and shrinker.open_all()) and not (short and shrinker.forget_all()):
        shrinker.start(entries, outcome)
    return shrinker.shrunk()


def _steps_in_python(entries: Sequence[Entry], model: Model) -> bool:
    """Return whether a model names versions, but not those of all operations, as one of sets."""
    if not offers(model, Versioned) or offers(model, Texts):
        return False
    return any(cast(Versioned, model).versions(e.f, e.value, e.known) is None for e in entries)


class _Shrinker:
    """Tries relaxations of a violation and keeps those that are still violations."""

    def __init__(self, core: list[Entry], model: Model, work: int) -> None:
        self.core = core
        self.model = model
        self.initial: Sequence[Hashable] | None = None
        self.cumulative: bool = getattr(model, "cumulative", False)
        self.versioned = offers(model, Versioned)
        self.forgets = self.versioned and not (offers(model, Growing) or offers(model, Parted))
        self.projectable = cast(Any, model) if offers(model, Projectable) else None
        self.needed = _needed_for(model)
        step_cost = 1 if self.versioned else STEP_COST
        self.work_left = work // (getattr(model, "cost", 1) * step_cost)
        self.weight = 1  # of a configuration, in that work
        self.quickly = False  # whether a re-check may take only about what refuted the core
        self.undecided = False  # whether a re-check reached its limit
        self.core_cost = CONFIGURATIONS_MAX  # configurations it took to refute the core
        self._subsets: Subsets | None = None

    @property
    def spent(self) -> bool:
        return self.work_left <= 0

    def refuted(self, candidate: list[Entry], initial: Sequence[Hashable] | None) -> bool:
        """Return whether the candidate is a violation from each of the initial states."""
        models = [self.model]
        if initial is not None:
            models = [beginning_with(self.model, state) for state in initial]
        cost = 0
        for model in models:
            if self.spent:
                return False
            most = 2 * self.core_cost + 100 if self.quickly else CONFIGURATIONS_MAX
            left = max(1, self.work_left // self.weight)
            budget = Budget(min(most, CONFIGURATIONS_MAX, left), BYTES_MAX)
            valid, configurations = self._decide(candidate, model, budget)
            self.work_left -= len(candidate) + self.weight * configurations
            self.undecided = self.undecided or valid is None
            if valid is not False:
                return False
            cost = max(cost, configurations)
        self.core_cost = cost
        return True

    def _decide(
        self, candidate: list[Entry], model: Model, budget: Budget
    ) -> tuple[bool | None, int]:
        """Return (whether the candidate is linearizable, configurations)."""
        found = None
        if self._subsets is not None and model is self.model:
            found = self._subsets.decide(candidate, budget)
        if found is None:
            (outcome,) = decide_keys([candidate], model, budget, zones=True, orders=False)
            found = outcome.valid, outcome.configurations
        return found

    def attempt(self, candidate: list[Entry] | None) -> bool:
        """Make the candidate the core if it is a violation; return whether it is."""
        if candidate is None or candidate == self.core:
            return False
        if not self.refuted(candidate, self.initial):
            return False
        self.core = candidate
        return True

    def start(self, entries: Sequence[Entry], outcome: Outcome) -> None:
        """Begin with the core that the algorithm named, or with all operations up to the return
        that can't be linearized; in a long history with only the last of these, if they suffice."""
        if outcome.about and self._only(entries, outcome.about):
            return
        named = sorted((entries[i] for i in outcome.core), key=lambda e: e.call)
        if self.cumulative:
            named = []
        if named and len(named) <= WINDOWS[0] and self.attempt(named):
            return
        stuck = entries[outcome.stuck] if outcome.stuck >= 0 else None
        if stuck is not None and stuck.ret != OPEN:
            end = stuck.ret
        else:
            end = max((e.ret for e in named or entries if e.ret != OPEN), default=OPEN)
        stop = bisect_right(range(len(entries)), end, key=lambda i: entries[i].call)
        if self._find_window(entries, stop, end) or (named and self.attempt(named)):
            return
        self.core = list(entries)
        if self.attempt(self._until(self.core[:stop], end)):
            return
        last = max((e.ret for e in entries if e.ret != OPEN), default=end)
        if end != last and self._find_window(entries, len(entries), last):
            return  # the search had looked ahead, and given up before the violation
        if outcome.how == "search":
            self.core_cost = outcome.configurations

    def slice(self, entries: Sequence[Entry], stuck: int) -> bool:
        """Attempt a core of what an answer depends on: first of writes alone."""
        last, model = entries[stuck], cast(Touching, self.model)
        some = self._until([e for e in entries if e.call < last.ret], last.ret)
        return self.attempt(
            depended_on(last, some, model, lambda e: not self._reads(e))
        ) or self.attempt(depended_on(last, some, model, lambda e: True))

    def _only(self, entries: Sequence[Entry], about: Sequence[Hashable]) -> bool:
        """Attempt a core without every trace of other values."""
        model = self.projectable
        if model is None:
            return False
        others = {v for e in entries for v in model.mentions(e.f, e.value, e.known)} - {*about}
        return self.attempt(_project(list(entries), model, [*others]))

    def _until(self, entries: Sequence[Entry], end: int) -> list[Entry]:
        """Return the entries that had returned by `end`, and the other writing ones, as open."""
        return [
            e if e.ret <= end else replace(e, ret=OPEN)
            for e in entries
            if e.ret <= end or not self._reads(e)
        ]

    def _find_window(self, entries: Sequence[Entry], stop: int, end: int) -> bool:
        """Find the shortest suffix of `entries[:stop]`, within the largest window, that suffices,
        and make it the core; return whether there is one."""
        fewest = 1
        for size in WINDOWS:
            if size >= stop:
                return False
            if self._suffices(entries, stop - size, stop, end):
                break
            fewest = size + 1
        else:
            return False
        while fewest < size:  # if a window suffices, so does every larger one
            half = (fewest + size) // 2
            if self._suffices(entries, stop - half, stop, end):
                size = half
            else:
                fewest = half + 1
        return True

    def _suffices(self, entries: Sequence[Entry], begin: int, stop: int, end: int) -> bool:
        """Make `entries[begin:stop]` the core if it is a violation from any initial state; return
        whether it is. Writing operations that were open at `begin` are added, as open. Return
        False for collections, whose states depend on everything inserted before."""
        if not self.forgets:
            return False
        since = entries[begin].call
        straddling = [e for e in (entries[i] for i in range(begin)) if e.ret >= since]
        opened = [replace(e, ret=OPEN) for e in straddling if not self._reads(e)]
        candidate = [
            *_few_of_each(opened, stop - begin),
            *self._until(entries[begin:stop], end),
        ]
        states = _required(candidate, cast(Versioned, self.model))
        if states is None or not self.refuted(candidate, states):
            return False
        self.core, self.initial = candidate, states
        return True

    def prepare(self) -> None:
        """Give the native core the operations, of which it decides subsets then."""
        if needs_search(self.model):
            with contextlib.suppress(OutOfMemory):
                self._subsets = Subsets(self.core, self.model)

    def shrunk(self) -> Core:
        self._shrink()
        core = sorted(self.core, key=lambda e: (e.call, e.ret))
        return Core(core, self.initial, not self.spent and not self.undecided)

    def _shrink(self) -> None:
        """Relax as far as possible: first with re-checks limited to about twice the work that
        refutes the core itself, then with the full limit."""
        if self.initial is None and self._subsets is None:
            self.prepare()
        if self.core_cost == CONFIGURATIONS_MAX:
            self.refuted(self.core, self.initial)
        self.quickly = True
        while not self.spent:
            before = self.core
            self.undecided = False
            self._drop_reads()
            self._forget_answers()
            self._drop_values()
            if not self.cumulative:
                self._open_outcomes()
                self._drop_unneeded()
            if self.core == before:
                if not self.quickly or not self.undecided:
                    return
                self.quickly = False

    def forget_all(self) -> bool:
        """Attempt a core without the results of writing operations, the easiest to explain."""
        model = self.projectable
        return model is not None and self.attempt(
            [replace(e, value=model.forget(e.f, e.value, e.known)) for e in self.core]
        )

    def open_all(self) -> bool:
        """Attempt a core in which every writing operation is open."""
        return self.attempt([e if self._reads(e) else replace(e, ret=OPEN) for e in self.core])

    def _relax_all(self, items: Sequence[Any], relax: Callable[[Any], list[Entry] | None]) -> None:
        """Relax every item without which the violation remains. From the first to the last, those
        that it needs are found by halving; the others are relaxed many at once."""
        pending = list(reversed(items))
        size = len(pending)
        while pending and not self.spent:
            size = min(size, len(pending))
            if self.attempt(relax(pending[-size:])):
                del pending[-size:]
                size *= 2
                continue
            relaxed = 0
            while size > 1:  # one of the last `size` pending items is needed
                half = size // 2
                if self.attempt(relax(pending[-half:])):
                    del pending[-half:]
                    size, relaxed = size - half, relaxed + half
                else:
                    size = half
            pending.pop()
            size = max(1, 2 * relaxed)

    def _reads(self, e: Entry) -> bool:
        return only_reads(self.model, e.f, e.value, e.known)

    def _drop_reads(self) -> None:
        reads = [e for e in self.core if self._reads(e)]
        if not self.versioned:  # others may turn out to keep all states of this history
            versions_of = _versions_of(self.core, self.model)
            found = {id(e) for e in reads}
            reads += [
                e for e in self.core
                if id(e) not in found and (versions := versions_of(e)) and versions[1] is KEEP
            ]  # fmt: skip
        reads.sort(key=lambda e: e.ret, reverse=True)
        if not self.attempt(self._without(reads[1:])):  # the last one often suffices
            self._relax_all(reads, self._without)

    def _without(self, chunk: list[Entry]) -> list[Entry]:
        dropped = {id(e) for e in chunk}
        return [e for e in self.core if id(e) not in dropped]

    def _forget_answers(self) -> None:
        model = self.projectable
        if model is None:
            return

        def forget(chunk: list[Entry]) -> list[Entry]:
            answered = {id(e) for e in chunk}
            return [
                replace(e, value=model.forget(e.f, e.value, e.known)) if id(e) in answered else e
                for e in self.core
            ]

        answered = [e for e in self.core if model.forget(e.f, e.value, e.known) != e.value]
        self._relax_all(answered, forget)

    def _drop_values(self) -> None:
        model = self.projectable
        if model is None:
            return
        values = {
            v: None
            for e in self.core
            for v in sorted(model.mentions(e.f, e.value, e.known), key=repr)
        }
        self._relax_all(list(values), lambda chunk: _project(self.core, model, chunk))

    def _open_outcomes(self) -> None:
        """Open operations; drop those that could not make any other operation legal."""
        needed = self.needed(self.core, self.model)
        returned = [e for e in self.core if e.ret != OPEN and not self._reads(e)]
        opened = {id(e): replace(e, ret=OPEN) if needed(e) else None for e in returned}

        def open_some(chunk: list[Entry]) -> list[Entry]:
            among = {id(e) for e in chunk}
            relaxed = [opened[id(e)] if id(e) in among else e for e in self.core]
            return [e for e in relaxed if e is not None]

        self._relax_all(returned, open_some)

    def _drop_unneeded(self) -> None:
        """Drop open operations that make no other operation legal."""
        needed = self.needed(self.core, self.model)
        unneeded = [e for e in self.core if e.ret == OPEN and not needed(e)]
        self._relax_all(unneeded, self._without)


def beginning_with(model: Model, state: Hashable) -> Model:
    """Return a copy of the model with another initial state."""
    other = copy.copy(model)
    other.init = lambda: state  # type: ignore[method-assign]
    return other


def _few_of_each(opened: list[Entry], most: int) -> list[Entry]:
    """Return at most `most` of each set of identical operations, where `most` is the number of the
    core's other operations: before each of them, at most one of a set has to take effect."""
    kept: list[Entry] = []
    count: dict[Any, int] = {}
    for e in opened:
        letter = (e.f, e.value, e.known)
        count[letter] = count.get(letter, 0) + 1
        if count[letter] <= most:
            kept.append(e)
    return kept


def _required(entries: Sequence[Entry], model: Versioned) -> list[Hashable] | None:
    """Return the states that operations require, and OTHER in place of all other states; None if
    the model can't name the state that some operation requires."""
    required: dict[Hashable, None] = {}
    for e in entries:
        versions = model.versions(e.f, e.value, e.known)
        if versions is None:
            return None
        needed = versions[0].state if isinstance(versions[0], AllBut) else versions[0]
        if needed is not ANY:
            required[needed] = None
    return [*required, OTHER]


Versions = tuple[Any, Any]  # (required state, installed state), as of `Versioned.versions`


def _versions_of(core: Sequence[Entry], model: Model) -> Callable[[Entry], Versions | None]:
    """Return a function that returns an entry's versions, as named by the model or found by
    exploring its states, or None if they are not known."""
    if isinstance(model, Versioned):
        versioned = model
        return lambda e: versioned.versions(e.f, e.value, e.known)
    distinct = list({(e.f, e.value, e.known): None for e in core})
    try:
        letters = Letters(model, distinct, len(core), Budget(bytes=BYTES_MAX))
    except OutOfMemory:
        return lambda e: None
    found: dict[Any, Versions | None] = {}
    for letter, requires, installs in zip(
        distinct, letters.requires, letters.installs, strict=True
    ):
        found[letter] = letters.joined(requires, installs)
    return lambda e: found[e.f, e.value, e.known]


def _project(
    core: list[Entry], model: Projectable, dropped: Sequence[Hashable]
) -> list[Entry] | None:
    entries = []
    values = frozenset(dropped)
    for e in core:
        value = model.without(e.f, e.value, e.known, values)
        if value is BOUND:
            return None
        if value is not REMOVED:
            entries.append(e if value == e.value else replace(e, value=value))
    return entries


def _needed_for(model: Model) -> Callable[[Sequence[Entry], Any], Callable[[Entry], bool]]:
    """Return the function that, given a core and the model, returns a predicate: whether an open
    operation can make the history linearizable."""
    if offers(model, Projectable) and not offers(model, Registers):
        return _needed_in_a_collection
    return _needed_in_a_text if offers(model, Texts) else _needed_by_states


def _needed_by_states(core: Sequence[Entry], model: Model) -> Callable[[Entry], bool]:
    """An operation is not needed if no other one requires the state that it installs."""
    versions_of = _versions_of(core, model)
    required: dict[Any, int] = {}
    for e in core:
        versions = versions_of(e)
        if versions is None or isinstance(versions[0], AllBut):
            return lambda e: True
        if versions[0] is not ANY:
            required[versions[0]] = required.get(versions[0], 0) + 1

    def needed(e: Entry) -> bool:
        versions = versions_of(e)
        assert versions is not None
        requires, installs = versions
        own = 1 if requires is not ANY and requires == installs else 0
        return installs is not KEEP and required.get(installs, 0) > own

    return needed


def _needed_in_a_collection(core: Sequence[Entry], model: Any) -> Callable[[Entry], bool]:
    """An operation is not needed if no other one mentions its element and no other result is
    known."""
    nobody = frozenset({object()})
    if any(model.without(e.f, e.value, e.known, nobody) is REMOVED for e in core):
        return lambda e: True  # some result depends on every element, as a size does
    mentioned: dict[Hashable, int] = {}
    with_result = 0
    for e in core:
        for v in model.mentions(e.f, e.value, e.known):
            mentioned[v] = mentioned.get(v, 0) + 1
        with_result += model.forget(e.f, e.value, e.known) != e.value

    def needed(e: Entry) -> bool:
        own = model.mentions(e.f, e.value, e.known)
        own_result = int(model.forget(e.f, e.value, e.known) != e.value)
        return not own or with_result > own_result or any(mentioned[v] > 1 for v in own)

    return needed


def _needed_in_a_text(core: Sequence[Entry], model: Any) -> Callable[[Entry], bool]:
    """An operation is not needed if no read returned what it puts or appends."""
    contents = []
    for e in core:
        versions = model.versions(e.f, e.value, e.known)
        if versions is not None and versions[0] is not ANY:
            contents.append(versions[0])

    def needed(e: Entry) -> bool:
        versions = model.versions(e.f, e.value, e.known)
        text = model.appended(e.f, e.value) if versions is None else versions[1]
        return any(text in content for content in contents)

    return needed
