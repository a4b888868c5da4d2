"""Minimizes a non-linearizable history to a *core*: a few operations that still show it.

Every step is a relaxation, which can only make a history easier to linearize, so a violation that
survives it is real. The relaxations are:

- drop a read;
- *open* an operation: remove its completion, so that it may take effect later or never;
- forget the result of a write;
- remove every trace of one value;
- drop a prefix of the history, and allow any initial state.

Example, on a register, with no overlapping operations:

    write 1, read 1, write 2, write 3, read 3, read 2

Both earlier reads are dropped, and the violation remains. Nothing requires the value 1 then, so
`write 1` goes too. Opening `write 2` would let it follow `write 3`, and opening `write 3` would let
it never happen. Either makes the history linearizable, so the core is `write 2, write 3, read 2`.

This is delta debugging with different steps. Simply dropping `write 2` would not be a relaxation:
the read of 2 would seem to come from nowhere. So a write is opened, and is dropped only if nothing
needs the state that it installs.

Each candidate is checked again. The result is 1-minimal (no single relaxation leaves a violation)
unless the work limit is reached. It may not be the smallest core, which would take a check of every
subset.

In a long history, shrinking starts from a window before the failure, or from a backward slice if
the model has many keys (see `slicing`). Relaxations are tried in batches, which are halved on
failure. A candidate that costs far more to check than the current core is postponed.
"""

import contextlib
import copy
from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from harness.checkers.linearizability.deciders import (
    decide_keys,
    needs_search,
    simplest_equivalent_model,
)
from harness.checkers.linearizability.encoding import EncodedModel, OutOfMemory
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.key_entries import KeyEntries
from harness.checkers.linearizability.outcome import Budget, KeyOutcome
from harness.checkers.linearizability.search import SubsetChecker
from harness.checkers.linearizability.slicing import backward_slice
from harness.history.columns import OPEN, Marker
from harness.models.base import (
    ANY,
    BOUND,
    KEEP,
    REMOVED,
    AllBut,
    Model,
    MonotonicModel,
    Partitionable,
    Projectable,
    Registers,
    ReportsAccessedKeys,
    Simplifiable,
    StringModel,
    Versioned,
    implements_protocol,
    only_reads,
)

# Limits of the check of one candidate counterexample. A candidate that is harder to refute would
# not be easier to read.
MAX_CONFIGURATIONS = 200_000
MAX_BYTES = 1 << 28
MAX_WORK = 1_000_000  # for all checks of one key; see `shrink_to_core`
# The relative cost of a model step if the model cannot name the states before and after an
# operation (is not `Versioned`).
STEP_COST = 20
OTHER = Marker("OTHER")  # a placeholder for all states that no operation needs to be legal
# In a long history, shrinking first tries windows with this many operations before the failure.
WINDOW_SIZES = (
    32,
    128,
    512,
    2048,
)
# A shorter history can be shrunk as a whole if no window suffices; see `try_stranded_read`.
MIN_OPS_FOR_STRANDED_READ = 20_000


class Core(Struct, frozen=True):
    """A minimized set of operations that is not linearizable.

    Attributes:
        entries: The operations, in order of invocation.
        initial: The possible initial states if earlier operations were dropped, or None for the
            model's initial state.
        minimal: Whether every single further shrinking step would remove the violation.
        work: The work that shrinking took; see `shrink_to_core`.
    """

    entries: list[Entry]
    initial: Sequence[Hashable] | None
    minimal: bool
    work: int = 0


def shrink_to_core(
    entries: Sequence[Entry],
    model: Model,
    outcome: KeyOutcome,
    *,
    of_reads: bool = False,
    work: int = MAX_WORK,
) -> Core:
    """Minimize the operations of an invalid key.

    Args:
        entries: The operations, in order of invocation.
        model: The sequential specification.
        outcome: The invalid outcome, which suggests where to start.
        of_reads: Prefer a counterexample in which reads contradict each other to one with an
            acknowledged write.
        work: The limit for all checks together, in operations plus search states.
    """
    entries = KeyEntries.of(entries)
    if implements_protocol(model, Simplifiable):
        model = simplest_equivalent_model(model, entries.names)
    if outcome.counted:
        return Core([entries[i] for i in sorted(outcome.core)], None, minimal=False)
    shrinker = _Shrinker([], model, work)
    if outcome.stuck >= 0:
        shrinker.refuted_call = entries[outcome.stuck].call
    if _needs_python_steps(entries, model):
        shrinker.work_per_configuration = STEP_COST
    if (
        implements_protocol(model, ReportsAccessedKeys)
        and outcome.stuck >= 0
        and shrinker.try_backward_slice(entries, outcome.stuck)
    ):
        return shrinker.run()
    short = len(entries) <= WINDOW_SIZES[-1]
    if short:
        shrinker.core = list(entries)
        entries = KeyEntries(shrinker.core)
        shrinker.encode_core()
    of_reads = of_reads and not shrinker.cumulative
    if not (short and of_reads and shrinker.try_opening_all_writes()) and not (
        short and shrinker.try_forgetting_all_results()
    ):
        shrinker.choose_initial_core(entries, outcome)
    core = shrinker.run()
    if shrinker.try_earlier_wrong_read(entries):
        return shrinker.run()  # the earlier read may need fewer operations
    return core


def _needs_python_steps(entries: KeyEntries, model: Model) -> bool:
    """Return whether a `Versioned` model still needs its Python `step` for some operation.

    Such a model usually names the states before and after an operation, which the native search
    uses directly. It cannot for some operations, such as those of a set.
    """
    if not implements_protocol(model, Versioned) or implements_protocol(model, StringModel):
        return False
    if implements_protocol(model, Registers) and entries.names.issubset(
        cast(Registers, model).roles
    ):
        return False
    return any(cast(Versioned, model).versions(e.f, e.value, e.known) is None for e in entries)


class _Shrinker:
    """Shrinks a counterexample by weakening it for as long as it stays non-linearizable.

    `core` holds the smallest counterexample so far.
    """

    def __init__(self, core: list[Entry], model: Model, work: int) -> None:
        self.core = core
        self.model = model
        self.initial: Sequence[Hashable] | None = None
        self.cumulative: bool = getattr(model, "cumulative", False)
        self.versioned = implements_protocol(model, Versioned)
        self.supports_windows = self.versioned and not (
            implements_protocol(model, MonotonicModel) or implements_protocol(model, Partitionable)
        )
        self.projectable = cast(Any, model) if implements_protocol(model, Projectable) else None
        self.make_needed_predicate = _select_needed_predicate(model)
        step_cost = 1 if self.versioned else STEP_COST
        self._work_scale: int = getattr(model, "cost", 1) * step_cost
        self._work_limit = self.work_left = work // self._work_scale
        self.work_per_configuration = 1
        # If set, each check is limited to about twice the search states that refuted the current
        # counterexample.
        self.cheap_checks = False
        self.undecided = False  # whether a check of a candidate ran out of budget
        self.core_cost = MAX_CONFIGURATIONS  # search states that refuted the counterexample
        self.refuted_call: int | None = None  # the invocation at which the key was refuted
        self._subsets: SubsetChecker | None = None

    @property
    def _only_grows(self) -> bool:
        return self.projectable is not None and implements_protocol(self.model, MonotonicModel)

    @property
    def exhausted(self) -> bool:
        return self.work_left <= 0

    def is_violation(self, candidate: list[Entry], initial: Sequence[Hashable] | None) -> bool:
        """Return whether the candidate is a violation from each of the initial states."""
        models = [self.model]
        if initial is not None:
            models = [with_initial_state(self.model, state) for state in initial]
        cost = 0
        for model in models:
            if self.exhausted:
                return False
            max_configurations = (
                2 * self.core_cost + 100 if self.cheap_checks else MAX_CONFIGURATIONS
            )
            left = max(1, self.work_left // self.work_per_configuration)
            budget = Budget(min(max_configurations, MAX_CONFIGURATIONS, left), MAX_BYTES)
            valid, configurations = self._decide_candidate(candidate, model, budget)
            self.work_left -= len(candidate) + self.work_per_configuration * configurations
            self.undecided = self.undecided or valid is None
            if valid is not False:
                return False
            cost = max(cost, configurations)
        self.core_cost = cost
        return True

    def _decide_candidate(
        self, candidate: list[Entry], model: Model, budget: Budget
    ) -> tuple[bool | None, int]:
        """Return (whether the candidate is linearizable, number of search states visited)."""
        found = None
        if self._subsets is not None and model is self.model:
            found = self._subsets.decide(candidate, budget)
        if found is None:
            (outcome,) = decide_keys([candidate], model, budget, zones=True, orders=False)
            found = outcome.valid, outcome.configurations
        return found

    def try_candidate(self, candidate: list[Entry] | None) -> bool:
        """Adopt the candidate as the counterexample if it is a violation; return whether it is."""
        if candidate is None or candidate == self.core:
            return False
        if not self.is_violation(candidate, self.initial):
            return False
        self.core = candidate
        return True

    def choose_initial_core(self, entries: KeyEntries, outcome: KeyOutcome) -> None:
        """Choose the operations from which shrinking starts.

        Shrinking is faster from fewer operations, so the candidates are tried roughly from the
        smallest to the largest. The first candidate that is still a violation becomes `core`.
        """
        if outcome.about and self._try_restricting_to_values(entries, outcome.about):
            return
        reported = self._reported_indices(outcome)
        # A report that is longer than the smallest window is tried only after the windows.
        if len(reported) <= WINDOW_SIZES[0] and self._try_indices(entries, reported):
            return
        end = _failure_position(entries, outcome, reported)
        stop = bisect_right(range(len(entries)), end, key=lambda i: entries[i].call)
        if self._find_window(entries, stop, end) or self._try_indices(entries, reported):
            return
        is_long = len(entries) >= MIN_OPS_FOR_STRANDED_READ
        if is_long and end != OPEN and self.try_stranded_read(entries, stop, end):
            return
        if not self._try_history_until(entries, stop, end):
            self._start_from_whole_history(entries, outcome, end)

    def _reported_indices(self, outcome: KeyOutcome) -> list[int]:
        """Return the operations that the deciding algorithm blamed, if shrinking may start there.

        They are indices, because the report may be a chain of compare-and-sets as long as the
        history.
        """
        if self.cumulative:  # every state depends on all earlier writes, which a report may omit
            return []
        # A read of an unreachable state is reported without any write. Removing elements from that
        # read could leave a state that the omitted writes do reach.
        if outcome.how == "thin air" and _is_collection(self.model):
            return []
        return sorted(outcome.core)

    def _try_indices(self, entries: KeyEntries, indices: Sequence[int]) -> bool:
        """Try the operations at `indices`, if there are any, as the counterexample."""
        return bool(indices) and self.try_candidate([entries[i] for i in indices])

    def _try_history_until(self, entries: KeyEntries, stop: int, end: int) -> bool:
        """Try the first `stop` operations, cut at the position `end`, as the counterexample."""
        if stop == len(entries):  # if truncation changes nothing, there is no candidate to check
            self.core = list(entries)
        return self.try_candidate(self._truncate_history(entries[:stop], end))

    def _start_from_whole_history(self, entries: KeyEntries, outcome: KeyOutcome, end: int) -> None:
        """Adopt all operations, which are known to be a violation, or a window at their end.

        The window may suffice although none at the position `end` did: the search looks ahead, and
        so may have stopped before it reached the violation.
        """
        self.core = list(entries)
        last = max((e.ret for e in self.core if e.ret != OPEN), default=end)
        if end != last and self._find_window(entries, len(entries), last):
            return
        if outcome.how == "search":  # the cost of refuting all operations is already known
            self.core_cost = outcome.configurations

    def try_stranded_read(self, entries: KeyEntries, stop: int, end: int) -> bool:
        """Try a window that ends at `end`, and one later read of a value that is not written again.

        The search refutes a register as soon as it must overwrite such a value, which may be long
        before the read. Dropping the operations in between is a relaxation: they begin after every
        write of the value has completed, so a linearization has none of their writes before the
        read.

        Args:
            stop: The number of operations that were invoked before the position `end`.
        """
        if not (self.supports_windows and implements_protocol(self.model, Registers)):
            return False
        model, recent = cast(Versioned, self.model), entries[max(0, stop - WINDOW_SIZES[0]) : stop]
        versions = [model.versions(e.f, e.value, e.known) for e in reversed(recent)]
        states = [state for each in versions for state in each or ()]
        for state in dict.fromkeys([*states, self.model.init()]):
            read = _stranded_read(entries, model, state, end)
            if read is None:
                continue
            if self._find_window(entries, stop, end, later=[read]):
                return True
            if stop <= WINDOW_SIZES[-1] and self.try_candidate(
                [*self._truncate_history(entries[:stop], end), read]
            ):
                return True
        return False

    def try_backward_slice(self, entries: Sequence[Entry], stuck: int) -> bool:
        """Try operation `stuck` and the operations that it depends on as the counterexample.

        The first attempt leaves out other reads.
        """
        last, model = entries[stuck], cast(ReportsAccessedKeys, self.model)
        truncated = self._truncate_history([e for e in entries if e.call < last.ret], last.ret)
        return self.try_candidate(
            backward_slice(last, truncated, model, lambda e: not self._is_read_only(e))
        ) or self.try_candidate(backward_slice(last, truncated, model, lambda e: True))

    def _try_restricting_to_values(
        self, entries: Sequence[Entry], about: Sequence[Hashable]
    ) -> bool:
        """Try the history restricted to the values in `about` as the counterexample."""
        model = self.projectable
        if model is None:
            return False
        others = {v for e in entries for v in model.mentions(e.f, e.value, e.known)} - {*about}
        return self.try_candidate(_remove_values(list(entries), model, [*others]))

    def _truncate_history(self, entries: Sequence[Entry], end: int) -> list[Entry]:
        """Cut the history at `end`. Writes in flight lose their completion; reads are dropped."""
        return [
            e if e.ret <= end else replace(e, ret=OPEN)
            for e in entries
            if e.ret <= end or not self._is_read_only(e)
        ]

    def _find_window(
        self, entries: KeyEntries, stop: int, end: int, later: Sequence[Entry] = ()
    ) -> bool:
        """Adopt the shortest violating suffix of `entries[:stop]` as the counterexample.

        Returns False if no suffix up to the largest of `WINDOW_SIZES` is a violation.

        Args:
            later: Operations after `end` to append to each suffix.
        """
        fewest = 1
        for size in WINDOW_SIZES:
            if size >= stop:
                return False
            if self._try_window(entries, stop - size, stop, end, later):
                break
            fewest = size + 1
        else:
            return False
        # Binary search: if a suffix is a violation, so is every longer suffix.
        while fewest < size:
            half = (fewest + size) // 2
            if self._try_window(entries, stop - half, stop, end, later):
                size = half
            else:
                fewest = half + 1
        return True

    def _try_window(
        self, entries: KeyEntries, begin: int, stop: int, end: int, later: Sequence[Entry]
    ) -> bool:
        """Adopt `entries[begin:stop]` as the counterexample if no initial state makes it legal.

        Writes in flight at `begin` are included without their completions. Always returns False for
        collections, whose state depends on everything inserted before.
        """
        if not self.supports_windows:
            return False
        straddling = entries.in_flight_at(begin)
        opened = [replace(e, ret=OPEN) for e in straddling if not self._is_read_only(e)]
        candidate = [
            *_limit_duplicates(opened, stop - begin + len(later)),
            *self._truncate_history(entries[begin:stop], end),
            *later,
        ]
        states = _required_states(candidate, cast(Versioned, self.model))
        if states is None or not self.is_violation(candidate, states):
            return False
        self.core, self.initial = candidate, states
        return True

    def encode_core(self) -> None:
        """Encode the counterexample once, so that the native search checks its subsets quickly."""
        if needs_search(self.model):
            with contextlib.suppress(OutOfMemory):
                self._subsets = SubsetChecker(self.core, self.model)

    def run(self) -> Core:
        self._relax_until_minimal()
        core = sorted(self.core, key=lambda e: (e.call, e.ret))
        work = (self._work_limit - self.work_left) * self._work_scale
        return Core(core, self.initial, not self.exhausted and not self.undecided, work)

    def try_earlier_wrong_read(self, entries: KeyEntries) -> bool:
        """Try the first read that has the same error in place of the counterexample's last read.

        Clients may read a stale value for a long time, and the first such read has the fewest
        faults before it. In a register or a growing collection, an equal read needs the same
        writes, so the result is still a relaxation of the history.
        """
        if not self.core or not (self._only_grows or implements_protocol(self.model, Registers)):
            return False
        *others, wrong = sorted(self.core, key=lambda e: (e.call, e.ret))
        earlier_returns = [e.ret for e in others if e.ret < wrong.call]
        if wrong.ret == OPEN or not self._is_read_only(wrong) or not earlier_returns:
            return False
        shown = {e.call for e in others}
        after = max(earlier_returns)
        if self._only_grows:
            begin = bisect_right(entries, after, key=lambda e: e.call)
            later: Iterable[Entry] = (entries[i] for i in range(begin, len(entries)))
        else:
            later = entries.involving([wrong.value], [wrong.f], after=after)
        for e in later:
            if e.call >= wrong.call:
                break
            is_candidate = e.f == wrong.f and e.ret != OPEN and e.call not in shown
            if is_candidate and self._value_within_core(e) == wrong.value:
                self._subsets = None  # it encodes only the operations of an earlier candidate
                read = replace(e, value=wrong.value)
                return self.try_candidate(sorted([*others, read], key=lambda e: (e.call, e.ret)))
        return False

    def _value_within_core(self, e: Entry) -> Hashable:
        """Return an operation's value without the elements that shrinking has removed."""
        model = self.projectable
        if model is None or not self._only_grows:
            return e.value
        retained = {v for each in self.core for v in model.mentions(each.f, each.value, each.known)}
        removed = frozenset(model.mentions(e.f, e.value, e.known)) - retained
        # A result such as a size depends on the removed elements, too.
        if not removed or _remove_values(self.core, model, [*removed]) != self.core:
            return e.value
        value: Hashable = model.without(e.f, e.value, e.known, removed)
        return value

    def _relax_until_minimal(self) -> None:
        """Shrink until no step succeeds, first with cheap checks and then with full checks."""
        if self.initial is None and self._subsets is None:
            self.encode_core()
        # Measure the cost of refuting the current counterexample, from which the search limit for
        # the first, cheap checks of candidates is derived.
        if self.core_cost == MAX_CONFIGURATIONS:
            self.is_violation(self.core, self.initial)
        self.cheap_checks = True
        while not self.exhausted:
            before = self.core
            self.undecided = False
            self._drop_reads()
            self._forget_results()
            self._drop_values()
            if not self.cumulative:
                self._remove_completions()
                self._drop_unneeded_writes()
            if self.core == before:
                if not self.cheap_checks or not self.undecided:
                    return
                self.cheap_checks = False

    def try_forgetting_all_results(self) -> bool:
        """Try forgetting the results of all writes, which gives the simplest explanation."""
        model = self.projectable
        return model is not None and self.try_candidate(
            [replace(e, value=model.forget(e.f, e.value, e.known)) for e in self.core]
        )

    def try_opening_all_writes(self) -> bool:
        """Try removing the completions of all writes, so that only reads contradict each other."""
        return self.try_candidate(
            [e if self._is_read_only(e) else replace(e, ret=OPEN) for e in self.core]
        )

    def _relax_all(self, items: Sequence[Any], relax: Callable[[Any], list[Entry] | None]) -> None:
        """Apply `relax` to every item that the violation does not need.

        `relax` maps a batch of items to a candidate counterexample. Batches are tried from first to
        last. If a batch removes the violation, bisection finds the item that is needed.
        """
        pending = list(reversed(items))
        size = len(pending)
        while pending and not self.exhausted:
            size = min(size, len(pending))
            if self.try_candidate(relax(pending[-size:])):
                del pending[-size:]
                size *= 2
                continue
            relaxed = 0
            while size > 1:  # one of the last `size` pending items is needed
                half = size // 2
                if self.try_candidate(relax(pending[-half:])):
                    del pending[-half:]
                    size, relaxed = size - half, relaxed + half
                else:
                    size = half
            pending.pop()
            size = max(1, 2 * relaxed)

    def _is_read_only(self, e: Entry) -> bool:
        return only_reads(self.model, e.f, e.value, e.known)

    def _drop_reads(self) -> None:
        reads = [e for e in self.core if self._is_read_only(e)]
        if not self.versioned:  # exploring the model's states may reveal more read-only operations
            versions_of = _make_versions_lookup(self.core, self.model)
            found = {id(e) for e in reads}
            reads += [
                e
                for e in self.core
                if id(e) not in found and (versions := versions_of(e)) and versions[1] is KEEP
            ]
        reads.sort(key=lambda e: e.ret, reverse=True)
        # One read often suffices. The read at which the key was refuted tends to be the first
        # wrong read, and so gives a shorter counterexample than the last read.
        others = [e for e in reads if e.call != self.refuted_call]
        if len(others) < len(reads) and self.try_candidate(self._core_without(others)):
            return
        if not self.try_candidate(self._core_without(reads[1:])):
            self._relax_all(reads, self._core_without)

    def _core_without(self, chunk: list[Entry]) -> list[Entry]:
        dropped = {id(e) for e in chunk}
        return [e for e in self.core if id(e) not in dropped]

    def _forget_results(self) -> None:
        model = self.projectable
        if model is None:
            return

        def forget(chunk: list[Entry]) -> list[Entry]:
            with_result = {id(e) for e in chunk}
            return [
                replace(e, value=model.forget(e.f, e.value, e.known)) if id(e) in with_result else e
                for e in self.core
            ]

        with_result = [e for e in self.core if model.forget(e.f, e.value, e.known) != e.value]
        self._relax_all(with_result, forget)

    def _drop_values(self) -> None:
        model = self.projectable
        if model is None:
            return
        values = {
            v: None
            for e in self.core
            for v in sorted(model.mentions(e.f, e.value, e.known), key=repr)
        }
        self._relax_all(list(values), lambda chunk: _remove_values(self.core, model, chunk))

    def _remove_completions(self) -> None:
        """Try removing each write's completion, or the whole write if no operation needs it."""
        needed = self.make_needed_predicate(self.core, self.model)
        returned = [e for e in self.core if e.ret != OPEN and not self._is_read_only(e)]
        opened = {id(e): replace(e, ret=OPEN) if needed(e) else None for e in returned}

        def open_some(chunk: list[Entry]) -> list[Entry]:
            among = {id(e) for e in chunk}
            relaxed = [opened[id(e)] if id(e) in among else e for e in self.core]
            return [e for e in relaxed if e is not None]

        self._relax_all(returned, open_some)

    def _drop_unneeded_writes(self) -> None:
        """Drop the operations without a completion that make no other operation legal."""
        needed = self.make_needed_predicate(self.core, self.model)
        unneeded = [e for e in self.core if e.ret == OPEN and not needed(e)]
        self._relax_all(unneeded, self._core_without)


def _failure_position(entries: KeyEntries, outcome: KeyOutcome, reported: Sequence[int]) -> int:
    """Return the position in the history by which the violation has probably happened.

    That is the completion that could not be linearized. Failing that, it is the last completion of
    the `reported` operations, or of all operations if none is reported, or OPEN if there is none.
    """
    stuck: Entry | None = entries[outcome.stuck] if outcome.stuck >= 0 else None
    if stuck is not None and stuck.ret != OPEN:
        return stuck.ret
    suspects: Iterable[Entry] = (entries[i] for i in reported) if reported else entries
    return max((e.ret for e in suspects if e.ret != OPEN), default=OPEN)


def with_initial_state(model: Model, state: Hashable) -> Model:
    """Return a copy of the model with another initial state."""
    other = copy.copy(model)
    other.init = lambda: state  # type: ignore[method-assign]
    return other


def _stranded_read(
    entries: KeyEntries, model: Versioned, state: Hashable, end: int
) -> Entry | None:
    """Return the first operation after `end` that requires a register's state, if any.

    Returns None if an operation that has not completed by `end` may install the state in time.
    """
    if isinstance(state, Marker | AllBut):
        return None
    read = None
    for e in entries.involving([state], entries.names, pending_at=end + 1):
        if read is not None and e.call > read.ret:
            break
        versions = model.versions(e.f, e.value, e.known)
        if versions is None or versions[1] == state:
            return None
        if read is None and e.call > end and e.ret != OPEN and versions[0] == state:
            read = e
    return read


def _limit_duplicates(opened: list[Entry], limit: int) -> list[Entry]:
    """Keep at most `limit` copies of each distinct operation that has no completion.

    `limit` is the number of other operations in the counterexample. At most one copy has to take
    effect before each of the other operations, so further copies cannot help.
    """
    retained: list[Entry] = []
    count: dict[Any, int] = {}
    for e in opened:
        op = (e.f, e.value, e.known)
        count[op] = count.get(op, 0) + 1
        if count[op] <= limit:
            retained.append(e)
    return retained


def _required_states(entries: Sequence[Entry], model: Versioned) -> list[Hashable] | None:
    """Return the states that the operations require, plus OTHER to stand for all other states.

    Returns None if the model cannot name the required state of some operation.
    """
    required: dict[Hashable, None] = {}
    for e in entries:
        versions = model.versions(e.f, e.value, e.known)
        if versions is None:
            return None
        needed = versions[0].state if isinstance(versions[0], AllBut) else versions[0]
        if needed is not ANY:
            required[needed] = None
    return [*required, OTHER]


# The state that an operation requires, and the state that it leaves; see `Versioned.versions`.
Versions = tuple[Any, Any]


def _make_versions_lookup(
    core: Sequence[Entry], model: Model
) -> Callable[[Entry], Versions | None]:
    """Return a function from an entry to (required state, resulting state), or to None.

    The states come from the model's `versions` method, or from exploring the model's states.
    """
    if isinstance(model, Versioned):
        versioned = model
        return lambda e: versioned.versions(e.f, e.value, e.known)
    distinct = list({(e.f, e.value, e.known): None for e in core})
    try:
        encoded = EncodedModel(model, distinct, len(core), Budget(bytes=MAX_BYTES))
    except OutOfMemory:
        return lambda e: None
    found: dict[Any, Versions | None] = {}
    for op, requires, installs in zip(distinct, encoded.requires, encoded.installs, strict=True):
        found[op] = encoded.decode(requires, installs)
    return lambda e: found[e.f, e.value, e.known]


def _remove_values(
    core: list[Entry], model: Projectable, dropped: Sequence[Hashable]
) -> list[Entry] | None:
    """Remove every trace of the dropped values. Return None if the model does not allow that."""
    entries = []
    values = frozenset(dropped)
    for e in core:
        value = model.without(e.f, e.value, e.known, values)
        if value is BOUND:
            return None
        if value is not REMOVED:
            entries.append(e if value == e.value else replace(e, value=value))
    return entries


def _is_collection(model: Model) -> bool:
    return implements_protocol(model, Projectable) and not implements_protocol(model, Registers)


def _select_needed_predicate(
    model: Model,
) -> Callable[[Sequence[Entry], Any], Callable[[Entry], bool]]:
    """Choose a test of whether other operations may need a write that has no completion."""
    if _is_collection(model):
        return _needed_predicate_for_collection
    return (
        _needed_predicate_for_string
        if implements_protocol(model, StringModel)
        else _needed_predicate_for_states
    )


def _needed_predicate_for_states(core: Sequence[Entry], model: Model) -> Callable[[Entry], bool]:
    """Return a predicate: whether another operation needs the state that an entry leaves."""
    versions_of = _make_versions_lookup(core, model)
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


def _needed_predicate_for_collection(core: Sequence[Entry], model: Any) -> Callable[[Entry], bool]:
    """Return a predicate: whether other operations may depend on an entry's change to a collection.

    That is the case if another operation mentions the entry's element, or has a result.
    """
    unused_value = frozenset({object()})
    if any(model.without(e.f, e.value, e.known, unused_value) is REMOVED for e in core):
        return lambda e: True  # some result depends on every element, as a size does
    mentioned: dict[Hashable, int] = {}
    with_result = 0
    for e in core:
        for v in model.mentions(e.f, e.value, e.known):
            mentioned[v] = mentioned.get(v, 0) + 1
        if model.forget(e.f, e.value, e.known) != e.value:
            with_result += 1

    def needed(e: Entry) -> bool:
        own = model.mentions(e.f, e.value, e.known)
        own_result = int(model.forget(e.f, e.value, e.known) != e.value)
        return not own or with_result > own_result or any(mentioned[v] > 1 for v in own)

    return needed


def _needed_predicate_for_string(core: Sequence[Entry], model: Any) -> Callable[[Entry], bool]:
    """Return a predicate: whether a read returned the string that an entry puts or appends."""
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
